//! The listener filter before the HTTP inspector. While a listener filter waits, Envoy drops a connection as soon as its FIN
//! arrives, even with unread data. This filter keeps such a connection, and waits in the inspector's place.

use core::cell::Cell;

use portolan_frames::opening::is_undecided;
use portolan_http::text::begins_unescaped_request;

use crate::abi::envoy::ListenerFilter;
use crate::abi::tcp::{Descriptor, Queue};
use crate::worker;

/// The inspector's first and largest buffer.
const FIRST_SIZE: usize = 8 << 10;
const MAX_SIZE: usize = 64 << 10;

/// Envoy creates its workers' epoll instances at its start, so they have low descriptors.
const MAX_POLLER: i32 = 4096;
/// How often a worker searches for its epoll instance. A connection needs three searches at most.
const MAX_SEARCHES: usize = 16;

/// The state of one accepted socket.
pub struct Gate {
    size: Cell<usize>,
    is_end_hidden: Cell<bool>,
}

impl Gate {
    pub fn new() -> Gate {
        Gate { size: Cell::new(FIRST_SIZE), is_end_hidden: Cell::default() }
    }

    /// Returns how many bytes Envoy must show. No other hook runs between Envoy's subscription to the socket's events and the
    /// first event, so this one also hides the FIN.
    pub fn request_bytes(&self, envoy: ListenerFilter) -> usize {
        if !self.is_end_hidden.get() {
            self.is_end_hidden.set(hide_end(envoy.get_descriptor()));
        }
        self.size.get()
    }

    /// Reports whether the connection can go on with the bytes that have arrived.
    pub fn admit(&self, envoy: ListenerFilter) -> bool {
        let bytes = envoy.copy_bytes();
        if begins_unescaped_request(&bytes) {
            // The inspector would refuse the line, which the link makes valid.
            envoy.declare_http();
        }
        if !is_undecided(&bytes) || bytes.len() >= MAX_SIZE {
            return true;
        }
        if bytes.len() >= self.size.get() {
            self.size.update(|size| size.saturating_mul(2));
            return false;
        }
        let descriptor = envoy.get_descriptor();
        // Bytes can arrive between Envoy's look and the FIN. They cause another event.
        let is_complete = descriptor.has_peer_closed() && descriptor.measure(Queue::Unread) <= bytes.len();
        if is_complete {
            envoy.skip_inspector();
        }
        is_complete
    }
}

/// Makes the worker's epoll instance report a FIN as data. Returns false if Envoy has not subscribed to the socket yet.
fn hide_end(socket: Descriptor) -> bool {
    worker::with(|worker| {
        if let Some(poller) = worker.poller.get() {
            return socket.watch_only_data(poller);
        }
        if worker.poller_searches.get() < MAX_SEARCHES {
            worker.poller_searches.update(|count| count.saturating_add(1));
            worker.poller.set((0..MAX_POLLER).find(|poller| socket.watch_only_data(*poller)));
        }
        worker.poller.get().is_some()
    })
}
