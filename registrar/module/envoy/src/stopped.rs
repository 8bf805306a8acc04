//! Turns clients away from a pod whose application has stopped listening, so that they call another pod.
//!
//! A direct client learns of the stop before it sends a request. Here it learns from a request, which must therefore end in a way
//! that lets the client send it again.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::abi::envoy::NetworkFilter;
use crate::abi::http::{Headers, HttpFilter};
use crate::abi::runtime::{Monitor, read_clock};
use crate::attempt;
use crate::link::Link;

/// Package resource puts this into the metadata of a cluster whose only endpoint is the dialed pod.
const POD_MARK: (&[u8], &[u8]) = (b"portolan", b"pod");
/// The reason of the server's Envoy for a request of which the application has got nothing. An application cannot set it.
const UNREACHED: &[u8] = b"application not reached";
const DETAILS: &[u8] = b"application_stopped";
/// gRPC reconnects immediately, and repeats a refused call only once, so it must not get a connection to the same pod. The pod's
/// rules refuse that only after about half a second. This time bridges the gap, and is gRPC's first backoff.
const CLOSED_TIME: Duration = Duration::from_secs(1);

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
    if !is_unreached || !envoy.has_cluster_metadata(POD_MARK.0, POD_MARK.1) || attempt::may_have_delivered(envoy) {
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
