//! Invariants of distributed training: worker grouping, resumption and validation.

use std::collections::BTreeMap;

use covey_ml::boosting::shard::Shard;
use covey_ml::training::execute::PartitionCache;
use covey_ml::training::growing::{PartitionSpan, shard};
use covey_ml::{
    Algorithm, Column, Error, FeatureSpec, Frame, Model, Partial, Task, TrainedModel, Trainer, TrainingSpec,
    metrics, train,
};
use proptest::prelude::*;

/// A small reproducible generator, so that tests need no unseeded randomness.
struct Lcg(u64);

impl Lcg {
    fn next(&mut self) -> f64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 11) as f64 / (1_u64 << 53) as f64
    }
}

fn rows(count: usize, seed: u64) -> Frame {
    let mut rng = Lcg(seed);
    let mut x = vec![];
    let mut y = vec![];
    let mut place = vec![];
    let mut label = vec![];
    let mut weight = vec![];
    for row in 0..count {
        let value = rng.next() * 4.0 - 2.0;
        x.push(value);
        y.push(if rng.next() < 0.1 { f64::NAN } else { rng.next() * 100.0 });
        let city = ["ams", "ber", "cdg", "dub"][(rng.next() * 4.0) as usize];
        place.push((rng.next() > 0.05).then(|| city.to_owned()));
        // Both classes are present in every sample, and one row in twenty has no label yet.
        let probability = 0.5 + value / 5.0;
        let sampled = f64::from(u8::from(rng.next() < probability));
        label.push(if row < 2 {
            row as f64
        } else if row % 20 == 7 {
            f64::NAN
        } else {
            sampled
        });
        weight.push(0.5 + rng.next());
    }
    Frame::new(vec![
        Column::float("x", x),
        Column::float("y", y),
        Column::text("place", place),
        Column::float("label", label),
        Column::float("weight", weight),
    ])
    .unwrap()
}

fn partitions(frame: &Frame, count: usize) -> Vec<Frame> {
    let bound = |part: usize| frame.rows() * part / count;
    (0..count)
        .map(|part| frame.slice(bound(part)..bound(part + 1)).unwrap())
        .collect()
}

fn spec(algorithm: Algorithm) -> TrainingSpec {
    TrainingSpec {
        algorithm,
        features: vec![
            FeatureSpec::numeric("x"),
            FeatureSpec::numeric("y"),
            FeatureSpec::categorical("place"),
        ],
        label: Some("label".into()),
        weight: Some("weight".into()),
    }
}

fn algorithms() -> [Algorithm; 6] {
    let named = |name, parameters: &[(&str, f64)]| {
        let overrides = parameters
            .iter()
            .map(|(name, value)| ((*name).to_owned(), *value));
        Algorithm::from_name(name, &overrides.collect::<BTreeMap<_, _>>(), 3).unwrap()
    };
    [
        Algorithm::LogisticRegression {
            c: 0.5,
            iterations_max: 100,
        },
        Algorithm::LinearRegression { l2: 0.1 },
        named("decision_tree", &[("leaf_rows_min", 3.0)]),
        named("random_forest", &[("trees", 4.0)]),
        named(
            "gradient_boosting",
            &[("trees", 8.0), ("subsample", 0.8), ("num_leaves", 5.0)],
        ),
        named(
            "gradient_boosting_regression",
            &[
                ("trees", 9.0),
                ("early_stopping_rounds", 3.0),
                ("validation_fraction", 0.3),
            ],
        ),
    ]
}

/// Executes a task as `workers` workers would, each in its own order, then sorts the results by partition.
fn execute_task(task: &Task, partitions: &[Frame], workers: usize) -> Vec<Partial> {
    let task = task.clone().prepare().unwrap();
    let spans = PartitionSpan::from_sizes(partitions.iter().map(Frame::rows));
    let mut results: Vec<(usize, Partial)> = Vec::new();
    for worker in 0..workers {
        for part in (0..partitions.len())
            .rev()
            .filter(|part| part % workers == worker)
        {
            let partial = task.execute_in((&partitions[part], &spans[part]), &mut PartitionCache::default());
            let wire = postcard::to_allocvec(&partial.unwrap()).unwrap();
            results.push((part, postcard::from_bytes(&wire).unwrap()));
        }
    }
    results.sort_by_key(|(part, _)| *part);
    results.into_iter().map(|(_, partial)| partial).collect()
}

