//! The binary `covey`: parses the command line, runs the command, and exits with a meaningful code.

/// The system's allocator is slower: with many small writes, a node spent a tenth of its time in it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// RocksDB takes its memory from the system's allocator. That keeps an arena for every few threads and gives little of it back,
/// so that a node that writes would grow to twice what it uses; with two arenas it does not.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn bound_arenas() {
    const ARENAS: libc::c_int = 2;
    // Larger allocations are returned to the system at once: the blocks of memtables, which have 512 KiB or more. Smaller ones, such as
    // most batches of writes, are used again without a fault for every page. Setting the limit also keeps it from growing.
    const RETURNED_FROM: libc::c_int = 448 << 10;
    // So much may stay free at the end of an arena, for the next batches.
    const KEPT: libc::c_int = 4 << 20;
    #[allow(unsafe_code, reason = "the standard library has no such setting")]
    // SAFETY: these settings take any positive number, and no other thread runs yet.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, ARENAS);
        libc::mallopt(libc::M_MMAP_THRESHOLD, RETURNED_FROM);
        libc::mallopt(libc::M_TRIM_THRESHOLD, KEPT);
    }
}

#[cfg(feature = "planted-bugs")]
mod planted;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    bound_arenas();
    // Fail points are there in tests only; elsewhere this does nothing.
    let _armed = fail::FailScenario::setup();
    #[cfg(feature = "planted-bugs")]
    if let Err(error) = planted::from_environment() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    #[cfg(feature = "kafka")]
    covey_kafka::register();
    #[cfg(feature = "lake")]
    covey_lake::register();
    #[cfg(feature = "neural")]
    covey_neural::register();
    #[cfg(feature = "sql")]
    covey_sql::register();
    covey::main()
}
