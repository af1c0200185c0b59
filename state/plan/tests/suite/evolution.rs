//! Schema evolution: backfills, changed columns, and re-pushes across schema versions.

mod expiry;

use std::collections::{BTreeMap, BTreeSet};

use covey_plan::invariants::violations;
use covey_state::catalog::window::condition::from_text;
use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{Column, FeatureView, InstalledView, Rule};
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::machine::output::{CommandOutput, RowWarning};
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::{self, AsOf, ReadTime};
use covey_state::time_span::{DAY, HOUR};
use covey_state::{ClusterVersion, Command, DataType, Key, Value};
use proptest::prelude::*;

use super::samples::{self, VIEW};
use super::world::{START, TestGroup};

const STEP: Command = Command::Lifecycle(LifecycleCommand::Backfill(VIEW, 512));
const NOW: AsOf = AsOf {
    read_time: ReadTime::Before(START),
    through: None,
};

fn column(name: &str, data_type: DataType) -> Column {
    Column {
        name: name.to_owned(),
        data_type,
        nullable: name != "id",
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    }
}

/// A view with these integer columns and a weekly sum of the first.
fn view(columns: &[&str]) -> FeatureView {
    FeatureView {
        columns: columns.iter().map(|name| column(name, DataType::Int64)).collect(),
        aggregates: vec![Aggregate::new(columns[0], Function::Sum, 7 * DAY)],
        ..samples::payments()
    }
}

fn row(hours_ago: i64, values: &[i64]) -> IncomingRow {
    IncomingRow {
        values: values.iter().copied().map(Value::Int64).collect(),
        ..samples::payment("a", -3_600 * hours_ago, 0.0)
    }
}

fn card() -> EntityKey {
    EntityKey(vec![KeyPart::String("a".to_owned())])
}

/// A group that is both the control group and the data group of one view.
struct Store(TestGroup);

impl Store {
    fn new(view: &FeatureView) -> Self {
        let mut store = Self(TestGroup::after([
            samples::init(),
            Command::PutEntity(samples::card()),
        ]));
        store.declare(view);
        store
    }

    fn head(&self) -> InstalledView {
        self.0
            .get(&Key::View("payments".to_owned()))
            .unwrap()
            .try_into()
            .unwrap()
    }

    fn declare(&mut self, view: &FeatureView) {
        self.0.execute(Command::PutView(view.clone())).unwrap();
        self.0.execute(Command::InstallSchema(self.head())).unwrap();
    }

    /// Pushes the rows that are missing. Returns the numbers of accepted and present rows, and the warnings.
    fn push(&mut self, mut rows: Vec<IncomingRow>, deleted: &[u32]) -> (u32, u32, Vec<RowWarning>) {
        let head = self.head();
        let given = rows[0].values.len();
        let omitted: BTreeSet<usize> = (given..head.stored().columns.len()).collect();
        rows.iter_mut()
            .for_each(|row| row.values.resize(given + omitted.len(), Value::Null));
        let copy = |index: usize| {
            u32::try_from(rows[..=index].iter().filter(|it| **it == rows[index]).count()).unwrap()
        };
        let copies = (0..rows.len()).map(copy).collect();
        let deleted = deleted.iter().copied().collect();
        match self.0.execute(Command::PushRows {
            view: VIEW,
            schema_version: head.schema_version,
            rows,
            faults: BTreeMap::new(),
            copies,
            deleted,
            omitted,
            partial: false,
            marks: RowMarks::default(),
        }) {
            Ok(CommandOutput::Rows {
                accepted,
                present,
                warnings,
                refused,
                ..
            }) if refused.is_empty() => (accepted, present, warnings.into_keys().collect()),
            other => panic!("{other:?}"),
        }
    }

    fn windows(&self, schema: &InstalledView, as_of: AsOf) -> Vec<Value> {
        let all: Vec<usize> = (0..schema.definition.aggregates.len())
            .map(|it| schema.aggregate_position(it))
            .collect();
        read::aggregates(&self.0.map, schema, &card(), as_of, &all).unwrap()
    }

