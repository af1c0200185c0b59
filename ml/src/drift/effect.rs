//! Estimates how much the change in one feature moves a model's predictions.
//!
//! Synthetic rows are drawn from the reference bins, each feature independently. One feature at a time is then drawn from the
//! current bins instead, at the same ranks. So the estimate needs no stored rows, and is 0 for a feature that the model ignores.
//!
//! Invariant: the rows depend only on the counts.

use crate::algorithm::Output;
use crate::frame::{Column, Frame};
use crate::profile::counts::{FeatureCounts, ProfileCounts};
use crate::profile::edges::point_value;
use crate::profile::{FeatureProfile, FeatureShape, NumericShape, ReferenceProfile, tail};

/// The number of synthetic rows.
const ROWS: usize = 512;
/// The fewest reference rows from which reliance is estimated.
const RELIANCE_ROWS_MIN: u64 = 200;
/// About one in this many arbitrary values is missing.
const MISSING_RARITY: u64 = 30;
/// Stands for all categories that a profile does not name.
const UNNAMED: &str = "\u{0}unnamed";

/// The effect of each feature in `positions`, which index [`ReferenceProfile::monitored`]: the change in the mean prediction,
/// or for classes and clusters the fraction of rows whose prediction changes. `None` where `predict` fails.
pub fn effects(
    profile: &ReferenceProfile,
    reference: &ProfileCounts,
    current: &ProfileCounts,
    positions: &[usize],
    output: Output,
    predict: impl Fn(&Frame) -> Option<Vec<f64>>,
) -> Vec<Option<f64>> {
    let changed = |input: usize| {
        Some(draw(
            profile.features.get(input)?,
            &cells(current.features.get(input)?),
            input,
        ))
    };
    let mean = |_: &[f64], changes: &[f64]| changes.iter().sum::<f64>() / ROWS as f64;
    perturb(profile, reference, positions, output, &predict, changed, mean)
}

/// How much the model relies on each feature in `positions`: the root mean square change of the predictions when the feature
/// takes arbitrary values, in standard deviations of the predictions. For classes and clusters, the square root of the fraction
/// that change. `None` where `predict` fails or is constant, and if the reference is too small to show the values that matter.
pub fn reliance(
    profile: &ReferenceProfile,
    positions: &[usize],
    output: Output,
    predict: impl Fn(&Frame) -> Option<Vec<f64>>,
) -> Vec<Option<f64>> {
    if profile.reference.rows < RELIANCE_ROWS_MIN {
        return vec![None; positions.len()];
    }
    let arbitrary = |input: usize| {
        let mut cells = cells(profile.reference.features.get(input)?);
        cells.fill(1);
        // Missing values are drawn however many categories there are.
        let missing = (cells.len() as u64).div_ceil(MISSING_RARITY);
        *cells.last_mut()? = missing;
        Some(draw(
            profile.features.get(input)?,
            &cells,
            profile.features.len() + input,
        ))
    };
    let relative = |before: &[f64], changes: &[f64]| {
        if before.windows(2).all(|pair| pair[0] == pair[1]) {
            return f64::NAN;
        }
        let mean = before.iter().sum::<f64>() / ROWS as f64;
        let spread: f64 = match output {
            Output::Probability | Output::Number | Output::Anomaly => {
                before.iter().map(|it| (it - mean) * (it - mean)).sum()
            }
            Output::Class | Output::Cluster => ROWS as f64,
        };
        (changes.iter().map(|it| it * it).sum::<f64>() / spread).sqrt()
    };
    perturb(
        profile,
        &profile.reference,
        positions,
        output,
        &predict,
        arbitrary,
        relative,
    )
}

/// Replaces the inputs of one feature at a time, and summarizes the original predictions and their changes.
fn perturb(
    profile: &ReferenceProfile,
    reference: &ProfileCounts,
    positions: &[usize],
    output: Output,
    predict: &dyn Fn(&Frame) -> Option<Vec<f64>>,
    replacement: impl Fn(usize) -> Option<Column>,
    summarize: impl Fn(&[f64], &[f64]) -> f64,
) -> Vec<Option<f64>> {
    let inputs = profile.features.iter().zip(&reference.features).enumerate();
    let columns: Vec<Column> = inputs
        .map(|(input, (feature, counts))| draw(feature, &cells(counts), input))
        .collect();
    let baseline = Frame::new(columns.clone()).ok().and_then(|frame| predict(&frame));
    let monitored = profile.monitored();
    let effect = |position: &usize| {
        let before = baseline.as_ref()?;
        let mut columns = columns.clone();
        for input in &monitored.get(*position)?.positions {
            *columns.get_mut(*input)? = replacement(*input)?;
        }
        let after = predict(&Frame::new(columns).ok()?)?;
        let changes = before.iter().zip(&after).map(|(before, after)| match output {
            Output::Probability | Output::Number | Output::Anomaly => after - before,
            Output::Class | Output::Cluster => f64::from(u8::from(after != before)),
        });
        Some(summarize(before, &changes.collect::<Vec<f64>>())).filter(|effect| effect.is_finite())
    };
    positions.iter().map(effect).collect()
}

/// The counts of a feature's values, followed by that of the missing ones.
fn cells(counts: &FeatureCounts) -> Vec<u64> {
    match counts {
        FeatureCounts::Numeric(counts) => [&counts.present()[..], &[counts.missing]].concat(),
        FeatureCounts::Categorical(counts) => [
            &counts.categories[..],
            &[counts.other + counts.new, counts.missing],
        ]
        .concat(),
    }
}

/// A column whose values follow the counts, in an order that depends on the seed.
fn draw(feature: &FeatureProfile, cells: &[u64], seed: usize) -> Column {
    let name = feature.name.as_str();
    let drawn = draw_cells(cells, seed);
    match &feature.shape {
        FeatureShape::Numeric(shape) => {
            Column::float(name, drawn.map(|cell| representative(shape, cell)).collect())
        }
        FeatureShape::Categorical(shape) => {
            let names = shape.categories.iter().map(String::as_str);
            let names: Vec<&str> = names.chain([UNNAMED]).collect();
            let values = drawn.map(|cell| names.get(cell).map(|name| (*name).to_owned()));
            Column::text(name, values.collect())
        }
    }
}

/// The cell at each of [`ROWS`] evenly spaced ranks, shuffled.
fn draw_cells(cells: &[u64], seed: usize) -> impl Iterator<Item = usize> {
    let mut ends = Vec::with_capacity(cells.len());
    let mut total = 0.0;
    for rows in cells {
        total += *rows as f64;
        ends.push(total);
    }
    let mut ranks: Vec<usize> = (0..ROWS).collect();
    ranks.sort_by_key(|rank| tail::mix((seed * ROWS + rank) as u64));
    ranks.into_iter().map(move |rank| {
        let below = (rank as f64 + 0.5) / ROWS as f64 * total;
        ends.partition_point(|end| *end <= below)
    })
}

/// A typical value of a cell, from `under` through the bins to `over`; NaN after those. Values outside the edges are not
/// recorded, so they are taken to be a standard deviation away.
fn representative(shape: &NumericShape, cell: usize) -> f64 {
    let edges = &shape.edges;
    match (
        cell.checked_sub(1).and_then(|lower| edges.get(lower)),
        edges.get(cell),
    ) {
        (None, Some(min)) => min - shape.standard_deviation,
        (Some(lower), Some(upper)) => point_value(*lower, *upper).unwrap_or(lower / 2.0 + upper / 2.0),
        (Some(max), None) => max + shape.standard_deviation,
        (None, None) => f64::NAN,
    }
}
