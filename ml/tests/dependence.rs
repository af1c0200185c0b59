//! Clustered variances against statsmodels, and the error rates of comparisons on repeated entities and unequal days.

use covey_ml::Output;
use covey_ml::comparison::{Comparison, Criterion, Looks, Outcome};
use covey_ml::dependence::{Coverage, Dependence, NO_ENTITY};
use covey_ml::quality::Sample;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

const HOUR: i64 = 3_600_000_000;
const DAY: i64 = 24 * HOUR;
const ROWS: usize = 600;

/// Two rows for each of 30 entities on each of 10 days: the influence values of a mean, the entities and the days.
fn panel() -> (Vec<f64>, Vec<u64>, Vec<i64>) {
    let value = |row: usize| (row * row % 17 + row % 30 % 7 * 2 + row / 60 % 4 * 3) as f64;
    let mean = (0..ROWS).map(value).sum::<f64>() / ROWS as f64;
    (
        (0..ROWS).map(|row| (value(row) - mean) / ROWS as f64).collect(),
        (0..ROWS as u64).map(|row| 1 + row % 30).collect(),
        (0..ROWS as i64).map(|row| row / 60 * DAY).collect(),
    )
}

fn criterion(metric: &str, tolerance: f64, days_min: u32) -> Criterion {
    Criterion {
        metric: metric.parse().unwrap(),
        tolerance,
        looks: Looks::Repeated,
        days_min,
    }
}

/// Compares MAEs on 100 rows a day. Each day has the baseline's error, and the candidate's additional one.
fn compare_days(criterion: &Criterion, days: &[(f64, f64)]) -> Comparison {
    let rows = 100 * days.len();
    let times: Vec<i64> = (0..rows as i64).map(|row| row / 100 * DAY).collect();
    let old: Vec<f64> = (0..rows).map(|row| days[row / 100].0).collect();
    let new: Vec<f64> = (0..rows)
        .map(|row| old[row] + days[row / 100].1 + [-0.5, 0.5][row % 2])
        .collect();
    let labels = vec![0.0; rows];
    let candidate = Sample {
        times: &times,
        ..Sample::new(Output::Number, &labels, &new)
    };
    criterion
        .paired(
            &candidate,
            &Sample {
                predictions: &old,
                ..candidate
            },
        )
        .unwrap()
}

#[test]
fn variances_equal_those_of_statsmodels() {
    // `cov_cluster` of a regression on a constant. The rows and the cells have `use_correction=False`.
    let by_row: f64 = 0.097_029_167;
    let by_entity: f64 = 0.558_413_793;
    let by_day: f64 = 1.132_598_765;
    let by_cell: f64 = 0.133_669_444;
    let (terms, entities, days) = panel();
    let check = |entities: &[u64], times: &[i64], expected: f64| {
        let spread = Dependence::new(ROWS, entities, times).unwrap().spread(&terms);
        assert!(
            (spread.variance - expected).abs() < 1e-8,
            "{spread:?}, not {expected}"
        );
    };
    check(&[], &[], by_row);
    check(&[NO_ENTITY; ROWS], &[], by_row);
    check(&entities, &[], by_entity);
    check(&[], &days, by_day);
    check(&entities, &days, by_entity + by_day - by_cell);
    let hours: Vec<i64> = days.iter().map(|time| time / 24).collect();
    check(&[], &hours, by_day);
    let seconds_around_midnight: Vec<i64> = days.iter().map(|time| (time - 2 * DAY) / 86_400).collect();
    check(&[], &seconds_around_midnight, by_row);
    let with_unique_key: Vec<u64> = (0..ROWS)
        .flat_map(|row| [row as u64 + 1, entities[row]])
        .collect();
    check(&with_unique_key, &[], by_entity);
}

#[test]
fn coverage_counts_dates_and_entities_and_shapes_are_checked() {
    let dependence = Dependence::new(4, &[7, 7, NO_ENTITY, NO_ENTITY], &[-1, 0, DAY - 1, i64::MAX]).unwrap();
    assert_eq!(
        dependence.coverage(),
        Coverage {
            days: Some(3),
            entities: Some(3)
        }
    );
    assert_eq!(
        Dependence::new(0, &[], &[]).unwrap().coverage(),
        Coverage::default()
    );
    assert!(Dependence::new(2, &[1, 2, 3], &[]).is_err() && Dependence::new(2, &[], &[1]).is_err());
}

#[test]
fn a_few_entities_are_segments_only_if_they_keep_returning() {
    let times: Vec<i64> = (0..ROWS as i64).collect();
    let effects = |entity: fn(u64) -> u64| {
        let entities: Vec<u64> = (0..ROWS as u64).map(entity).collect();
        let terms: Vec<f64> = entities.iter().map(|entity| *entity as f64 - 2.0).collect();
        let dependence = Dependence::new(ROWS, &entities, &times).unwrap();
        (
            dependence.spread(&terms).design_effect().round(),
            dependence.repetition(&terms).round(),
        )
    };
    assert_eq!(effects(|row| 1 + row % 3), (1.0, 1.0));
    // 200 equal rows each, times Bessel's correction for three.
    assert_eq!(effects(|row| 1 + row / 200), (300.0, 300.0));
}

