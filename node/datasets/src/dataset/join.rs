//! Reads the stored features of a run's examples, like online features but only up to the pinned log indexes.
//!
//! The join keys and times of all slices are shuffled into key ranges. Each range is grouped by entity, so that an entity's history
//! is read once for all its timestamps, and the values are shuffled back to their slices. Key ranges do not depend on
//! groups, so a shard split repeats only the ranges that are being read.
//!
//! Concurrent steps are always awaited together: a suspended one could hold the compute slot that another one waits for.

mod grouping;
mod key_ranges;

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::UInt64Type;
use arrow_array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use covey_features::group::bulk::{BulkQuery, BulkReply, FeatureRead};
use covey_features::group::{Query, Reply, ViewRead};
use covey_features::lookup::{ReadTimes, Times};
use covey_features::push::CREATED_TIME;
use covey_features::{arrays, retention};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::entity::KeyPart;
use covey_state::topology::split::SlotTable;
use covey_state::{DataType, GroupId, Timestamp};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use grouping::Grouping;
use key_ranges::{KeyRanges, SAMPLES_PER_RANGE};

use super::examples::ExampleSchema;
use super::inputs::Build;
use super::layout;
use super::memory::{BuildMemory, COPIES, INDEX_BYTES, VALUE_BYTES, buffer_bytes};
use super::shuffle::{self, Bucket, Shuffle};
use super::slice::{Slice, address, row_of, slice_of};
use super::spool::{Spool, SpooledBatch, load_all};
use super::with_step_deadline;

/// The maximum number of values in one query.
const CHUNK_VALUES_MAX: usize = 1 << 17;
/// The number of slices or key ranges that are processed concurrently.
const CONCURRENT_STEPS: usize = 2;
/// The maximum number of concurrent queries for one key range.
const CONCURRENT_CHUNKS_MAX: usize = 4;

/// Join key columns with their types.
type Keys = Vec<(ArrayRef, DataType)>;

/// Adds the values of all stored features to the slices.
pub(super) async fn stored_features(
    build: Build<'_>,
    schema: &ExampleSchema,
    slices: &mut [Slice],
    memory: &BuildMemory,
) -> Result<(), Failure> {
    let plan = &build.inputs.plan;
    for number in 0..plan.stages() {
        let views: Vec<usize> = (0..plan.views.len())
            .filter(|view| plan.views[*view].stage == number && !plan.views[*view].sources.is_empty())
            .collect();
        if views.is_empty() || slices.is_empty() {
            continue;
        }
        let stage = Stage {
            build,
            schema,
            slices: &*slices,
            views,
            memory,
        };
        let found = stage.read().await?;
        for (view, buckets) in found {
            for (slice, bucket) in slices.iter_mut().zip(buckets) {
                slice.values.entry(view).or_default().extend(bucket);
            }
        }
    }
    Ok(())
}

/// The views whose keys are known, and the examples to read them for.
struct Stage<'a> {
    build: Build<'a>,
    schema: &'a ExampleSchema,
    slices: &'a [Slice],
    /// The positions of the views in the plan.
    views: Vec<usize>,
    memory: &'a BuildMemory,
}

