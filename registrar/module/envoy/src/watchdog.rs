//! The module's only thread. Envoy offers these extensions no timers, and no way to delay closing a socket.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use portolan_http::habits::PROBE_TIME;

use crate::abi::envoy::Scheduler;
use crate::abi::runtime::{Monitor, read_clock, sleep, spawn_thread};
use crate::abi::tcp::{Descriptor, OwnedDescriptor, Queue};

/// How often the thread looks at its entries, while it has any.
const TICK_INTERVAL: Duration = Duration::from_millis(25);
/// How long a reset waits for a reader that has stopped.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// An application that has written this much into a connection that nobody reads is probably blocked in its write. It would
/// never read, and on a direct connection that write would have failed. It is reset after `BLOCKED_TIMEOUT`.
const BLOCKED_SIZE: usize = 32 << 10;
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest number of sockets that are kept open. Envoy's connection limits no longer count them.
const MAX_SENDERS: usize = 4096;

/// The entries, by connection ID.
struct Entries {
    timers: BTreeMap<u64, (Scheduler, Duration)>,
    senders: BTreeMap<u64, Sender>,
    probes: Vec<Probe>,
    is_awake: bool,
}

impl Entries {
    /// Gives up the oldest connection, so that readers that have stopped cannot keep the others out. The kernel still tries to
    /// deliver a complete stream.
    fn drop_oldest_sender(&mut self) {
        match self.senders.pop_first() {
            Some((_, sender)) if sender.is_complete && sender.is_released => sender.descriptor.borrow().set_reset_on_close(false),
            Some((_, sender)) if !sender.is_complete => sender.descriptor.borrow().reset(),
            _ => {}
        }
    }
}

static ENTRIES: Monitor<Entries> =
    Monitor::new(Entries { timers: BTreeMap::new(), senders: BTreeMap::new(), probes: Vec::new(), is_awake: false });

/// A socket whose kernel queue still has data for the application.
struct Sender {
    descriptor: OwnedDescriptor,
    queue: Queue,
    is_complete: bool,
    /// Envoy has closed its own descriptor, and adds no more data.
    is_released: bool,
    /// The size of the queue, and when it last changed.
    size: usize,
    changed_at: Duration,
    check_at: Duration,
}

impl Sender {
    /// Reports whether the socket must stay open.
    fn check(&mut self, now: Duration) -> bool {
        if now < self.check_at {
            return true;
        }
        let descriptor = self.descriptor.borrow();
        let size = descriptor.measure(self.queue);
        if size == 0 && self.is_released || descriptor.is_closed() {
            return false;
        }
        if size != self.size {
            (self.size, self.changed_at) = (size, now);
        }
        let stalled = now.saturating_sub(self.changed_at);
        if stalled >= STALL_TIMEOUT && !self.is_complete || stalled >= BLOCKED_TIMEOUT && descriptor.measure(Queue::Unread) >= BLOCKED_SIZE
        {
            descriptor.reset();
            return false;
        }
        // Thousands of stalled sockets must not keep this thread busy.
        self.check_at = now.saturating_add((stalled / 8).min(Duration::from_secs(1)));
        true
    }
}

/// An idle connection that its server is expected to close.
struct Probe {
    descriptor: OwnedDescriptor,
    deadline: Duration,
    server: SocketAddr,
    report_open: fn(SocketAddr),
}

impl Probe {
    /// Reports whether the socket must stay open.
    fn check(&self, now: Duration) -> bool {
        let is_open = !self.descriptor.borrow().has_peer_closed();
        if is_open && now >= self.deadline {
            (self.report_open)(self.server);
        }
        is_open && now < self.deadline
    }
}

pub fn start() -> bool {
    ENTRIES.initialize() && spawn_thread(run)
}

extern "C" fn run(_: usize) -> usize {
    loop {
        ENTRIES.wait();
        loop {
            sleep(TICK_INTERVAL);
            if !ENTRIES.lock(check_entries) {
                break;
            }
        }
    }
}

/// Reports whether entries remain.
fn check_entries(entries: &mut Entries) -> bool {
    let now = read_clock();
    entries.timers.retain(|id, (scheduler, deadline)| {
        if now >= *deadline {
            scheduler.send_event(*id);
        }
        now < *deadline
    });
    entries.senders.retain(|_, sender| sender.check(now));
    entries.probes.retain(|probe| probe.check(now));
    entries.is_awake = !entries.timers.is_empty() || !entries.senders.is_empty() || !entries.probes.is_empty();
    entries.is_awake
}

fn add_entry(add: impl FnOnce(&mut Entries)) {
    ENTRIES.lock(|entries| {
        add(entries);
        if !core::mem::replace(&mut entries.is_awake, true) {
            ENTRIES.signal();
        }
    });
}

/// Sends the socket's ID to the scheduler's filter after the delay. It replaces the socket's earlier timer.
pub fn start_timer(id: u64, scheduler: Scheduler, delay: Duration) {
    add_entry(|entries| drop(entries.timers.insert(id, (scheduler, read_clock().saturating_add(delay)))));
}

/// Keeps a socket open until `release` has been called and the queue is empty, or until its application is stuck.
pub fn finish_sending(id: u64, descriptor: Descriptor, queue: Queue, is_complete: bool) {
    let now = read_clock();
    add_entry(|entries| {
        if entries.senders.len() >= MAX_SENDERS && !entries.senders.contains_key(&id) {
            entries.drop_oldest_sender();
        }
        if let Some(sender) = entries.senders.get_mut(&id) {
            (sender.queue, sender.is_complete) = (queue, is_complete);
        } else if let Some(descriptor) = descriptor.duplicate() {
            entries
                .senders
                .insert(id, Sender { descriptor, queue, is_complete, is_released: false, size: 0, changed_at: now, check_at: now });
        }
    });
}

/// Keeps a socket open for `PROBE_TIME`, and calls `report_open` unless its server has closed it by then.
pub fn start_probe(descriptor: Descriptor, server: SocketAddr, report_open: fn(SocketAddr)) {
    if let Some(descriptor) = descriptor.duplicate() {
        add_entry(|entries| {
            entries.probes.push(Probe { descriptor, deadline: read_clock().saturating_add(PROBE_TIME), server, report_open })
        });
    }
}

/// Notes that Envoy has closed a socket. Cancelling its timer also keeps this thread from becoming the last owner of the filter.
pub fn release(id: u64) {
    ENTRIES.lock(|entries| {
        entries.timers.remove(&id);
        if let Some(sender) = entries.senders.get_mut(&id) {
            (sender.is_released, sender.check_at) = (true, Duration::ZERO);
        }
    });
}
