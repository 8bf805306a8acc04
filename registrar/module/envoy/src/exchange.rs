//! The HTTP filter. It is the last one before the router, so it sees a request after its route and access rule have applied,
//! and a response as the application has sent it.

use alloc::rc::Rc;
use core::cell::{Cell, OnceCell};

use portolan_frames::Role;
use portolan_http::ending::Request;
use portolan_http::text::{find_repeated, is_grpc};

use crate::abi::http::{Body, Headers, HttpFilter};
use crate::application::{Application, UNANSWERED_HEADER};
use crate::link::Link;
use crate::requests::Reset;
use crate::upgrade::{Upgrade, is_switching};
use crate::{attempt, stopped, worker};

/// The details of the local replies for a server that has gone during its response. It has refused a stream if its GOAWAY
/// has excluded it.
const LOST_SERVER: [&[u8]; 2] =
    [b"upstream_reset_after_response_started{connection_termination", b"upstream_reset_after_response_started{remote_refused"];

/// The state of one request and its response.
pub struct Exchange {
    role: Role,
    /// None once the exchange is over.
    envoy: Cell<Option<HttpFilter>>,
    link: Option<Rc<Link>>,
    upgrade: Upgrade,
    /// The connection from which the response comes, if the module has its socket.
    source: OnceCell<Rc<Application>>,
    /// An HTTP/2 request has begun and not ended.
    is_open: Cell<bool>,
    response: Cell<Response>,
    /// The ID of the HTTP/2 stream, if the module needs it.
    stream: Cell<Option<u32>>,
    /// How many bytes of the response wait in the codec, while the request is open.
    unsent: Cell<usize>,
    trailers: Cell<Trailers>,
    /// The alarm's ticket, while a client's request has no response.
    ticket: Cell<Option<u64>>,
}

#[derive(Clone, Copy, Default)]
struct Response {
    is_local: bool,
    has_begun: bool,
    has_ended: bool,
    is_grpc: bool,
    /// Only a close ends the response on the server's connection, or on the client's.
    is_read_until_close: bool,
    is_written_until_close: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Trailers {
    Passing,
    Held,
    Released,
}

/// Whether Envoy passes a part of a message on.
#[derive(PartialEq)]
pub enum Verdict {
    Continue,
    Stop,
}

impl Exchange {
    pub fn new(role: Role, envoy: HttpFilter) -> Rc<Exchange> {
        let exchange = Rc::new(Exchange {
            role,
            envoy: Cell::new(Some(envoy)),
            link: envoy.get_connection_id().and_then(|id| worker::with(|worker| worker.links.get(id))),
            upgrade: Upgrade::new(role),
            source: OnceCell::new(),
            is_open: Cell::default(),
            response: Cell::default(),
            stream: Cell::default(),
            unsent: Cell::default(),
            trailers: Cell::new(Trailers::Passing),
            ticket: Cell::default(),
        });
        if let Some(link) = &exchange.link {
            link.requests.add(&exchange);
        }
        exchange
    }

    pub fn begin_request(self: &Rc<Self>, envoy: HttpFilter, is_last: bool) -> Verdict {
        merge_content_types(envoy, Headers::Request);
        if self.role == Role::Client {
            list_cookies(envoy);
            self.take_ticket();
        } else {
            attempt::choose_timeout(envoy, !self.is_from_application());
        }
        match &self.link {
            Some(link) if !is_last && link.requests.is_multiplexed() => self.set_open(true),
            // Envoy keeps the request of an upgrade open.
            Some(link) if !is_last => return self.upgrade.begin(envoy, link),
            _ => {}
        }
        Verdict::Continue
    }

    fn is_from_application(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_from_application())
    }

    /// Runs for a client's request that is still without a response after `attempt::POLL_INTERVAL`.
    pub fn check_attempts(self: &Rc<Self>) {
        if self.envoy.get().is_some_and(|envoy| !attempt::mark_last(envoy)) {
            self.take_ticket();
        }
    }

    fn take_ticket(self: &Rc<Self>) {
        self.ticket.set(Some(worker::with(|worker| worker.alarm.requests.add(self, attempt::POLL_INTERVAL))));
    }

