//! Histogram-based tree training: determinism across workers, and model quality.

mod edges;
mod effects;
mod peers;
mod pools;
mod stored;

use covey_ml::boosting::coordinator::{Coordinator, Round};
use covey_ml::boosting::message::{WorkerCommand, WorkerResponse};
use covey_ml::boosting::objective::Objective;
use covey_ml::boosting::partition::Partition;
use covey_ml::boosting::plan::Plan;
use covey_ml::boosting::settings::{Growth, Monotone, Settings};
use covey_ml::boosting::shard::Shard;
use covey_ml::boosting::summary::Summary;
use covey_ml::boosting::{bins::ColumnBins, grow};
use covey_ml::forest::kernel::Kernel;
use covey_ml::{Column, ColumnValues, FeatureSpec, Frame, metrics};

/// Partitions of a synthetic dataset.
struct Data {
    features: Vec<FeatureSpec>,
    frames: Vec<Frame>,
    labels: Vec<Vec<f64>>,
    weights: Vec<Vec<f64>>,
    held_out: Vec<Vec<bool>>,
    queries: Vec<Vec<u32>>,
}

/// A pseudorandom number between 0 and 1.
fn uniform(seed: u64) -> f64 {
    let mut value = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for _ in 0..3 {
        value = (value ^ (value >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    }
    (value >> 11) as f64 / (1_u64 << 53) as f64
}

impl Data {
    /// Three numeric features, one with missing values, and a categorical one. `label` computes a row's label from these and
    /// noise.
    fn new(parts: usize, rows: usize, label: impl Fn([f64; 3], usize, f64) -> f64) -> Data {
        let mut data = Data {
            features: vec![
                FeatureSpec::numeric("a"),
                FeatureSpec::numeric("b"),
                FeatureSpec::numeric("c"),
                FeatureSpec::categorical("town"),
            ],
            frames: Vec::new(),
            labels: Vec::new(),
            weights: Vec::new(),
            held_out: Vec::new(),
            queries: vec![(0..rows as u32).map(|row| row / 9).collect(); parts],
        };
        for part in 0..parts {
            let draw = |row: usize, stream: u64| uniform(((part * rows + row) as u64) << 4 | stream);
            let numbers = |stream| (0..rows).map(|row| draw(row, stream)).collect::<Vec<f64>>();
            let a = numbers(0);
            let b = numbers(1);
            let mut c = numbers(2);
            let towns: Vec<usize> = (0..rows).map(|row| (draw(row, 3) * 12.0) as usize).collect();
            let labels = (0..rows).map(|row| label([a[row], b[row], c[row]], towns[row], draw(row, 4)));
            data.labels.push(labels.collect());
            for (row, value) in c.iter_mut().enumerate() {
                if draw(row, 5) < 0.2 {
                    *value = f64::NAN;
                }
            }
            data.weights
                .push((0..rows).map(|row| 0.5 + draw(row, 6)).collect());
            data.held_out
                .push((0..rows).map(|row| draw(row, 7) < 0.25).collect());
            let towns = towns.iter().map(|town| Some(format!("town {town}"))).collect();
            let columns = vec![
                Column::float("a", a),
                Column::float("b", b),
                Column::float("c", c),
                Column::text("town", towns),
            ];
            data.frames.push(Frame::new(columns).unwrap());
        }
        data
    }

    fn partition(&self, part: usize) -> Partition<'_> {
        Partition {
            queries: &self.queries[part],
            number: part as u32,
            frame: &self.frames[part],
            labels: &self.labels[part],
            weights: &self.weights[part],
            held_out: &self.held_out[part],
        }
    }

    fn partitions(&self) -> Vec<Partition<'_>> {
        (0..self.frames.len()).map(|part| self.partition(part)).collect()
    }

    fn plan(&self, settings: Settings) -> Plan {
        let summary = |frame| Summary::of(&self.features, frame).unwrap();
        let mut all = summary(&self.frames[self.frames.len() - 1]);
        for frame in self.frames.iter().rev().skip(1) {
            all.add(&summary(frame)).unwrap();
        }
        Plan {
            features: self.features.clone(),
            columns: all.bins(),
            settings,
        }
    }

    /// The columns that a forest reads.
    fn inputs(&self, part: usize, bins: &[ColumnBins]) -> Vec<Vec<f64>> {
        let input = |(column, bins): (&Column, &ColumnBins)| match (&column.values, bins) {
            (ColumnValues::Text(values), bins @ ColumnBins::Texts { .. }) => bins.codes(values).collect(),
            (ColumnValues::Float(values), _) => values.clone(),
            (ColumnValues::Text(_), ColumnBins::Numbers(_)) => {
                unreachable!("string columns have categorical bins")
            }
        };
        self.frames[part].columns().iter().zip(bins).map(input).collect()
    }
}

