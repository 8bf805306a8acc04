//! The functions that Envoy calls. Envoy keeps the box that a `new` hook returns, lends it to the other hooks, and returns it
//! to `destroy`. A hook can run inside another hook of the same object, so the objects are only ever borrowed immutably.

// Envoy needs a pointer that a hook can borrow an Rc through.
#![allow(clippy::redundant_allocation)]

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::ffi::{CStr, c_char, c_void};
use core::sync::atomic::{AtomicBool, Ordering};

use portolan_frames::{Next, Role};

use super::Span;
use super::envoy::{EVENT_CONNECTED, ListenerFilter, NetworkFilter, TransportSocket};
use super::http::HttpFilter;
use crate::exchange::{Exchange, Verdict};
use crate::gate::Gate;
use crate::link::Link;
use crate::socket::Socket;
use crate::{caller, offer, watchdog, worker};

/// Exports hooks by their names without the common prefix. A hook may omit trailing parameters.
macro_rules! hooks {
    ($(fn $name:ident $parameters:tt $(-> $result:ty)? $body:block)*) => {
        $(#[unsafe(export_name = concat!("envoy_dynamic_module_on_", stringify!($name)))] extern "C" fn $name $parameters $(-> $result)? $body)*
    };
}

/// Exports hooks that do nothing. For a filter, the result means "continue".
macro_rules! ignored_hooks {
    ($($name:ident)*) => { hooks! { $(fn $name() -> usize { CONTINUE })* } };
}

const ABI_VERSION: &CStr = c"v0.2.0";
const CONTINUE: usize = 0;
const STOP: usize = 1;
/// Stops a part of a body without buffering it.
const DISCARD: usize = 3;

type Unused = *const c_void;

/// The configuration of an extension is its name.
#[derive(Clone, Copy)]
pub struct Config {
    pub role: Role,
    pub is_http: bool,
}

/// The configuration of a listener filter.
struct ListenerConfig {
    role: Role,
    /// The directory for `caller::record`, or empty.
    names: Vec<u8>,
}

/// The state of a listener filter for one connection. Only a client has a gate.
struct Acceptor {
    gate: Option<Gate>,
    names: Vec<u8>,
}

/// Returns the configuration with this name. For an unknown name, Envoy rejects the resource.
fn find_config(name: Span) -> Option<&'static Config> {
    match name.get() {
        b"client" => Some(&Config { role: Role::Client, is_http: false }),
        b"server" => Some(&Config { role: Role::Server, is_http: false }),
        b"endpoint" => Some(&Config { role: Role::Endpoint, is_http: false }),
        b"http-client" => Some(&Config { role: Role::Client, is_http: true }),
        b"http-server" => Some(&Config { role: Role::Server, is_http: true }),
        b"http-endpoint" => Some(&Config { role: Role::Endpoint, is_http: true }),
        // TLS marks its own end, as HTTP does.
        b"ingress" => Some(&Config { role: Role::Ingress, is_http: true }),
        _ => None,
    }
}

fn encode_verdict(verdict: Verdict, stop: usize) -> usize {
    if verdict == Verdict::Stop { stop } else { CONTINUE }
}

#[repr(C)]
struct IoResult {
    must_close: u32,
    count: u64,
    has_ended: bool,
}

impl From<(usize, Next)> for IoResult {
    fn from((count, next): (usize, Next)) -> IoResult {
        IoResult { must_close: u32::from(next == Next::Close), count: count as u64, has_ended: next == Next::End }
    }
}

