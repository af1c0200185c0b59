//! Replaces the system's source of randomness: on the thread of a simulation, random bytes come from the seed.
//!
//! Hash tables, election timers and jitter all use `getrandom`. This binary defines its own, which overrides the C library's at
//! link time. On other threads, it reads from the kernel.

use std::cell::RefCell;
use std::fs::File;
use std::io::Read as _;

use crate::rng::SimRng;

thread_local! {
    static SEEDED: RefCell<Option<SimRng>> = const { RefCell::new(None) };
}

/// Runs `work` on a new thread, whose randomness comes from the seed.
pub(crate) fn seeded<T: Send + 'static>(
    seed: u64,
    work: impl FnOnce() -> T + Send + 'static,
) -> std::thread::Result<T> {
    let thread = std::thread::Builder::new().name(format!("seed-{seed}"));
    let handle = thread.spawn(move || {
        SEEDED.with(|seeded| *seeded.borrow_mut() = Some(SimRng::new(seed, "entropy")));
        work()
    });
    handle
        .map_err(|error| Box::new(error) as Box<dyn std::any::Any + Send>)?
        .join()
}

/// Fills the buffer from the seed of this thread, or from the kernel.
fn fill(buffer: &mut [u8]) -> bool {
    let seeded = SEEDED.try_with(|seeded| {
        let mut seeded = seeded.try_borrow_mut().ok()?;
        seeded.as_mut().map(|rng| rng.fill(buffer))
    });
    match seeded {
        Ok(Some(())) => true,
        Ok(None) | Err(_) => File::open("/dev/urandom")
            .and_then(|mut source| source.read_exact(buffer))
            .is_ok(),
    }
}

/// Overrides the C library's `getrandom` for the whole process.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes, as for the C library's version.
// There is no safe way to replace a C library function.
#[allow(unsafe_code)]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees that the buffer has this length.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    if fill(bytes) { isize::try_from(length).unwrap_or(isize::MAX) } else { -1 }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher as _, RandomState};

    use super::*;

    #[test]
    fn hash_state_is_determined_by_the_seed() {
        let hash = |seed| seeded(seed, || RandomState::new().hash_one(1)).unwrap();
        assert_eq!(hash(3), hash(3));
        assert_ne!(hash(3), hash(4));
    }

    #[test]
    fn other_threads_use_kernel_randomness() {
        let mut one = [0; 16];
        let mut other = [0; 16];
        assert!(fill(&mut one) && fill(&mut other));
        assert_ne!(one, other);
    }
}
