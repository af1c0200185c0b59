//! Benchmarks tree ensemble scoring and prints the time per row and tree.
//!
//! `cargo run --release -p covey-formats --example kernel -- ROWS MODEL …` where `ROWS` is a column-major file of little-endian
//! `f64`, and the models are in any format with that many columns. Each call gets different rows. `covey bench trees` writes such
//! files.
#![allow(clippy::unwrap_used, reason = "a benchmark stops at the first error")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use covey_formats::ImportedModel;
use covey_ml::{Column, Frame};

/// Batch sizes to measure.
const ROWS: [usize; 4] = [1, 16, 256, 100_000];

/// Minimum duration of a round. The fastest round counts, because background load only adds time.
const ROUND: Duration = Duration::from_millis(2);

/// No round starts after this time.
const TIME_BUDGET: Duration = Duration::from_millis(500);

/// Maximum number of batches prepared in advance.
const BATCHES_MAX: usize = 2_000;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let rows = std::fs::read(arguments.next().unwrap()).unwrap();
    let rows: Vec<f64> = rows
        .as_chunks()
        .0
        .iter()
        .map(|bytes| f64::from_le_bytes(*bytes))
        .collect();
    for path in arguments {
        let bytes = std::fs::read(&path).unwrap();
        let started = Instant::now();
        let model = ImportedModel::read(&bytes).unwrap();
        print!(
            "{path}: read in {:.3} s; ns per row and tree:",
            started.elapsed().as_secs_f64()
        );
        let trees = count_trees(&bytes);
        let columns: Vec<&[f64]> = rows.chunks_exact(rows.len() / model.inputs.len()).collect();
        for count in ROWS {
            print!(
                " {:.2} ({count})",
                measure(&model, &columns, count) / trees as f64
            );
        }
        println!();
    }
}

/// The number of trees in a LightGBM text model, or 1 for other formats.
fn count_trees(model: &[u8]) -> usize {
    let starts_tree = |line: &&[u8]| line.starts_with(b"Tree=");
    model
        .split(|byte| *byte == b'\n')
        .filter(starts_tree)
        .count()
        .max(1)
}

/// Nanoseconds per row at batch size `rows`.
fn measure(model: &ImportedModel, columns: &[&[f64]], rows: usize) -> f64 {
    let batches: Vec<Frame> = (0..(columns[0].len() / rows).min(BATCHES_MAX))
        .map(|batch| {
            let values = columns
                .iter()
                .map(|values| values[batch * rows..][..rows].to_vec());
            let columns = values
                .enumerate()
                .map(|(index, values)| Column::float(format!("x{index}"), values));
            Frame::new(columns.collect()).unwrap()
        })
        .collect();
    let mut next = batches.iter().cycle();
    let mut call = || drop(black_box(model.predict(next.next().unwrap()).unwrap()));
    call();
    let run_started = Instant::now();
    let mut best = f64::INFINITY;
    while best.is_infinite() || run_started.elapsed() < TIME_BUDGET {
        let started = Instant::now();
        let mut calls = 0;
        while started.elapsed() < ROUND {
            // Time short calls together to amortize clock overhead.
            for _ in 0..(64 / rows).max(1) {
                call();
                calls += 1;
            }
        }
        best = best.min(started.elapsed().as_nanos() as f64 / (calls * rows) as f64);
    }
    best
}
