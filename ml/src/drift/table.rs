//! Arranges the reference and current counts of one feature in cells that can be compared.
//!
//! A profile names the categories that were most frequent in training, partly by chance, so their training counts overstate their
//! shares. Where that matters, only clearly frequent categories keep their own cell.
//!
//! Invariant: without drift, both sides of a cell have the same expected share.

use std::ops::AddAssign;

use super::share::Share;
use crate::profile::counts::{CategoricalCounts, NumericCounts};
use crate::profile::edges::point_value;
use crate::profile::{CategoricalShape, NumericShape, tail};

/// Training covers a feature's categories if at most one row in this many has a category that occurs once.
const COVERED_RARITY: u64 = 20;
/// A clearly frequent category has at least this many training rows,
const FREQUENT_ROWS_MIN: u64 = 20;
/// and at least one in this many.
const FREQUENT_RARITY_MAX: u64 = 200;
/// Cells are pooled until the smaller sample is expected to have this many rows in them.
const EXPECTED_ROWS_MIN: f64 = 8.0;
/// A cell with this many rows of the smaller sample is never pooled.
const OBSERVED_ROWS_MIN: u64 = 12;

/// The rows of both samples with certain values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Cell {
    pub(super) reference: u64,
    pub(super) current: u64,
}

impl Cell {
    pub(super) const fn new(reference: u64, current: u64) -> Cell {
        Cell { reference, current }
    }

    pub(super) fn sum(cells: &[Cell]) -> Cell {
        let mut sum = Cell::default();
        cells.iter().for_each(|cell| sum += *cell);
        sum
    }

    pub(super) const fn total(self) -> u64 {
        self.reference + self.current
    }
}

impl AddAssign for Cell {
    fn add_assign(&mut self, other: Cell) {
        self.reference += other.reference;
        self.current += other.current;
    }
}

/// The counts of one categorical feature.
#[derive(Debug, Clone, Copy)]
pub(super) struct Categories<'a> {
    pub(super) shape: &'a CategoricalShape,
    /// The counts of all training rows, if the reference consists of training rows.
    pub(super) training: Option<&'a CategoricalCounts>,
    pub(super) reference: &'a CategoricalCounts,
    pub(super) current: &'a CategoricalCounts,
}

impl Categories<'_> {
    /// The rows of each named category.
    pub(super) fn named(&self) -> Vec<Cell> {
        zip_cells(&self.reference.categories, &self.current.categories)
    }

    pub(super) fn rows(&self) -> Cell {
        let mut rows = Cell::sum(&self.named());
        rows += self.unnamed();
        rows += self.missing();
        rows
    }

    pub(super) const fn missing(&self) -> Cell {
        Cell::new(self.reference.missing, self.current.missing)
    }

    /// The number of rows that each row in [`Categories::unseen`] stands for.
    pub(super) fn scale(&self) -> u64 {
        self.shape.tail.as_ref().map_or(1, |tail| tail.scale())
    }

    /// Whether the reference counts a named category as unseen, because it has only one training row.
    pub(super) fn is_singleton(&self, category: usize) -> bool {
        self.training
            .is_some_and(|training| training.categories[category] == 1)
    }

    /// The rows with unseen categories, if they can be told from the others. A training row counts if no other training row has
    /// its category.
    pub(super) fn unseen(&self) -> Option<Cell> {
        let expected =
            self.reference.new + self.reference.tail.singletons + self.named_singletons() / self.scale();
        (!self.shape.cut || self.has_tail()).then_some(Cell::new(expected, self.current.new))
    }

    fn named_singletons(&self) -> u64 {
        let counts = self.reference.categories.iter().enumerate();
        counts
            .filter(|(category, _)| self.is_singleton(*category))
            .map(|(_, rows)| rows)
            .sum()
    }

    fn has_tail(&self) -> bool {
        self.reference.has_tail() && self.current.has_tail()
    }

    const fn unnamed(&self) -> Cell {
        let reference = self.reference;
        let current = self.current;
        Cell::new(reference.other + reference.new, current.other + current.new)
    }

    fn cells(&self) -> Vec<Cell> {
        let mut named = self.named();
        let is_covered = self.named_singletons() * COVERED_RARITY <= self.rows().reference;
        if !self.shape.cut && is_covered {
            return named;
        }
        let mut pools = if self.has_tail() {
            zip_cells(&self.reference.tail.buckets, &self.current.tail.buckets)
        } else {
            vec![self.unnamed()]
        };
        if let Some(training) = self.training {
            let rows = training.categories.iter().sum::<u64>() + training.other;
            let frequent = FREQUENT_ROWS_MIN.max(rows / FREQUENT_RARITY_MAX);
            let categories = self.shape.categories.iter().zip(&training.categories);
            for ((name, rows), cell) in categories.zip(&mut named) {
                if *rows < frequent {
                    let pool = tail::bucket(tail::hash(name)) % pools.len();
                    pools[pool] += std::mem::take(cell);
                }
            }
        }
        named.extend(pools);
        named
    }
}

