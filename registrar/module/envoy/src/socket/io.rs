//! The socket during one event, as its stream sees it.

use core::time::Duration;

use portolan_frames::wire::MAX_DATA;
use portolan_frames::{Connection, HopEnd, Received, Role, Sent};
use portolan_http::ending::{Hold, Output, Request};

use super::Socket;
use crate::abi::envoy::TransportSocket;
use crate::abi::runtime::read_clock;
use crate::abi::tcp::{Descriptor, Queue};
use crate::link::Direction;
use crate::{watchdog, worker};

pub struct Io<'a> {
    pub socket: &'a Socket,
    pub envoy: TransportSocket,
    pub descriptor: Descriptor,
    /// The number of bytes that Envoy has been given.
    pub added: usize,
}

impl Connection for Io<'_> {
    fn receive(&mut self, is_framed: bool) -> Received {
        if is_framed {
            return { self.descriptor }.receive_frame(|frame| self.emit(frame));
        }
        let (result, count) = match &self.socket.application {
            Some(application) => application.receive(self.envoy),
            None => self.envoy.receive(),
        };
        self.socket.note_activity(|activity| activity.note_read(read_clock(), count));
        self.added += count;
        result
    }

    fn emit(&mut self, bytes: &[u8]) {
        self.envoy.add_input(bytes);
        self.added += bytes.len();
    }

    fn is_full(&self) -> bool {
        self.envoy.is_input_full()
    }

    fn send(&mut self, parts: &[&[u8]]) -> Sent {
        if let Some(application) = &self.socket.application {
            application.note_write(parts);
        }
        self.socket.note_activity(|activity| activity.note_write(read_clock()));
        self.descriptor.send(parts)
    }

    fn make_room(&mut self, size: usize) {
        self.descriptor.grow_send_buffer(size);
    }

    fn has_failed(&mut self) -> bool {
        self.descriptor.take_error()
    }

    fn shut_down(&mut self) {
        self.descriptor.shut_down();
    }

    fn set_reset_on_close(&mut self, is_reset: bool) {
        self.descriptor.set_reset_on_close(is_reset);
    }

    fn finish_sending(&mut self, is_complete: bool) {
        // A network can lose what has been sent, and a reset ends the retransmissions.
        let queue = if self.socket.role == Role::Endpoint && !is_complete { Queue::Unacknowledged } else { Queue::Unsent };
        if self.descriptor.measure(queue) > 0 && !self.descriptor.is_closed() {
            self.socket.is_watched.set(true);
            watchdog::finish_sending(self.socket.id.get(), self.descriptor, queue, is_complete);
        }
    }

    fn wake_reader(&mut self) {
        self.envoy.wake_reader();
    }

    fn wake_writer(&mut self) {
        self.envoy.wake_writer();
    }

    fn start_timer(&mut self, delay: Duration) {
        if let Some(link) = self.socket.link.get() {
            self.socket.is_watched.set(true);
            link.start_timer(self.socket.id.get(), delay);
        }
    }

    fn get_hop_end(&self) -> HopEnd {
        let direction = if self.socket.role == Role::Client { Direction::Response } else { Direction::Request };
        self.socket.link.get().map_or(HopEnd::Open, |link| link.get_end(direction))
    }

    fn expects_greeting(&self) -> bool {
        self.socket.link.get().is_some_and(|link| link.expects_greeting())
    }

    fn hold_end(&mut self, has_failed: bool) -> bool {
        let Some(request) = self.socket.link.get().and_then(|link| link.get_progress()) else { return false };
        let output = match self.socket.has_output() {
            _ if has_failed || request != Request::Absent && self.descriptor.is_closed() => Output::Failed,
            false => Output::Written,
            true => Output::Unwritten,
        };
        let mut activity = self.socket.activity.get();
        let hold = activity.decide(read_clock(), request, output);
        self.socket.activity.set(activity);
        match (hold, request) {
            (Hold::For(delay), _) => self.start_timer(delay),
            // Envoy cancels the request. A client that has only half-closed would take EOF for a success.
            (Hold::Release, Request::Waiting | Request::Forwarded | Request::Answered) => self.set_reset_on_close(true),
            _ => {}
        }
        hold != Hold::Release
    }

    fn note_answered(&mut self, count: usize) {
        self.socket.note_activity(|activity| activity.note_answered(count, MAX_DATA));
    }

    fn may_upgrade(&self) -> bool {
        self.socket.role == Role::Server && worker::with(|worker| worker.pending_upgrades.get() > 0)
    }
}
