//! Tests whether one feature has changed, and measures the change without the part that chance explains.
//!
//! Several two-sample tests look for different changes: a G-test over pooled cells for any change, rank tests for a change in
//! location or spread, and exact tests for each tail, frequent value, the missing values and the unseen categories. A weighted
//! Bonferroni correction combines them.
//!
//! Invariant: the weights depend only on the sum of both samples, so the combined p-value is valid.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::distance::{jensen_shannon, shares};
use super::proportion::chi_squared_survival;
use super::share::{Share, normal_tail};
use super::table::{Cell, Table};

/// The weight of the G-test. The tests of tails and values together have a weight of up to 1.
const OMNIBUS_WEIGHT: f64 = 0.5;
/// The weights of the rank tests for location and spread.
const RANK_WEIGHTS: [f64; 2] = [1.0, 0.25];
/// The weight of the test for missing values, and of that for unseen categories.
const QUALITY_WEIGHT: f64 = 0.5;
/// How much more weight a point mass has than a tail with as many rows.
const POINT_WEIGHT: f64 = 4.0;
/// With fewer pooled cells, the exact tests see everything that the other tests could.
const CELLS_MIN: usize = 4;
/// The largest share of rows that is called a tail.
const TAIL_SHARE_MAX: f64 = 0.1;
/// The smallest material change in the share of a tail, or of one of a few values.
const RARE_CHANGE_MIN: f64 = 0.0025;
/// The smallest material change in the share of one of more than [`FEW_VALUES`] values.
const VALUE_CHANGE_MIN: f64 = 0.02;
const FEW_VALUES: usize = 10;
/// The smallest material change in the share of missing values or unseen categories.
const QUALITY_CHANGE_MIN: f64 = 0.01;

/// The kind of change for which a feature is reported as drifted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The distribution as a whole.
    Distribution,
    /// More very small or very large values.
    Tail,
    /// The share of one value or category.
    Value,
    /// The share of missing values.
    Missing,
    /// More categories that training did not see.
    NewCategories,
}

/// One test of a feature.
#[derive(Debug, Clone, Copy)]
pub(super) struct Test {
    pub(super) reason: Reason,
    /// In the result of [`run_tests`], it is adjusted for the other tests of the feature, and can exceed 1.
    pub(super) p_value: f64,
    /// Whether a share has changed at least twofold, and by enough rows to matter.
    pub(super) is_material: bool,
    weight: f64,
}

impl Test {
    const fn of_distribution(p_value: f64, weight: f64) -> Test {
        Test {
            reason: Reason::Distribution,
            p_value,
            is_material: false,
            weight,
        }
    }

    fn of_share(reason: Reason, share: Share, change_min: f64, weight: f64) -> Test {
        let is_fall = match reason {
            Reason::Tail | Reason::NewCategories => share.change() < 0.0,
            Reason::Distribution | Reason::Value | Reason::Missing => false,
        };
        // Rows that were in training have no unseen categories, so a fall of those is no evidence.
        let is_ignored = is_fall && reason == Reason::NewCategories;
        Test {
            reason,
            p_value: if is_ignored { 1.0 } else { share.p_value() },
            is_material: !is_fall && share.change().abs() >= change_min && share.differs_twofold(),
            weight,
        }
    }
}

/// Distances between both samples, less their expectation without drift.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Excess {
    /// The population stability index, in which an empty cell counts as half a row.
    pub(super) psi: f64,
    /// The square of the Jensen-Shannon distance.
    pub(super) divergence: f64,
}

impl Excess {
    /// The distances over cells that are not empty. By chance, the PSI is about (cells − 1)(1/n + 1/m), and the divergence an
    /// eighth of that.
    pub(super) fn of(cells: &[Cell]) -> Excess {
        let rows = Cell::sum(cells);
        if rows.reference == 0 || rows.current == 0 {
            return Excess::default();
        }
        let m = rows.reference as f64;
        let n = rows.current as f64;
        let expected = (cells.len() - 1) as f64 * (1.0 / m + 1.0 / n);
        let term = |cell: &Cell| {
            let reference = (cell.reference as f64).max(0.5) / m;
            let current = (cell.current as f64).max(0.5) / n;
            (current - reference) * libm::log(current / reference)
        };
        let (reference, current): (Vec<u64>, Vec<u64>) =
            cells.iter().map(|cell| (cell.reference, cell.current)).unzip();
        let distance = jensen_shannon(&shares(&reference), &shares(&current));
        Excess {
            psi: (cells.iter().map(term).sum::<f64>() - expected).max(0.0),
            divergence: (distance * distance - expected / 8.0).max(0.0),
        }
    }

    /// The distances that are due to a rise in unseen categories.
    pub(super) fn of_unseen(table: &Table) -> Excess {
        let risen = table
            .unseen
            .filter(|share| share.is_testable() && share.change() > 0.0);
        risen.map_or(Excess::default(), |share| {
            Excess::of(&[share.hits, share.misses()])
        })
    }
}

