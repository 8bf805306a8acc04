//! The part of Envoy 1.40's ABI for dynamic modules, and of the C library, that the module uses.

pub mod envoy;
pub mod file;
mod hooks;
pub mod http;
pub mod runtime;
pub mod tcp;

use alloc::vec::Vec;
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

/// Declares callbacks by their names without the common prefix.
macro_rules! callbacks {
    ($($safety:ident fn $name:ident $parameters:tt $(-> $result:ty)?;)*) => {
        unsafe extern "C" {
            $(#[link_name = concat!("envoy_dynamic_module_callback_", stringify!($name))] $safety fn $name $parameters $(-> $result)?;)*
        }
    };
}
use callbacks;

/// Runs a callback that returns bytes, and copies them.
fn copy_result(callback: impl FnOnce(&mut Span) -> bool) -> Option<Vec<u8>> {
    let mut value = Span::EMPTY;
    callback(&mut value).then(|| value.get().to_vec())
}
