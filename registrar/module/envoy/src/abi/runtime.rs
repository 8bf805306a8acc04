//! What the standard library would provide: memory, threads, time and random numbers.

use alloc::boxed::Box;
use core::alloc::{GlobalAlloc, Layout};
use core::cell::UnsafeCell;
use core::ffi::c_void;
use core::marker::PhantomData;
use core::sync::atomic::{AtomicU32, Ordering};
use core::time::Duration;

/// Room for a `pthread_mutex_t` or a `sem_t` on either architecture.
type Opaque = UnsafeCell<[u64; 8]>;

unsafe extern "C" {
    safe fn abort() -> !;
    safe fn __errno_location() -> &'static i32;
    safe fn aligned_alloc(alignment: usize, size: usize) -> *mut u8;
    fn free(memory: *mut u8);
    fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize;
    safe fn clock_gettime(clock: i32, time: &mut [i64; 2]) -> i32;
    safe fn nanosleep(time: &[i64; 2], rest: Option<&mut [i64; 2]>) -> i32;
    safe fn pthread_create(thread: &mut usize, attributes: Option<&Opaque>, run: extern "C" fn(usize) -> usize, argument: usize) -> i32;
    safe fn pthread_key_create(key: &mut u32, destroy: Option<extern "C" fn(*mut c_void)>) -> i32;
    safe fn pthread_getspecific(key: u32) -> *mut c_void;
    fn pthread_setspecific(key: u32, value: *mut c_void) -> i32;
    fn pthread_mutex_lock(mutex: &Opaque) -> i32;
    fn pthread_mutex_unlock(mutex: &Opaque) -> i32;
    fn sem_init(semaphore: &Opaque, is_shared: i32, value: u32) -> i32;
    fn sem_post(semaphore: &Opaque) -> i32;
    fn sem_wait(semaphore: &Opaque) -> i32;
}

#[cfg(not(test))]
#[panic_handler]
fn handle_panic(_: &core::panic::PanicInfo) -> ! {
    abort()
}

struct Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

// SAFETY: the C library meets the same contract.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        aligned_alloc(layout.align(), layout.pad_to_align().size())
    }

    unsafe fn dealloc(&self, memory: *mut u8, _: Layout) {
        // SAFETY: the memory comes from alloc.
        unsafe { free(memory) }
    }
}

pub(super) fn get_errno() -> i32 {
    // SAFETY: the reference is to this thread's errno, which the C library changes.
    unsafe { core::ptr::read_volatile(__errno_location()) }
}

pub fn generate_random<const N: usize>() -> Option<[u8; N]> {
    let mut out = [0; N];
    // SAFETY: the buffer has the stated length.
    (unsafe { getrandom(out.as_mut_ptr(), N, 0) } == N as isize).then_some(out)
}

/// Returns the time of the monotonic clock.
pub fn read_clock() -> Duration {
    let mut time = [0; 2];
    clock_gettime(1, &mut time);
    let [seconds, nanoseconds] = time;
    Duration::from_secs(seconds as u64).saturating_add(Duration::from_nanos(nanoseconds as u64))
}

pub fn sleep(time: Duration) {
    nanosleep(&[time.as_secs() as i64, time.subsec_nanos().into()], None);
}

pub fn spawn_thread(run: extern "C" fn(usize) -> usize) -> bool {
    pthread_create(&mut 0, None, run, 0) == 0
}

/// A value that threads share, with a signal for one of them.
pub struct Monitor<T> {
    mutex: Opaque,
    semaphore: Opaque,
    value: UnsafeCell<T>,
}

// SAFETY: the mutex guards the value.
unsafe impl<T: Send> Sync for Monitor<T> {}

impl<T> Monitor<T> {
    pub const fn new(value: T) -> Self {
        // Zeros are PTHREAD_MUTEX_INITIALIZER.
        Monitor { mutex: UnsafeCell::new([0; 8]), semaphore: UnsafeCell::new([0; 8]), value: UnsafeCell::new(value) }
    }

    /// Must be called once, before other threads use the monitor.
    pub fn initialize(&'static self) -> bool {
        // SAFETY: the semaphore never moves.
        unsafe { sem_init(&self.semaphore, 0, 0) == 0 }
    }

    pub fn lock<R>(&'static self, work: impl FnOnce(&mut T) -> R) -> R {
        // SAFETY: the mutex never moves, is not recursive, and is held while the reference exists.
        unsafe {
            pthread_mutex_lock(&self.mutex);
            let result = work(&mut *self.value.get());
            pthread_mutex_unlock(&self.mutex);
            result
        }
    }

    pub fn signal(&'static self) {
        // SAFETY: the semaphore is initialized.
        unsafe { sem_post(&self.semaphore) };
    }

    /// Waits for a signal. It can return early.
    pub fn wait(&'static self) {
        // SAFETY: the semaphore is initialized.
        unsafe { sem_wait(&self.semaphore) };
    }
}

/// A value for each thread. It is never freed, because Envoy's threads run until it exits.
pub struct ThreadLocal<T> {
    key: AtomicU32,
    value: PhantomData<fn() -> T>,
}

impl<T: Default> ThreadLocal<T> {
    pub const fn new() -> Self {
        ThreadLocal { key: AtomicU32::new(u32::MAX), value: PhantomData }
    }

    /// Must be called once, before `with`.
    pub fn initialize(&self) -> bool {
        let mut key = u32::MAX;
        let is_created = pthread_key_create(&mut key, None) == 0;
        self.key.store(key, Ordering::Release);
        is_created
    }

    pub fn with<R>(&self, work: impl FnOnce(&T) -> R) -> R {
        let key = self.key.load(Ordering::Acquire);
        let mut value = pthread_getspecific(key).cast::<T>();
        if value.is_null() {
            value = Box::into_raw(Box::default());
            // SAFETY: only this type uses the key.
            unsafe { pthread_setspecific(key, value.cast()) };
        }
        // SAFETY: the value belongs to this thread, and is never freed.
        work(unsafe { &*value })
    }
}
