//! The parsers and decisions, without I/O, by which HTTP calls get the results that they get on a direct connection.

#![cfg_attr(not(any(test, feature = "simulation")), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

pub mod ending;
pub mod habits;
pub mod http2;
#[cfg(any(test, feature = "simulation"))]
pub mod properties;
pub mod text;
pub mod turns;
