//! Runs streams against a model of Envoy and the kernel, in an order that a string of bytes selects.

// A failed check must panic here.
#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used)]

mod side;

use crate::wire::{Frame, Greeting, Nonce};
use crate::{HopEnd, Role};
use side::{Side, Status};

const NONCE: Nonce = *b"\x07\x0e\x15nonce-of-test";

/// What is at the two ends of the hop.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Setup {
    Raw,
    /// The server has no module, or the client has made no offer.
    RawWithoutFrames,
    Upgraded,
    /// A raw TCP client upgrades a connection that the server's Envoy treats as HTTP.
    RawUpgraded,
    /// The client is arbitrary bytes for a server, or the server for a client.
    Hostile(Role),
}

/// Checks that applications get only each other's bytes, that EOF follows only a complete stream, that a stream without a failure
/// arrives whole, and that both sockets close. Any input is valid.
pub fn run(input: &[u8]) {
    let [first, second, steps @ ..] = input else { return };
    let setups = [Setup::Raw, Setup::Raw, Setup::Raw, Setup::RawWithoutFrames, Setup::Upgraded, Setup::RawUpgraded];
    let setup = *setups.get(usize::from(first % 8)).unwrap_or(&Setup::Hostile(if first % 2 == 0 { Role::Client } else { Role::Server }));
    let mut world = World::new(setup, second % 2 == 0);
    for &[choice, amount] in steps.as_chunks().0 {
        world.take_step(usize::from(choice % 2), choice / 2, amount);
        world.check_safety();
    }
    world.finish();
}

struct World {
    setup: Setup,
    /// The client and the server.
    sides: [Side; 2],
    allows_failures: bool,
    has_failure: bool,
}

impl World {
    fn new(setup: Setup, allows_failures: bool) -> World {
        let is_http = |role| setup == Setup::Upgraded || setup == Setup::RawUpgraded && role == Role::Server;
        let mut sides = [Role::Client, Role::Server].map(|role| Side::new(role, is_http(role)));
        match setup {
            Setup::Hostile(Role::Server) if allows_failures => sides[1].io.hop.extend(Greeting::Http.encode(NONCE)),
            Setup::Raw | Setup::Hostile(_) => {
                sides[1].stream.start_frames(NONCE);
                sides[1].io.hop.extend(Greeting::Frames.encode(NONCE));
            }
            Setup::Upgraded => sides.iter_mut().for_each(|side| assert!(side.stream.upgrade(NONCE, &mut side.io))),
            Setup::RawUpgraded => {
                let [client, server] = &mut sides;
                assert!(server.stream.upgrade(NONCE, &mut server.io));
                server.io.written.push(b'!');
                server.io.skip_written();
                let start = [&Greeting::Http.encode(NONCE)[..], &Frame::Data(1).encode(), b"!", &Frame::Upgrade.encode()].concat();
                client.add_output(&start, HopEnd::Open, true);
                client.run_envoy(255);
            }
            Setup::RawWithoutFrames => {}
        }
        World { setup, sides, allows_failures, has_failure: false }
    }

    fn take_step(&mut self, index: usize, action: u8, size: u8) {
        let side = &mut self.sides[index];
        match action % 32 {
            0..8 if self.setup == Setup::Hostile(side.stream.role) && side.status == Status::Open => match action % 4 {
                0 => side.io.hop.extend(NONCE),
                1 => side.io.hop.extend([size % 6, 0, 0, size / 6 % 4]),
                _ => side.io.hop.push(size),
            },
            0..6 => side.io.write_as_application(usize::from(size % 24) + 1),
            6..11 => side.io.read_as_application(usize::from(size % 24) + 1),
            11..20 => side.run_envoy(usize::from(size)),
            20..28 => self.forward(index, usize::from(size % 40) + 1),
            28 => side.io.has_ended = true,
            29 => side.expire_timer(),
            30 if self.allows_failures && size < 64 => {
                self.has_failure = true;
                side.io.reset_as_application();
            }
            31 if self.allows_failures && size < 32 => {
                self.has_failure = true;
                side.kill(usize::from(size));
            }
            _ => {}
        }
    }