    fn latest(&self, as_of: AsOf) -> Vec<Value> {
        read::latest_row(&self.0.map, &card(), &self.head(), as_of)
            .unwrap()
            .unwrap()
            .values
    }
}

#[test]
fn a_repush_fills_an_added_column_and_earlier_log_indexes_keep_the_old_row() {
    let mut store = Store::new(&view(&["x"]));
    let file = vec![row(30, &[10]), row(30, &[10]), row(5, &[20])];
    store.push(file.clone(), &[]);
    store.declare(&view(&["x", "y"]));
    let before = AsOf {
        through: Some(store.0.index),
        ..NOW
    };
    let filled = vec![row(30, &[10, 1]), row(30, &[10, 2]), row(5, &[20, 3])];
    assert_eq!(store.push(filled.clone(), &[]), (3, 0, vec![]));
    assert_eq!(store.push(filled, &[]), (0, 3, vec![]));
    assert_eq!(store.push(file, &[]), (0, 3, vec![]));
    for (as_of, latest) in [(NOW, row(5, &[20, 3])), (before, row(5, &[20]))] {
        assert_eq!(store.windows(&store.head(), as_of), [Value::Float64(40.0)]);
        assert_eq!(store.latest(as_of), latest.values);
    }
    assert!(violations(&store.0.map).is_empty());
}

#[test]
fn a_corrected_row_that_is_pushed_again_warns_and_filling_it_keeps_the_correction() {
    let mut store = Store::new(&view(&["x"]));
    store.push(vec![row(5, &[1])], &[]);
    store.push(vec![row(5, &[2])], &[]);
    assert_eq!(
        store.push(vec![row(5, &[1])], &[]),
        (0, 1, vec![RowWarning::Superseded])
    );
    store.declare(&view(&["x", "y"]));
    assert_eq!(store.push(vec![row(5, &[1, 7])], &[]).0, 1);
    assert_eq!(store.latest(NOW), [Value::Int64(2)]);
    assert_eq!(store.windows(&store.head(), NOW), [Value::Float64(3.0)]);
}

#[test]
fn filling_events_undoes_no_correction_or_deletion() {
    let keyed = |columns| FeatureView {
        event_key: vec!["id".to_owned()],
        ..view(columns)
    };
    let mut store = Store::new(&keyed(&["x", "id"]));
    store.push(vec![row(7, &[1, 1]), row(6, &[2, 2]), row(5, &[4, 3])], &[]);
    store.push(vec![row(7, &[10, 1]), row(6, &[2, 2])], &[1]);
    store.declare(&keyed(&["x", "id", "y"]));
    let filled = vec![row(7, &[1, 1, 9]), row(6, &[2, 2, 9]), row(5, &[4, 3, 9])];
    assert_eq!(store.push(filled, &[]), (1, 2, vec![RowWarning::Superseded]));
    assert_eq!(store.push(vec![row(5, &[4, 3, 8])], &[]), (1, 0, vec![]));
    assert_eq!(store.windows(&store.head(), NOW), [Value::Float64(14.0)]);
}

#[test]
fn a_value_counts_as_one_distinct_value_before_and_after_widening() {
    let mut declared = view(&["x"]);
    declared.columns[0].data_type = DataType::Int32;
    declared.aggregates[0].function = Function::DistinctCount;
    let mut store = Store::new(&declared);
    store.push(vec![row(9, &[5])], &[]);
    declared.columns[0].data_type = DataType::Int64;
    store.declare(&declared);
    assert_eq!(
        store.push(vec![row(9, &[5]), row(8, &[5]), row(7, &[1 << 40])], &[]),
        (2, 1, vec![])
    );
    assert_eq!(store.windows(&store.head(), NOW), [Value::Int64(2)]);
    declared.columns[0].data_type = DataType::Int32;
    assert!(
        store
            .0
            .rejection(Command::PutView(declared))
            .contains("`x` is int64 and cannot become int32")
    );
}

