//! The budget per file: one second of CPU time and 64 MiB, as counted by the allocator.
//!
//! Both are measured per thread. A busy host still inflates a virtual CPU's time, so the fastest of several runs counts.

#![allow(
    unsafe_code,
    reason = "GlobalAlloc is an unsafe trait; every call is forwarded to the system allocator"
)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use covey_formats::{ImportError, ImportedModel};

/// Maximum CPU time.
const TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum runs of work that exceeds the time.
const RUNS_MAX: usize = 5;
/// Maximum memory.
const BYTES_MAX: usize = 64 << 20;
/// Maximum error message length, in characters.
const MESSAGE_CHARS_MAX: usize = 400;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static MOST: Cell<isize> = const { Cell::new(0) };
}

/// Counts the thread's live bytes. A growing vector counts twice while it is copied.
struct CountingAllocator;

#[global_allocator]
static COUNTING: CountingAllocator = CountingAllocator;

fn count(bytes: isize) {
    let allocated = HELD.get() + bytes;
    HELD.set(allocated);
    MOST.set(MOST.get().max(allocated));
}

// SAFETY: memory comes from the system's allocator, unchanged, and counting allocates nothing.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `alloc_zeroed`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the memory came from the system's allocator with this layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

/// This thread's CPU time, or the wall time since `start` if the OS does not report it.
fn cpu_time(start: Instant) -> Duration {
    let times = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = times.split(' ').next().and_then(|time| time.parse().ok());
    nanoseconds.map_or_else(|| start.elapsed(), Duration::from_nanos)
}

/// Runs `work` within the budget.
///
/// # Errors
/// Describes the usage if it exceeds the budget.
pub(crate) fn within<T>(work: impl Fn() -> T) -> Result<T, String> {
    let mut times = Vec::new();
    while times.len() < RUNS_MAX {
        let (result, time, bytes) = measure(&work);
        if bytes > BYTES_MAX {
            return Err(format!("it took {} MiB", bytes >> 20));
        }
        if time <= TIME_MAX {
            return Ok(result);
        }
        times.push(time);
    }
    Err(format!("it took {times:?}"))
}

/// Returns the result, an upper bound of the CPU time, and the peak memory.
fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration, usize) {
    let start = Instant::now();
    let before = cpu_time(start);
    let allocated = HELD.get();
    MOST.set(allocated);
    let result = work();
    let bytes = usize::try_from(MOST.get() - allocated).unwrap_or(0);
    // Reading the time takes longer than reading a small file, so it is only read again if it matters.
    let time = match start.elapsed() {
        elapsed if elapsed <= TIME_MAX => elapsed,
        _ => cpu_time(start).saturating_sub(before),
    };
    (result, time, bytes)
}

/// Reads a file within the limits.
///
/// # Errors
/// If the budget is exceeded or the error message is too long.
pub(crate) fn read(file: &[u8]) -> Result<covey_formats::Result<ImportedModel>, String> {
    let read = within(|| ImportedModel::read(file))?;
    match &read {
        Err(error) if error.to_string().chars().count() > MESSAGE_CHARS_MAX => {
            Err(format!("the error message is too long: {error}"))
        }
        Err(error @ ImportError::Rows(_)) => Err(format!("import failed with a row error: {error}")),
        _ => Ok(read),
    }
}

/// Returns the error message for an invalid file.
///
/// # Panics
/// If the file is accepted or exceeds the budget.
pub(crate) fn import_error(file: impl AsRef<[u8]>) -> String {
    match read(file.as_ref()) {
        Ok(Err(error)) => error.to_string(),
        Ok(Ok(model)) => panic!("the file was accepted as a {} model", model.format),
        Err(reason) => panic!("{reason}"),
    }
}

/// Asserts that a file is rejected with a message that contains all `parts`.
pub(crate) fn assert_rejected(file: &[u8], parts: &[&str]) {
    let error = import_error(file);
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}
