//! Why a server has closed an HTTP/1 connection that Envoy reuses.

use core::time::Duration;

/// A close within this time of an event counts as simultaneous with it.
const RACE_TIME: Duration = Duration::from_millis(250);

/// The requests and responses of one connection.
#[derive(Clone, Copy, Default)]
pub struct Turns {
    phase: Phase,
    responses: u8,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    /// In the first request, or in a response.
    #[default]
    Busy,
    Idle {
        since: Duration,
    },
    /// A request has followed a response, and no byte has arrived since.
    Reused {
        at: Duration,
        after: Duration,
        is_safe: bool,
    },
}

/// What a close means.
#[derive(Debug, Default, PartialEq)]
pub struct Close {
    /// A safe request has met the close of an idle connection, and can be repeated.
    pub is_race: bool,
    /// The server seems to close after each response without announcing it.
    pub is_habit: bool,
}

impl Turns {
    /// Reports whether a response has ended, and no request has followed.
    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle { .. })
    }

    pub fn note_write(&mut self, bytes: &[u8], now: Duration) {
        if let Phase::Idle { since } = self.phase {
            let is_safe = [&b"GET "[..], b"HEAD ", b"OPTIONS "].iter().any(|method| bytes.starts_with(method));
            self.phase = Phase::Reused { at: now, after: now.saturating_sub(since), is_safe };
        }
    }

    pub fn note_read(&mut self) {
        self.phase = Phase::Busy;
    }

    pub fn finish_response(&mut self, now: Duration) {
        (self.phase, self.responses) = (Phase::Idle { since: now }, self.responses.saturating_add(1));
    }

    /// Explains the server's close. `is_unreceived` is true if its kernel has not acknowledged the request. The close then came
    /// first, however late Envoy notices it.
    pub fn explain_close(&self, now: Duration, is_unreceived: bool) -> Close {
        let is_first = self.responses == 1;
        match self.phase {
            Phase::Idle { since } => Close { is_race: false, is_habit: is_first && now.saturating_sub(since) < RACE_TIME },
            Phase::Reused { at, after, is_safe } if is_unreceived || now.saturating_sub(at) < RACE_TIME => {
                Close { is_race: is_safe, is_habit: is_first && after < RACE_TIME }
            }
            Phase::Busy | Phase::Reused { .. } => Close::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `is_race` and `is_habit` for responses that end at 0 ms, and a request and a close at the given times.
    fn explain(responses: u8, request: Option<(&str, u64)>, closed_at: u64, is_unreceived: bool) -> (bool, bool) {
        let mut turns = Turns::default();
        (0..responses).for_each(|_| turns.finish_response(Duration::ZERO));
        if let Some((text, at)) = request {
            turns.note_write(text.as_bytes(), Duration::from_millis(at));
        }
        let close = turns.explain_close(Duration::from_millis(closed_at), is_unreceived);
        (close.is_race, close.is_habit)
    }

    #[test]
    fn only_a_safe_request_on_a_reused_connection_races() {
        assert_eq!(explain(2, Some(("GET /", 900)), 901, false), (true, false));
        assert_eq!(explain(2, Some(("HEAD /", 900)), 5000, true), (true, false));
        assert_eq!(explain(2, Some(("GET /", 900)), 1150, false), (false, false));
        assert_eq!(explain(2, Some(("POST /", 900)), 901, true), (false, false));
        assert_eq!(explain(0, Some(("GET /", 0)), 1, true), (false, false));
    }

    #[test]
    fn begun_response_is_no_race() {
        let mut turns = Turns::default();
        turns.finish_response(Duration::ZERO);
        turns.note_write(b"GET /", Duration::ZERO);
        turns.note_read();
        assert_eq!(turns.explain_close(Duration::ZERO, false), Close::default());
    }

    #[test]
    fn only_a_close_soon_after_the_first_response_is_a_habit() {
        assert_eq!(explain(1, None, 50, false), (false, true));
        assert_eq!(explain(1, Some(("POST /", 1)), 50, false), (false, true));
        assert_eq!(explain(1, None, 500, false), (false, false));
        assert_eq!(explain(1, Some(("POST /", 500)), 501, true), (false, false));
        assert_eq!(explain(2, None, 50, false), (false, false));
    }
}
