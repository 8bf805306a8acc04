//! How long a request waits for an application whose accept queue is full.
//!
//! The server's Envoy gives up after `CONNECT_TIMEOUT`, so that the client's Envoy can try another pod. The last attempt waits
//! as a direct client does. Envoy has one timeout for each cluster, so that is the long one, and the kernel applies the short one.

use core::time::Duration;

use crate::abi::http::{Headers, HttpFilter};

/// Package model has the same timeout, and package resource allows four attempts.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A request of this age is in its third attempt if the others have timed out.
pub const LAST_ATTEMPT_AGE: Duration = Duration::from_secs(7);
/// The client's Envoy does not repeat a request with a larger body.
const MAX_REPEATED_BODY: u64 = 1 << 20;

/// The server's Envoy removes the mesh's usual prefix before any filter runs. A client that forges this header only waits longer.
const HEADER: &[u8] = b"portolan-last-attempt";

/// Marks the later attempts of a request. The router sends the same headers each time.
pub fn mark_last(envoy: HttpFilter) {
    envoy.set_header(Headers::Request, HEADER, Some(b"1"));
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
