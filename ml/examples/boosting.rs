//! Trains gradient boosting on numeric columns, as nodes do, and prints timings, model quality and the model's digest.
//!
//! `cargo run --release --workspace --example boosting` generates 327,000 training rows with 22 columns. It also accepts files:
//! `data.f64` holds little-endian `f64` columns, then the labels, then 1 for training rows and 0 for test rows, and `data.json`
//! next to it gives the row count. `SETTINGS='{"num_leaves": 31}'` overrides parameters.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a benchmark needs files and a clock"
)]

use std::collections::BTreeMap;
use std::time::Instant;

use covey_ml::boosting::message::WorkerCommand;
use covey_ml::training::execute::PartitionCache;
use covey_ml::training::growing::{PartitionSpan, TreeTraining, shard};
use covey_ml::training::task::{Partial, Task};
use covey_ml::training::trainer::Trainer;
use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, TrainedModel, TrainingSpec, metrics};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;
use sha2::{Digest, Sha256};

/// The rows of a logical partition.
const PARTITION_ROWS: usize = 8_192;
const LABEL: &str = "label";

/// Synthetic training rows, test rows and columns.
const SYNTHETIC_SHAPE: (usize, usize, usize) = (327_000, 80_000, 22);

fn main() {
    let mut paths: Vec<String> = std::env::args().skip(1).collect();
    if paths.is_empty() {
        paths.push("made".to_owned());
    }
    for path in paths {
        let [training, test] = if path == "made" { generate() } else { read(&path) };
        println!("{path}: {} rows", training.rows());
        let model = Model::new(train(&training).artifact).unwrap();
        let labels = test.floats(LABEL).unwrap();
        let predictions = model.predict(&test).unwrap();
        let auc = metrics::auc(labels, &predictions).unwrap();
        let loss = metrics::log_loss(labels, &predictions).unwrap();
        let digest = Sha256::digest(model.artifact().to_bytes().unwrap());
        println!(
            "auc {auc:.5} log loss {loss:.5}, model {}",
            &hex::encode(digest)[..16]
        );
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        println!(
            "{}",
            status.lines().find(|line| line.starts_with("VmHWM")).unwrap()
        );
    }
}

/// Rows whose labels are a noisy nonlinear function of a few columns.
fn generate() -> [Frame; 2] {
    let mut random = Xoshiro256Plus::seed_from_u64(7);
    [SYNTHETIC_SHAPE.0, SYNTHETIC_SHAPE.1].map(|rows| {
        let mut columns = vec![Vec::with_capacity(rows); SYNTHETIC_SHAPE.2];
        let mut labels = Vec::with_capacity(rows);
        for _ in 0..rows {
            for column in &mut columns {
                // Nearly normally distributed.
                let sum: f64 = (0..6).map(|_| random.gen_range(-0.5..0.5)).sum();
                column.push(sum * 2.0_f64.sqrt());
            }
            let x = |column: usize| columns[column][columns[column].len() - 1];
            let score = x(0) * x(1) + x(2) - x(3).abs() + 0.5 * libm::sin(3.0 * x(4));
            let probability = 1.0 / (1.0 + libm::exp(1.0 - 1.5 * score));
            labels.push(f64::from(u8::from(random.gen_bool(probability))));
        }
        let columns = columns.into_iter().enumerate();
        let columns = columns.map(|(index, values)| Column::float(format!("x{index}"), values));
        Frame::new(columns.chain([Column::float(LABEL, labels)]).collect()).unwrap()
    })
}

/// Reads the training and test rows, which are the same if none are held out.
fn read(path: &str) -> [Frame; 2] {
    let shape = std::fs::read(path.replace(".f64", ".json")).unwrap();
    let shape: serde_json::Value = serde_json::from_slice(&shape).unwrap();
    let rows = shape["rows"].as_u64().unwrap() as usize;
    let bytes = std::fs::read(path).unwrap();
    let numbers = bytes.as_chunks().0.iter().map(|bytes| f64::from_le_bytes(*bytes));
    let numbers: Vec<f64> = numbers.collect();
    let mut lists: Vec<&[f64]> = numbers.chunks(rows).collect();
    let training = lists.pop().unwrap();
    let last = lists.len() - 1;
    let all = training.iter().all(|training| *training > 0.0);
    [true, all].map(|is_training| {
        let column = |(index, list): (usize, &&[f64])| {
            let rows = list.iter().zip(training);
            let selected = rows.filter(|(_, training)| (**training > 0.0) == is_training);
            let name = if index == last { LABEL.to_owned() } else { format!("x{index}") };
            Column::float(name, selected.map(|(value, _)| *value).collect())
        };
        Frame::new(lists.iter().enumerate().map(column).collect()).unwrap()
    })
}

