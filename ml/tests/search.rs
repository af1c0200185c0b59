//! Hyperparameter search validates on later rows and is reproducible.

use std::collections::BTreeMap;

use covey_ml::search::Search;
use covey_ml::search::plan::{Method, Plan};
use covey_ml::search::space::default_ranges;
use covey_ml::training::fold::Split;
use covey_ml::training::run_trial;
use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Result, TrainingSpec};

const ROWS: usize = 4_000;
const FOLDS: u32 = 2;

/// Noisy data with few informative columns.
fn parts() -> Vec<Frame> {
    let spread = |row: usize, factor: f64| ((row + 1) as f64 * factor).fract();
    let factors = [
        0.618_033_988,
        0.754_877_666,
        0.569_840_291,
        0.819_172_513,
        0.671_043_606,
        0.549_700_477,
    ];
    let column =
        |name: &str, value: &dyn Fn(usize) -> f64| Column::float(name, (0..ROWS).map(value).collect());
    let names = ["a", "b", "c", "d", "e"].into_iter().zip(factors);
    let mut columns: Vec<Column> = names
        .map(|(name, factor)| column(name, &|row| spread(row, factor)))
        .collect();
    let score =
        |row: usize| spread(row, factors[0]) + spread(row, factors[1]) * 0.5 + spread(row, factors[5]);
    columns.push(column("label", &|row| f64::from(u8::from(score(row) > 1.25))));
    columns.push(column("time", &|row| row as f64));
    let all = Frame::new(columns).unwrap();
    vec![all.slice(0..1_500).unwrap(), all.slice(1_500..ROWS).unwrap()]
}

fn build_algorithm(parameters: &BTreeMap<String, f64>) -> Result<Algorithm> {
    let mut all = BTreeMap::from([("n_estimators".to_owned(), 30.0)]);
    all.extend(parameters.clone());
    Algorithm::from_name("gradient_boosting", &all, 3)
}

fn search(method: Method, parts: &[Frame]) -> Search {
    let ranges = default_ranges("gradient_boosting").map(|(name, range)| (name.to_owned(), range));
    let plan = Plan {
        method,
        trials: 9,
        folds: Split::by_time("time", (0..ROWS).map(|row| row as f64).collect(), FOLDS).unwrap(),
        seed: 7,
        metric: Some("log_loss".to_owned()),
        ranges: ranges.collect(),
    };
    plan.check(build_algorithm).unwrap();
    let mut search = Search::new(plan);
    while let Some(attempt) = search.next() {
        let parameters = &search.trials[attempt.trial as usize].parameters;
        let spec = TrainingSpec {
            algorithm: build_algorithm(parameters)
                .unwrap()
                .for_fold(search.fold(&attempt)),
            features: ["a", "b", "c", "d", "e"].map(FeatureSpec::numeric).to_vec(),
            label: Some("label".to_owned()),
            weight: None,
        };
        search.record(run_trial(&spec, parts).unwrap());
    }
    search
}

#[test]
fn best_trial_is_reproducible_and_beats_the_others() {
    let parts = parts();
    for method in [Method::Random, Method::Halving] {
        let result = search(method, &parts);
        assert_eq!(
            result,
            search(method, &parts),
            "the same seed gives the same result"
        );
        let best = result.best().unwrap();
        let last = best.rungs.last().unwrap();
        let rows = |fold: usize| last[fold].metrics["rows"];
        assert!(
            (rows(0) - 1_333.0).abs() < 2.0 && (rows(1) - 1_333.0).abs() < 2.0,
            "validation uses the later rows"
        );
        assert!(
            last.iter().all(|outcome| outcome.curve.len() == 30),
            "a loss for each round"
        );
        let loss = |rung: &[covey_ml::search::Outcome]| {
            rung.iter()
                .map(|outcome| outcome.metrics["log_loss"])
                .sum::<f64>()
        };
        let finalists = result
            .trials
            .iter()
            .filter_map(|trial| trial.rungs.get(best.rungs.len() - 1));
        assert!(finalists.clone().all(|rung| loss(rung) >= loss(last)));
        let first = result.trials.iter().map(|trial| loss(&trial.rungs[0]));
        let worst = first.fold(0.0, f64::max);
        assert!(
            worst > loss(last) * 1.02,
            "settings make a difference: {worst} {}",
            loss(last)
        );
    }
}

#[test]
fn out_of_bounds_range_is_rejected_before_training() {
    let range = covey_ml::search::space::Range::parse("0.5..1.5", false).unwrap();
    let plan = Plan {
        method: Method::Random,
        trials: 5,
        folds: Split::by_group("time", 2).unwrap(),
        seed: 0,
        metric: None,
        ranges: BTreeMap::from([("subsample".to_owned(), range)]),
    };
    let error = plan.check(build_algorithm).unwrap_err().to_string();
    assert_eq!(error, "subsample is 1.5: must be above 0 and at most 1");
}
