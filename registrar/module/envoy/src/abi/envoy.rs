//! Envoy's callbacks for connections.
//!
//! Only `hooks` creates the handles of Envoy's objects. A handle is valid on its own thread until the hook that destroys its
//! object. The callbacks are declared safe on that condition, which `Socket` and `Link` meet by dropping their handles then.

use alloc::vec;
use alloc::vec::Vec;
use core::ffi::c_void;
use core::ptr::NonNull;

use portolan_frames::Received;

use super::tcp::Descriptor;
use super::{Span, callbacks, copy_result};

callbacks! {
    safe fn transport_socket_get_fd(socket: TransportSocket) -> i32;
    safe fn transport_socket_get_connection_id(socket: TransportSocket, id: &mut u64) -> bool;
    safe fn transport_socket_raise_event(socket: TransportSocket, event: u32);
    safe fn transport_socket_set_is_readable(socket: TransportSocket);
    safe fn transport_socket_set_is_writable(socket: TransportSocket);
    safe fn transport_socket_io_read_to_read_buffer(socket: TransportSocket, limit: usize, count: &mut usize) -> u32;
    safe fn transport_socket_read_buffer_add(socket: TransportSocket, start: *const u8, length: usize);
    safe fn transport_socket_should_drain_read_buffer(socket: TransportSocket) -> bool;
    unsafe fn transport_socket_write_buffer_get_slices(socket: TransportSocket, slices: *mut Span, count: &mut usize);
    safe fn transport_socket_write_buffer_drain(socket: TransportSocket, length: usize);

    safe fn network_filter_get_connection_id(filter: NetworkFilter) -> u64;
    safe fn network_filter_get_upstream_connection_id(filter: NetworkFilter) -> u64;
    safe fn network_filter_get_upstream_host_hostname(filter: NetworkFilter, name: &mut Span) -> bool;
    safe fn network_filter_get_local_address(filter: NetworkFilter, address: &mut Span, port: &mut u32) -> bool;
    safe fn network_filter_get_cluster_host_count(
        filter: NetworkFilter, cluster: Span, priority: u32, total: &mut usize, healthy: &mut usize, degraded: &mut usize
    ) -> bool;
    safe fn network_filter_read_enabled(filter: NetworkFilter) -> bool;
    safe fn network_filter_enable_half_close(filter: NetworkFilter, is_enabled: bool);
    safe fn network_filter_write(filter: NetworkFilter, bytes: Span, is_last: bool);
    safe fn network_filter_prepend_write_buffer(filter: NetworkFilter, bytes: Span) -> bool;
    safe fn network_filter_drain_write_buffer(filter: NetworkFilter, length: usize) -> bool;
    safe fn network_filter_get_write_buffer_chunks_size(filter: NetworkFilter) -> usize;
    unsafe fn network_filter_get_write_buffer_chunks(filter: NetworkFilter, slices: *mut Span) -> bool;
    safe fn network_filter_prepend_read_buffer(filter: NetworkFilter, bytes: Span) -> bool;
    safe fn network_filter_drain_read_buffer(filter: NetworkFilter, length: usize) -> bool;
    safe fn network_filter_get_read_buffer_size(filter: NetworkFilter) -> usize;
    safe fn network_filter_get_read_buffer_chunks_size(filter: NetworkFilter) -> usize;
    unsafe fn network_filter_get_read_buffer_chunks(filter: NetworkFilter, slices: *mut Span) -> bool;
    safe fn network_filter_close(filter: NetworkFilter, kind: u32);
    safe fn network_get_filter_state_bytes(filter: NetworkFilter, key: Span, value: &mut Span) -> bool;
    safe fn network_set_filter_state_bytes(filter: NetworkFilter, key: Span, value: Span) -> bool;
    safe fn network_filter_scheduler_new(filter: NetworkFilter) -> Option<NonNull<c_void>>;
    safe fn network_filter_scheduler_commit(scheduler: NonNull<c_void>, event: u64);
    unsafe fn network_filter_scheduler_delete(scheduler: NonNull<c_void>);

    safe fn listener_filter_get_requested_application_protocols_size(filter: ListenerFilter) -> usize;
    unsafe fn listener_filter_get_requested_application_protocols(filter: ListenerFilter, protocols: *mut Span) -> bool;
    safe fn listener_filter_get_socket_fd(filter: ListenerFilter) -> i64;
    safe fn listener_filter_get_buffer_chunk(filter: ListenerFilter, bytes: &mut Span) -> bool;
    safe fn listener_filter_set_detected_transport_protocol(filter: ListenerFilter, protocol: Span);
    unsafe fn listener_filter_set_requested_application_protocols(filter: ListenerFilter, protocols: *const Span, count: usize);
    safe fn listener_filter_set_filter_state(filter: ListenerFilter, key: Span, value: Span) -> bool;
}