    /// Moves at most `limit` bytes, or the end of the hop, from one Envoy to the other.
    fn forward(&mut self, index: usize, limit: usize) {
        let [from, to] = self.sides.get_disjoint_mut([index, 1 - index]).unwrap();
        // The greeting is one TLS record.
        let limit = if to.has_input { limit } else { limit + crate::wire::GREETING_SIZE };
        let moved: Vec<u8> = from.io.hop.drain(..limit.min(from.io.hop.len())).collect();
        let end = match from.status {
            _ if !from.io.hop.is_empty() => HopEnd::Open,
            Status::Closed => HopEnd::Closed,
            Status::HalfClosed => HopEnd::HalfClosed,
            Status::Open => HopEnd::Open,
        };
        to.add_output(&moved, end, self.setup != Setup::RawWithoutFrames);
    }

    fn check_safety(&self) {
        if matches!(self.setup, Setup::Hostile(_)) {
            return;
        }
        for (writer, reader) in [(&self.sides[0], &self.sides[1]), (&self.sides[1], &self.sides[0])] {
            assert!(writer.io.written.starts_with(&reader.io.delivered), "{:?} got wrong bytes", reader.stream.role);
            // Without frames, Envoy cannot tell a cut stream from a complete one.
            if reader.io.has_eof && (self.setup != Setup::RawWithoutFrames || !self.has_failure) && !writer.gave_up_on_greeting {
                assert!(writer.io.has_ended && writer.io.written == reader.io.delivered, "{:?} got an early EOF", reader.stream.role);
            }
        }
    }

    /// Lets both applications end and read everything.
    fn finish(&mut self) {
        for round in 0..self.sides.iter().map(|side| side.io.written.len()).sum::<usize>() + 40 {
            for index in 0..2 {
                self.sides[index].io.has_ended |= round > 10;
                self.sides[index].io.read_as_application(24);
                self.sides[index].run_envoy(255);
                self.forward(index, 40);
            }
            if round % 8 == 7 {
                self.sides.iter_mut().for_each(Side::expire_timer);
            }
            self.check_safety();
        }
        if matches!(self.setup, Setup::Hostile(_)) {
            return;
        }
        for (writer, reader) in [(&self.sides[0], &self.sides[1]), (&self.sides[1], &self.sides[0])] {
            assert_eq!(reader.status, Status::Closed, "{:?} stayed open", reader.stream.role);
            if !self.has_failure {
                assert!(reader.io.has_eof && !reader.io.got_reset, "{:?} got no normal end", reader.stream.role);
                assert_eq!(reader.io.delivered, writer.io.written);
                assert_eq!(reader.count_application_bytes(), (reader.io.written.len(), writer.io.written.len()));
            } else if writer.io.is_reset && !writer.was_killed && !reader.was_killed && !reader.io.is_reset {
                // When a hop closes, bytes that could be a part of the nonce must be dropped.
                let may_lose = if writer.gave_up_on_greeting { NONCE.len() - 1 } else { 0 };
                let lost = writer.io.written.len() - reader.io.delivered.len();
                assert!(lost <= may_lose, "{:?} lost {lost} bytes before a reset", reader.stream.role);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    /// The client's reset has waited for the greeting in vain, and its last byte could begin the nonce.
    #[test]
    fn reset_before_a_late_greeting() {
        super::run(&[1, 10, 0, 185, 188, 46, 34, 68, 122, 68]);
    }

    /// Runs seeded random orders of events.
    #[test]
    fn streams_end_as_on_a_direct_connection() {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let mut next = || {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 32) as u8
        };
        for _ in 0..10_000 {
            let input: Vec<u8> = (0..next()).map(|_| next()).collect();
            assert!(std::panic::catch_unwind(|| super::run(&input)).is_ok(), "input: {input:?}");
        }
    }
}
