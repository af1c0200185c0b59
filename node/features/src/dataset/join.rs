//! Reads the stored features of many examples, like online features but only up to the pinned log indexes.
//!
//! Each view's examples are grouped by entity, so that an entity's history is read once for all its timestamps. They are read in
//! chunks of bounded size, and the values are then put back into the order of the examples.

mod grouping;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow_select::concat::concat;
use arrow_select::nullif::nullif;
use arrow_select::take::take;
use covey_files::arrow_type;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::{DataType, GroupId, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};

use super::assembly::BuildMemory;
use super::examples::ExampleSchema;
use super::inputs::Build;
use super::with_step_deadline;
use crate::group::bulk::{BulkQuery, BulkReply, FeatureRead};
use crate::group::{Query, Reply, ViewRead};
use crate::lookup::{ReadTimes, Times};
use crate::{arrays, future, retention};
use grouping::Grouping;

/// The maximum number of values in one query.
const CHUNK_VALUES_MAX: usize = 1 << 17;
/// The number of views that are read concurrently, so that one is grouped while another is read.
const CONCURRENT_VIEWS: usize = 2;
/// The maximum number of concurrent queries for one view.
const CONCURRENT_CHUNKS_MAX: usize = 4;

/// One column for each stored feature of the service, in the order of the examples. The columns stay charged to `memory`.
pub(super) async fn stored_features(
    build: Build<'_>,
    (schema, examples): (&ExampleSchema, &RecordBatch),
    memory: &BuildMemory,
) -> Result<Vec<ArrayRef>, Failure> {
    let plan = &build.inputs.plan;
    let earliest = arrays::micros(examples.column(0)).iter().copied().min();
    let earliest = ReadTimes {
        times: Times::One(earliest.map_or(Timestamp::MAX, Timestamp::from_micros)),
        cutoff: build.inputs.pinned.cutoff,
    };
    retention::check(plan, &earliest, 0..1, build.ctx.clock.now())?;
    // The columns of each view, in the order of the plan.
    let mut columns: Vec<Vec<ArrayRef>> = vec![Vec::new(); plan.views.len()];
    for stage in 0..plan.stages() {
        let (mut positions, mut reads) = (Vec::new(), Vec::new());
        for (position, view) in plan.views.iter().enumerate() {
            if view.stage == stage && !view.sources.is_empty() {
                let keys = key_columns((&**plan, view), (schema, examples), &columns)?;
                positions.push(position);
                reads.push(read_view(build, view, (keys, examples), memory));
            }
        }
        let found: Vec<Vec<ArrayRef>> = stream::iter(reads)
            .buffered(CONCURRENT_VIEWS)
            .try_collect()
            .await?;
        for (position, found) in positions.into_iter().zip(found) {
            columns[position] = clear_future(build, &plan.views[position], examples, found)?;
        }
    }
    Ok(columns.concat())
}

/// Sets the windows that ended in the future at the start of the build to null.
fn clear_future(
    build: Build<'_>,
    view: &ViewPlan,
    examples: &RecordBatch,
    mut columns: Vec<ArrayRef>,
) -> Result<Vec<ArrayRef>, Failure> {
    let times = arrays::micros(examples.column(0));
    let (Some(now), Some(last)) = (build.inputs.pinned.pinned_at, times.iter().copied().max()) else {
        return Ok(columns);
    };
    for (column, source) in columns.iter_mut().zip(view.sources.iter()) {
        let latest = future::latest_read(view, *source, now).map(Timestamp::micros);
        if let Some(latest) = latest.filter(|latest| last > *latest) {
            let is_future: Vec<bool> = times.iter().map(|at| *at > latest).collect();
            *column = nullif(column.as_ref(), &BooleanArray::from(is_future)).map_err(arrays::failed)?;
        }
    }
    Ok(columns)
}

/// The join keys of a view with their types: columns of the examples, or unmasked features of earlier stages.
fn key_columns(
    (plan, view): (&ServicePlan, &ViewPlan),
    (schema, examples): (&ExampleSchema, &RecordBatch),
    features: &[Vec<ArrayRef>],
) -> Result<Vec<(ArrayRef, DataType)>, Failure> {
    let mut keys = Vec::with_capacity(view.keys.len());
    for key in &view.keys {
        let views = plan.views.iter().zip(features);
        let mut named = views.flat_map(|(view, columns)| plan.names[view.first..].iter().zip(columns));
        keys.push(match named.find(|(name, _)| **name == key.name) {
            Some((_, column)) => (Arc::clone(column), key.data_type),
            None => {
                let (position, data_type) = schema.find(&key.name)?;
                (Arc::clone(examples.column(position)), data_type)
            }
        });
    }
    Ok(keys)
}

