//! Examples from the history of a view, sorted by time and then by entity.
//!
//! A row without a time or without a label cannot be used for training, so it is skipped. History is stored by entity, so the
//! examples of a range are collected from all groups and sorted in memory.

use std::cmp::Ordering;
use std::collections::VecDeque;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, RecordBatch, UInt32Array};
use arrow_select::concat::concat_batches;
use arrow_select::take::take_record_batch;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::InstalledView;
use covey_state::dataset::{DatasetPart, Spine, SpinePosition, ViewPosition};
use covey_state::entity::EntityKey;
use covey_state::{DataType, GroupId, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};

use super::assembly::{BuildMemory, COPIES};
use super::examples::{Census, ExampleColumn, ExampleSchema, MARKS, not_binary};
use super::inputs::Build;
use super::with_step_deadline;
use crate::group::bulk::{BulkQuery, BulkReply, ExampleOutput, ExamplePage, ExampleQuery};
use crate::group::{Pages, Query, Reply, SpinePage};
use crate::push::EVENT_TIME;
use crate::{arrays, snapshot};

/// The average number of examples between the marks of a small view.
const MARK_SPACING: u64 = 64;
/// The number of groups that are scanned concurrently.
const CONCURRENT_GROUPS: usize = 4;

/// The remaining examples of a part.
pub(super) struct ViewSpine {
    pub(super) schema: ExampleSchema,
    /// The query for all examples of the set.
    query: ExampleQuery,
    /// The view's groups with their pinned log indexes.
    groups: Vec<(GroupId, u64)>,
    /// The bounds of the unread ranges.
    bounds: VecDeque<Option<ViewPosition>>,
    /// The estimated number of examples in a range.
    range_rows: usize,
    /// Sorted examples that were not requested yet.
    buffered: Option<RecordBatch>,
}

impl ViewSpine {
    /// Prepares to read a part.
    pub(super) fn open(build: Build<'_>, part: &DatasetPart) -> Result<Self, Failure> {
        let Build { spec, inputs, .. } = build;
        let Spine::View {
            view: name,
            timestamp,
            from,
            until,
        } = &spec.spine
        else {
            return Err(Failure::internal("reading a spine", "the spine is not a view"));
        };
        let view = inputs
            .schemas
            .get(name)
            .ok_or_else(|| Failure::not_found("view", name))?;
        let columns = required_columns(view, &inputs.plan, spec.label.as_deref())?;
        let time = timestamp
            .as_ref()
            .map(|name| time_column(view, name))
            .transpose()?;
        let label = spec
            .label
            .as_ref()
            .map(|name| label_column(view, name))
            .transpose()?;
        let schema = ExampleSchema {
            columns: example_columns(view, &columns),
            keys: view.join_keys.iter().map(|key| key.name.clone()).collect(),
            timestamp: timestamp.clone().unwrap_or_else(|| EVENT_TIME.to_owned()),
            label: spec.label.clone(),
            has_features: false,
        };
        let query = ExampleQuery {
            keep_ties: spec.keep_ties,
            key_types: view.join_keys.iter().map(|key| key.data_type).collect(),
            column_types: columns
                .iter()
                .map(|position| view.stored().columns[*position].data_type)
                .collect(),
            label: label.filter(|position| columns.contains(position)),
            page: SpinePage {
                view: view.id,
                timestamp: time,
                from: *from,
                until: *until,
                columns,
                after: None,
                keep_ties: spec.keep_ties,
            },
            sampling: spec.sampling,
            start: None,
            end: None,
            output: ExampleOutput::Rows,
            cursor: None,
        };
        let position = |bound: &Option<SpinePosition>| match bound {
            Some(SpinePosition::View(position)) => Some(position.clone()),
            _ => None,
        };
        let catalog = build.ctx.control.current();
        Ok(Self {
            schema,
            query,
            groups: snapshot::in_namespace(&catalog.slots, view.span, &inputs.pinned.log_indexes),
            bounds: part.bounds.iter().map(position).collect(),
            range_rows: (part.rows as usize / part.bounds.len().saturating_sub(1).max(1)).max(1),
            buffered: None,
        })
    }

