//! How long a request waits for an application whose accept queue is full.
//!
//! The server's Envoy gives up after `CONNECT_TIMEOUT`, so that the client's Envoy can try another pod. The last attempt waits
//! as a direct client does. Envoy has one timeout for each cluster, so that is the long one, and the kernel applies the short one.

use core::time::Duration;

use crate::abi::http::{Headers, HttpFilter};

/// Package model has the same timeout.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Envoy has no hook between attempts. With this interval, each attempt that times out is seen.
pub const POLL_INTERVAL: Duration = Duration::from_millis(1500);
/// Package resource allows this many retries, unless a route has another number in `RETRIES_MARK` of its metadata.
const DEFAULT_RETRIES: u64 = 3;
const RETRIES_MARK: (&[u8], &[u8]) = (b"portolan", b"retries");
/// The client's Envoy does not repeat a request with a larger body.
const MAX_REPEATED_BODY: u64 = 1 << 20;

/// The server's Envoy removes the mesh's usual prefix before any filter runs. A client that forges this header only waits longer.
const HEADER: &[u8] = b"portolan-last-attempt";

/// Marks a client's request if its next attempt is the last, and reports whether it has. The router sends the current headers.
pub fn mark_last(envoy: HttpFilter) -> bool {
    let retries = envoy.get_route_number(RETRIES_MARK.0, RETRIES_MARK.1).map_or(DEFAULT_RETRIES, |count| count as u64);
    let is_due = envoy.count_attempts() >= retries;
    if is_due {
        envoy.set_header(Headers::Request, HEADER, Some(b"1"));
    }
    is_due
}

/// Reports whether an attempt before the last may have reached the application. Only a route's own retries repeat such an attempt.
pub fn may_have_delivered(envoy: HttpFilter) -> bool {
    envoy.count_attempts() > 1 && envoy.get_route_number(RETRIES_MARK.0, RETRIES_MARK.1).is_some()
}

/// Lets a request at the server's Envoy wait for its connection, unless it can be repeated.
pub fn choose_timeout(envoy: HttpFilter, has_retries: bool) {
    let is_last = envoy.has_header(Headers::Request, HEADER);
    if is_last {
        envoy.set_header(Headers::Request, HEADER, None);
    }
    let length = envoy.inspect_header(Headers::Request, b"content-length", |value| str::from_utf8(value?).ok()?.parse::<u64>().ok());
    if is_last || !has_retries || length > Some(MAX_REPEATED_BODY) {
        envoy.clear_upstream_timeout();
    }
}