async fn read_view(
    build: Build<'_>,
    view: &ViewPlan,
    (keys, examples): (Vec<(ArrayRef, DataType)>, &RecordBatch),
    memory: &BuildMemory,
) -> Result<Vec<ArrayRef>, Failure> {
    let (ctx, compute) = (build.ctx, &build.ctx.compute);
    let data_types = &build.inputs.plan.data_types[view.first..view.first + view.sources.len()];
    let (grouping, batches) = loop {
        let (catalog, charged) = (ctx.control.current(), AtomicU64::new(0));
        let (plan, keys, at) = (view.clone(), keys.clone(), Arc::clone(examples.column(0)));
        let routed = Arc::clone(&catalog);
        let grouping = compute.run(move || Grouping::new(plan, &keys, at, &routed.slots));
        let grouping = Arc::new(grouping.await?);
        let mut reads = Vec::new();
        for chunk in grouping.chunks(CHUNK_VALUES_MAX.div_ceil(data_types.len())) {
            reads.push(read_chunk(
                build,
                (&grouping, data_types),
                chunk,
                (memory, &charged),
            ));
        }
        let concurrency = compute.slots().clamp(2, CONCURRENT_CHUNKS_MAX);
        let read: Result<Vec<Vec<RecordBatch>>, Failure> =
            stream::iter(reads).buffered(concurrency).try_collect().await;
        let step = with_step_deadline(build.caller);
        match ctx.groups.unless_moved(&step, &catalog.slots, read).await? {
            Some(batches) => break (grouping, batches),
            None => memory.release(charged.load(Ordering::Relaxed)),
        }
    };
    let batches: Vec<RecordBatch> = batches.into_iter().flatten().collect();
    let read_bytes: u64 = batches.iter().map(|batch| arrays::bytes(batch.columns())).sum();
    let (data_types, shared) = (data_types.to_vec(), Arc::clone(&grouping));
    let columns = compute
        .run(move || restore_order(batches, &data_types, shared.positions()))
        .await?;
    memory.release(read_bytes);
    memory.charge(arrays::bytes(&columns))?;
    Ok(columns)
}

/// Reads consecutive grouped rows. They are halved until their strings fit into a reply. `charged` sums what is charged to `memory`.
async fn read_chunk(
    build: Build<'_>,
    (grouping, data_types): (&Arc<Grouping>, &[DataType]),
    (group, rows): (GroupId, Range<usize>),
    (memory, charged): (&BuildMemory, &AtomicU64),
) -> Result<Vec<RecordBatch>, Failure> {
    let (mut batches, mut first, mut length) = (Vec::new(), rows.start, rows.len());
    while first < rows.end {
        let end = rows.end.min(first + length);
        let (grouping, cutoff) = (Arc::clone(grouping), build.inputs.pinned.cutoff);
        let read = build
            .ctx
            .compute
            .run(move || grouping.read(first..end, cutoff))
            .await;
        match query(build, group, read, data_types).await? {
            Some(batch) => {
                let bytes = arrays::bytes(batch.columns());
                memory.charge(bytes)?;
                charged.fetch_add(bytes, Ordering::Relaxed);
                batches.push(batch);
                first = end;
            }
            None => length = (end - first).div_ceil(2),
        }
    }
    Ok(batches)
}

/// The values of a read; `None` if it has too many rows for its strings.
async fn query(
    build: Build<'_>,
    group: GroupId,
    read: ViewRead,
    data_types: &[DataType],
) -> Result<Option<RecordBatch>, Failure> {
    let view = Arc::clone(&read.view);
    let query = match build.is_bulk() {
        true => Query::Bulk(BulkQuery::Features(FeatureRead {
            read,
            data_types: data_types.to_vec(),
        })),
        false => Query::Vectors(vec![read]),
    };
    match build.query(group, query).await? {
        Reply::Bulk(BulkReply::Features(batch)) => Ok(batch.map(|batch| batch.0)),
        Reply::Vectors(values) if values.len() == 1 => {
            values[0].to_batch(&view.definition.name, data_types).map(Some)
        }
        _ => Err(Failure::internal(
            "building a dataset",
            "unexpected response type from a group",
        )),
    }
}

/// Reorders the values one column at a time, so that only one column is in memory twice.
fn restore_order(
    batches: Vec<RecordBatch>,
    data_types: &[DataType],
    positions: &UInt32Array,
) -> Result<Vec<ArrayRef>, Failure> {
    let mut columns: Vec<Vec<ArrayRef>> = vec![Vec::new(); data_types.len()];
    for batch in batches {
        for (chunks, chunk) in columns.iter_mut().zip(batch.columns()) {
            chunks.push(Arc::clone(chunk));
        }
    }
    let reorder = |(mut chunks, data_type): (Vec<ArrayRef>, &DataType)| {
        // The value of the examples without an entity.
        chunks.push(new_null_array(&arrow_type(*data_type), 1));
        let grouped = concat(&chunks.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())?;
        drop(chunks);
        take(grouped.as_ref(), positions, None)
    };
    let columns = columns.into_iter().zip(data_types).map(reorder);
    columns.collect::<Result<_, _>>().map_err(arrays::failed)
}
