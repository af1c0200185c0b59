//! Decides whether one input, or the prediction, has drifted.
//!
//! Invariant: an explicit threshold sees every row and no range, so it means the same on any traffic.

use super::cells::Cells;
use super::evidence::{Excess, Reason, Test, run_tests};
use super::fault::{self, Fault};
use super::noise::Range;
use super::raw::Distances;
use super::reference::Counts;
use super::score::{FeatureDrift, SIGNIFICANCE_LEVEL, Thresholds};
use super::table::{Cell, Table};

/// The expected square of the Kolmogorov-Smirnov statistic without drift, per unit of 1/n + 1/m.
const KOLMOGOROV_SQUARE: f64 = std::f64::consts::PI * std::f64::consts::PI / 12.0;
/// The smallest material share of rows that move from known to unseen categories. Where unseen categories are already common, that
/// does not double their odds.
const MOVED_SHARE_MIN: f64 = 0.05;
/// The smallest material share of the values that go missing. Where missing values are already common, that does not double their odds.
const LOST_SHARE_MIN: f64 = 0.15;

/// How to score one feature.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rule<'a> {
    pub(super) thresholds: &'a Thresholds,
    /// The part of the comparison's significance level that it may spend.
    pub(super) weight: f64,
    /// Its usual range, if that was measured.
    pub(super) range: Option<Range>,
    /// The number of reference rows, and of current rows, that count as one.
    pub(super) repetition: (f64, f64),
}

/// The test results of a table.
#[derive(Debug, Clone)]
struct Tested {
    p_value: f64,
    significant: Vec<Test>,
    excess: Excess,
}

