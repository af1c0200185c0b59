//! Computes the feature values of many entities from one consistent view of one group.
//!
//! Only this module converts stored rows to feature values, for online reads as well as for training sets.

mod answer;
mod request;

use std::iter::repeat_with;

use covey_runtime::service_plan::FeatureSource;
use covey_state::entity::EntityKey;
use covey_state::read::{self, AsOf, Cover, Moment, Sweep, WindowPlan, Windows};
use covey_state::row::Columns;
use covey_state::window::Hop;
use covey_state::{Fault, StateReader, Timestamp, Value};
use serde::{Deserialize, Serialize};

use crate::group::Pay;
use crate::group::nearby::Nearby;
use answer::Answer;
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
}

/// The result of a [`ViewRead`]: one list for each feature, with one entry for each row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ViewValues {
    /// The values.
    pub columns: Vec<Vec<Value>>,
    /// The statuses of the values.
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

/// Records are cached between reads if an entity is read at this many timestamps or more.
const KEEP_MOMENTS_MIN: usize = 8;
/// If an entity is read at this many timestamps or more, a sweep over its rows is tried before its tiles.
const SWEPT_MOMENTS_MIN: usize = 4;
/// The maximum number of timestamps per sweep.
const SWEPT_MOMENTS_MAX: usize = 16_384;
/// The maximum number of runs that an entity's timestamps are split into at gaps.
const RUNS_MAX: i64 = 3;

/// Reads the values. Rows after the log index `through` are not visible. Memory for strings is reserved as they are read.
pub(super) fn read_values(
    group: &dyn StateReader,
    wanted: &ViewRead,
    through: Option<u64>,
    pay: Pay<'_>,
) -> Result<ViewValues, Fault> {
    let order = wanted.reading_order();
    let is_same_entity = |one: &usize, other: &usize| wanted.rows[*one].0 == wanted.rows[*other].0;
    let mut entities: Vec<&[usize]> = order.chunk_by(is_same_entity).collect();
    entities.sort_unstable_by_key(|places| wanted.entity(places[0]));
    let mut answer = Answer::new(wanted, pay);
    let reader = Reader::new(wanted, through);
    if reader.reads_current() {
        entities = reader.read_current(group, &entities, &mut answer)?;
    }
    if !entities.is_empty() {
        reader.read_moments(group, &entities, &mut answer)?;
    }
    answer.finish()
}

/// Executes a [`ViewRead`].
struct Reader<'a> {
    wanted: &'a ViewRead,
    through: Option<u64>,
    /// The positions of the requested columns and aggregates, in feature order.
    columns: Vec<usize>,
    aggregates: Vec<usize>,
    /// Whether other reads are likely to reuse the window sums. A historical replay would only evict theirs.
    shares_sums: bool,
}

impl<'a> Reader<'a> {
    fn new(wanted: &'a ViewRead, through: Option<u64>) -> Self {
        let (mut columns, mut aggregates) = (Vec::new(), Vec::new());
        for source in wanted.sources.iter() {
            match source {
                FeatureSource::Column(position) => columns.push(*position),
                FeatureSource::Aggregate(position) => aggregates.push(*position),
                FeatureSource::EventTime => {}
            }
        }
        Self {
            wanted,
            through,
            columns,
            shares_sums: !aggregates.is_empty() && wanted.is_within(Hop::FiveMinutes.micros()),
            aggregates,
        }
    }

    /// Whether a bulk read of each entity's newest row is likely to suffice. Window reads find that row anyway.
    fn reads_current(&self) -> bool {
        let is_now = |(_, moment): &(usize, Moment)| !matches!(moment, Moment::AsOf(_));
        self.aggregates.is_empty() && self.through.is_none() && self.wanted.rows.iter().all(is_now)
    }

