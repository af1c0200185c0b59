//! Scores rows with ensembles of trees, and prints how long a row takes for each tree.
//!
//! `cargo run --release -p covey-formats --example kernel -- ROWS MODEL …` where `ROWS` is a file of little-endian `f64`, column by column,
//! and the models are files of any format that read so many columns. Every call gets other rows. `covey bench trees` leaves such files.
#![allow(
    clippy::unwrap_used,
    reason = "a program that measures ends at the first fault"
)]

use std::hint::black_box;
use std::time::{Duration, Instant};

use covey_formats::ImportedModel;
use covey_ml::{Column, Frame};

/// The rows of a call.
const ROWS: [usize; 4] = [1, 16, 256, 100_000];

/// The least time of a round, of which the best counts: what else the machine does only ever takes time.
const ROUND: Duration = Duration::from_millis(2);

/// After this time no round begins.
const WATCH: Duration = Duration::from_millis(500);

/// The most calls whose rows are made in advance.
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
        let trees = trees(&bytes);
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

/// The number of trees of a text file of LightGBM, and 1 for other files.
fn trees(model: &[u8]) -> usize {
    let begins = |line: &&[u8]| line.starts_with(b"Tree=");
    model.split(|byte| *byte == b'\n').filter(begins).count().max(1)
}

/// Nanoseconds per row, in calls of so many rows.
fn measure(model: &ImportedModel, columns: &[&[f64]], rows: usize) -> f64 {
    let batches: Vec<Frame> = (0..(columns[0].len() / rows).min(BATCHES_MAX))
        .map(|batch| {
            let values = columns
                .iter()
                .map(|values| values[batch * rows..][..rows].to_vec());
            let columns = values
                .enumerate()
                .map(|(place, values)| Column::float(format!("x{place}"), values));
            Frame::new(columns.collect()).unwrap()
        })
        .collect();
    let mut next = batches.iter().cycle();
    let mut call = || drop(black_box(model.predict(next.next().unwrap()).unwrap()));
    call();
    let begun = Instant::now();
    let mut best = f64::INFINITY;
    while best.is_infinite() || begun.elapsed() < WATCH {
        let (started, mut calls) = (Instant::now(), 0);
        while started.elapsed() < ROUND {
            // Short calls are timed together, so that the clock is no part of them.
            for _ in 0..(64 / rows).max(1) {
                call();
                calls += 1;
            }
        }
        best = best.min(started.elapsed().as_nanos() as f64 / (calls * rows) as f64);
    }
    best
}