#[test]
fn columns_keep_their_values_and_pii_marks_when_renamed_dropped_and_restored() {
    let mut original = view(&["x", "y"]);
    let mut changed = view(&["z"]);
    original.columns[0].pii = true;
    (changed.columns[0].renamed_from, changed.columns[0].pii) = (Some("y".to_owned()), true);
    let mut store = Store::new(&original);
    let pinned = store.head();
    store.push(vec![row(5, &[1, 20])], &[]);
    store.declare(&changed);
    assert_eq!(store.windows(&store.head(), NOW), [Value::Float64(20.0)]);
    assert_eq!(store.windows(&pinned, NOW), [Value::Float64(1.0)]);
    assert_eq!(store.head().pii_columns("x_sum_7d"), ["x"]);
    assert_eq!(store.head().pii_columns("y"), ["z"]);
    store.declare(&original);
    assert_eq!(store.head().stored().columns, original.columns);
}

#[test]
fn a_backfill_over_many_rows_and_entities_is_exact_at_every_step() {
    let mut declared = view(&["x"]);
    let mut store = Store::new(&declared);
    store.push((1..=2_100).map(|hours| row(hours, &[1])).collect(), &[]);
    store.push(
        (0..600)
            .map(|it| IncomingRow {
                key: vec![Value::String(format!("b{it}"))],
                ..row(1, &[1])
            })
            .collect(),
        &[],
    );
    declared.aggregates = vec![
        Aggregate::new("x", Function::Count, 90 * DAY),
        Aggregate::new("x", Function::Variance, 90 * DAY),
    ];
    store.declare(&declared);
    assert_eq!(
        store.head().backfill().unwrap().features,
        ["x_count_90d", "x_variance_90d"]
    );
    let mut steps = Vec::new();
    while let Ok(CommandOutput::Number(rows)) = store.0.execute(STEP) {
        steps.push(rows);
        assert_eq!(
            store.windows(&store.head(), NOW),
            [Value::Int64(2_100), Value::Float64(0.0)]
        );
    }
    assert!(
        steps.iter().sum::<u64>() == 2_700 && steps.iter().all(|rows| *rows < 550),
        "{steps:?}"
    );
    assert!(violations(&store.0.map).is_empty());
}

/// A view with a float32 column `x` and a weekly count for each condition.
fn float32_view(conditions: &[&str]) -> FeatureView {
    let count = |(index, text): (usize, &&str)| Aggregate {
        conditions: from_text(text).unwrap(),
        title: Some(format!("count_{index}")),
        ..Aggregate::new("x", Function::Count, 7 * DAY)
    };
    FeatureView {
        columns: vec![column("x", DataType::Float32)],
        aggregates: conditions.iter().enumerate().map(count).collect(),
        ..samples::payments()
    }
}

fn float_row(hours_ago: i64, number: f64) -> IncomingRow {
    IncomingRow {
        values: vec![Value::Float64(number)],
        ..row(hours_ago, &[])
    }
}

#[test]
fn conditions_compare_float32_values_at_their_precision_before_and_after_widening() {
    // As float32, 0.1 is rounded up and 0.7 down.
    let mut declared = float32_view(&[
        "x = 0.1",
        "x != 0.1",
        "x <= 0.1",
        "x > 0.1",
        "x < 0.7",
        "x >= 0.7",
        "x = 16777217",
    ]);
    let mut store = Store::new(&declared);
    store.push(
        vec![
            float_row(30, 0.1),
            float_row(29, 0.7),
            float_row(28, 16_777_217.0),
        ],
        &[],
    );
    let pinned = store.head();
    assert_eq!(
        store.windows(&pinned, NOW),
        [1, 2, 1, 2, 1, 2, 1].map(Value::Int64)
    );
    declared.columns[0].data_type = DataType::Float64;
    store.declare(&declared);
    assert!(store.head().backfill().is_none());
    store.push(vec![float_row(9, 0.1), float_row(8, 0.100_000_001)], &[]);
    for schema in [pinned, store.head()] {
        assert_eq!(
            store.windows(&schema, NOW),
            [2, 3, 2, 3, 3, 2, 1].map(Value::Int64)
        );
    }
    store.declare(&declared);
    assert_eq!(store.head().schema_version, 2);
    assert!(violations(&store.0.map).is_empty());
}

