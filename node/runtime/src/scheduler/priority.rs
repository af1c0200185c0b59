//! How the operating system schedules a node's threads. A new thread inherits the settings of the one that starts it.
//!
//! These are optimizations, so a thread keeps its settings if they cannot be changed.

/// Lets this thread preempt bulk work as soon as it wakes. Its share of the CPU time stays the same.
pub fn prefer_low_latency() {
    #[cfg(target_os = "linux")]
    if let Err(error) = linux::set_time_slice(linux::SHORTEST_SLICE_NANOS) {
        tracing::debug!(%error, "failed to shorten the time slice of a thread");
    }
}

/// Gives this thread the priority of bulk work.
pub fn lower_priority() {
    #[cfg(target_os = "linux")]
    if let Err(error) = linux::raise_niceness().and_then(|()| linux::set_time_slice(linux::DEFAULT_SLICE)) {
        tracing::debug!(%error, "failed to lower the priority of a thread");
    }
}

#[cfg(target_os = "linux")]
pub(super) mod linux {
    use std::io;

    use rustix::process::{getpid, getpriority_process, setpriority_process};

    /// The nice value of bulk work, relative to that of the process.
    pub(in crate::scheduler) const NICENESS: i32 = 10;
    pub(super) const SHORTEST_SLICE_NANOS: u64 = 100_000;
    pub(super) const DEFAULT_SLICE: u64 = 0;
    /// The size of the first version of `sched_attr`, which is the one in `libc`.
    const ATTRIBUTES_BYTES: u32 = 48;
    const _: () = assert!(size_of::<libc::sched_attr>() >= ATTRIBUTES_BYTES as usize);

    pub(super) fn raise_niceness() -> io::Result<()> {
        // The process ID names the main thread, and no ID names this one.
        let normal = getpriority_process(Some(getpid()))?;
        Ok(setpriority_process(None, normal + NICENESS)?)
    }

    /// Linux before 6.12 ignores the slice.
    #[allow(unsafe_code, reason = "neither `rustix` nor `libc` wraps this call")]
    pub(super) fn set_time_slice(nanos: u64) -> io::Result<()> {
        let mut attributes = attributes()?;
        // The field has another meaning in a policy that an operator has chosen.
        if attributes.sched_policy != libc::SCHED_OTHER.cast_unsigned() {
            return Ok(());
        }
        attributes.sched_runtime = nanos;
        // SAFETY: the kernel only reads the attributes, whose size it has set itself.
        check(unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) })
    }

    #[allow(unsafe_code, reason = "neither `rustix` nor `libc` wraps this call")]
    fn attributes() -> io::Result<libc::sched_attr> {
        // SAFETY: all fields are integers.
        let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
        let pointer = &raw mut attributes;
        // SAFETY: the kernel writes at most the given number of bytes.
        check(unsafe { libc::syscall(libc::SYS_sched_getattr, 0, pointer, ATTRIBUTES_BYTES, 0) })?;
        Ok(attributes)
    }

    fn check(result: libc::c_long) -> io::Result<()> {
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    #[cfg(test)]
    mod tests {
        use super::super::{lower_priority, prefer_low_latency};
        use super::*;

        #[test]
        fn bulk_work_does_not_inherit_the_short_slice() {
            let slice = || attributes().unwrap().sched_runtime;
            let slices = std::thread::spawn(move || {
                let default = slice();
                prefer_low_latency();
                let short = slice();
                lower_priority();
                [default, short, slice()]
            });
            let [default, short, of_bulk] = slices.join().unwrap();
            // A kernel without custom slices reports none.
            let expected = if default == 0 { 0 } else { SHORTEST_SLICE_NANOS };
            assert_eq!((short, of_bulk), (expected, default));
        }
    }
}
