//! The coverage of confidence intervals when rows share an entity or a day.

use covey_ml::Output;
use covey_ml::quality::{Metric, Sample};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

const TRIALS: usize = 200;
const ROWS: u64 = 1_200;
const CLUSTER_ROWS: u64 = 60;

/// Scores of 0.25 and 0.75 that are right with a probability of 0.5 to 1, depending on the cluster.
fn draw(random: &mut Xoshiro256Plus) -> (Vec<f64>, Vec<f64>) {
    let mut labels = Vec::new();
    let mut scores = Vec::new();
    for _ in 0..ROWS / CLUSTER_ROWS {
        let accuracy: f64 = random.gen_range(0.5..1.0);
        for _ in 0..CLUSTER_ROWS {
            let label = random.gen_bool(0.5);
            labels.push(f64::from(u8::from(label)));
            scores.push(if label == random.gen_bool(accuracy) { 0.75 } else { 0.25 });
        }
    }
    (labels, scores)
}

#[test]
fn intervals_cover_the_true_value_only_if_they_know_the_clusters() {
    let entities: Vec<u64> = (0..ROWS).map(|row| 1 + row / CLUSTER_ROWS).collect();
    let times: Vec<i64> = entities.iter().map(|day| *day as i64 * 86_400_000_000).collect();
    let mut random = Xoshiro256Plus::seed_from_u64(5);
    for (metric, truth) in [
        (Metric::Auc, 0.75),
        (Metric::Accuracy, 0.75),
        (Metric::Brier, 0.1875),
    ] {
        let mut covered = [0_usize; 3];
        for _ in 0..TRIALS {
            let (labels, scores) = draw(&mut random);
            let plain = Sample::new(Output::Probability, &labels, &scores);
            let samples = [
                plain,
                Sample {
                    entities: &entities,
                    ..plain
                },
                Sample {
                    times: &times,
                    ..plain
                },
            ];
            for (count, sample) in covered.iter_mut().zip(&samples) {
                let estimate = metric.estimate(sample).unwrap();
                *count += usize::from((estimate.lower..=estimate.upper).contains(&truth));
            }
        }
        let [plain, by_entity, by_day] = covered;
        assert!(
            plain < 140 && by_entity >= 180 && by_day >= 180,
            "{metric}: {covered:?} of {TRIALS}"
        );
    }
}

#[test]
fn a_window_of_two_days_is_clustered_by_its_hours() {
    let times: Vec<i64> = (0..480_i64).map(|row| row / 10 * 3_600_000_000).collect();
    let errors: Vec<f64> = (0..480_u32).map(|row| f64::from(1 + row / 240)).collect();
    let sample = Sample {
        times: &times,
        ..Sample::new(Output::Number, &[0.0; 480], &errors)
    };
    let estimate = Metric::Mae.estimate(&sample).unwrap();
    // The standard error of 24 ones and 24 twos.
    assert!((estimate.standard_error - 0.5 / 47.0_f64.sqrt()).abs() < 1e-9);
    assert!(estimate.lower > 1.3 && estimate.upper < 1.7, "{estimate:?}");
}
