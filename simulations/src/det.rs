//! Deterministic randomness and time, by overriding the C library's functions at link level.
//!
//! All randomness and all clocks end in one of four symbols of the C library: the standard library's hash
//! seeds in `getrandom`, ring's keys in `syscall`, clocks in `clock_gettime`. The executable's own
//! definitions take precedence, so quinn, rustls, rand and tokio run unmodified. On threads that have called
//! [`enter`], these functions use the seed and the simulated clock; on other threads they call the originals.
//! **They are linked into simulations and their tests only**; nothing that users run depends on this crate.
//!
//! Not covered, because nothing in the workspace uses them: CPU instructions (`rdrand`), and AWS-LC, which
//! seeds its own generator.

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_long, c_uint, c_void};
use std::sync::atomic::{AtomicPtr, Ordering};
use std::time::Duration;

use libc::{clockid_t, size_t, ssize_t, timespec};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::random::Random;

/// The wall time at the start of a simulation, ns since 1970. It is 2023-11-14 22:13:20 UTC, so that many runs cross
/// midnight.
pub(crate) const EPOCH_NANOS: i64 = 1_700_000_000_000_000_000;
/// The initial value of the monotonic clock, large enough that subtractions do not underflow.
const MONOTONIC_START: Duration = Duration::from_secs(1_000_000);
/// The maximum length that `getentropy` accepts.
const GETENTROPY_BYTES_MAX: usize = 256;

thread_local! {
    /// The state of the generator, or `None` if this thread uses the system's randomness.
    static ENTROPY: Cell<Option<u64>> = const { Cell::new(None) };
    static CLOCK: Cell<Option<Clock>> = const { Cell::new(None) };
}

/// The simulated clock of a thread.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The simulated time at `origin`, or the current simulated time if there is no origin.
    pub at: Duration,
    /// Inside a node, an instant of its runtime, whose clock advances on its own.
    pub origin: Option<Instant>,
    /// The offset of the wall clock.
    pub skew_nanos: i64,
}

impl Clock {
    fn elapsed(self) -> Duration {
        match self.origin {
            // Outside a runtime, `Instant::now` would call `clock_gettime` and recurse into this function.
            Some(origin) if Handle::try_current().is_ok() => self.at + (Instant::now() - origin),
            _ => self.at,
        }
    }
}

/// Makes this thread's randomness and time deterministic until the guard is dropped. Tokio and hash maps keep seeds in
/// thread-local state, so use a new thread for each simulation.
pub fn enter(seed: u64) -> Entered {
    injected::lower_limits();

    ENTROPY.set(Some(Random::of_part(seed, "entropy").next()));
    set_clock(Duration::ZERO, None, 0);
    Entered(())
}

/// A guard that keeps this thread deterministic until it is dropped.
#[derive(Debug)]
pub struct Entered(());

impl Drop for Entered {
    fn drop(&mut self) {
        ENTROPY.set(None);
        CLOCK.set(None);
    }
}

/// Sets this thread's clock.
pub fn set_clock(at: Duration, origin: Option<Instant>, skew_nanos: i64) {
    CLOCK.set(Some(Clock { at, origin, skew_nanos }));
}

/// The simulated time, or zero on a thread without a simulated clock.
pub fn elapsed() -> Duration {
    CLOCK.get().map_or(Duration::ZERO, Clock::elapsed)
}

/// Returns true if libraries call this module's overrides. If the linker chose the C library's functions instead, seeds
/// would silently have no effect.
pub fn is_linked() -> bool {
    let _entered = enter(0);
    let mut expected = [0; 16];
    Random::new(Random::of_part(0, "entropy").next()).fill(&mut expected);
    let mut drawn = [0u8; 16];
    // SAFETY: the length passed is that of the buffer.
    let got = unsafe { libc::getrandom(drawn.as_mut_ptr().cast(), drawn.len(), 0) };
    got == 16 && drawn == expected && expected != [0; 16]
}

/// Fills a buffer from the seeded generator. Returns false if this thread has none.
///
/// # Safety
/// `buffer` must be writable for `length` bytes.
unsafe fn fill(buffer: *mut c_void, length: size_t) -> bool {
    let Ok(Some(state)) = ENTROPY.try_with(Cell::get) else { return false };
    if length == 0 {
        return true; // Libraries make this probe once per process; it must not advance the generator.
    }
    // SAFETY: the caller guarantees that the buffer is writable for `length` bytes.
    let buffer = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    let mut random = Random::new(state);
    random.fill(buffer);
    ENTROPY.set(Some(random.next()));
    true
}

/// Gets random bytes from the kernel.
///
/// # Safety
/// As for [`fill`].
unsafe fn system_random(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    let arguments = [buffer as usize, length, flags as usize, 0, 0, 0];
    // SAFETY: the arguments match this system call, and the caller guarantees that the buffer is valid.
    unsafe { system_call(libc::SYS_getrandom, arguments) as ssize_t }
}

/// `getrandom(2)`.
///
/// # Safety
/// `buffer` must be writable for `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe { if fill(buffer, length) { length as ssize_t } else { system_random(buffer, length, flags) } }
}

/// `getentropy(3)`.
///
/// # Safety
/// `buffer` must be writable for `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getentropy(buffer: *mut c_void, length: size_t) -> c_int {
    // SAFETY: the caller upholds this function's safety requirements.
    let filled =
        length <= GETENTROPY_BYTES_MAX && unsafe { getrandom(buffer, length, 0) } == length as ssize_t;
    if filled { 0 } else { -1 }
}

