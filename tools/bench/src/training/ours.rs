//! Covey's learner, driven as in a training job: `Trainer` tasks run per partition, and trees grow on each thread's rows.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use anyhow::{Context, Result};
use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::message::{Answer, Order};
use covey_ml::training::answer::Kept;
use covey_ml::training::growing::{Growing, Place, shard};
use covey_ml::training::task::Ready;
use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, Partial, Trained, Trainer, TrainingSpec};

use super::rows::{self, INPUTS, Rows};
use super::trainer::{ANSWERS, Cost, LEARNT, MEASURED, Request};
use super::{BOOSTING, CLUSTERING, FOREST};
use crate::process::{forget_peak, use_of};

/// Rows per partition, matching how nodes split a training set.
const PARTITION_ROWS: usize = 8_192;
const PARTITIONS_MAX: usize = 64;
/// Leaves split at a time, as on a single node.
const AHEAD: usize = 2;
const LABEL: &str = "label";

/// A partition and the state that its worker retains between rounds.
type Held<'a> = (&'a Frame, Place, Kept);

/// Trains on the rows in the working directory.
pub(super) fn measure(request: &Request) -> Result<Cost> {
    let process = std::process::id();
    let held = use_of(process)?.rss_mib;
    let learnt = partitions(Path::new(LEARNT), request.categories)?;
    forget_peak(process)?;
    let (before, began) = (use_of(process)?, Instant::now());
    let trained = train(&learnt, request)?;
    let (wall, after) = (began.elapsed(), use_of(process)?);
    let model = Model::new(trained.artifact)?;
    let mut answers = Vec::new();
    for measured in partitions(Path::new(MEASURED), request.categories)? {
        answers.extend(model.predict(&measured)?);
    }
    Rows(vec![answers]).write(Path::new(ANSWERS))?;
    Ok(Cost {
        cpu_seconds: after.cpu_seconds - before.cpu_seconds,
        wall_seconds: wall.as_secs_f64(),
        memory_mib: after.peak_mib - held,
    })
}

/// Reads a file into one frame per partition.
fn partitions(path: &Path, categories: usize) -> Result<Vec<Frame>> {
    let (rows, mut next) = rows::read(path)?;
    let count = (rows / PARTITION_ROWS).clamp(1, PARTITIONS_MAX);
    let mut partitions: Vec<Vec<Column>> = vec![Vec::new(); count];
    for place in 0..=INPUTS {
        for (number, columns) in partitions.iter_mut().enumerate() {
            let mut values = vec![0.0; rows * (number + 1) / count - rows * number / count];
            for value in &mut values {
                *value = next()?;
            }
            columns.push(if place < categories {
                let texts = values.iter().map(|value| Some(value.to_string()));
                Column::text(name(place), texts.collect())
            } else {
                Column::float(name(place), values)
            });
        }
    }
    let frames = partitions.into_iter().map(Frame::new);
    Ok(frames.collect::<covey_ml::Result<_>>()?)
}

pub(super) fn name(place: usize) -> String {
    if place == INPUTS {
        LABEL.to_owned()
    } else {
        format!("x{place}")
    }
}

fn train(partitions: &[Frame], request: &Request) -> Result<Trained> {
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
    let feature = |place| {
        if place < request.categories {
            FeatureSpec::categorical(name(place))
        } else {
            FeatureSpec::numeric(name(place))
        }
    };
    let spec = TrainingSpec {
        algorithm: Algorithm::worded(&request.algorithm, &parameters.collect(), &BTreeMap::new(), 0)?,
        features: (0..INPUTS).map(feature).collect(),
        label: (request.algorithm != CLUSTERING).then(|| LABEL.to_owned()),
        weight: None,
    };
    let mut trainer = Trainer::new(spec, partitions.len())?;
    let places = Place::of_all(partitions.iter().map(Frame::rows)).into_iter();
    let held = partitions
        .iter()
        .zip(places)
        .map(|(frame, place)| (frame, place, Kept::default()));
    let mut held: Vec<Held<'_>> = held.collect();
    while let Some(task) = trainer.next_task() {
        if let Some(growing) = trainer.growing() {
            let grown = grow(trainer.spec(), growing, (partitions, request.threads))?;
            trainer.grown(&grown)?;
        } else {
            trainer.advance(answer(&task.ready()?, &mut held, request.threads)?)?;
        }
    }
    trainer.into_trained().context("nothing was trained")
}

/// Runs a task on all partitions and returns the results in order.
fn answer(task: &Ready, partitions: &mut [Held<'_>], threads: usize) -> Result<Vec<Partial>> {
    let parts = partitions.chunks_mut(partitions.len().div_ceil(threads));
    let answers = std::thread::scope(|scope| {
        let answer = |part: &mut [Held<'_>]| {
            let part = part.iter_mut();
            part.map(|(frame, place, kept)| task.answer_in((frame, place), kept))
                .collect()
        };
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || answer(part))).collect();
        let answers = threads.into_iter().map(|thread| {
            let answers: std::thread::Result<Vec<_>> = thread.join();
            answers.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        answers.flatten().collect::<covey_ml::Result<_>>()
    });
    Ok(answers?)
}

/// Grows the trees on partitions distributed over threads.
fn grow(
    spec: &TrainingSpec,
    growing: &Growing,
    (partitions, threads): (&[Frame], usize),
) -> Result<Coordinator> {
    let count = u32::try_from(partitions.len())?;
    std::thread::scope(|scope| {
        let workers = (0..threads).map(|thread| {
            let own: Vec<u32> = (0..count).skip(thread).step_by(threads).collect();
            let (orders, asked) = mpsc::channel::<Arc<Order>>();
            let (answers, answered) = mpsc::channel::<covey_ml::Result<Answer>>();
            scope.spawn(move || {
                let mut shard = shard(spec, &growing.plan, partitions, &own);
                for order in asked {
                    let answer = match &mut shard {
                        Ok(shard) => shard.answer(&order),
                        Err(error) => Err(error.clone()),
                    };
                    // Fails only if the receiver was dropped.
                    let _ = answers.send(answer);
                }
            });
            (orders, answered)
        });
        let workers: Vec<_> = workers.collect();
        let mut coordinator = growing.coordinator()?;
        coordinator.divide_ahead(AHEAD);
        while let Some(order) = coordinator.order() {
            let order = Arc::new(order);
            for (orders, _) in &workers {
                orders.send(Arc::clone(&order))?;
            }
            let mut answers = workers.iter().map(|(_, answered)| answered.recv());
            let mut sum = answers.next().context("there are no threads")???;
            for answer in answers {
                sum.add(&answer??)?;
            }
            coordinator.advance(sum)?;
        }
        Ok(coordinator)
    })
}
