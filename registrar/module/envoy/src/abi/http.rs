//! Envoy's callbacks for requests. They are safe on the same condition as those in `envoy`, which `Exchange` meets.

use alloc::vec::Vec;
use core::ffi::c_void;
use core::ptr::NonNull;

use super::tcp::{IPPROTO_TCP, TCP_USER_TIMEOUT};
use super::{Span, callbacks, copy_result};

callbacks! {
    safe fn http_get_header(filter: HttpFilter, map: Headers, key: Span, value: &mut Span, index: usize, count: Option<&mut usize>) -> bool;
    safe fn http_get_headers_size(filter: HttpFilter, map: Headers) -> usize;
    safe fn http_set_header(filter: HttpFilter, map: Headers, key: Span, value: Span) -> bool;
    safe fn http_get_body_size(filter: HttpFilter, body: Body) -> usize;
    safe fn http_get_metadata_string(filter: HttpFilter, source: u32, namespace: Span, key: Span, value: &mut Span) -> bool;
    safe fn http_filter_get_attribute_int(filter: HttpFilter, attribute: u32, value: &mut u64) -> bool;
    safe fn http_filter_get_attribute_string(filter: HttpFilter, attribute: u32, value: &mut Span) -> bool;
    safe fn http_set_filter_state_bytes(filter: HttpFilter, key: Span, value: Span) -> bool;
    safe fn http_set_filter_state_typed(filter: HttpFilter, key: Span, value: Span) -> bool;
    safe fn http_get_upstream_connection_id(filter: HttpFilter) -> u64;
    safe fn http_set_socket_option_int(filter: HttpFilter, level: i64, name: i64, state: u32, direction: u32, value: i64) -> bool;
    safe fn http_get_metadata_number(filter: HttpFilter, source: u32, namespace: Span, key: Span, value: &mut f64) -> bool;
    safe fn http_get_timing_info(filter: HttpFilter, timing: &mut Timing);
    safe fn http_send_response(filter: HttpFilter, status: u32, headers: Option<&c_void>, count: usize, body: Span, details: Span);
    safe fn http_filter_reset_stream(filter: HttpFilter, reason: u32, details: Span);
    safe fn http_filter_send_go_away_and_close(filter: HttpFilter, is_graceful: bool);
    safe fn http_filter_continue_encoding(filter: HttpFilter);
    safe fn http_filter_scheduler_new(filter: HttpFilter) -> Option<NonNull<c_void>>;
    safe fn http_filter_scheduler_commit(scheduler: NonNull<c_void>, event: u64);
    unsafe fn http_filter_scheduler_delete(scheduler: NonNull<c_void>);
}

/// The times of a request's events, which are negative until then. The room after them is for flags, and for fields that a
/// later Envoy may add.
#[repr(C)]
struct Timing {
    earlier: [i64; 5],
    last_byte_received: i64,
    connecting: [i64; 4],
    last_byte_forwarded: i64,
    later: [i64; 64],
}

/// Whether Envoy has parsed the end of a request, and whether it has passed that to a server's connection.
pub struct Milestones {
    pub is_received: bool,
    pub is_forwarded: bool,
}

#[repr(u32)]
#[derive(Clone, Copy)]
pub enum Headers {
    Request = 0,
    Response = 2,
    ResponseTrailers = 3,
}

/// The part of a body that a filter is being called for.
#[repr(u32)]
#[derive(Clone, Copy)]
pub enum Body {
    Request = 0,
    Response = 2,
}

/// The module's filter of a request.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub struct HttpFilter(NonNull<c_void>);

impl HttpFilter {
    pub fn get_header(self, map: Headers, name: &[u8]) -> Option<Vec<u8>> {
        copy_result(|value| http_get_header(self, map, Span::new(name), value, 0, None))
    }

    /// Passes a header's value to `inspect`, which must not change the headers.
    pub fn inspect_header<T>(self, map: Headers, name: &[u8], inspect: impl FnOnce(Option<&[u8]>) -> T) -> T {
        let mut value = Span::EMPTY;
        inspect(http_get_header(self, map, Span::new(name), &mut value, 0, None).then(|| value.get()))
    }

    /// Returns the values of a header that occurs more than once.
    pub fn list_repeated_header(self, map: Headers, name: &[u8]) -> Option<Vec<Vec<u8>>> {
        let mut count = 0;
        http_get_header(self, map, Span::new(name), &mut { Span::EMPTY }, 0, Some(&mut count));
        let get = |index| copy_result(|value| http_get_header(self, map, Span::new(name), value, index, None));
        (count > 1).then(|| (0..count).filter_map(get).collect())
    }

