//! The objects of one of Envoy's threads. Envoy gives its extensions no other way to find each other.
//!
//! Filters cannot find an upstream socket by its connection ID, because a host with several addresses gives them the ID of a
//! wrapper. They meet it while Envoy handles one of its events instead.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use core::cell::Cell;

use portolan_frames::Role;

use crate::abi::runtime::ThreadLocal;
use crate::alarm::Alarm;
use crate::link::Link;
use crate::socket::Socket;

#[derive(Default)]
pub struct Worker {
    pub sockets: Table<Socket>,
    pub links: Table<Link>,
    pub alarm: Alarm,
    clients: Pairing,
    servers: Pairing,
    /// The ID of the server's socket whose bytes Envoy has read last, and parses next.
    pub responding: Cell<u64>,
    /// The number of requests that may still switch a server's socket to frames.
    pub pending_upgrades: Cell<usize>,
    /// The number of HTTP/2 requests that have begun and not ended.
    pub open_requests: Cell<usize>,
    /// The descriptor of the thread's epoll instance, and how often it has been searched for.
    pub poller: Cell<Option<i32>>,
    pub poller_searches: Cell<usize>,
}

/// The raw TCP connections on one side of calls that have not found each other yet.
#[derive(Default)]
pub struct Pairing {
    pub links: Table<Link>,
    /// The upstream socket that the pool is giving to one of the links.
    pub socket: Cell<Option<Rc<Socket>>>,
}

impl Worker {
    pub fn select_pairing(&self, role: Role) -> &Pairing {
        if role == Role::Server { &self.servers } else { &self.clients }
    }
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

    pub fn is_empty(&self) -> bool {
        self.access(|map| map.is_empty())
    }

    pub fn get(&self, id: u64) -> Option<Rc<T>> {
        self.access(|map| map.get(&id).cloned())
    }

    /// Returns the entry with the lowest key.
    pub fn get_first(&self) -> Option<(u64, Rc<T>)> {
        self.access(|map| map.first_key_value().map(|(id, value)| (*id, value.clone())))
    }

    /// Returns the values from the newest connection to the oldest. The table may change meanwhile.
    pub fn iterate(&self) -> impl Iterator<Item = Rc<T>> {
        let mut before = u64::MAX;
        core::iter::from_fn(move || {
            let (id, value) = self.access(|map| map.range(..before).next_back().map(|(id, value)| (*id, value.clone())))?;
            before = id;
            Some(value)
        })
    }

    fn access<R>(&self, work: impl FnOnce(&mut BTreeMap<u64, Rc<T>>) -> R) -> R {
        let mut map = self.0.take();
        let result = work(&mut map);
        self.0.set(map);
        result
    }
}
