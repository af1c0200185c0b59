//! Compares sealed history with the row layout of cluster version 2, and checks that busy entities are cheap to read.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::machine::output::CommandOutput;
use covey_state::row::{Columns, IncomingRow, RowVersion};
use covey_state::rows::history::HistoryEntry;
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::{self, AsOf, ReadTime, Scan, Sweep, WindowPlan, Windows, latest_row};
use covey_state::time_span::{DAY, HOUR, MINUTE, SECOND};
use covey_state::{Change, ClusterVersion, Command, Fault, Key, Record, Row, StateReader, Timestamp, Value};

use super::{every_window, read};
use crate::suite::samples::{self, VIEW};
use crate::suite::world::{START, TestGroup};

/// Windows of each tile width, one of which starts at any second. `n` is the event key, if there is one.
fn definition(has_events: bool) -> FeatureView {
    let mut view = FeatureView {
        aggregates: vec![
            Aggregate::new("x", Function::Sum, 30 * DAY),
            Aggregate::new("x", Function::Variance, DAY),
            Aggregate::new("x", Function::Last, HOUR),
            Aggregate {
                step_micros: Some(SECOND),
                ..Aggregate::new("x", Function::Count, 10 * MINUTE)
            },
        ],
        ..every_window()
    };
    view.columns[1].nullable = false;
    if has_events {
        view.event_key.push("n".to_owned());
    }
    view
}

fn row(ago: i64, id: i64, delay: i64) -> IncomingRow {
    IncomingRow {
        key: vec![Value::String("c0".to_owned())],
        event_time: START.plus_micros(-ago),
        created_time: START.plus_micros(delay - ago).min(START),
        values: vec![Value::Float64((ago % 977) as f64 / 7.0), Value::Int64(id)],
    }
}

fn before(ago: i64, through: Option<u64>) -> AsOf {
    AsOf {
        read_time: ReadTime::Before(START.plus_micros(-ago)),
        through,
    }
}

/// Rows that are spread over milliseconds, seconds, minutes or days, each with whether it is a deletion.
fn burst() -> impl Strategy<Value = Vec<(IncomingRow, bool)>> {
    let spread = prop::sample::select(vec![1, 900_000, 40 * SECOND, 12 * MINUTE, 3 * HOUR, 40 * DAY]);
    (spread, prop_oneof![1..3_usize, 1..150_usize]).prop_flat_map(|(spread, count)| {
        let delay = prop::sample::select(vec![0, 0, 0, 0, 0, SECOND, HOUR]);
        let fields = (0..spread, 0..600_i64, delay, prop::bool::weighted(0.05));
        prop::collection::vec(
            fields.prop_map(|(ago, id, delay, deleted)| (row(1 + ago, id, delay), deleted)),
            count,
        )
    })
}

/// Pushes the rows that are missing, or the versions of events.
fn push(rows: &[(IncomingRow, bool)], has_events: bool) -> Command {
    let deleted = (0..).zip(rows).filter(|(_, (_, deleted))| *deleted && has_events);
    Command::PushRows {
        view: VIEW,
        schema_version: 1,
        rows: rows.iter().map(|(row, _)| row.clone()).collect(),
        faults: BTreeMap::new(),
        copies: vec![1; rows.len()],
        deleted: deleted.map(|(ordinal, _)| ordinal).collect(),
        omitted: BTreeSet::new(),
        partial: false,
        marks: RowMarks::default(),
    }
}

