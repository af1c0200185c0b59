//! Invalid rows are rejected individually within a successful push.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::entity::EntityKey;
use covey_state::machine::output::{CommandOutput, RefusedRow};
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::{Command, Key, Record, Value};

use crate::suite::samples;
use crate::suite::world::TestGroup;

fn world() -> TestGroup {
    TestGroup::after([Command::InstallSchema(samples::installed(samples::payments(), 1))])
}

/// Returns why a row is rejected, and checks that its dead letter has the same reason.
fn rejection_reason(change: impl FnOnce(&mut IncomingRow)) -> String {
    let mut world = world();
    let mut row = samples::payment("c1", 0, 1.0);
    change(&mut row);
    let output = world
        .execute(samples::push(vec![row]))
        .expect("a push with invalid rows succeeds");
    let CommandOutput::Rows {
        accepted: 0, refused, ..
    } = output
    else {
        panic!("{output:?}")
    };
    let Some(Record::DeadLetter(letter)) = world.get(&Key::DeadLetter(samples::VIEW, world.index, 0)) else {
        panic!("there is no dead letter");
    };
    assert_eq!(letter.reason, refused[0].reason);
    letter.reason
}

#[test]
fn push_with_an_uninstalled_schema_is_rejected() {
    let mut world = world();
    let push = Command::PushRows {
        view: samples::VIEW,
        schema_version: 2,
        rows: Vec::new(),
        faults: BTreeMap::new(),
        copies: Vec::new(),
        deleted: BTreeSet::new(),
        omitted: Default::default(),
        partial: false,
        marks: RowMarks::default(),
    };
    assert_eq!(
        world.rejection(push),
        "schema in g1 (a view can be pushed to when it is active) `v1 version 2` does not exist"
    );
}

#[test]
fn push_with_too_many_rows_is_rejected() {
    let rows = vec![samples::payment("c1", 0, 1.0); 10_001];
    assert_eq!(
        world().rejection(samples::push(rows)),
        "rows of one command would exceed its limit of 10000"
    );
}

#[test]
fn key_must_be_present_and_correctly_typed() {
    assert_eq!(
        rejection_reason(|row| row.key[0] = Value::Null),
        "join key `card_id` is null"
    );
    assert_eq!(
        rejection_reason(|row| row.key[0] = Value::Int64(7)),
        "join key `card_id` must be string, found int64 7"
    );
    assert_eq!(
        rejection_reason(|row| row.key.clear()),
        "0 key values for 1 join keys"
    );
    assert_eq!(
        rejection_reason(|row| row.key[0] = Value::String("x".repeat(2_000))),
        "join key `card_id` has 2000 bytes, at most 1024 are taken"
    );
}

#[test]
fn values_must_match_the_column_count_and_types() {
    assert_eq!(
        rejection_reason(|row| drop(row.values.pop())),
        "4 values for the 5 columns of schema version 1"
    );
    assert_eq!(
        rejection_reason(|row| row.values[0] = Value::String("much".to_owned())),
        "column `amount` must be float64, found string \"much\""
    );
    assert_eq!(
        rejection_reason(|row| row.values[1] = Value::Float64(1.5)),
        "column `count` must be int64, found float64 1.5"
    );
    assert_eq!(
        rejection_reason(|row| row.values[0] = Value::Null),
        "column `amount` must not be null"
    );
    assert_eq!(
        rejection_reason(|row| row.values[0] = Value::Float64(f64::NAN)),
        "column `amount` must be a finite number, found NaN"
    );
    assert_eq!(
        rejection_reason(|row| row.values[0] = Value::Float64(f64::INFINITY)),
        "column `amount` must be a finite number, found inf"
    );
    assert_eq!(
        rejection_reason(|row| row.values[0] = Value::Float64(-1e300)),
        format!(
            "column `amount` is aggregated, {} is beyond ±1e290",
            Value::Float64(-1e300)
        )
    );
}

#[test]
fn column_rules_are_enforced() {
    assert_eq!(
        rejection_reason(|row| row.values[0] = Value::Float64(1e7)),
        "column `amount` must be at most 1000000, found 10000000"
    );
    assert_eq!(
        rejection_reason(|row| row.values[1] = Value::Int64(-1)),
        "column `count` must be at least 0, found -1"
    );
    assert_eq!(
        rejection_reason(|row| row.values[2] = Value::String("us".to_owned())),
        "column `country` must be one of 2 declared values, found \"us\""
    );
}

