//! The reference and current distribution of one feature as labeled bins, for display.
//!
//! Invariant: each row of either sample is in exactly one bin.

use super::feature::Rule;
use super::reference::{Counts, Reference};
use super::score::{PREDICTION, Thresholds, most_changed};
use super::table::{Categories, Cell, zip_cells};
use crate::error::{Error, Result};
use crate::profile::counts::{NumericCounts, ProfileCounts};
use crate::profile::edges::point_value;
use crate::profile::segments::{MISSING, OTHER};
use crate::profile::{NumericShape, ReferenceProfile};

/// Maximum number of categories shown by name.
pub const SHOWN_CATEGORIES_MAX: usize = 30;
/// The label of the categories that training did not see.
pub const NEW: &str = "(new)";

/// The rows with a value, or with a range of values.
#[derive(Debug, Clone, PartialEq)]
pub struct Bin {
    /// A value, a range such as `[1.5, 2)`, or one of `(other)`, `(new)` and `(missing)`.
    pub label: String,
    /// The lower bound of a numeric bin, if it has one.
    pub lower: Option<f64>,
    /// Its upper bound, if it has one. Both are equal for a single value.
    pub upper: Option<f64>,
    /// Reference rows. Training rows are `(new)` if no other training row has their category, which gives the share to expect.
    pub reference_rows: u64,
    /// Current rows.
    pub rows: u64,
}

/// The distribution of one feature.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Histogram {
    /// The bins that have rows: numbers in ascending order, or categories by descending share.
    pub bins: Vec<Bin>,
    /// Examples of the current rows' unseen categories.
    pub new_examples: Vec<String>,
    /// The estimated number of distinct unseen categories.
    pub new_distinct: u64,
}

/// The distribution of a feature, or of `prediction`. That of a vector is the one of its most changed component.
///
/// # Errors
/// If the profile has no such feature, or the counts are not over its bins.
pub fn histogram(
    profile: &ReferenceProfile,
    reference: Reference<'_>,
    counts: &ProfileCounts,
    feature: &str,
) -> Result<Histogram> {
    let (inputs, outputs) = reference.pair(profile, counts)?;
    let position = profile.position(feature).or_else(|| {
        let vector = profile.monitored().into_iter().find(|it| it.name == feature)?;
        most_changed(&vector, &inputs, Rule::new(&Thresholds::default()), None).map(|(position, _)| position)
    });
    let pair = match position {
        Some(position) => inputs[position],
        None if feature == PREDICTION => outputs,
        None => {
            return Err(Error::MissingColumn {
                name: feature.to_owned(),
            });
        }
    };
    let mut histogram = match pair {
        Counts::Numeric(shape, reference, current) => Histogram {
            bins: numeric_bins(shape, reference, current),
            ..Histogram::default()
        },
        Counts::Categorical(counts) => Histogram {
            bins: categorical_bins(&counts),
            new_examples: counts.current.new_examples.iter().cloned().collect(),
            new_distinct: counts.current.distinct_new().saturating_mul(counts.scale()),
        },
    };
    histogram.bins.retain(|bin| bin.reference_rows + bin.rows > 0);
    Ok(histogram)
}

fn bin(label: impl Into<String>, lower: Option<f64>, upper: Option<f64>, cell: Cell) -> Bin {
    Bin {
        label: label.into(),
        lower,
        upper,
        reference_rows: cell.reference,
        rows: cell.current,
    }
}

fn numeric_bins(shape: &NumericShape, reference: &NumericCounts, current: &NumericCounts) -> Vec<Bin> {
    let edges = &shape.edges;
    let points: Vec<Option<f64>> = edges
        .windows(2)
        .map(|pair| point_value(pair[0], pair[1]))
        .collect();
    let point = |index: Option<usize>| points.get(index?).copied().flatten();
    // An edge next to a point mass is shown as that value.
    let bound = |edge: usize| {
        point(edge.checked_sub(1))
            .or(point(Some(edge)))
            .unwrap_or(edges[edge])
    };
    let under = Cell::new(reference.under, current.under);
    let over = Cell::new(reference.over, current.over);
    let mut bins = Vec::new();
    if edges.is_empty() {
        bins.push(bin(OTHER, None, None, over));
    } else {
        let min = bound(0);
        let max = bound(edges.len() - 1);
        bins.push(bin(format!("< {}", shorten(min)), None, Some(min), under));
        for (index, cell) in zip_cells(&reference.bins, &current.bins).into_iter().enumerate() {
            if let Some(value) = points[index] {
                bins.push(bin(value.to_string(), Some(value), Some(value), cell));
                continue;
            }
            let lower = bound(index);
            let upper = bound(index + 1);
            let open = if point(index.checked_sub(1)).is_some() { '(' } else { '[' };
            let close = if index + 1 == points.len() { ']' } else { ')' };
            let label = format!("{open}{}, {}{close}", shorten(lower), shorten(upper));
            bins.push(bin(label, Some(lower), Some(upper), cell));
        }
        bins.push(bin(format!("> {}", shorten(max)), Some(max), None, over));
    }
    bins.push(bin(
        MISSING,
        None,
        None,
        Cell::new(reference.missing, current.missing),
    ));
    bins
}

fn categorical_bins(counts: &Categories<'_>) -> Vec<Bin> {
    let rows = counts.rows();
    let unseen = counts.unseen();
    let share = |cell: &Cell| {
        cell.reference as f64 / rows.reference.max(1) as f64
            + cell.current as f64 / rows.current.max(1) as f64
    };
    let mut named: Vec<(usize, Cell)> = counts.named().into_iter().enumerate().collect();
    for (category, cell) in &mut named {
        if unseen.is_some() && counts.is_singleton(*category) {
            cell.reference = 0;
        }
    }
    named.sort_by(|(_, one), (_, other)| share(other).total_cmp(&share(one)));
    named.truncate(SHOWN_CATEGORIES_MAX);
    let mut listed = counts.missing();
    named.iter().for_each(|(_, cell)| listed += *cell);
    let rest = Cell::new(rows.reference - listed.reference, rows.current - listed.current);
    let unseen = unseen.unwrap_or_default();
    let scaled = |rows: u64, limit: u64| rows.saturating_mul(counts.scale()).min(limit);
    let new = Cell::new(
        scaled(unseen.reference, rest.reference),
        scaled(unseen.current, rest.current),
    );
    let other = Cell::new(rest.reference - new.reference, rest.current - new.current);
    let names = &counts.shape.categories;
    let labeled = named
        .into_iter()
        .map(|(category, cell)| (names[category].as_str(), cell));
    let labeled = labeled.chain([(OTHER, other), (NEW, new), (MISSING, counts.missing())]);
    labeled
        .map(|(label, cell)| bin(label, None, None, cell))
        .collect()
}

/// A number with six significant digits, or with all digits before the decimal point.
fn shorten(number: f64) -> String {
    let rounded: f64 = format!("{number:.5e}").parse().unwrap_or(number);
    match number.abs() {
        size if size != 0.0 && !(1e-6..1e18).contains(&size) => format!("{rounded:e}"),
        size if size >= 1e6 => format!("{number:.0}"),
        _ => (rounded + 0.0).to_string(),
    }
}