impl Stage<'_> {
    /// The position of a view and one bucket for each slice, at least once for each view.
    async fn read(&self) -> Result<Vec<(usize, Vec<Bucket>)>, Failure> {
        let ranges = Arc::new(self.key_ranges().await?);
        let spool = Spool::new(self.build);
        let count = self.slices.len();
        let mut producers = Vec::new();
        for step in 0..CONCURRENT_STEPS {
            let slices = count * step / CONCURRENT_STEPS..count * (step + 1) / CONCURRENT_STEPS;
            producers.push(self.shuffle_keys(slices, &ranges, &spool));
        }
        let mut shuffled = try_join_all(producers).await?;
        drop(spool);
        let spool = Spool::new(self.build);
        let mut reads = Vec::new();
        for (index, view) in self.views.iter().enumerate() {
            let buckets = shuffle::merge(shuffled.iter_mut().map(|views| std::mem::take(&mut views[index])));
            for bucket in buckets {
                for keys in split(bucket, self.range_memory()) {
                    reads.push(self.read_range(*view, keys, &spool));
                }
            }
        }
        stream::iter(reads)
            .buffer_unordered(CONCURRENT_STEPS)
            .try_collect()
            .await
    }

    /// The memory for grouping a key range.
    fn range_memory(&self) -> u64 {
        COPIES * buffer_bytes(self.build.ctx)
    }

    /// The key ranges of each view, from a sample of the examples.
    async fn key_ranges(&self) -> Result<Vec<KeyRanges>, Failure> {
        let views = &self.build.inputs.plan.views;
        let keys = self.views.iter().map(|view| views[*view].keys.len()).max();
        // The time and the address take as much as a key. Ranges vary in size, so the average one leaves a third unused.
        let row_memory = COPIES * (keys.unwrap_or(0) as u64 + 1) * VALUE_BYTES + INDEX_BYTES;
        let range_rows = (self.range_memory() / row_memory * 2 / 3) as usize;
        let rows: usize = self.slices.iter().map(|slice| slice.examples.rows).sum();
        let spacing = (range_rows / SAMPLES_PER_RANGE).max(1);
        let mut before = 0_usize;
        let mut samples: Vec<Vec<Vec<KeyPart>>> = vec![Vec::new(); self.views.len()];
        let sampled_slices = if rows > range_rows { self.slices.len() } else { 0 };
        for index in 0..sampled_slices {
            let count = self.slices[index].examples.rows;
            let sampled = (before.next_multiple_of(spacing) - before..count).step_by(spacing);
            before += count;
            let sample = move |_: Vec<ArrayRef>, views: Vec<Keys>| -> Vec<Vec<Vec<KeyPart>>> {
                views
                    .iter()
                    .map(|keys| key_ranges::sample(keys, sampled.clone()))
                    .collect()
            };
            let found = self.with_keys(index, sample).await?;
            for (all, sample) in samples.iter_mut().zip(found) {
                all.extend(sample);
            }
        }
        let divide = move || samples.into_iter().map(KeyRanges::new).collect::<Vec<_>>();
        Ok(self.build.ctx.compute.run(divide).await)
    }

    /// For each view and key range, the examples of these slices: their join keys, time and address.
    async fn shuffle_keys(
        &self,
        slices: Range<usize>,
        ranges: &Arc<Vec<KeyRanges>>,
        spool: &Spool,
    ) -> Result<Vec<Vec<Bucket>>, Failure> {
        let ctx = self.build.ctx;
        let buffer = buffer_bytes(ctx) / self.views.len() as u64;
        let mut shuffles = Vec::new();
        for view in ranges.iter() {
            shuffles.push(Shuffle::new(ctx, spool, self.memory, view.count(), buffer));
        }
        for index in slices {
            let ranges = Arc::clone(ranges);
            let assign = move |times: Vec<ArrayRef>, views: Vec<Keys>| {
                let rows = arrays::micros(&times[0]).len();
                let addresses = (0..rows).map(|row| address(index, row));
                let addresses: ArrayRef = Arc::new(UInt64Array::from_iter_values(addresses));
                let mut assigned: Vec<(Vec<ArrayRef>, Vec<u32>)> = Vec::new();
                for (keys, ranges) in views.into_iter().zip(ranges.iter()) {
                    let targets = ranges.assign(&keys, rows);
                    let mut columns: Vec<ArrayRef> = keys.into_iter().map(|(column, _)| column).collect();
                    columns.extend(times.iter().chain([&addresses]).cloned());
                    assigned.push((columns, targets));
                }
                assigned
            };
            let assigned = self.with_keys(index, assign).await?;
            for (shuffle, (columns, targets)) in shuffles.iter_mut().zip(assigned) {
                shuffle.push(arrays::batch(columns)?, &targets).await?;
            }
        }
        let mut buckets = Vec::with_capacity(shuffles.len());
        for shuffle in shuffles {
            buckets.push(shuffle.finish().await?);
        }
        Ok(buckets)
    }

    /// Applies `work` to the times of a slice, followed by its arrival times if it has any, and to its keys for each view, in the
    /// compute pool.
    async fn with_keys<T: Send + 'static>(
        &self,
        index: usize,
        work: impl FnOnce(Vec<ArrayRef>, Vec<Keys>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let slice = self.slices[index].clone();
        let inputs = self.build.inputs;
        let plan = Arc::clone(&inputs.plan);
        let pinned_at = inputs.pinned.pinned_at;
        let schema = self.schema.clone();
        let views = self.views.clone();
        let bytes = slice.bytes();
        let arrival = self
            .build
            .spec
            .at_arrival
            .then(|| schema.find(CREATED_TIME))
            .transpose()?;
        let load = move || -> Result<T, Failure> {
            let (examples, features) = slice.load(&plan, pinned_at)?;
            let mut keys = Vec::with_capacity(views.len());
            for view in views {
                keys.push(key_columns(
                    &plan,
                    &plan.views[view],
                    &schema,
                    &examples,
                    &features,
                )?);
            }
            let times = [0].into_iter().chain(arrival.map(|(position, _)| position));
            Ok(work(
                times.map(|it| Arc::clone(examples.column(it))).collect(),
                keys,
            ))
        };
        self.memory.charge(bytes)?;
        let result = self.build.ctx.compute.run(load).await;
        self.memory.release(bytes);
        result
    }

    /// Reads a view for the examples in a key range. Returns the view's position and one bucket for each slice.
    async fn read_range(
        &self,
        position: usize,
        keys: Bucket,
        spool: &Spool,
    ) -> Result<(usize, Vec<Bucket>), Failure> {
        let ctx = self.build.ctx;
        let view = &self.build.inputs.plan.views[position];
        let bytes: u64 = keys.iter().map(grouping_memory).sum();
        self.memory.charge(bytes)?;
        loop {
            let catalog = ctx.control.current();
            let mut shuffle = Shuffle::new(ctx, spool, self.memory, self.slices.len(), buffer_bytes(ctx));
            let read = self
                .shuffle_values(view, keys.clone(), Arc::clone(&catalog), &mut shuffle)
                .await;
            let step = with_step_deadline(self.build.caller);
            let read = ctx.groups.unless_moved(&step, &catalog.slots, read).await?;
            if read.is_some() {
                self.memory.release(bytes);
                return Ok((position, shuffle.finish().await?));
            }
            // A split interleaves the owners of consecutive keys, so the whole range is grouped again.
            shuffle.discard();
        }
    }

    /// Reads the values for a key range into `shuffle`, from the groups in the catalog's slot table. Fails with `Moved` if one of
    /// them has given entities away.
    async fn shuffle_values(
        &self,
        view: &ViewPlan,
        keys: Bucket,
        catalog: Arc<ControlState>,
        shuffle: &mut Shuffle<'_>,
    ) -> Result<(), Failure> {
        let ctx = self.build.ctx;
        let plan = &self.build.inputs.plan;
        let owned = view.clone();
        let key_types = self.key_types(view)?;
        let route = move || group(owned, keys, key_types, &catalog.slots);
        let (grouping, addresses, earliest) = ctx.compute.run(route).await?;
        let earliest = ReadTimes {
            times: Times::One(earliest),
            cutoff: self.build.inputs.pinned.cutoff,
        };
        retention::check(plan, &earliest, 0..1, ctx.clock.now())?;
        let grouping = Arc::new(grouping);
        let data_types = &plan.data_types[view.first..view.first + view.sources.len()];
        let mut chunks = grouping.chunks(CHUNK_VALUES_MAX.div_ceil(data_types.len()));
        let concurrency = ctx.compute.slots().clamp(2, CONCURRENT_CHUNKS_MAX);
        while !chunks.is_empty() {
            let mut reads = Vec::new();
            let wave = chunks.split_off(chunks.len().saturating_sub(concurrency));
            for chunk in wave {
                reads.push(read_chunk(self.build, &grouping, data_types, chunk));
            }
            for ((group, rows), batch) in try_join_all(reads).await? {
                let Some(batch) = batch else {
                    let middle = rows.start + rows.len() / 2;
                    chunks.extend([(group, rows.start..middle), (group, middle..rows.end)]);
                    continue;
                };
                let targets: Vec<u32> = addresses[rows.clone()].iter().copied().map(slice_of).collect();
                let mut columns = batch.columns().to_vec();
                let examples: Vec<u32> = addresses[rows].iter().copied().map(row_of).collect();
                columns.push(Arc::new(UInt32Array::from(examples)));
                shuffle.push(arrays::batch(columns)?, &targets).await?;
            }
        }
        Ok(())
    }

    /// The types of the columns from [`key_columns`].
    fn key_types(&self, view: &ViewPlan) -> Result<Vec<DataType>, Failure> {
        let plan = &self.build.inputs.plan;
        let mut types = Vec::with_capacity(view.keys.len());
        for (position, key) in view.keys.iter().enumerate() {
            if view.computed_key(position).is_some() {
                types.push(key.data_type);
                continue;
            }
            let is_feature = self.slices[0].values.keys().any(|earlier| {
                let earlier = &plan.views[*earlier];
                plan.names[earlier.first..earlier.first + earlier.sources.len()].contains(&key.name)
            });
            types.push(if is_feature { key.data_type } else { self.schema.find(&key.name)?.1 });
        }
        Ok(types)
    }
}

