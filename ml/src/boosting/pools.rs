//! Binning for high-cardinality categorical columns: frequent categories get a bin each, and rare ones are pooled by label
//! similarity.
//!
//! Categories are sorted by smoothed mean label (Micci-Barreca, 2001) and split into pools with equal row counts. A training row
//! gets the pool that its category would have without the row's own fold (cross-fitting), so the trees learn how predictive a
//! pool is on unseen rows.
//!
//! Invariant: a row's pool depends neither on its own label nor on any held-out label.

use serde::{Deserialize, Serialize};

use super::bins::{ColumnBins, MISSING};
use super::hash::hash;
use super::histogram::BINS_MAX;
use super::message::check_size;
use super::objective::Objective;
use super::partition::Partition;
use super::summary::{ColumnSummary, Summary, by_frequency};
use crate::dictionary::lookup_indices;
use crate::error::Result;
use crate::feature::FeatureSpec;

/// Maximum number of distinct categories per column, and across all pooled columns of a model.
pub const CATEGORIES_MAX: usize = 5_000;
const TOTAL_CATEGORIES_MAX: usize = 50_000;
/// Maximum total size of the category names, which are stored in the log.
const NAMES_BYTES_MAX: usize = 2 << 20;
/// Number of categories that get their own bin.
const FREQUENT: usize = 127;
const POOLS: usize = 32;
const FOLDS: usize = 4;
/// Categories with fewer rows are treated as missing.
const ROWS_MIN: u64 = 4;
/// Weight, in rows, of the global mean in a category's smoothed mean label.
const SMOOTHING: f64 = 20.0;

/// Bin assignments of a column with pooled categories.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Pools {
    /// The bin of each category; empty if each has its own.
    pub(super) bins: Vec<u8>,
    /// The bin of each category, per fold. Empty in a finished model.
    pub(super) folds: Vec<[u8; FOLDS]>,
}

/// A column whose rare categories are to be pooled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PooledColumn {
    column: usize,
    frequent: Vec<String>,
    /// Ascending.
    rare: Vec<String>,
    /// Whether there are further categories, which are treated as missing.
    others: bool,
}

/// A partition's (slot index, row count, label sum) for each pooled column, rare category and fold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Tallies(Vec<Vec<(u32, u32, f64)>>);

/// A row count and label sum.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    rows: u64,
    labels: f64,
}

/// The fold of a row, given its index in the partition.
pub(super) fn fold(row: usize) -> usize {
    (hash(0, 0, row as u64) % FOLDS as u64) as usize
}

impl PooledColumn {
    /// The columns that have more categories than bins. Empty for multiclass objectives, whose labels have no mean.
    pub fn all(summary: &Summary, objective: Objective) -> Vec<PooledColumn> {
        let columns = summary.columns.iter().enumerate();
        let pooled = columns.filter_map(|(column, summary)| match summary {
            ColumnSummary::Texts(counts) => {
                let mut names = by_frequency(counts);
                names.retain(|name| counts[*name] >= ROWS_MIN);
                (names.len() >= BINS_MAX && objective.outputs() == 1).then_some((column, names, counts.len()))
            }
            ColumnSummary::Numbers(_) => None,
        });
        let pooled: Vec<_> = pooled.collect();
        let [categories_max, bytes_max] =
            [TOTAL_CATEGORIES_MAX, NAMES_BYTES_MAX].map(|all| all / pooled.len().max(1));
        let divide = |(column, names, all): (usize, Vec<&String>, usize)| {
            let ends = names.iter().scan(0, |bytes, name| {
                *bytes += name.len();
                Some(*bytes)
            });
            let fitting = ends
                .take(categories_max)
                .take_while(|bytes| *bytes <= bytes_max)
                .count();
            let retained = names.into_iter().take(fitting.clamp(BINS_MAX, CATEGORIES_MAX));
            let mut frequent: Vec<String> = retained.cloned().collect();
            let others = frequent.len() < all;
            let mut rare = frequent.split_off(FREQUENT);
            rare.sort_unstable();
            PooledColumn {
                column,
                frequent,
                rare,
                others,
            }
        };
        pooled.into_iter().map(divide).collect()
    }

