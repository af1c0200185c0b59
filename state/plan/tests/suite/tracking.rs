//! Run search, pagination and deletion.

use std::cell::Cell;
use std::cmp::Reverse;
use std::ops::ControlFlow;

use covey_run_search::{
    Attribute, Column, Comparison, Condition, Lifecycle, Order, RunSortKey, Search, ValuePredicate, find,
};
use covey_state::machine::output::CommandOutput;
use covey_state::registry::tracking::{
    Batch, MetricValue, Point, RunChange, RunKind, RunSpec, SOFT_DELETE_RETENTION_MICROS, TrackingCommand,
    content, experiments_with_runs, files, history,
};
use covey_state::time_span::DAY;
use covey_state::{Command, Fault, Key, MemoryState, Record, Rejection, Request, StateReader, Timestamp};
use proptest::prelude::*;

use crate::suite::generated::tracking::spec;
use crate::suite::samples;
use crate::suite::world::{START, TestGroup, is_envelope};

/// A change to a run.
pub(crate) fn change(run: &str, change: RunChange) -> Command {
    Command::Track(TrackingCommand::ChangeRun(run.to_owned(), change))
}

/// A point that was measured at the time of its step.
pub(crate) fn point(metric: &str, value: f64, step: i64) -> Point {
    Point {
        metric: metric.to_owned(),
        value: MetricValue::new(value),
        at: Timestamp::from_micros(step),
        step,
        other: None,
        dataset: None,
    }
}

/// A cluster with these runs in the default experiment.
pub(crate) fn world_with_runs(ids: &[&str]) -> TestGroup {
    let runs = ids
        .iter()
        .map(|id| Command::Track(TrackingCommand::CreateRun(spec(id, 0))));
    TestGroup::after([samples::init()].into_iter().chain(runs))
}

/// A run fixture for search tests: start time, and an optional metric and tag.
type RunFixture = (i64, Option<i8>, Option<u8>);

fn world_of(runs: &[RunFixture]) -> TestGroup {
    let command = |(number, (started, metric, tag)): (usize, &RunFixture)| {
        let logged = Batch {
            points: metric
                .iter()
                .map(|value| point("auc", f64::from(*value), 1))
                .collect(),
            tags: tag
                .iter()
                .map(|tag| ("team".to_owned(), format!("t{tag}")))
                .collect(),
            ..Batch::default()
        };
        Command::Track(TrackingCommand::CreateRun(RunSpec {
            started_at: Some(Timestamp::from_micros(*started)),
            logged,
            ..spec(&format!("r{number}"), 0)
        }))
    };
    TestGroup::after(
        [samples::init()]
            .into_iter()
            .chain(runs.iter().enumerate().map(command)),
    )
}

/// The ids of all results, read page by page.
fn ids(world: &TestGroup, search: &Search, page: usize) -> Vec<String> {
    let mut found: Vec<RunSortKey> = Vec::new();
    loop {
        let after = found.last().cloned();
        let more = find(
            &world.map,
            search,
            &[(0, Lifecycle::Active)],
            (after.as_ref(), page),
        );
        let more = more.expect("in-memory reads cannot fail");
        if more.is_empty() {
            return found.into_iter().map(|key| key.run).collect();
        }
        found.extend(more);
    }
}

fn comparison() -> impl Strategy<Value = Comparison> {
    prop::sample::select(vec![
        Comparison::Less,
        Comparison::AtMost,
        Comparison::Equal,
        Comparison::Unequal,
        Comparison::AtLeast,
        Comparison::More,
    ])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn search_matches_a_full_scan(
        runs in prop::collection::vec((0i64..20, prop::option::of(-3i8..3), prop::option::of(0u8..3)), 0..40),
        (comparison, than) in (comparison(), -3i8..3),
        team in prop::option::of(0u8..3),
        by_metric in prop::option::of(any::<bool>()),
        page in 1usize..12,
    ) {
        let auc = || Column::Metric("auc".to_owned());
        let mut conditions = vec![Condition { column: auc(), test: ValuePredicate::Number(comparison, f64::from(than)) }];
        conditions.extend(team.map(|team| Condition {
            column: Column::Tag("team".to_owned()),
            test: ValuePredicate::Is(format!("t{team}")),
        }));
        let order = by_metric.map(|descending| Order { column: auc(), descending });
        let search = Search { conditions, order: order.into_iter().collect(), ..Search::default() };
        let mut wanted: Vec<(usize, &RunFixture)> = runs.iter().enumerate().filter(|(_, (_, metric, tag))| {
            let test = &search.conditions[0].test;
            metric.is_some_and(|metric| test.matches_number(f64::from(metric))) && (team.is_none() || *tag == team)
        }).collect();
        wanted.sort_by_key(|(number, (started, metric, _))| {
            let metric = i64::from(metric.unwrap_or(0));
            let rank = match by_metric {
                None => 0,
                Some(false) => metric,
                Some(true) => -metric,
            };
            (rank, Reverse(*started), format!("r{number}"))
        });
        let wanted: Vec<String> = wanted.into_iter().map(|(number, _)| format!("r{number}")).collect();
        prop_assert_eq!(ids(&world_of(&runs), &search, page), wanted);
    }
}

