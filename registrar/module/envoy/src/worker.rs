//! The objects of one of Envoy's threads, by connection ID. Envoy gives its extensions no other way to find each other.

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

    pub fn remove(&self, id: u64) {
        self.access(|map| map.remove(&id));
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