    /// Counts all examples of the view. If there are more than `unmarked_rows_max`, a second scan samples their positions.
    pub(super) async fn census(&self, build: Build<'_>, unmarked_rows_max: u64) -> Result<Census, Failure> {
        let query = |output| ExampleQuery {
            output,
            ..self.query.clone()
        };
        let pages = self.scan(build, query(ExampleOutput::Count), None).await?;
        if let Some(value) = pages.iter().find_map(|page| page.non_binary_label.as_ref()) {
            return Err(not_binary(
                self.schema.label.as_deref().unwrap_or_default(),
                value,
            ));
        }
        let mut census = Census {
            rows: pages.iter().map(|page| page.count).sum(),
            ..Census::default()
        };
        let skipped: u64 = pages.iter().map(|page| page.skipped_ties).sum();
        if skipped > 0 {
            census.warnings.push(format!(
                "{skipped} spine rows are not examples, because a later row has the same entity and event time. If they are separate \
                 events rather than corrections, set `keep_ties` in the spine"
            ));
        }
        if census.rows > unmarked_rows_max {
            let output =
                ExampleOutput::Positions((census.rows / MARKS).max(build.mark_spacing(MARK_SPACING)));
            let pages = self.scan(build, query(output), None).await?;
            let (sample, rows): (Vec<_>, _) = (
                pages.into_iter().flat_map(|page| page.positions).collect(),
                census.rows,
            );
            census.marks = build.ctx.compute.run(move || marks(sample, rows)).await;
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
        while self.buffered.is_none() && self.bounds.len() > 1 {
            self.buffered = self
                .read_ranges(build, rows.div_ceil(self.range_rows), memory)
                .await?;
        }
        let Some(buffered) = self.buffered.take() else {
            return Ok(None);
        };
        let rows = rows.min(buffered.num_rows());
        let rest = buffered.slice(rows, buffered.num_rows() - rows);
        // The caller accounts for the returned rows.
        memory.release(arrays::bytes(buffered.columns()));
        memory.charge(arrays::bytes(rest.columns()))?;
        self.buffered = (rest.num_rows() > 0).then_some(rest);
        Ok(Some(buffered.slice(0, rows)))
    }

    /// Reads and sorts up to `count` ranges, and charges them to `memory`.
    async fn read_ranges(
        &mut self,
        build: Build<'_>,
        count: usize,
        memory: &BuildMemory,
    ) -> Result<Option<RecordBatch>, Failure> {
        let count = count.clamp(1, self.bounds.len() - 1);
        let mut query = self.query.clone();
        (query.start, query.end) = (self.bounds[0].clone(), self.bounds[count].clone());
        self.bounds.drain(..count);
        if let Some(start) = &query.start {
            query.page.from = start.at;
        }
        if let Some(end) = &query.end {
            query.page.until = end.at.plus_micros(1);
        }
        let pages = self.scan(build, query, Some(memory)).await?;
        let batches: Vec<RecordBatch> = pages.into_iter().filter_map(|page| Some(page.rows?.0)).collect();
        if batches.is_empty() {
            return Ok(None);
        }
        let keys = self.schema.keys.len();
        let sorted = build.ctx.compute.run(move || sort(batches, keys)).await?;
        memory.release((COPIES - 1) * arrays::bytes(sorted.columns()));
        Ok(Some(sorted))
    }

    /// All pages of all groups.
    async fn scan(
        &self,
        build: Build<'_>,
        query: ExampleQuery,
        memory: Option<&BuildMemory>,
    ) -> Result<Vec<ExamplePage>, Failure> {
        let scans: Vec<_> = self
            .groups
            .iter()
            .map(|group| scan_group(build, *group, query.clone(), memory))
            .collect();
        let pages: Vec<Vec<ExamplePage>> = stream::iter(scans)
            .buffered(CONCURRENT_GROUPS)
            .try_collect()
            .await?;
        Ok(pages.into_iter().flatten().collect())
    }
}

/// Reads the pages of one group sequentially. Without `memory`, only their counts and positions are kept.
async fn scan_group(
    build: Build<'_>,
    pinned: (GroupId, u64),
    query: ExampleQuery,
    memory: Option<&BuildMemory>,
) -> Result<Vec<ExamplePage>, Failure> {
    let mut scan = match build.is_bulk() {
        true => Pages::new(pinned, Query::Bulk(BulkQuery::Examples(Box::new(query.clone())))),
        false => Pages::new(pinned, Query::Spine(query.page.clone())),
    };
    let mut pages = Vec::new();
    loop {
        let step = with_step_deadline(build.caller);
        let mut page = match scan.next(build.ctx, &step).await? {
            None => return Ok(pages),
            Some(Reply::Bulk(BulkReply::Examples(page))) => *page,
            Some(Reply::Spine(found)) => query.convert(found)?,
            Some(_) => {
                return Err(Failure::internal(
                    "reading a spine",
                    "unexpected response type from a group",
                ));
            }
        };
        match (memory, &page.rows) {
            (Some(memory), Some(rows)) => memory.charge(COPIES * arrays::bytes(rows.0.columns()))?,
            _ => page.rows = None,
        }
        pages.push(page);
    }
}

/// Turns a uniform sample of `rows` examples into marks. A mark names an entity only where the time does not suffice.
fn marks(mut sample: Vec<ViewPosition>, rows: u64) -> Vec<(SpinePosition, u64)> {
    sample.sort_unstable();
    let mark = |index: usize| {
        let mut position = sample[index].clone();
        if sample[index - 1].at < position.at {
            (position.entity, position.event_time, position.tie) = (EntityKey(Vec::new()), Timestamp::MIN, 0);
        }
        (
            SpinePosition::View(position),
            rows * index as u64 / sample.len() as u64,
        )
    };
    (1..sample.len()).map(mark).collect()
}

/// Sorts pages with `keys` join keys by time, entity and event time. Ties keep their order, which is newest first.
fn sort(batches: Vec<RecordBatch>, keys: usize) -> Result<RecordBatch, Failure> {
    let all = concat_batches(&batches[0].schema(), &batches).map_err(arrays::failed)?;
    drop(batches);
    let event_times = arrays::micros(all.column(all.num_columns() - 1));
    let mut order: Vec<(i64, u32)> = arrays::micros(all.column(0)).iter().copied().zip(0..).collect();
    order.sort_unstable_by_key(|(at, _)| *at);
    for same_time in order.chunk_by_mut(|one, other| one.0 == other.0) {
        same_time.sort_unstable_by(|one, other| {
            let (one, other) = (one.1 as usize, other.1 as usize);
            let mut parts = all.columns()[1..=keys]
                .iter()
                .map(|key| compare_keys(key, one, other));
            let by_entity = parts.find(|order| order.is_ne()).unwrap_or(Ordering::Equal);
            by_entity.then_with(|| (event_times[one], one).cmp(&(event_times[other], other)))
        });
    }
    let order = UInt32Array::from_iter_values(order.into_iter().map(|(_, row)| row));
    take_record_batch(&all, &order).map_err(arrays::failed)
}

/// Compares two rows of a join key column.
fn compare_keys(key: &ArrayRef, one: usize, other: usize) -> Ordering {
    if let Some(numbers) = key.as_primitive_opt::<Int64Type>() {
        return numbers.value(one).cmp(&numbers.value(other));
    }
    let strings = key.as_string::<i32>();
    strings.value(one).cmp(strings.value(other))
}

/// The join keys, then the columns at these positions, then the event time.
fn example_columns(view: &InstalledView, positions: &[usize]) -> Vec<ExampleColumn> {
    let keys = view
        .join_keys
        .iter()
        .map(|key| (key.name.as_str(), key.data_type));
    let stored = positions.iter().map(|position| &view.stored().columns[*position]);
    let stored = stored.map(|column| (column.name.as_str(), column.data_type));
    let all = keys.chain(stored).chain([(EVENT_TIME, DataType::Timestamp)]);
    all.map(|(name, data_type)| ExampleColumn {
        name: name.to_owned(),
        data_type,
    })
    .collect()
}

/// The positions of the columns with the service's inputs and the label.
fn required_columns(
    view: &InstalledView,
    plan: &ServicePlan,
    label: Option<&str>,
) -> Result<Vec<usize>, Failure> {
    let mut columns = Vec::new();
    for name in plan.inputs().into_iter().chain(label) {
        if name == EVENT_TIME || view.join_keys.iter().any(|key| key.name == name) {
            continue;
        }
        let position = view.stored().column_position(name).ok_or_else(|| {
            let known: Vec<&str> = view
                .definition
                .columns
                .iter()
                .map(|column| column.name.as_str())
                .collect();
            let (view, known) = (&view.definition.name, quoted(&known));
            let reason = format!(
                "view `{view}` has no column `{name}`, which the service or the label needs; known: {known}"
            );
            Failure::invalid("spine.view", reason)
        })?;
        if !columns.contains(&position) {
            columns.push(position);
        }
    }
    Ok(columns)
}

fn time_column(view: &InstalledView, name: &str) -> Result<usize, Failure> {
    let known = &view.stored().columns;
    let is_match = |column: &covey_state::catalog::Column| {
        column.name == name && !column.is_dropped() && column.data_type == DataType::Timestamp
    };
    known.iter().position(is_match).ok_or_else(|| {
        let reason = format!("view `{}` has no timestamp column `{name}`", view.definition.name);
        Failure::invalid("spine.view.timestamp", reason)
    })
}

/// The position of the label column.
fn label_column(view: &InstalledView, name: &str) -> Result<usize, Failure> {
    view.stored().column_position(name).ok_or_else(|| {
        Failure::invalid(
            "label",
            format!("view `{}` has no column `{name}`", view.definition.name),
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{Int64Array, StringArray};

    use super::*;

    #[test]
    fn examples_are_sorted_by_time_entity_and_event_time_and_ties_keep_their_order() {
        let page = |rows: &[(i64, &str, i64, i64)]| {
            let columns = vec![
                arrays::timestamps(rows.iter().map(|row| row.0).collect()),
                Arc::new(StringArray::from_iter_values(rows.iter().map(|row| row.1))) as ArrayRef,
                Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| row.2))) as ArrayRef,
                arrays::timestamps(rows.iter().map(|row| row.3).collect()),
            ];
            arrays::batch(columns).unwrap()
        };
        let pages = vec![
            page(&[(5, "b", 3, 2), (5, "b", 4, 2), (5, "b", 2, 1)]),
            page(&[(9, "a", 5, 0), (5, "a", 1, 7), (1, "c", 0, 9)]),
        ];
        let sorted = sort(pages, 1).unwrap();
        assert_eq!(
            sorted.column(2).as_primitive::<Int64Type>().values().to_vec(),
            [0, 1, 2, 3, 4, 5]
        );
    }
}
