//! The network filter. It greets raw TCP clients, and lends the sockets its access to the downstream connection.

use alloc::rc::Rc;
use alloc::string::ToString;
use core::cell::Cell;
use core::time::Duration;

use portolan_frames::wire::{Frame, GREETING_SIZE, Greeting, MAX_DATA, Nonce};
use portolan_frames::{Framing, HopEnd, Next, Role};
use portolan_http::ending::Request;

use crate::abi::envoy::NetworkFilter;
use crate::abi::runtime::generate_random;
use crate::offer::{self, Offer};
use crate::requests::Requests;
use crate::stopped::{self, Watch};
use crate::{alarm, watchdog, worker};

/// The scheduled event that closes the connection.
const CLOSE_EVENT: u64 = u64::MAX;
/// The scheduled event that closes the connection if it is still obsolete.
const OBSOLETE_EVENT: u64 = u64::MAX - 1;

/// A direction of a call.
#[derive(Clone, Copy, PartialEq)]
pub enum Direction {
    Request,
    Response,
}

/// A value for each direction.
#[derive(Default)]
pub struct Pair<T> {
    request: Cell<T>,
    response: Cell<T>,
}

impl<T> Pair<T> {
    pub fn select(&self, direction: Direction) -> &Cell<T> {
        if direction == Direction::Request { &self.request } else { &self.response }
    }
}

/// One downstream connection, with the call that it carries.
pub struct Link {
    role: Role,
    is_http: bool,
    /// None unless the connection is open.
    envoy: Cell<Option<NetworkFilter>>,
    id: Cell<u64>,
    offer: Cell<Option<Offer>>,
    /// The nonce with which a raw TCP client was greeted.
    nonce: Cell<Option<Nonce>>,
    /// The client was sent `Greeting::Http`, and no upgrade yet.
    frames_responses: Cell<bool>,
    /// The bytes that such a client has sent. None after a pipelined request, whose bytes Envoy shows more than once.
    received: Cell<Option<usize>>,
    is_upgraded: Cell<bool>,
    ends: Pair<HopEnd>,
    /// The bytes that Envoy has forwarded, and how many of them were not an application's.
    forwarded: Pair<u64>,
    framing: Pair<u64>,
    pub requests: Requests,
    pub watch: Watch,
    /// Envoy's write buffer has bytes for a client's socket, which can see that buffer only during a write.
    pub has_output: Cell<bool>,
}

impl Link {
    pub fn new(role: Role, is_http: bool) -> Rc<Link> {
        Rc::new(Link {
            role,
            is_http,
            envoy: Cell::default(),
            id: Cell::default(),
            offer: Cell::default(),
            nonce: Cell::default(),
            frames_responses: Cell::default(),
            received: Cell::new(Some(0)),
            is_upgraded: Cell::default(),
            ends: Pair::default(),
            forwarded: Pair::default(),
            framing: Pair::default(),
            requests: Requests::default(),
            watch: Watch::default(),
            has_output: Cell::default(),
        })
    }

    pub fn open(self: &Rc<Self>, envoy: NetworkFilter) {
        self.envoy.set(Some(envoy));
        self.id.set(envoy.get_connection_id());
        worker::with(|worker| worker.links.insert(self.id.get(), self));
        if self.role == Role::Server {
            self.offer.set(offer::find(envoy));
        } else if let Some(socket) = worker::with(|worker| worker.sockets.get(self.id.get())) {
            socket.set_link(self, None);
            self.await_upstream();
            if self.is_http {
                // Otherwise Envoy closes at the client's FIN while it does not read, and discards the rest of a request.
                envoy.enable_half_close();
            }
        }
    }

