//! The direction from the application to Envoy.

use core::time::Duration;

use crate::output::BACKLOG_TIMEOUT;
use crate::stream::{Input, Output, Source, Timer};
use crate::wire::{Frame, HEADER_SIZE};
use crate::{Connection, Next, Received, Role, Stream};

/// How long a client's FIN waits for the greeting. A server of v0.6.0 sends none, so this delays its callers. A server that
/// greets later still gets the end, as a TLS alert.
pub(crate) const END_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a client's reset waits for the greeting. Only a frame can carry it, and its client waits for nothing.
pub(crate) const RESET_TIMEOUT: Duration = Duration::from_secs(5);

impl Stream {
    /// Passes the application's bytes and its end to Envoy.
    pub fn read(&mut self, connection: &mut impl Connection) -> Next {
        if let Input::Switching(nonce) = self.input {
            self.emit(&nonce, connection);
            self.input = Input::Framed;
        }
        if self.source == Source::Ended && self.is_guarded && !self.got.end && !self.is_dead {
            self.is_dead = connection.has_failed();
        }
        let has_data = self.receive_all(connection);
        self.is_unanswered |= has_data;
        if has_data && self.timer == Timer::Backlog {
            connection.start_timer(BACKLOG_TIMEOUT);
        }
        match (self.source, self.input) {
            (Source::Open, _) => Next::Wait,
            (_, Input::Framed) => self.pass_markers(connection),
            // The data may be a 101 response, after which the end needs a frame.
            _ if has_data && self.is_http && connection.may_upgrade() => {
                connection.wake_reader();
                Next::Wait
            }
            _ if self.await_greeting(connection) || self.await_response(has_data, connection) => Next::Wait,
            _ => self.pass_plain_end(connection),
        }
    }

    /// Reads until the socket is empty or Envoy is full, and reports whether there was data.
    fn receive_all(&mut self, connection: &mut impl Connection) -> bool {
        let (is_framed, mut has_data) = (self.input == Input::Framed, false);
        while self.source == Source::Open {
            match connection.receive(is_framed) {
                Received::Data => {
                    has_data = true;
                    self.framing.read += if is_framed { HEADER_SIZE as u64 } else { 0 };
                    if connection.is_full() {
                        connection.wake_reader();
                        break;
                    }
                }
                Received::Blocked => break,
                Received::Ended if !self.was_reset => self.source = Source::Ended,
                Received::Ended | Received::Failed => (self.source, self.is_dead) = (Source::Failed, true),
            }
        }
        has_data
    }

    /// Sends the markers that are due. Envoy sees no end before `Done`, so it cannot lose or invent one.
    fn pass_markers(&mut self, connection: &mut impl Connection) -> Next {
        if self.source == Source::Ended && !self.sent.end {
            self.sent.end = true;
            self.emit(&Frame::End.encode(), connection);
        }
        let is_settled = self.sent.reset || self.sent.done || self.got.done;
        if !is_settled && self.is_dead {
            self.sent.reset = true;
            self.emit(&Frame::Reset.encode(), connection);
            connection.wake_writer();
        } else if !is_settled && self.role == Role::Server && self.got.end {
            self.sent.done = true;
            self.emit(&Frame::Done.encode(), connection);
        }
        let is_finished = self.got.done || self.has_hop_ended && (self.sent.done || self.sent.reset);
        match is_finished {
            false => Next::Wait,
            // The HTTP connection manager ignores a half-close.
            true if self.is_http || self.sent.reset => Next::Close,
            true => Next::End,
        }
    }

    /// Reports whether the application's end must wait for the greeting.
    fn await_greeting(&mut self, connection: &mut impl Connection) -> bool {
        if self.role != Role::Client || self.is_http || self.output != Output::First || self.input == Input::Ended {
            return false;
        }
        if self.timer == Timer::Idle && connection.expects_greeting() {
            self.timer = Timer::Greeting;
            connection.start_timer(if self.source == Source::Ended { END_TIMEOUT } else { RESET_TIMEOUT });
        }
        self.timer == Timer::Greeting
    }

    /// Reports whether the end of an HTTP client must wait, because it would cancel a request.
    fn await_response(&mut self, has_data: bool, connection: &mut impl Connection) -> bool {
        let sends_http = self.is_http || !self.got.end && matches!(self.output, Output::Responses { .. } | Output::Framed { .. });
        if self.role != Role::Client || self.input != Input::Plain || !sends_http {
            return false;
        }
        if has_data {
            // Envoy must parse the data first.
            connection.wake_reader();
            return true;
        }
        let is_held = connection.hold_end(self.source == Source::Failed || self.is_dead);
        self.timer = if is_held { Timer::Response } else { Timer::Idle };
        is_held
    }

    fn pass_plain_end(&mut self, connection: &mut impl Connection) -> Next {
        // The HTTP connection manager ignores a half-close.
        let is_http_client = self.is_http && self.role == Role::Client;
        if is_http_client || self.source == Source::Failed || self.is_dead && self.input == Input::Ended {
            return Next::Close;
        }
        if self.is_dead {
            connection.wake_reader();
        }
        self.input = Input::Ended;
        Next::End
    }

    fn emit(&mut self, bytes: &[u8], connection: &mut impl Connection) {
        self.framing.read += bytes.len() as u64;
        connection.emit(bytes);
    }
}
