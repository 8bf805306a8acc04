//! The direction from Envoy to the application.

use core::time::Duration;

use crate::cursor::Cursor;
use crate::stream::{Input, Output, Timer};
use crate::wire::{Frame, GREETING_SIZE, Greeting, HEADER_SIZE, MAGIC, NONCE_SIZE, Nonce};
use crate::{Connection, HopEnd, Next, Role, Sent, Stream};

/// The largest number of parts in one write.
pub const MAX_PARTS: usize = 128;
/// How far one step searches for the nonce. It keeps the cost linear if the application takes little at a time.
const SEARCH_LIMIT: usize = 64 << 10;

/// A failed socket stays open, so that the other application still gets what was written last, such as an error message.
/// Until the reset is on its way, only this many bytes for the socket are discarded. Discarding more would let a blocked
/// write succeed.
pub(crate) const DISCARD_BEFORE_RESET: usize = 64 << 10;
/// The hop is closed if the socket's last data then makes no progress for this long: the other application only writes.
pub(crate) const BACKLOG_TIMEOUT: Duration = Duration::from_secs(2);
/// The hop is also closed after this many bytes, which is more than can be in flight when the reset arrives.
pub(crate) const DISCARD_AFTER_RESET: usize = 64 << 20;

/// The result of one step of a write.
#[derive(PartialEq)]
enum Step {
    Continue,
    /// The rest of the buffer, if any, is unusable until more bytes arrive.
    Starved,
    Blocked,
    Close,
}

/// The slices of one write.
struct Parts<'a> {
    slices: [&'a [u8]; MAX_PARTS],
    count: usize,
    size: usize,
}

impl<'a> Parts<'a> {
    /// Takes at most `limit` of the application's bytes. `owed` is the rest of the current data frame. Without frames, it must
    /// be at least `limit`.
    fn take(cursor: &mut Cursor<'a>, owed: &mut usize, limit: usize) -> Parts<'a> {
        let mut out = Parts { slices: [&[]; MAX_PARTS], count: 0, size: 0 };
        while out.size < limit
            && let Some(slot) = out.slices.get_mut(out.count)
        {
            if *owed == 0 {
                let mut ahead = *cursor;
                let Some(Frame::Data(length)) = ahead.take_array().map(Frame::decode) else { break };
                (*cursor, *owed) = (ahead, length);
            }
            *slot = cursor.take((*owed).min(limit - out.size));
            if slot.is_empty() {
                break;
            }
            *owed -= slot.len();
            out.size += slot.len();
            out.count += 1;
        }
        out
    }
}

impl Stream {
    /// Passes the contents of Envoy's buffer to the application, and returns how many bytes Envoy can drop. `is_last` is
    /// Envoy's flag for the end of the stream.
    pub fn write(&mut self, buffer: &[&[u8]], is_last: bool, connection: &mut impl Connection) -> (usize, Next) {
        let hop = if is_last { connection.get_hop_end() } else { HopEnd::Open };
        let (mut cursor, mut step) = (Cursor::new(buffer), Step::Continue);
        // When the hop of an upgraded connection closes, Envoy writes to the server once more, and discards the rest.
        if is_last
            && self.is_http
            && self.role == Role::Server
            && matches!(self.output, Output::Framed { owed } if has_end_frame(cursor, owed))
        {
            connection.make_room(buffer.iter().map(|slice| slice.len()).sum());
        }
        while step == Step::Continue {
            step = match self.output {
                Output::First => self.read_first_bytes(&mut cursor, connection),
                Output::Plain => self.write_plain(&mut cursor, usize::MAX, connection),
                Output::Responses { owed, nonce } => self.write_responses(&mut cursor, owed, nonce, connection),
                Output::Seeking(nonce) => self.write_until_nonce(&mut cursor, nonce, hop, connection),
                Output::Framed { owed } => self.write_frames(&mut cursor, owed, connection),
            };
        }
        self.has_unwritten = !cursor.is_empty();
        if self.timer == Timer::Response && !self.has_unwritten {
            self.timer = Timer::Idle;
            connection.wake_reader();
        }
        let next = match step {
            Step::Close => Next::Close,
            Step::Blocked => self.await_reader(cursor, hop, connection),
            _ if self.is_guarded => self.pass_hop_end(hop, connection),
            _ if is_last => self.end_output(connection),
            _ => Next::Wait,
        };
        (cursor.position, next)
    }