    /// Responds to the offer of a raw TCP client whose handshake has finished. The greeting does not wait for the application,
    /// which may take minutes to accept the connection.
    pub fn greet(self: &Rc<Self>) {
        let Some(envoy) = self.envoy.get().filter(|_| self.role == Role::Server) else { return };
        self.await_upstream();
        let Some(Offer::Raw(hop)) = self.offer.get() else { return };
        let Some(nonce) = generate_random() else { return hop.set_reset_on_close(false) };
        self.nonce.set(Some(nonce));
        if self.is_http {
            hop.set_reset_on_close(false);
            envoy.write(&Greeting::Http.encode(nonce));
            self.frames_responses.set(true);
        } else {
            envoy.write(&Greeting::Frames.encode(nonce));
            self.framing.response.set(GREETING_SIZE as u64);
        }
    }

    /// Returns the nonce that a raw TCP client already has.
    pub fn get_nonce(&self) -> Option<Nonce> {
        self.nonce.get()
    }

    /// Tells a raw TCP client that the next response is a 101.
    pub fn announce_upgrade(&self) {
        self.write_marker(Frame::Upgrade);
        self.frames_responses.set(false);
    }

    /// Runs before a response that only the close of the connection will end. Until `end_unsized`, a close is a reset.
    pub fn begin_unsized(&self) {
        if let Some(socket) = worker::with(|worker| worker.sockets.get(self.id.get())) {
            socket.begin_unsized();
        }
        self.write_marker(Frame::Unsized);
    }

    pub fn end_unsized(&self) {
        if let Some(socket) = worker::with(|worker| worker.sockets.get(self.id.get())) {
            socket.end_unsized();
        }
        self.write_marker(Frame::End);
    }

    /// Tells a raw TCP client that a response is complete. Its Envoy could not tell whether the client's end cancels a request.
    pub fn announce_answered(&self) {
        let Some(envoy) = self.envoy.get().filter(|_| self.frames_responses.get()) else { return };
        self.received.update(|received| received.filter(|_| envoy.measure_input() == 0));
        if let Some(count) = self.received.get() {
            self.write_marker(Frame::Answered(count));
        }
    }

    /// Writes a marker between the data frames of responses, if the client expects those.
    fn write_marker(&self, marker: Frame) {
        if let (true, Some(envoy)) = (self.frames_responses.take(), self.envoy.get()) {
            envoy.write(&marker.encode());
            self.frames_responses.set(true);
        }
    }

    /// Returns the progress of the client's request, or None if the client's end cancels its requests.
    pub fn get_progress(&self) -> Option<Request> {
        let envoy = self.envoy.get().filter(|_| !self.requests.is_multiplexed())?;
        Some(if self.is_http { self.requests.get_progress(envoy) } else { Request::Opaque })
    }

    /// Reports whether Envoy has stopped reading from a client. With half-closes, it then notices neither a FIN nor a reset.
    pub fn is_paused(&self) -> bool {
        self.role == Role::Client && !self.is_upgraded.get() && self.envoy.get().is_some_and(|envoy| !envoy.is_reading())
    }

    /// Notes that the application at the dialed address has stopped.
    pub fn note_closed(&self) {
        if let Some(envoy) = self.envoy.get() {
            stopped::note_closed(envoy);
        }
    }

    /// Closes a new HTTP/2 connection to such an address before Envoy sends its settings, and reports whether it has.
    pub fn refuse_connection(&self, length: usize) -> bool {
        let is_first = self.role == Role::Client && self.is_http && length > 0 && self.received.get() == Some(0);
        let Some(envoy) = self.envoy.get().filter(|_| is_first) else { return false };
        self.requests.detect_version(envoy);
        let is_refused = self.requests.is_multiplexed() && stopped::is_closed(envoy);
        if is_refused {
            envoy.close_without_flush();
        }
        is_refused
    }

    /// Closes the connection if it is obsolete. That happens in a separate event, because a close can restart the alarm.
    pub fn poll_pod(self: &Rc<Self>) {
        self.watch.schedule_poll(self);
        if let Some(scheduler) = self.envoy.get().filter(|_| self.is_obsolete()).and_then(NetworkFilter::create_scheduler) {
            scheduler.send_event(OBSOLETE_EVENT);
        } else {
            self.watch.idle_at.set(self.received.get().filter(|_| self.is_idle()));
        }
    }