fn bytes(trained: &TrainedModel) -> (Vec<u8>, Vec<u8>) {
    (
        trained.artifact.to_bytes().unwrap(),
        serde_json::to_vec(&trained.profile).unwrap(),
    )
}

/// Grows a trainer's trees on `workers` workers. With `resume`, the coordinator and workers restart from a checkpoint every three
/// rounds.
fn grow(trainer: &mut Trainer, partitions: &[Frame], workers: usize, resume: bool) {
    let spec = trainer.spec().clone();
    let mut checkpointed = Vec::new();
    loop {
        let growing = trainer.tree_training().unwrap();
        let mut coordinator = growing.coordinator().unwrap();
        let mut shards: Vec<Shard> = (0..workers as u32)
            .map(|worker| {
                let assigned: Vec<u32> = (worker..partitions.len() as u32).step_by(workers).collect();
                shard(&spec, &growing.plan, partitions, &assigned).unwrap()
            })
            .collect();
        while let Some(command) = coordinator.next_command() {
            let results = shards.iter_mut().map(|shard| shard.execute(&command).unwrap());
            let sum = results.reduce(|mut sum, next| {
                sum.add(&next).unwrap();
                sum
            });
            coordinator.advance(sum.unwrap()).unwrap();
            if resume && coordinator.rounds().len() == checkpointed.len() + 3 {
                break;
            }
        }
        if coordinator.next_command().is_none() {
            trainer.finish_trees(&coordinator).unwrap();
            return;
        }
        checkpointed = coordinator.rounds().to_vec();
        let state = postcard::to_allocvec(&*trainer).unwrap();
        *trainer = postcard::from_bytes(&state).unwrap();
        assert!(
            trainer.tree_training().unwrap().rounds.is_empty(),
            "rounds are stored separately"
        );
        trainer.add_rounds(checkpointed.clone());
    }
}