/// Runs with increasing start times and shuffled metric values from 0 to 99.
fn many_runs(count: usize) -> TestGroup {
    let fixture = |number: usize| (number as i64, Some((number * 37 % 100) as i8), None);
    world_of(&(0..count).map(fixture).collect::<Vec<_>>())
}

fn by_auc(descending: bool) -> Vec<Order> {
    let column = Column::Metric("auc".to_owned());
    vec![Order { column, descending }]
}

#[test]
fn the_best_runs_are_found_among_many_with_equal_values() {
    let world = many_runs(450);
    for descending in [false, true] {
        let search = Search {
            order: by_auc(descending),
            ..Search::default()
        };
        let mut expected: Vec<usize> = (0..450).collect();
        expected.sort_by_key(|number| {
            let value = (number * 37 % 100) as i64;
            (if descending { -value } else { value }, Reverse(*number))
        });
        let expected: Vec<String> = expected.into_iter().map(|number| format!("r{number}")).collect();
        assert_eq!(ids(&world, &search, 70), expected);
    }
}

/// Counts the records read from a map.
struct CountingReader<'a>(&'a MemoryState, Cell<usize>);

impl StateReader for CountingReader<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.1.set(self.1.get() + 1);
        self.0.get(key)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.0.scan(from, &mut |key, record| {
            self.1.set(self.1.get() + 1);
            visit(key, record)
        })
    }
}

#[test]
fn a_search_reads_little_more_when_there_are_ten_times_as_many_runs() {
    let worlds = [many_runs(400), many_runs(4_000)];
    let above = |threshold| Condition {
        column: Column::Metric("auc".to_owned()),
        test: ValuePredicate::Number(Comparison::AtLeast, threshold),
    };
    for (conditions, order) in [
        (vec![above(50.0)], Vec::new()),
        (vec![above(90.0)], Vec::new()),
        (Vec::new(), by_auc(true)),
        (Vec::new(), by_auc(false)),
        (vec![above(20.0)], by_auc(true)),
    ] {
        let search = Search {
            conditions,
            order,
            ..Search::default()
        };
        let [few, many] = worlds.each_ref().map(|world| {
            let counted = CountingReader(&world.map, Cell::new(0));
            let page = (None, 20);
            let found = find(&counted, &search, &[(0, Lifecycle::Active)], page);
            assert_eq!(found.expect("in-memory reads cannot fail").len(), 20);
            counted.1.get()
        });
        assert!(many < 4 * few, "{few} records, then {many}: {search:?}");
    }
}

#[test]
fn runs_without_a_value_or_with_nan_come_last_in_both_directions() {
    let mut world = world_of(&[
        (1, None, None),
        (2, Some(1), None),
        (3, Some(2), None),
        (4, None, None),
    ]);
    let batch = Batch {
        points: vec![point("auc", f64::NAN, 1)],
        ..Batch::default()
    };
    world
        .execute(change("r3", RunChange::Log(batch)))
        .expect("NaN is a value");
    for (descending, expected) in [
        (false, ["r1", "r2", "r3", "r0"]),
        (true, ["r2", "r1", "r3", "r0"]),
    ] {
        let order = Order {
            column: Column::Metric("auc".to_owned()),
            descending,
        };
        let search = Search {
            order: vec![order],
            ..Search::default()
        };
        assert_eq!(ids(&world, &search, 2), expected);
    }
}

#[test]
fn a_run_is_found_by_its_id_wherever_it_is_in_the_order() {
    let world = world_of(&[(1, None, None), (2, None, None), (3, None, None)]);
    let search = Search {
        conditions: vec![Condition {
            column: Column::Attribute(Attribute::Id),
            test: ValuePredicate::OneOf(vec!["r0".to_owned(), "r2".to_owned(), "r9".to_owned()]),
        }],
        ..Search::default()
    };
    assert_eq!(ids(&world, &search, 10), ["r2", "r0"]);
}