    /// Reports whether the client's pod has stopped listening, and the connection has been idle since the last poll. A busy client
    /// would lose the request that it is about to send, although the application may still serve it.
    fn is_obsolete(&self) -> bool {
        self.watch.idle_at.get().is_some_and(|count| self.received.get() == Some(count))
            && self.envoy.get().is_some_and(|envoy| self.watch.is_port_closed(envoy))
            && self.is_idle()
    }

    /// Reports whether there is no request, and the kernel has got all responses.
    fn is_idle(&self) -> bool {
        self.get_progress() == Some(Request::Absent) && !self.has_output.get()
    }

    /// Runs before the next filter reads the bytes.
    pub fn handle_input(&self, length: usize, is_last: bool) {
        self.observe(Direction::Request, length, is_last);
        let Some(envoy) = self.envoy.get().filter(|_| length > 0) else { return };
        // The server's Envoy may parse a raw TCP client as HTTP.
        self.requests.detect_version(envoy);
        if self.is_http {
            self.received.update(|received| received.map(|count| count.wrapping_add(length)));
            self.requests.inspect_input(envoy, self.is_from_application());
        }
    }

    /// Runs before Envoy writes the bytes to the connection.
    pub fn handle_output(&self, length: usize, is_last: bool) {
        self.observe(Direction::Response, length, is_last);
        self.has_output.update(|has_output| has_output || length > 0);
        if let Some(envoy) = self.envoy.get().filter(|_| self.is_http) {
            self.frame_response(self.requests.inspect_output(envoy, length, !self.is_from_application()));
        }
    }

    /// Reports whether this Envoy is the first one that parses the client's HTTP.
    pub fn is_from_application(&self) -> bool {
        self.role == Role::Client || self.nonce.get().is_some()
    }

    /// Turns bytes that Envoy writes into a data frame, if the client expects that.
    fn frame_response(&self, length: usize) {
        match (self.envoy.get().filter(|_| self.frames_responses.get()), length) {
            (None, _) | (_, 0) => {}
            (Some(envoy), ..=MAX_DATA) => envoy.prepend_output(&Frame::Data(length).encode()),
            // Envoy's buffer limits keep its writes far smaller.
            (Some(envoy), _) => envoy.prepend_output(&Frame::Reset.encode()),
        }
    }

    fn await_upstream(self: &Rc<Self>) {
        if !self.is_http {
            worker::with(|worker| worker.select_pairing(self.role).links.insert(self.id.get(), self));
        }
    }

    /// Takes the socket that is connecting, if the TCP proxy has got its upstream connection since the last call.
    pub fn pair(self: &Rc<Self>) {
        if !self.envoy.get().is_some_and(NetworkFilter::has_upstream)
            || !worker::with(|worker| worker.select_pairing(self.role).links.remove(self.id.get()))
        {
            return;
        }
        if let Some(Offer::Raw(hop)) = self.offer.get() {
            hop.set_reset_on_close(false);
        }
        let Some(socket) = worker::with(|worker| worker.select_pairing(self.role).socket.take()) else { return };
        socket.set_link(self, self.nonce.get());
        // Only a client's link has a downstream socket, and its upstream socket is the module's only outside the mesh.
        if let Some(client) = worker::with(|worker| worker.sockets.get(self.id.get())) {
            client.refuse_greeting();
        }
    }

