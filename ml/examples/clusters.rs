//! Benchmarks k-means on synthetic rows.
//!
//! `cargo run --release -p covey-ml --example clusters -- ROWS CLUSTERS`; the rows have ten numeric and two string columns, with 100 and 30 values.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a benchmark needs a clock"
)]

use std::collections::BTreeMap;
use std::time::Instant;

use covey_ml::{Algorithm, Column, FeatureSpec, Frame, TrainingSpec, train};

fn main() {
    let mut arguments = std::env::args()
        .skip(1)
        .map(|argument| argument.parse::<usize>().unwrap());
    let rows = arguments.next().unwrap();
    let clusters = arguments.next().unwrap();
    let spread =
        |row: usize, column: usize| ((row + 1) as f64 * (0.618_033_988 + column as f64 * 0.0713)).fract();
    let number = |row: usize, column: usize| spread(row, column) + (row % 7 * (column + 1) % 5) as f64;
    let mut columns: Vec<Column> = (0..10)
        .map(|column| {
            Column::float(
                format!("x{column}"),
                (0..rows).map(|row| number(row, column)).collect(),
            )
        })
        .collect();
    for (name, values, column) in [("town", 100.0, 10), ("kind", 30.0, 11)] {
        let text = |row| Some(format!("{}", (spread(row, column) * values) as u32));
        columns.push(Column::text(name, (0..rows).map(text).collect()));
    }
    let feature = |column: &Column| match column.values.kind() {
        covey_ml::ValueKind::Float => FeatureSpec::numeric(&column.name),
        covey_ml::ValueKind::Text => FeatureSpec::categorical(&column.name),
    };
    let settings = BTreeMap::from([("clusters".to_owned(), clusters as f64)]);
    let spec = TrainingSpec {
        algorithm: Algorithm::from_name("k_means", &settings, 1).unwrap(),
        features: columns.iter().map(feature).collect(),
        label: None,
        weight: None,
    };
    let frame = Frame::new(columns).unwrap();
    let start = Instant::now();
    let metrics = train(&spec, &[frame]).unwrap().artifact.metrics;
    println!(
        "{rows} rows, {clusters} clusters: {:.2?}, inertia {:.0}",
        start.elapsed(),
        metrics["inertia"]
    );
}
