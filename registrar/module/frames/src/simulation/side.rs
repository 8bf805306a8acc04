//! The model of one application, its socket and its Envoy. It calls the stream only after an event, as Envoy does.

use core::time::Duration;

use crate::input::RESET_TIMEOUT;
use crate::wire::Frame;
use crate::{Connection, Framing, HopEnd, Next, Received, Role, Sent, Stream};

/// The capacity of the application's socket, and of the hop.
const CAPACITY: usize = 48;

/// What the other Envoy sees after the hop's last byte.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Status {
    Open,
    HalfClosed,
    Closed,
}

#[derive(Default)]
pub struct Io {
    /// What the application has written, and how much of it Envoy has read.
    pub written: Vec<u8>,
    taken: usize,
    pub has_ended: bool,
    pub is_reset: bool,
    /// The reset's error has not been reported yet.
    has_error: bool,
    /// What the kernel has accepted for the application, and how much of it the application has read.
    pub delivered: Vec<u8>,
    consumed: usize,
    pub has_eof: bool,
    pub got_reset: bool,
    resets_on_close: bool,
    /// The bytes on their way to the other Envoy.
    pub hop: Vec<u8>,
    hop_end: HopEnd,
    emitted: usize,
    chunk: usize,
    has_seen_end: bool,
    wants_read: bool,
    wants_write: bool,
    timer: Option<Duration>,
}

impl Io {
    pub fn write_as_application(&mut self, size: usize) {
        if !self.has_ended && !self.is_reset {
            // The values include the first bytes of the nonce, and of headers.
            let start = self.written.len();
            self.written.extend((start..start + size).map(|i| (i % 5 * 7 + i / 61) as u8));
            self.wants_read = true;
        }
    }

    /// Counts what the application has written as forwarded.
    pub fn skip_written(&mut self) {
        (self.taken, self.emitted) = (self.written.len(), self.written.len());
    }

    pub fn read_as_application(&mut self, size: usize) {
        self.wants_write |= self.consumed < self.delivered.len();
        self.consumed = self.delivered.len().min(self.consumed + size);
    }

    pub fn reset_as_application(&mut self) {
        if !self.is_reset {
            (self.is_reset, self.has_error, self.wants_read, self.wants_write) = (true, true, true, true);
            self.has_seen_end = self.has_ended;
        }
    }

    fn has_fin(&self) -> bool {
        if self.is_reset { self.has_seen_end } else { self.has_ended }
    }
}

impl Connection for Io {
    fn receive(&mut self, is_framed: bool) -> Received {
        let data = self.written[self.taken..].iter().take(self.chunk).copied().collect::<Vec<_>>();
        if data.is_empty() {
            return match () {
                _ if self.has_fin() => Received::Ended,
                _ if self.has_failed() => Received::Failed,
                _ if self.is_reset => Received::Ended,
                _ => Received::Blocked,
            };
        }
        self.taken += data.len();
        if is_framed {
            self.emit(&Frame::Data(data.len()).encode());
        }
        self.emit(&data);
        Received::Data
    }

    fn emit(&mut self, bytes: &[u8]) {
        self.hop.extend(bytes);
        self.emitted += bytes.len();
    }

    fn is_full(&self) -> bool {
        self.hop.len() >= CAPACITY
    }

    fn send(&mut self, parts: &[&[u8]]) -> Sent {
        assert!(!self.has_eof, "a write followed the FIN");
        if self.is_reset {
            return Sent::Failed { had_ended: !self.has_failed() || self.has_fin() };
        }
        let (before, room) = (self.delivered.len(), CAPACITY - (self.delivered.len() - self.consumed));
        self.delivered.extend(parts.iter().copied().flatten().take(room.min(self.chunk)));
        if self.delivered.len() == before { Sent::Blocked } else { Sent::Data(self.delivered.len() - before) }
    }

    fn make_room(&mut self, _: usize) {}

    fn has_failed(&mut self) -> bool {
        core::mem::take(&mut self.has_error)
    }

    fn shut_down(&mut self) {
        self.has_eof = !self.is_reset;
    }

    fn set_reset_on_close(&mut self, is_reset: bool) {
        self.resets_on_close = is_reset;
    }

    fn finish_sending(&mut self, _: bool) {}

    fn wake_reader(&mut self) {
        self.wants_read = true;
    }

    fn wake_writer(&mut self) {
        self.wants_write = true;
    }

    fn start_timer(&mut self, delay: Duration) {
        self.timer = Some(delay);
    }

    fn get_hop_end(&self) -> HopEnd {
        self.hop_end
    }

    fn expects_greeting(&self) -> bool {
        true
    }

    fn note_answered(&mut self, _: usize) {}

