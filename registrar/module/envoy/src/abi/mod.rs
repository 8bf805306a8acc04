//! The part of Envoy 1.40's ABI for dynamic modules, and of the C library, that the module uses.

pub mod envoy;
mod hooks;
pub mod runtime;
pub mod tcp;

use core::marker::PhantomData;

/// Envoy's `envoy_buffer` and `module_buffer`, and the kernel's `iovec`.
#[repr(C)]
#[derive(Clone, Copy)]
struct Span<'a> {
    start: *const u8,
    length: usize,
    borrow: PhantomData<&'a [u8]>,
}

impl<'a> Span<'a> {
    const EMPTY: Span<'a> = Span { start: core::ptr::null(), length: 0, borrow: PhantomData };

    fn new(bytes: &'a [u8]) -> Span<'a> {
        Span { start: bytes.as_ptr(), length: bytes.len(), borrow: PhantomData }
    }

    fn get(self) -> &'a [u8] {
        if self.start.is_null() {
            return &[];
        }
        // SAFETY: a span comes from a slice, or from Envoy for the lifetime that its declaration states.
        unsafe { core::slice::from_raw_parts(self.start, self.length) }
    }
}
