//! Pushes whose rows are encoded by column.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::window::Hop;
use covey_state::machine::output::CommandOutput;
use covey_state::record::Record;
use covey_state::row::IncomingRow;
use covey_state::rows::columnar_push::{ColumnarPush, PackedRows};
use covey_state::rows::marks::RowMarks;
use covey_state::rows::tile::TILE_ROWS_MIN;
use covey_state::{ClusterVersion, Command, Key, Request, Timestamp, Value};

use crate::suite::samples;
use crate::suite::world::{TestGroup, is_envelope};

fn group() -> TestGroup {
    TestGroup::at_version(
        ClusterVersion::V3,
        [Command::InstallSchema(samples::installed(samples::payments(), 1))],
    )
}

fn columnar(rows: PackedRows) -> Command {
    Command::PushColumns(Box::new(ColumnarPush {
        view: samples::VIEW,
        schema_version: 1,
        rows,
        faults: BTreeMap::new(),
        deleted: BTreeSet::new(),
        omitted: BTreeSet::new(),
        partial: false,
        marks: RowMarks::default(),
        provenance: None,
    }))
}

#[test]
fn columns_have_the_same_effect_as_rows() {
    let payment = |n: i64| samples::payment(&format!("c{}", n / 7 % 5), -n, n as f64 / 4.0);
    let mut rows: Vec<_> = (0..200).map(payment).collect();
    rows[8].values[0] = Value::Bool(true);
    rows[9].key[0] = Value::Null;
    let mut by_column = group();
    let mut by_row = group();
    let request = by_column.request(columnar(PackedRows::new(&rows, &[]).unwrap()));
    assert_eq!(Request::decode(&request.encode()).unwrap(), request);
    let found = by_column.apply(&request).outcome;
    assert!(
        matches!(found, Ok(CommandOutput::Rows { accepted: 198, .. })),
        "{found:?}"
    );
    assert_eq!(found, by_row.execute(samples::push(rows)));
    assert_eq!(by_column.history(), by_row.history());
}

#[test]
fn malformed_columns_are_rejected() {
    let mut group = group();
    let mut packed = PackedRows::new(&[samples::payment("c1", 1, 1.0)], &[]).unwrap();
    packed.0.pop();
    let rejection = group.execute(columnar(packed)).unwrap_err().to_string();
    assert!(rejection.contains("the columns are malformed"), "{rejection}");
    assert!(group.history().is_empty());
}

#[test]
fn columns_and_rows_cause_the_same_changes_with_at_most_one_unusual_row() {
    type Edit = fn(&mut IncomingRow);
    let edits: [(Edit, u32); 9] = [
        (|_| {}, 200),
        (|row| row.values[0] = Value::Float64(-0.0), 200),
        (|row| row.values[0] = Value::Int64(3), 200),
        (|row| row.values[2] = Value::String("x".repeat(2_000)), 200),
        (|row| row.values[2] = Value::String("x".repeat(70_000)), 199),
        (|row| row.values[0] = Value::Float64(1e300), 199),
        (|row| row.values[0] = Value::Null, 199),
        (|row| row.event_time = Timestamp::MAX, 199),
        (|row| row.created_time = Timestamp::MAX, 199),
    ];
    let mut view = samples::payments();
    view.columns.iter_mut().for_each(|column| column.rules.clear());
    for (edit, expected) in edits {
        let payment = |n: i64| samples::payment(&format!("c{}", n / 7 % 5), -n, n as f64 / 4.0);
        let mut rows: Vec<_> = (0..200).map(payment).collect();
        edit(&mut rows[150]);
        let commands = [
            columnar(PackedRows::new(&rows, &[]).unwrap()),
            samples::push(rows),
        ];
        let [by_column, by_row] = commands.map(|command| {
            let mut group = TestGroup::after([Command::InstallSchema(samples::installed(view.clone(), 1))]);
            let found = group.execute(command);
            assert!(
                matches!(found, Ok(CommandOutput::Rows { accepted, .. }) if accepted == expected),
                "{found:?}"
            );
            let mut stored = Vec::new();
            for (key, record) in group.map.entries() {
                if !is_envelope(key) {
                    stored.push((key.clone(), record.clone()));
                }
            }
            (found, stored)
        });
        assert_eq!(by_column, by_row);
    }
}

#[test]
fn exactly_the_busy_ranges_of_a_long_push_get_tiles() {
    // Bursts of 29 to 35 rows, of which some straddle a boundary.
    let mut rows = Vec::new();
    for burst in 1..60 {
        rows.extend(
            (0..29 + burst % 7).map(|row| samples::payment("c1", row * (burst % 4) / 3 - burst * 7_013, 1.0)),
        );
    }
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for hop in Hop::WIDEST_FIRST {
        for row in &rows {
            *counts
                .entry((hop, row.event_time.floor_to(hop.micros())))
                .or_default() += 1;
        }
    }
    counts.retain(|_, count| *count >= TILE_ROWS_MIN);
    let mut group = group();
    group
        .execute(columnar(PackedRows::new(&rows, &[]).unwrap()))
        .unwrap();
    let mut found = BTreeMap::new();
    for entry in group.map.entries() {
        if let (Key::Tile(_, _, hop, start), Record::Tile(tile)) = entry {
            found.insert((*hop, *start), tile.rows as usize);
        }
    }
    assert_eq!(found, counts);
}
