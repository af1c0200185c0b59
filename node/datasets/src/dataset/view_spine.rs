//! Examples from the history of a view, sorted by time and then by entity.
//!
//! A row without a time or without a label cannot be used for training, so it is skipped. History is stored by entity, so one scan
//! shuffles the examples of a run into the ranges of its parts, and each range is then sorted in memory.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicU64};

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, RecordBatch, UInt32Array};
use covey_features::group::bulk::{BulkQuery, BulkReply, ExampleOutput, ExamplePage, ExampleQuery};
use covey_features::group::{Pages, Query, Reply, SpinePage};
use covey_features::push::{CREATED_TIME, EVENT_TIME};
use covey_features::scan::CREATED_TIME_POSITION;
use covey_features::{arrays, snapshot};
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::jobs::dataset::{DatasetPart, Spine, SpinePosition, ViewPosition};
use covey_state::serving::labels::LabelRule;
use covey_state::{DataType, GroupId, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};

use super::default_label::LabelFiller;
use super::examples::{Census, ExampleColumn, ExampleSchema, MARKS, not_binary};
use super::gather::gather;
use super::inputs::Build;
use super::memory::{BuildMemory, COPIES, buffer_bytes};
use super::prefix::Prefix;
use super::row_filter::{self, RowFilter};
use super::shuffle::{self, Bucket, Shuffle};
use super::spool::{Spool, load_all, total_bytes};
use super::with_step_deadline;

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
    /// The unread ranges.
    ranges: VecDeque<Bucket>,
    /// The current range, and the order of its rows that were not requested yet.
    current: Option<(RecordBatch, UInt32Array)>,
    /// Set if a label policy makes the mature rows without a label examples too.
    filler: Option<LabelFiller>,
    filter: Option<Arc<RowFilter>>,
}

impl ViewSpine {
    /// Prepares to read a part's ranges from [`Self::scan_ranges`].
    pub(super) fn open(build: Build<'_>, ranges: Vec<Bucket>) -> Result<Self, Failure> {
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
        let formula = spec.filter.as_deref().map(|it| row_filter::compile(it, view));
        let formula = formula.transpose()?;
        let others = [spec.keep.clone(), spec.filter_inputs()].concat();
        let mut named = required_columns(view, &inputs.plan, spec.label.as_deref(), &others)?;
        if spec.at_arrival {
            named.push((CREATED_TIME, CREATED_TIME_POSITION));
        }
        let columns: Vec<usize> = named.iter().map(|(_, position)| *position).collect();
        let time = timestamp
            .as_ref()
            .map(|name| time_column(view, name))
            .transpose()?;
        let label = spec
            .label
            .as_ref()
            .map(|name| label_column(view, name))
            .transpose()?;
        if let Some(name) = &spec.label
            && label == time
        {
            let reason = format!("`{name}` is also an input, which would cause label leakage");
            return Err(Failure::invalid("label", reason));
        }
        let schema = ExampleSchema {
            columns: example_columns(view, &named),
            keys: view.join_keys.iter().map(|key| key.name.clone()).collect(),
            timestamp: timestamp.clone().unwrap_or_else(|| EVENT_TIME.to_owned()),
            label: spec.label.clone(),
            has_features: false,
        };
        let column_types = columns.iter().map(|position| column_type(view, *position));
        let query = ExampleQuery {
            keep_ties: spec.keep_ties,
            key_types: view.join_keys.iter().map(|key| key.data_type).collect(),
            column_types: column_types.collect(),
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
            splits: Vec::new(),
            output: ExampleOutput::Rows,
            cursor: None,
        };
        let filter = formula.map(|it| RowFilter::new(it, &schema)).transpose()?;
        let catalog = build.ctx.control.current();
        let spine = Self {
            schema,
            query,
            groups: snapshot::in_namespace(&catalog.slots, view.span, &inputs.pinned.log_indexes),
            ranges: ranges.into(),
            current: None,
            filler: None,
            filter: filter.map(Arc::new),
        };
        spine.with_label_rule(inputs.pinned.labels.as_ref().unwrap_or(&LabelRule::NONE))
    }

    fn with_label_rule(mut self, rule: &LabelRule) -> Result<Self, Failure> {
        let Some((label, default)) = self.schema.label.as_ref().zip(rule.default_label()) else {
            return Ok(self);
        };
        if self.query.sampling.is_some() {
            let reason =
                "a view cannot be sampled by default labels; store the labels, or use the prediction log";
            return Err(Failure::invalid("negative_sampling", reason));
        }
        self.filler = Some(LabelFiller::new(&self.schema, label, default)?);
        self.query.label = None;
        self.query.page.until = self.query.page.until.min(rule.cutoff.plus_micros(1));
        Ok(self)
    }

