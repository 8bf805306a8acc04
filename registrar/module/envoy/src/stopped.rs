//! Turns clients away from a pod whose application has stopped listening, so that they call another pod.
//!
//! A direct client learns of the stop before it sends a request. Here that takes until the registrar has reported the closed port.
//! An earlier request must therefore end in a way that lets the client send it again.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::{Cell, OnceCell};
use core::time::Duration;

use crate::abi::envoy::NetworkFilter;
use crate::abi::http::{Headers, HttpFilter};
use crate::abi::runtime::{Monitor, read_clock};
use crate::link::Link;
use crate::{attempt, worker};

/// Package resource puts the name of a cluster under this key of its metadata, if its only endpoint is the dialed pod. That endpoint
/// is degraded while nothing listens on its port.
const POD_MARK: (&[u8], &[u8]) = (b"portolan", b"pod");
/// The reason of the server's Envoy for a request of which the application has got nothing. An application cannot set it.
const UNREACHED: &[u8] = b"application not reached";
const DETAILS: &[u8] = b"application_stopped";
/// gRPC reconnects immediately, and repeats a refused call only once, so it must not get a connection to the same pod. The pod's
/// rules refuse that only after about half a second. This time bridges the gap, and is gRPC's first backoff.
const CLOSED_TIME: Duration = Duration::from_secs(1);
/// Envoy has no hook for a change of endpoints, so each HTTP/1 connection to a pod looks at its cluster this often.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The dialed addresses and ports that have refused a request, with the end of their `CLOSED_TIME`.
static CLOSED: Monitor<BTreeMap<(Vec<u8>, u32), Duration>> = Monitor::new(BTreeMap::new());

/// Reports whether new HTTP/2 connections to the address that this one has dialed must fail.
pub fn is_closed(envoy: NetworkFilter) -> bool {
    let Some(dialed) = envoy.get_dialed_address() else { return false };
    CLOSED.lock(|closed| closed.get(&dialed).is_some_and(|end| read_clock() < *end))
}

pub fn note_closed(envoy: NetworkFilter) {
    let (Some(dialed), now) = (envoy.get_dialed_address(), read_clock()) else { return };
    CLOSED.lock(|closed| {
        closed.retain(|_, end| now < *end);
        closed.insert(dialed, now.saturating_add(CLOSED_TIME));
    });
}

/// Ends a client's request in the place of a response which says that the dialed pod's application has not got it. Reports whether
/// it has.
pub fn refuse_request(envoy: HttpFilter, link: &Link) -> bool {
    let is_unreached = envoy.inspect_header(Headers::Response, b"x-portolan-reason", |reason| reason == Some(UNREACHED));
    if !is_unreached || envoy.get_cluster_metadata(POD_MARK.0, POD_MARK.1).is_none() || attempt::may_have_delivered(envoy) {
        return false;
    }
    if link.requests.is_multiplexed() {
        link.note_closed();
        envoy.drain_connection();
        link.requests.refuse_stream(|| envoy.reset_stream(DETAILS));
        return true;
    }
    // Clients repeat only these after a close. For any other request, the 503 at least says that it was not executed.
    let is_safe = envoy.inspect_header(Headers::Request, b":method", |method| matches!(method, Some(b"GET" | b"HEAD" | b"OPTIONS")));
    let is_repeatable = is_safe && link.requests.is_reused();
    if is_repeatable {
        envoy.reset_stream(DETAILS);
    }
    is_repeatable
}

/// Watches the pod that an HTTP/1 client has dialed. No client repeats a POST, so its connection must close before it sends one.
#[derive(Default)]
pub struct Watch {
    /// The pod's cluster, or None for a connection to anything else. It is unset before the first response.
    cluster: OnceCell<Option<Vec<u8>>>,
    /// The alarm's ticket for the next poll.
    ticket: Cell<Option<u64>>,
    /// The bytes that the client had sent by the last poll, if the connection was idle then.
    pub idle_at: Cell<Option<usize>>,
}

impl Watch {
    /// Runs for each response from a server.
    pub fn start(&self, envoy: HttpFilter, link: &Rc<Link>) {
        if self.cluster.get().is_none() && self.cluster.get_or_init(|| envoy.get_cluster_metadata(POD_MARK.0, POD_MARK.1)).is_some() {
            self.schedule_poll(link);
        }
    }

    /// All connections get the same deadline, so that their worker wakes only once.
    pub fn schedule_poll(&self, link: &Rc<Link>) {
        let elapsed = Duration::from_nanos((read_clock().as_nanos() as u64).checked_rem(POLL_INTERVAL.as_nanos() as u64).unwrap_or(0));
        self.ticket.set(Some(worker::with(|worker| worker.alarm.watches.add(link, POLL_INTERVAL.saturating_sub(elapsed)))));
    }

    pub fn is_port_closed(&self, envoy: NetworkFilter) -> bool {
        self.cluster.get().and_then(Option::as_ref).is_some_and(|cluster| envoy.has_degraded_host(cluster))
    }

    pub fn stop(&self) {
        if let Some(ticket) = self.ticket.take() {
            worker::with(|worker| worker.alarm.watches.remove(ticket));
        }
    }
}
