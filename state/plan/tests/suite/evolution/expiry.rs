//! Replicas delete expired records at different times, so those must affect neither responses nor retained state.

use covey_state::catalog::FeatureView;
use covey_state::catalog::window::{Aggregate, Function};
use covey_state::governance::erasure::Erasure;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::row::IncomingRow;
use covey_state::rows::history::HistoryEntry;
use covey_state::time_span::{DAY, SECOND};
use covey_state::{Change, Command, Key, Record, Timestamp, Value};
use proptest::prelude::*;

use super::{Store, card, row, view};
use crate::suite::samples::VIEW;
use crate::suite::world::START;

/// The event time by which a record expires; `None` if it never does.
fn newest_time(key: &Key, record: &Record) -> Option<Timestamp> {
    match (key, record) {
        (Key::History(..), _) => Some(HistoryEntry::of(record).unwrap().newest_time()),
        (Key::Replaced(_, _, version), _) => Some(version.0.event_time),
        (Key::Tile(.., hop, start), _) => Some(start.plus_micros(hop.micros() - 1)),
        (_, Record::Event(event)) => event.versions().iter().map(|it| it.row.event_time).max(),
        _ => None,
    }
}

fn definition(has_events: bool, retention_days: i64) -> FeatureView {
    FeatureView {
        ttl_micros: Some(DAY),
        retention_micros: Some(retention_days * DAY),
        event_key: if has_events { vec!["id".to_owned()] } else { Vec::new() },
        ..view(&["x", "id"])
    }
}

/// Two replicas of a group. Only the second deletes its expired records.
struct Replicas([Store; 2]);

impl Replicas {
    fn new(view: &FeatureView) -> Self {
        Self([Store::new(view), Store::new(view)])
    }

    fn retained_since(&self) -> Timestamp {
        let Some(Record::Clock(clock)) = self.0[0].0.get(&Key::Clock) else {
            panic!("the group has no clock");
        };
        self.0[0].head().retained_since(clock.now).unwrap()
    }

    /// Applies a change to both replicas, and checks that their responses and retained records are equal.
    fn apply<T: PartialEq + std::fmt::Debug>(&mut self, change: impl Fn(&mut Store) -> T) {
        let [one, other] = self.0.each_mut().map(change);
        assert_eq!(one, other, "responses");
        let since = self.retained_since().floor_to(DAY);
        let is_retained =
            |(key, record): &(&Key, &Record)| newest_time(key, record).is_none_or(|at| at >= since);
        let [one, other] = self
            .0
            .each_ref()
            .map(|store| store.0.map.entries().filter(is_retained).collect::<Vec<_>>());
        assert_eq!(one, other, "retained records");
    }

    fn push(&mut self, rows: &[IncomingRow], deleted: &[u32]) {
        self.apply(|store| store.push(rows.to_vec(), deleted));
    }

    fn backfill(&mut self, rows: u64) {
        self.apply(|store| {
            store
                .0
                .execute(Command::Lifecycle(LifecycleCommand::Backfill(VIEW, rows)))
                .unwrap()
        });
    }

    fn advance(&mut self, days: i64) {
        for store in &mut self.0 {
            store.0.index += u64::try_from(days * DAY / SECOND).unwrap();
        }
        // The group's clock advances only with a command.
        self.backfill(1);
    }

    /// Deletes what a compaction would. Returns the number of records.
    fn compact(&mut self) -> usize {
        let cutoff = self.retained_since().plus_micros(-DAY);
        let map = &mut self.0[1].0.map;
        let expired = map
            .entries()
            .filter(|(key, record)| newest_time(key, record).is_some_and(|at| at < cutoff));
        let keys: Vec<Key> = expired.map(|(key, _)| key.clone()).collect();
        for key in &keys {
            map.apply(Change::Delete(key.clone()));
        }
        keys.len()
    }

    fn current_row(&self) -> Option<Record> {
        self.0[0].0.get(&Key::Latest(card(), VIEW))
    }
}

/// Replicas on day 20, with one expired event whose id is 1.
fn with_expired_event() -> Replicas {
    let mut replicas = Replicas::new(&definition(true, 16));
    replicas.push(&[row(1, &[10, 1])], &[]);
    replicas.advance(20);
    assert_eq!(replicas.compact(), 2, "the row and its event");
    replicas
}

#[test]
fn a_row_with_the_id_of_an_expired_event_is_a_new_event() {
    let mut replicas = with_expired_event();
    replicas.push(&[row(-19 * 24, &[20, 1])], &[]);
    assert_eq!(replicas.0[0].0.get(&Key::Replacement(card(), VIEW)), None);
}

#[test]
fn deleting_the_last_retained_event_does_not_make_an_expired_row_current() {
    let mut replicas = with_expired_event();
    let retained = [row(-19 * 24, &[20, 2])];
    replicas.push(&retained, &[]);
    replicas.push(&retained, &[0]);
    assert_eq!(replicas.current_row(), None);
}