/// LightGBM's defaults with 63 leaves, overridden by `SETTINGS`.
fn algorithm() -> Algorithm {
    let mut numbers = BTreeMap::from([("num_leaves".to_owned(), 63.0)]);
    if let Ok(changes) = std::env::var("SETTINGS") {
        let changes: BTreeMap<String, f64> = serde_json::from_str(&changes).unwrap();
        numbers.extend(changes);
    }
    Algorithm::from_parameters("gradient_boosting", &numbers, &BTreeMap::new(), 0).unwrap()
}

/// Trains, and prints where the time goes.
fn train(rows: &Frame) -> TrainedModel {
    let part = |first: usize| {
        rows.slice(first..(first + PARTITION_ROWS).min(rows.rows()))
            .unwrap()
    };
    let parts: Vec<Frame> = (0..rows.rows()).step_by(PARTITION_ROWS).map(part).collect();
    let features = rows.columns().iter().filter(|column| column.name != LABEL);
    let spec = TrainingSpec {
        algorithm: algorithm(),
        features: features
            .map(|column| FeatureSpec::numeric(&column.name))
            .collect(),
        label: Some(LABEL.to_owned()),
        weight: None,
    };
    let start = Instant::now();
    let mut trainer = Trainer::new(spec, parts.len()).unwrap();
    let spans = PartitionSpan::from_sizes(parts.iter().map(Frame::rows));
    let mut caches: Vec<PartitionCache> = parts.iter().map(|_| PartitionCache::default()).collect();
    let mut execute = |task: &Task| -> Vec<Partial> {
        let task = task.clone().prepare().unwrap();
        let partitions = parts.iter().zip(&spans).zip(&mut caches);
        partitions
            .map(|(partition, cache)| task.execute_in(partition, cache).unwrap())
            .collect()
    };
    while let Some(task) = trainer.next_task() {
        let started = Instant::now();
        if let Some(growing) = trainer.tree_training() {
            let coordinator = grow(trainer.spec(), growing, &parts);
            trainer.finish_trees(&coordinator).unwrap();
        } else {
            trainer.advance(execute(&task)).unwrap();
        }
        println!("{}: {:.3} s", task.name(), started.elapsed().as_secs_f64());
    }
    let started = Instant::now();
    let trained = trainer.trained().unwrap().clone();
    let report = execute(&Task::Report {
        spec: trainer.spec().clone(),
        artifact: trained.artifact,
        profile: trained.profile.clone(),
    });
    println!("report: {:.3} s", started.elapsed().as_secs_f64());
    println!("all: {:.3} s", start.elapsed().as_secs_f64());
    let digest = Sha256::digest(serde_json::to_vec(&(report, trained.profile)).unwrap());
    println!("report and profile {}", &hex::encode(digest)[..16]);
    trainer.into_trained().unwrap()
}

/// Grows the trees and prints the time per kind of command.
fn grow(
    spec: &TrainingSpec,
    growing: &TreeTraining,
    parts: &[Frame],
) -> covey_ml::boosting::coordinator::Coordinator {
    let start = Instant::now();
    let numbers: Vec<u32> = (0..parts.len() as u32).collect();
    let mut shard = shard(spec, &growing.plan, parts, &numbers).unwrap();
    println!("    take in: {:.3} s", start.elapsed().as_secs_f64());
    let mut coordinator = growing.coordinator().unwrap();
    let mut by_order = BTreeMap::new();
    while let Some(order) = coordinator.next_command() {
        let name = match order {
            WorkerCommand::Survey | WorkerCommand::Start { .. } => "start",
            WorkerCommand::Begin { .. } => "begin",
            WorkerCommand::Divide(_) => "divide",
            WorkerCommand::Rank(_) => "rank",
            WorkerCommand::Finish { .. } => "finish",
            WorkerCommand::Judge { .. } => "judge",
        };
        let start = Instant::now();
        let response = shard.execute(&order).unwrap();
        let responded = Instant::now();
        coordinator.advance(response).unwrap();
        let times = by_order.entry(name).or_insert((0.0, 0.0));
        times.0 += (responded - start).as_secs_f64();
        times.1 += responded.elapsed().as_secs_f64();
    }
    for (name, (workers, coordinator)) in by_order {
        println!("    {name}: workers {workers:.3} s, coordinator {coordinator:.3} s");
    }
    coordinator
}
