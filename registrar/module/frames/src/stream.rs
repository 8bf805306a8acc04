//! A stream's state, and its events other than reads and writes.

use crate::cursor::Cursor;
use crate::wire::Nonce;
use crate::{Connection, HopEnd};

/// Which application a socket leads to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// A client in a pod of this node.
    Client,
    /// A server in a pod of this node.
    Server,
    /// A server outside the mesh, which this Envoy dials for a client.
    Endpoint,
    /// No application, but one of the two Envoys between which the ingress forwards TLS.
    Ingress,
}

/// What Envoy does after a read or a write.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Next {
    Wait,
    /// Half-close the hop. Only reads return it.
    End,
    Close,
}

/// How many of the bytes that Envoy has counted are not the application's.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Framing {
    pub read: u64,
    pub written: u64,
}

/// The form in which the application's bytes go to Envoy.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Input {
    Plain,
    /// The nonce is next, and then frames.
    Switching(Nonce),
    Framed,
    /// Envoy has been told of the end of plain bytes, so nothing can follow.
    Ended,
}

/// The form in which bytes come from Envoy.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Output {
    /// Nothing has come yet. A raw TCP client may get a greeting, and an HTTP server may get the preface of HTTP/2.
    First,
    Plain,
    /// Data frames that end like plain bytes, unless an upgrade with this nonce follows. See `Greeting::Http`.
    Responses {
        owed: usize,
        nonce: Nonce,
    },
    /// Plain bytes, until this nonce.
    Seeking(Nonce),
    /// `owed` is the rest of the current data frame.
    Framed {
        owed: usize,
    },
}

/// What reading from the application has found.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Source {
    Open,
    Ended,
    Failed,
}

/// What the stream's timer is for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Timer {
    Idle,
    /// The application's end waits for the greeting.
    Greeting,
    /// That wait has timed out.
    NoGreeting,
    /// Bytes wait for an application whose socket has failed.
    Backlog,
    /// The end of an HTTP/1 client waits for its response.
    Response,
}

/// The markers that have passed in one direction.
#[derive(Clone, Copy, Default)]
pub(crate) struct Markers {
    pub end: bool,
    pub reset: bool,
    pub done: bool,
}

/// The state of one application's socket.
pub struct Stream {
    pub(crate) role: Role,
    pub(crate) is_http: bool,
    /// True for raw TCP and after a switch. Other HTTP connections close normally, because HTTP marks its own ends.
    pub(crate) is_guarded: bool,
    pub(crate) is_multiplexed: bool,
    pub(crate) input: Input,
    pub(crate) output: Output,
    pub(crate) source: Source,
    pub(crate) timer: Timer,
    /// The markers sent to Envoy, and the markers received from it. `got.end` is also set by the end of plain bytes.
    pub(crate) sent: Markers,
    pub(crate) got: Markers,
    /// The application has sent bytes since it last got any.
    pub(crate) is_unanswered: bool,
    /// The socket has failed. What the application wrote before can still be read.
    pub(crate) is_dead: bool,
    /// A write has taken the error of a reset, so a read will report a normal end.
    pub(crate) was_reset: bool,
    /// The number of bytes that came for the dead socket.
    pub(crate) discarded: usize,
    /// Envoy will pass no more bytes, and has written all that it had.
    pub(crate) has_hop_ended: bool,
    /// Envoy closes the socket as soon as its buffer is empty.
    pub(crate) is_closing: bool,
    /// The last write left bytes in Envoy's buffer.
    pub(crate) has_unwritten: bool,
    pub(crate) is_finishing: bool,
    pub(crate) framing: Framing,
}

impl Stream {
    /// Returns the stream of a socket that has just connected.
    pub fn open(role: Role, is_http: bool, connection: &mut impl Connection) -> Stream {
        if !is_http {
            connection.set_reset_on_close(true);
        }
        Stream {
            role,
            is_http,
            is_guarded: !is_http,
            is_multiplexed: false,
            input: Input::Plain,
            output: Output::First,
            source: Source::Open,
            timer: Timer::Idle,
            sent: Markers::default(),
            got: Markers::default(),
            is_unanswered: false,
            is_dead: false,
            was_reset: false,
            discarded: 0,
            has_hop_ended: false,
            is_closing: false,
            has_unwritten: false,
            is_finishing: false,
            framing: Framing::default(),
        }
    }

    /// Tells a raw TCP server's stream, before its first read or write, that the client has been greeted with this nonce.
    pub fn start_frames(&mut self, nonce: Nonce) {
        (self.input, self.output) = (Input::Framed, Output::Seeking(nonce));
    }

    /// Tells a raw TCP client's stream that its server is outside the mesh, so that no bytes of it count as a greeting.
    pub fn refuse_greeting(&mut self) {
        if self.output == Output::First {
            self.output = Output::Plain;
        }
    }

    /// Switches an HTTP connection to frames while Envoy forwards its 101 response. Returns false if it cannot switch.
    pub fn upgrade(&mut self, nonce: Nonce, connection: &mut impl Connection) -> bool {
        if self.is_guarded || self.is_multiplexed || self.input != Input::Plain {
            return false;
        }
        (self.is_guarded, self.input, self.output) = (true, Input::Switching(nonce), Output::Seeking(nonce));
        connection.set_reset_on_close(true);
        connection.wake_reader();
        true
    }

    /// Handles the timer. After `Next::Close`, the hop must be closed without a flush, which would never end.
    pub fn expire(&mut self, connection: &mut impl Connection) -> Next {
        match self.timer {
            Timer::Backlog => return Next::Close,
            Timer::Greeting => {
                self.timer = Timer::NoGreeting;
                connection.wake_reader();
            }
            Timer::Response => {
                self.timer = Timer::Idle;
                connection.wake_reader();
            }
            Timer::Idle | Timer::NoGreeting => {}
        }
        Next::Wait
    }

    /// Notes that Envoy will close the socket when it has written its buffer. It does not show that here, so frames count as
    /// incomplete until the next write.
    pub fn begin_close(&mut self, connection: &mut impl Connection) {
        self.is_closing = true;
        // Envoy now changes the socket's events, which cancels a `wake_writer`, so a blocked socket gets no further write.
        self.await_reader(Cursor::new(&[]), connection.get_hop_end(), connection);
        // If the socket is not blocked yet, the write that blocks it must ask again.
        self.is_finishing = false;
        if self.role == Role::Ingress {
            // Envoy no longer reads. If the other Envoy reads only after its own write, both would wait forever.
            connection.finish_sending(true);
        }
    }

    /// Prepares the socket for being closed now.
    pub fn close(&mut self, connection: &mut impl Connection) {
        if !self.is_guarded {
            return;
        }
        // If the application has ended first, Envoy closes without a last write.
        let is_plain = matches!(self.output, Output::First | Output::Plain) || self.has_whole_responses();
        if self.input == Input::Ended && is_plain && !self.has_unwritten && connection.get_hop_end() == HopEnd::HalfClosed {
            self.end_output(connection);
        }
        connection.finish_sending(self.got.end);
    }

    /// Reports whether the application has reset the connection, instead of ending its stream.
    pub fn was_reset(&self) -> bool {
        self.source == Source::Failed
    }

    /// Reports whether the last write has left bytes in Envoy's buffer.
    pub fn has_unwritten(&self) -> bool {
        self.has_unwritten
    }

    /// Returns how many bytes since the last call were not the application's.
    pub fn take_framing(&mut self) -> Framing {
        core::mem::take(&mut self.framing)
    }
}
