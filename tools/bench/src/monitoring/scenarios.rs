//! The drift scenarios: their columns, window sizes and planted shifts, and the rule for which shifts a window can show.
//!
//! Invariant: nothing here depends on a detector's results.

use super::column::{Distribution, Shift};

/// The number of rows in a reference.
pub(super) const REFERENCE_ROWS: usize = 20_000;
/// The squared sum of the normal quantiles for a two-sided level of 0.01 and a power of 0.95.
const ONE_COLUMN_FACTOR: f64 = 17.81;
/// The same for a level of 0.01 that 100 columns share.
const WIDE_FACTOR: f64 = 30.64;

const SIZES: &[Size] = &[
    Size::new(250, 2_000, 200),
    Size::new(1_000, 2_000, 200),
    Size::new(10_000, 1_000, 100),
    Size::new(100_000, 300, 30),
];
const WIDE_SIZES: &[Size] = &[
    Size::new(250, 1_000, 100),
    Size::new(1_000, 1_000, 100),
    Size::new(10_000, 200, 20),
];

const HALF_DEVIATION: Shift = Shift::Mean(0.5);
const DOUBLED_SPREAD: Shift = Shift::Spread(2.0);
const FOURFOLD: Shift = Shift::Factor(4.0);
const TENTH_MISSING: Shift = Shift::Missing(0.1);
const CATEGORY_SHIFTS: &[Shift] = &[
    Shift::NewCategories(1.0),
    Shift::NewCategories(0.1),
    Shift::OneCategory(0.1),
    TENTH_MISSING,
];

/// The number of rows in a window, and the number of such windows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) rows: usize,
    /// Windows without drift.
    pub(super) unchanged: usize,
    /// Windows per shift.
    pub(super) shifted: usize,
}

impl Size {
    pub(super) const fn new(rows: usize, unchanged: usize, shifted: usize) -> Size {
        Size {
            rows,
            unchanged,
            shifted,
        }
    }
}

/// A monitored model. Shifts affect its prediction if the distribution is a score, and its first feature otherwise.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) distribution: Distribution,
    /// The number of features, all independent.
    pub(super) features: usize,
    pub(super) sizes: &'static [Size],
    /// The shifts that must be detected.
    pub(super) material: &'static [Shift],
    /// Shifts of other sizes, which are only reported.
    pub(super) graded: &'static [Shift],
}

impl Scenario {
    const fn new(name: &'static str, distribution: Distribution, material: &'static [Shift]) -> Scenario {
        Scenario {
            name,
            distribution,
            features: 1,
            sizes: SIZES,
            material,
            graded: &[],
        }
    }

    fn with_graded(self, graded: &'static [Shift]) -> Scenario {
        Scenario { graded, ..self }
    }

    /// Whether a shift is material, and the window has twice the rows that a test needs which is told what will change.
    pub(super) fn must_detect(&self, shift: Shift, rows: usize) -> bool {
        let effective_rows = 1.0 / (1.0 / rows as f64 + 1.0 / REFERENCE_ROWS as f64);
        let factor = if self.features == 1 { ONE_COLUMN_FACTOR } else { WIDE_FACTOR };
        let effect = self.distribution.effect_size(shift, REFERENCE_ROWS);
        self.material.contains(&shift) && effective_rows * effect * effect >= 2.0 * factor
    }
}

/// All scenarios.
pub(super) fn all() -> Vec<Scenario> {
    [numeric(), rare_events(), categorical()].concat()
}

fn numeric() -> Vec<Scenario> {
    use Shift::{Factor, Mean, Missing, NonZero, Spread};
    let normal = Distribution::Normal;
    vec![
        Scenario::new(
            "continuous",
            normal,
            &[HALF_DEVIATION, DOUBLED_SPREAD, TENTH_MISSING],
        )
        .with_graded(&[
            Mean(0.05),
            Mean(0.1),
            Mean(0.2),
            Mean(0.3),
            Mean(0.4),
            Mean(1.0),
            Spread(1.1),
            Spread(1.25),
            Spread(1.5),
            Missing(0.005),
            Missing(0.02),
        ]),
        Scenario::new(
            "heavy_tailed",
            Distribution::LogNormal,
            &[HALF_DEVIATION, DOUBLED_SPREAD, Factor(2.0), TENTH_MISSING],
        ),
        Scenario::new(
            "zero_inflated",
            Distribution::ZeroInflated(0.02),
            &[NonZero(1.0), FOURFOLD, TENTH_MISSING],
        ),
        Scenario {
            features: 100,
            sizes: WIDE_SIZES,
            ..Scenario::new(
                "100_features",
                normal,
                &[HALF_DEVIATION, DOUBLED_SPREAD, TENTH_MISSING],
            )
        },
    ]
}

fn rare_events() -> Vec<Scenario> {
    use Distribution::{Flag, Score};
    use Shift::Factor;
    const FLAG_SHIFTS: &[Shift] = &[FOURFOLD, TENTH_MISSING];
    const SCORE_SHIFTS: &[Shift] = &[FOURFOLD, HALF_DEVIATION, DOUBLED_SPREAD];
    const FACTORS: &[Shift] = &[Factor(1.1), Factor(1.5), Factor(2.0), Factor(3.0)];
    vec![
        Scenario::new("flag_0.2_percent", Flag(0.002), FLAG_SHIFTS),
        Scenario::new("flag_2_percent", Flag(0.02), FLAG_SHIFTS).with_graded(FACTORS),
        Scenario::new("flag_20_percent", Flag(0.2), FLAG_SHIFTS),
        Scenario::new("score_0.2_percent", Score(-6.71), SCORE_SHIFTS).with_graded(FACTORS),
        Scenario::new("score_2_percent", Score(-4.36), SCORE_SHIFTS),
        Scenario::new("score_20_percent", Score(-1.65), SCORE_SHIFTS),
    ]
}

fn categorical() -> Vec<Scenario> {
    use Distribution::{UniformCategories, ZipfCategories};
    use Shift::{NewCategories, OneCategory};
    vec![
        Scenario::new("5000_categories", UniformCategories(5_000), CATEGORY_SHIFTS),
        Scenario::new("20000_categories", UniformCategories(20_000), CATEGORY_SHIFTS),
        Scenario::new("20000_zipf_categories", ZipfCategories(20_000), CATEGORY_SHIFTS).with_graded(&[
            NewCategories(0.01),
            NewCategories(0.03),
            NewCategories(0.3),
            OneCategory(0.01),
            OneCategory(0.03),
        ]),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Scenario {
        all().into_iter().find(|scenario| scenario.name == name).unwrap()
    }

    #[test]
    fn the_blind_spots_count_in_the_smallest_window() {
        assert!(named("zero_inflated").must_detect(Shift::NonZero(1.0), 250));
        assert!(named("5000_categories").must_detect(Shift::NewCategories(1.0), 250));
        assert!(named("score_0.2_percent").must_detect(FOURFOLD, 250));
    }

    #[test]
    fn a_shift_counts_only_if_it_is_material_and_the_window_can_show_it() {
        let flag = named("flag_0.2_percent");
        assert!(!flag.must_detect(FOURFOLD, 1_000) && flag.must_detect(FOURFOLD, 10_000));
        assert!(!named("continuous").must_detect(Shift::Mean(0.2), 100_000));
        for scenario in all() {
            for shift in scenario.material {
                assert!(scenario.must_detect(*shift, 10_000), "{}: {shift}", scenario.name);
            }
        }
    }
}
