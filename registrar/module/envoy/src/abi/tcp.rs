//! System calls on TCP sockets. The constants are the same on amd64 and arm64.

use core::ffi::c_void;
use core::mem::MaybeUninit;
use core::net::SocketAddr;
use core::time::Duration;

use portolan_frames::wire::{Frame, HEADER_SIZE};
use portolan_frames::{MAX_PARTS, Received, Sent};

use super::Span;
use super::runtime::get_errno;

const SOL_SOCKET: i32 = 1;
pub(super) const IPPROTO_TCP: i32 = 6;
pub(super) const TCP_USER_TIMEOUT: i32 = 18;
const EAGAIN: i32 = 11;
const EPIPE: i32 = 32;

#[repr(C)]
struct MessageHeader<'a> {
    name: *const c_void,
    name_length: u32,
    parts: *const Span<'a>,
    part_count: usize,
    control: *const c_void,
    control_length: usize,
    flags: i32,
}

#[repr(C)]
struct PollRequest {
    descriptor: i32,
    wanted: i16,
    returned: i16,
}

/// The kernel's `epoll_event`, which is packed only on amd64.
#[repr(C)]
#[cfg_attr(target_arch = "x86_64", repr(packed))]
struct Subscription {
    events: u32,
    data: u64,
}

unsafe extern "C" {
    safe fn epoll_ctl(poller: i32, operation: i32, descriptor: i32, subscription: &Subscription) -> i32;
    fn recv(descriptor: i32, buffer: *mut u8, length: usize, flags: i32) -> isize;
    fn sendmsg(descriptor: i32, message: &MessageHeader, flags: i32) -> isize;
    fn getsockopt(descriptor: i32, level: i32, name: i32, value: &mut i32, length: &mut u32) -> i32;
    fn setsockopt(descriptor: i32, level: i32, name: i32, value: &[i32; 2], length: u32) -> i32;
    fn getpeername(descriptor: i32, address: &mut [u8; 28], length: &mut u32) -> i32;
    fn getsockname(descriptor: i32, address: &mut [u8; 28], length: &mut u32) -> i32;
    fn connect(descriptor: i32, address: &[u16; 8], length: u32) -> i32;
    fn poll(request: &mut PollRequest, count: u64, timeout: i32) -> i32;
    fn ioctl(descriptor: i32, request: u64, ...) -> i32;
    fn fcntl(descriptor: i32, command: i32, ...) -> i32;
    safe fn shutdown(descriptor: i32, how: i32) -> i32;
    safe fn close(descriptor: i32) -> i32;
}

/// A queue of a socket, by the request that measures it.
#[derive(Clone, Copy)]
pub enum Queue {
    Unread = 0x541b,
    Unacknowledged = 0x5411,
    Unsent = 0x894b,
}

/// A nonblocking socket that someone else owns. It must not be used after Envoy has closed it.
#[derive(Clone, Copy)]
pub struct Descriptor(pub i32);

impl Descriptor {
    /// Reads once, and passes the result as a data frame.
    pub fn receive_frame(self, add: impl FnOnce(&[u8])) -> Received {
        self.receive(|frame| add(frame))
    }

    /// Reads once, and passes the result.
    pub fn receive_bytes(self, add: impl FnOnce(&mut [u8])) -> Received {
        self.receive(|frame| add(frame.get_mut(HEADER_SIZE..).unwrap_or_default()))
    }

    fn receive(self, add: impl FnOnce(&mut [u8])) -> Received {
        // A full frame fills four TLS records exactly.
        const SIZE: usize = 64 << 10;
        let mut buffer = MaybeUninit::<[u8; SIZE]>::uninit();
        let start = buffer.as_mut_ptr().cast::<u8>();
        // SAFETY: the range is inside the buffer.
        let count = match unsafe { recv(self.0, start.add(HEADER_SIZE), SIZE - HEADER_SIZE, 0) } {
            0 => return Received::Ended,
            ..0 if get_errno() == EAGAIN => return Received::Blocked,
            ..0 => return Received::Failed,
            count => count as usize,
        };
        // SAFETY: the header and the kernel initialize this part of the buffer.
        add(unsafe {
            start.cast::<[u8; HEADER_SIZE]>().write(Frame::Data(count).encode());
            core::slice::from_raw_parts_mut(start, HEADER_SIZE + count)
        });
        Received::Data
    }

    pub fn send(self, parts: &[&[u8]]) -> Sent {
        const MSG_NOSIGNAL: i32 = 0x4000;
        let mut spans = [MaybeUninit::<Span>::uninit(); MAX_PARTS];
        let part_count = spans.iter_mut().zip(parts).map(|(span, part)| span.write(Span::new(part))).count();
        let (none, parts) = (core::ptr::null(), spans.as_ptr().cast());
        let message = MessageHeader { name: none, name_length: 0, parts, part_count, control: none, control_length: 0, flags: 0 };
        // SAFETY: the first part_count spans are initialized, and borrow the parts.
        match unsafe { sendmsg(self.0, &message, MSG_NOSIGNAL) } {
            count @ 1.. => Sent::Data(count as usize),
            _ if get_errno() == EAGAIN => Sent::Blocked,
            _ => Sent::Failed { had_ended: get_errno() == EPIPE },
        }
    }

    pub fn shut_down(self) {
        const SHUT_WR: i32 = 1;
        shutdown(self.0, SHUT_WR);
    }

    pub fn set_reset_on_close(self, is_reset: bool) {
        const SO_LINGER: i32 = 13;
        // SAFETY: the value has the stated length.
        unsafe { setsockopt(self.0, SOL_SOCKET, SO_LINGER, &[i32::from(is_reset), 0], 8) };
    }

