//! The part of an exchange that switches an upgraded HTTP/1.1 connection to frames. Routes and access rules still see its request.

use alloc::rc::Rc;
use core::cell::{Cell, OnceCell};

use portolan_frames::Role;
use portolan_frames::wire::{NONCE_HEADER, format_nonce, parse_nonce};

use crate::abi::http::{Body, Headers, HttpFilter};
use crate::abi::runtime::generate_random;
use crate::exchange::Verdict;
use crate::link::{Direction, Link, Pair};
use crate::worker;

/// The cluster metadata that package resource sets if the hop uses the client's HTTP version.
const CLUSTER_MARK: (&[u8], &[u8]) = (b"portolan", b"upgrades");
/// The filter state that replaces a cluster's ALPN values, and with them its connection pool.
const ALPN_KEY: &[u8] = b"envoy.network.application_protocols";
/// Any server can select the first value, and ignore `UPGRADE_OFFER`.
const ALPN: &[u8] = b"http/1.1,portolan-upgrade";

/// The state of one request.
pub struct Upgrade {
    role: Role,
    /// Set if the request may switch to frames.
    link: OnceCell<Rc<Link>>,
    is_pending: Cell<bool>,
    is_switched: Cell<bool>,
    forwarded: Pair<u64>,
}

impl Upgrade {
    pub fn new(role: Role) -> Upgrade {
        let (link, is_pending, is_switched, forwarded) = Default::default();
        Upgrade { role, link, is_pending, is_switched, forwarded }
    }

    /// Offers frames to the server, or notes the client's offer.
    pub fn begin(&self, envoy: HttpFilter, link: &Rc<Link>) -> Verdict {
        if !envoy.has_header(Headers::Request, b"upgrade") {
            return Verdict::Continue;
        }
        // Envoy would hold the body back until the server accepts the upgrade, so a server would wait for it or do without it.
        if has_body(envoy) {
            envoy.respond(501, b"upgrade_with_body");
            return Verdict::Stop;
        }
        if envoy.has_protocol(b"HTTP/1.1") {
            self.offer_frames(envoy, link);
        }
        Verdict::Continue
    }

    fn offer_frames(&self, envoy: HttpFilter, link: &Rc<Link>) {
        if self.role == Role::Client && envoy.get_cluster_metadata(CLUSTER_MARK.0, CLUSTER_MARK.1).is_some() {
            envoy.set_typed_state(ALPN_KEY, ALPN);
        } else if self.role == Role::Server && link.can_upgrade() {
            self.set_pending(true);
        } else {
            return;
        }
        self.link.get_or_init(|| link.clone());
    }

    /// Switches this Envoy's socket if the response is a 101.
    pub fn switch(&self, envoy: HttpFilter) {
        let Some(link) = self.link.get() else { return };
        self.set_pending(false);
        let header = envoy.get_header(Headers::Response, NONCE_HEADER);
        envoy.set_header(Headers::Response, NONCE_HEADER, None);
        if !is_switching(envoy) {
            return;
        }
        let (nonce, id) = match self.role {
            Role::Client => (header.and_then(|text| parse_nonce(&text)), envoy.get_connection_id()),
            _ => (link.get_nonce().or_else(generate_random), Some(worker::with(|worker| worker.responding.get()))),
        };
        let (Some(nonce), Some(socket)) = (nonce, id.and_then(|id| worker::with(|worker| worker.sockets.get(id)))) else { return };
        if !socket.upgrade(link, nonce) {
            return;
        }
        self.is_switched.set(true);
        link.finish_upgrade();
        if link.get_nonce().is_some() {
            link.announce_upgrade();
        } else if self.role == Role::Server {
            envoy.set_header(Headers::Response, NONCE_HEADER, Some(&format_nonce(nonce)));
        }
    }

    pub fn count(&self, envoy: HttpFilter, body: Body) {
        if self.link.get().is_some() {
            let direction = if matches!(body, Body::Request) { Direction::Request } else { Direction::Response };
            self.forwarded.select(direction).update(|count| count.saturating_add(envoy.measure_body(body) as u64));
        }
    }

    /// Runs before Envoy logs the request.
    pub fn report(&self, envoy: HttpFilter) {
        if let Some(link) = self.link.get().filter(|_| self.is_switched.get()) {
            link.report_bytes(&self.forwarded, |key, value| envoy.set_state(key, value));
        }
    }

    fn set_pending(&self, is_pending: bool) {
        if self.is_pending.replace(is_pending) != is_pending {
            let change = if is_pending { 1 } else { -1 };
            worker::with(|worker| worker.pending_upgrades.update(|count| count.saturating_add_signed(change)));
        }
    }
}

/// Reports whether the response accepts an upgrade.
pub fn is_switching(envoy: HttpFilter) -> bool {
    envoy.inspect_header(Headers::Response, b":status", |status| status == Some(b"101"))
}

/// Envoy has removed Transfer-Encoding by now, but package resource has appended that to Connection.
fn has_body(envoy: HttpFilter) -> bool {
    let is_chunked = |value: &[u8]| value.last_chunk::<7>().is_some_and(|suffix| suffix.eq_ignore_ascii_case(b"chunked"));
    envoy.inspect_header(Headers::Request, b"connection", |value| value.is_some_and(is_chunked))
        || envoy.inspect_header(Headers::Request, b"content-length", |value| value.unwrap_or_default().iter().any(|digit| *digit != b'0'))
}

impl Drop for Upgrade {
    fn drop(&mut self) {
        self.set_pending(false);
    }
}
