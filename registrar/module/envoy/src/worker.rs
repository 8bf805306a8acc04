//! The objects of one of Envoy's threads. Envoy gives its extensions no other way to find each other.
//!
//! Filters cannot find an upstream socket by its connection ID, because a host with several addresses gives them the ID of a
//! wrapper. They meet it while Envoy handles one of its events instead.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::Cell;

use crate::abi::runtime::ThreadLocal;
use crate::link::Link;
use crate::socket::Socket;

#[derive(Default)]
pub struct Worker {
    pub sockets: Table<Socket>,
    pub links: Table<Link>,
    /// The raw TCP links whose upstream connection is not known yet.
    pub unpaired: Table<Link>,
    /// The upstream socket whose connection the pool is giving to a client.
    pub connecting: Cell<Option<Rc<Socket>>>,
    /// The ID of the server's socket whose bytes Envoy has read last, and parses next.
    pub responding: Cell<u64>,
    /// The number of requests that may still switch a server's socket to frames.
    pub pending_upgrades: Cell<usize>,
}

static WORKER: ThreadLocal<Worker> = ThreadLocal::new();

pub fn initialize() -> bool {
    WORKER.initialize()
}

/// Calls `work` with the current thread's objects.
pub fn with<R>(work: impl FnOnce(&Worker) -> R) -> R {
    WORKER.with(work)
}

/// A map that is never borrowed while other code runs.
pub struct Table<T>(Cell<BTreeMap<u64, Rc<T>>>);

impl<T> Default for Table<T> {
    fn default() -> Self {
        Table(Cell::default())
    }
}

impl<T> Table<T> {
    pub fn insert(&self, id: u64, value: &Rc<T>) {
        self.access(|map| map.insert(id, value.clone()));
    }

    /// Reports whether there was such an entry.
    pub fn remove(&self, id: u64) -> bool {
        self.access(|map| map.remove(&id)).is_some()
    }

    pub fn get(&self, id: u64) -> Option<Rc<T>> {
        self.access(|map| map.get(&id).cloned())
    }

    pub fn list(&self) -> Vec<Rc<T>> {
        self.access(|map| map.values().cloned().collect())
    }

    fn access<R>(&self, work: impl FnOnce(&mut BTreeMap<u64, Rc<T>>) -> R) -> R {
        let mut map = self.0.take();
        let result = work(&mut map);
        self.0.set(map);
        result
    }
}
