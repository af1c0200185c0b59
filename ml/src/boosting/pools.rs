//! Bins for a column with more categories than bins: the frequent categories keep a bin each, and the rare ones are pooled with those whose
//! rows have similar labels.
//!
//! Method: categories are ordered by their smoothed mean label (Micci-Barreca, 2001) and cut into pools of equally many rows. A row that
//! trees learn from gets the pool that its category would have without the rows of its own fold (cross-fitting), so the trees learn what a
//! pool is worth for rows that it has not seen.
//!
//! Invariant: no row's own label, and no label of a row that is held out, has a part in that row's pool.

use serde::{Deserialize, Serialize};

use super::bins::{ColumnBins, MISSING};
use super::hash::hash;
use super::histogram::BINS_MAX;
use super::message::same_size;
use super::objective::Objective;
use super::partition::Partition;
use super::summary::{ColumnSummary, Summary, by_frequency};
use crate::dictionary::places;
use crate::error::Result;
use crate::feature::FeatureSpec;

/// The categories that a column tells apart, at most, and all such columns of a model together.
pub const CATEGORIES_MAX: usize = 5_000;
const CATEGORIES_OF_ALL_MAX: usize = 50_000;
/// The bytes of their names together, which the log keeps.
const NAMES_BYTES_MAX: usize = 2 << 20;
/// So many categories keep a bin of their own.
const FREQUENT: usize = 127;
const POOLS: usize = 32;
const FOLDS: usize = 4;
/// A category with fewer rows says too little, and counts as missing.
const ROWS_MIN: u64 = 4;
/// The mean label of a category is taken as if it had so many more rows with that of all.
const SMOOTHING: f64 = 20.0;

/// The bins of categories that share some.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Pools {
    /// The bin of each category; empty if each has its own.
    pub(super) bins: Vec<u8>,
    /// The same for the rows of each fold. A finished model has none.
    pub(super) folds: Vec<[u8; FOLDS]>,
}

/// A column whose rare categories are to be pooled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Crowded {
    column: usize,
    frequent: Vec<String>,
    /// Ascending.
    rare: Vec<String>,
    /// Whether there are more, which count as missing.
    others: bool,
}

/// For each crowded column of a partition, and each rare category in each fold: its number among these, its rows, and the sum of their labels.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Tallies(Vec<Vec<(u32, u32, f64)>>);

/// Some rows, and the sum of their labels.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    rows: u64,
    labels: f64,
}

/// The fold of a row, by its place in its partition.
pub(super) fn fold(row: usize) -> usize {
    (hash(0, 0, row as u64) % FOLDS as u64) as usize
}

impl Crowded {
    /// The columns that have more categories than bins. There are none if labels are several classes, which have no mean.
    pub fn all(summary: &Summary, objective: Objective) -> Vec<Crowded> {
        let columns = summary.columns.iter().enumerate();
        let crowded = columns.filter_map(|(column, summary)| match summary {
            ColumnSummary::Texts(counts) => {
                let mut names = by_frequency(counts);
                names.retain(|name| counts[*name] >= ROWS_MIN);
                (names.len() >= BINS_MAX && objective.outputs() == 1).then_some((column, names, counts.len()))
            }
            ColumnSummary::Numbers(_) => None,
        });
        let crowded: Vec<_> = crowded.collect();
        let [most, room] = [CATEGORIES_OF_ALL_MAX, NAMES_BYTES_MAX].map(|all| all / crowded.len().max(1));
        let divide = |(column, names, all): (usize, Vec<&String>, usize)| {
            let ends = names.iter().scan(0, |bytes, name| {
                *bytes += name.len();
                Some(*bytes)
            });
            let fitting = ends.take(most).take_while(|bytes| *bytes <= room).count();
            let kept = names.into_iter().take(fitting.clamp(BINS_MAX, CATEGORIES_MAX));
            let mut frequent: Vec<String> = kept.cloned().collect();
            let others = frequent.len() < all;
            let mut rare = frequent.split_off(FREQUENT);
            rare.sort_unstable();
            Crowded {
                column,
                frequent,
                rare,
                others,
            }
        };
        crowded.into_iter().map(divide).collect()
    }

