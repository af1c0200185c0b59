//! What a file may cost: a second of computing and 64 MiB, counted by the allocator.
//!
//! Both are counted for the thread alone, so that tests beside it and a busy machine change nothing.

#![allow(
    unsafe_code,
    reason = "an allocator is unsafe by its trait; this one hands every call to the system's"
)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use covey_formats::{ImportError, ImportedModel};

/// The longest time.
const TIME_MAX: Duration = Duration::from_secs(1);
/// The most memory.
const BYTES_MAX: usize = 64 << 20;
/// The longest refusal, in characters.
const WORDS_MAX: usize = 400;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static MOST: Cell<isize> = const { Cell::new(0) };
}

/// Counts what the thread holds. A list that grows counts twice while it is copied.
struct Counting;

#[global_allocator]
static COUNTING: Counting = Counting;

fn count(bytes: isize) {
    let held = HELD.get() + bytes;
    HELD.set(held);
    MOST.set(MOST.get().max(held));
}

// SAFETY: memory comes from the system's allocator, unchanged, and counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller keeps the contract of `alloc_zeroed`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the memory came from the system's allocator with this layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

/// How long this thread has computed, whatever else the machine does; since the start where the system does not tell.
fn computed(start: Instant) -> Duration {
    let times = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = times.split(' ').next().and_then(|time| time.parse().ok());
    nanoseconds.map_or_else(|| start.elapsed(), Duration::from_nanos)
}

/// What the work gives.
///
/// # Errors
/// What it took, if that is too much.
pub(crate) fn within<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    let start = Instant::now();
    let before = computed(start);
    let held = HELD.get();
    MOST.set(held);
    let result = work();
    let bytes = usize::try_from(MOST.get() - held).unwrap_or(0);
    // Reading the time takes longer than reading a small file, so it is only asked again if it matters.
    if start.elapsed() > TIME_MAX {
        let time = computed(start).saturating_sub(before);
        if time > TIME_MAX {
            return Err(format!("it took {time:?}"));
        }
    }
    if bytes > BYTES_MAX {
        return Err(format!("it took {} MiB", bytes >> 20));
    }
    Ok(result)
}

/// Reads a file within the limits.
///
/// # Errors
/// What it took, if that is too much, or the refusal, if it is not in few words.
pub(crate) fn read(file: &[u8]) -> Result<covey_formats::Result<ImportedModel>, String> {
    let read = within(|| ImportedModel::read(file))?;
    match &read {
        Err(error) if error.to_string().chars().count() > WORDS_MAX => {
            Err(format!("it is refused in many words: {error}"))
        }
        Err(error @ ImportError::Rows(_)) => Err(format!("the refusal speaks of rows: {error}")),
        _ => Ok(read),
    }
}

/// The words in which a file is refused.
///
/// # Panics
/// If it is read, or not refused within the limits.
pub(crate) fn refusal(file: impl AsRef<[u8]>) -> String {
    match read(file.as_ref()) {
        Ok(Err(error)) => error.to_string(),
        Ok(Ok(model)) => panic!("it is read as a model of {}", model.format),
        Err(reason) => panic!("{reason}"),
    }
}
