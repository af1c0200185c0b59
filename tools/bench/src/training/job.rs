//! `covey train --wait` on a running node, compared with Covey's learner alone and with LightGBM on the same rows and all cores.
//!
//! The job is timed from submission to the registered version, so it includes reading the training set, checkpoints, evaluation and
//! the drift profile. The learner and LightGBM start with the rows in memory. Building the training set is reported separately.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use arrow_array::{ArrayRef, Float64Array, RecordBatch, TimestampMicrosecondArray};
use covey_demo::{DemoCluster, command};
use covey_formats::ImportedModel;
use covey_ml::{Column, Frame, metrics};

use super::native::name;
use super::rows::{INPUTS, Rows};
use super::trainer::{Cost, Request, Trainers};
use super::{BOOSTING, COVEY, LIGHTGBM, synthetic};
use crate::process::{read_usage, reset_peak};

/// With fewer rows, the test set may have no positive label.
const ROWS_MIN: usize = 1_000;
/// The timestamp of all examples: the start of 2024, in microseconds.
const TIMESTAMP: i64 = 1_704_067_200_000_000;
const SPINE: &str = "spine.parquet";
const BUILD: &str =
    "dataset build bench --service bench --label label --timestamp at --timeout 30m --spine-file";
const TRAIN: &str =
    "train --dataset bench --algorithm gradient_boosting --model bench --set num_leaves=63 --wait";

/// The measurements of a job, and the model that it registered.
struct Job {
    build_seconds: f64,
    cost: Cost,
    model: ImportedModel,
}

/// Runs the benchmark with this many training rows. Ratios are Covey's time divided by LightGBM's.
pub(crate) async fn measure(rows: usize) -> Result<Vec<(String, f64)>> {
    ensure!(
        rows >= ROWS_MIN,
        "--training-rows must be at least {ROWS_MIN}, but is {rows}"
    );
    let directory = tempfile::tempdir()?;
    let root = directory.path();
    let [training, test] = synthetic::RARE.rows(rows);
    write_spine(&training, &root.join(SPINE))?;
    let inputs = (0..INPUTS).map(|column| Column::float(name(column), test.0[column].clone()));
    let inputs = Frame::new(inputs.collect())?;
    let trainers = Trainers::find(root);
    let labels = trainers.write_dataset([training, test])?;

    let cluster = DemoCluster::single_node(root, 1).await?;
    let job = run_job(&cluster, root).await;
    cluster.stop().await?;
    let job = job?;
    let mut runs = vec![("job", job.cost, job.model.predict(&inputs)?.values)];
    for (run, trainer) in [("learner", COVEY), (LIGHTGBM, LIGHTGBM)] {
        if trainers.has(trainer) {
            let (cost, predictions) = trainers.train(&Request {
                trainer: trainer.to_owned(),
                algorithm: BOOSTING.to_owned(),
                threads: std::thread::available_parallelism()?.get(),
                categories: 0,
            })?;
            runs.push((run, cost, predictions));
        }
    }

    let mut results = Vec::new();
    if let Some(((LIGHTGBM, peer, _), ours)) = runs.split_last() {
        for (run, cost, _) in ours {
            results.push((format!("{run}_cpu_ratio"), cost.cpu_seconds / peer.cpu_seconds));
            results.push((format!("{run}_wall_ratio"), cost.wall_seconds / peer.wall_seconds));
        }
    }
    for (run, cost, predictions) in &runs {
        results.extend([
            (format!("{run}_cpu_s"), cost.cpu_seconds),
            (format!("{run}_wall_s"), cost.wall_seconds),
            (format!("{run}_memory_mib"), cost.memory_mib),
            (format!("{run}_auc"), metrics::auc(&labels, predictions)?),
        ]);
    }
    results.push(("dataset_build_wall_s".to_owned(), job.build_seconds));
    Ok(results)
}

fn write_spine(rows: &Rows, path: &Path) -> Result<()> {
    let mut columns: Vec<(String, ArrayRef)> = Vec::new();
    for (column, values) in rows.0.iter().enumerate() {
        columns.push((name(column), Arc::new(Float64Array::from(values.clone()))));
    }
    let timestamps = TimestampMicrosecondArray::from_value(TIMESTAMP, rows.0[INPUTS].len());
    columns.push(("at".to_owned(), Arc::new(timestamps.with_timezone("UTC"))));
    let parquet = covey_files::encode::parquet(&[RecordBatch::try_from_iter(columns)?])?;
    std::fs::write(path, parquet).with_context(|| format!("cannot write {}", path.display()))
}

async fn run_job(cluster: &DemoCluster, root: &Path) -> Result<Job> {
    let node = cluster.endpoints().pop().zip(cluster.process_ids().pop());
    let (endpoint, process) = node.context("no nodes")?;
    let split_args = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    let features: String = (0..INPUTS)
        .map(|column| format!("  - {{name: {}, type: float64}}\n", name(column)))
        .collect();
    let definitions = root.join("service.yaml");
    std::fs::write(
        &definitions,
        format!("kind: FeatureService\nname: bench\nrequest:\n{features}"),
    )?;
    command::apply(&endpoint, &definitions).await?;

    let idle = read_usage(process)?;
    let started = Instant::now();
    command::run_with(&endpoint, &split_args(BUILD), &root.join(SPINE)).await?;
    let build_seconds = started.elapsed().as_secs_f64();

    reset_peak(process)?;
    let before = read_usage(process)?;
    let started = Instant::now();
    command::run(&endpoint, &split_args(TRAIN)).await?;
    let wall = started.elapsed();
    let after = read_usage(process)?;

    let exported = root.join("model.txt");
    command::run_with(&endpoint, &split_args("model export bench --to"), &exported).await?;
    Ok(Job {
        build_seconds,
        cost: Cost {
            cpu_seconds: after.cpu_seconds - before.cpu_seconds,
            wall_seconds: wall.as_secs_f64(),
            memory_mib: after.peak_mib - idle.rss_mib,
        },
        model: ImportedModel::read(&std::fs::read(exported)?)?,
    })
}
