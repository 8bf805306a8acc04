//! The transport socket, which runs the stream of one application's connection.

mod io;

use alloc::rc::Rc;
use core::cell::{Cell, OnceCell, RefCell};
use core::time::Duration;

use portolan_frames::wire::Nonce;
use portolan_frames::{Next, Role, Stream};
use portolan_http::ending::Activity;

use self::io::Io;
use crate::abi::envoy::TransportSocket;
use crate::application::Application;
use crate::link::Link;
use crate::{attempt, watchdog, worker};

/// How long a new connection waits for the settings of a server that is known to allow few streams.
const SETTINGS_TIMEOUT: Duration = Duration::from_millis(250);

/// Whether Envoy knows that an upstream socket is connected.
#[derive(Clone, Copy, Default, PartialEq)]
enum Announcement {
    #[default]
    Unheld,
    /// It waits for the server's settings, with this ticket of the alarm.
    Held(u64),
    /// The next read makes it. Envoy has parsed the settings by then.
    Due,
}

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
    /// Set if the socket leads to an HTTP server.
    application: Option<Rc<Application>>,
    announcement: Cell<Announcement>,
    /// Only a client's socket uses these.
    activity: Cell<Activity>,
    has_unsized_ended: Cell<bool>,
}

impl Socket {
    pub fn new(role: Role, is_http: bool, envoy: TransportSocket) -> Rc<Socket> {
        let (id, stream, link, is_watched, announcement, activity, has_unsized_ended) = Default::default();
        let application = (is_http && matches!(role, Role::Server | Role::Endpoint)).then(Rc::default);
        let envoy = Cell::new(Some(envoy));
        Rc::new(Socket { role, is_http, envoy, id, stream, link, is_watched, application, announcement, activity, has_unsized_ended })
    }

    /// Runs when Envoy creates the connection. Only a downstream socket is connected by then, and it may get no `connect`.
    pub fn accept(self: &Rc<Self>) {
        if matches!(self.role, Role::Client | Role::Ingress) {
            self.open();
        } else if let Some(envoy) = self.envoy.get().filter(|_| !self.is_http) {
            // Envoy takes a reset for a failed attempt unless it has seen the connection open. It would drop the server's
            // data, and try the pod's other address. The server therefore gets the end of the handshake only in `connect`.
            envoy.get_descriptor().set_delayed_ack(true);
        } else if let Some(envoy) = self.envoy.get().filter(|_| self.role == Role::Server) {
            envoy.get_descriptor().set_timeout(attempt::CONNECT_TIMEOUT);
        }
    }

