//! Computes the feature values of many entities from one consistent view of one group.
//!
//! Only this module converts stored rows to feature values, for online reads as well as for training sets.

mod builder;
mod request;

use std::iter::repeat_with;

use covey_runtime::service_plan::FeatureSource;
use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::row::Columns;
use covey_state::rows::read::{self, AsOf, Cover, KeptValues, ReadTime, Sweep, WindowPlan, Windows};
use covey_state::{Fault, GroupId, StateReader, Timestamp, Value};
use serde::{Deserialize, Serialize};

use crate::group::ReserveMemory;
use builder::ViewValuesBuilder;
pub use request::ViewRead;

/// The status of a feature value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeatureStatus {
    /// The feature has a value.
    Present,
    /// The row has a null, or the window contains no value.
    Null,
    /// The entity has no row.
    NotFound,
    /// The row is older than the view's TTL.
    OutsideMaxAge,
    /// The feature needs rows that an earlier, shorter retention deleted.
    IncompleteHistory,
    /// The feature needs a window that ends in the future. Only the node that assembles the vector sets this.
    IncompleteWindow,
}

/// The result of a [`ViewRead`]: one list for each feature, with one entry for each row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ViewValues {
    /// The values.
    pub columns: Vec<Vec<Value>>,
    pub statuses: Vec<Vec<FeatureStatus>>,
}

impl ViewValues {
    /// The result if no entity has a row.
    pub fn not_found(features: usize, rows: usize) -> Self {
        let nulls = || repeat_with(|| Value::Null).take(rows).collect();
        Self {
            columns: repeat_with(nulls).take(features).collect(),
            statuses: vec![vec![FeatureStatus::NotFound; rows]; features],
        }
    }
}

/// If an entity is read at this many timestamps or more, a sweep over its rows is tried before its tiles.
const SWEEP_TIMESTAMPS_MIN: usize = 2;
/// The maximum number of timestamps per sweep.
const SWEEP_TIMESTAMPS_MAX: usize = 16_384;
/// The maximum number of runs that an entity's timestamps are split into at gaps.
const RUNS_MAX: i64 = 3;

/// Reads the values. Rows after the log index `through` are not visible. Memory for strings is reserved as they are read.
pub(super) fn read_values(
    group: &dyn StateReader,
    request: &ViewRead,
    through: Option<u64>,
    reserve: ReserveMemory<'_>,
) -> Result<ViewValues, Fault> {
    let order = request.reading_order();
    let is_same_entity = |one: &usize, other: &usize| request.rows[*one].0 == request.rows[*other].0;
    let mut entities: Vec<&[usize]> = order.chunk_by(is_same_entity).collect();
    entities.sort_unstable_by_key(|indexes| request.entity(indexes[0]));
    let kept_since = if through.is_none() { request.view.kept_since } else { None };
    let mut builder = ViewValuesBuilder::new(request, kept_since, reserve);
    Reader::new(request, through).read(group, &entities, &mut builder)?;
    builder.finish()
}

/// Like [`read_values`], for entities in several groups. `owners` has the group of each entity. `None` if a group cannot be read.
pub(super) fn read_across<'g, R: StateReader + 'g>(
    request: &ViewRead,
    owners: &[GroupId],
    open: impl Fn(GroupId) -> Option<&'g R>,
    reserve: ReserveMemory<'_>,
) -> Option<ViewValues> {
    let order = request.reading_order();
    let entity = |row: usize| request.rows[row].0;
    let owner = |indexes: &[usize]| owners[entity(indexes[0])];
    let mut entities: Vec<&[usize]> = order
        .chunk_by(|one, other| entity(*one) == entity(*other))
        .collect();
    entities.sort_unstable_by_key(|indexes| owners[entity(indexes[0])]);
    let mut builder = ViewValuesBuilder::new(request, request.view.kept_since, reserve);
    let reader = Reader::new(request, None);
    for owned in entities.chunk_by(|one, other| owner(one) == owner(other)) {
        let group: &R = open(owner(owned[0]))?;
        reader.read(group, owned, &mut builder).ok()?;
    }
    builder.finish().ok()
}