fn train_with(spec: &TrainingSpec, partitions: &[Frame], workers: usize, resume: bool) -> (Vec<u8>, Vec<u8>) {
    let mut trainer = Trainer::new(spec.clone(), partitions.len()).unwrap();
    while let Some(task) = trainer.next_task() {
        if trainer.tree_training().is_some() {
            grow(&mut trainer, partitions, workers, resume);
            continue;
        }
        trainer.advance(execute_task(&task, partitions, workers)).unwrap();
        if resume {
            let state = postcard::to_allocvec(&trainer).unwrap();
            trainer = postcard::from_bytes(&state).unwrap();
            assert_eq!(postcard::to_allocvec(&trainer).unwrap(), state);
        }
    }
    bytes(trainer.trained().unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn any_grouping_of_workers_and_any_resumption_gives_the_same_bytes(
        count in 30_usize..400,
        parts in 1_usize..9,
        seed in any::<u64>(),
    ) {
        let partitions = partitions(&rows(count, seed), parts);
        for algorithm in algorithms() {
            let spec = spec(algorithm);
            let alone = train_with(&spec, &partitions, 1, false);
            prop_assert_eq!(&alone, &train_with(&spec, &partitions, 3, false));
            prop_assert_eq!(&alone, &train_with(&spec, &partitions, 2, true));
            prop_assert_eq!(&alone, &bytes(&train(&spec, &partitions).unwrap()));
        }
    }
}

#[test]
fn naive_bayes_repeats_and_resumes_to_the_same_bytes() {
    let frame = rows(300, 5);
    let spec = TrainingSpec {
        weight: None,
        ..spec(Algorithm::NaiveBayes {
            variance_smoothing: 1e-9,
        })
    };
    let gathered = std::slice::from_ref(&frame);
    let once = train_with(&spec, gathered, 1, false);
    assert_eq!(once, train_with(&spec, gathered, 1, true));
    assert_eq!(once, bytes(&train(&spec, &partitions(&frame, 4)).unwrap()));
}

#[test]
fn progress_reports_the_learning_curve() {
    let partitions = partitions(&rows(200, 1), 2);
    let [algorithm, ..] = algorithms();
    let mut trainer = Trainer::new(spec(algorithm), 2).unwrap();
    let mut reports = Vec::new();
    while let Some(task) = trainer.next_task() {
        reports.push(trainer.advance(execute_task(&task, &partitions, 1)).unwrap());
    }
    let objectives: Vec<f64> = reports.iter().filter_map(|progress| progress.objective).collect();
    assert!(
        objectives.len() > 3
            && objectives
                .windows(2)
                .all(|pair| pair[1] <= pair[0] * (1.0 + 1e-12))
    );
    let names: Vec<&str> = reports.iter().map(|progress| progress.task.as_str()).collect();
    assert_eq!(
        (names[0], names[names.len() - 2], names[names.len() - 1]),
        ("preprocess", "evaluate", "profile")
    );
    assert!(reports.iter().rev().skip(1).all(|progress| !progress.finished));
    assert!(reports[reports.len() - 1].finished);
}

#[test]
fn partials_with_the_wrong_task_or_count_are_rejected_without_effect() {
    let partitions = partitions(&rows(100, 2), 2);
    let [logistic, linear, ..] = algorithms();
    let mut trainer = Trainer::new(spec(logistic), 2).unwrap();
    let first = trainer.next_task().unwrap();
    trainer.advance(execute_task(&first, &partitions, 1)).unwrap();
    let before = trainer.clone();
    let stale = trainer.advance(execute_task(&first, &partitions, 1));
    assert_eq!(
        stale,
        Err(Error::UnexpectedPartial {
            expected: "gradient",
            actual: "preprocess"
        })
    );
    let next = trainer.next_task().unwrap();
    let short = trainer.advance(execute_task(&next, &partitions[..1], 1));
    assert!(matches!(
        short,
        Err(Error::Shape {
            what: "list of partials",
            ..
        })
    ));
    assert_eq!(trainer, before);
    let late = execute_task(&next, &partitions, 1);
    trainer.advance(late.clone()).unwrap();
    let error = trainer.advance(late).unwrap_err();
    assert_eq!(
        error.to_string(),
        "expected a partial result for round 1, got round 0"
    );
    let tree = Algorithm::DecisionTree {
        depth_max: 3,
        leaf_rows_min: 1,
    };
    assert!(matches!(
        Trainer::new(
            TrainingSpec {
                weight: None,
                ..spec(tree)
            },
            2
        ),
        Err(Error::Limit { limit: 1, .. })
    ));
    assert!(Trainer::new(spec(linear), 0).is_err());
}

#[test]
fn errors_name_the_invalid_label_weight_or_setting() {
    let bad_label = |value: f64| {
        Frame::new(vec![
            Column::float("x", vec![1.0, 2.0, 3.0]),
            Column::float("label", vec![0.0, value, 1.0]),
            Column::float("weight", vec![1.0, 1.0, -1.0]),
        ])
    };
    let [logistic, ..] = algorithms();
    let mut spec = TrainingSpec {
        features: vec![FeatureSpec::numeric("x")],
        ..spec(logistic)
    };
    let error = train(&spec, &[bad_label(2.0).unwrap()]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "column \"label\" row 1 holds 2: a label must be 0 or 1"
    );
    let error = train(&spec, &[bad_label(1.0).unwrap()]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "column \"weight\" row 2 holds -1: a weight must be 0 or above and finite"
    );
    spec.weight = None;
    let one_class = Frame::new(vec![
        Column::float("x", vec![1.0]),
        Column::float("label", vec![1.0]),
    ])
    .unwrap();
    assert_eq!(
        train(&spec, &[one_class]).unwrap_err().to_string(),
        "one class only: all 1 rows have the label 1, and logistic_regression needs both; \
         train on more rows or a longer time range"
    );
    spec.algorithm = Algorithm::LogisticRegression {
        c: 0.0,
        iterations_max: 5,
    };
    assert_eq!(
        train(&spec, &[]).unwrap_err().to_string(),
        "c is 0: must be above 0"
    );
    spec.algorithm = Algorithm::KMeans {
        clusters: 2,
        iterations_max: 5,
        seed: 1,
    };
    assert!(matches!(
        train(&spec, &[]),
        Err(Error::Setting { name: "label", .. })
    ));
}

#[test]
fn tree_models_rank_rare_labels_and_match_the_base_rate() {
    let mut rng = Lcg(11);
    let mut a = vec![];
    let mut b = vec![];
    let mut label = vec![];
    for _ in 0..20_000 {
        let x = rng.next();
        let y = rng.next();
        // The average positive rate is 2%.
        let probability = 0.08 * x * y;
        a.push(x);
        b.push(y);
        label.push(f64::from(u8::from(rng.next() < probability)));
    }
    let base_rate = label.iter().sum::<f64>() / 20_000.0;
    let columns = vec![
        Column::float("a", a),
        Column::float("b", b),
        Column::float("label", label),
    ];
    let frame = Frame::new(columns).unwrap();
    for algorithm in ["decision_tree", "random_forest", "gradient_boosting"] {
        let spec = TrainingSpec {
            algorithm: Algorithm::from_name(algorithm, &BTreeMap::new(), 5).unwrap(),
            features: vec![FeatureSpec::numeric("a"), FeatureSpec::numeric("b")],
            label: Some("label".into()),
            weight: None,
        };
        let artifact = train(&spec, &partitions(&frame, 3)).unwrap().artifact;
        let predictions = Model::new(artifact).unwrap().predict(&frame).unwrap();
        let auc = metrics::auc(frame.floats("label").unwrap(), &predictions).unwrap();
        assert!(auc > 0.75, "{algorithm} ranks the rows with an AUC of {auc}");
        let mean = predictions.iter().sum::<f64>() / 20_000.0;
        assert!(
            (mean / base_rate - 1.0).abs() < 0.1,
            "{algorithm} predicts a mean of {mean} for a base rate of {base_rate}"
        );
    }
}

#[test]
fn subtracted_histograms_equal_accumulated_ones() {
    // The large shard keeps histograms of its nodes, and the small ones have too few rows for that.
    let mut rng = Lcg(3);
    let [x, y] = [(); 2].map(|()| (0..16_000).map(|_| rng.next()).collect::<Vec<f64>>());
    let label = |(x, y): (&f64, &f64)| f64::from(rng.next() < 0.001 + f64::from(*x > 0.95) * y);
    let labels = x.iter().zip(&y).map(label).collect();
    let columns = [("x", x), ("y", y), ("label", labels)].map(|(name, values)| Column::float(name, values));
    let parts = partitions(&Frame::new(columns.to_vec()).unwrap(), 16);
    let parameters = BTreeMap::from([("n_estimators".to_owned(), 10.0)]);
    let spec = TrainingSpec {
        algorithm: Algorithm::from_name("gradient_boosting", &parameters, 0).unwrap(),
        features: vec![FeatureSpec::numeric("x"), FeatureSpec::numeric("y")],
        label: Some("label".to_owned()),
        weight: None,
    };
    let mut trainer = Trainer::new(spec.clone(), parts.len()).unwrap();
    while trainer.tree_training().is_none() {
        let task = trainer.next_task().unwrap();
        trainer
            .advance(parts.iter().map(|part| task.execute(part).unwrap()).collect())
            .unwrap();
    }
    let training = trainer.tree_training().unwrap();
    let load = |numbers: &[u32]| shard(&spec, &training.plan, &parts, numbers).unwrap();
    let numbers: Vec<u32> = (0..16).collect();
    let mut large = load(&numbers);
    let mut small = numbers.chunks(1).map(load).collect::<Vec<_>>();
    let mut coordinator = training.coordinator().unwrap();
    while let Some(command) = coordinator.next_command() {
        let mut expected = small[0].execute(&command).unwrap();
        for shard in &mut small[1..] {
            expected.add(&shard.execute(&command).unwrap()).unwrap();
        }
        assert_eq!(large.execute(&command).unwrap(), expected);
        coordinator.advance(expected).unwrap();
    }
    assert_eq!(coordinator.rounds().len(), 10);
}