    /// Runs when the connection is ready for use.
    pub fn connect(self: &Rc<Self>) {
        let Some(envoy) = self.envoy.get() else { return };
        if matches!(self.role, Role::Server | Role::Endpoint) {
            self.open();
        }
        if let Some(application) = &self.application {
            application.open(envoy.get_descriptor());
            if self.role == Role::Server {
                envoy.get_descriptor().set_timeout(Duration::ZERO);
            } else if application.limits_streams() {
                // Envoy would open more streams than the server allows. Unlike a server's Envoy, a client's cannot repeat them
                // often enough, because its few retries are also for connections that fail.
                return self.announcement.set(Announcement::Held(worker::with(|worker| worker.alarm.sockets.add(self, SETTINGS_TIMEOUT))));
            }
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

    /// Runs if the server has sent nothing within `SETTINGS_TIMEOUT`.
    pub fn stop_awaiting_settings(&self) {
        if let Some(application) = &self.application {
            application.note_silence();
        }
        self.release_announcement();
    }

    fn release_announcement(&self) {
        if let Announcement::Held(ticket) = self.announcement.get() {
            worker::with(|worker| worker.alarm.sockets.remove(ticket));
            self.announcement.set(Announcement::Due);
            if let Some(envoy) = self.envoy.get() {
                envoy.wake_reader();
            }
        }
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
        if let Some(envoy) = self.envoy.get().filter(|_| self.announcement.get() == Announcement::Due) {
            self.announcement.set(Announcement::Unheld);
            envoy.raise_connected();
        }
        if self.is_http && self.role == Role::Server {
            worker::with(|worker| worker.responding.set(self.id.get()));
        }
        let result = self.run(|stream, io| {
            let next = stream.read(io);
            if let Some(application) = self.application.as_ref().filter(|_| next != Next::Wait && self.link.get().is_none()) {
                io.added += application.handle_end(io.envoy, self.role, stream.was_reset());
            }
            if io.added > 0 {
                self.release_announcement();
            }
            (io.added, next)
        });
        result.unwrap_or((0, Next::Wait))
    }

    pub fn write(&self, is_last: bool) -> (usize, Next) {
        let Some(envoy) = self.envoy.get().filter(|_| !self.is_orphan()) else { return (0, Next::Close) };
        // The start of a pause and a reset cause a write, even without bytes.
        if self.link.get().is_some_and(|link| link.is_paused()) {
            self.note_activity(Activity::note_pause);
            if self.is_http && !self.has_output() && envoy.get_descriptor().is_closed() {
                return (0, Next::Close);
            }
        }
        envoy.drain_output(|buffer| {
            let result = self.run(|stream, io| {
                let result = stream.write(buffer, is_last, io);
                if let Some(link) = self.link.get().filter(|_| self.role == Role::Client) {
                    link.has_output.set(stream.has_unwritten());
                }
                result
            });
            result.unwrap_or((0, Next::Wait))
        })
    }

    /// Switches an HTTP connection to frames, and reports whether that was possible.
    pub fn upgrade(&self, link: &Rc<Link>, nonce: Nonce) -> bool {
        let is_switched = self.run(|stream, io| stream.upgrade(nonce, io)) == Some(true);
        if is_switched {
            self.set_link(link, None);
        }
        is_switched
    }

    pub fn get_application(&self) -> Option<Rc<Application>> {
        self.application.clone()
    }

    /// Makes a close reset the client's connection, also if Envoy is killed.
    pub fn begin_unsized(&self) {
        if let Some(envoy) = self.envoy.get() {
            envoy.get_descriptor().set_reset_on_close(true);
        }
    }

    /// Undoes `begin_unsized` for a close that follows the last write.
    pub fn end_unsized(&self) {
        self.has_unsized_ended.set(true);
    }

    pub fn expire_timer(&self) -> Next {
        self.run(|stream, io| stream.expire(io)).unwrap_or(Next::Wait)
    }

    pub fn begin_close(&self) {
        self.run(|stream, io| stream.begin_close(io));
    }

    /// Runs before Envoy closes the descriptor.
    pub fn close(&self) {
        self.run(|stream, io| {
            stream.close(io);
            if self.has_unsized_ended.get() && !self.has_output() {
                io.descriptor.set_reset_on_close(false);
            }
            if let Some(application) = &self.application {
                application.close(io.descriptor);
            }
        });
        self.detach();
    }

    pub fn detach(&self) {
        if self.envoy.take().is_some() && self.stream.try_borrow().is_ok_and(|stream| stream.is_some()) {
            worker::with(|worker| worker.sockets.remove(self.id.get()));
        }
        self.release_announcement();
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

    fn has_output(&self) -> bool {
        self.link.get().is_some_and(|link| link.has_output.get())
    }

    /// Changes the activity, if this is a client's socket.
    fn note_activity(&self, note: impl FnOnce(&mut Activity)) {
        if self.role == Role::Client {
            let mut activity = self.activity.get();
            note(&mut activity);
            self.activity.set(activity);
        }
    }

    fn create_io(&self) -> Option<Io<'_>> {
        self.envoy.get().map(|envoy| Io { socket: self, envoy, descriptor: envoy.get_descriptor(), added: 0 })
    }
}
