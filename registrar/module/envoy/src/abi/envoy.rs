//! Envoy's callbacks.
//!
//! Only `hooks` creates the handles of Envoy's objects. A handle is valid on its own thread until the hook that destroys its
//! object. The callbacks are declared safe on that condition, which `Socket` and `Link` meet by dropping their handles then.

use alloc::vec;
use alloc::vec::Vec;
use core::ffi::c_void;
use core::ptr::NonNull;

use portolan_frames::Received;

use super::Span;
use super::tcp::Descriptor;

/// Declares callbacks by their names without the common prefix.
macro_rules! callbacks {
    ($($safety:ident fn $name:ident $parameters:tt $(-> $result:ty)?;)*) => {
        unsafe extern "C" {
            $(#[link_name = concat!("envoy_dynamic_module_callback_", stringify!($name))] $safety fn $name $parameters $(-> $result)?;)*
        }
    };
}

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
    safe fn network_filter_enable_half_close(filter: NetworkFilter, is_enabled: bool);
    safe fn network_filter_write(filter: NetworkFilter, bytes: Span, is_last: bool);
    safe fn network_filter_prepend_write_buffer(filter: NetworkFilter, bytes: Span) -> bool;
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
    safe fn listener_filter_set_filter_state(filter: ListenerFilter, key: Span, value: Span) -> bool;

    safe fn http_get_header(filter: HttpFilter, map: Headers, key: Span, value: &mut Span, index: usize, count: Option<&mut usize>) -> bool;
    safe fn http_set_header(filter: HttpFilter, map: Headers, key: Span, value: Span) -> bool;
    safe fn http_get_body_size(filter: HttpFilter, body: Body) -> usize;
    safe fn http_get_metadata_string(filter: HttpFilter, source: u32, namespace: Span, key: Span, value: &mut Span) -> bool;
    safe fn http_filter_get_attribute_int(filter: HttpFilter, attribute: u32, value: &mut u64) -> bool;
    safe fn http_filter_get_attribute_string(filter: HttpFilter, attribute: u32, value: &mut Span) -> bool;
    safe fn http_set_filter_state_bytes(filter: HttpFilter, key: Span, value: Span) -> bool;
    safe fn http_set_filter_state_typed(filter: HttpFilter, key: Span, value: Span) -> bool;
}

/// Runs a callback that returns bytes, and copies them.
fn copy_result(callback: impl FnOnce(&mut Span) -> bool) -> Option<Vec<u8>> {
    let mut value = Span::EMPTY;
    callback(&mut value).then(|| value.get().to_vec())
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

    /// Passes the whole write buffer to `write`, and drops as many bytes as that returns.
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
        listener_filter_set_detected_transport_protocol(self, Span::new(b"ended"));
    }

    pub fn set_state(self, key: &[u8], value: &[u8]) {
        listener_filter_set_filter_state(self, Span::new(key), Span::new(value));
    }
}

#[repr(u32)]
#[derive(Clone, Copy)]
pub enum Headers {
    Request = 0,
    Response = 2,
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

    /// Replaces or removes a header.
    pub fn set_header(self, map: Headers, name: &[u8], value: Option<&[u8]>) {
        http_set_header(self, map, Span::new(name), value.map_or(Span::EMPTY, Span::new));
    }

    pub fn measure_body(self, body: Body) -> usize {
        http_get_body_size(self, body)
    }

    pub fn has_cluster_metadata(self, namespace: &[u8], key: &[u8]) -> bool {
        const CLUSTER: u32 = 2;
        http_get_metadata_string(self, CLUSTER, Span::new(namespace), Span::new(key), &mut { Span::EMPTY })
    }

    pub fn get_protocol(self) -> Option<Vec<u8>> {
        const REQUEST_PROTOCOL: u32 = 10;
        copy_result(|value| http_filter_get_attribute_string(self, REQUEST_PROTOCOL, value))
    }

    pub fn get_connection_id(self) -> Option<u64> {
        const CONNECTION_ID: u32 = 28;
        let mut id = 0;
        http_filter_get_attribute_int(self, CONNECTION_ID, &mut id).then_some(id)
    }

    pub fn set_state(self, key: &[u8], value: &[u8]) {
        http_set_filter_state_bytes(self, Span::new(key), Span::new(value));
    }

    /// Sets one of Envoy's own filter state objects.
    pub fn set_typed_state(self, key: &[u8], value: &[u8]) {
        http_set_filter_state_typed(self, Span::new(key), Span::new(value));
    }
}
