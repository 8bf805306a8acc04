//! The transport socket, which runs the stream of one application's connection.

use alloc::rc::Rc;
use core::cell::{Cell, OnceCell, RefCell};
use core::time::Duration;

use portolan_frames::wire::Nonce;
use portolan_frames::{Connection, HopEnd, Next, Received, Role, Sent, Stream};

use crate::abi::envoy::TransportSocket;
use crate::abi::tcp::{Descriptor, Queue};
use crate::link::{Direction, Link};
use crate::{watchdog, worker};

pub struct Socket {
    role: Role,
    is_http: bool,
    /// None once the connection is closed.
    envoy: Cell<Option<TransportSocket>>,
    id: Cell<u64>,
    /// None until the connection is open.
    stream: RefCell<Option<Stream>>,
    link: OnceCell<Rc<Link>>,
    /// The watchdog may have a timer or a descriptor for this socket.
    is_watched: Cell<bool>,
}

impl Socket {
    pub fn new(role: Role, is_http: bool, envoy: TransportSocket) -> Rc<Socket> {
        let (id, stream, link, is_watched) = Default::default();
        Rc::new(Socket { role, is_http, envoy: Cell::new(Some(envoy)), id, stream, link, is_watched })
    }

    /// Runs when Envoy creates the connection. Only a downstream socket is connected by then, and it may get no `connect`.
    pub fn accept(self: &Rc<Self>) {
        if matches!(self.role, Role::Client | Role::Ingress) {
            self.open();
        } else if let Some(envoy) = self.envoy.get().filter(|_| !self.is_http) {
            // Envoy takes a reset for a failed attempt unless it has seen the connection open. It would drop the server's
            // data, and try the pod's other address. The server therefore gets the end of the handshake only in `connect`.
            envoy.get_descriptor().set_delayed_ack(true);
        }
    }

    /// Runs when the connection is ready for use.
    pub fn connect(self: &Rc<Self>) {
        let Some(envoy) = self.envoy.get() else { return };
        if matches!(self.role, Role::Server | Role::Endpoint) {
            self.open();
        }
        if self.role == Role::Client || self.is_http {
            return envoy.raise_connected();
        }
        envoy.get_descriptor().set_delayed_ack(false);
        // The socket belongs to the link that has no upstream connection before the event, and has one after it. Only a
        // client's link can have got one that is not the module's.
        if self.role == Role::Endpoint {
            self.find_link();
        }
        worker::with(|worker| worker.select_pairing(self.role).socket.set(Some(self.clone())));
        envoy.raise_connected();
        self.find_link();
        worker::with(|worker| worker.select_pairing(self.role).socket.set(None));
    }

    /// Lets the links without an upstream connection look for one, until one of them has taken this socket.
    fn find_link(&self) {
        worker::with(|worker| {
            worker.select_pairing(self.role).links.iterate().take_while(|_| self.link.get().is_none()).for_each(|link| link.pair());
        });
    }

    fn open(self: &Rc<Self>) {
        let (Some(mut io), Ok(mut stream)) = (self.create_io(), self.stream.try_borrow_mut()) else { return };
        *stream = Some(Stream::open(self.role, self.is_http, &mut io));
        self.id.set(io.envoy.get_connection_id());
        worker::with(|worker| worker.sockets.insert(self.id.get(), self));
    }

    /// `nonce` is set if a raw TCP server's client has been greeted with it.
    pub fn set_link(&self, link: &Rc<Link>, nonce: Option<Nonce>) {
        if let (Ok(()), Some(nonce)) = (self.link.set(link.clone()), nonce) {
            self.run(|stream, _| stream.start_frames(nonce));
        }
    }

    pub fn refuse_greeting(&self) {
        self.run(|stream, _| stream.refuse_greeting());
    }

    /// Reports whether the socket was opened for a raw TCP client that has left. It must close, because it would not learn
    /// whether a later client sends frames.
    fn is_orphan(&self) -> bool {
        let lacks_link = || !self.is_http && self.link.get().is_none();
        // Envoy writes a client's early bytes during the event that connects the socket.
        if lacks_link() {
            self.find_link();
        }
        lacks_link()
    }

    pub fn read(&self) -> (usize, Next) {
        if self.is_orphan() {
            return (0, Next::Close);
        }
        if self.is_http && self.role == Role::Server {
            worker::with(|worker| worker.responding.set(self.id.get()));
        }
        self.run(|stream, io| (stream.read(io), io.added)).map_or((0, Next::Wait), |(next, added)| (added, next))
    }

    pub fn write(&self, is_last: bool) -> (usize, Next) {
        let Some(envoy) = self.envoy.get().filter(|_| !self.is_orphan()) else { return (0, Next::Close) };
        envoy.drain_output(|buffer| self.run(|stream, io| stream.write(buffer, is_last, io)).unwrap_or((0, Next::Wait)))
    }

    /// Switches an HTTP connection to frames, and reports whether that was possible.
    pub fn upgrade(&self, link: &Rc<Link>, nonce: Nonce) -> bool {
        let is_switched = self.run(|stream, io| stream.upgrade(nonce, io)) == Some(true);
        if is_switched {
            self.set_link(link, None);
        }
        is_switched
    }

    pub fn expire_timer(&self) -> Next {
        self.run(|stream, io| stream.expire(io)).unwrap_or(Next::Wait)
    }

    pub fn begin_close(&self) {
        let Some(envoy) = self.envoy.get() else { return };
        envoy.drain_output(|buffer| (0, self.run(|stream, io| stream.begin_close(buffer, io))));
    }

    /// Runs before Envoy closes the descriptor.
    pub fn close(&self) {
        self.run(|stream, io| stream.close(io));
        self.detach();
    }

    pub fn detach(&self) {
        if self.envoy.take().is_some() && self.stream.try_borrow().is_ok_and(|stream| stream.is_some()) {
            worker::with(|worker| worker.sockets.remove(self.id.get()));
        }
        if self.is_watched.take() {
            watchdog::release(self.id.get());
        }
    }

    /// Passes an event to the stream, unless the connection is not open.
    fn run<R>(&self, event: impl FnOnce(&mut Stream, &mut Io) -> R) -> Option<R> {
        let (mut io, mut stream) = (self.create_io()?, self.stream.try_borrow_mut().ok()?);
        let stream = stream.as_mut()?;
        let result = event(stream, &mut io);
        if let Some(link) = self.link.get() {
            link.add_framing(self.role, stream.take_framing());
        }
        Some(result)
    }

    fn create_io(&self) -> Option<Io<'_>> {
        self.envoy.get().map(|envoy| Io { socket: self, envoy, descriptor: envoy.get_descriptor(), added: 0 })
    }
}

/// The socket during one event.
struct Io<'a> {
    socket: &'a Socket,
    envoy: TransportSocket,
    descriptor: Descriptor,
    /// The number of bytes that Envoy has been given.
    added: usize,
}

impl Connection for Io<'_> {
    fn receive(&mut self, is_framed: bool) -> Received {
        if is_framed {
            return { self.descriptor }.receive_frame(|frame| self.emit(frame));
        }
        let (result, count) = self.envoy.receive();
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

    fn may_upgrade(&self) -> bool {
        self.socket.role == Role::Server && worker::with(|worker| worker.pending_upgrades.get() > 0)
    }
}