impl<'a> Rule<'a> {
    /// The rule for independent rows, with the whole significance level.
    pub(super) const fn new(thresholds: &'a Thresholds) -> Rule<'a> {
        Rule {
            thresholds,
            weight: 1.0,
            range: None,
            repetition: (1.0, 1.0),
        }
    }

    pub(super) fn score(&self, name: &str, counts: &Counts<'_>) -> FeatureDrift {
        let (table, raw, new_categories) = match counts {
            Counts::Numeric(shape, reference, current) => (
                Table::numeric(shape, reference, current),
                Distances::numeric(shape, reference, current),
                Vec::new(),
            ),
            Counts::Categorical(counts) => (
                Table::categorical(counts),
                Distances::categorical(counts.reference, counts.current),
                counts.current.new_examples.iter().cloned().collect(),
            ),
        };
        let thresholds = self.thresholds;
        let tested = self.test(&table);
        let has_gap = reaches(excess_gap(&table, &raw), thresholds.kolmogorov_smirnov);
        let plain = reason(
            &table,
            &tested.significant,
            has_gap || self.is_distant(tested.excess),
            thresholds,
        );
        let mut drift = FeatureDrift {
            feature: name.to_owned(),
            psi: raw.psi,
            psi_surplus: tested.excess.psi,
            jensen_shannon: raw.jensen_shannon,
            hellinger: raw.hellinger,
            kolmogorov_smirnov: raw.kolmogorov_smirnov,
            wasserstein: raw.wasserstein,
            new_category_share: table
                .unseen
                .map_or(0.0, |share| (share.current() * table.unseen_scale).min(1.0)),
            new_categories,
            missing_share_reference: table.missing.reference(),
            missing_share: table.missing.current(),
            p_value: tested.p_value,
            reason: plain,
            drifted: plain.is_some(),
            fault: None,
            is_usual: false,
            is_large_shift: false,
            has_far_values: fault::has_onset(counts),
        };
        let adjusted = if self.repetition == (1.0, 1.0) {
            self.adjust(drift.clone(), counts, &table, tested)
        } else {
            let thinned = table.thinned(self.repetition.0, self.repetition.1);
            self.adjust(drift.clone(), counts, &thinned, self.test(&thinned))
        };
        let has_new = plain == Some(Reason::NewCategories) && thresholds.new_category_share.is_some();
        if thresholds.twofold_shares && !has_new && (adjusted.drifted || !has_gap) {
            return adjusted;
        }
        drift.fault = if drift.drifted { adjusted.fault } else { None };
        drift
    }

    /// Decides on the effective rows, without the changes that ordinary windows have too.
    fn adjust(
        &self,
        plain: FeatureDrift,
        counts: &Counts<'_>,
        table: &Table,
        tested: Tested,
    ) -> FeatureDrift {
        let Tested {
            p_value,
            significant: mut unusual,
            excess,
        } = tested;
        let range = self.range.unwrap_or(Range::NONE);
        let (reference, current) = Cells::pair(counts);
        let has_changed = unusual.iter().any(|test| test.reason != Reason::Missing);
        let broken = if has_changed {
            fault::of_values(counts, &reference, &current, &range)
        } else {
            None
        };
        let has_usual_values = broken.is_none() && range.covers_values(&reference, &current);
        unusual.retain(|test| match test.reason {
            Reason::Missing => !range.covers_missing(table.missing),
            Reason::NewCategories => !table.unseen.is_some_and(|share| range.covers_unseen(share)),
            Reason::Distribution | Reason::Tail | Reason::Value => !has_usual_values,
        });
        let lost = table.missing.change() / (1.0 - table.missing.reference());
        let is_null_jump = lost > 0.0
            && unusual
                .iter()
                .any(|test| test.reason == Reason::Missing && (test.is_material || lost >= LOST_SHARE_MIN));
        let (reason, fault) = if is_null_jump {
            (Some(Reason::Missing), Some(Fault::NullJump))
        } else {
            let found = reason(table, &unusual, self.is_distant(excess), self.thresholds);
            (found, found.and(broken))
        };
        FeatureDrift {
            p_value,
            reason,
            drifted: reason.is_some(),
            fault,
            is_usual: plain.drifted && reason.is_none(),
            is_large_shift: reason.is_some()
                && self
                    .range
                    .is_some_and(|it| it.is_large_shift(&reference, &current)),
            ..plain
        }
    }

    fn test(&self, table: &Table) -> Tested {
        let thresholds = self.thresholds;
        let pooled = table.pooled();
        let mut tests = run_tests(table, &pooled);
        for test in &mut tests {
            test.p_value = (test.p_value / (self.weight * thresholds.weight)).min(1.0);
        }
        let p_value = tests.iter().map(|test| test.p_value).fold(1.0, f64::min);
        tests.retain(|test| test.p_value <= SIGNIFICANCE_LEVEL);
        let mut excess = Excess::of(&pooled);
        if !(thresholds.twofold_shares && thresholds.new_category_share.is_some()) {
            let unseen = Excess::of_unseen(table);
            excess.psi += unseen.psi;
            excess.divergence += unseen.divergence;
        }
        Tested {
            p_value,
            significant: tests,
            excess,
        }
    }

    fn is_distant(&self, excess: Excess) -> bool {
        reaches(excess.psi, self.thresholds.psi)
            || reaches(excess.divergence.sqrt(), self.thresholds.jensen_shannon)
    }
}

/// Why a feature has drifted, if it has, given its significant tests and whether a distance reaches its threshold.
fn reason(table: &Table, significant: &[Test], is_distant: bool, thresholds: &Thresholds) -> Option<Reason> {
    let new_share = table
        .unseen
        .map_or(0.0, |share| share.change() * table.unseen_scale);
    let seen_share = table.unseen.map_or(1.0, |share| {
        1.0 - (share.reference() * table.unseen_scale).min(1.0)
    });
    let has_moved = thresholds.twofold_shares && new_share >= MOVED_SHARE_MIN * seen_share;
    // With explicit thresholds, a twofold change only explains a distance.
    let shares_count = thresholds.twofold_shares || is_distant;
    let is_material = |test: &&Test| match (test.reason, thresholds.new_category_share) {
        (Reason::NewCategories, Some(min)) => new_share >= min,
        (Reason::NewCategories, None) if has_moved => true,
        _ => test.is_material && shares_count,
    };
    let is_about_values = |test: &Test| !matches!(test.reason, Reason::Missing | Reason::NewCategories);
    let best = significant.iter().filter(is_material).min_by(|one, other| {
        let by_kind = is_about_values(one).cmp(&is_about_values(other));
        by_kind.then(one.p_value.total_cmp(&other.p_value))
    });
    let by_distance = (is_distant && !significant.is_empty()).then_some(Reason::Distribution);
    best.map(|test| test.reason).or(by_distance)
}

/// The Kolmogorov-Smirnov statistic without the part that chance explains; 0 if there is none.
fn excess_gap(table: &Table, raw: &Distances) -> f64 {
    let rows = Cell::sum(&table.cells);
    let expected = KOLMOGOROV_SQUARE * (1.0 / rows.reference as f64 + 1.0 / rows.current as f64);
    raw.kolmogorov_smirnov
        .map_or(0.0, |gap| (gap * gap - expected).max(0.0).sqrt())
}

fn reaches(value: f64, threshold: Option<f64>) -> bool {
    threshold.is_some_and(|min| value >= min)
}
