//! What earlier connections have shown about servers, for the next connections of any worker.

use alloc::collections::BTreeMap;
use core::net::SocketAddr;
use core::time::Duration;

/// The table forgets the least recently used server beyond this number.
const MAX_SERVERS: usize = 4096;
/// A connection that stays open for this long after its response disproves `ClosesEarly`. One at a time is watched.
pub const PROBE_TIME: Duration = Duration::from_secs(1);
/// How long `AwaitsClient` lasts. The server may only have been slow.
const SILENCE_TIME: Duration = Duration::from_secs(60);

/// How a server differs from what Envoy expects.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Habit {
    /// It closes a connection after each response without announcing that, as uWSGI does.
    ClosesEarly,
    /// It allows fewer HTTP/2 streams than Envoy opens before it has the server's settings.
    LimitsStreams,
    /// It does that too, but sends its settings only after the client's first bytes.
    AwaitsClient,
}

/// The servers that have a habit, each with the time at which that was last used or checked.
pub struct Habits(BTreeMap<SocketAddr, (Habit, Duration)>);

impl Habits {
    pub const EMPTY: Habits = Habits(BTreeMap::new());

    pub fn has(&self, server: SocketAddr, habit: Habit) -> bool {
        self.0.get(&server).is_some_and(|(known, _)| *known == habit)
    }

    pub fn add(&mut self, server: SocketAddr, habit: Habit, now: Duration) {
        match self.0.get(&server) {
            Some((Habit::AwaitsClient, since)) if habit == Habit::LimitsStreams && now.saturating_sub(*since) < SILENCE_TIME => return,
            Some((Habit::ClosesEarly, _)) if habit == Habit::ClosesEarly => return,
            // The first probe is due immediately.
            _ => self.0.insert(server, (habit, now.saturating_sub(PROBE_TIME))),
        };
        if self.0.len() > MAX_SERVERS
            && let Some((&oldest, _)) = self.0.iter().filter(|(other, _)| **other != server).min_by_key(|(_, (_, used_at))| *used_at)
        {
            self.0.remove(&oldest);
        }
    }

    pub fn remove(&mut self, server: SocketAddr, habit: Habit) {
        if self.has(server, habit) {
            self.0.remove(&server);
        }
    }

    /// Reports whether the caller must watch its connection to a server that closes early.
    pub fn begin_probe(&mut self, server: SocketAddr, now: Duration) -> bool {
        let due = self.0.get_mut(&server).filter(|(habit, at)| *habit == Habit::ClosesEarly && now.saturating_sub(*at) >= PROBE_TIME);
        due.map(|(_, probed_at)| *probed_at = now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(port: usize) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port as u16))
    }

    #[test]
    fn server_has_one_probe_at_a_time() {
        let mut habits = Habits::EMPTY;
        habits.add(name(1), Habit::ClosesEarly, Duration::from_secs(5));
        assert_eq!([5000, 5999, 6000].map(|now| habits.begin_probe(name(1), Duration::from_millis(now))), [true, false, true]);
        assert!(!habits.begin_probe(name(2), Duration::from_secs(9)));
    }

    #[test]
    fn silent_server_is_tried_again_after_a_while() {
        let mut habits = Habits::EMPTY;
        habits.add(name(1), Habit::AwaitsClient, Duration::from_secs(10));
        let waits = [11, 60, 70].map(|now| {
            habits.add(name(1), Habit::LimitsStreams, Duration::from_secs(now));
            habits.has(name(1), Habit::LimitsStreams)
        });
        assert_eq!(waits, [false, false, true]);
    }

    #[test]
    fn full_table_keeps_the_servers_in_use() {
        let mut habits = Habits::EMPTY;
        (0..MAX_SERVERS).for_each(|port| habits.add(name(port), Habit::ClosesEarly, Duration::from_secs(1 + port as u64)));
        habits.begin_probe(name(0), Duration::from_secs(9000));
        habits.add(name(MAX_SERVERS), Habit::ClosesEarly, Duration::from_secs(9000));
        assert_eq!([0, 1, 2, MAX_SERVERS].map(|port| habits.has(name(port), Habit::ClosesEarly)), [true, false, true, true]);
    }
}
