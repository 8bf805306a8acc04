//! The HTTP side of a link: what a client sends to the connection manager, and what that writes back.
//!
//! The HTTP/2 codec writes whole frames, and does so before the caller of an HTTP filter returns. That is how a frame is
//! matched with its exchange. Anything unexpected passes unchanged.

use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::Cell;

use portolan_http::ending::Request;
use portolan_http::http2::{self, DATA, END_STREAM, HEADER_SIZE, HEADERS, Header, RST_STREAM};
use portolan_http::text::Line;

use crate::abi::envoy::NetworkFilter;
use crate::exchange::Exchange;
use crate::worker::Table;

/// The exchanges of one downstream connection.
#[derive(Default)]
pub struct Requests {
    /// None before the client's first bytes.
    is_multiplexed: Cell<Option<bool>>,
    /// The exchange of an HTTP/1 connection, or the one to which the next HEADERS frame belongs.
    current: Cell<Option<Rc<Exchange>>>,
    line: Cell<Line>,
    /// The exchanges whose responses have begun before the ends of their requests, by stream ID.
    early: Table<Exchange>,
    /// The stream that the next write may reset, and why.
    reset: Cell<Option<(u32, Reset)>>,
    /// Envoy is resetting a stream that no application has seen.
    is_refusing: Cell<bool>,
    /// An exchange has ended.
    is_reused: Cell<bool>,
}

/// A reason for a reset by which a client would get the wrong result.
#[derive(Clone, Copy)]
pub enum Reset {
    /// The server of a gRPC call has gone. A client would report INTERNAL, and not call again.
    LostServer { is_request_open: bool },
    /// A response without trailers has been written except for its end, which the codec drops if the window is exactly full.
    FullWindow,
}

impl Requests {
    pub fn is_multiplexed(&self) -> bool {
        self.is_multiplexed.get() == Some(true)
    }

    pub fn is_reused(&self) -> bool {
        self.is_reused.get()
    }

    pub fn add(&self, exchange: &Rc<Exchange>) {
        if !self.is_multiplexed() {
            self.current.set(Some(exchange.clone()));
            self.line.set(Line::Past);
        }
    }

    pub fn remove(&self, exchange: &Rc<Exchange>, stream: Option<u32>) {
        self.is_reused.set(true);
        if let Some(id) = stream {
            self.early.remove(id.into());
        }
        match self.current.take() {
            // Envoy leaves a pipelined request in its buffer until now, and closes the connection if this one is incomplete.
            Some(current) if Rc::ptr_eq(&current, exchange) && !self.is_multiplexed() => self.line.set(Line::Start),
            other => self.current.set(other.filter(|current| !Rc::ptr_eq(current, exchange))),
        }
    }

    pub fn expect_headers(&self, exchange: &Rc<Exchange>) {
        self.current.set(Some(exchange.clone()));
    }

    pub fn expect_reset(&self, stream: u32, reason: Reset) {
        self.reset.set(Some((stream, reason)));
    }

    /// Gives the frame that `reset` causes the code REFUSED_STREAM. Envoy ignores the reason that a filter states.
    pub fn refuse_stream(&self, reset: impl FnOnce()) {
        self.is_refusing.set(true);
        reset();
        self.is_refusing.set(false);
    }

    /// Returns the progress of an HTTP/1 connection's request.
    pub fn get_progress(&self, envoy: NetworkFilter) -> Request {
        let current = self.current.take();
        self.current.set(current.clone());
        match current.map_or(Request::Absent, |exchange| exchange.get_progress()) {
            Request::Absent | Request::Incomplete if envoy.measure_input() > 0 => Request::Unparsed,
            progress => progress,
        }
    }

    /// Looks for the preface of HTTP/2 in the client's first bytes.
    pub fn detect_version(&self, envoy: NetworkFilter) {
        if self.is_multiplexed.get().is_none() {
            let is_multiplexed =
                envoy.inspect_input(|buffer| buffer.iter().copied().flatten().take(http2::PREFACE.len()).eq(http2::PREFACE));
            self.is_multiplexed.set(Some(is_multiplexed));
        }
    }

    /// Runs before the connection manager parses the read buffer. `is_application` is false if another Envoy has written it.
    pub fn inspect_input(&self, envoy: NetworkFilter, is_application: bool) {
        let mut line = self.line.get();
        if !is_application || line == Line::Past {
            return;
        }
        if let Some((count, escaped)) = envoy.inspect_input(|buffer| line.escape(buffer.iter().copied().flatten())) {
            envoy.replace_input(count, &escaped);
        }
        self.line.set(line);
    }

    /// Runs for each write of the connection manager, and returns its new length. `is_hop` is true if an Envoy reads it.
    pub fn inspect_output(&self, envoy: NetworkFilter, length: usize, is_hop: bool) -> usize {
        if !self.is_multiplexed() {
            return length;
        }
        let (mut answering, reset) = (self.current.take(), self.reset.take());
        if answering.is_none() && reset.is_none() && !self.is_refusing.get() && self.early.is_empty() {
            return length;
        }
        let mut replacement = None;
        envoy.inspect_output(|buffer| {
            for frame in http2::list_frames(buffer) {
                self.note_frame(frame, &mut answering);
                if HEADER_SIZE + frame.length == length {
                    replacement = self.find_replacement(frame, reset, is_hop);
                }
            }
        });
        self.current.set(answering);
        replacement.map_or(length, |bytes| {
            envoy.replace_output(length, &bytes);
            bytes.len()
        })
    }

    fn note_frame(&self, frame: Header, answering: &mut Option<Rc<Exchange>>) {
        if frame.kind == HEADERS
            && let Some(exchange) = answering.take()
            && exchange.set_stream(frame.stream)
        {
            self.early.insert(frame.stream.into(), &exchange);
        } else if frame.kind == DATA
            && let Some(exchange) = self.early.get(frame.stream.into())
        {
            exchange.note_sent(frame.length);
        }
    }

    fn find_replacement(&self, frame: Header, reset: Option<(u32, Reset)>, is_hop: bool) -> Option<Vec<u8>> {
        match (frame, reset) {
            (Header { kind: RST_STREAM, stream, .. }, _) if self.is_refusing.take() => Some(http2::encode_refusal(stream)),
            (Header { kind: RST_STREAM, .. }, Some((stream, reason))) if stream == frame.stream => Some(match reason {
                Reset::LostServer { is_request_open } => http2::encode_unavailable(stream, is_request_open),
                Reset::FullWindow => http2::encode_early_end(stream, is_hop),
            }),
            // The codec has turned empty trailers into this frame. The client's Envoy must be able to hold the end back too.
            (Header { kind: DATA, flags: END_STREAM, length: 0, stream }, _) if is_hop => {
                self.early.get(stream.into()).filter(|exchange| exchange.is_open()).map(|_| http2::encode_empty_trailers(stream).to_vec())
            }
            _ => None,
        }
    }
}