fn nonlinear_label([a, b, c]: [f64; 3], town: usize, noise: f64) -> f64 {
    let score = 6.0 * (a - 0.5) * (b - 0.5) + c + if town.is_multiple_of(3) { 1.0 } else { -1.0 };
    f64::from(u8::from(noise < 1.0 / (1.0 + libm::exp(-2.0 * score))))
}

/// Trains on `workers` workers, summing their responses in rotating order. The split lookahead equals the number of workers.
fn train_distributed(data: &Data, settings: &Settings, workers: usize) -> Coordinator {
    let plan = data.plan(settings.clone());
    let mut shards: Vec<Shard> = (0..workers)
        .map(|worker| {
            let parts: Vec<_> = data
                .partitions()
                .into_iter()
                .skip(worker)
                .step_by(workers)
                .collect();
            Shard::new(plan.clone(), &parts).unwrap()
        })
        .collect();
    let mut coordinator = Coordinator::new(plan, Vec::new()).unwrap();
    coordinator.set_lookahead(workers);
    while let Some(command) = coordinator.next_command() {
        shards.rotate_left(1);
        let response = execute_on_shards(&mut shards, &command);
        coordinator.advance(response).unwrap();
    }
    coordinator
}

fn execute_on_shards(shards: &mut [Shard], command: &WorkerCommand) -> WorkerResponse {
    let mut responses = shards.iter_mut().map(|shard| shard.execute(command).unwrap());
    let mut sum = responses.next().unwrap();
    responses.for_each(|response| sum.add(&response).unwrap());
    sum
}

fn all_settings() -> Vec<Settings> {
    let base = |objective| Settings {
        rounds: 6,
        leaves_max: 12,
        ..Settings::new(objective)
    };
    vec![
        base(Objective::Logistic),
        Settings {
            growth: Growth::DepthWise,
            row_share: 0.6,
            column_share: 0.7,
            node_column_share: 0.7,
            l1: 0.1,
            l2: 1.0,
            class_weights: vec![1.0, 2.5],
            patience: 2,
            ..base(Objective::Logistic)
        },
        base(Objective::Softmax { classes: 2 }),
        base(Objective::Squared),
        base(Objective::Absolute),
        base(Objective::Tweedie { power: 1.5 }),
        Settings {
            leaf_curvature_min: 1e-3,
            ..base(Objective::Ranked)
        },
        Settings {
            rounds: 6,
            ..Settings::random_forest(Objective::Logistic, 4)
        },
        Settings::decision_tree(Objective::Squared),
    ]
}

#[test]
fn trees_do_not_depend_on_worker_count_or_split_lookahead() {
    let data = Data::new(5, 900, nonlinear_label);
    for settings in all_settings() {
        let single = train_distributed(&data, &settings, 1);
        assert!(single.rounds()[0].trees[0].nodes.len() > 1);
        for workers in [2, 3, 5] {
            let distributed = train_distributed(&data, &settings, workers);
            assert_eq!(
                single.rounds(),
                distributed.rounds(),
                "{workers} workers, {settings:?}"
            );
            assert_eq!(single.forest(), distributed.forest());
        }
    }
}

#[test]
fn replacing_workers_and_coordinators_does_not_change_the_trees() {
    let data = Data::new(3, 600, nonlinear_label);
    for settings in all_settings() {
        let expected = train_distributed(&data, &settings, 1);
        let plan = data.plan(settings.clone());
        let fresh = |part| Shard::new(plan.clone(), &[data.partition(part)]).unwrap();
        let mut shards: Vec<Shard> = (0..3).map(fresh).collect();
        let mut coordinator = Coordinator::new(plan.clone(), Vec::new()).unwrap();
        // Coordinator failures become rarer, so that even the longest round can finish.
        let mut steps = 0;
        let mut coordinator_lost = 40;
        while let Some(command) = coordinator.next_command() {
            steps += 1;
            if steps % 7 == 0 {
                let lost = steps % 3;
                shards[lost] = fresh(lost);
                for command in coordinator.replay_commands() {
                    shards[lost].execute(&command).unwrap();
                }
            }
            if steps == coordinator_lost {
                coordinator_lost *= 2;
                let rounds: Vec<Round> = coordinator.rounds().to_vec();
                coordinator = Coordinator::new(plan.clone(), rounds).unwrap();
                continue;
            }
            coordinator
                .advance(execute_on_shards(&mut shards, &command))
                .unwrap();
        }
        assert_eq!(expected.rounds(), coordinator.rounds(), "{settings:?}");
        assert_eq!(expected.forest(), coordinator.forest());
    }
}

