//! Adapts the allocator to the node's memory budget.

use std::time::Duration;

use covey_runtime::context::Context;
use futures::future::BoxFuture;
use libc::{c_int, c_long};
// Links the library that defines the function below.
use mimalloc as _;

/// mimalloc keeps freed pages for a second. That can be 250 MiB while a training set is built, which a smaller budget cannot spare.
const RETAINING_BUDGET_MIN: u64 = 4 << 30;
/// A smaller budget keeps no freed pages.
const DELAYING_BUDGET_MIN: u64 = 1 << 30;
/// The delay between these two budgets. Consecutive requests still reuse their pages.
const SHORT_DELAY_MILLIS: c_long = 20;
/// How often the system's allocator returns its free pages.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);
/// `mi_option_purge_delay` in `mimalloc.h`.
const PURGE_DELAY: c_int = 15;

#[allow(unsafe_code, reason = "the `mimalloc` crate does not expose this option")]
// SAFETY: the signature is that of `mimalloc.h`, and the function only stores the value of a valid option.
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
}

/// Makes a node with a budget of few `bytes` return freed pages sooner, unless `MIMALLOC_PURGE_DELAY` is set.
pub(super) fn fit_to_budget(bytes: u64) {
    if bytes < DELAYING_BUDGET_MIN {
        mi_option_set_default(PURGE_DELAY, 0);
    } else if bytes < RETAINING_BUDGET_MIN {
        mi_option_set_default(PURGE_DELAY, SHORT_DELAY_MILLIS);
    }
}

/// Returns the free pages between RocksDB's cached blocks to the system, because glibc returns only those at the end of an arena.
///
/// That locks each arena for a time that grows with its size, so a node with a large budget keeps them.
pub(super) fn run_trimmer(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("free memory", TRIM_INTERVAL).delayed();
    task.run(ctx, |ctx| {
        Box::pin(async {
            if ctx.config.memory.0 < RETAINING_BUDGET_MIN {
                ctx.compute.run(trim).await;
            }
            Ok(())
        })
    })
}

fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code, reason = "the standard library has no such function")]
    // SAFETY: it takes the allocator's locks, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}
