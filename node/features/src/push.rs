//! The push gateway: sends rows to the groups that own their entities.
//!
//! Every write enters as a [`Push`], whose variant names its origin, and takes the same two steps:
//!
//! 1. [`prepare`] finds the views, checks the columns and the quotas, and cuts each view's rows into *parts*. It writes nothing.
//! 2. [`commit`] proposes each part to its group as one command, and adds up the responses.
//!
//! For example, a client pushes 2,500 payments to a view with two groups. 1,400 belong to group 1 and become parts 0 and 1, and the rest
//! become part 2. The groups are written concurrently, and the parts of one group in order. Each group caches its response under the
//! push's ID and the part's number. If group 2 is down, the client retries: group 1 repeats its responses, and only part 2 is stored.
//!
//! Invariants: a request that is rejected as a whole changes nothing, and an error after a partial write reports how many rows
//! were written. Retries with the same id are idempotent. The response counts every row exactly once per view: as accepted,
//! rejected, already present, skipped or suppressed.

mod batches;
mod columns;
mod commands;
mod commit;
mod completion;
mod deferral;
mod fanout;
mod fragments;
mod id;
mod limit;
mod mapping;
mod origin;
mod packing;
mod partial;
mod prepare;
mod routing;
mod rules;
mod sequence;
mod summary;
mod suppression;
mod trace;
mod validation;
mod view_write;
pub(crate) mod warnings;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use futures::future::BoxFuture;

pub use batches::push_all;
pub use columns::{NamedColumns, cell_errors, timed_rows, with_created_times};
pub use commit::commit;
pub use completion::run_to_completion;
pub use deferral::Conclusion;
pub use fanout::skipped_rows;
pub use fragments::merges_partitions;
pub use id::PushId;
pub use mapping::{CREATED_TIME, EVENT_TIME};
pub use origin::{
    ClientPush, Conversion, Copies, Push, RecordedEvents, Redelivery, ReplayedLetters, SourceBatch,
    SourceRows, WriteMode,
};
pub use prepare::{Prepared, prepare, reserve};
pub use routing::entity_key;
pub use summary::{PushSummary, ViewCounts};
pub use trace::SourceTrace;
pub use warnings::warning_code;

/// The maximum number of rows in a request.
pub const PUSH_ROWS_MAX: usize = 100_000;

/// Prepares and commits a client's request. When this returns, the rows are durable on a quorum of every group involved.
pub fn push<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    push: ClientPush,
) -> BoxFuture<'a, Result<PushSummary, Failure>> {
    Box::pin(async move {
        let bytes = prepare::fanned_out_bytes(ctx, &push.destination, &push.rows);
        caller.reserve(&ctx.memory.requests, prepare::PUSHING, bytes)?;
        deferral::write(ctx, caller, push).await
    })
}
