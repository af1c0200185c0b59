//! Covey's own scoring of an ensemble, through the interface that the server uses.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use covey_formats::ImportedModel;
use covey_ml::{Column, Frame};

use super::Cell;

/// The minimum length of a round. The fastest round counts, because background load only adds time.
const ROUND: Duration = Duration::from_millis(2);
/// No new round starts after this time.
const TIME_BUDGET: Duration = Duration::from_millis(500);
/// The maximum number of prebuilt batches.
const BATCHES: usize = 2_000;
/// Below this many rows, spawning a thread costs more than it saves.
const THREAD_ROWS_MIN: usize = 10_000;

/// An ensemble and the rows to score.
pub(super) struct NativeScorer {
    model: ImportedModel,
    trees: usize,
    columns: Vec<Vec<f64>>,
}

impl NativeScorer {
    /// Reads the ensemble of this shape and verifies its predictions against LightGBM.
    pub(super) fn read(directory: &Path, shape: &str) -> Result<Self> {
        let model = std::fs::read(directory.join(format!("{shape}.txt")))?;
        let model = ImportedModel::read(&model)?;
        let rows = read_values(&directory.join("rows"))?;
        let trees = shape.split('x').next().unwrap_or_default().parse()?;
        let count = rows.len() / model.inputs.len();
        let columns = rows.chunks_exact(count).map(<[f64]>::to_vec).collect();
        let scorer = Self {
            model,
            trees,
            columns,
        };
        let expected = read_values(&directory.join(format!("{shape}.answers")))?;
        for rows in [1, 16, 256, expected.len()] {
            let predictions = scorer.model.predict(&scorer.batch(0, rows)?)?.values;
            let mismatch = predictions
                .iter()
                .zip(&expected)
                .position(|(one, other)| one.to_bits() != other.to_bits());
            ensure!(
                mismatch.is_none(),
                "{shape}: row {mismatch:?} of {rows} differs from LightGBM's prediction"
            );
        }
        Ok(scorer)
    }

    fn batch(&self, first: usize, rows: usize) -> Result<Frame> {
        let columns = self.columns.iter().enumerate();
        let columns = columns
            .map(|(index, values)| Column::float(format!("x{index}"), values[first..first + rows].to_vec()));
        Ok(Frame::new(columns.collect())?)
    }

    /// Nanoseconds per row and tree.
    pub(super) fn measure(&self, cell: Cell) -> Result<f64> {
        let threads = cell.threads.min(cell.rows / THREAD_ROWS_MIN).max(1);
        let part = cell.rows.div_ceil(threads);
        let count = (self.columns[0].len() / cell.rows).min(BATCHES);
        let batch = |number: usize| -> Result<Vec<Frame>> {
            let first = number * cell.rows;
            let end = (number + 1) * cell.rows;
            let starts = (first..end).step_by(part);
            starts
                .map(|first| self.batch(first, part.min(end - first)))
                .collect()
        };
        let batches: Vec<Vec<Frame>> = (0..count).map(batch).collect::<Result<_>>()?;
        let mut next = batches.iter().cycle();
        let mut call = || self.score(next.next().context("there are too few rows")?);
        call()?;
        let mut best = f64::INFINITY;
        let first_round = Instant::now();
        while best.is_infinite() || first_round.elapsed() < TIME_BUDGET {
            let started = Instant::now();
            let mut calls = 0;
            while started.elapsed() < ROUND {
                // Time short calls in groups to amortize reading the clock.
                for _ in 0..(64 / cell.rows).max(1) {
                    call()?;
                    calls += 1;
                }
            }
            let elapsed = started.elapsed().as_nanos() as f64;
            best = best.min(elapsed / (calls * cell.rows * self.trees) as f64);
        }
        Ok(best)
    }

    /// Scores the parts of a batch, each in a thread.
    fn score(&self, parts: &[Frame]) -> Result<()> {
        let score = |part: &Frame| {
            self.model
                .predict(part)
                .map(|predictions| drop(std::hint::black_box(predictions)))
        };
        let (first, others) = match parts {
            [] => return Ok(()),
            // Even an empty thread scope has overhead.
            [only] => return Ok(score(only)?),
            [first, others @ ..] => (first, others),
        };
        std::thread::scope(|scope| {
            let others: Vec<_> = others
                .iter()
                .map(|part| scope.spawn(move || score(part)))
                .collect();
            let mut scored = score(first);
            for other in others {
                scored = scored.and(
                    other
                        .join()
                        .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                );
            }
            Ok(scored?)
        })
    }
}

fn read_values(path: &Path) -> Result<Vec<f64>> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(bytes
        .as_chunks()
        .0
        .iter()
        .map(|bytes| f64::from_le_bytes(*bytes))
        .collect())
}
