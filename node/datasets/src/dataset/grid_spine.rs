//! Examples from a grid, sorted by origin, entity and horizon.
//!
//! The groups compute the labels of their entities for a chunk of consecutive origins, which are merged here.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use covey_features::group::bulk::{BulkQuery, BulkReply, GridQuery, GridSeries};
use covey_features::group::{Pages, Query, READING, Reply};
use covey_features::push::EVENT_TIME;
use covey_features::{arrays, completeness, schema, snapshot};
use covey_files::format_timestamp;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::jobs::dataset::{
    DatasetPart, DatasetSpec, GridSpine, HORIZON_COLUMN, LabelFunction, ORIGINS_MAX, Spine, SpinePosition,
    TARGET_DATE_COLUMN, TARGET_TIME_COLUMN,
};
use covey_state::time_span::format_time_span;
use covey_state::topology::split::SlotTable;
use covey_state::{ClusterFeature, ClusterVersion, DataType, GroupId, Timestamp, Value};
use futures::future::try_join_all;

use super::examples::{Census, ExampleColumn, ExampleSchema, ends};
use super::inputs::Build;
use super::memory::BuildMemory;
use super::with_step_deadline;

/// The target number of cells in a chunk. A chunk has at least one origin.
const CHUNK_CELLS: u64 = 1 << 19;
/// The maximum number of cells of one entity in a chunk, and of rows in a batch.
const BATCH_CELLS_MAX: u64 = 65_536;
/// The first chunk has one origin, and each has at most this many times as many as the previous one, because entities are added.
const CHUNK_GROWTH_MAX: u64 = 16;

/// The maximum estimated number of examples, and the number of origins that the estimate reads.
const ROWS_MAX: u64 = 2_000_000_000;
const SAMPLED_ORIGINS: u64 = 8;

/// The remaining examples of a part.
pub(super) struct GridExamples {
    pub(super) schema: ExampleSchema,
    /// The query for the origins that were not read yet.
    query: GridQuery,
    /// Whether the rules of cluster version 4 apply.
    is_strict: bool,
    /// Whether the examples have [`TARGET_DATE_COLUMN`].
    has_date: bool,
    log_indexes: Vec<(GroupId, u64)>,
    /// The number of origins in the next chunk.
    chunk_origins: u64,
    chunk: Chunk,
}

/// The cells of consecutive origins.
#[derive(Default)]
struct Chunk {
    origins: Range<u64>,
    /// All entities in key order.
    series: Vec<GridSeries>,
    /// The unread cells, numbered by origin, entity and horizon.
    unread: Range<usize>,
}

/// The rows for a forecast at `as_of`: every entity at the grid's latest origin, times its horizons.
///
/// The columns are the join keys, `horizon`, `target_time` and the origin as `event_time`, and `target_date` if `inputs` has it.
/// There is no batch if no entity is known.
pub async fn grid_rows(
    ctx: &Context,
    caller: &Caller,
    grid: &GridSpine,
    inputs: &[&str],
    as_of: Timestamp,
) -> Result<Vec<RecordBatch>, Failure> {
    let view = schema::usable(ctx, caller, &grid.view).await?;
    let pin = || snapshot::pin(ctx, caller, view.span.roots().collect());
    let log_indexes = completeness::when_complete(ctx, caller, &[&grid.view], pin).await?;
    let grid = grid.at_origin(grid.latest_origin(as_of));
    let mut examples = GridExamples::new(
        &grid,
        &view,
        None,
        inputs,
        &log_indexes,
        &ctx.control.current().slots,
    )?;
    examples.read_chunk(ctx, caller).await?;
    let mut batches = Vec::new();
    while let Some(batch) = examples.take(usize::MAX)? {
        caller.reserve(&ctx.memory.requests, READING, arrays::bytes(batch.columns()))?;
        let names = examples.schema.columns.iter().map(|column| column.name.as_str());
        let columns = names
            .zip(&batch.columns()[1..])
            .chain([(EVENT_TIME, batch.column(0))]);
        let columns = columns.map(|(name, column)| (name, Arc::clone(column), true));
        batches.push(RecordBatch::try_from_iter_with_nullable(columns).map_err(arrays::failed)?);
    }
    Ok(batches)
}