#[test]
fn replacing_an_expired_row_does_not_change_the_blocks_of_other_rows() {
    // After the retention grows, rows are accepted although they have expired.
    let mut replicas = Replicas::new(&definition(true, 20));
    replicas.apply(|store| store.declare(&definition(true, 64)));
    // Event 1 has a retained version, and an expired one that is current.
    replicas.push(&[row(1, &[10, 1]), row(2, &[10, 2])], &[]);
    replicas.push(&[row(30 * 24, &[10, 1])], &[]);
    replicas.push(&[row(2, &[10, 2])], &[0]);
    assert_eq!(replicas.current_row(), None);
    assert_eq!(replicas.compact(), 1);
    // One block can hold these rows, of which four precede the oldest stored day.
    let mut rows: Vec<_> = (499..=506).map(|hours| row(hours, &[10, hours])).collect();
    let oldest = replicas.retained_since().floor_to(DAY);
    assert_eq!(rows.iter().filter(|row| row.event_time < oldest).count(), 4);
    rows.push(row(1, &[30, 1]));
    replicas.push(&rows, &[]);
}

/// Replicas that accept expired rows, because the retention has grown.
fn with_longer_retention(has_events: bool) -> Replicas {
    let mut replicas = Replicas::new(&definition(has_events, 20));
    replicas.apply(|store| store.declare(&definition(has_events, 64)));
    replicas
}

#[test]
fn repeating_an_expired_row_has_one_result() {
    let mut replicas = with_longer_retention(false);
    let rows = [row(30 * 24, &[10, 1])];
    replicas.push(&rows, &[]);
    assert_eq!(replicas.compact(), 1);
    replicas.push(&rows, &[]);
}

#[test]
fn deleting_an_event_whose_current_version_has_expired_removes_the_current_row() {
    let mut replicas = with_longer_retention(true);
    let expired = [row(30 * 24, &[10, 1])];
    replicas.push(&[row(1, &[10, 1])], &[]);
    replicas.push(&expired, &[]);
    assert_eq!(replicas.compact(), 1);
    replicas.push(&expired, &[0]);
    assert_eq!(replicas.current_row(), None);
}

/// A row's age in quarters of a day, its number among the rows of that time, its value, and whether it is a deletion.
type Fact = (i64, i64, i64, bool);

#[derive(Debug, Clone)]
enum Step {
    Push(Vec<Fact>),
    /// Adds a column and an aggregate, and repeats the retained rows of the last push with that column.
    Fill,
    Advance(i64),
    Compact,
    Backfill(u64),
    Erase,
}

fn step() -> impl Strategy<Value = Step> {
    let fact = (0..60_i64, 0..3_i64, 0..3_i64, prop::bool::weighted(0.2));
    // Enough rows for a tile.
    let burst = (0..60_i64).prop_map(|age| {
        (0..40_i64)
            .map(|number| (age, number, 1_i64, false))
            .collect::<Vec<Fact>>()
    });
    prop_oneof![
        6 => prop::collection::vec(fact, 1..25).prop_map(Step::Push),
        2 => burst.prop_map(Step::Push),
        2 => Just(Step::Fill),
        4 => (1..12_i64).prop_map(Step::Advance),
        4 => Just(Step::Compact),
        2 => (1..60_u64).prop_map(Step::Backfill),
        1 => Just(Step::Erase),
    ]
}

/// The row of a fact on this day. Its id recurs after 20 days, when the earlier event has expired.
fn row_on(day: i64, (age, number, value, _): Fact) -> IncomingRow {
    let quarter = 4 * day - age;
    row(-6 * quarter, &[value, 40 * quarter.rem_euclid(80) + number])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn expired_records_affect_no_command(steps in prop::collection::vec(step(), 10..40), has_events in any::<bool>()) {
        let narrow = definition(has_events, 16);
        let mut wide = FeatureView { columns: view(&["x", "id", "y"]).columns, ..narrow.clone() };
        wide.aggregates.push(Aggregate::new("y", Function::Max, 7 * DAY));
        let mut replicas = Replicas::new(&narrow);
        let mut day = 0;
        let mut last = Vec::<IncomingRow>::new();
        for step in steps {
            match step {
                Step::Push(facts) => {
                    let deleted = (0_u32..).zip(&facts).filter(|(_, fact)| has_events && fact.3);
                    let deleted: Vec<u32> = deleted.map(|(ordinal, _)| ordinal).collect();
                    last = facts.iter().map(|fact| row_on(day, *fact)).collect();
                    replicas.push(&last, &deleted);
                }
                Step::Fill => {
                    if replicas.0[0].head().schema_version == 1 {
                        replicas.apply(|store| store.declare(&wide));
                    }
                    let mut rows = std::mem::take(&mut last);
                    rows.retain(|row| row.event_time > START.plus_micros((day - 15) * DAY));
                    for row in &mut rows {
                        row.values.push(Value::Int64(7));
                    }
                    if !rows.is_empty() {
                        replicas.push(&rows, &[]);
                    }
                }
                Step::Advance(days) => {
                    day += days;
                    replicas.advance(days);
                }
                Step::Compact => {
                    replicas.compact();
                }
                Step::Backfill(rows) => replicas.backfill(rows),
                Step::Erase => {
                    let erasure = Command::Erase(Erasure::Rows { view: VIEW, entity: card() });
                    replicas.apply(|store| store.0.execute(erasure.clone()).unwrap());
                }
            }
        }
    }
}