    fn hold_end(&mut self, _: bool) -> bool {
        false
    }

    fn may_upgrade(&self) -> bool {
        false
    }
}

pub struct Side {
    pub stream: Stream,
    pub io: Io,
    pub status: Status,
    pub has_input: bool,
    pub was_killed: bool,
    /// A reset has waited for the greeting in vain, and was passed on as a close.
    pub gave_up_on_greeting: bool,
    /// Envoy's write buffer.
    output: Vec<u8>,
    received: usize,
    framing: Framing,
    knows_fin: bool,
    is_closing: bool,
}

impl Side {
    pub fn new(role: Role, is_http: bool) -> Side {
        let mut io = Io::default();
        let stream = Stream::open(role, is_http, &mut io);
        let (has_input, was_killed, gave_up_on_greeting, output, received, framing, knows_fin, is_closing) = Default::default();
        Side {
            stream,
            io,
            status: Status::Open,
            has_input,
            was_killed,
            gave_up_on_greeting,
            output,
            received,
            framing,
            knows_fin,
            is_closing,
        }
    }

    /// Adds bytes from the other Envoy. Only a server that has greeted its client can tell a close from a half-close.
    pub fn add_output(&mut self, bytes: &[u8], end: HopEnd, has_greeted: bool) {
        self.output.extend(bytes);
        self.received += bytes.len();
        self.has_input |= !bytes.is_empty();
        self.io.wants_write |= !bytes.is_empty();
        if end == HopEnd::Open || self.status == Status::Closed || self.is_closing {
            return;
        }
        if self.stream.is_http {
            self.begin_close();
        } else if self.io.hop_end == HopEnd::Open {
            self.io.hop_end = if has_greeted && self.stream.role == Role::Server { end } else { HopEnd::HalfClosed };
            self.io.wants_write = true;
            if self.status == Status::HalfClosed {
                self.begin_close();
            }
        }
    }

    /// Handles the pending events. `seed` selects the sizes of reads, writes and slices.
    pub fn run_envoy(&mut self, seed: usize) {
        self.io.chunk = seed % 32 + 1;
        self.io.wants_read |= self.io.has_ended && !core::mem::replace(&mut self.knows_fin, true);
        if self.status != Status::Closed && core::mem::take(&mut self.io.wants_write) {
            let slices: Vec<&[u8]> = self.output.chunks(seed / 32 * 3 + 1).collect();
            let (used, next) = self.stream.write(&slices, self.io.hop_end != HopEnd::Open, &mut self.io);
            self.output.drain(..used);
            self.act(next);
        }
        if self.status != Status::Closed && !self.is_closing && !self.io.is_full() && core::mem::take(&mut self.io.wants_read) {
            let next = self.stream.read(&mut self.io);
            self.act(next);
        }
    }

    pub fn expire_timer(&mut self) {
        if let Some(delay) = self.io.timer.take().filter(|_| self.status != Status::Closed) {
            let next = self.stream.expire(&mut self.io);
            self.gave_up_on_greeting |= delay == RESET_TIMEOUT;
            self.act(next);
        }
    }

    /// Ends Envoy's process, which loses all but `kept` of the bytes on their way. Before the greeting has left, that
    /// resets the hop, which the model omits.
    pub fn kill(&mut self, kept: usize) {
        if self.status != Status::Closed {
            self.io.hop.truncate(kept + crate::wire::GREETING_SIZE * usize::from(self.stream.role == Role::Server));
            self.was_killed = true;
            self.close_socket();
        }
    }

    /// Returns the bytes that Envoy's statistics would report as read and written.
    pub fn count_application_bytes(&self) -> (usize, usize) {
        (self.io.emitted - self.framing.read as usize, self.received - self.framing.written as usize)
    }

    fn act(&mut self, next: Next) {
        let framing = self.stream.take_framing();
        self.framing = Framing { read: self.framing.read + framing.read, written: self.framing.written + framing.written };
        if next == Next::End {
            self.status = Status::HalfClosed;
        }
        let is_done = self.is_closing || self.status == Status::HalfClosed && self.io.hop_end != HopEnd::Open;
        if next == Next::Close || is_done && self.output.is_empty() {
            self.stream.close(&mut self.io);
            self.close_socket();
        }
    }

    fn begin_close(&mut self) {
        self.is_closing = true;
        if !self.output.is_empty() {
            self.stream.begin_close(&mut self.io);
            self.io.wants_write = true;
        }
        self.act(Next::Wait);
    }

    fn close_socket(&mut self) {
        self.status = Status::Closed;
        self.io.got_reset = self.io.resets_on_close;
        self.io.has_eof |= !self.io.resets_on_close && !self.io.is_reset;
    }
}
