//! The HTTP side of a socket to a server: what changes in its responses, and what its close means.

use core::cell::Cell;
use core::net::SocketAddr;

use portolan_frames::{Received, Role};
use portolan_http::habits::{Habit, Habits};
use portolan_http::http2::{EndMover, find_stream_limit};
use portolan_http::text::split_final_status;
use portolan_http::turns::Turns;

use crate::abi::envoy::TransportSocket;
use crate::abi::runtime::{Monitor, read_clock};
use crate::abi::tcp::{Descriptor, Queue};
use crate::{watchdog, worker};

/// Marks `UNANSWERED`. The routes of package resource repeat a safe request whose response has this header.
pub const UNANSWERED_HEADER: &[u8] = b"x-portolan-unanswered";
/// Stands in for the response to a request that has met the close of an idle connection. A retry policy cannot tell that close
/// from the crash of a worker that has run the request.
const UNANSWERED: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nx-portolan-unanswered: 1\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// Package resource lets Envoy open this many streams on a new connection.
const ASSUMED_STREAMS: u32 = 100;

static HABITS: Monitor<Habits> = Monitor::new(Habits::EMPTY);

#[derive(Clone, Copy, Default)]
enum Version {
    #[default]
    Unknown,
    Http1,
    Http2(EndMover),
}

/// One connection to an HTTP server.
#[derive(Default)]
pub struct Application {
    version: Cell<Version>,
    turns: Cell<Turns>,
    server: Cell<Option<SocketAddr>>,
    /// Envoy has been told that the server closes after its first response.
    is_retired: Cell<bool>,
    was_reset: Cell<bool>,
    is_unanswered: Cell<bool>,
}

impl Application {
    pub fn open(&self, descriptor: Descriptor) {
        self.server.set(identify_server(descriptor));
    }

    /// Reports whether the server is known to send settings by itself, with a limit below what Envoy assumes.
    pub fn limits_streams(&self) -> bool {
        self.has_habit(Habit::LimitsStreams)
    }

    /// Notes that the server has not sent those settings.
    pub fn note_silence(&self) {
        self.set_habit(Habit::AwaitsClient, true);
    }

    fn has_habit(&self, habit: Habit) -> bool {
        self.server.get().is_some_and(|server| HABITS.lock(|habits| habits.has(server, habit)))
    }

    fn set_habit(&self, habit: Habit, is_present: bool) {
        if let Some(server) = self.server.get() {
            HABITS.lock(|habits| if is_present { habits.add(server, habit, read_clock()) } else { habits.remove(server, habit) });
        }
    }

    /// Moves some of the server's bytes to Envoy, and returns how many that has got.
    pub fn receive(&self, envoy: TransportSocket) -> (Received, usize) {
        if matches!(self.version.get(), Version::Http1) {
            let (result, count) = envoy.receive();
            if count > 0 {
                self.change_turns(Turns::note_read);
            }
            return (result, count);
        }
        let mut count = 0;
        let result = envoy.get_descriptor().receive_bytes(|bytes| {
            self.pass_bytes(bytes, |part| {
                envoy.add_input(part);
                count += part.len();
            });
        });
        (result, count)
    }

    fn pass_bytes(&self, bytes: &mut [u8], mut emit: impl FnMut(&[u8])) {
        let mut mover = match self.version.get() {
            Version::Http2(mover) => mover,
            // This is the length of a SETTINGS frame, which can arrive before Envoy has written anything.
            _ if bytes.first() == Some(&0) => {
                self.set_habit(Habit::LimitsStreams, find_stream_limit(bytes).is_some_and(|limit| limit < ASSUMED_STREAMS));
                EndMover::default()
            }
            _ => return self.pass_first_response(bytes, emit),
        };
        mover.pass(bytes, worker::with(|worker| worker.open_requests.get() > 0), &mut emit);
        self.version.set(Version::Http2(mover));
    }

    /// Announces the close of a server that is known not to. Envoy does not forward that header.
    fn pass_first_response(&self, bytes: &[u8], mut emit: impl FnMut(&[u8])) {
        self.version.set(Version::Http1);
        let Some((status, rest)) = split_final_status(bytes).filter(|_| self.has_habit(Habit::ClosesEarly)) else { return emit(bytes) };
        self.is_retired.set(true);
        [status, b"connection: close\r\n", rest].into_iter().for_each(emit);
    }

    pub fn note_write(&self, parts: &[&[u8]]) {
        if let (true, Some(bytes)) = (self.turns.get().is_idle(), parts.first()) {
            self.change_turns(|turns| turns.note_write(bytes, read_clock()));
        }
    }

    pub fn finish_response(&self) {
        if matches!(self.version.get(), Version::Http1) {
            self.change_turns(|turns| turns.finish_response(read_clock()));
        }
    }

    /// Handles the server's FIN or reset before Envoy does, and returns the number of bytes that Envoy has got in addition.
    pub fn handle_end(&self, envoy: TransportSocket, role: Role, was_reset: bool) -> usize {
        if !matches!(self.version.get(), Version::Http1) {
            return 0;
        }
        self.was_reset.set(was_reset);
        // Envoy handles a pending write before a read, so `turns` knows every request that the connection has been given.
        let now = read_clock();
        let close = self.turns.get().explain_close(now, envoy.get_descriptor().measure(Queue::Unacknowledged) > 0);
        if close.is_habit {
            self.set_habit(Habit::ClosesEarly, true);
        }
        if !close.is_race || role != Role::Server || self.is_unanswered.replace(true) {
            return 0;
        }
        envoy.add_input(UNANSWERED);
        UNANSWERED.len()
    }

    pub fn was_reset(&self) -> bool {
        self.was_reset.get()
    }

    /// Reports whether the last response is `UNANSWERED`.
    pub fn is_unanswered(&self) -> bool {
        self.is_unanswered.get()
    }

    /// Runs before Envoy closes the descriptor. A server that has closed only once, as in a restart, must not get a connection
    /// for each request from then on, so some retired connections are watched.
    pub fn close(&self, descriptor: Descriptor) {
        if let Some(server) = self.server.get().filter(|_| self.is_retired.get() && self.turns.get().is_idle())
            && HABITS.lock(|habits| habits.begin_probe(server, read_clock()))
        {
            watchdog::start_probe(descriptor, server, |server| HABITS.lock(|habits| habits.remove(server, Habit::ClosesEarly)));
        }
    }

    fn change_turns(&self, change: impl FnOnce(&mut Turns)) {
        let mut turns = self.turns.get();
        change(&mut turns);
        self.turns.set(turns);
    }
}

/// All pods have the same loopback addresses. Envoy dials those from the pod's own address.
fn identify_server(descriptor: Descriptor) -> Option<SocketAddr> {
    match descriptor.get_peer_address()? {
        peer if peer.ip().is_loopback() => Some(SocketAddr::new(descriptor.get_local_address()?.ip(), peer.port())),
        peer => Some(peer),
    }
}