    /// Limits the time for which the kernel repeats a SYN or data. Zero restores its default.
    pub fn set_timeout(self, timeout: Duration) {
        // SAFETY: the value is longer than the stated length.
        unsafe { setsockopt(self.0, IPPROTO_TCP, TCP_USER_TIMEOUT, &[timeout.as_millis() as i32, 0], 4) };
    }

    /// Lets the kernel delay its acknowledgments for up to 200 ms, or sends a delayed one now.
    pub fn set_delayed_ack(self, is_delayed: bool) {
        const TCP_QUICKACK: i32 = 12;
        // SAFETY: the value is longer than the stated length.
        unsafe { setsockopt(self.0, IPPROTO_TCP, TCP_QUICKACK, &[i32::from(!is_delayed), 0], 4) };
    }

    /// Makes room for `size` more bytes. Without `CAP_NET_ADMIN` it does nothing, because the limit could shrink the buffer.
    pub fn grow_send_buffer(self, size: usize) {
        const SO_SNDBUF: i32 = 7;
        const SO_SNDBUFFORCE: i32 = 32;
        // The kernel doubles the value, which covers its own overhead.
        let size = self.get_option(SOL_SOCKET, SO_SNDBUF).saturating_add(size.try_into().unwrap_or(0));
        // SAFETY: the value is longer than the stated length.
        unsafe { setsockopt(self.0, SOL_SOCKET, SO_SNDBUFFORCE, &[size, 0], 4) };
    }

    /// Resets the connection now, even if other descriptors refer to it.
    pub fn reset(self) {
        const AF_UNSPEC: u16 = 0;
        // SAFETY: the address has the stated length.
        unsafe { connect(self.0, &[AF_UNSPEC; 8], 16) };
    }

    /// Reports and clears the socket's error.
    pub fn take_error(self) -> bool {
        const SO_ERROR: i32 = 4;
        self.get_option(SOL_SOCKET, SO_ERROR) != 0
    }

    /// Reports whether the connection no longer exists. Its queues may still report a size.
    pub fn is_closed(self) -> bool {
        const TCP_INFO: i32 = 11;
        const TCP_CLOSE: u8 = 7;
        matches!(self.get_option(IPPROTO_TCP, TCP_INFO).to_ne_bytes(), [TCP_CLOSE, ..])
    }

    /// Reports whether a FIN or a reset has arrived.
    pub fn has_peer_closed(self) -> bool {
        const POLLRDHUP: i16 = 0x2000;
        // SAFETY: there is one request.
        unsafe { poll(&mut PollRequest { descriptor: self.0, wanted: POLLRDHUP, returned: 0 }, 1, 0) > 0 }
    }

    /// Changes the socket's subscription in an epoll instance of libevent, which identifies it by its descriptor. Returns false,
    /// and changes nothing, if `poller` is anything else than an epoll instance that has the socket.
    pub fn watch_only_data(self, poller: i32) -> bool {
        const EPOLL_CTL_MOD: i32 = 3;
        const EPOLLIN: u32 = 1;
        const EPOLLET: u32 = 1 << 31;
        epoll_ctl(poller, EPOLL_CTL_MOD, self.0, &Subscription { events: EPOLLIN | EPOLLET, data: self.0 as u64 }) == 0
    }

    pub fn measure(self, queue: Queue) -> usize {
        let mut size = 0_i32;
        // SAFETY: each of these requests writes one int.
        unsafe { ioctl(self.0, queue as u64, &raw mut size) };
        size.try_into().unwrap_or(0)
    }

    pub fn get_peer_address(self) -> Option<SocketAddr> {
        self.get_address(getpeername)
    }

    pub fn get_local_address(self) -> Option<SocketAddr> {
        self.get_address(getsockname)
    }

    fn get_address(self, get: unsafe extern "C" fn(i32, &mut [u8; 28], &mut u32) -> i32) -> Option<SocketAddr> {
        const AF_INET: u8 = 2;
        const AF_INET6: u8 = 10;
        let mut address = [0; 28];
        // SAFETY: the address has the stated length. A failure leaves it empty.
        unsafe { get(self.0, &mut address, &mut 28) };
        match address {
            [AF_INET, 0, high, low, a, b, c, d, ..] => Some(([a, b, c, d], u16::from_be_bytes([high, low])).into()),
            [AF_INET6, 0, high, low, _, _, _, _, ip @ .., _, _, _, _] => Some((ip, u16::from_be_bytes([high, low])).into()),
            _ => None,
        }
    }

    pub fn duplicate(self) -> Option<OwnedDescriptor> {
        const F_DUPFD_CLOEXEC: i32 = 1030;
        // SAFETY: the command takes one int.
        let copy = unsafe { fcntl(self.0, F_DUPFD_CLOEXEC, 0) };
        (copy >= 0).then(|| OwnedDescriptor(Descriptor(copy)))
    }

    /// Returns the first four bytes of an option.
    fn get_option(self, level: i32, name: i32) -> i32 {
        let mut value = 0;
        // SAFETY: the value has the stated length.
        unsafe { getsockopt(self.0, level, name, &mut value, &mut 4) };
        value
    }
}

/// A descriptor that keeps its socket open.
pub struct OwnedDescriptor(Descriptor);

impl OwnedDescriptor {
    pub fn borrow(&self) -> Descriptor {
        self.0
    }
}

impl Drop for OwnedDescriptor {
    fn drop(&mut self) {
        close(self.0.0);
    }
}
