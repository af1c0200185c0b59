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
    let column = |counts: &ProfileCounts, position: usize| {
        draw(
            profile.features.get(position)?,
            counts.features.get(position)?,
            position,
        )
    };
    let columns: Option<Vec<Column>> = (0..profile.features.len())
        .map(|it| column(reference, it))
        .collect();
    let baseline = columns.and_then(|columns| Some((predict(&Frame::new(columns.clone()).ok()?)?, columns)));
    let monitored = profile.monitored();
    let effect = |position: &usize| {
        let (before, columns) = baseline.as_ref()?;
        let mut columns = columns.clone();
        for input in &monitored.get(*position)?.positions {
            *columns.get_mut(*input)? = column(current, *input)?;
        }
        let after = predict(&Frame::new(columns).ok()?)?;
        let changes = before.iter().zip(&after).map(|(before, after)| match output {
            Output::Probability | Output::Number => after - before,
            Output::Class | Output::Cluster => f64::from(u8::from(after != before)),
        });
        Some(changes.sum::<f64>() / ROWS as f64).filter(|effect| effect.is_finite())
    };
    positions.iter().map(effect).collect()
}

/// A column whose values follow the counts, in an order that depends on the feature's position.
fn draw(feature: &FeatureProfile, counts: &FeatureCounts, position: usize) -> Option<Column> {
    let name = feature.name.as_str();
    match (&feature.shape, counts) {
        (FeatureShape::Numeric(shape), FeatureCounts::Numeric(counts)) => {
            let cells = [&counts.present()[..], &[counts.missing]].concat();
            let values = draw_cells(&cells, position).map(|cell| representative(shape, cell));
            Some(Column::float(name, values.collect()))
        }
        (FeatureShape::Categorical(shape), FeatureCounts::Categorical(counts)) => {
            let cells = [
                &counts.categories[..],
                &[counts.other + counts.new, counts.missing],
            ]
            .concat();
            let names = shape.categories.iter().map(String::as_str);
            let names: Vec<&str> = names.chain([UNNAMED]).collect();
            let values =
                draw_cells(&cells, position).map(|cell| names.get(cell).map(|name| (*name).to_owned()));
            Some(Column::text(name, values.collect()))
        }
        _ => None,
    }
}

/// The cell at each of [`ROWS`] evenly spaced ranks, shuffled.
fn draw_cells(cells: &[u64], seed: usize) -> impl Iterator<Item = usize> {
    let (mut ends, mut total) = (Vec::with_capacity(cells.len()), 0.0);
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
