//! System calls on files. The constants are the same on amd64 and arm64.

use core::ffi::{CStr, c_char};
use core::mem::MaybeUninit;

unsafe extern "C" {
    fn open(path: *const c_char, flags: i32, ...) -> i32;
    fn read(descriptor: i32, buffer: *mut u8, length: usize) -> isize;
    safe fn close(descriptor: i32) -> i32;
}

/// Passes up to 64 KiB from the start of a file, unless it is empty or cannot be read.
pub fn read_start(path: &CStr, visit: impl FnOnce(&[u8])) {
    const SIZE: usize = 64 << 10;
    const O_NONBLOCK: i32 = 0o4000;
    const O_CLOEXEC: i32 = 0o2_000_000;
    // SAFETY: the path ends with a zero, and these flags take no mode.
    let descriptor = unsafe { open(path.as_ptr(), O_NONBLOCK | O_CLOEXEC) };
    if descriptor < 0 {
        return;
    }
    let mut buffer = MaybeUninit::<[u8; SIZE]>::uninit();
    let start = buffer.as_mut_ptr().cast::<u8>();
    // SAFETY: the buffer has the stated length.
    let count = unsafe { read(descriptor, start, SIZE) };
    close(descriptor);
    if count > 0 {
        // SAFETY: the kernel has initialized this part of the buffer.
        visit(unsafe { core::slice::from_raw_parts(start, count as usize) });
    }
}