/// Checks the specification of a new build, if it has a grid. Its labels cannot be known later than `now`, so it ends by then.
pub(super) fn prepare(
    spec: &mut DatasetSpec,
    version: ClusterVersion,
    now: Timestamp,
) -> Result<(), Failure> {
    let Spine::Grid(grid) = &mut spec.spine else {
        return Ok(());
    };
    if version.lacks(ClusterFeature::DatasetBuilds) {
        let reason = "it needs cluster version 3: finalize the upgrade first";
        return Err(Failure::invalid("spine.grid", reason));
    }
    if grid.calendar.is_some() && version.lacks(ClusterFeature::ComputedFeatures) {
        let reason = "months, a time zone and an anchor need cluster version 5: finalize the upgrade first";
        return Err(Failure::invalid("spine.grid", reason));
    }
    if spec.sampling.is_some() {
        let reason = "a grid spine has numeric labels, which cannot be sampled";
        return Err(Failure::invalid("negative_sampling", reason));
    }
    if spec.label.is_some() {
        grid.until = grid.until.min(now);
    }
    let origins = grid.origin_count();
    if !(1..=ORIGINS_MAX).contains(&origins) {
        let reason = format!(
            "it has {origins} origins, but needs 1 to {ORIGINS_MAX}; change `from`, `until` or `every`"
        );
        return Err(Failure::invalid("spine.grid", reason));
    }
    Ok(())
}

impl GridExamples {
    /// Prepares to read a part.
    pub(super) fn open(build: Build<'_>, grid: &GridSpine, part: &DatasetPart) -> Result<Self, Failure> {
        let view = build.inputs.schemas.get(&grid.view);
        let view = view.ok_or_else(|| Failure::not_found("view", &grid.view))?;
        let label = build.spec.label.as_deref();
        let catalog = build.ctx.control.current();
        let mut examples = Self::new(
            grid,
            view,
            label,
            &build.inputs.plan.inputs(),
            &build.inputs.pinned.log_indexes,
            &catalog.slots,
        )?;
        examples.is_strict = build.inputs.pinned.follows(ClusterFeature::Fingerprints);
        check_inputs(&examples, &build.inputs.plan)?;
        let [start, end] = ends(part).map(|bound| match bound {
            Some(SpinePosition::Grid(number)) => Some(*number),
            _ => None,
        });
        examples.query.origins = start.unwrap_or(0)..end.unwrap_or(grid.origin_count());
        Ok(examples)
    }

    fn new(
        grid: &GridSpine,
        view: &InstalledView,
        label: Option<&str>,
        inputs: &[&str],
        log_indexes: &BTreeMap<GroupId, u64>,
        slots: &SlotTable,
    ) -> Result<Self, Failure> {
        let position = label.map(|name| label_column(view, name, grid.function));
        let is_taken = label == Some(TARGET_DATE_COLUMN)
            || view.join_keys.iter().any(|key| key.name == TARGET_DATE_COLUMN);
        let has_date = inputs.contains(&TARGET_DATE_COLUMN) && !is_taken;
        Ok(Self {
            schema: example_schema(view, label, has_date)?,
            has_date,
            query: GridQuery {
                view: view.id,
                grid: grid.clone(),
                origins: 0..grid.origin_count(),
                label: position.transpose()?,
                after: EntityKey(Vec::new()),
            },
            log_indexes: snapshot::in_namespace(slots, view.span, log_indexes),
            is_strict: false,
            chunk_origins: 1,
            chunk: Chunk::default(),
        })
    }

    /// Rejects a grid that is too large, judging by a few of its origins.
    async fn check_size(&mut self, build: Build<'_>) -> Result<(), Failure> {
        let origins = self.query.origins.end;
        let horizons = self.query.grid.horizons.len() as u64;
        self.query.origins = origins - 1..origins;
        self.read_chunk(build.ctx, build.caller).await?;
        // The last origin knows the most entities.
        let entities = self.chunk.series.len() as u64;
        let mut rows = 0;
        if entities.saturating_mul(origins * horizons) > ROWS_MAX {
            for sample in 0..SAMPLED_ORIGINS {
                let origin = origins * (2 * sample + 1) / (2 * SAMPLED_ORIGINS);
                self.query.origins = origin..origin + 1;
                self.read_chunk(build.ctx, build.caller).await?;
                rows += self
                    .chunk
                    .series
                    .iter()
                    .flat_map(|it| &it.cells)
                    .flatten()
                    .count() as u64;
            }
        }
        self.query.origins = 0..origins;
        self.chunk_origins = 1;
        let estimate = rows.saturating_mul(origins) / SAMPLED_ORIGINS;
        if estimate <= ROWS_MAX {
            return Ok(());
        }
        let reason = format!(
            "it has about {estimate} examples, from {entities} entities, {origins} origins and {horizons} horizons, but the limit is \
             {ROWS_MAX}; `every` is {}: lengthen it, or shorten the time range",
            every(&self.query.grid)
        );
        Err(Failure::invalid("spine.grid", reason))
    }