/// The memory for grouping a batch of keys.
fn grouping_memory(keys: &SpooledBatch) -> u64 {
    COPIES * keys.bytes + keys.rows as u64 * INDEX_BYTES
}

/// Splits a key range that is too large to group at once, as that of a hot key is, into consecutive batches.
fn split(range: Bucket, memory_max: u64) -> Vec<Bucket> {
    let mut buckets = Vec::<Bucket>::new();
    let mut memory = 0;
    for keys in range {
        let needed = grouping_memory(&keys);
        memory += needed;
        match buckets.last_mut() {
            Some(last) if memory <= memory_max => last.push(keys),
            _ => {
                buckets.push(vec![keys]);
                memory = needed;
            }
        }
    }
    buckets
}

/// Groups shuffled keys. Also returns the address of each grouped row, and the earliest time. Blocks.
fn group(
    view: ViewPlan,
    keys: Bucket,
    key_types: Vec<DataType>,
    slots: &SlotTable,
) -> Result<(Grouping, Vec<u64>, Timestamp), Failure> {
    let all = load_all(keys)?;
    let at = all.column(key_types.len());
    let addresses = all.column(all.num_columns() - 1);
    let arrivals = (all.num_columns() > key_types.len() + 2).then(|| all.column(key_types.len() + 1));
    let keys: Keys = all.columns().iter().cloned().zip(key_types).collect();
    let (mut grouping, order) = Grouping::new(view, &keys, Arc::clone(at), slots)?;
    if let Some(arrivals) = arrivals.map(arrays::micros) {
        grouping.arrivals = order.iter().map(|row| arrivals[*row as usize]).collect();
    }
    let addresses = addresses.as_primitive::<UInt64Type>().values();
    let addresses = order.into_iter().map(|row| addresses[row as usize]).collect();
    let earliest = arrays::micros(at).iter().copied().min();
    Ok((
        grouping,
        addresses,
        earliest.map_or(Timestamp::MAX, Timestamp::from_micros),
    ))
}