    /// Reads each entity's newest row. Returns the entities for which it is not current at all requested timestamps.
    fn read_current<'p>(
        &self,
        group: &dyn StateReader,
        entities: &[&'p [usize]],
        answer: &mut Answer<'_>,
    ) -> Result<Vec<&'p [usize]>, Fault> {
        let view = &*self.wanted.view;
        let keys = entities.iter().map(|places| self.wanted.entity(places[0]));
        let (keys, mut earlier): (Vec<&EntityKey>, _) = (keys.collect(), Vec::new());
        let columns = Columns::Only(&self.columns);
        group.newest_rows((&keys, view.id), columns, &mut |entity, newest| {
            let places = entities[entity];
            // A row that is current at the oldest timestamp is current at all later ones.
            if read::is_current(group, (keys[entity], view), newest, self.as_of(places[0]))? {
                return places
                    .iter()
                    .try_for_each(|place| answer.fill(*place, newest, []));
            }
            earlier.push(places);
            Ok(())
        })?;
        Ok(earlier)
    }

    /// Reads each entity as of all its timestamps.
    fn read_moments(
        &self,
        group: &dyn StateReader,
        entities: &[&[usize]],
        answer: &mut Answer<'_>,
    ) -> Result<(), Fault> {
        let plan = WindowPlan::new(group, &self.wanted.view, &self.aggregates, &self.columns)?;
        let mut cover = plan.cover(Moment::Before(Timestamp::MIN));
        let runs = entities
            .iter()
            .flat_map(|places| self.runs(places, plan.reach_micros()));
        for places in runs.flat_map(|places| places.chunks(SWEPT_MOMENTS_MAX)) {
            if places.len() < SWEPT_MOMENTS_MIN || !self.sweep(group, &plan, places, answer)? {
                self.read_tiles(group, (&plan, &mut cover), places, answer)?;
            }
        }
        Ok(())
    }

    /// Splits an entity's timestamps at large gaps that no window spans, so that the rows in the gaps are skipped.
    fn runs<'p>(&self, places: &'p [usize], reach_micros: i64) -> impl Iterator<Item = &'p [usize]> {
        let apart = |one: &usize, next: &usize| {
            let [one, next] = [one, next].map(|place| self.wanted.rows[*place].1.at().micros());
            next.saturating_sub(one)
        };
        let gap = reach_micros.max(apart(&places[0], &places[places.len() - 1]) / RUNS_MAX);
        places.chunk_by(move |one, next| apart(one, next) <= gap)
    }

    /// Reads an entity in one pass over its rows. Returns `false` without output if a sweep is not worthwhile.
    fn sweep(
        &self,
        group: &dyn StateReader,
        plan: &WindowPlan<'_>,
        places: &[usize],
        answer: &mut Answer<'_>,
    ) -> Result<bool, Fault> {
        let rows = &self.wanted.rows;
        let moments: Vec<Moment> = places.iter().map(|place| rows[*place].1).collect();
        if moments.first() == moments.last() {
            return Ok(false);
        }
        let Some(sweep) = Sweep::read(
            group,
            (self.wanted.entity(places[0]), plan),
            &moments,
            self.through,
        )?
        else {
            return Ok(false);
        };
        sweep.visit(&mut |moment, newest, aggregates| {
            answer.fill(places[moment], newest, aggregates.drain(..))
        })?;
        Ok(true)
    }

    /// Reads an entity from its tiles, newest timestamp first. `cover` belongs to the last timestamp read.
    fn read_tiles(
        &self,
        group: &dyn StateReader,
        (plan, cover): (&WindowPlan<'_>, &mut Cover),
        places: &[usize],
        answer: &mut Answer<'_>,
    ) -> Result<(), Fault> {
        let (rows, view) = (&self.wanted.rows, &*self.wanted.view);
        let moments = places.chunk_by(|one, other| rows[*one].1 == rows[*other].1);
        let (count, nearby) = (moments.clone().count(), Nearby::new(group));
        let group: &dyn StateReader = match count < KEEP_MOMENTS_MIN {
            true => group,
            false => &nearby,
        };
        let entity = self.wanted.entity(places[0]);
        let windows = Windows::new(group, entity, plan, self.through).walking();
        let mut windows = match count {
            1 if self.shares_sums => windows,
            1 => windows.unshared(),
            _ => windows.keeping(),
        };
        for same in moments.rev() {
            let (place, moment) = (same[0], rows[same[0]].1);
            if cover.moment() != moment {
                *cover = plan.cover(moment);
            }
            let aggregates = windows.at(cover)?;
            if let Moment::Now(_) = moment {
                // The current row may have an event time in the future, outside every window.
                let found = read::latest_row(group, entity, view, self.as_of(place))?;
                answer.fill(place, found.as_ref(), aggregates)?;
            } else {
                answer.fill(place, windows.newest(), aggregates)?;
            }
            same[1..]
                .iter()
                .try_for_each(|other| answer.copy(place, *other))?;
        }
        Ok(())
    }

    fn as_of(&self, place: usize) -> AsOf {
        AsOf {
            moment: self.wanted.rows[place].1,
            through: self.through,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use covey_state::window::{HOUR, MINUTE};
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::Replay;

    const NOON: i64 = 12 * HOUR;

    fn jfk() -> Value {
        Value::String("JFK".to_owned())
    }

    fn wind(number: f64) -> Vec<Value> {
        vec![Value::Float64(number), Value::Null]
    }

    /// Reads `wind`, `gust` and the mean of `wind` over three hours.
    fn read(
        replay: &Replay,
        entity: &str,
        moment: Moment,
        through: Option<u64>,
    ) -> Vec<(Value, FeatureStatus)> {
        let sources = [
            FeatureSource::Column(0),
            FeatureSource::Column(1),
            FeatureSource::Aggregate(0),
        ];
        let rows = vec![(EntityKey::text(entity), moment)];
        let wanted = ViewRead::of_rows(Arc::new(sample::weather()), sources.into(), rows);
        let values = read_values(&replay.group, &wanted, through, &|_| Ok(())).unwrap();
        let columns = values.columns.into_iter().zip(values.statuses);
        columns
            .map(|(column, statuses)| (column[0].clone(), statuses[0]))
            .collect()
    }

    fn as_of(at: i64) -> Moment {
        Moment::AsOf(Timestamp::from_micros(at))
    }

    #[test]
    fn a_training_read_sees_what_an_online_read_saw_before_the_correction() {
        let mut replay = Replay::of(sample::weather());
        replay.push(jfk(), NOON - HOUR, wind(2.0));
        let through = replay.push(jfk(), NOON, wind(4.0));
        let served = read(&replay, "JFK", Moment::Now(Timestamp::from_micros(NOON)), None);
        replay.push(jfk(), NOON, wind(9.0));
        replay.push(jfk(), NOON - 2 * HOUR, wind(100.0));
        assert_eq!(read(&replay, "JFK", as_of(NOON), Some(through)), served);
        assert_eq!(served[0], (Value::Float64(4.0), FeatureStatus::Present));
        assert_eq!(served[1], (Value::Null, FeatureStatus::Null));
        assert_eq!(served[2], (Value::Float64(3.0), FeatureStatus::Present));
        assert_eq!(read(&replay, "JFK", as_of(NOON), None)[0].0, Value::Float64(9.0));
    }

    #[test]
    fn nothing_after_the_moment_is_seen() {
        let mut replay = Replay::of(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        replay.push(jfk(), NOON + 1, wind(4.0));
        let values = read(&replay, "JFK", as_of(NOON), None);
        assert_eq!(values[0].0, Value::Float64(2.0));
        assert_eq!(values[2].0, Value::Float64(2.0));
    }

    #[test]
    fn a_row_beyond_its_age_yields_null_and_an_unknown_entity_is_not_found() {
        let mut replay = Replay::of(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        let (fresh, stale) = (as_of(NOON + HOUR), as_of(NOON + HOUR + MINUTE));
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
    fn equal_rows_of_one_read_get_equal_values_in_their_own_places() {
        let mut replay = Replay::of(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        let (jfk, lga) = (EntityKey::text("JFK"), EntityKey::text("LGA"));
        let rows = [&jfk, &lga, &jfk].map(|entity| (entity.clone(), as_of(NOON)));
        assert_eq!(
            winds(&replay, rows.into()),
            [Value::Float64(2.0), Value::Null, Value::Float64(2.0)]
        );
    }

    fn winds(replay: &Replay, rows: Vec<(EntityKey, Moment)>) -> Vec<Value> {
        let sources = [FeatureSource::Column(0)].into();
        let wanted = ViewRead::of_rows(Arc::new(sample::weather()), sources, rows);
        let values = read_values(&replay.group, &wanted, None, &|_| Ok(())).unwrap();
        values.columns.concat()
    }

    #[test]
    fn the_newest_row_answers_only_the_moments_after_it() {
        let mut replay = Replay::of(sample::weather());
        replay.push(jfk(), NOON, wind(2.0));
        replay.push(jfk(), NOON + 10, wind(4.0));
        let row = |after| {
            (
                EntityKey::text("JFK"),
                Moment::Before(Timestamp::from_micros(NOON + after)),
            )
        };
        let (old, new) = (Value::Float64(2.0), Value::Float64(4.0));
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
