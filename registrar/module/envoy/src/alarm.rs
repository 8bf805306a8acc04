//! One timer for each worker, for the requests and the upstream sockets that wait, and for the links that watch a pod. Only a link
//! can receive a timer's event, so the alarm borrows the oldest one, and moves on when that closes.

use alloc::rc::Rc;
use core::cell::Cell;
use core::time::Duration;

use crate::abi::runtime::read_clock;
use crate::exchange::Exchange;
use crate::link::Link;
use crate::socket::Socket;
use crate::watchdog;
use crate::worker::{self, Table, Worker};

/// Distinguishes the alarm's timer, which also has the ID of its link, from a socket's.
pub const EVENT_FLAG: u64 = 1 << 62;

#[derive(Default)]
pub struct Alarm {
    pub requests: Queue<Exchange>,
    pub sockets: Queue<Socket>,
    pub watches: Queue<Link>,
    /// The timer's link and deadline.
    timer: Cell<Option<(u64, Duration)>>,
}

/// Waiting objects by their tickets, which are their deadlines in nanoseconds.
pub struct Queue<T> {
    waiting: Table<T>,
    last_ticket: Cell<u64>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue { waiting: Table::default(), last_ticket: Cell::default() }
    }
}

impl<T> Queue<T> {
    /// Returns the ticket. The deadline must not be earlier than that of another object in the queue.
    pub fn add(&self, value: &Rc<T>, delay: Duration) -> u64 {
        let deadline = read_clock().saturating_add(delay);
        self.last_ticket.update(|last| (deadline.as_nanos() as u64).max(last.saturating_add(1)));
        self.waiting.insert(self.last_ticket.get(), value);
        worker::with(|worker| start(worker, deadline));
        self.last_ticket.get()
    }

    pub fn remove(&self, ticket: u64) {
        self.waiting.remove(ticket);
    }

    /// Passes the objects that are due to `expire`, and starts the timer for the others.
    fn run(&self, worker: &Worker, expire: fn(&Rc<T>)) {
        while let Some((ticket, value)) = self.waiting.get_first() {
            if Duration::from_nanos(ticket) > read_clock() {
                return start(worker, Duration::from_nanos(ticket));
            }
            self.remove(ticket);
            expire(&value);
        }
    }
}

fn start(worker: &Worker, deadline: Duration) {
    let timer = worker.alarm.timer.get();
    if timer.is_some_and(|(_, earlier)| earlier <= deadline) {
        return;
    }
    let Some((id, link)) = timer.and_then(|(id, _)| Some((id, worker.links.get(id)?))).or_else(|| worker.links.get_first()) else { return };
    worker.alarm.timer.set(Some((id, deadline)));
    link.start_timer(id | EVENT_FLAG, deadline.saturating_sub(read_clock()));
}

/// Runs for the timer's event, and after a link has left the worker.
pub fn restart(link: u64) {
    worker::with(|worker| {
        if worker.alarm.timer.get().is_some_and(|(id, _)| id == link) {
            worker.alarm.timer.set(None);
            watchdog::release(link | EVENT_FLAG);
            worker.alarm.sockets.run(worker, |socket| socket.stop_awaiting_settings());
            worker.alarm.requests.run(worker, Exchange::check_attempts);
            worker.alarm.watches.run(worker, Link::poll_pod);
        }
    });
}