    fn return_ticket(&self) {
        if let Some(ticket) = self.ticket.take() {
            worker::with(|worker| worker.alarm.requests.remove(ticket));
        }
    }

    /// Handles a part of the request's body, or its trailers.
    pub fn continue_request(&self, envoy: HttpFilter, is_last: bool) -> Verdict {
        self.upgrade.count(envoy, Body::Request);
        if is_last {
            self.set_open(false);
            self.release_trailers();
        }
        // The router has already closed the server's stream.
        if self.trailers.get() == Trailers::Passing { Verdict::Continue } else { Verdict::Stop }
    }

    /// Runs before `begin_response`, and reports whether it has ended the exchange instead.
    pub fn refuse_request(&self, envoy: HttpFilter) -> bool {
        self.role == Role::Client
            && !self.response.get().is_local
            && self.link.as_ref().is_some_and(|link| stopped::refuse_request(envoy, link))
    }

    pub fn begin_response(self: &Rc<Self>, envoy: HttpFilter, is_last: bool) {
        self.return_ticket();
        self.upgrade.switch(envoy);
        if self.role == Role::Server && self.response.get().is_local && self.is_from_application() {
            // This is for the client's Envoy, which does not parse this connection.
            envoy.set_header(Headers::Response, b"x-portolan-not-delivered", None);
        }
        let mut response = Response { has_begun: true, ..self.response.get() };
        let Some(link) = self.link.as_ref().filter(|_| !response.is_local) else { return self.response.set(response) };
        response.is_grpc = merge_content_types(envoy, Headers::Response);
        if link.requests.is_multiplexed() {
            if !is_last && (response.is_grpc || self.is_open.get()) {
                link.requests.expect_headers(self);
            }
        } else {
            self.find_source(envoy);
            if self.role == Role::Client {
                link.watch.start(envoy, link);
            }
            if !is_last && !envoy.has_header(Headers::Response, b"content-length") && !is_switching(envoy) {
                response.is_read_until_close = !envoy.has_header(Headers::Response, b"transfer-encoding");
                response.is_written_until_close = envoy.has_protocol(b"HTTP/1.0");
            }
        }
        self.response.set(response);
        if response.is_written_until_close {
            link.begin_unsized();
        }
        if is_last {
            self.end_response();
        }
    }

    fn find_source(&self, envoy: HttpFilter) {
        let socket = worker::with(|worker| {
            worker.sockets.get(if self.role == Role::Server { worker.responding.get() } else { envoy.get_upstream_connection_id() })
        });
        let Some(source) = socket.and_then(|socket| socket.get_application()) else { return };
        if source.is_unanswered() {
            // The router has not repeated the request. Package resource has the same reason for Envoy's own response.
            envoy.set_header(Headers::Response, UNANSWERED_HEADER, None);
            envoy.set_header(Headers::Response, b"x-portolan-reason", Some(b"connection ended without an answer"));
        }
        self.source.get_or_init(|| source);
    }

    pub fn continue_response(&self, envoy: HttpFilter, is_last: bool) -> Verdict {
        self.upgrade.count(envoy, Body::Response);
        if self.is_open.get() && self.stream.get().is_some() {
            self.unsent.update(|count| count.saturating_add(envoy.measure_body(Body::Response)));
        }
        if !is_last {
            return Verdict::Continue;
        }
        // Envoy takes a reset for a close.
        if self.response.get().is_read_until_close && self.source.get().is_some_and(|source| source.was_reset()) {
            envoy.reset_stream(b"application_reset");
            return Verdict::Stop;
        }
        self.end_response();
        Verdict::Continue
    }

    /// Envoy resets an HTTP/2 stream whose response ends first, and discards what waits for flow control. The trailers
    /// therefore wait until nothing does, or until the request ends.
    pub fn hold_trailers(&self, envoy: HttpFilter) -> Verdict {
        self.end_response();
        if !self.is_open.get() || self.unsent.get() == 0 {
            self.prepare_trailers(envoy);
            return Verdict::Continue;
        }
        self.trailers.set(Trailers::Held);
        Verdict::Stop
    }

    /// Runs in the event that `release_trailers` has asked for.
    pub fn continue_trailers(&self, envoy: HttpFilter) {
        self.prepare_trailers(envoy);
        envoy.continue_response();
    }