fn scan(world: &TestGroup, installed: &InstalledView, as_of: AsOf) -> Vec<Row> {
    let scan = Scan {
        installed,
        as_of,
        times: START.plus_micros(-20 * DAY)..START.plus_micros(-SECOND / 2),
        columns: Columns::All,
    };
    // Each page restarts at the last row of the previous one.
    let mut rows = Vec::<Row>::new();
    let card = EntityKey::text("c0");
    loop {
        let from = rows
            .pop()
            .map_or(RowVersion::newest_at(Timestamp::MAX), |last| last.version());
        let full = rows.len() + 50;
        let visit = &mut |_: &EntityKey, row: &Row| {
            rows.push(row.clone());
            if rows.len() < full {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        read::rows(&world.map, &scan, (&card, from), visit).unwrap();
        assert_same_batches(world, &scan, (&card, from));
        if rows.len() < full {
            return rows;
        }
    }
}

/// Asserts that a scan by column has the rows of a scan by row.
fn assert_same_batches(world: &TestGroup, scan: &Scan<'_>, from: (&EntityKey, RowVersion)) {
    let mut found = Vec::new();
    let mut expected = Vec::new();
    let by_row = read::rows(&world.map, scan, from, &mut |_, row| {
        expected.push(((row.event_time, row.created_time), row.value(0).clone()));
        ControlFlow::Continue(())
    });
    let by_column = read::row_batches(&world.map, scan, from, &mut |_, batch| {
        let mut rows = Vec::new();
        batch.for_each_row(|index, time| rows.push((index, (time, batch.created_time(index)))));
        batch
            .for_each_value(0, rows.into_iter(), |times, value| {
                found.push((times, value.clone()))
            })
            .expect("valid block");
        ControlFlow::Continue(())
    });
    by_row.and(by_column).expect("in-memory read");
    assert_eq!(found, expected);
}

fn counts(world: &TestGroup) -> (usize, usize) {
    let count = |is_match: fn(&Key) -> bool| world.map.entries().filter(|(key, _)| is_match(key)).count();
    (
        count(|key| matches!(key, Key::History(..))),
        count(|key| matches!(key, Key::Tile(..))),
    )
}

fn step(rows: u64) -> Command {
    Command::Lifecycle(LifecycleCommand::Backfill(VIEW, rows))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn reads_equal_those_of_version_2_during_and_after_conversion(
        bursts in prop::collection::vec((burst(), prop::option::of(1..200_u64)), 2..14),
        (has_events, upgraded_at) in (any::<bool>(), 0..8_usize),
        reads in prop::collection::vec((prop_oneof![0..SECOND, 0..HOUR, 0..3 * DAY], prop::option::of(1..28_u64)), 3),
    ) {
        let view = samples::installed(definition(has_events), 1);
        let card = EntityKey::text("c0");
        let version = |number| if number < upgraded_at { ClusterVersion::V2 } else { ClusterVersion::V3 };
        let mut reference = TestGroup::at_version(ClusterVersion::V2, [Command::InstallSchema(view.clone())]);
        let mut world = TestGroup::at_version(version(0), [Command::InstallSchema(view.clone())]);
        for (number, (rows, step_rows)) in bursts.iter().chain(&bursts[..1]).enumerate() {
            world.version = Some(version(number));
            world.execute(push(rows, has_events)).unwrap();
            reference.execute(push(rows, has_events)).unwrap();
            if number >= upgraded_at && let Some(rows) = *step_rows {
                world.execute(step(rows)).unwrap();
                reference.index += 1;
            }
            prop_assert_eq!(violations(&world.map), []);
            prop_assert_eq!(world.history(), reference.history());
            for as_of in reads.iter().map(|(ago, through)| before(*ago, *through)).chain([before(0, None)]) {
                prop_assert_eq!(read(&world, &view, &card, as_of), read(&reference, &view, &card, as_of));
                let [found, expected] = [&world, &reference].map(|it| latest_row(&it.map, &card, &view, as_of).unwrap());
                prop_assert_eq!(found, expected);
            }
        }
        world.version = Some(ClusterVersion::V3);
        while world.execute(step(40)) != Ok(CommandOutput::Done) {}
        prop_assert_eq!(violations(&world.map), []);
        for as_of in reads.iter().map(|(ago, through)| before(*ago, *through)) {
            prop_assert_eq!(read(&world, &view, &card, as_of), read(&reference, &view, &card, as_of));
            prop_assert_eq!(scan(&world, &view, as_of), scan(&reference, &view, as_of));
        }
    }

    #[test]
    fn replicas_agree_although_they_delete_expired_entries_at_different_times(
        pushes in prop::collection::vec((prop::collection::vec(0..50 * DAY, 1..30), 0..4_u64, any::<bool>()), 5..25),
    ) {
        let mut view = samples::installed(FeatureView { retention_micros: Some(64 * DAY), ..definition(false) }, 1);
        // As after a longer retention: rows are accepted although they have expired.
        view.kept_since = Some(START.plus_micros(-20 * DAY));
        let mut replicas = [(); 2].map(|()| TestGroup::after([Command::InstallSchema(view.clone())]));
        let is_expired = |(key, record): &(&Key, &Record), grace: i64| {
            let newest = match key {
                Key::History(..) => HistoryEntry::of(record).unwrap().newest_time(),
                Key::Tile(.., hop, start) => start.plus_micros(hop.micros() - 1),
                _ => return false,
            };
            Some(newest.plus_micros(grace)) < view.kept_since
        };
        for (ages, days, compacts) in pushes {
            for replica in &mut replicas {
                replica.index += days;
                replica.execute(samples::push(ages.iter().map(|ago| row(*ago, 0, 0)).collect())).unwrap();
            }
            let expired = replicas[0].map.entries().filter(|entry| compacts && is_expired(entry, DAY));
            for key in expired.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                replicas[0].map.apply(Change::Delete(key));
            }
            let [one, other] = replicas.each_ref().map(|it| it.map.entries().filter(|it| !is_expired(it, 0)).collect::<Vec<_>>());
            prop_assert_eq!(one, other);
        }
    }
}

/// A map that counts the records that scans visit.
struct CountingReader<'a>(&'a TestGroup, Cell<usize>);