#[test]
fn repeated_customers_do_not_pass_a_model_that_fails_on_a_few_of_them() {
    let accuracy = criterion("accuracy", 0.02, 0);
    let mut random = Xoshiro256Plus::seed_from_u64(1);
    let (labels, customers): (Vec<f64>, Vec<u64>) = (0..1_500_u64).map(|row| (1.0, 1 + row / 30)).unzip();
    let mut by_row = 0;
    let mut by_customer = 0;
    for _ in 0..200 {
        let draws: Vec<f64> = (0..50).map(|_| random.gen_range(0.0..1.0)).collect();
        let [new, old] = [0.76, 0.8].map(|share: f64| -> Vec<f64> {
            (0..1_500_usize)
                .map(|row| f64::from(u8::from(draws[row / 30] < share)))
                .collect()
        });
        let passes = |entities: &[u64]| {
            let candidate = Sample {
                entities,
                ..Sample::new(Output::Probability, &labels, &new)
            };
            let comparison = accuracy
                .paired(
                    &candidate,
                    &Sample {
                        predictions: &old,
                        ..candidate
                    },
                )
                .unwrap();
            u32::from(comparison.outcome == Outcome::Pass)
        };
        by_row += passes(&[]);
        by_customer += passes(&customers);
    }
    // No customer shows the failure in 0.96^50, or 13%, of the trials.
    assert!(by_row > 10 && by_customer <= 2, "{by_row} and {by_customer}");
}

#[test]
fn a_perfect_ranking_of_four_customers_proves_nothing() {
    let customers: Vec<u64> = (0..800).map(|row| 1 + row / 200).collect();
    let labels: Vec<f64> = customers.iter().map(|customer| (customer % 2) as f64).collect();
    let outcome = |entities: &[u64]| {
        let sample = Sample {
            entities,
            ..Sample::new(Output::Probability, &labels, &labels)
        };
        criterion("auc", 0.02, 0)
            .paired(&sample, &sample)
            .unwrap()
            .outcome
    };
    assert_eq!(
        (outcome(&[]), outcome(&customers)),
        (Outcome::Pass, Outcome::Insufficient)
    );
}

#[test]
fn one_request_for_three_stores_is_decided_unless_their_labels_only_repeat() {
    let stores: Vec<u64> = (0..600).map(|row| 1 + row % 3).collect();
    let outcome = |variety: usize| {
        let labels: Vec<f64> = (0..ROWS)
            .map(|row| (row % 3 * 100 + row % variety) as f64)
            .collect();
        let sample = Sample {
            entities: &stores,
            times: &[0; ROWS],
            ..Sample::new(Output::Number, &labels, &[0.0; ROWS])
        };
        criterion("mae", 1.0, 0).paired(&sample, &sample).unwrap().outcome
    };
    assert_eq!((outcome(7), outcome(1)), (Outcome::Pass, Outcome::Insufficient));
}

#[test]
fn unequal_days_keep_the_error_rate_of_one_look() {
    let gate = Criterion {
        looks: Looks::Once,
        ..criterion("mae", 0.0, 7)
    };
    let mut passed = 0;
    let mut random = Xoshiro256Plus::seed_from_u64(1);
    for _ in 0..1_000 {
        let days: Vec<(f64, f64)> = (0..7).map(|_| (2.0, random.gen_range(-0.5..0.5))).collect();
        passed += u32::from(compare_days(&gate, &days).outcome == Outcome::Pass);
    }
    assert!((25..=80).contains(&passed), "{passed} of 1,000");
}

#[test]
fn before_days_min_nothing_passes_and_only_a_gross_loss_fails() {
    let mae = criterion("mae", 0.1, 7);
    for (loss, early, late) in [
        (-0.3, Outcome::Insufficient, Outcome::Pass),
        (0.3, Outcome::Insufficient, Outcome::Fail),
        (1.0, Outcome::Fail, Outcome::Fail),
    ] {
        assert_eq!(compare_days(&mae, &[(2.0, loss); 6]).outcome, early, "{loss}");
        assert_eq!(compare_days(&mae, &[(2.0, loss); 7]).outcome, late, "{loss}");
    }
    let reason = mae.describe(&compare_days(&mae, &[(2.0, -0.3); 6]));
    assert!(
        reason.contains("needs about 1 more day for") && reason.contains("600 labels from 6 days"),
        "{reason}"
    );
}