    /// Builds the column's bins from the per-fold tallies of its rare categories.
    fn bins(&self, tallies: &[[Tally; FOLDS]]) -> ColumnBins {
        let totals: Vec<Tally> = tallies.iter().map(|folds| Tally::total(folds)).collect();
        let all = Tally::total(&totals);
        let mean = all.labels / all.rows.max(1) as f64;
        let smoothed_mean =
            |tally: &Tally| (tally.labels - mean * tally.rows as f64) / (tally.rows as f64 + SMOOTHING);
        let cuts = cuts(
            totals
                .iter()
                .map(|total| (smoothed_mean(total), total.rows))
                .collect(),
        );
        let bin = |tally: &Tally| match tally.rows {
            0 => MISSING,
            _ => (1 + FREQUENT + cuts.partition_point(|cut| *cut <= smoothed_mean(tally))) as u8,
        };
        let without = |folds: &[Tally; FOLDS], own: usize| {
            let mut others = *folds;
            others[own] = Tally::default();
            bin(&Tally::total(&others))
        };
        let frequent = self.frequent.iter().zip(1..=u8::MAX);
        let frequent = frequent.map(|(name, bin)| (name, bin, [bin; FOLDS]));
        let rare = self.rare.iter().zip(tallies).zip(&totals);
        let rare = rare
            .map(|((name, folds), total)| (name, bin(total), std::array::from_fn(|own| without(folds, own))));
        let mut known: Vec<_> = frequent
            .chain(rare)
            .filter(|(_, bin, _)| *bin != MISSING)
            .collect();
        known.sort_unstable();
        ColumnBins::Texts {
            names: known.iter().map(|(name, ..)| (*name).clone()).collect(),
            others: self.others || known.len() < FREQUENT + self.rare.len(),
            pools: Pools {
                bins: known.iter().map(|(_, bin, _)| *bin).collect(),
                folds: known.iter().map(|(.., folds)| *folds).collect(),
            },
        }
    }
}

impl Tallies {
    /// Tallies the training rows of a partition.
    ///
    /// # Errors
    /// If a column is missing or is not a string column.
    pub fn of(
        pooled: &[PooledColumn],
        features: &[FeatureSpec],
        partition: &Partition<'_>,
    ) -> Result<Tallies> {
        let tally = |pooled: &PooledColumn| {
            check_size("features", features.len().max(pooled.column + 1), features.len())?;
            let texts = partition.frame.texts(&features[pooled.column].name)?;
            let mut slots = vec![(0, 0.0); pooled.rare.len() * FOLDS];
            for (row, (index, label)) in lookup_indices(&pooled.rare, texts)
                .zip(partition.labels)
                .enumerate()
            {
                if let Some(index) = index
                    && partition.held_out.get(row) != Some(&true)
                {
                    let (rows, labels) = &mut slots[index * FOLDS + fold(row)];
                    *rows += 1;
                    *labels += label;
                }
            }
            let occupied = (0..).zip(slots).filter(|(_, (rows, _))| *rows > 0);
            let mut occupied: Vec<_> = occupied
                .map(|(slot, (rows, labels))| (slot, rows, labels))
                .collect();
            occupied.shrink_to_fit();
            Ok(occupied)
        };
        pooled.iter().map(tally).collect::<Result<_>>().map(Tallies)
    }
}

/// Replaces the bins of the pooled columns. `tallies` must cover all partitions, in order.
///
/// # Errors
/// If the tallies do not match the columns.
pub fn pool(columns: &mut [ColumnBins], pooled: &[PooledColumn], tallies: &[Tallies]) -> Result<()> {
    for (index, column) in pooled.iter().enumerate() {
        let mut sums = vec![[Tally::default(); FOLDS]; column.rare.len()];
        let slots = sums.as_flattened_mut();
        for Tallies(partition) in tallies {
            check_size("tallies", pooled.len(), partition.len())?;
            for (slot, rows, labels) in &partition[index] {
                check_size("tallies", slots.len().max(*slot as usize + 1), slots.len())?;
                let sum = &mut slots[*slot as usize];
                (sum.rows, sum.labels) = (sum.rows + u64::from(*rows), sum.labels + labels);
            }
        }
        columns[column.column] = column.bins(&sums);
    }
    Ok(())
}

impl Tally {
    fn total(parts: &[Tally]) -> Tally {
        Tally {
            rows: parts.iter().map(|part| part.rows).sum(),
            labels: parts.iter().map(|part| part.labels).sum(),
        }
    }
}

/// Computes the boundaries between pools from (value, row count) pairs.
fn cuts(mut values: Vec<(f64, u64)>) -> Vec<f64> {
    values.sort_by(|one, other| one.0.total_cmp(&other.0));
    let all: u64 = values.iter().map(|(_, rows)| rows).sum();
    let mut cuts = Vec::new();
    let mut below = 0;
    for (value, rows) in values.into_iter().filter(|(_, rows)| *rows > 0) {
        if below * POOLS as u64 >= all * (cuts.len() as u64 + 1) {
            cuts.push(value);
        }
        below += rows;
    }
    cuts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_keep_the_plan_within_the_log_size_limit() {
        let retained = |bytes: usize| {
            let counts = (0..6_000).map(|number| (format!("{number:bytes$}"), ROWS_MIN));
            let columns = vec![ColumnSummary::Texts(counts.collect()); 2];
            let pooled = PooledColumn::all(&Summary { columns }, Objective::Logistic);
            pooled[0].frequent.len() + pooled[0].rare.len()
        };
        assert_eq!([retained(10), retained(1_024)], [CATEGORIES_MAX, 1_024]);
    }
}