/// The comparable cells of one feature.
#[derive(Debug, Clone)]
pub(super) struct Table {
    /// The cells of the values that are present, without empty ones.
    pub(super) cells: Vec<Cell>,
    /// Whether each cell holds a single number or a group of categories, instead of a range.
    pub(super) is_point: Vec<bool>,
    /// Whether the cells are in ascending order of value.
    pub(super) is_ordered: bool,
    pub(super) missing: Share,
    /// The rows with unseen categories, if that is known.
    pub(super) unseen: Option<Share>,
    /// The number of rows that each of those stands for.
    pub(super) unseen_scale: f64,
}

impl Table {
    pub(super) fn numeric(shape: &NumericShape, reference: &NumericCounts, current: &NumericCounts) -> Table {
        let cells = zip_cells(&reference.present(), &current.present());
        let inner = shape
            .edges
            .windows(2)
            .map(|pair| point_value(pair[0], pair[1]).is_some());
        let is_point = [false].into_iter().chain(inner).chain([false]);
        let missing = Cell::new(reference.missing, current.missing);
        let mut rows = Cell::sum(&cells);
        rows += missing;
        let (cells, is_point) = cells
            .into_iter()
            .zip(is_point)
            .filter(|(cell, _)| cell.total() > 0)
            .unzip();
        Table {
            cells,
            is_point,
            is_ordered: true,
            missing: Share::new(missing, rows),
            unseen: None,
            unseen_scale: 1.0,
        }
    }

    pub(super) fn categorical(counts: &Categories<'_>) -> Table {
        let mut cells = counts.cells();
        cells.retain(|cell| cell.total() > 0);
        let rows = counts.rows();
        let unseen = |unseen: Cell| {
            // The Good-Turing estimate varies more than a plain count, about like one from half as many rows.
            let divisor = if counts.training.is_some() && unseen.reference > 0 { 2 } else { 1 };
            let reduce = |cell: Cell| Cell::new(cell.reference.div_ceil(divisor), cell.current);
            Share::new(reduce(unseen), reduce(rows))
        };
        Table {
            is_point: vec![true; cells.len()],
            cells,
            is_ordered: false,
            missing: Share::new(counts.missing(), rows),
            unseen: counts.unseen().map(unseen),
            unseen_scale: counts.scale() as f64,
        }
    }

    /// The table of smaller samples with the same shares: the rows of each side are divided by its factor.
    pub(super) fn thinned(&self, reference: f64, current: f64) -> Table {
        let thin = |cell: Cell| {
            Cell::new(
                (cell.reference as f64 / reference).round() as u64,
                (cell.current as f64 / current).round() as u64,
            )
        };
        let thin_share = |share: Share| Share::new(thin(share.hits), thin(share.rows));
        let mut cells = Vec::new();
        let mut is_point = Vec::new();
        let mut below = Cell::default();
        // Running totals are rounded, so that sparse cells are not all lost.
        for (cell, point) in self.cells.iter().zip(&self.is_point) {
            let before = thin(below);
            below += *cell;
            let after = thin(below);
            if after != before {
                cells.push(Cell::new(
                    after.reference - before.reference,
                    after.current - before.current,
                ));
                is_point.push(*point);
            }
        }
        Table {
            cells,
            is_point,
            missing: thin_share(self.missing),
            unseen: self.unseen.map(thin_share),
            ..*self
        }
    }

    /// The cells with sparse ones pooled, followed by the missing values if there are any. Ordered cells are pooled only with their
    /// neighbors.
    pub(super) fn pooled(&self) -> Vec<Cell> {
        let rows = Cell::sum(&self.cells);
        let is_current_smaller = rows.current <= rows.reference;
        let smaller = |cell: Cell| {
            if is_current_smaller { cell.current } else { cell.reference }
        };
        let total_min = EXPECTED_ROWS_MIN * rows.total() as f64 / smaller(rows).max(1) as f64;
        let mut pooled = Vec::new();
        let mut sparse = Cell::default();
        for cell in &self.cells {
            let is_dense = cell.total() as f64 >= total_min || smaller(*cell) >= OBSERVED_ROWS_MIN;
            if is_dense {
                pooled.push(*cell);
            } else {
                sparse += *cell;
            }
            if sparse.total() as f64 >= total_min || (is_dense && self.is_ordered) {
                pooled.push(std::mem::take(&mut sparse));
            }
        }
        pooled.extend([sparse, self.missing.hits]);
        pooled.retain(|cell| cell.total() > 0);
        pooled
    }
}

pub(super) fn zip_cells(reference: &[u64], current: &[u64]) -> Vec<Cell> {
    let pairs = reference.iter().zip(current);
    pairs
        .map(|(reference, current)| Cell::new(*reference, *current))
        .collect()
}