/// Lets `list` fill `count` spans, and passes them to `inspect`.
fn lend_slices<'a, T>(count: usize, list: impl FnOnce(*mut Span<'a>) -> bool, inspect: impl FnOnce(&[&[u8]]) -> T) -> T {
    const USUAL: usize = 4;
    if count <= USUAL {
        let mut spans = [Span::EMPTY; USUAL];
        list(spans.as_mut_ptr());
        return inspect(&spans.map(Span::get));
    }
    let mut spans = vec![Span::EMPTY; count];
    list(spans.as_mut_ptr());
    inspect(&spans.into_iter().map(Span::get).collect::<Vec<_>>())
}

pub(super) const EVENT_CONNECTED: u32 = 2;

/// The transport socket of a connection.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub struct TransportSocket(NonNull<c_void>);

impl TransportSocket {
    pub fn get_descriptor(self) -> Descriptor {
        Descriptor(transport_socket_get_fd(self))
    }

    pub fn get_connection_id(self) -> u64 {
        let mut id = 0;
        transport_socket_get_connection_id(self, &mut id);
        id
    }

    pub fn raise_connected(self) {
        transport_socket_raise_event(self, EVENT_CONNECTED);
    }

    pub fn wake_reader(self) {
        transport_socket_set_is_readable(self);
    }

    pub fn wake_writer(self) {
        transport_socket_set_is_writable(self);
    }

    /// Reads from the socket directly into Envoy's buffer, and returns the number of bytes too.
    pub fn receive(self) -> (Received, usize) {
        let mut count = 0;
        let result = match (transport_socket_io_read_to_read_buffer(self, 128 << 10, &mut count), count) {
            (0, 0) => Received::Ended,
            (0, _) => Received::Data,
            (1, _) => Received::Blocked,
            _ => Received::Failed,
        };
        (result, count)
    }

    pub fn add_input(self, bytes: &[u8]) {
        transport_socket_read_buffer_add(self, bytes.as_ptr(), bytes.len());
    }

    pub fn is_input_full(self) -> bool {
        transport_socket_should_drain_read_buffer(self)
    }

    /// Passes the whole write buffer to `write`, and drops as many bytes as that returns. Envoy shows the buffer only during a
    /// write.
    pub fn drain_output<T>(self, write: impl FnOnce(&[&[u8]]) -> (usize, T)) -> (usize, T) {
        const USUAL: usize = 16;
        let list = |spans: *mut Span, mut count| {
            // SAFETY: Envoy fills at most count spans. Given no spans, it only counts them.
            unsafe { transport_socket_write_buffer_get_slices(self, spans, &mut count) };
            count
        };
        let mut spans = [Span::EMPTY; USUAL];
        let (used, result) = match list(spans.as_mut_ptr(), USUAL) {
            count @ ..USUAL => write(spans.map(Span::get).get(..count).unwrap_or_default()),
            _ => {
                let mut spans = vec![Span::EMPTY; list(core::ptr::null_mut(), 0)];
                list(spans.as_mut_ptr(), spans.len());
                write(&spans.into_iter().map(Span::get).collect::<Vec<_>>())
            }
        };
        if used > 0 {
            transport_socket_write_buffer_drain(self, used);
        }
        (used, result)
    }
}

/// The module's filter of a downstream connection.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub struct NetworkFilter(NonNull<c_void>);

impl NetworkFilter {
    pub fn get_connection_id(self) -> u64 {
        network_filter_get_connection_id(self)
    }

    /// Reports whether the TCP proxy has a connection to forward to.
    pub fn has_upstream(self) -> bool {
        network_filter_get_upstream_connection_id(self) != 0
    }

    pub fn has_upstream_hostname(self) -> bool {
        let mut name = Span::EMPTY;
        network_filter_get_upstream_host_hostname(self, &mut name) && name.length > 0
    }

    /// Returns the IP address, as text, and the port that a client has dialed.
    pub fn get_dialed_address(self) -> Option<(Vec<u8>, u32)> {
        let mut port = 0;
        let address = copy_result(|address| network_filter_get_local_address(self, address, &mut port))?;
        Some((address, port))
    }

    /// Reports whether a cluster exists, and has a host with the status DEGRADED.
    pub fn has_degraded_host(self, cluster: &[u8]) -> bool {
        let mut degraded = 0;
        network_filter_get_cluster_host_count(self, Span::new(cluster), 0, &mut 0, &mut 0, &mut degraded) && degraded > 0
    }