    /// Counts all examples of the view, and samples their positions if there are more than `unmarked_rows_max`. The sampling rate of
    /// a large view depends on the count, so it needs a second scan.
    pub(super) async fn census(&self, build: Build<'_>, unmarked_rows_max: u64) -> Result<Census, Failure> {
        let spacing = build.mark_spacing(MARK_SPACING);
        let sampled_rows = match unmarked_rows_max {
            u64::MAX => 0,
            _ => (spacing + 1) * MARKS,
        };
        let mut pages = self.count(build, spacing, sampled_rows).await?;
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
            if census.rows >= sampled_rows {
                pages = self.count(build, census.rows / MARKS, u64::MAX).await?;
            }
            let sample: Vec<_> = pages.into_iter().flat_map(|page| page.positions).collect();
            let rows = census.rows;
            census.marks = build.ctx.compute.run(move || marks(sample, rows)).await;
        }
        Ok(census)
    }

    /// The pages of all groups without rows. They have the position of one in `spacing` examples until `sampled_rows` are counted.
    async fn count(
        &self,
        build: Build<'_>,
        spacing: u64,
        sampled_rows: u64,
    ) -> Result<Vec<ExamplePage>, Failure> {
        let counted = AtomicU64::new(0);
        let mut scans = Vec::new();
        for pinned in &self.groups {
            let mut scan = GroupScan::new(build, *pinned, self.query.clone(), self.filter.clone());
            let counted = &counted;
            scans.push(async move {
                let mut pages = Vec::new();
                loop {
                    let output = if counted.load(atomic::Ordering::Relaxed) < sampled_rows {
                        ExampleOutput::Positions(spacing)
                    } else {
                        ExampleOutput::Count
                    };
                    let Some(mut page) = scan.next(build, output).await? else {
                        return Ok::<_, Failure>(pages);
                    };
                    counted.fetch_add(page.count, atomic::Ordering::Relaxed);
                    page.rows = None;
                    page.ranges = Vec::new();
                    pages.push(page);
                }
            });
        }
        let pages: Vec<Vec<ExamplePage>> = stream::iter(scans)
            .buffered(CONCURRENT_GROUPS)
            .try_collect()
            .await?;
        Ok(pages.into_iter().flatten().collect())
    }

    /// The unsorted examples in each range of each of these consecutive parts.
    pub(super) async fn scan_ranges(
        &self,
        build: Build<'_>,
        parts: &[DatasetPart],
        memory: &BuildMemory,
    ) -> Result<Vec<Vec<Bucket>>, Failure> {
        let query = self.query_for(parts);
        let spool = Spool::new(build);
        let mut scans = Vec::new();
        for pinned in &self.groups {
            // A group and its later children share one shuffle, so that an entity's ties keep their order across a split.
            let mut scan = GroupScan::new(build, *pinned, query.clone(), self.filter.clone());
            let ranges = query.splits.len() + 1;
            let buffer = buffer_bytes(build.ctx) / COPIES;
            let mut shuffle = Shuffle::new(build.ctx, &spool, memory, ranges, buffer);
            scans.push(async move {
                while let Some(page) = scan.next(build, ExampleOutput::Rows).await? {
                    if let Some(rows) = page.rows {
                        shuffle.push(rows.0, &page.ranges).await?;
                    }
                }
                shuffle.finish().await
            });
        }
        let found: Vec<Vec<Bucket>> = stream::iter(scans)
            .buffered(CONCURRENT_GROUPS)
            .try_collect()
            .await?;
        let mut ranges = shuffle::merge(found).into_iter();
        let mut by_part = Vec::new();
        for part in parts {
            by_part.push(
                ranges
                    .by_ref()
                    .take(part.bounds.len().saturating_sub(1))
                    .collect(),
            );
        }
        Ok(by_part)
    }

    /// The query for the examples of consecutive parts, split at the bounds of their ranges.
    fn query_for(&self, parts: &[DatasetPart]) -> ExampleQuery {
        let first = parts.first().and_then(|part| part.bounds.first());
        let later = parts.iter().flat_map(|part| part.bounds.iter().skip(1));
        let position = |bound: &Option<SpinePosition>| match bound {
            Some(SpinePosition::View(position)) => Some(position.clone()),
            _ => None,
        };
        let mut ends: Vec<Option<ViewPosition>> = later.map(position).collect();
        let mut query = self.query.clone();
        query.start = first.and_then(position);
        query.end = ends.pop().flatten();
        query.splits = ends.into_iter().flatten().collect();
        if let Some(start) = &query.start {
            query.page.from = start.at;
        }
        if let Some(end) = &query.end {
            query.page.until = end.at.plus_micros(1);
        }
        query
    }

    /// The next examples, at most `rows`; `None` at the end.
    pub(super) async fn next(
        &mut self,
        build: Build<'_>,
        rows: usize,
        memory: &BuildMemory,
    ) -> Result<Option<RecordBatch>, Failure> {
        let (all, order) = loop {
            if let Some(current) = self.current.take() {
                break current;
            }
            let Some(range) = self.ranges.pop_front() else {
                return Ok(None);
            };
            if !range.is_empty() {
                let bytes = total_bytes(&range);
                let keys = self.schema.keys.len();
                memory.charge(COPIES * bytes)?;
                let load = move || load_all(range).map(|all| (sort(&all, keys), all));
                let (order, all) = build.ctx.compute.run(load).await?;
                memory.release(COPIES * bytes);
                memory.charge(arrays::bytes(all.columns()))?;
                break (all, order);
            }
        };
        let rows = rows.min(order.len());
        match order.len() - rows {
            0 => memory.release(arrays::bytes(all.columns())),
            rest => self.current = Some((all.clone(), order.slice(rows, rest))),
        }
        let take = move || gather(&all, &order.slice(0, rows));
        let examples = build.ctx.compute.run(take).await.map_err(arrays::failed)?;
        match &self.filler {
            Some(filler) => filler.fill(examples).map(Some),
            None => Ok(Some(examples)),
        }
    }
}