/// The join keys of a view with their types: columns of the examples, values computed from them, or unmasked features of earlier stages.
fn key_columns(
    plan: &ServicePlan,
    view: &ViewPlan,
    schema: &ExampleSchema,
    examples: &RecordBatch,
    features: &[Vec<ArrayRef>],
) -> Result<Keys, Failure> {
    let mut keys = Vec::with_capacity(view.keys.len());
    for (position, key) in view.keys.iter().enumerate() {
        if let Some(computed) = view.computed_key(position) {
            keys.push((layout::key_column(computed, schema, examples)?, key.data_type));
            continue;
        }
        let views = plan.views.iter().zip(features);
        let mut named = views.flat_map(|(view, columns)| plan.names[view.first..].iter().zip(columns));
        keys.push(match named.find(|(name, _)| **name == key.name) {
            Some((name, column)) => (looked_up_key(plan, view, name, column)?, key.data_type),
            None => {
                let (position, data_type) = schema.find(&key.name)?;
                (Arc::clone(examples.column(position)), data_type)
            }
        });
    }
    Ok(keys)
}

/// The join key that a feature of an earlier stage supplies: its value, or an element of its list.
fn looked_up_key(
    plan: &ServicePlan,
    view: &ViewPlan,
    name: &str,
    column: &ArrayRef,
) -> Result<ArrayRef, Failure> {
    let position = plan.names.iter().position(|it| it == name);
    let Some((list, _)) = position.map(|it| plan.data_types[it]).zip(view.element) else {
        return Ok(Arc::clone(column));
    };
    let keys = view
        .listed_keys(&arrays::values(column, list)?)
        .unwrap_or_default();
    Ok(covey_files::arrow_array(name, view.keys[0].data_type, &keys)?)
}

/// Consecutive grouped rows in one group.
type Chunk = (GroupId, Range<usize>);

/// The values of a chunk; `None` if it must be halved for its strings to fit into a reply.
async fn read_chunk(
    build: Build<'_>,
    grouping: &Arc<Grouping>,
    data_types: &[DataType],
    chunk: Chunk,
) -> Result<(Chunk, Option<RecordBatch>), Failure> {
    let grouping = Arc::clone(grouping);
    let rows = chunk.1.clone();
    let cutoff = build.inputs.pinned.cutoff;
    let read = build.ctx.compute.run(move || grouping.read(rows, cutoff)).await;
    let values = query(build, chunk.0, read, data_types).await?;
    Ok((chunk, values))
}

/// The values of a read; `None` if it has too many rows for its strings.
async fn query(
    build: Build<'_>,
    group: GroupId,
    read: ViewRead,
    data_types: &[DataType],
) -> Result<Option<RecordBatch>, Failure> {
    let view = Arc::clone(&read.view);
    let query = if build.is_bulk() {
        Query::Bulk(BulkQuery::Features(FeatureRead {
            read,
            data_types: data_types.to_vec(),
        }))
    } else {
        Query::Vectors(vec![read])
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
