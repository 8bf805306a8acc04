//! Binds `portolan_frames` and `portolan_http` to Envoy. Package resource places these extensions:
//!
//! | Extension | Place | Purpose |
//! |---|---|---|
//! | [`socket`] | Each plaintext connection to an application | Runs the stream |
//! | [`link`] | Each filter chain that leads to or from such a socket | Greets the client, and gives the sockets access to the hop |
//! | [`offer`] | Each inbound listener | Reads the client's ALPN, which other extensions cannot see |
//! | [`caller`] | Each inbound listener | Finds the client's name by its address |
//! | [`gate`] | Each outbound listener for HTTP ports | Keeps a connection that ends before Envoy has read its first bytes |
//! | [`exchange`] | Each HTTP filter chain | Keeps responses whole, and switches the sockets to frames after a 101 response |
//!
//! Only [`abi`] has unsafe code. The library has no standard library, so that it is small, and builds for both architectures
//! without their C libraries.

#![no_std]
#![deny(unsafe_code)]

extern crate alloc;

#[allow(unsafe_code)]
mod abi;
mod alarm;
mod application;
mod attempt;
mod caller;
mod exchange;
mod gate;
mod link;
mod offer;
mod requests;
mod socket;
mod stopped;
mod upgrade;
mod watchdog;
mod worker;