#[test]
fn if_days_differ_an_equal_model_waits_for_a_second_week_and_a_better_one_does_not() {
    let after = |days: usize, loss: f64| {
        compare_days(
            &criterion("mae", 0.1, 7),
            &[(2.0, loss), (3.0, loss)].repeat(days / 2),
        )
    };
    let early = after(8, 0.0);
    assert_eq!(
        (early.outcome, early.days_needed),
        (Outcome::Insufficient, Some(7))
    );
    assert_eq!(
        (after(16, 0.0).outcome, after(8, -0.2).outcome),
        (Outcome::Pass, Outcome::Pass)
    );
}

#[test]
fn queries_are_clustered_by_the_entities_that_their_rows_share() {
    // Each of 30 users has 10 queries of the same two items.
    let queries: Vec<u64> = (0..600).map(|row| row / 2).collect();
    let entities: Vec<u64> = (0..600_u64).flat_map(|row| [1 + row % 2, 1 + row / 20]).collect();
    let labels = [0.0, 1.0].repeat(300);
    let scores: Vec<f64> = (0..600_u32).map(|row| f64::from((row + row / 20) % 2)).collect();
    let candidate = Sample {
        queries: &queries,
        entities: &entities,
        ..Sample::new(Output::Number, &labels, &scores)
    };
    let perfect = Sample {
        predictions: &labels,
        ..candidate
    };
    let comparison = criterion("ndcg_at_1", 0.1, 0)
        .paired(&candidate, &perfect)
        .unwrap();
    assert_eq!(comparison.coverage.entities, Some(30));
    // The standard error of 15 zeros and 15 ones.
    assert!((comparison.standard_error - 0.5 / 29.0_f64.sqrt()).abs() < 1e-12);
}

#[test]
fn a_few_returning_entities_with_fixed_labels_are_one_observation_each() {
    let entities: Vec<u64> = (0..600).map(|row| 1 + row % 15).collect();
    let times: Vec<i64> = (0..600).collect();
    let labels: Vec<f64> = entities.iter().map(|entity| *entity as f64).collect();
    let candidate = Sample {
        entities: &entities,
        times: &times,
        ..Sample::new(Output::Number, &labels, &labels)
    };
    let baseline = Sample {
        predictions: &[0.0; ROWS],
        ..candidate
    };
    let comparison = criterion("mae", 0.1, 0).paired(&candidate, &baseline).unwrap();
    // The numbers from 1 to 15 have a variance of 20.
    assert!((comparison.standard_error - (20.0_f64 / 15.0).sqrt()).abs() < 1e-9);
}

#[test]
fn calm_weeks_do_not_pass_a_model_that_loses_on_a_quarter_of_the_days() {
    let mae = criterion("mae", 0.06, 7);
    let mut random = Xoshiro256Plus::seed_from_u64(1);
    let mut passed = 0_u32;
    for _ in 0..100 {
        let days: Vec<(f64, f64)> = (0..21)
            .map(|_| (2.0, if random.gen_bool(0.25) { 0.48 } else { 0.0 }))
            .collect();
        passed += u32::from(
            [7_usize, 14, 21]
                .iter()
                .any(|end| compare_days(&mae, &days[..*end]).outcome == Outcome::Pass),
        );
    }
    // The first week has no loss in 0.75^7, or 13%, of the trials.
    assert!(passed <= 2, "{passed} of 100");
    let after = |days: usize| compare_days(&mae, &vec![(2.0, 0.0); days]).outcome;
    assert_eq!((after(19), after(20)), (Outcome::Insufficient, Outcome::Pass));
}

#[test]
fn lasting_differences_between_fifty_returning_stores_are_not_noise_but_changing_ones_are() {
    let stores: Vec<u64> = (0..10_000).map(|row| 1 + row % 50).collect();
    let times: Vec<i64> = (0..10_000).collect();
    let labels: Vec<f64> = (0..10_000_u32).map(|row| f64::from(row % 7)).collect();
    let compare = |late_loss: f64| {
        let loss = |row: usize| [-1.0_f64, 1.0][row % 2] * if row < 5_000 { 1.0 } else { late_loss };
        let old: Vec<f64> = labels.iter().map(|label| label + 2.0).collect();
        let new: Vec<f64> = old.iter().enumerate().map(|(row, old)| old + loss(row)).collect();
        let candidate = Sample {
            entities: &stores,
            times: &times,
            ..Sample::new(Output::Number, &labels, &new)
        };
        let baseline = Sample {
            predictions: &old,
            ..candidate
        };
        criterion("mae", 0.1, 0).paired(&candidate, &baseline).unwrap()
    };
    let lasting = compare(1.0);
    let changing = compare(0.0);
    assert_eq!(
        (lasting.outcome, changing.outcome),
        (Outcome::Pass, Outcome::Insufficient)
    );
    // The standard errors of 10,000 values of ±1, and of 50 values of ±0.5.
    assert!((lasting.standard_error - 0.01).abs() < 1e-9);
    assert!((changing.standard_error - 0.5 / 7.0).abs() < 1e-9);
}
