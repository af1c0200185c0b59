//! The bins of a column: at most 255, and one for missing values.
//!
//! Invariant: a number's bin agrees with `value < cut` for every cut, so a tree grown on bins routes each value like its bin.

use serde::ser::SerializeStructVariant as _;
use serde::{Deserialize, Serialize, Serializer};

use super::histogram::BINS_MAX;
use super::pools::{Pools, fold};
use super::summary::{ColumnSummary, by_frequency};
use crate::dictionary::lookup_indices;
use crate::error::{Error, Result};
use crate::frame::ColumnValues;
use crate::frame::strings::StringValues;
use crate::sketch::Point;

/// Bin 0 is for missing values, and for strings without a bin of their own.
pub const MISSING: u8 = 0;
/// Minimum values per bin, so that rare values do not use up bins.
const VALUES_MIN: u64 = 3;

/// The bins of one column. They are fixed before training begins.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub enum ColumnBins {
    /// Ascending cut points. A number's bin is 1 plus the count of cuts at or below it.
    Numbers(Vec<f64>),
    /// Categories. Each has its own bin, starting at 1, unless they are pooled.
    Texts {
        /// The categories that have a bin, ascending.
        names: Vec<String>,
        /// Whether there are others, which count as missing.
        others: bool,
        /// Which categories share a bin.
        #[serde(default)]
        pools: Pools,
    },
}

/// Model files omit empty `pools`, so that existing models keep their bytes. Messages are positional, so they include every
/// field.
impl Serialize for ColumnBins {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match self {
            ColumnBins::Numbers(cuts) => {
                serializer.serialize_newtype_variant("ColumnBins", 0, "Numbers", cuts)
            }
            ColumnBins::Texts { names, others, pools } => {
                let has_pools = !(serializer.is_human_readable() && pools.bins.is_empty());
                let count = 2 + usize::from(has_pools);
                let mut fields = serializer.serialize_struct_variant("ColumnBins", 1, "Texts", count)?;
                fields.serialize_field("names", names)?;
                fields.serialize_field("others", others)?;
                if has_pools {
                    fields.serialize_field("pools", pools)?;
                }
                fields.end()
            }
        }
    }
}

impl ColumnBins {
    /// Chooses the bins for a distribution.
    pub(crate) fn from_summary(summary: &ColumnSummary) -> ColumnBins {
        match summary {
            ColumnSummary::Numbers(points) => ColumnBins::Numbers(cuts(points)),
            ColumnSummary::Texts(counts) => {
                let frequent = by_frequency(counts).into_iter().take(BINS_MAX - 1);
                let mut names: Vec<String> = frequent.cloned().collect();
                names.sort_unstable();
                ColumnBins::Texts {
                    names,
                    others: counts.len() >= BINS_MAX,
                    pools: Pools::default(),
                }
            }
        }
    }

    /// Rejects unsorted or too many bins.
    pub(super) fn check(&self) -> Result<()> {
        let ascends = match self {
            ColumnBins::Numbers(cuts) => {
                cuts.iter().all(|cut| cut.is_finite()) && cuts.is_sorted_by(|one, other| one < other)
            }
            ColumnBins::Texts { names, .. } => names.is_sorted_by(|one, other| one < other),
        };
        if !ascends {
            return Err(Error::Artifact {
                what: "bins",
                reason: "they do not ascend".to_owned(),
            });
        }
        if let ColumnBins::Texts { names, pools, .. } = self
            && (pools.bins.contains(&MISSING)
                || ![0, names.len()].contains(&pools.bins.len())
                || ![0, pools.bins.len()].contains(&pools.folds.len()))
        {
            return Err(Error::Artifact {
                what: "bins",
                reason: "their pools do not match their categories".to_owned(),
            });
        }
        if self.count() > BINS_MAX {
            return Err(Error::Limit {
                what: "bins".to_owned(),
                actual: self.count() as u64,
                limit: BINS_MAX as u64,
            });
        }
        Ok(())
    }

