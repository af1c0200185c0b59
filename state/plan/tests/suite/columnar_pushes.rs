//! Pushes whose rows are encoded by column.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::machine::output::CommandOutput;
use covey_state::rows::columnar_push::{ColumnarPush, PackedRows};
use covey_state::rows::marks::RowMarks;
use covey_state::{ClusterVersion, Command, Request, Value};

use crate::suite::samples;
use crate::suite::world::TestGroup;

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
    }))
}

#[test]
fn columns_have_the_same_effect_as_rows() {
    let payment = |n: i64| samples::payment(&format!("c{}", n / 7 % 5), -n, n as f64 / 4.0);
    let mut rows: Vec<_> = (0..200).map(payment).collect();
    rows[8].values[0] = Value::Bool(true);
    rows[9].key[0] = Value::Null;
    let (mut by_column, mut by_row) = (group(), group());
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