#[test]
fn forest_predictions_match_training_scores() {
    let data = Data::new(2, 2_000, nonlinear_label);
    let settings = Settings::new(Objective::Logistic);
    let plan = data.plan(settings.clone());
    let coordinator = grow(&data.features, settings, &data.partitions()).unwrap();
    let forest = coordinator.forest();
    forest.check().unwrap();
    let kernel = Kernel::new(forest.clone());
    let mut loss = 0.0;
    let mut weight = 0.0;
    let mut labels = Vec::new();
    let mut all = Vec::new();
    for part in 0..2 {
        let inputs = data.inputs(part, &plan.columns);
        let views: Vec<&[f64]> = inputs.iter().map(Vec::as_slice).collect();
        let mut predictions = vec![0.0; 2_000];
        kernel.predict(&views, &mut predictions);
        for (row, prediction) in predictions.iter().enumerate() {
            let values: Vec<f64> = inputs.iter().map(|column| column[row]).collect();
            assert_eq!(forest.predict(&values)[0].to_bits(), prediction.to_bits());
            if data.held_out[part][row] {
                let label = data.labels[part][row];
                let probability = if label == 1.0 { *prediction } else { 1.0 - prediction };
                loss -= data.weights[part][row] * libm::log(probability);
                weight += data.weights[part][row];
                labels.push(label);
                all.push(*prediction);
            }
        }
    }
    let reported = coordinator.rounds().last().unwrap().loss.unwrap();
    assert!(
        (reported - loss / weight).abs() < 1e-9,
        "{reported} {}",
        loss / weight
    );
    let auc = metrics::auc(&labels, &all).unwrap();
    assert!(auc > 0.78, "held-out AUC is {auc}");
}

#[test]
fn early_stopping_retains_the_best_rounds() {
    let data = Data::new(2, 500, |_, _, noise| f64::from(u8::from(noise < 0.5)));
    let settings = Settings {
        patience: 5,
        ..Settings::new(Objective::Logistic)
    };
    let coordinator = grow(&data.features, settings, &data.partitions()).unwrap();
    let losses: Vec<f64> = coordinator
        .rounds()
        .iter()
        .map(|round| round.loss.unwrap())
        .collect();
    let best = losses.iter().copied().fold(f64::INFINITY, f64::min);
    let tree_count = coordinator.forest().trees.len();
    assert_eq!(losses[tree_count - 1], best);
    assert_eq!(losses.len(), tree_count + 5, "{losses:?}");
}

#[test]
fn predictions_respect_monotonic_constraints() {
    // Noise dominates for small values of `a`, and the label decreases in `b`.
    let data = Data::new(1, 3_000, |[a, b, _], _, noise| a * a - b + 0.8 * (noise - 0.5));
    let settings = Settings {
        monotone: vec![
            Monotone::Rising,
            Monotone::Falling,
            Monotone::Free,
            Monotone::Free,
        ],
        leaf_rows_min: 5,
        ..Settings::new(Objective::Squared)
    };
    let evaluate = |settings: Settings| {
        let forest = grow(&data.features, settings, &data.partitions())
            .unwrap()
            .forest();
        let mut violations = 0;
        for other in [0.1, 0.3, 0.5, 0.7, 0.9] {
            let at = |a: f64, b: f64| forest.predict(&[a, b, other, 3.0])[0];
            for step in 0..100 {
                let low = f64::from(step) / 100.0;
                let high = f64::from(step + 1) / 100.0;
                violations +=
                    u32::from(at(low, other) > at(high, other)) + u32::from(at(other, low) < at(other, high));
            }
        }
        (violations, forest.predict(&[0.95, 0.05, 0.5, 3.0])[0])
    };
    let (violations, high) = evaluate(settings.clone());
    assert_eq!(violations, 0);
    assert!((high - 0.85).abs() < 0.15, "{high}");
    let unconstrained = Settings {
        monotone: Vec::new(),
        ..settings
    };
    assert!(
        evaluate(unconstrained).0 > 10,
        "the unconstrained model is not monotonic"
    );
}