    fn prepare_trailers(&self, envoy: HttpFilter) {
        if let (Some(link), Some(stream)) = (&self.link, self.stream.get())
            && self.is_open.get()
            && envoy.count_headers(Headers::ResponseTrailers) == 0
        {
            link.requests.expect_reset(stream, Reset::FullWindow);
        }
    }

    fn end_response(&self) {
        self.response.update(|response| Response { has_ended: true, ..response });
        if let Some(source) = self.source.get() {
            source.finish_response();
        }
        if let Some(link) = self.link.as_ref().filter(|_| self.response.get().is_written_until_close && self.role == Role::Client) {
            link.end_unsized();
        }
    }

    /// Notes the stream's ID, and reports whether the exchange needs `note_sent`.
    pub fn set_stream(&self, id: u32) -> bool {
        self.stream.set(Some(id));
        self.is_open.get()
    }

    pub fn is_open(&self) -> bool {
        self.is_open.get()
    }

    /// Notes that the codec has written this much of the response's body.
    pub fn note_sent(&self, length: usize) {
        self.unsent.update(|count| count.saturating_sub(length));
        if self.unsent.get() == 0 {
            self.release_trailers();
        }
    }

    /// The codec may be in the middle of a read or a write, so the trailers continue in a separate event.
    fn release_trailers(&self) {
        if let Some(envoy) = self.envoy.get().filter(|_| self.trailers.get() == Trailers::Held) {
            self.trailers.set(Trailers::Released);
            envoy.schedule_event();
        }
    }

    /// Runs before Envoy responds by itself, or resets a stream whose response has begun.
    pub fn note_local_reply(&self, details: &[u8]) {
        self.response.update(|response| Response { is_local: true, ..response });
        if let (Some(link), Some(stream)) = (&self.link, self.stream.get())
            && self.response.get().is_grpc
            && LOST_SERVER.iter().any(|prefix| details.starts_with(prefix))
        {
            link.requests.expect_reset(stream, Reset::LostServer { is_request_open: self.is_open.get() });
        }
    }

    pub fn get_progress(&self) -> Request {
        match self.envoy.get().map(HttpFilter::get_milestones) {
            None => Request::Absent,
            Some(milestones) if !milestones.is_received => Request::Incomplete,
            _ if self.response.get().has_begun => Request::Answered,
            Some(milestones) if milestones.is_forwarded => Request::Forwarded,
            _ => Request::Waiting,
        }
    }

    /// Runs after the codec has got the whole response or the stream has failed, and before Envoy logs the request.
    pub fn finish(self: &Rc<Self>) {
        let Some(envoy) = self.envoy.take() else { return };
        self.return_ticket();
        self.upgrade.report(envoy);
        self.set_open(false);
        let (Some(link), response) = (&self.link, self.response.get()) else { return };
        link.requests.remove(self, self.stream.get());
        if self.role == Role::Server && response.has_ended {
            if response.is_written_until_close {
                link.end_unsized();
            } else if !link.requests.is_multiplexed() {
                link.announce_answered();
            }
        }
    }

    fn set_open(&self, is_open: bool) {
        if self.is_open.replace(is_open) != is_open {
            let change = if is_open { 1 } else { -1 };
            worker::with(|worker| worker.open_requests.update(|count| count.saturating_add_signed(change)));
        }
    }
}

/// Gives the sticky sessions of package resource the cookies of several Cookie headers. Envoy's matchers would join those with a
/// comma, which a cookie's value can have too.
fn list_cookies(envoy: HttpFilter) {
    if let Some(values) = envoy.list_repeated_header(Headers::Request, b"cookie") {
        envoy.set_state(b"portolan.cookies", &values.join(&b';'));
    }
}

/// Envoy joins the values of a repeated Content-Type, which no application understands. The result is true for gRPC.
fn merge_content_types(envoy: HttpFilter, map: Headers) -> bool {
    let (single, is_grpc) = envoy.inspect_header(map, b"content-type", |joined| {
        let single = joined.and_then(find_repeated);
        (single.map(<[u8]>::to_vec), single.or(joined).is_some_and(is_grpc))
    });
    if let Some(value) = single {
        envoy.set_header(map, b"content-type", Some(&value));
    }
    is_grpc
}
