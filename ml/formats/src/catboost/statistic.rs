//! CatBoost CTRs: statistics of a category combination, computed from training counts.
//!
//! They are computed in `f32`, in CatBoost's order of operations, so that they fall on the same side of every border.

use std::collections::HashMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, SeqAccess, Visitor};

use super::file::{Ctr, CtrType};
use super::scalar::Entry;

/// The hash that marks an empty slot in CatBoost's table.
const EMPTY: u64 = u64::MAX;

/// Training counts per combination.
#[derive(Debug, Clone, Default)]
pub(super) struct Counts {
    /// From the hash of a combination to its position.
    positions: HashMap<u64, u32>,
    /// The counts, `width` per combination.
    numbers: Vec<f64>,
    width: usize,
}

impl Counts {
    fn get(&self, hash: u64) -> Option<&[f64]> {
        let first = *self.positions.get(&hash)? as usize * self.width;
        Some(&self.numbers[first..first + self.width])
    }
}

impl<'de> Deserialize<'de> for Counts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Counts, D::Error> {
        deserializer.deserialize_seq(CountsVisitor)
    }
}

struct CountsVisitor;

impl<'de> Visitor<'de> for CountsVisitor {
    type Value = Counts;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of hashes, each with as many numbers as the others")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Counts, A::Error> {
        let mut counts = Counts::default();
        let mut read = 0;
        while let Some(entry) = list.next_element()? {
            let hash = match entry {
                Entry::Number(number) => {
                    counts.numbers.push(number);
                    continue;
                }
                Entry::Hash(hash) => hash,
            };
            if read == 1 {
                counts.width = counts.numbers.len();
            }
            if counts.numbers.len() != read * counts.width {
                return Err(A::Error::invalid_length(counts.numbers.len(), &self));
            }
            if hash != EMPTY {
                counts.positions.insert(hash, read as u32);
            }
            read += 1;
        }
        if read == 1 {
            counts.width = counts.numbers.len();
        }
        if counts.numbers.len() != read * counts.width {
            return Err(A::Error::invalid_length(counts.numbers.len(), &self));
        }
        Ok(counts)
    }
}

/// A count table and the CTRs computed from it.
#[derive(Debug, Clone)]
pub(super) struct Table {
    counts: Counts,
    /// Total training rows, for frequencies.
    denominator: f64,
    statistics: Vec<Statistic>,
}

/// A number computed from the counts of a combination.
#[derive(Debug, Clone)]
struct Statistic {
    /// The position among the computed columns.
    column: usize,
    formula: Formula,
    prior: (f32, f32),
    shift: f32,
    scale: f32,
}

/// The numerator and denominator of a CTR.
#[derive(Debug, Clone, Copy)]
enum Formula {
    /// Rows in higher classes, divided by all rows.
    Above(usize),
    /// Rows in this class, divided by all rows.
    Within(usize),
    /// The label sum, divided by the row count.
    Mean,
    /// Rows with the combination, divided by all training rows.
    Frequency,
}

impl Table {
    /// Creates a table with no CTRs.
    pub(super) fn new(counts: Counts, denominator: i64) -> Table {
        Table {
            counts,
            denominator: denominator as f64,
            statistics: Vec::new(),
        }
    }

    /// Adds a CTR that is written to derived column `column`.
    ///
    /// # Errors
    /// The reason, if the counts do not fit it.
    pub(super) fn add(&mut self, ctr: &Ctr, column: usize) -> Result<(), String> {
        let width = self.counts.width;
        let target = ctr.target_border_idx as usize;
        let (formula, fits) = match ctr.ctr_type {
            CtrType::Borders => (Formula::Above(target), target + 1 < width),
            CtrType::Buckets => (Formula::Within(target), target < width),
            CtrType::BinarizedTargetMeanValue | CtrType::FloatTargetMeanValue => (Formula::Mean, width == 2),
            CtrType::Counter | CtrType::FeatureFreq => (Formula::Frequency, width == 1),
        };
        if !fits && !self.counts.positions.is_empty() {
            let kind = ctr.ctr_type;
            return Err(format!("{width} counts are not enough for {kind:?} {target}"));
        }
        self.statistics.push(Statistic {
            column,
            formula,
            prior: (ctr.prior_numerator, ctr.prior_denominator),
            shift: ctr.shift,
            scale: ctr.scale,
        });
        Ok(())
    }

    /// The positions of its statistics among the computed columns.
    pub(super) fn columns(&self) -> impl Iterator<Item = usize> {
        self.statistics.iter().map(|statistic| statistic.column)
    }

    /// Computes each row's CTRs from its combination hash.
    pub(super) fn fill(&self, hashes: &[u64], computed: &mut [Vec<f64>]) {
        for (row, hash) in hashes.iter().enumerate() {
            let counts = self.counts.get(*hash);
            for statistic in &self.statistics {
                let (numerator, denominator) = self.ratio(counts, statistic.formula);
                computed[statistic.column][row] =
                    f64::from(statistic.evaluate(numerator as f32, denominator as f32));
            }
        }
    }

    fn ratio(&self, counts: Option<&[f64]>, formula: Formula) -> (f64, f64) {
        match (formula, counts) {
            (Formula::Frequency, counts) => (counts.map_or(0.0, |counts| counts[0]), self.denominator),
            (_, None) => (0.0, 0.0),
            (Formula::Above(class), Some(counts)) => (counts[class + 1..].iter().sum(), counts.iter().sum()),
            (Formula::Within(class), Some(counts)) => (counts[class], counts.iter().sum()),
            (Formula::Mean, Some(counts)) => (counts[0], counts[1]),
        }
    }
}

impl Statistic {
    fn evaluate(&self, numerator: f32, denominator: f32) -> f32 {
        let smoothed = (numerator + self.prior.0) / (denominator + self.prior.1);
        (smoothed + self.shift) * self.scale
    }
}