    fn read_first_bytes(&mut self, cursor: &mut Cursor, connection: &mut impl Connection) -> Step {
        if cursor.is_empty() {
            return Step::Starved;
        }
        self.is_multiplexed = self.is_http && { *cursor }.take_array() == Some(*b"PRI ");
        // A greeting is one TLS record, so it arrives whole. An application's first bytes never wait.
        let mut ahead = *cursor;
        self.output = Output::Plain;
        if self.role != Role::Client || self.is_http {
            return Step::Continue;
        }
        if ahead.take_array() == Some(MAGIC)
            && let (Some([greeting]), Some(nonce)) = (ahead.take_array(), ahead.take_array())
        {
            *cursor = ahead;
            self.framing.written += GREETING_SIZE as u64;
            if greeting == Greeting::Http as u8 {
                self.output = Output::Responses { owed: 0, nonce };
            } else {
                self.output = Output::Framed { owed: 0 };
                self.switch_input(nonce, connection);
            }
        }
        if self.timer == Timer::Greeting {
            self.timer = Timer::Idle;
            connection.wake_reader();
        }
        Step::Continue
    }

    fn switch_input(&mut self, nonce: Nonce, connection: &mut impl Connection) {
        if self.input == Input::Plain {
            self.input = Input::Switching(nonce);
            connection.wake_reader();
        }
    }

    fn write_responses(&mut self, cursor: &mut Cursor, mut owed: usize, nonce: Nonce, connection: &mut impl Connection) -> Step {
        let step = self.write_data(cursor, &mut owed, usize::MAX, connection);
        self.output = Output::Responses { owed, nonce };
        if step != Step::Starved || owed > 0 {
            return step;
        }
        match cursor.take_array().map(Frame::decode) {
            None => Step::Starved,
            Some(Frame::Upgrade) => {
                self.framing.written += HEADER_SIZE as u64;
                self.output = Output::Seeking(nonce);
                self.switch_input(nonce, connection);
                Step::Continue
            }
            Some(Frame::Unsized) => {
                self.framing.written += HEADER_SIZE as u64;
                self.output = Output::Framed { owed: 0 };
                Step::Continue
            }
            Some(Frame::Answered(count)) => {
                self.framing.written += HEADER_SIZE as u64;
                connection.note_answered(count);
                Step::Continue
            }
            Some(_) => Step::Close,
        }
    }

    fn write_plain(&mut self, cursor: &mut Cursor, limit: usize, connection: &mut impl Connection) -> Step {
        self.write_data(cursor, &mut { usize::MAX }, limit, connection)
    }

    /// Holds back bytes that might begin the nonce. That delays them by a round trip at most, because the nonce is on its way.
    fn write_until_nonce(&mut self, cursor: &mut Cursor, nonce: Nonce, hop: HopEnd, connection: &mut impl Connection) -> Step {
        let plain = cursor.measure_until(&nonce, SEARCH_LIMIT);
        if plain > 0 {
            return self.write_plain(cursor, plain, connection);
        }
        if cursor.take_array::<NONCE_SIZE>().is_some() {
            self.framing.written += NONCE_SIZE as u64;
            self.output = Output::Framed { owed: 0 };
        } else if hop == HopEnd::HalfClosed && self.role == Role::Server {
            // The client did not wait for the greeting any longer.
            self.output = Output::Plain;
        } else {
            return Step::Starved;
        }
        Step::Continue
    }

    /// Writes some of the data before the next marker, or acts on that marker.
    fn write_frames(&mut self, cursor: &mut Cursor, mut owed: usize, connection: &mut impl Connection) -> Step {
        if !self.got.end {
            let step = self.write_data(cursor, &mut owed, usize::MAX, connection);
            self.output = Output::Framed { owed };
            if step != Step::Starved || owed > 0 {
                return step;
            }
        }
        let Some(frame) = cursor.take_array().map(Frame::decode) else { return Step::Starved };
        self.framing.written += HEADER_SIZE as u64;
        match frame {
            Frame::End if !self.got.end => {
                self.end_output(connection);
            }
            Frame::Done if self.got.end && (self.sent.end || self.input == Input::Ended) => {
                self.got.done = true;
                connection.wake_reader();
            }
            _ => {
                connection.set_reset_on_close(true);
                return Step::Close;
            }
        }
        Step::Continue
    }

    /// Makes one attempt to write the application's bytes at the cursor. The other parameters are as for `Parts::take`.
    fn write_data(&mut self, cursor: &mut Cursor, owed: &mut usize, limit: usize, connection: &mut impl Connection) -> Step {
        let (start, mut ahead, mut owed_ahead) = (cursor.position, *cursor, *owed);
        let parts = Parts::take(&mut ahead, &mut owed_ahead, limit);
        let (written, step) = match parts.size {
            0 => (0, Step::Starved),
            _ => match self.deliver(&parts, connection) {
                Ok(written) => (written, Step::Continue),
                Err(step) => return step,
            },
        };
        if written == parts.size {
            (*cursor, *owed) = (ahead, owed_ahead);
        } else {
            Parts::take(cursor, owed, written);
        }
        self.framing.written += (cursor.position - start - written) as u64;
        step
    }