    pub fn count_headers(self, map: Headers) -> usize {
        http_get_headers_size(self, map)
    }

    pub fn has_header(self, map: Headers, name: &[u8]) -> bool {
        self.inspect_header(map, name, |value| value.is_some())
    }

    /// Replaces or removes a header.
    pub fn set_header(self, map: Headers, name: &[u8], value: Option<&[u8]>) {
        http_set_header(self, map, Span::new(name), value.map_or(Span::EMPTY, Span::new));
    }

    pub fn measure_body(self, body: Body) -> usize {
        http_get_body_size(self, body)
    }

    pub fn get_cluster_metadata(self, namespace: &[u8], key: &[u8]) -> Option<Vec<u8>> {
        const CLUSTER: u32 = 2;
        copy_result(|value| http_get_metadata_string(self, CLUSTER, Span::new(namespace), Span::new(key), value))
    }

    pub fn get_route_number(self, namespace: &[u8], key: &[u8]) -> Option<f64> {
        const ROUTE: u32 = 1;
        let mut value = 0.0;
        http_get_metadata_number(self, ROUTE, Span::new(namespace), Span::new(key), &mut value).then_some(value)
    }

    pub fn count_attempts(self) -> u64 {
        const ATTEMPT_COUNT: u32 = 53;
        let mut count = 0;
        http_filter_get_attribute_int(self, ATTEMPT_COUNT, &mut count);
        count
    }

    pub fn has_protocol(self, name: &[u8]) -> bool {
        const REQUEST_PROTOCOL: u32 = 10;
        let mut value = Span::EMPTY;
        http_filter_get_attribute_string(self, REQUEST_PROTOCOL, &mut value) && value.get() == name
    }

    pub fn get_connection_id(self) -> Option<u64> {
        const CONNECTION_ID: u32 = 28;
        let mut id = 0;
        http_filter_get_attribute_int(self, CONNECTION_ID, &mut id).then_some(id)
    }

    pub fn get_upstream_connection_id(self) -> u64 {
        http_get_upstream_connection_id(self)
    }

    /// Gives the request a connection from another pool, whose sockets undo `Descriptor::set_timeout` before they connect.
    pub fn clear_upstream_timeout(self) {
        const BEFORE_BIND: u32 = 0;
        const UPSTREAM: u32 = 0;
        http_set_socket_option_int(self, IPPROTO_TCP.into(), TCP_USER_TIMEOUT.into(), BEFORE_BIND, UPSTREAM, 0);
    }

    pub fn get_milestones(self) -> Milestones {
        let mut timing = Timing { earlier: [0; 5], last_byte_received: -1, connecting: [0; 4], last_byte_forwarded: -1, later: [0; 64] };
        http_get_timing_info(self, &mut timing);
        Milestones { is_received: timing.last_byte_received >= 0, is_forwarded: timing.last_byte_forwarded >= 0 }
    }

    /// Sends a local reply. Its mapper in package resource adds the reason and the body.
    pub fn respond(self, status: u32, details: &[u8]) {
        http_send_response(self, status, None, 0, Span::EMPTY, Span::new(details));
    }

    pub fn reset_stream(self, details: &[u8]) {
        const LOCAL_RESET: u32 = 0;
        http_filter_reset_stream(self, LOCAL_RESET, Span::new(details));
    }

    /// Sends a GOAWAY now. The connection's other streams can still finish.
    pub fn drain_connection(self) {
        http_filter_send_go_away_and_close(self, true);
    }

    pub fn continue_response(self) {
        http_filter_continue_encoding(self);
    }

    /// Asks for a call of the filter's hook for events, unless the stream ends first.
    pub fn schedule_event(self) {
        if let Some(scheduler) = http_filter_scheduler_new(self) {
            http_filter_scheduler_commit(scheduler, 0);
            // SAFETY: nothing else has the scheduler.
            unsafe { http_filter_scheduler_delete(scheduler) }
        }
    }

    pub fn set_state(self, key: &[u8], value: &[u8]) {
        http_set_filter_state_bytes(self, Span::new(key), Span::new(value));
    }

    /// Sets one of Envoy's own filter state objects.
    pub fn set_typed_state(self, key: &[u8], value: &[u8]) {
        http_set_filter_state_typed(self, Span::new(key), Span::new(value));
    }
}
