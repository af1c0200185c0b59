//! The working memory of a run of parts, and the sizes that follow from it. None of them affects the result.

use std::sync::atomic::{AtomicU64, Ordering};

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use covey_state::jobs::dataset::DatasetPart;

use super::inputs::Build;
use super::layout::PARTITION_ROWS;
use super::with_step_deadline;

/// The purpose of the reserved memory, for error messages.
pub(super) const BUILDING: Purpose = Purpose {
    what: "building this training set",
    hint: "build it from fewer examples at a time, or with fewer features",
};

/// The copies of a value that exist at the same time: before and after it is reordered.
pub(super) const COPIES: u64 = 2;
/// The memory per row for sorting and grouping.
pub(super) const INDEX_BYTES: u64 = 48;
/// The assumed size of a value that has not been measured.
pub(super) const VALUE_BYTES: u64 = 16;
/// The most parts in a run.
pub(super) const RUN_PARTS_MAX: u64 = 64;

/// A run reserves at most this fraction of a caller's memory limit in advance, so that two runs and their reads fit.
const MEMORY_SHARES: u64 = 3;
/// A buffer takes this fraction of a caller's memory limit. A run has about six at a time, including their copies.
const BUFFER_SHARES: u64 = 20;
const BUFFER_BYTES_MAX: u64 = 32 << 20;
/// The largest slice. A small one is reordered within the CPU cache.
const SLICE_ROWS_MAX: u64 = 1 << 17;
/// A run is short enough that a buffer has this many rows for each slice, on average. Smaller batches are mostly overhead.
const BATCH_ROWS_MIN: u64 = 64;
/// The approximate number of columns besides the features: keys, time and label.
const OTHER_COLUMNS: usize = 4;

/// The memory of a run: reserved in advance by an estimate, and increased if its values need more.
pub(super) struct BuildMemory {
    lease: Lease,
    used: AtomicU64,
}

impl BuildMemory {
    /// Waits for the memory of a run. This is the first step, because a request that waits for memory must not hold any.
    pub(super) async fn reserve(build: Build<'_>, parts: &[DatasetPart]) -> Result<Self, Failure> {
        let budget = &build.ctx.memory.requests;
        let step = with_step_deadline(build.caller);
        let assumed = (build.inputs.plan.names.len() + OTHER_COLUMNS) as u64 * VALUE_BYTES;
        let estimate = |part: &DatasetPart| {
            let row_memory = COPIES * part.row_bytes.unwrap_or(assumed) + INDEX_BYTES;
            part.rows.saturating_mul(row_memory)
        };
        let bytes = parts.iter().map(estimate).fold(0, u64::saturating_add);
        let bytes = bytes.min(budget.caller_limit() / MEMORY_SHARES);
        let lease = budget
            .reserve_or_wait(step.holder(), BUILDING, bytes, step.deadline)
            .await?;
        Ok(Self {
            lease,
            used: AtomicU64::new(0),
        })
    }

    /// Accounts for more bytes.
    pub(super) fn charge(&self, bytes: u64) -> Result<(), Failure> {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match used.checked_sub(self.lease.bytes()) {
            Some(missing @ 1..) => self.lease.grow(BUILDING, missing),
            _ => Ok(()),
        }
    }

    /// Returns charged bytes for reuse.
    pub(super) fn release(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The size of the values that one step reorders at a time.
pub(super) fn buffer_bytes(ctx: &Context) -> u64 {
    fail::fail_point!("build::small_buffers", |_| 1 << 10);
    (ctx.memory.requests.caller_limit() / BUFFER_SHARES).min(BUFFER_BYTES_MAX)
}

/// One more writer for large parts, if there is memory to spare. It keeps the CPUs busy while another writer stores a chunk or has no
/// part left.
pub(super) fn extra_writers(ctx: &Context, parts: &[DatasetPart]) -> usize {
    let has_memory = ctx.memory.requests.caller_limit() / BUFFER_SHARES >= 2 * BUFFER_BYTES_MAX;
    usize::from(has_memory && parts.first().is_some_and(|part| part.rows > SLICE_ROWS_MAX))
}

/// The number of examples in a slice, which are in memory together with their features.
pub(super) fn slice_rows(ctx: &Context, part: &DatasetPart) -> usize {
    let rows = match part.row_bytes {
        Some(bytes) => buffer_bytes(ctx) / bytes.max(1),
        None => part.rows.min(PARTITION_ROWS),
    };
    rows.clamp(1, SLICE_ROWS_MAX) as usize
}

/// The most parts of this set that a node with this one's memory should join together; at least 1.
pub fn run_parts_max(ctx: &Context, parts: &[DatasetPart]) -> u64 {
    parts.first().map_or(1, |part| {
        let rows = (slice_rows(ctx, part) as u64).pow(2) / BATCH_ROWS_MIN;
        (rows / part.rows.max(1)).clamp(1, RUN_PARTS_MAX)
    })
}