    /// Counts all examples. Every origin is a mark.
    pub(super) async fn census(&mut self, build: Build<'_>) -> Result<Census, Failure> {
        self.check_size(build).await?;
        let mut census = Census::default();
        let grid = self.query.grid.clone();
        let mut newest_event = Timestamp::MIN;
        let mut last_target = Timestamp::MIN;
        while !self.query.origins.is_empty() {
            self.read_chunk(build.ctx, build.caller).await?;
            let series = &self.chunk.series;
            let horizons = grid.horizons.len();
            newest_event = series
                .iter()
                .map(|it| it.newest_event)
                .fold(newest_event, Ord::max);
            for (index, number) in self.chunk.origins.clone().enumerate() {
                let mut rows = 0;
                for (offset, horizon) in grid.horizons.iter().enumerate() {
                    let cell = index * horizons + offset;
                    let count = series.iter().filter(|it| it.cells[cell].is_some()).count();
                    if count > 0 {
                        last_target = last_target.max(grid.target_time(grid.origin(number), *horizon));
                    }
                    rows += count;
                }
                census.add(SpinePosition::Grid(number), rows, 1);
            }
        }
        census.newest_event = Some(newest_event);
        if self.query.label.is_some() && newest_event < last_target {
            census.warnings.push(format!(
                "view `{}` has no rows after {} that were known by `until`, so all later labels are zero. If these rows \
                 are missing or late, set an earlier `until` or a `delay` in the grid",
                grid.view,
                format_timestamp(newest_event.micros())
            ));
        }
        Ok(census)
    }

    /// The next examples, at most `rows`; `None` at the end.
    pub(super) async fn next(
        &mut self,
        build: Build<'_>,
        rows: usize,
        memory: &BuildMemory,
    ) -> Result<Option<RecordBatch>, Failure> {
        loop {
            if let Some(batch) = self.take(rows)? {
                return Ok(Some(batch));
            }
            memory.release(std::mem::take(&mut self.chunk).bytes());
            if self.query.origins.is_empty() {
                return Ok(None);
            }
            self.read_chunk(build.ctx, build.caller).await?;
            memory.charge(self.chunk.bytes())?;
        }
    }

    /// Replaces the chunk with the next one.
    async fn read_chunk(&mut self, ctx: &Context, caller: &Caller) -> Result<(), Failure> {
        let start = self.query.origins.start;
        let horizons = self.query.grid.horizons.len();
        let origins = start..self.query.origins.end.min(start + self.chunk_origins);
        self.query.origins.start = origins.end;
        let query = Box::new(GridQuery {
            origins: origins.clone(),
            ..self.query.clone()
        });
        let query = if let Some(calendar) = &self.query.grid.calendar {
            BulkQuery::CalendarGrid(query, self.query.grid.options, calendar.clone())
        } else if self.is_strict {
            BulkQuery::StrictGrid(query, self.query.grid.options)
        } else {
            BulkQuery::Grid(query)
        };
        let mut scans = Vec::with_capacity(self.log_indexes.len());
        for pinned in &self.log_indexes {
            scans.push(scan_group(ctx, caller, *pinned, query.clone()));
        }
        let mut series: Vec<GridSeries> = try_join_all(scans).await?.into_iter().flatten().collect();
        series.sort_by(|one, other| one.entity.cmp(&other.entity));
        let origin_cells = series.len() * horizons;
        self.chunk_origins = (CHUNK_CELLS / origin_cells.max(1) as u64)
            .min(BATCH_CELLS_MAX / horizons as u64)
            .clamp(1, self.chunk_origins * CHUNK_GROWTH_MAX);
        self.chunk = Chunk {
            unread: 0..origin_cells * (origins.end - start) as usize,
            origins,
            series,
        };
        Ok(())
    }

    /// The chunk's next examples, at most `rows`; `None` if it has no more.
    fn take(&mut self, rows: usize) -> Result<Option<RecordBatch>, Failure> {
        let grid = &self.query.grid;
        let chunk = &mut self.chunk;
        let horizons = grid.horizons.len();
        let entities = chunk.series.len();
        let mut times = Vec::new();
        let mut columns = vec![Vec::<Value>::new(); self.schema.columns.len()];
        while times.len() < rows.min(BATCH_CELLS_MAX as usize)
            && let Some(cell) = chunk.unread.next()
        {
            let index = cell / horizons / entities;
            let offset = cell % horizons;
            let series = &chunk.series[cell / horizons % entities];
            let Some(label) = series.cells[index * horizons + offset] else {
                continue;
            };
            let origin = grid.origin(chunk.origins.start + index as u64);
            let horizon = grid.horizons[offset];
            let target_time = grid.target_time(origin, horizon);
            let date = self.has_date.then(|| date_number(grid.local_time(target_time)));
            let added = [Value::Int64(horizon.into()), Value::Timestamp(target_time)]
                .into_iter()
                .chain(date);
            // A set without labels has no column for the last one.
            let values = series
                .entity
                .0
                .iter()
                .map(Value::from)
                .chain(added)
                .chain([Value::Float64(label)]);
            for (column, value) in columns.iter_mut().zip(values) {
                column.push(value);
            }
            times.push(origin);
        }
        if times.is_empty() {
            return Ok(None);
        }
        self.schema.batch(&times, &columns, Vec::new()).map(Some)
    }
}

