//! Covey's learner, driven as in a training job: `Trainer` tasks run per partition, and trees grow on each thread's rows.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use anyhow::{Context, Result};
use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::message::{WorkerCommand, WorkerResponse};
use covey_ml::training::execute::PartitionCache;
use covey_ml::training::growing::{PartitionSpan, TreeTraining, shard};
use covey_ml::training::task::PreparedTask;
use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, Partial, TrainedModel, Trainer, TrainingSpec};

use super::rows::{self, INPUTS, Rows};
use super::trainer::{Cost, PREDICTIONS_FILE, Request, TEST_FILE, TRAIN_FILE};
use super::{BOOSTING, CLUSTERING, FOREST};
use crate::process::{read_usage, reset_peak};

/// Rows per partition, matching how nodes split a training set.
const PARTITION_ROWS: usize = 8_192;
const PARTITIONS_MAX: usize = 64;
/// Leaves split at a time, as on a single node.
const SPLIT_LOOKAHEAD: usize = 2;
const LABEL: &str = "label";

/// A partition and the state that its worker retains between rounds.
type WorkerPartition<'a> = (&'a Frame, PartitionSpan, PartitionCache);

/// Trains on the rows in the working directory.
pub(super) fn measure(request: &Request) -> Result<Cost> {
    let process = std::process::id();
    let baseline_mib = read_usage(process)?.rss_mib;
    let train_frames = partitions(Path::new(TRAIN_FILE), request.categories)?;
    reset_peak(process)?;
    let before = read_usage(process)?;
    let started = Instant::now();
    let trained = train(&train_frames, request)?;
    let wall = started.elapsed();
    let after = read_usage(process)?;
    let model = Model::new(trained.artifact)?;
    let mut predictions = Vec::new();
    for test_frame in partitions(Path::new(TEST_FILE), request.categories)? {
        predictions.extend(model.predict(&test_frame)?);
    }
    Rows(vec![predictions]).write(Path::new(PREDICTIONS_FILE))?;
    Ok(Cost {
        cpu_seconds: after.cpu_seconds - before.cpu_seconds,
        wall_seconds: wall.as_secs_f64(),
        memory_mib: after.peak_mib - baseline_mib,
    })
}

/// Reads a file into one frame per partition.
fn partitions(path: &Path, categories: usize) -> Result<Vec<Frame>> {
    let (rows, mut next) = rows::read(path)?;
    let count = (rows / PARTITION_ROWS).clamp(1, PARTITIONS_MAX);
    let mut partitions: Vec<Vec<Column>> = vec![Vec::new(); count];
    for index in 0..=INPUTS {
        for (number, columns) in partitions.iter_mut().enumerate() {
            let mut values = vec![0.0; rows * (number + 1) / count - rows * number / count];
            for value in &mut values {
                *value = next()?;
            }
            columns.push(if index < categories {
                let strings = values.iter().map(|value| Some(value.to_string()));
                Column::text(name(index), strings.collect())
            } else {
                Column::float(name(index), values)
            });
        }
    }
    let frames = partitions.into_iter().map(Frame::new);
    Ok(frames.collect::<covey_ml::Result<_>>()?)
}

pub(super) fn name(index: usize) -> String {
    if index == INPUTS { LABEL.to_owned() } else { format!("x{index}") }
}

fn train(partitions: &[Frame], request: &Request) -> Result<TrainedModel> {
    // Together with the defaults, these match `peers.py`.
    let parameters: &[(&str, f64)] = match request.algorithm.as_str() {
        BOOSTING => &[("num_leaves", 63.0)],
        FOREST => &[("trees", 30.0), ("column_share", 1.0), ("max_features", 0.25)],
        CLUSTERING => &[("n_clusters", 16.0), ("max_iter", 50.0)],
        _ => &[],
    };
    let parameters = parameters
        .iter()
        .map(|(name, value)| ((*name).to_owned(), *value));
    let feature = |position| {
        if position < request.categories {
            FeatureSpec::categorical(name(position))
        } else {
            FeatureSpec::numeric(name(position))
        }
    };
    let spec = TrainingSpec {
        algorithm: Algorithm::from_parameters(
            &request.algorithm,
            &parameters.collect(),
            &BTreeMap::new(),
            0,
        )?,
        features: (0..INPUTS).map(feature).collect(),
        label: (request.algorithm != CLUSTERING).then(|| LABEL.to_owned()),
        weight: None,
    };
    let mut trainer = Trainer::new(spec, partitions.len())?;
    let positions = PartitionSpan::from_sizes(partitions.iter().map(Frame::rows)).into_iter();
    let workers = partitions
        .iter()
        .zip(positions)
        .map(|(frame, position)| (frame, position, PartitionCache::default()));
    let mut workers: Vec<WorkerPartition<'_>> = workers.collect();
    while let Some(task) = trainer.next_task() {
        if let Some(growing) = trainer.tree_training() {
            let grown = grow(trainer.spec(), growing, partitions, request.threads)?;
            trainer.finish_trees(&grown)?;
        } else {
            trainer.advance(run_task(&task.prepare()?, &mut workers, request.threads)?)?;
        }
    }
    trainer.into_trained().context("nothing was trained")
}

/// Runs a task on all partitions and returns the results in order.
fn run_task(
    task: &PreparedTask,
    partitions: &mut [WorkerPartition<'_>],
    threads: usize,
) -> Result<Vec<Partial>> {
    let parts = partitions.chunks_mut(partitions.len().div_ceil(threads));
    let results = std::thread::scope(|scope| {
        let run_chunk = |part: &mut [WorkerPartition<'_>]| {
            let part = part.iter_mut();
            part.map(|(frame, position, cache)| task.execute_in((frame, position), cache))
                .collect()
        };
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || run_chunk(part))).collect();
        let results = threads.into_iter().map(|thread| {
            let results: std::thread::Result<Vec<_>> = thread.join();
            results.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        results.flatten().collect::<covey_ml::Result<_>>()
    });
    Ok(results?)
}

/// Grows the trees on partitions distributed over threads.
fn grow(
    spec: &TrainingSpec,
    growing: &TreeTraining,
    partitions: &[Frame],
    threads: usize,
) -> Result<Coordinator> {
    let count = u32::try_from(partitions.len())?;
    std::thread::scope(|scope| {
        let workers = (0..threads).map(|thread| {
            let assigned: Vec<u32> = (0..count).skip(thread).step_by(threads).collect();
            let (command_tx, command_rx) = mpsc::channel::<Arc<WorkerCommand>>();
            let (results, result_rx) = mpsc::channel::<covey_ml::Result<WorkerResponse>>();
            scope.spawn(move || {
                let mut shard = shard(spec, &growing.plan, partitions, &assigned);
                for order in command_rx {
                    let result = match &mut shard {
                        Ok(shard) => shard.execute(&order),
                        Err(error) => Err(error.clone()),
                    };
                    // Fails only if the receiver was dropped.
                    let _ = results.send(result);
                }
            });
            (command_tx, result_rx)
        });
        let workers: Vec<_> = workers.collect();
        let mut coordinator = growing.coordinator()?;
        coordinator.set_lookahead(SPLIT_LOOKAHEAD);
        while let Some(order) = coordinator.next_command() {
            let order = Arc::new(order);
            for (command_tx, _) in &workers {
                command_tx.send(Arc::clone(&order))?;
            }
            let mut results = workers.iter().map(|(_, result_rx)| result_rx.recv());
            let mut sum = results.next().context("there are no threads")???;
            for result in results {
                sum.add(&result??)?;
            }
            coordinator.advance(sum)?;
        }
        Ok(coordinator)
    })
}