    pub fn is_reading(self) -> bool {
        network_filter_read_enabled(self)
    }

    pub fn enable_half_close(self) {
        network_filter_enable_half_close(self, true);
    }

    pub fn write(self, bytes: &[u8]) {
        network_filter_write(self, Span::new(bytes), false);
    }

    /// Adds bytes before those that the filter is being called for.
    pub fn prepend_output(self, bytes: &[u8]) {
        network_filter_prepend_write_buffer(self, Span::new(bytes));
    }

    /// Replaces the first bytes of those that the filter is being called for.
    pub fn replace_output(self, length: usize, bytes: &[u8]) {
        network_filter_drain_write_buffer(self, length);
        self.prepend_output(bytes);
    }

    pub fn replace_input(self, length: usize, bytes: &[u8]) {
        network_filter_drain_read_buffer(self, length);
        network_filter_prepend_read_buffer(self, Span::new(bytes));
    }

    /// Returns the number of bytes that the next filter has not taken.
    pub fn measure_input(self) -> usize {
        network_filter_get_read_buffer_size(self)
    }

    /// Passes the bytes that the filter is being called for to `inspect`, which must not change them.
    pub fn inspect_input<T>(self, inspect: impl FnOnce(&[&[u8]]) -> T) -> T {
        // SAFETY: spans has the size that Envoy has just stated.
        let list = |spans| unsafe { network_filter_get_read_buffer_chunks(self, spans) };
        lend_slices(network_filter_get_read_buffer_chunks_size(self), list, inspect)
    }

    pub fn inspect_output<T>(self, inspect: impl FnOnce(&[&[u8]]) -> T) -> T {
        // SAFETY: spans has the size that Envoy has just stated.
        let list = |spans| unsafe { network_filter_get_write_buffer_chunks(self, spans) };
        lend_slices(network_filter_get_write_buffer_chunks_size(self), list, inspect)
    }

    pub fn close_without_flush(self) {
        network_filter_close(self, 1);
    }

    pub fn get_state(self, key: &[u8]) -> Option<Vec<u8>> {
        copy_result(|value| network_get_filter_state_bytes(self, Span::new(key), value))
    }

    pub fn set_state(self, key: &[u8], value: &[u8]) {
        network_set_filter_state_bytes(self, Span::new(key), Span::new(value));
    }

    pub fn create_scheduler(self) -> Option<Scheduler> {
        network_filter_scheduler_new(self).map(Scheduler)
    }
}

/// Lets any thread send an event to a network filter, even if that no longer exists.
pub struct Scheduler(NonNull<c_void>);

// SAFETY: Envoy provides schedulers for use on other threads.
unsafe impl Send for Scheduler {}

impl Scheduler {
    pub fn send_event(&self, event: u64) {
        network_filter_scheduler_commit(self.0, event);
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        // SAFETY: the scheduler has one owner.
        unsafe { network_filter_scheduler_delete(self.0) }
    }
}

/// The module's filter of a socket that Envoy has accepted.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub struct ListenerFilter(NonNull<c_void>);

impl ListenerFilter {
    /// Returns the first result of `select` for the client's ALPN values.
    pub fn find_protocol<T>(self, select: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
        let mut spans = vec![Span::EMPTY; listener_filter_get_requested_application_protocols_size(self)];
        // SAFETY: spans has the size that Envoy has just stated.
        unsafe { listener_filter_get_requested_application_protocols(self, spans.as_mut_ptr()) };
        spans.into_iter().find_map(|span| select(span.get()))
    }

    pub fn get_descriptor(self) -> Descriptor {
        Descriptor(listener_filter_get_socket_fd(self) as i32)
    }

    /// Returns the client's first bytes, which stay in the socket.
    pub fn copy_bytes(self) -> Vec<u8> {
        copy_result(|bytes| listener_filter_get_buffer_chunk(self, bytes)).unwrap_or_default()
    }

    /// Makes the HTTP inspector pass the connection on as something else than HTTP.
    pub fn skip_inspector(self) {
        listener_filter_set_detected_transport_protocol(self, Span::new(b"skipped"));
    }

    /// Gives the connection the result that the HTTP inspector has for HTTP/1.
    pub fn declare_http(self) {
        self.skip_inspector();
        // SAFETY: there is one span.
        unsafe { listener_filter_set_requested_application_protocols(self, &Span::new(b"http/1.1"), 1) }
    }

    pub fn set_state(self, key: &[u8], value: &[u8]) {
        listener_filter_set_filter_state(self, Span::new(key), Span::new(value));
    }
}