#[test]
fn future_event_beyond_the_tolerance_is_rejected() {
    let reason = rejection_reason(|row| row.event_time = row.event_time.plus_micros(63_000_000));
    assert_eq!(
        reason,
        "event time 1700000063000000us is after the group's clock 1700000002000000us by more than the tolerance of \
         60000000us"
    );
    let mut world = world();
    let row = samples::payment("c1", 62, 1.0);
    let output = world
        .execute(samples::push(vec![row]))
        .expect("the push succeeds");
    assert_eq!(
        output,
        CommandOutput::Rows {
            accepted: 1,
            refused: Vec::new(),
            present: 0,
            warnings: Default::default(),
            known: Default::default()
        }
    );
}

#[test]
fn valid_rows_are_accepted_alongside_invalid_ones() {
    let mut world = world();
    let mut bad = samples::payment("c1", 0, 1.0);
    bad.values[0] = Value::Null;
    let rows = vec![
        samples::payment("c1", 0, 1.0),
        bad,
        samples::payment("c2", 0, 2.0),
    ];
    let output = world
        .execute(samples::push(rows))
        .expect("a push with invalid rows succeeds");
    let CommandOutput::Rows {
        accepted, refused, ..
    } = output
    else {
        panic!("{output:?}")
    };
    assert_eq!((accepted, refused.len(), refused[0].ordinal), (2, 1, 1));
}

#[test]
fn invalid_timestamp_is_rejected_with_the_original_value() {
    let mut world = world();
    let rows = vec![samples::payment("c1", 0, 1.0), samples::payment("c2", 0, 2.0)];
    let reason = "`event_time` must be a timestamp and is string \"soon\"".to_owned();
    let push = match samples::push(rows) {
        Command::PushRows {
            view,
            schema_version,
            rows,
            copies,
            deleted,
            ..
        } => Command::PushRows {
            view,
            schema_version,
            rows,
            faults: BTreeMap::from([(1, reason.clone())]),
            copies,
            deleted,
            omitted: Default::default(),
            partial: false,
            marks: RowMarks::default(),
        },
        other => other,
    };
    let output = world.execute(push).expect("a push with invalid rows succeeds");
    let refused = vec![RefusedRow { ordinal: 1, reason }];
    assert_eq!(
        output,
        CommandOutput::Rows {
            accepted: 1,
            refused,
            present: 0,
            warnings: Default::default(),
            known: Default::default()
        }
    );
}

#[test]
fn an_integer_fits_a_float_column_and_minus_zero_becomes_zero() {
    let mut world = world();
    let mut integer = samples::payment("c1", 0, 1.0);
    integer.values[0] = Value::Int64(5);
    let rows = vec![integer, samples::payment("c2", 0, -0.0)];
    world.execute(samples::push(rows)).expect("the rows are good");
    let amount = |card: &str| {
        let entity = EntityKey::text(card);
        match world.get(&Key::Latest(entity, samples::VIEW)) {
            Some(Record::Row(row)) => row.values[0].clone(),
            other => panic!("{other:?}"),
        }
    };
    assert!(amount("c1").same_bits(&Value::Float64(5.0)));
    assert!(amount("c2").same_bits(&Value::Float64(0.0)));
}

#[test]
fn floats_are_validated_even_without_rules() {
    let numbers = [-0.0, 1e290, -1e300, f64::MAX, f64::INFINITY, f64::NAN];
    let stored = |definition| {
        let mut world = TestGroup::after([Command::InstallSchema(samples::installed(definition, 1))]);
        numbers.map(|number| {
            let card = number.to_bits().to_string();
            let push = samples::push(vec![samples::payment(&card, 0, number)]);
            world.execute(push).expect("a push with invalid rows succeeds");
            match world.get(&Key::Latest(EntityKey::text(&card), samples::VIEW))? {
                Record::Row(row) => row.values[0].as_number().map(f64::to_bits),
                other => panic!("{other:?}"),
            }
        })
    };
    let [zero, large, larger, largest] = [0.0, 1e290, -1e300, f64::MAX].map(|number| Some(number.to_bits()));
    let mut definition = samples::payments();
    definition.columns[0].rules.clear();
    assert_eq!(stored(definition.clone()), [zero, large, None, None, None, None]);
    definition.aggregates.clear();
    assert_eq!(stored(definition), [zero, large, larger, largest, None, None]);
}