    /// Notes bytes that the TCP proxy forwards.
    fn observe(&self, direction: Direction, length: usize, is_last: bool) {
        if self.is_http {
            // The connection manager ignores a half-close. It must first forward the bytes of this call.
            if is_last
                && direction == Direction::Request
                && self.is_upgraded.get()
                && self.role == Role::Server
                && let Some(scheduler) = self.envoy.get().and_then(NetworkFilter::create_scheduler)
            {
                scheduler.send_event(CLOSE_EVENT);
            }
            return;
        }
        self.forwarded.select(direction).update(|count| count.saturating_add(length as u64));
        if is_last {
            // Envoy half-closes with a TLS alert alone, but also accepts a FIN without the alert.
            let is_closed = direction == Direction::Request
                && self.envoy.get().is_some()
                && matches!(self.offer.get(), Some(Offer::Raw(hop)) if hop.has_peer_closed());
            self.ends.select(direction).set(if is_closed { HopEnd::Closed } else { HopEnd::HalfClosed });
        }
    }

    pub fn get_end(&self, direction: Direction) -> HopEnd {
        self.ends.select(direction).get()
    }

    /// Reports whether the upstream host is a Portolan server. Package resource gives only those a hostname.
    pub fn expects_greeting(&self) -> bool {
        self.envoy.get().is_some_and(NetworkFilter::has_upstream_hostname)
    }

    pub fn can_upgrade(&self) -> bool {
        matches!(self.offer.get(), Some(Offer::Upgrade)) || self.frames_responses.get()
    }

    /// Keeps Envoy from closing an upgraded connection while it does not read, which would discard what the kernel has received.
    pub fn finish_upgrade(&self) {
        self.is_upgraded.set(true);
        if let Some(envoy) = self.envoy.get() {
            envoy.enable_half_close();
        }
    }

    /// Adds the bytes that a socket has inserted or removed.
    pub fn add_framing(&self, role: Role, framing: Framing) {
        let (request, response) = if role == Role::Client { (framing.read, framing.written) } else { (framing.written, framing.read) };
        self.framing.request.update(|count| count.saturating_add(request));
        self.framing.response.update(|count| count.saturating_add(response));
    }

    /// Passes the applications' share of the forwarded bytes to `set_state`, for the statistics and records of package resource.
    pub fn report_bytes(&self, forwarded: &Pair<u64>, set_state: impl Fn(&[u8], &[u8])) {
        for (direction, key) in [(Direction::Request, "portolan.request_bytes"), (Direction::Response, "portolan.response_bytes")] {
            let count = forwarded.select(direction).get().saturating_sub(self.framing.select(direction).get());
            set_state(key.as_bytes(), count.to_string().as_bytes());
        }
    }

    pub fn start_timer(&self, socket: u64, delay: Duration) {
        if let Some(scheduler) = self.envoy.get().and_then(NetworkFilter::create_scheduler) {
            watchdog::start_timer(socket, scheduler, delay);
        }
    }

    /// Handles a scheduled event. Any event without a constant is the alarm's, or the ID of a socket whose timer has expired.
    pub fn handle_event(&self, event: u64) {
        if event == self.id.get() | alarm::EVENT_FLAG {
            return alarm::restart(self.id.get());
        }
        let next = worker::with(|worker| worker.sockets.get(event)).map(|socket| socket.expire_timer());
        let is_due = event == CLOSE_EVENT || event == OBSOLETE_EVENT && self.is_obsolete() || next == Some(Next::Close);
        if let Some(envoy) = self.envoy.get().filter(|_| is_due) {
            envoy.close_without_flush();
        }
    }

    /// Runs after the connection's descriptor has been closed, and before Envoy logs the call.
    pub fn close(self: &Rc<Self>) {
        self.offer.set(None);
        if !self.is_http {
            // The connection can close during the event that gives it its upstream socket.
            self.pair();
            if let Some(envoy) = self.envoy.get().filter(|_| self.framing.response.get() > 0) {
                self.report_bytes(&self.forwarded, |key, value| envoy.set_state(key, value));
            }
        }
        self.detach();
    }

    pub fn detach(&self) {
        if self.envoy.take().is_some() {
            worker::with(|worker| {
                worker.links.remove(self.id.get());
                worker.select_pairing(self.role).links.remove(self.id.get());
            });
            self.watch.stop();
            alarm::restart(self.id.get());
        }
    }
}