    /// The bins of the column, from what each rare category has in each fold.
    fn bins(&self, tallies: &[[Tally; FOLDS]]) -> ColumnBins {
        let wholes: Vec<Tally> = tallies.iter().map(|folds| Tally::of_all(folds)).collect();
        let all = Tally::of_all(&wholes);
        let mean = all.labels / all.rows.max(1) as f64;
        let lead =
            |tally: &Tally| (tally.labels - mean * tally.rows as f64) / (tally.rows as f64 + SMOOTHING);
        let cuts = cuts(wholes.iter().map(|whole| (lead(whole), whole.rows)).collect());
        let bin = |tally: &Tally| match tally.rows {
            0 => MISSING,
            _ => (1 + FREQUENT + cuts.partition_point(|cut| *cut <= lead(tally))) as u8,
        };
        let without = |folds: &[Tally; FOLDS], own: usize| {
            let mut others = *folds;
            others[own] = Tally::default();
            bin(&Tally::of_all(&others))
        };
        let frequent = self.frequent.iter().zip(1..=u8::MAX);
        let frequent = frequent.map(|(name, bin)| (name, bin, [bin; FOLDS]));
        let rare = self.rare.iter().zip(tallies).zip(&wholes);
        let rare = rare
            .map(|((name, folds), whole)| (name, bin(whole), std::array::from_fn(|own| without(folds, own))));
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
    /// Counts the rows of a partition that trees learn from.
    ///
    /// # Errors
    /// If a column is missing or holds no texts.
    pub fn of(crowded: &[Crowded], features: &[FeatureSpec], partition: &Partition<'_>) -> Result<Tallies> {
        let tally = |crowded: &Crowded| {
            same_size("features", features.len().max(crowded.column + 1), features.len())?;
            let texts = partition.frame.texts(&features[crowded.column].name)?;
            let mut slots = vec![(0, 0.0); crowded.rare.len() * FOLDS];
            for (row, (place, label)) in places(&crowded.rare, texts).zip(partition.labels).enumerate() {
                if let Some(place) = place.filter(|_| partition.held_out.get(row) != Some(&true)) {
                    let (rows, labels) = &mut slots[place * FOLDS + fold(row)];
                    (*rows, *labels) = (*rows + 1, *labels + label);
                }
            }
            let taken = (0..).zip(slots).filter(|(_, (rows, _))| *rows > 0);
            let mut taken: Vec<_> = taken.map(|(slot, (rows, labels))| (slot, rows, labels)).collect();
            taken.shrink_to_fit();
            Ok(taken)
        };
        crowded.iter().map(tally).collect::<Result<_>>().map(Tallies)
    }
}

/// Replaces the bins of the crowded columns. The tallies are those of all partitions, in their order.
///
/// # Errors
/// If they are those of other columns.
pub fn pool(columns: &mut [ColumnBins], crowded: &[Crowded], tallies: &[Tallies]) -> Result<()> {
    for (place, column) in crowded.iter().enumerate() {
        let mut sums = vec![[Tally::default(); FOLDS]; column.rare.len()];
        let slots = sums.as_flattened_mut();
        for Tallies(partition) in tallies {
            same_size("tallies", crowded.len(), partition.len())?;
            for (slot, rows, labels) in &partition[place] {
                same_size("tallies", slots.len().max(*slot as usize + 1), slots.len())?;
                let sum = &mut slots[*slot as usize];
                (sum.rows, sum.labels) = (sum.rows + u64::from(*rows), sum.labels + labels);
            }
        }
        columns[column.column] = column.bins(&sums);
    }
    Ok(())
}

impl Tally {
    fn of_all(parts: &[Tally]) -> Tally {
        Tally {
            rows: parts.iter().map(|part| part.rows).sum(),
            labels: parts.iter().map(|part| part.labels).sum(),
        }
    }
}

/// The values at which each pool but the first begins, of values with their rows.
fn cuts(mut values: Vec<(f64, u64)>) -> Vec<f64> {
    values.sort_by(|one, other| one.0.total_cmp(&other.0));
    let all: u64 = values.iter().map(|(_, rows)| rows).sum();
    let (mut cuts, mut below) = (Vec::new(), 0);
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
    fn long_names_do_not_make_a_plan_larger_than_the_log_takes() {
        let kept = |bytes: usize| {
            let counts = (0..6_000).map(|number| (format!("{number:bytes$}"), ROWS_MIN));
            let columns = vec![ColumnSummary::Texts(counts.collect()); 2];
            let crowded = Crowded::all(&Summary { columns }, Objective::Logistic);
            crowded[0].frequent.len() + crowded[0].rare.len()
        };
        assert_eq!([kept(10), kept(1_024)], [CATEGORIES_MAX, 1_024]);
    }
}