/// The scan of the entities that a group had at its pinned log index, wherever splits move them.
struct GroupScan {
    query: ExampleQuery,
    pages: Pages,
    filter: Option<Arc<RowFilter>>,
}

impl GroupScan {
    /// A scan that begins before an upgrade is finalized keeps its kind of query.
    fn new(
        build: Build<'_>,
        pinned: (GroupId, u64),
        query: ExampleQuery,
        filter: Option<Arc<RowFilter>>,
    ) -> Self {
        let first = if build.is_bulk() {
            Query::Bulk(BulkQuery::Examples(Box::new(query.clone())))
        } else {
            Query::Spine(query.page.clone())
        };
        let pages = Pages::new(pinned, first);
        Self { query, pages, filter }
    }

    /// The next page, with this output; `None` at the end.
    async fn next(
        &mut self,
        build: Build<'_>,
        output: ExampleOutput,
    ) -> Result<Option<ExamplePage>, Failure> {
        let Some(filter) = self.filter.clone() else {
            return self.read(build, output).await;
        };
        let Some(page) = self.read(build, ExampleOutput::Rows).await? else {
            return Ok(None);
        };
        let apply = move || filter.apply(page, output);
        build.ctx.compute.run(apply).await.map(Some)
    }

    /// The next page as the group returns it.
    async fn read(
        &mut self,
        build: Build<'_>,
        output: ExampleOutput,
    ) -> Result<Option<ExamplePage>, Failure> {
        self.pages.set_output(output);
        let step = with_step_deadline(build.caller);
        match self.pages.next(build.ctx, &step).await? {
            None => Ok(None),
            Some(Reply::Bulk(BulkReply::Examples(page))) => Ok(Some(*page)),
            Some(Reply::Spine(found)) => self.query.convert(found).map(Some),
            Some(_) => Err(Failure::internal(
                "reading a spine",
                "unexpected response type from a group",
            )),
        }
    }
}

/// Turns a uniform sample of `rows` examples into marks. A mark names an entity only where the time does not suffice.
fn marks(mut sample: Vec<ViewPosition>, rows: u64) -> Vec<(SpinePosition, u64)> {
    sample.sort_unstable();
    sample.dedup();
    let mark = |index: usize| {
        let mut position = sample[index].clone();
        if sample[index - 1].at < position.at {
            position.entity = EntityKey(Vec::new());
            position.event_time = Timestamp::MIN;
            position.tie = 0;
        }
        (
            SpinePosition::View(position),
            rows * index as u64 / sample.len() as u64,
        )
    };
    (1..sample.len()).map(mark).collect()
}