impl StateReader for CountingReader<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.0.map.get(key)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.0.map.scan(from, &mut |key, record| {
            self.1.set(self.1.get() + 1);
            visit(key, record)
        })
    }
}

/// A card with this many rows in the last quarter of an hour. Every fiftieth became known a minute late.
fn busy_card(rows: i64, per_command: usize) -> TestGroup {
    let mut world = TestGroup::after([Command::InstallSchema(samples::installed(definition(false), 1))]);
    let delay = |id: i64| if id % 50 == 0 { MINUTE } else { 0 };
    let rows: Vec<_> = (1..=rows)
        .rev()
        .map(|id| row(id * 15 * MINUTE / rows, id, delay(id)))
        .collect();
    for rows in rows.chunks(per_command) {
        world.execute(samples::push(rows.to_vec())).unwrap();
    }
    world
}

#[test]
fn a_read_of_a_busy_entity_visits_few_records() {
    let view = samples::installed(definition(false), 1);
    let card = EntityKey::text("c0");
    for (rows, per_command) in [(3_000, 1), (90_000, 700)] {
        let world = busy_card(rows, per_command);
        let reader = CountingReader(&world, Cell::new(0));
        let plan = WindowPlan::new(&reader, &view, &[0, 1, 2, 3], &[]).unwrap();
        let cover = plan.cover(before(-1, None).read_time);
        let values = Windows::new(&reader, &card, &plan, None)
            .with_row_scan()
            .at(&cover)
            .unwrap();
        assert_eq!(values[3], Value::Int64(rows * 2 / 3));
        assert!(reader.1.get() < 150, "{} records for {rows} rows", reader.1.get());
        assert!(
            counts(&world).0 * 64 < usize::try_from(rows).unwrap(),
            "{:?}",
            counts(&world)
        );
    }
}

#[test]
fn a_sweep_takes_earlier_rows_of_a_busy_entity_from_tiles() {
    let view = samples::installed(definition(false), 1);
    let card = EntityKey::text("c0");
    let world = busy_card(90_000, 700);
    let reader = CountingReader(&world, Cell::new(0));
    let plan = WindowPlan::new(&reader, &view, &[0, 1, 2, 3], &[0, 1]).unwrap();
    let reads: Vec<AsOf> = (0..40)
        .rev()
        .map(|number| before(number * 333_333, None))
        .collect();
    let read_times: Vec<ReadTime> = reads.iter().map(|as_of| as_of.read_time).collect();
    let sweep = Sweep::read(&reader, &card, &plan, &read_times, None)
        .unwrap()
        .unwrap();
    assert!(reader.1.get() < 400, "{} records", reader.1.get());
    let mut visited = 0;
    let compare = &mut |index: usize, newest: Option<&Row>, values: &mut Vec<Value>| {
        assert_eq!(*values, read(&world, &view, &card, reads[index]));
        assert_eq!(
            newest.cloned(),
            latest_row(&world.map, &card, &view, reads[index])?
        );
        visited += 1;
        Ok(())
    };
    sweep.visit(compare).unwrap();
    assert_eq!(visited, reads.len());
}

#[test]
fn conversion_leaves_a_quiet_entity_with_one_block_and_no_tile() {
    let rows = (1..=100).map(|id| row(id * 5 * HOUR, id, 0)).collect();
    let commands = [
        Command::InstallSchema(samples::installed(definition(false), 1)),
        samples::push(rows),
    ];
    let mut world = TestGroup::at_version(ClusterVersion::V2, commands);
    assert_eq!(counts(&world), (100, 221));
    world.version = Some(ClusterVersion::V3);
    while world.execute(step(512)) != Ok(CommandOutput::Done) {}
    assert_eq!(counts(&world), (1, 0));
}

#[test]
fn a_shorter_retention_divides_blocks_so_that_their_rows_expire() {
    let rows = (1..=100).map(|id| row(id * 5 * HOUR, id, 0)).collect();
    let schema = |retention_micros, version| {
        let view = FeatureView {
            retention_micros,
            ..definition(false)
        };
        Command::InstallSchema(samples::installed(
            FeatureView {
                aggregates: view.aggregates[1..].to_vec(),
                ttl_micros: Some(DAY),
                ..view
            },
            version,
        ))
    };
    let mut world = TestGroup::after([schema(None, 1), samples::push(rows), schema(Some(8 * DAY), 2)]);
    while world.execute(step(512)) != Ok(CommandOutput::Done) {}
    assert_eq!(world.history().len(), 100);
    for (key, record) in world.map.entries() {
        if let Key::History(_, _, oldest) = key {
            let newest = HistoryEntry::of(record).unwrap().newest_time();
            assert_eq!(oldest.0.event_time.floor_to(DAY), newest.floor_to(DAY));
        }
    }
}
