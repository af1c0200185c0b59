//! The bounds of a gate: a larger gain does not lower them, and capping hides no loss.

use covey_ml::Output;
use covey_ml::comparison::{Comparison, Criterion, Looks, Outcome};
use covey_ml::quality::Sample;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

const DAY: i64 = 86_400_000_000;
const ROWS_PER_DAY: usize = 100;

fn gate(metric: &str, margin: f64) -> Criterion {
    Criterion {
        metric: metric.parse().unwrap(),
        tolerance: -margin,
        looks: Looks::Once,
        days_min: 0,
    }
}

fn times(rows: usize) -> Vec<i64> {
    (0..rows as i64)
        .map(|row| row * DAY / ROWS_PER_DAY as i64)
        .collect()
}

/// Compares two models whose absolute errors differ by these gains.
fn compare(criterion: &Criterion, gains: &[f64], entities: &[u64]) -> Comparison {
    let labels = vec![0.0; gains.len()];
    let new = vec![1_000.0; gains.len()];
    let old: Vec<f64> = gains.iter().map(|gain| 1_000.0 + gain).collect();
    let candidate = Sample {
        times: &times(gains.len()),
        entities,
        ..Sample::new(Output::Number, &labels, &new)
    };
    let champion = Sample {
        predictions: &old,
        ..candidate
    };
    criterion.paired(&candidate, &champion).unwrap()
}

fn rows_of(days: &[f64]) -> Vec<f64> {
    days.iter().flat_map(|gain| [*gain; ROWS_PER_DAY]).collect()
}

/// The expected bounds are the maxima of SciPy's t-bound over all smaller daily gains, from `scipy.optimize.minimize`.
#[test]
fn the_lower_bound_is_the_best_t_bound_of_any_smaller_gains() {
    for storm in [20.0, 80.0, 8_000.0] {
        let gains = rows_of(&[5.0, 1.0, 7.0, storm, 3.0, -1.0, 6.0]);
        for (looks, expected) in [(Looks::Once, 1.728), (Looks::Retest, 0.567)] {
            let criterion = Criterion {
                looks,
                ..gate("mae", 0.0)
            };
            let lower = compare(&criterion, &gains, &[]).lower;
            assert!((lower - expected).abs() < 0.03, "{storm}: {lower}");
        }
    }
}

/// The comparisons of a random sample, and of the same one with ever larger gains on `rows` rows of one day.
fn with_growing_gains(random: &mut Xoshiro256Plus, days: usize, rows: usize) -> [Comparison; 6] {
    let day_noise = [0.01, 0.1, 1.0][random.gen_range(0..3)];
    let daily: Vec<f64> = (0..days)
        .map(|_| random.gen_range(-day_noise..day_noise))
        .collect();
    let mut gains = rows_of(&daily);
    for gain in &mut gains {
        *gain += random.gen_range(-1.0..1.0);
    }
    let first = random.gen_range(0..days) * ROWS_PER_DAY;
    [0.0, 0.05, 0.2, 1.0, 10.0, 300.0].map(|raise| {
        for gain in &mut gains[first..first + rows] {
            *gain += random.gen_range(0.0..=raise);
        }
        compare(&gate("mae", 0.0), &gains, &[])
    })
}

#[test]
fn a_larger_gain_on_one_day_of_a_week_does_not_lower_the_bound() {
    let mut random = Xoshiro256Plus::seed_from_u64(1);
    for _ in 0..100 {
        for pair in with_growing_gains(&mut random, 7, ROWS_PER_DAY).windows(2) {
            assert!(pair[1].lower > pair[0].lower - 1e-3, "{pair:?}");
        }
    }
}

/// The test for clustering is a step here, so the search is only approximate. Without capping, the bound falls by hundreds of
/// standard errors.
#[test]
fn a_larger_gain_on_a_row_an_hour_or_one_of_few_days_hardly_lowers_the_bound() {
    let mut random = Xoshiro256Plus::seed_from_u64(1);
    for trial in 0..180 {
        let days = [2, 3, 7][trial % 3];
        let rows = [1, 4, ROWS_PER_DAY][trial / 3 % 3];
        let [first, later @ ..] = with_growing_gains(&mut random, days, rows);
        for comparison in later {
            let loss = (first.lower - comparison.lower) / first.standard_error;
            assert!(loss < 0.25, "{days} days, {rows} rows: {loss}");
        }
    }
}

#[test]
fn a_winner_on_each_of_a_few_days_passes_with_any_margin_below_its_gains() {
    for days in [&[1.0, 30.0][..], &[2.0, 1.0, 30.0]] {
        for margin in [-2.0, 0.0, 5.0] {
            let gains: Vec<f64> = rows_of(days).iter().map(|gain| gain + margin).collect();
            assert_eq!(compare(&gate("mae", margin), &gains, &[]).outcome, Outcome::Pass);
        }
    }
}

#[test]
fn one_large_loss_or_a_gain_on_one_day_only_does_not_pass() {
    for days in [
        [1.0, 1.0, 1.0, -5.0, 1.0, 1.0, 1.0],
        [-0.1, 0.1, 0.0, 50.0, -0.1, 0.1, 0.0],
    ] {
        let outcome = compare(&gate("mae", 0.0), &rows_of(&days), &[]).outcome;
        assert_eq!(outcome, Outcome::Insufficient);
    }
}

#[test]
fn repeated_entities_keep_the_error_rate() {
    let mut random = Xoshiro256Plus::seed_from_u64(1);
    let entities: Vec<u64> = (0..700).map(|row| 1 + row % 25).collect();
    let mut passed = 0;
    for _ in 0..400 {
        let by_entity: Vec<f64> = (0..25).map(|_| random.gen_range(-1.0..1.0)).collect();
        let outcome = compare(&gate("mae", 0.0), &by_entity.repeat(28), &entities).outcome;
        passed += u32::from(outcome == Outcome::Pass);
    }
    assert!((8..=32).contains(&passed), "{passed} of 400");
}

#[test]
fn a_better_ranking_passes_although_the_champion_collapses_on_one_day() {
    for days in [2, 3, 7] {
        let rows = days * ROWS_PER_DAY;
        let labels = [0.0, 1.0].repeat(rows / 2);
        let queries: Vec<u64> = (0..rows as u64).map(|row| row / 2).collect();
        let is_wrong = |row: usize| row < ROWS_PER_DAY || row % 20 < 2;
        let score = |row: usize| if is_wrong(row) { 1.0 - labels[row] } else { labels[row] };
        let old: Vec<f64> = (0..rows).map(score).collect();
        let candidate = Sample {
            times: &times(rows),
            queries: &queries,
            ..Sample::new(Output::Probability, &labels, &labels)
        };
        let champion = Sample {
            predictions: &old,
            ..candidate
        };
        for metric in ["auc", "ndcg"] {
            let comparison = gate(metric, 0.0).paired(&candidate, &champion).unwrap();
            assert_eq!(comparison.outcome, Outcome::Pass, "{metric}, {days} days");
        }
    }
}