#[test]
fn a_float32_condition_of_version_2_keeps_its_values_and_is_backfilled_when_declared_again() {
    let declared = float32_view(&["x = 0.1", "x = 0.5"]);
    let commands = [samples::init(), Command::PutEntity(samples::card())];
    let mut store = Store(TestGroup::at_version(ClusterVersion::V2, commands));
    store.declare(&declared);
    store.push(vec![float_row(30, 0.1), float_row(29, 0.5)], &[]);
    let pinned = store.head();
    assert_eq!(pinned.definition, declared);
    store.0.version = Some(ClusterVersion::V3);
    store.declare(&declared);
    assert_eq!(store.head().backfill().unwrap().features, ["count_0"]);
    store.push(vec![float_row(5, 0.1)], &[]);
    loop {
        assert_eq!(store.windows(&pinned, NOW), [0, 1].map(Value::Int64));
        assert_eq!(store.windows(&store.head(), NOW), [2, 1].map(Value::Int64));
        if store.0.execute(STEP).unwrap() == CommandOutput::Done {
            break;
        }
    }
    assert!(violations(&store.0.map).is_empty());
}

#[test]
fn a_float32_column_accepts_a_value_that_equals_its_bound() {
    let mut declared = float32_view(&["x > 0"]);
    declared.columns[0].rules = vec![Rule::Min(0.7), Rule::Max(1.1)];
    let mut store = Store::new(&declared);
    assert_eq!(store.push(vec![float_row(9, 0.7), float_row(8, 1.1)], &[]).0, 2);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn added_windows_equal_those_declared_from_the_start(
        events in prop::collection::vec((1..100i64, 0..30i64, 0..5i64, 0..8u8), 4..24),
        declared_at in 0..24usize,
    ) {
        let first = FeatureView { event_key: vec!["id".to_owned()], ..view(&["x", "id"]) };
        let added = [("x", Function::Sum, 30 * DAY), ("id", Function::Max, 6 * HOUR), ("x", Function::Variance, 7 * DAY)];
        let aggregates = added.map(|(column, function, window)| Aggregate::new(column, function, window)).to_vec();
        let last = FeatureView { aggregates, ..first.clone() };
        let mut stores = [Store::new(&first), Store::new(&last)];
        let declared_at = declared_at % events.len();
        for (number, (hours, delay, id, action)) in events.into_iter().enumerate() {
            let pushed = IncomingRow { created_time: row((hours - delay).max(1), &[]).event_time, ..row(hours, &[hours, id]) };
            for store in &mut stores {
                if number == declared_at { store.declare(&last); }
                store.push(vec![pushed.clone()], if action == 0 { &[0] } else { &[] });
                if action > 3 { store.0.execute(STEP).unwrap(); }
            }
            let index = stores[0].0.index;
            for (hours, through) in [(0, None), (30, None), (0, Some(index / 2)), (50, Some(index - 2))] {
                let as_of = AsOf { read_time: ReadTime::Before(START.plus_micros(-hours * HOUR)), through };
                let [evolved, reference] = stores.each_ref().map(|store| store.windows(&store.head(), as_of));
                prop_assert!(number < declared_at || evolved == reference, "{evolved:?} != {reference:?}");
            }
            prop_assert!(violations(&stores[0].0.map).is_empty());
        }
    }
}