/// The order of examples with `keys` join keys by time, entity and event time. Ties keep their order, which is newest first.
fn sort(all: &RecordBatch, keys: usize) -> UInt32Array {
    let event_times = arrays::micros(all.column(all.num_columns() - 1));
    let mut order: Vec<(i64, u32)> = arrays::micros(all.column(0)).iter().copied().zip(0..).collect();
    order.sort_unstable_by_key(|(at, _)| *at);
    let strings = all.columns()[1..=keys]
        .first()
        .and_then(|key| key.as_string_opt::<i32>());
    let prefixes: Vec<Prefix> = strings
        .map(|it| Prefix::of_each(it).collect())
        .unwrap_or_default();
    let prefix = |(_, row): &(i64, u32)| prefixes.get(*row as usize).copied().unwrap_or_default();
    for same_time in order.chunk_by_mut(|one, other| one.0 == other.0) {
        same_time.sort_unstable_by_key(prefix);
    }
    for tied in order.chunk_by_mut(|one, other| one.0 == other.0 && prefix(one) == prefix(other)) {
        tied.sort_unstable_by(|one, other| {
            let one = one.1 as usize;
            let other = other.1 as usize;
            let mut parts = all.columns()[1..=keys]
                .iter()
                .map(|key| compare_keys(key, one, other));
            let by_entity = parts.find(|order| order.is_ne()).unwrap_or(Ordering::Equal);
            by_entity.then_with(|| (event_times[one], one).cmp(&(event_times[other], other)))
        });
    }
    UInt32Array::from_iter_values(order.into_iter().map(|(_, row)| row))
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
fn example_columns(view: &InstalledView, named: &[(&str, usize)]) -> Vec<ExampleColumn> {
    let keys = view
        .join_keys
        .iter()
        .map(|key| (key.name.as_str(), key.data_type));
    let stored = named
        .iter()
        .map(|(name, position)| (*name, column_type(view, *position)));
    let all = keys.chain(stored).chain([(EVENT_TIME, DataType::Timestamp)]);
    all.map(|(name, data_type)| ExampleColumn {
        name: name.to_owned(),
        data_type,
    })
    .collect()
}

fn column_type(view: &InstalledView, position: usize) -> DataType {
    match position {
        CREATED_TIME_POSITION => DataType::Timestamp,
        position => view.stored().columns[position].data_type,
    }
}

/// The service's inputs, the label and the columns to keep or filter by, each with the position of its column.
fn required_columns<'a>(
    view: &InstalledView,
    plan: &'a ServicePlan,
    label: Option<&'a str>,
    keep: &'a [String],
) -> Result<Vec<(&'a str, usize)>, Failure> {
    let mut columns: Vec<(&str, usize)> = Vec::new();
    for name in plan
        .inputs()
        .into_iter()
        .chain(label)
        .chain(keep.iter().map(String::as_str))
    {
        if name == EVENT_TIME || view.join_keys.iter().any(|key| key.name == name) {
            continue;
        }
        let (position, _) = view.column(name).ok_or_else(|| {
            let known: Vec<&str> = view
                .definition
                .columns
                .iter()
                .map(|column| column.name.as_str())
                .collect();
            let view = &view.definition.name;
            let known = quoted(&known);
            let user = if keep.iter().any(|it| it == name) { "`keep`" } else { "the service or the label" };
            let reason = format!(
                "view `{view}` has no column `{name}`, which {user} needs; known: {known}. If it was renamed, apply the dataset \
                 with the new name"
            );
            Failure::invalid("spine.view", reason)
        })?;
        match columns.iter().find(|(_, known)| *known == position) {
            None => columns.push((name, position)),
            Some((other, _)) if *other == name => {}
            Some((other, _)) => {
                let reason = format!(
                    "`{name}` and `{other}` name the same column of view `{}`; use one of them",
                    view.definition.name
                );
                return Err(Failure::invalid("spine.view", reason));
            }
        }
    }
    Ok(columns)
}

fn time_column(view: &InstalledView, name: &str) -> Result<usize, Failure> {
    let found = view
        .column(name)
        .filter(|(_, column)| column.data_type == DataType::Timestamp);
    found.map(|(position, _)| position).ok_or_else(|| {
        let reason = format!("view `{}` has no timestamp column `{name}`", view.definition.name);
        Failure::invalid("spine.view.timestamp", reason)
    })
}

/// The position of the label column.
fn label_column(view: &InstalledView, name: &str) -> Result<usize, Failure> {
    view.column(name).map(|(position, _)| position).ok_or_else(|| {
        Failure::invalid(
            "label",
            format!("view `{}` has no column `{name}`", view.definition.name),
        )
    })
}

#[cfg(test)]
mod tests {
    use arrow_array::{Int64Array, StringArray};
    use arrow_select::concat::concat_batches;

    use super::*;

    #[test]
    fn keys_with_a_long_common_prefix_are_sorted() {
        let keys = StringArray::from(vec!["customer_2", "d", "customer_10", "custome"]);
        let times = || arrays::timestamps(vec![1; 4]);
        let all = arrays::batch(vec![times(), Arc::new(keys) as ArrayRef, times()]).unwrap();
        assert_eq!(sort(&all, 1).values().to_vec(), [3, 2, 0, 1]);
    }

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
        let pages = [
            page(&[(5, "b", 3, 2), (5, "b", 4, 2), (5, "b", 2, 1)]),
            page(&[(9, "a", 5, 0), (5, "a", 1, 7), (1, "c", 0, 9)]),
        ];
        let all = concat_batches(&pages[0].schema(), &pages).unwrap();
        let sorted = gather(&all, &sort(&all, 1)).unwrap();
        assert_eq!(
            sorted.column(2).as_primitive::<Int64Type>().values().to_vec(),
            [0, 1, 2, 3, 4, 5]
        );
    }
}