/// `syscall(2)`, through which ring gets its random bytes.
///
/// The C function is variadic. Both supported ABIs pass its integer arguments like those of a function with seven
/// parameters.
///
/// # Safety
/// As for the system call of that number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    // SAFETY: for `getrandom`, `a` and `b` are a buffer and its length. Other calls are forwarded unchanged.
    unsafe {
        if number == libc::SYS_getrandom && fill(a as *mut c_void, b) {
            return b as c_long;
        }
        system_call(number, [a, b, c, d, e, f])
    }
}

type SystemCall = unsafe extern "C" fn(c_long, usize, usize, usize, usize, usize, usize) -> c_long;

/// The C library's own `syscall`, which sets `errno`.
///
/// # Safety
/// As for the system call of that number.
unsafe fn system_call(number: c_long, [a, b, c, d, e, f]: [usize; 6]) -> c_long {
    static FOUND: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    let mut found = FOUND.load(Ordering::Relaxed);
    if found.is_null() {
        const NAME: &std::ffi::CStr = c"syscall";
        // SAFETY: the name is a C string.
        found = unsafe { libc::dlsym(libc::RTLD_NEXT, NAME.as_ptr().cast::<c_char>()) };
        assert!(!found.is_null(), "the C library has a `syscall`");
        FOUND.store(found, Ordering::Relaxed);
    }
    // SAFETY: the symbol is the C library's `syscall`, which is compatible with this signature (see `syscall` above).
    unsafe {
        let real = std::mem::transmute::<*mut c_void, SystemCall>(found);
        real(number, a, b, c, d, e, f)
    }
}

/// `clock_gettime(2)`.
///
/// # Safety
/// `time` must be writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let Some(shown) = simulated(clock) else {
        // SAFETY: the arguments match this system call, and the caller guarantees that the pointer is valid.
        return unsafe {
            system_call(libc::SYS_clock_gettime, [clock as usize, time as usize, 0, 0, 0, 0]) as c_int
        };
    };
    let parts = timespec { tv_sec: shown.as_secs() as i64, tv_nsec: i64::from(shown.subsec_nanos()) };
    // SAFETY: the caller guarantees that the pointer is writable.
    unsafe { time.write(parts) };
    0
}

/// The simulated value of a clock, or `None` if the system's clock applies.
fn simulated(clock: clockid_t) -> Option<Duration> {
    // The clock is removed while it is read, so that a nested call from tokio gets the system time instead of
    // recursing.
    let reading = CLOCK.try_with(Cell::take).ok()??;
    let elapsed = reading.elapsed();
    CLOCK.set(Some(reading));
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            let nanos = wall_nanos(elapsed, reading.skew_nanos);
            Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)))
        }
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_BOOTTIME => Some(MONOTONIC_START + elapsed),
        _ => None,
    }
}

/// Converts a simulated time to wall time, ns since 1970.
pub(crate) fn wall_nanos(elapsed: Duration, skew_nanos: i64) -> i64 {
    EPOCH_NANOS.saturating_add(elapsed.as_nanos() as i64).saturating_add(skew_nanos)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::hash::{BuildHasher, RandomState};
    use std::time::Duration;

    use super::{EPOCH_NANOS, enter, is_linked, set_clock};

    fn on_a_fresh_thread<T: Send>(seed: u64, work: impl FnOnce() -> T + Send) -> T {
        let work = || {
            let _entered = enter(seed);
            work()
        };
        std::thread::scope(|scope| scope.spawn(work).join().unwrap())
    }

    #[test]
    fn overrides_are_the_functions_that_libraries_call() {
        assert!(is_linked());
    }

    #[test]
    fn every_known_source_of_chance_follows_the_seed() {
        fn draw() -> (u64, u64, [u8; 32]) {
            let mut key = [0; 32];
            #[expect(deprecated, reason = "ring is the one crypto library; see deny.toml")]
            let ring = rustls::crypto::ring::default_provider();
            ring.secure_random.fill(&mut key).unwrap();
            (RandomState::new().hash_one(1), rand::random(), key)
        }
        let (one, same, other) =
            (on_a_fresh_thread(1, draw), on_a_fresh_thread(1, draw), on_a_fresh_thread(2, draw));
        assert_eq!(one, same);
        assert!(one.0 != other.0 && one.1 != other.1 && one.2 != other.2);
        assert_ne!(rand::random::<u64>(), rand::random::<u64>(), "other threads ask the system");
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "whoever reads these must get simulated time")]
    fn clocks_show_simulated_time_and_skew_only_moves_the_wall() {
        use std::time::{Instant, SystemTime};
        on_a_fresh_thread(1, || {
            let began = Instant::now();
            set_clock(Duration::from_secs(90), None, -1_000_000_000);
            assert_eq!(began.elapsed(), Duration::from_secs(90));
            let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
            assert_eq!(wall.as_nanos() as i64, EPOCH_NANOS + 89_000_000_000);
        });
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "whoever reads this must get simulated time")]
    fn inside_a_paused_runtime_time_goes_on_by_sleeping() {
        on_a_fresh_thread(1, || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap();
            runtime.block_on(async {
                set_clock(Duration::from_secs(5), Some(tokio::time::Instant::now()), 0);
                let began = std::time::Instant::now();
                tokio::time::sleep(Duration::from_secs(3600)).await;
                assert_eq!(began.elapsed(), Duration::from_secs(3600));
                assert_eq!(super::elapsed(), Duration::from_secs(3605));
            });
        });
    }

    #[test]
    fn hash_sets_of_one_seed_are_walked_in_one_order() {
        let walk = || HashSet::<u32>::from_iter(0..100).into_iter().collect::<Vec<_>>();
        assert_eq!(on_a_fresh_thread(3, walk), on_a_fresh_thread(3, walk));
        assert_ne!(on_a_fresh_thread(3, walk), on_a_fresh_thread(4, walk));
    }
}