hooks! {
    fn program_init() -> *const c_char {
        // Envoy calls this for each path or name by which it loads the library.
        static IS_INITIALIZED: AtomicBool = AtomicBool::new(false);
        let is_initialized = IS_INITIALIZED.load(Ordering::Relaxed) || worker::initialize() && watchdog::start();
        IS_INITIALIZED.store(is_initialized, Ordering::Relaxed);
        if is_initialized { ABI_VERSION.as_ptr() } else { core::ptr::null() }
    }

    fn transport_socket_factory_config_new(_: Unused, name: Span) -> Option<&'static Config> { find_config(name) }
    fn transport_socket_new(config: &Config, envoy: TransportSocket) -> Box<Rc<Socket>> { Box::new(Socket::new(config.role, config.is_http, envoy)) }
    fn transport_socket_set_callbacks(_: Unused, socket: &Rc<Socket>) { socket.accept() }
    fn transport_socket_on_connected(_: Unused, socket: &Rc<Socket>) { socket.connect() }
    fn transport_socket_do_read(_: Unused, socket: &Rc<Socket>) -> IoResult { socket.read().into() }
    fn transport_socket_do_write(_: Unused, socket: &Rc<Socket>, is_last: bool) -> IoResult { socket.write(is_last).into() }
    fn transport_socket_can_flush_close(_: Unused, socket: &Rc<Socket>) -> bool { socket.begin_close(); true }
    fn transport_socket_close(_: Unused, socket: &Rc<Socket>) { socket.close() }
    fn transport_socket_destroy(socket: Box<Rc<Socket>>) { socket.detach() }
    fn transport_socket_get_protocol(_: Unused, _: Unused, result: &mut Span) { *result = Span::EMPTY }
    fn transport_socket_get_failure_reason(_: Unused, _: Unused, result: &mut Span) { *result = Span::EMPTY }

    fn network_filter_config_new(_: Unused, name: Span) -> Option<&'static Config> { find_config(name) }
    fn network_filter_new(config: &Config) -> Box<Rc<Link>> { Box::new(Link::new(config.role, config.is_http)) }
    fn network_filter_new_connection(envoy: NetworkFilter, link: &Rc<Link>) -> usize { link.open(envoy); CONTINUE }
    fn network_filter_event(_: Unused, link: &Rc<Link>, event: u32) {
        match event {
            EVENT_CONNECTED => link.greet(),
            ..EVENT_CONNECTED => link.close(),
            _ => {}
        }
    }
    fn network_filter_read(_: Unused, link: &Rc<Link>, length: usize, is_last: bool) -> usize {
        if link.clone().refuse_connection(length) {
            return STOP;
        }
        link.handle_input(length, is_last);
        CONTINUE
    }
    fn network_filter_write(_: Unused, link: &Rc<Link>, length: usize, is_last: bool) -> usize {
        link.handle_output(length, is_last);
        CONTINUE
    }
    fn network_filter_scheduled(_: Unused, link: &Rc<Link>, event: u64) { link.handle_event(event) }
    fn network_filter_destroy(link: Box<Rc<Link>>) { link.detach() }

    fn listener_filter_config_new(_: Unused, name: Span, names: Span) -> Option<Box<ListenerConfig>> {
        find_config(name).map(|config| Box::new(ListenerConfig { role: config.role, names: names.get().to_vec() }))
    }
    fn listener_filter_config_destroy(_config: Option<Box<ListenerConfig>>) {}
    fn listener_filter_new(config: &ListenerConfig) -> Box<Acceptor> {
        Box::new(Acceptor { gate: (config.role == Role::Client).then(Gate::new), names: config.names.clone() })
    }
    fn listener_filter_on_accept(envoy: ListenerFilter, acceptor: &Acceptor) -> usize {
        if acceptor.gate.is_some() {
            return STOP;
        }
        offer::record(envoy);
        caller::record(envoy, &acceptor.names);
        CONTINUE
    }
    fn listener_filter_get_max_read_bytes(envoy: ListenerFilter, acceptor: &Acceptor) -> usize {
        acceptor.gate.as_ref().map_or(0, |gate| gate.request_bytes(envoy))
    }
    fn listener_filter_on_data(envoy: ListenerFilter, acceptor: &Acceptor) -> usize {
        if acceptor.gate.as_ref().is_none_or(|gate| gate.admit(envoy)) { CONTINUE } else { STOP }
    }
    fn listener_filter_destroy(_acceptor: Box<Acceptor>) {}

    fn http_filter_config_new(_: Unused, name: Span) -> Option<&'static Config> { find_config(name) }
    fn http_filter_new(config: &Config, envoy: HttpFilter) -> Box<Rc<Exchange>> { Box::new(Exchange::new(config.role, envoy)) }
    // A hook that can end its stream clones the exchange, because Envoy may destroy the filter meanwhile.
    fn http_filter_request_headers(envoy: HttpFilter, exchange: &Rc<Exchange>, is_last: bool) -> usize {
        encode_verdict(exchange.clone().begin_request(envoy, is_last), STOP)
    }
    fn http_filter_request_body(envoy: HttpFilter, exchange: &Rc<Exchange>, is_last: bool) -> usize {
        encode_verdict(exchange.continue_request(envoy, is_last), DISCARD)
    }
    fn http_filter_request_trailers(envoy: HttpFilter, exchange: &Rc<Exchange>) -> usize {
        encode_verdict(exchange.continue_request(envoy, true), STOP)
    }
    fn http_filter_response_headers(envoy: HttpFilter, exchange: &Rc<Exchange>, is_last: bool) -> usize {
        let exchange = exchange.clone();
        if exchange.refuse_request(envoy) {
            return STOP;
        }
        exchange.begin_response(envoy, is_last);
        CONTINUE
    }
    fn http_filter_response_body(envoy: HttpFilter, exchange: &Rc<Exchange>, is_last: bool) -> usize {
        encode_verdict(exchange.clone().continue_response(envoy, is_last), DISCARD)
    }
    fn http_filter_response_trailers(envoy: HttpFilter, exchange: &Rc<Exchange>) -> usize { encode_verdict(exchange.hold_trailers(envoy), STOP) }
    fn http_filter_scheduled(envoy: HttpFilter, exchange: &Rc<Exchange>) { exchange.clone().continue_trailers(envoy) }
    fn http_filter_local_reply(_: Unused, exchange: &Rc<Exchange>, _status: u32, details: Span) -> usize {
        exchange.note_local_reply(details.get());
        CONTINUE
    }
    fn http_filter_stream_complete(_: Unused, exchange: &Rc<Exchange>) { exchange.finish() }
    fn http_filter_destroy(exchange: Box<Rc<Exchange>>) { exchange.finish() }
}

ignored_hooks! {
    transport_socket_factory_config_destroy transport_socket_start_secure_transport

    network_filter_config_destroy network_filter_config_scheduled network_filter_http_callout_done
    network_filter_above_write_buffer_high_watermark network_filter_below_write_buffer_low_watermark

    listener_filter_config_scheduled listener_filter_http_callout_done listener_filter_on_close listener_filter_scheduled

    http_filter_config_destroy http_filter_config_scheduled http_filter_http_callout_done http_filter_http_stream_headers
    http_filter_http_stream_data http_filter_http_stream_trailers http_filter_http_stream_complete http_filter_http_stream_reset
    http_filter_downstream_above_write_buffer_high_watermark http_filter_downstream_below_write_buffer_low_watermark
}