#[test]
fn history_resumes_after_the_last_point_of_a_page() {
    let mut world = world_with_runs(&["r1"]);
    let points: Vec<Point> = (0..5).map(|step| point("loss", 0.5, step)).collect();
    let batch = Batch {
        points: points.clone(),
        ..Batch::default()
    };
    world
        .execute(change("r1", RunChange::Log(batch)))
        .expect("good points");
    let page =
        |after, limit| history(&world.map, "r1", "loss", after, limit).expect("in-memory reads cannot fail");
    assert_eq!(page(None, 2), points[..2]);
    assert_eq!(page(Some(points[1].key()), 10), points[2..]);
    assert_eq!(page(Some(points[4].key()), 10), []);
}

#[test]
fn directory_listing_has_only_direct_children() {
    let mut world = world_with_runs(&["r1"]);
    for path in ["model/MLmodel", "model/data/a", "model/data/b", "model.txt"] {
        let put = RunChange::PutFile(path.to_owned(), samples::artifact("a"));
        world.execute(change("r1", put)).expect("good paths");
    }
    let list = |directory: &str| {
        let entries = files(&world.map, "r1", directory).expect("in-memory reads cannot fail");
        let entry = |entry: covey_state::registry::tracking::FileEntry| (entry.path, entry.bytes.is_some());
        entries.into_iter().map(entry).collect::<Vec<_>>()
    };
    let entry = |path: &str, is_file| (path.to_owned(), is_file);
    assert_eq!(list(""), [entry("model.txt", true), entry("model", false)]);
    assert_eq!(
        list("model"),
        [entry("model/MLmodel", true), entry("model/data", false)]
    );
    assert_eq!(list("model/MLmodel"), []);
}

#[test]
fn experiments_with_runs_are_listed_whether_they_exist_or_not() {
    let run = |id: &str, experiment| Command::Track(TrackingCommand::CreateRun(spec(id, experiment)));
    let world = TestGroup::after([
        samples::init(),
        run("r1", 0),
        run("r2", 7),
        run("r3", 7),
        run("r4", 9),
    ]);
    let found = |kind| experiments_with_runs(&world.map, kind).expect("in-memory reads cannot fail");
    assert_eq!(found(RunKind::Run), [0, 7, 9]);
    assert_eq!(found(RunKind::Model), Vec::<u64>::new());
}

/// Applies a command `day` days after the start.
fn on_day(world: &mut TestGroup, day: i64, command: Command) -> Result<CommandOutput, Rejection> {
    let at = START.plus_micros(day * DAY);
    let request = world.request(command);
    world.apply(&Request { at, ..request }).outcome
}

#[test]
fn deleted_run_is_restorable_until_it_is_purged() {
    let mut world = world_with_runs(&["r1", "r2"]);
    let tags = |from: usize| {
        (from..from + 900)
            .map(|tag| (format!("t{tag}"), "x".to_owned()))
            .collect()
    };
    for from in [0, 900] {
        let batch = Batch {
            tags: tags(from),
            points: vec![point("loss", 0.5, 1)],
            ..Batch::default()
        };
        world
            .execute(change("r1", RunChange::Log(batch)))
            .expect("many tags");
    }
    for run in ["r1", "r2"] {
        world
            .execute(change(run, RunChange::Delete))
            .expect("a run can be deleted");
    }
    on_day(&mut world, 20, change("r2", RunChange::Restore)).expect("within the restore window");
    let late = SOFT_DELETE_RETENTION_MICROS / DAY + 1;
    let error =
        on_day(&mut world, late, change("r1", RunChange::Restore)).expect_err("the purge has started");
    assert_eq!(error.to_string(), "run `r1` is deleted for good: make a new one");
    for day in late + 1..late + 5 {
        on_day(&mut world, day, Command::Observe(Vec::new())).expect("any entry purges some parts");
    }
    assert_eq!(
        content(&world.map, "r1").expect("in-memory reads cannot fail"),
        None
    );
    assert!(
        content(&world.map, "r2")
            .expect("in-memory reads cannot fail")
            .is_some()
    );
    let remaining = world
        .map
        .entries()
        .map(|(key, _)| key)
        .filter(|key| !is_envelope(key));
    let remaining: Vec<_> = remaining
        .filter(|key| format!("{key:?}").contains("\"r1\""))
        .collect();
    assert!(remaining.is_empty(), "{remaining:?}");
}
