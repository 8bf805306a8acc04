//! The protocol that carries a stream's end from one Envoy to another, as a state machine without I/O.
//!
//! Envoy's own ends are not exact: it turns resets into closes, takes a broken TLS connection for a complete one, and can
//! lose the alert that ends a stream. A [`Stream`] therefore sits on each application's socket, and turns what happens there
//! into frames. Envoy only forwards bytes until both directions are complete.
//!
//! Each direction begins without frames, because the other Envoy may not understand them:
//!
//! ```text
//!                    client to server              server to client
//! raw TCP            plain bytes, nonce, frames    greeting with the nonce, frames
//! upgraded HTTP/1.1  plain bytes, nonce, frames    101 with the nonce, plain bytes, nonce, frames
//! ```
//!
//! A raw TCP client can also reach a port that the server's Envoy treats as HTTP. See [`wire::Greeting::Http`].
//!
//! A server names a nonce only if the client's TLS handshake has offered frames, and a client sends no frame before it has
//! the nonce. No application therefore sees a frame, whichever side lacks the module.
//!
//! With or without frames, closing an application's socket resets it unless its stream is complete.

#![cfg_attr(not(any(test, feature = "simulation")), no_std)]
#![forbid(unsafe_code)]

mod connection;
mod cursor;
mod input;
pub mod opening;
mod output;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod stream;
pub mod wire;

pub use connection::{Connection, HopEnd, Received, Sent};
pub use cursor::Cursor;
pub use output::MAX_PARTS;
pub use stream::{Framing, Next, Role, Stream};