/// Executes a [`ViewRead`].
struct Reader<'a> {
    request: &'a ViewRead,
    through: Option<u64>,
    /// The positions of the requested columns and aggregates, in feature order.
    columns: Vec<usize>,
    aggregates: Vec<usize>,
    /// Whether other reads are likely to reuse the window sums. A historical replay would only evict theirs.
    shares_sums: bool,
}

impl<'a> Reader<'a> {
    fn new(request: &'a ViewRead, through: Option<u64>) -> Self {
        let mut columns = Vec::with_capacity(request.sources.len());
        let mut aggregates = Vec::new();
        for source in request.sources.iter() {
            match source {
                FeatureSource::Column(position) => columns.push(*position),
                FeatureSource::Aggregate(position) => aggregates.push(*position),
                FeatureSource::EventTime => {}
            }
        }
        Self {
            request,
            through,
            columns,
            shares_sums: !aggregates.is_empty() && request.is_within(Hop::FiveMinutes.micros()),
            aggregates,
        }
    }

    /// Reads entities of one group, each given by the indexes of its rows.
    fn read(
        &self,
        group: &dyn StateReader,
        entities: &[&[usize]],
        builder: &mut ViewValuesBuilder<'_>,
    ) -> Result<(), Fault> {
        let earlier;
        let remaining = if self.reads_current() {
            earlier = self.read_current(group, entities, builder)?;
            earlier.as_slice()
        } else {
            entities
        };
        if remaining.is_empty() {
            return Ok(());
        }
        self.read_as_of(group, remaining, builder)
    }

    /// Whether a bulk read of each entity's newest row is likely to suffice. Window reads find that row anyway.
    fn reads_current(&self) -> bool {
        let is_now =
            |(_, read_time): &(usize, ReadTime)| matches!(read_time, ReadTime::Now(_) | ReadTime::Before(_));
        self.aggregates.is_empty() && self.through.is_none() && self.request.rows.iter().all(is_now)
    }

