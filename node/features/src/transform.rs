//! Computes the transformations of a service from the vectors that were read. Online reads and training sets both use this.

use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::service_plan::{ComputedFeature, ServicePlan};
use covey_state::{Timestamp, Value};

use super::group::READING;
use super::lookup::{ReadTimes, Vectors, status_of};

/// Up to this many operations run inline, because a thread handoff would take longer.
const INLINE_OPERATIONS_MAX: u64 = 10_000;
/// The number of string or vector bytes that cost as much as one numeric operation.
const OPERATION_BYTES: u64 = 16;
/// The number of rows between deadline checks.
const ROWS_PER_DEADLINE_CHECK: usize = 64;

/// Appends the computed features to the vectors.
pub(super) async fn apply(
    ctx: &Context,
    caller: &Caller,
    plan: &Arc<ServicePlan>,
    read_times: &ReadTimes,
    rows: usize,
    mut vectors: Vectors,
) -> Result<Vectors, Failure> {
    if plan.computed.is_empty() {
        return Ok(vectors);
    }
    let size: usize = plan.computed.iter().map(|computed| computed.formula.size).sum();
    let bytes = memory::string_bytes(vectors.columns.iter().flatten());
    let operations = size as u64 * (rows as u64 + bytes / OPERATION_BYTES);
    let now: Vec<Timestamp> = (0..rows).map(|row| read_times.at(row)).collect();
    let plan = Arc::clone(plan);
    let caller = caller.clone();
    let budget = ctx.memory.requests.clone();
    let work = move || {
        for computed in &plan.computed {
            let column = compute_column(computed, &vectors.columns, &now, &caller)?;
            match memory::estimate_strings(&column) {
                0 => {}
                bytes => caller.reserve(&budget, READING, bytes)?,
            }
            vectors.statuses.push(column.iter().map(status_of).collect());
            vectors.columns.push(column);
        }
        Ok(vectors)
    };
    if operations > INLINE_OPERATIONS_MAX {
        ctx.compute.run_now(work).await
    } else {
        work()
    }
}

fn compute_column(
    computed: &ComputedFeature,
    columns: &[Vec<Value>],
    now: &[Timestamp],
    caller: &Caller,
) -> Result<Vec<Value>, Failure> {
    let positions = computed.positions.iter();
    let inputs: Vec<&[Value]> = positions.map(|position| columns[*position].as_slice()).collect();
    let mut values = Vec::with_capacity(now.len());
    for (row, now) in now.iter().enumerate() {
        if row % ROWS_PER_DEADLINE_CHECK == 0 && caller.remaining().is_zero() {
            let what = "computing transformations".to_owned();
            return Err(Failure::DeadlineExceeded { what });
        }
        values.push(computed.formula.compute(&inputs, row, *now));
    }
    Ok(values)
}