    /// The number of bins, including the one for missing values.
    pub fn count(&self) -> usize {
        match self {
            ColumnBins::Numbers(cuts) => cuts.len() + 2,
            ColumnBins::Texts { names, pools, .. } => {
                let last = pools.bins.iter().chain(pools.folds.as_flattened()).max();
                last.map_or(names.len(), |last| usize::from(*last)) + 1
            }
        }
    }

    /// The binned categories in ascending order, each with its bin; empty for numeric columns.
    pub fn categories(&self) -> impl Iterator<Item = (&str, u8)> {
        let names = self.names().iter().enumerate();
        names.map(|(index, name)| (name.as_str(), self.category_bin(index)))
    }

    /// A copy without training-only data.
    pub(super) fn finished(&self) -> ColumnBins {
        let mut finished = self.clone();
        if let ColumnBins::Texts { pools, .. } = &mut finished {
            pools.folds = Vec::new();
        }
        finished
    }

    /// Bins a partition's values. `held_out` marks its validation rows.
    ///
    /// # Errors
    /// [`Error::Artifact`] if the values are of the wrong kind.
    pub(super) fn encode(&self, values: &ColumnValues, held_out: &[bool], bins: &mut [u8]) -> Result<()> {
        match (self, values) {
            (ColumnBins::Numbers(cuts), ColumnValues::Float(values)) => {
                for (bin, value) in bins.iter_mut().zip(values) {
                    *bin = ColumnBins::numeric_bin(cuts, *value);
                }
            }
            (ColumnBins::Texts { names, pools, .. }, ColumnValues::Text(values)) => {
                for (row, (bin, index)) in bins.iter_mut().zip(lookup_indices(names, values)).enumerate() {
                    *bin = index.map_or(MISSING, |index| match pools.folds.get(index) {
                        Some(folds) if held_out.get(row) != Some(&true) => folds[fold(row)],
                        _ => self.category_bin(index),
                    });
                }
            }
            (ColumnBins::Numbers(_), ColumnValues::Text(_))
            | (ColumnBins::Texts { .. }, ColumnValues::Float(_)) => {
                return Err(Error::Artifact {
                    what: "bins",
                    reason: format!("they are not for {} values", values.kind()),
                });
            }
        }
        Ok(())
    }

    /// The bin of a number; NaN and the infinities are missing.
    pub(super) fn numeric_bin(cuts: &[f64], value: f64) -> u8 {
        if !value.is_finite() {
            return MISSING;
        }
        1 + cuts.partition_point(|cut| *cut <= value) as u8
    }

    /// The forest's input codes for strings: the bin minus 1, or NaN if there is none.
    pub fn codes<'a>(&'a self, values: &'a StringValues) -> impl Iterator<Item = f64> + use<'a> {
        let code = |index| f64::from(self.category_bin(index) - 1);
        lookup_indices(self.names(), values).map(move |index| index.map_or(f64::NAN, code))
    }

    fn names(&self) -> &[String] {
        match self {
            ColumnBins::Numbers(_) => &[],
            ColumnBins::Texts { names, .. } => names,
        }
    }

    /// The bin of the category with this index.
    fn category_bin(&self, index: usize) -> u8 {
        match self {
            ColumnBins::Texts { pools, .. } if !pools.bins.is_empty() => pools.bins[index],
            ColumnBins::Texts { .. } | ColumnBins::Numbers(_) => 1 + index as u8,
        }
    }
}