    /// Reads each entity's newest row. Returns the entities for which it is not current at all requested timestamps.
    fn read_current<'p>(
        &self,
        group: &dyn StateReader,
        entities: &[&'p [usize]],
        builder: &mut ViewValuesBuilder<'_>,
    ) -> Result<Vec<&'p [usize]>, Fault> {
        let view = &*self.request.view;
        let keys = entities.iter().map(|indexes| self.request.entity(indexes[0]));
        let keys: Vec<&EntityKey> = keys.collect();
        let mut earlier = Vec::new();
        let columns = Columns::Only(&self.columns);
        group.newest_rows((&keys, view.id), columns, &mut |entity, newest| {
            let indexes = entities[entity];
            // A row that is current at the oldest timestamp is current at all later ones.
            if read::is_current(group, (keys[entity], view), newest, self.as_of(indexes[0]))? {
                return indexes
                    .iter()
                    .try_for_each(|index| builder.fill(*index, newest, []));
            }
            earlier.push(indexes);
            Ok(())
        })?;
        Ok(earlier)
    }

    /// Reads each entity as of all its timestamps.
    fn read_as_of(
        &self,
        group: &dyn StateReader,
        entities: &[&[usize]],
        builder: &mut ViewValuesBuilder<'_>,
    ) -> Result<(), Fault> {
        let plan = WindowPlan::new(group, &self.request.view, &self.aggregates, &self.columns)?;
        let mut cover = plan.cover(ReadTime::Before(Timestamp::MIN));
        let mut kept = KeptValues::new(group, &self.request.view, &self.columns, self.through);
        let runs = entities
            .iter()
            .flat_map(|indexes| self.runs(indexes, plan.lookback_micros()));
        for indexes in runs.flat_map(|indexes| indexes.chunks(SWEEP_TIMESTAMPS_MAX)) {
            if indexes.len() < SWEEP_TIMESTAMPS_MIN
                || !self.sweep(group, &plan, &mut kept, indexes, builder)?
            {
                self.read_tiles(group, &plan, &mut cover, &mut kept, indexes, builder)?;
            }
        }
        Ok(())
    }

    /// Splits an entity's timestamps at large gaps that no window spans, so that the rows in the gaps are skipped.
    fn runs<'p>(&self, indexes: &'p [usize], reach_micros: i64) -> impl Iterator<Item = &'p [usize]> {
        let distance = |one: &usize, next: &usize| {
            let [one, next] = [one, next].map(|index| self.request.rows[*index].1.at().micros());
            next.saturating_sub(one)
        };
        let gap = reach_micros.max(distance(&indexes[0], &indexes[indexes.len() - 1]) / RUNS_MAX);
        indexes.chunk_by(move |one, next| distance(one, next) <= gap)
    }

    /// Reads an entity in one pass over its rows. Returns `false` without output if a sweep is not worthwhile.
    fn sweep(
        &self,
        group: &dyn StateReader,
        plan: &WindowPlan<'_>,
        kept: &mut KeptValues<'_>,
        indexes: &[usize],
        builder: &mut ViewValuesBuilder<'_>,
    ) -> Result<bool, Fault> {
        let rows = &self.request.rows;
        let read_times: Vec<ReadTime> = indexes.iter().map(|index| rows[*index].1).collect();
        if read_times.first() == read_times.last() {
            return Ok(false);
        }
        let entity = self.request.entity(indexes[0]);
        let Some(sweep) = Sweep::read(group, entity, plan, &read_times, self.through)? else {
            return Ok(false);
        };
        sweep.visit(&mut |read_time, newest, aggregates| {
            let row = newest.map(|row| kept.complete(entity, row, read_times[read_time]));
            builder.fill(
                indexes[read_time],
                row.transpose()?.as_deref(),
                aggregates.drain(..),
            )
        })?;
        Ok(true)
    }

    /// Reads an entity from its tiles, newest timestamp first. `cover` belongs to the last timestamp read.
    fn read_tiles(
        &self,
        group: &dyn StateReader,
        plan: &WindowPlan<'_>,
        cover: &mut Cover,
        kept: &mut KeptValues<'_>,
        indexes: &[usize],
        builder: &mut ViewValuesBuilder<'_>,
    ) -> Result<(), Fault> {
        let rows = &self.request.rows;
        let view = &*self.request.view;
        let read_times = indexes.chunk_by(|one, other| rows[*one].1 == rows[*other].1);
        let entity = self.request.entity(indexes[0]);
        let windows = Windows::new(group, entity, plan, self.through).with_row_scan();
        let mut windows = if self.shares_sums && read_times.clone().count() == 1 {
            windows
        } else {
            windows.without_shared_cache()
        };
        for same in read_times.rev() {
            let index = same[0];
            let read_time = rows[same[0]].1;
            if cover.read_time() != read_time {
                *cover = plan.cover(read_time);
            }
            let aggregates = windows.at(cover)?;
            let latest;
            let newest = if let ReadTime::Now(_) = read_time {
                // The current row may have an event time in the future, outside every window.
                latest = read::latest_row(group, entity, view, self.as_of(index))?;
                latest.as_ref()
            } else {
                windows.newest()
            };
            let row = newest.map(|row| kept.complete(entity, row, read_time));
            builder.fill(index, row.transpose()?.as_deref(), aggregates)?;
            same[1..]
                .iter()
                .try_for_each(|other| builder.copy(index, *other))?;
        }
        Ok(())
    }

    fn as_of(&self, index: usize) -> AsOf {
        AsOf {
            read_time: self.request.rows[index].1,
            through: self.through,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use covey_state::time_span::{HOUR, MINUTE};
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    const NOON: i64 = 12 * HOUR;

    fn jfk() -> Value {
        Value::String("JFK".to_owned())
    }

    fn wind(number: f64) -> Vec<Value> {
        vec![Value::Float64(number), Value::Null]
    }

    /// Reads `wind`, `gust` and the mean of `wind` over three hours.
    fn read(
        replay: &TestGroup,
        entity: &str,
        read_time: ReadTime,
        through: Option<u64>,
    ) -> Vec<(Value, FeatureStatus)> {
        let sources = [
            FeatureSource::Column(0),
            FeatureSource::Column(1),
            FeatureSource::Aggregate(0),
        ];
        let rows = vec![(EntityKey::text(entity), read_time)];
        let request = ViewRead::from_rows(Arc::new(sample::weather()), sources.into(), rows);
        let values = read_values(&replay.group, &request, through, &|_| Ok(())).unwrap();
        let columns = values.columns.into_iter().zip(values.statuses);
        columns
            .map(|(column, statuses)| (column[0].clone(), statuses[0]))
            .collect()
    }

    fn as_of(at: i64) -> ReadTime {
        ReadTime::AsOf(Timestamp::from_micros(at))
    }

    #[test]
    fn a_training_read_sees_what_an_online_read_saw_before_the_correction() {
        let mut replay = TestGroup::new(sample::weather());
        replay.push(jfk(), NOON - HOUR, wind(2.0));
        let through = replay.push(jfk(), NOON, wind(4.0));
        let served = read(&replay, "JFK", ReadTime::Now(Timestamp::from_micros(NOON)), None);
        replay.push(jfk(), NOON, wind(9.0));
        replay.push(jfk(), NOON - 2 * HOUR, wind(100.0));
        assert_eq!(read(&replay, "JFK", as_of(NOON), Some(through)), served);
        assert_eq!(served[0], (Value::Float64(4.0), FeatureStatus::Present));
        assert_eq!(served[1], (Value::Null, FeatureStatus::Null));
        assert_eq!(served[2], (Value::Float64(3.0), FeatureStatus::Present));
        assert_eq!(read(&replay, "JFK", as_of(NOON), None)[0].0, Value::Float64(9.0));
    }

    #[test]
    fn rows_after_the_timestamp_are_invisible() {
        let mut replay = TestGroup::new(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        replay.push(jfk(), NOON + 1, wind(4.0));
        let values = read(&replay, "JFK", as_of(NOON), None);
        assert_eq!(values[0].0, Value::Float64(2.0));
        assert_eq!(values[2].0, Value::Float64(2.0));
    }

    #[test]
    fn expired_row_yields_null_and_unknown_entity_is_not_found() {
        let mut replay = TestGroup::new(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        let fresh = as_of(NOON + HOUR);
        let stale = as_of(NOON + HOUR + MINUTE);
        assert_eq!(read(&replay, "JFK", fresh, None)[0].1, FeatureStatus::Present);
        assert_eq!(
            read(&replay, "JFK", stale, None)[0],
            (Value::Null, FeatureStatus::OutsideMaxAge)
        );
        assert_eq!(
            read(&replay, "LGA", fresh, None)[0],
            (Value::Null, FeatureStatus::NotFound)
        );
        assert_eq!(
            read(&replay, "LGA", fresh, None)[2],
            (Value::Null, FeatureStatus::Null)
        );
    }

    #[test]
    fn duplicate_rows_in_one_read_get_equal_values() {
        let mut replay = TestGroup::new(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        let jfk = EntityKey::text("JFK");
        let lga = EntityKey::text("LGA");
        let rows = [&jfk, &lga, &jfk].map(|entity| (entity.clone(), as_of(NOON)));
        assert_eq!(
            winds(&replay, rows.into()),
            [Value::Float64(2.0), Value::Null, Value::Float64(2.0)]
        );
    }

    fn winds(replay: &TestGroup, rows: Vec<(EntityKey, ReadTime)>) -> Vec<Value> {
        let sources = [FeatureSource::Column(0)].into();
        let request = ViewRead::from_rows(Arc::new(sample::weather()), sources, rows);
        let values = read_values(&replay.group, &request, None, &|_| Ok(())).unwrap();
        values.columns.concat()
    }

    #[test]
    fn newest_row_applies_only_to_later_timestamps() {
        let mut replay = TestGroup::new(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        replay.push(jfk(), NOON + 10, wind(4.0));
        let row = |after| {
            (
                EntityKey::text("JFK"),
                ReadTime::Before(Timestamp::from_micros(NOON + after)),
            )
        };
        let old = Value::Float64(2.0);
        let new = Value::Float64(4.0);
        assert_eq!(
            winds(&replay, [11, 10].map(row).into()),
            [new.clone(), old.clone()]
        );
        assert_eq!(
            winds(&replay, [12, 0, 10, 11, 1].map(row).into()),
            [new.clone(), Value::Null, old.clone(), new, old]
        );
    }
}
