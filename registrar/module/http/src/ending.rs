//! How long the FIN or reset of an HTTP/1 client is withheld from Envoy, which would cancel the request.
//!
//! A client that sends its FIN with its request may expect no response, or may have half-closed. A client that sends it later
//! has given up. Only a write could tell a close from a half-close, and the mesh writes nothing before the application does.

use core::time::Duration;

/// An end within this time of the request belongs to it. The request is canceled when nothing has happened for as long.
const GRACE_TIME: Duration = Duration::from_secs(1);
/// How long a request may take to reach a server, which covers all attempts to connect.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Envoy has no hook for the moment at which it forwards a request.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The progress of the client's current request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Request {
    /// There is none, and Envoy has parsed all bytes.
    Absent,
    /// Envoy has bytes that may complete a request.
    Unparsed,
    Incomplete,
    /// It is complete, and waits for a cluster or a connection.
    Waiting,
    Forwarded,
    /// Its response has begun.
    Answered,
    /// Only the server's Envoy parses the connection.
    Opaque,
}

/// The state of the client's socket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Output {
    Written,
    Unwritten,
    Failed,
}

/// What to do with the client's end.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Hold {
    Release,
    /// Ask again after this time, or after a write.
    For(Duration),
    UntilWritten,
}

/// The activity of one client's connection.
#[derive(Clone, Copy, Default)]
pub struct Activity {
    read_at: Duration,
    active_at: Duration,
    /// The number of bytes that the client has sent. It wraps.
    sent: usize,
    /// The server's Envoy has answered all of them.
    is_answered: bool,
    /// Envoy has stopped reading, and would not notice an end.
    is_paused: bool,
    ended_at: Option<Duration>,
}

impl Activity {
    /// Notes a read, even without bytes. The client's second begins again after a pause, which may have hidden its end.
    pub fn note_read(&mut self, now: Duration, count: usize) {
        if core::mem::take(&mut self.is_paused) || count > 0 {
            (self.read_at, self.active_at) = (now, now);
        }
        self.is_answered &= count == 0;
        self.sent = self.sent.wrapping_add(count);
    }

    pub fn note_pause(&mut self) {
        self.is_paused = true;
    }

    pub fn note_write(&mut self, now: Duration) {
        self.active_at = now;
    }

    /// Notes how many of the client's bytes the server's Envoy has answered. Only the bits of `mask` are known.
    pub fn note_answered(&mut self, count: usize, mask: usize) {
        self.is_answered = self.sent & mask == count;
    }

    /// Decides on the client's end. It has arrived at the time of the first call, or during a pause before that.
    pub fn decide(&mut self, now: Duration, request: Request, output: Output) -> Hold {
        if self.ended_at.is_none() {
            self.note_read(now, 0);
        }
        let ended_at = *self.ended_at.get_or_insert(now);
        let request = if self.is_answered { Request::Absent } else { request };
        match (request, output) {
            (Request::Absent, Output::Unwritten) => Hold::UntilWritten,
            (Request::Absent | Request::Incomplete, _) | (Request::Answered, Output::Failed) => Hold::Release,
            _ if ended_at.saturating_sub(self.read_at) > GRACE_TIME => Hold::Release,
            (Request::Waiting, _) if now.saturating_sub(ended_at) < DELIVERY_TIMEOUT => {
                self.active_at = now;
                Hold::For(POLL_INTERVAL)
            }
            (_, Output::Unwritten) => Hold::UntilWritten,
            _ => match GRACE_TIME.saturating_sub(now.saturating_sub(self.active_at)) {
                Duration::ZERO => Hold::Release,
                rest if request == Request::Unparsed => Hold::For(rest.min(POLL_INTERVAL)),
                rest => Hold::For(rest),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Returns a client that has sent its last byte at 1000 ms.
    fn start() -> Activity {
        let mut activity = Activity::default();
        activity.note_read(ms(1000), 0x150);
        activity
    }

    #[test]
    fn request_gets_a_second_after_it_is_forwarded() {
        let mut activity = start();
        assert_eq!(activity.decide(ms(1000), Request::Waiting, Output::Written), Hold::For(POLL_INTERVAL));
        assert_eq!(activity.decide(ms(9000), Request::Waiting, Output::Failed), Hold::For(POLL_INTERVAL));
        assert_eq!(activity.decide(ms(9050), Request::Forwarded, Output::Failed), Hold::For(ms(950)));
        assert_eq!(activity.decide(ms(10000), Request::Forwarded, Output::Failed), Hold::Release);
    }

    #[test]
    fn unreachable_server_ends_the_wait() {
        let mut activity = start();
        let holds = [1000, 30999, 31999].map(|now| activity.decide(ms(now), Request::Waiting, Output::Written));
        assert_eq!(holds, [Hold::For(POLL_INTERVAL), Hold::For(POLL_INTERVAL), Hold::Release]);
    }

    #[test]
    fn late_end_or_incomplete_request_cancels() {
        assert_eq!(start().decide(ms(2001), Request::Waiting, Output::Written), Hold::Release);
        assert_eq!(start().decide(ms(1000), Request::Incomplete, Output::Written), Hold::Release);
    }

    #[test]
    fn end_during_a_pause_is_not_late() {
        let mut activity = start();
        activity.note_pause();
        assert_eq!({ activity }.decide(ms(5000), Request::Forwarded, Output::Written), Hold::For(GRACE_TIME));
        activity.note_read(ms(5000), 0);
        assert_eq!({ activity }.decide(ms(5000), Request::Forwarded, Output::Written), Hold::For(GRACE_TIME));
        activity.note_read(ms(6001), 0);
        assert_eq!(activity.decide(ms(6001), Request::Forwarded, Output::Written), Hold::Release);
    }

    #[test]
    fn response_continues_while_it_makes_progress() {
        let mut activity = start();
        assert_eq!(activity.decide(ms(1000), Request::Answered, Output::Unwritten), Hold::UntilWritten);
        activity.note_write(ms(60000));
        assert_eq!(activity.decide(ms(60100), Request::Answered, Output::Written), Hold::For(ms(900)));
        assert_eq!(activity.decide(ms(60200), Request::Answered, Output::Failed), Hold::Release);
        assert_eq!(activity.decide(ms(70000), Request::Absent, Output::Unwritten), Hold::UntilWritten);
        assert_eq!(activity.decide(ms(70000), Request::Absent, Output::Written), Hold::Release);
    }

    #[test]
    fn opaque_connection_waits_until_all_its_bytes_are_answered() {
        let mut activity = start();
        activity.note_write(ms(1001));
        assert_eq!(activity.decide(ms(1001), Request::Opaque, Output::Written), Hold::For(GRACE_TIME));
        activity.note_answered(0x20, 0xff);
        assert_eq!(activity.decide(ms(1001), Request::Opaque, Output::Written), Hold::For(GRACE_TIME));
        activity.note_answered(0x50, 0xff);
        assert_eq!(activity.decide(ms(1001), Request::Opaque, Output::Written), Hold::Release);
    }

    #[test]
    fn next_request_is_not_answered() {
        let mut activity = start();
        activity.note_answered(0x50, 0xff);
        activity.note_read(ms(1001), 0x100);
        assert_eq!(activity.decide(ms(1001), Request::Opaque, Output::Written), Hold::For(GRACE_TIME));
    }
}