/// All tests that apply to a feature, given its table and its pooled cells.
pub(super) fn run_tests(table: &Table, pooled: &[Cell]) -> Vec<Test> {
    let mut tests = share_tests(table);
    let rows = Cell::sum(&table.cells);
    if rows.reference > 0 && rows.current > 0 && pooled.len() >= CELLS_MIN {
        tests.push(Test::of_distribution(g_test(pooled), OMNIBUS_WEIGHT));
        // With one dominant value, a rank sum is far from normal.
        if table.is_ordered && table.cells.iter().all(|cell| 2 * cell.total() <= rows.total()) {
            let ranked = rank_tests(&table.cells).into_iter().zip(RANK_WEIGHTS);
            tests.extend(ranked.map(|(p_value, weight)| Test::of_distribution(p_value, weight)));
        }
    }
    let quality = [
        (Reason::Missing, Some(table.missing), QUALITY_CHANGE_MIN),
        (
            Reason::NewCategories,
            table.unseen,
            QUALITY_CHANGE_MIN / table.unseen_scale,
        ),
    ];
    for (reason, share, change_min) in quality {
        let share = share.filter(|share| share.is_testable());
        tests.extend(share.map(|share| Test::of_share(reason, share, change_min, QUALITY_WEIGHT)));
    }
    let total: f64 = tests.iter().map(|test| test.weight).sum();
    for test in &mut tests {
        test.p_value *= total / test.weight;
    }
    tests
}

/// The tests of each single value, and of the rows below each bin edge.
fn share_tests(table: &Table) -> Vec<Test> {
    let rows = Cell::sum(&table.cells);
    let points = table
        .cells
        .iter()
        .zip(&table.is_point)
        .filter(|(_, is_point)| **is_point);
    let mut shares: Vec<(Reason, Share)> = points
        .map(|(cell, _)| (Reason::Value, Share::new(*cell, rows).rarer_side()))
        .collect();
    let value_change_min = if shares.len() <= FEW_VALUES { RARE_CHANGE_MIN } else { VALUE_CHANGE_MIN };
    let mut below = Cell::default();
    let ordered_cells = if table.is_ordered { &table.cells[..] } else { &[] };
    for cell in ordered_cells {
        below += *cell;
        let share = Share::new(below, rows).rarer_side();
        let is_tail = share.reference() <= TAIL_SHARE_MAX;
        shares.push((if is_tail { Reason::Tail } else { Reason::Distribution }, share));
    }
    // The tail next to a point mass is the same test as the point mass.
    let mut seen = BTreeSet::new();
    shares
        .retain(|(_, share)| share.is_testable() && seen.insert((share.hits.reference, share.hits.current)));
    let test = |(reason, share): (Reason, Share)| match reason {
        Reason::Value if table.is_ordered => {
            Test::of_share(reason, share, value_change_min, POINT_WEIGHT * share.weight())
        }
        Reason::Value => Test::of_share(reason, share, value_change_min, share.weight()),
        _ => Test::of_share(reason, share, RARE_CHANGE_MIN, share.weight()),
    };
    let mut tests: Vec<Test> = shares.into_iter().map(test).collect();
    let total = tests.iter().map(|test| test.weight).sum::<f64>().max(1.0);
    tests.iter_mut().for_each(|test| test.weight /= total);
    tests
}

/// The p-value of the likelihood-ratio test of homogeneity, with the correction of Williams (1976).
fn g_test(cells: &[Cell]) -> f64 {
    let rows = Cell::sum(cells);
    let all = rows.total() as f64;
    let dof = cells.len() - 1;
    let mut statistic = 0.0;
    let mut inverse_shares = 0.0;
    for cell in cells {
        let share = cell.total() as f64 / all;
        inverse_shares += 1.0 / share;
        for (observed, sample) in [(cell.reference, rows.reference), (cell.current, rows.current)] {
            if observed > 0 {
                statistic += 2.0 * observed as f64 * libm::log(observed as f64 / (share * sample as f64));
            }
        }
    }
    let samples = all / rows.reference as f64 + all / rows.current as f64;
    let correction = 1.0 + (samples - 1.0) * (inverse_shares - 1.0) / (6.0 * all * dof as f64);
    chi_squared_survival(dof as u32, statistic / correction)
}

/// The two-sided p-values of Wilcoxon's test for location and Mood's test for spread, with each cell as one group of ties.
fn rank_tests(cells: &[Cell]) -> [f64; 2] {
    let rows = Cell::sum(cells);
    let all = rows.total() as f64;
    let mut ranks = Vec::with_capacity(cells.len());
    let mut below = 0.0;
    for cell in cells {
        ranks.push((below + cell.total() as f64 / 2.0) / all - 0.5);
        below += cell.total() as f64;
    }
    let test = |scores: &[f64]| {
        let scored = || cells.iter().zip(scores);
        let mean = scored()
            .map(|(cell, score)| cell.total() as f64 * score)
            .sum::<f64>()
            / all;
        let mut sum = 0.0_f64;
        let mut squares = 0.0_f64;
        for (cell, score) in scored() {
            sum += cell.current as f64 * (score - mean);
            squares += cell.total() as f64 * (score - mean) * (score - mean);
        }
        let variance = squares * rows.reference as f64 * rows.current as f64 / (all * (all - 1.0));
        if variance > 0.0 {
            2.0 * normal_tail(sum.abs() / variance.sqrt())
        } else {
            1.0
        }
    };
    let squared: Vec<f64> = ranks.iter().map(|rank| rank * rank).collect();
    [test(&ranks), test(&squared)]
}

#[cfg(test)]
mod tests {
    use super::super::table::zip_cells;
    use super::{g_test, rank_tests};

    /// The expected values are from SciPy: `chi2_contingency` with the log-likelihood ratio, divided by Williams's factor, and
    /// `mannwhitneyu` without the continuity correction.
    #[test]
    fn p_values_match_scipy() {
        let cells = zip_cells(&[120, 300, 380, 200], &[18, 66, 100, 66]);
        for (actual, expected) in [
            (g_test(&cells), 2.507652327368e-02),
            (rank_tests(&cells)[0], 3.274468488931e-03),
        ] {
            assert!(
                (actual / expected - 1.0).abs() < 1e-9,
                "{actual} is not {expected}"
            );
        }
    }
}