/// Chooses cuts for roughly equal-frequency bins. A frequent value gets its own bin.
fn cuts(points: &[Point]) -> Vec<f64> {
    let total: u64 = points.iter().map(|point| point.weight).sum();
    let bins = BINS_MAX as u64 - 1;
    let mut cuts = Vec::new();
    if points.len() as u64 <= bins {
        let mut count = 0;
        for pair in points.windows(2) {
            count += pair[0].weight;
            if count >= VALUES_MIN.min(total / bins + 1) {
                cuts.push(midpoint(pair[0].value, pair[1].value));
                count = 0;
            }
        }
        return cuts;
    }
    // Values that fill a bin on their own are excluded when sizing the others.
    let fills_bin = |point: &Point| point.weight * bins >= total;
    let frequent = points.iter().filter(|point| fills_bin(point));
    let mut rest = total;
    let mut rest_bins = bins;
    for point in frequent {
        rest -= point.weight;
        rest_bins -= 1;
    }
    let share = |rest: u64, bins: u64| rest as f64 / bins.max(1) as f64;
    let mut count = 0;
    let mut target_size = share(rest, rest_bins);
    for pair in points.windows(2) {
        let point = &pair[0];
        let next = &pair[1];
        count += point.weight;
        if !fills_bin(point) {
            rest -= point.weight;
        }
        let half_full = fills_bin(next) && count as f64 >= target_size / 2.0;
        if !(fills_bin(point) || count as f64 >= target_size || half_full) {
            continue;
        }
        cuts.push(midpoint(point.value, next.value));
        if cuts.len() as u64 == bins - 1 {
            break;
        }
        count = 0;
        if !fills_bin(point) {
            rest_bins = rest_bins.saturating_sub(1);
            target_size = share(rest, rest_bins);
        }
    }
    cuts
}

/// A cut in `(low, high]`, at the midpoint if possible.
fn midpoint(low: f64, high: f64) -> f64 {
    let middle = low / 2.0 + high / 2.0;
    if middle > low && middle <= high { middle } else { high }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sketch::distinct;

    fn points(values: impl Iterator<Item = f64>) -> Vec<Point> {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        distinct(values.into_iter().map(|value| Point { value, weight: 1 }))
    }

    #[test]
    fn few_values_have_a_bin_each_and_missing_ones_the_first() {
        let cuts = cuts(&points([3.0, 1.0, 2.0].into_iter().cycle().take(900)));
        assert_eq!(cuts, [1.5, 2.5]);
        let bin = |value| ColumnBins::numeric_bin(&cuts, value);
        let values = [f64::NAN, f64::NEG_INFINITY, 1.0, 1.5, 2.0, 3.0, f64::INFINITY];
        assert_eq!(values.map(bin), [0, 0, 1, 2, 2, 3, 0]);
    }

    #[test]
    fn many_values_are_binned_evenly_and_a_frequent_one_is_isolated() {
        let spread = (0..10_000)
            .map(f64::from)
            .chain(std::iter::repeat_n(70.25, 5_000));
        let cuts = cuts(&points(spread.clone()));
        assert!((250..=254).contains(&cuts.len()), "{}", cuts.len());
        let mut count = [0_u32; BINS_MAX];
        for value in spread {
            count[usize::from(ColumnBins::numeric_bin(&cuts, value))] += 1;
        }
        let frequent_bin = usize::from(ColumnBins::numeric_bin(&cuts, 70.25));
        assert!(
            (5_000..5_020).contains(&count[frequent_bin]),
            "{}",
            count[frequent_bin]
        );
        count[frequent_bin] = 0;
        assert!(*count.iter().max().unwrap() <= 60, "{count:?}");
    }

    #[test]
    fn a_cut_separates_even_neighbouring_numbers() {
        for (low, high) in [
            (1.0, 1.0_f64.next_up()),
            (-5e-324, 0.0),
            (-1e308, 1.7e308),
            (0.0, 5e-324),
        ] {
            let cut = midpoint(low, high);
            assert!(low < cut && cut <= high, "{low} {cut} {high}");
        }
    }

    #[test]
    fn category_without_a_bin_is_missing() {
        let names = ["a".to_owned(), "c".to_owned()];
        let texts = StringValues::from_iter([None, Some("a"), Some("b"), Some("c")]);
        let rule = ColumnBins::Texts {
            names: names.to_vec(),
            others: true,
            pools: Pools::default(),
        };
        let codes: Vec<f64> = rule.codes(&texts).collect();
        assert!(codes[0].is_nan() && codes[2].is_nan());
        assert_eq!((codes[1], codes[3]), (0.0, 1.0));
        let mut bins = [9; 4];
        let column = ColumnValues::Text(texts);
        rule.encode(&column, &[], &mut bins).unwrap();
        assert_eq!(bins, [0, 1, 0, 2]);
    }
}
