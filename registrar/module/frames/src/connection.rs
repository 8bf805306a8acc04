//! What a stream needs from Envoy and the kernel.

use core::time::Duration;

/// The result of reading from an application.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Received {
    Data,
    Blocked,
    Ended,
    Failed,
}

/// The result of writing to an application.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Sent {
    /// The kernel has taken this many bytes, at least one.
    Data(usize),
    Blocked,
    /// The socket has failed. `had_ended` is true if the application had sent a FIN before.
    Failed {
        had_ended: bool,
    },
}

/// How the bytes that Envoy forwards to an application have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum HopEnd {
    #[default]
    Open,
    /// The sender has ended its direction, or it is not known whether it broke.
    HalfClosed,
    /// The sender has closed the whole connection, or was killed.
    Closed,
}

/// An application's socket, and the connection in Envoy that it belongs to. The hop is the connection that Envoy forwards it to.
pub trait Connection {
    /// Moves some of the application's bytes to Envoy, as one data frame if `is_framed`.
    fn receive(&mut self, is_framed: bool) -> Received;
    /// Passes bytes to Envoy as if the application had sent them.
    fn emit(&mut self, bytes: &[u8]);
    /// Reports whether Envoy must forward what it has before it gets more.
    fn is_full(&self) -> bool;
    /// Writes at most [`crate::MAX_PARTS`] parts to the application.
    fn send(&mut self, parts: &[&[u8]]) -> Sent;
    /// Lets the kernel take this many more bytes, if it can.
    fn make_room(&mut self, size: usize);
    /// Reports whether the socket has failed, which reads no longer do after a FIN.
    fn has_failed(&mut self) -> bool;
    /// Sends a FIN.
    fn shut_down(&mut self);
    /// Decides what the application gets if Envoy closes the socket or is killed.
    fn set_reset_on_close(&mut self, is_reset: bool);
    /// Keeps the socket open until the kernel has sent its data, even if Envoy closes it. Resets it if the application is
    /// blocked in a write, or stops reading a stream that is not complete.
    fn finish_sending(&mut self, is_complete: bool);

    /// Asks for a call of `Stream::read`.
    fn wake_reader(&mut self);
    /// Asks for a call of `Stream::write`.
    fn wake_writer(&mut self);
    /// Asks for a call of `Stream::expire`, and cancels an earlier request.
    fn start_timer(&mut self, delay: Duration);

    /// Returns how the hop has ended. Envoy's own flag is also set when it aborts a connection.
    fn get_hop_end(&self) -> HopEnd;
    /// Reports whether the hop leads to a server that may send a greeting.
    fn expects_greeting(&self) -> bool;
    /// Reports whether an HTTP client's end must wait. If so, it asks for a call of `Stream::expire` unless a write will follow.
    fn hold_end(&mut self, has_failed: bool) -> bool;
    /// Passes on the count of a `Frame::Answered`.
    fn note_answered(&mut self, count: usize);
    /// Reports whether the next response may switch this connection to frames.
    fn may_upgrade(&self) -> bool;
}