    /// Returns how many bytes were sent or discarded, at least one.
    fn deliver(&mut self, parts: &Parts, connection: &mut impl Connection) -> Result<usize, Step> {
        if !self.is_dead {
            match connection.send(parts.slices.get(..parts.count).unwrap_or_default()) {
                Sent::Data(count) => {
                    self.is_unanswered = false;
                    return Ok(count);
                }
                Sent::Blocked => return Err(Step::Blocked),
                Sent::Failed { had_ended } => (self.is_dead, self.was_reset) = (true, !had_ended),
            }
            connection.wake_reader();
        }
        let has_last_words = self.input != Input::Ended && (self.is_guarded || self.role != Role::Client);
        if self.is_closing || !has_last_words || self.role == Role::Ingress && self.discarded >= DISCARD_BEFORE_RESET {
            return Err(Step::Close);
        }
        let (limit, timeout) =
            if self.sent.reset { (DISCARD_AFTER_RESET, Duration::ZERO) } else { (DISCARD_BEFORE_RESET, BACKLOG_TIMEOUT) };
        if self.is_guarded && self.discarded >= limit {
            if self.timer != Timer::Backlog {
                self.timer = Timer::Backlog;
                connection.start_timer(timeout);
            }
            return Err(Step::Blocked);
        }
        if self.timer == Timer::Backlog {
            self.timer = Timer::Idle;
        }
        self.discarded = self.discarded.saturating_add(parts.size);
        Ok(parts.size)
    }

    /// Limits the wait for an application that does not read, once the hop is gone.
    pub(crate) fn await_reader(&mut self, rest: Cursor, hop: HopEnd, connection: &mut impl Connection) -> Next {
        // With frames, the other Envoy has no reason to half-close the hop.
        let is_gone = self.is_closing || hop == HopEnd::Closed || hop == HopEnd::HalfClosed && matches!(self.output, Output::Framed { .. });
        if self.is_guarded && is_gone && !self.is_finishing {
            self.is_finishing = true;
            connection.finish_sending(match self.output {
                Output::Framed { owed } => has_end_frame(rest, owed),
                Output::Seeking(nonce) => skip_nonce(rest, nonce).map_or(hop == HopEnd::HalfClosed, |rest| has_end_frame(rest, 0)),
                Output::First | Output::Plain | Output::Responses { .. } => hop == HopEnd::HalfClosed,
            });
        }
        Next::Wait
    }

    /// Acts on the end of the hop, after everything usable has been written.
    fn pass_hop_end(&mut self, hop: HopEnd, connection: &mut impl Connection) -> Next {
        if hop == HopEnd::Open {
            return if self.is_closing && self.has_unwritten { Next::Close } else { Next::Wait };
        }
        if !self.has_hop_ended && self.input == Input::Framed {
            connection.wake_reader();
        }
        self.has_hop_ended = true;
        match self.output {
            Output::First | Output::Plain => self.end_output(connection),
            Output::Responses { .. } if self.has_whole_responses() && !self.has_unwritten => self.end_output(connection),
            Output::Framed { .. } if !self.has_unwritten && (self.sent.done || self.got.done) => Next::Wait,
            Output::Responses { .. } | Output::Seeking(_) | Output::Framed { .. } => Next::Close,
        }
    }

    /// Reports whether the responses can end with a FIN here. They cannot if the client's end has canceled its request.
    pub(crate) fn has_whole_responses(&self) -> bool {
        let is_canceled = self.input == Input::Ended && self.is_unanswered;
        matches!(self.output, Output::Responses { owed: 0, .. }) && !is_canceled
    }

    /// Sends a FIN. From then on, closing the socket must not discard unsent data.
    pub(crate) fn end_output(&mut self, connection: &mut impl Connection) -> Next {
        if !self.got.end {
            self.got.end = true;
            connection.set_reset_on_close(false);
            connection.shut_down();
            if self.role == Role::Server && self.sent.end {
                connection.wake_reader();
            }
        }
        Next::Wait
    }
}

/// Returns the position after the nonce.
fn skip_nonce(mut cursor: Cursor, nonce: Nonce) -> Option<Cursor> {
    cursor.skip(cursor.measure_until(&nonce, usize::MAX));
    cursor.take_array::<NONCE_SIZE>().map(|_| cursor)
}

/// Reports whether `End` follows the data frames at the cursor.
fn has_end_frame(mut cursor: Cursor, mut owed: usize) -> bool {
    while Parts::take(&mut cursor, &mut owed, usize::MAX).size > 0 {}
    cursor.take_array().map(Frame::decode) == Some(Frame::End)
}