impl Chunk {
    fn bytes(&self) -> u64 {
        self.series.iter().map(GridSeries::bytes).sum()
    }
}

/// Reads all pages of a group as of a log index.
async fn scan_group(
    ctx: &Context,
    caller: &Caller,
    pinned: (GroupId, u64),
    query: BulkQuery,
) -> Result<Vec<GridSeries>, Failure> {
    let mut series = Vec::new();
    let mut pages = Pages::new(pinned, Query::Bulk(query));
    while let Some(reply) = pages.next(ctx, &with_step_deadline(caller)).await? {
        let Reply::Bulk(BulkReply::Grid(page)) = reply else {
            return Err(Failure::internal(
                "reading a spine",
                "unexpected response type from a group",
            ));
        };
        series.extend(page.series);
    }
    Ok(series)
}

/// The join keys, the horizon and the target time, which together identify an example at an origin, and then the label.
fn example_schema(
    view: &InstalledView,
    label: Option<&str>,
    has_date: bool,
) -> Result<ExampleSchema, Failure> {
    let mut added = vec![
        (HORIZON_COLUMN, DataType::Int64),
        (TARGET_TIME_COLUMN, DataType::Timestamp),
    ];
    if has_date {
        added.push((TARGET_DATE_COLUMN, DataType::Int64));
    }
    let keys = view
        .join_keys
        .iter()
        .map(|key| (key.name.as_str(), key.data_type));
    let mut names = keys.clone().map(|(name, _)| name).chain(label);
    if let Some(name) = names.find(|name| [HORIZON_COLUMN, TARGET_TIME_COLUMN].contains(name)) {
        let reason =
            format!("it adds the column `{name}`, which is also a join key or the label; rename that one");
        return Err(Failure::invalid("spine.grid", reason));
    }
    let keys = keys.chain(added);
    let columns = keys.clone().chain(label.map(|name| (name, DataType::Float64)));
    let column = |(name, data_type): (&str, DataType)| ExampleColumn {
        name: name.to_owned(),
        data_type,
    };
    Ok(ExampleSchema {
        columns: columns.map(column).collect(),
        keys: keys.map(|(name, _)| name.to_owned()).collect(),
        timestamp: EVENT_TIME.to_owned(),
        label: label.map(str::to_owned),
        has_features: false,
    })
}

/// The distance between origins as text.
fn every(grid: &GridSpine) -> String {
    match &grid.calendar {
        Some(calendar) => format!("{} x {}", calendar.every, calendar.periods.length()),
        None => format_time_span(grid.every_micros),
    }
}

/// The date as `YYYYMMDD`.
fn date_number(time: Timestamp) -> Value {
    let text = format_timestamp(time.micros());
    let digits: String = text.split(['-', 'T']).take(3).collect();
    digits.parse().map_or(Value::Null, Value::Int64)
}

/// Rejects a service that needs an input which the grid does not provide.
fn check_inputs(examples: &GridExamples, plan: &ServicePlan) -> Result<(), Failure> {
    let date = plan
        .typed_inputs()
        .into_iter()
        .find(|it| examples.has_date && it.0 == TARGET_DATE_COLUMN);
    if let Some((name, found)) = date.filter(|it| it.1 != DataType::Int64) {
        let reason = format!(
            "`{name}` is {found}, but a grid provides it as a number such as 20260131; declare it as int64"
        );
        return Err(Failure::invalid("spine.grid", reason));
    }
    let schema = &examples.schema;
    let mut inputs = plan.inputs().into_iter();
    match inputs.find(|name| !schema.keys.iter().any(|key| key.as_str() == *name)) {
        Some(name) => {
            let given: Vec<&str> = schema
                .keys
                .iter()
                .map(String::as_str)
                .filter(|it| *it != TARGET_DATE_COLUMN)
                .collect();
            let given = given.join("`, `");
            let reason = format!(
                "the service needs the input `{name}`, but a grid provides only `{given}` and `{TARGET_DATE_COLUMN}`"
            );
            Err(Failure::invalid("spine.grid", reason))
        }
        None => Ok(()),
    }
}

/// The position of the label column.
fn label_column(view: &InstalledView, name: &str, function: LabelFunction) -> Result<usize, Failure> {
    let Some((position, _)) = view.column(name) else {
        let reason = format!("view `{}` has no column `{name}`", view.definition.name);
        return Err(Failure::invalid("label", reason));
    };
    let data_type = view.stored().columns[position].data_type;
    if function != LabelFunction::Count && !data_type.can_be_summed() {
        let reason = format!(
            "`{name}` is {data_type}, but the function `{}` needs numbers",
            function.name()
        );
        return Err(Failure::invalid("label", reason));
    }
    Ok(position)
}
