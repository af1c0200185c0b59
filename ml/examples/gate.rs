//! Measures how often a pipeline's gate promotes a candidate over all its looks, and prints the rates as JSON.
//!
//! The observed daily gains are normal, with a standard deviation of 8% of the champion's loss. A week is held out, and the labels of
//! one more day arrive at a time. Each rate is the worst of several splits of that deviation into row noise and an effect of the day.

use covey_ml::comparison::{Criterion, Outcome, retests};
use covey_ml::quality::{Metric, Sample};
use covey_ml::{Error, Output};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

const DAY_MICROS: i64 = 86_400_000_000;
const HOLDOUT_DAYS: usize = 7;
const ROWS_PER_DAY: usize = 48;
const DAILY_DEVIATION: f64 = 0.08;
/// The shares of the daily variance that come from row noise.
const NOISE_SHARES: [f64; 4] = [0.01, 0.25, 0.5, 1.0];
/// Added to both models' absolute errors, so that a row's gain never exceeds its error.
const ERROR_OFFSET: f64 = 10.0;
const TRIALS: u32 = 2_000;

fn main() -> Result<(), Error> {
    let mut power = 1.0_f64;
    let mut worse = 0.0_f64;
    let mut equal = 0.0_f64;
    for noise_share in NOISE_SHARES {
        power = power.min(promotion_rate(0.1, noise_share, 14)?);
        worse = worse.max(promotion_rate(-0.02, noise_share, 35)?);
        equal = equal.max(promotion_rate(0.0, noise_share, 35)?);
    }
    let rates = serde_json::json!({
        "gate_power": power,
        "gate_worse_promotion_rate": worse,
        "gate_equal_promotion_rate": equal,
        "gate_trials": TRIALS,
    });
    println!("{rates}");
    Ok(())
}

fn promotion_rate(mean_gain: f64, noise_share: f64, days: usize) -> Result<f64, Error> {
    let mut random = Xoshiro256Plus::seed_from_u64(0);
    let day_deviation = DAILY_DEVIATION * (1.0 - noise_share).sqrt();
    let row_deviation = DAILY_DEVIATION * (noise_share * ROWS_PER_DAY as f64).sqrt();
    let mut promoted = 0;
    for _ in 0..TRIALS {
        let mut gains = Vec::new();
        for _ in 0..days {
            let day_gain = mean_gain + day_deviation * normal(&mut random);
            gains.extend((0..ROWS_PER_DAY).map(|_| day_gain + row_deviation * normal(&mut random)));
        }
        promoted += u32::from(is_promoted(&gains)?);
    }
    Ok(f64::from(promoted) / f64::from(TRIALS))
}

fn is_promoted(gains: &[f64]) -> Result<bool, Error> {
    let mut rows = HOLDOUT_DAYS * ROWS_PER_DAY;
    for look in 1..=retests::LOOKS_MAX {
        let Some(known) = gains.get(..rows) else {
            break;
        };
        let outcome = compare(known, look)?;
        if outcome != Outcome::Insufficient {
            return Ok(outcome == Outcome::Pass);
        }
        let new_rows = retests::new_labels_min(rows as u64) as usize;
        rows += new_rows.next_multiple_of(ROWS_PER_DAY);
    }
    Ok(false)
}

fn compare(gains: &[f64], look: u32) -> Result<Outcome, Error> {
    let labels = vec![0.0; gains.len()];
    let champion_errors = vec![ERROR_OFFSET; gains.len()];
    let candidate_errors: Vec<f64> = gains.iter().map(|gain| ERROR_OFFSET - gain).collect();
    let spacing = DAY_MICROS / ROWS_PER_DAY as i64;
    let times: Vec<i64> = (0..gains.len() as i64).map(|row| row * spacing).collect();
    let candidate = Sample {
        times: &times,
        ..Sample::new(Output::Number, &labels, &candidate_errors)
    };
    let champion = Sample {
        predictions: &champion_errors,
        ..candidate
    };
    let criterion = Criterion {
        metric: Metric::Mae,
        tolerance: 0.0,
        looks: retests::test_for(look),
        days_min: 0,
    };
    Ok(criterion.paired(&candidate, &champion)?.outcome)
}

fn normal(random: &mut Xoshiro256Plus) -> f64 {
    let radius = (-2.0 * libm::log(random.gen_range(f64::EPSILON..1.0))).sqrt();
    radius * libm::cos(random.gen_range(0.0..std::f64::consts::TAU))
}
