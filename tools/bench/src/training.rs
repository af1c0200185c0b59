//! Compares the tree trainer with LightGBM and XGBoost: cost and quality of 100 trees with 63 leaves, on a year of flights and on
//! synthetic data sets that each pose one difficulty. Decision trees and random forests (on imbalanced labels) and k-means (on
//! one data set) are compared with scikit-learn.
//!
//! Each training run is a separate process that loads the rows, trains and reports its cost. This times only the learner; [`job`]
//! times a whole training job. All libraries get the same rows and parameters.

mod flights;
pub(super) mod job;
mod native;
mod rows;
mod synthetic;
mod trainer;

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use comfy_table::Table;
use covey_ml::metrics;

use synthetic::{DatasetGenerator, ROWS};
use trainer::{Cost, Request, Trainers};

/// The benchmark name that runs this binary as a trainer subprocess.
pub(super) const PROCESS: &str = "trainer";

const COVEY: &str = "covey";
const LIGHTGBM: &str = "lightgbm";
const XGBOOST: &str = "xgboost";
const TRAINERS: [&str; 3] = [COVEY, LIGHTGBM, XGBOOST];
const BOOSTING: &str = "gradient_boosting";
const FOREST: &str = "random_forest";
const CLUSTERING: &str = "k_means";
/// The number of random samples on which decision trees and forests are compared.
const TREE_DRAWS: u64 = 6;
const FOREST_DRAWS: u64 = 2;
/// Training rows per sample. scikit-learn needs most of a minute for a forest on all rows.
const SAMPLE_ROWS: usize = 100_000;
const THREADS: [usize; 2] = [1, 2];
/// The last data set is also scaled by this factor, to check that the cost per row stays constant.
const SCALE_FACTOR: usize = 10;

/// Named data sets, each with training and test rows. The flights data set has no generator.
static DATASETS: [(&str, Option<DatasetGenerator>); 6] = [
    ("flights", None),
    ("rare_3_percent", Some(synthetic::RARE)),
    ("rare_3_per_thousand", Some(synthetic::RAREST)),
    ("many_categories", Some(synthetic::CATEGORIES)),
    ("heavy_tails", Some(synthetic::TAILS)),
    ("missing_values", Some(synthetic::MISSING)),
];

/// The result of one training run.
struct TrainingResult {
    set: &'static str,
    trainer: &'static str,
    threads: usize,
    cost: Cost,
    auc: f64,
    log_loss: f64,
}

/// Runs the training request from stdin in this process.
pub(super) fn serve() -> Result<()> {
    trainer::serve(native::measure)
}

/// Runs the benchmark and returns the results by name. Without the other libraries there are no ratios.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    tokio::task::spawn_blocking(compare)
        .await
        .context("the measurement panicked")?
}

fn compare() -> Result<Vec<(String, f64)>> {
    let directory = tempfile::tempdir()?;
    let trainers = Trainers::find(directory.path());
    let mut runs = Vec::new();
    let mut others = Vec::new();
    for (set, recipe) in &DATASETS {
        let labels = match recipe {
            None => trainers.write_dataset(flights::rows(directory.path())?)?,
            Some(recipe) => trainers.write_dataset(recipe.rows(ROWS))?,
        };
        for threads in THREADS {
            // XGBoost is the slowest and has no performance target, so on synthetic data it runs only with two threads.
            let is_enabled = |trainer: &&str| *trainer != XGBOOST || recipe.is_none() || threads > 1;
            for trainer in TRAINERS
                .into_iter()
                .filter(is_enabled)
                .filter(|trainer| trainers.has(trainer))
            {
                let run =
                    TrainingResult::measure(&trainers, set, trainer, threads, &labels, recipe.as_ref())?;
                println!(
                    "{set}, {trainer}, {threads} threads: {:.2} s",
                    run.cost.cpu_seconds
                );
                runs.push(run);
            }
        }
        if *set == "rare_3_percent" {
            others.extend(compare_k_means(&trainers)?);
        }
        if let Some(recipe) = recipe.as_ref()
            && set.starts_with("rare")
        {
            others.extend(compare_trees_and_forests(&trainers, set, recipe)?);
        }
    }
    println!("{}", table(&runs));
    let mut results = ratios(&runs);
    results.extend(growth(&trainers, &runs)?);
    results.extend(others);
    results.extend(runs.iter().flat_map(TrainingResult::results));
    Ok(results)
}

impl TrainingResult {
    /// Trains on the current data set.
    fn measure(
        trainers: &Trainers<'_>,
        set: &'static str,
        trainer: &'static str,
        threads: usize,
        labels: &[f64],
        recipe: Option<&DatasetGenerator>,
    ) -> Result<TrainingResult> {
        let (cost, predictions) = trainers.train(&Request {
            trainer: trainer.to_owned(),
            algorithm: BOOSTING.to_owned(),
            threads,
            categories: recipe.map_or(0, |recipe| recipe.categories),
        })?;
        Ok(TrainingResult {
            set,
            trainer,
            threads,
            cost,
            auc: metrics::auc(labels, &predictions)?,
            log_loss: metrics::log_loss(labels, &predictions)?,
        })
    }

    fn results(&self) -> [(String, f64); 5] {
        let name = |suffix| format!("{}_{}_{}_threads_{suffix}", self.set, self.trainer, self.threads);
        [
            (name("cpu_s"), self.cost.cpu_seconds),
            (name("wall_s"), self.cost.wall_seconds),
            (name("memory_mib"), self.cost.memory_mib),
            (name("auc"), self.auc),
            (name("log_loss"), self.log_loss),
        ]
    }
}

/// Covey's worst case against LightGBM over all data sets and thread counts: the CPU time, memory and wall time ratios, and the
/// AUC deficit (0 if there is none).
fn ratios(runs: &[TrainingResult]) -> Vec<(String, f64)> {
    let runs_of = |trainer| runs.iter().filter(move |run| run.trainer == trainer);
    let worst = |name: &str, metric: fn(&TrainingResult, &TrainingResult) -> f64| {
        let results = runs_of(COVEY)
            .zip(runs_of(LIGHTGBM))
            .map(|(ours, theirs)| metric(ours, theirs));
        Some((name.to_owned(), results.reduce(f64::max)?))
    };
    let results = [
        worst("cpu_ratio", |ours, theirs| {
            ours.cost.cpu_seconds / theirs.cost.cpu_seconds
        }),
        worst("memory_ratio", |ours, theirs| {
            ours.cost.memory_mib / theirs.cost.memory_mib
        }),
        worst("auc_difference", |ours, theirs| (theirs.auc - ours.auc).max(0.0)),
        worst("wall_ratio", |ours, theirs| {
            ours.cost.wall_seconds / theirs.cost.wall_seconds
        }),
    ];
    results.into_iter().flatten().collect()
}

/// Mean AUC and CPU time of a decision tree and a forest in Covey and scikit-learn, and Covey's minimum and maximum AUC lead. The
/// first split is often a near tie, so a single sample is too noisy.
fn compare_trees_and_forests(
    trainers: &Trainers<'_>,
    set: &str,
    recipe: &DatasetGenerator,
) -> Result<Vec<(String, f64)>> {
    let mut measured: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for draw in 0..TREE_DRAWS {
        let [train, test] = recipe.draw(ROWS, draw);
        let labels = trainers.write_dataset([train.head(SAMPLE_ROWS), test])?;
        let algorithms = [("decision_tree", TREE_DRAWS), (FOREST, FOREST_DRAWS)];
        for (algorithm, _) in algorithms.into_iter().filter(|(_, draws)| draw < *draws) {
            let mut record = |suffix: String, value| {
                measured
                    .entry(format!("{set}_{algorithm}_{suffix}"))
                    .or_default()
                    .push(value)
            };
            let mut aucs = Vec::new();
            for trainer in [COVEY, "sklearn"]
                .into_iter()
                .filter(|trainer| trainers.has(trainer))
            {
                let (cost, predictions) = trainers.train(&Request {
                    trainer: trainer.to_owned(),
                    algorithm: algorithm.to_owned(),
                    threads: 2,
                    categories: 0,
                })?;
                let auc = metrics::auc(&labels, &predictions)?;
                aucs.push(auc);
                record(format!("{trainer}_auc"), auc);
                record(format!("{trainer}_cpu_s"), cost.cpu_seconds);
            }
            println!("{set}, {algorithm}, draw {draw}: AUC {aucs:.4?}");
            if let [ours, theirs] = aucs[..] {
                record("lead".to_owned(), ours - theirs);
            }
        }
    }
    let mut results = Vec::new();
    for (name, mut values) in measured {
        values.sort_by(f64::total_cmp);
        if name.ends_with("lead") {
            results.push((format!("{name}_min"), values[0]));
            results.push((format!("{name}_max"), values[values.len() - 1]));
        }
        results.push((name, values.iter().sum::<f64>() / values.len() as f64));
    }
    Ok(results)
}

/// CPU time in Covey and scikit-learn for 50 k-means iterations with 16 clusters on the current data set.
fn compare_k_means(trainers: &Trainers<'_>) -> Result<Vec<(String, f64)>> {
    let measure = |trainer: &str| {
        let (cost, _) = trainers.train(&Request {
            trainer: trainer.to_owned(),
            algorithm: CLUSTERING.to_owned(),
            threads: 1,
            categories: 0,
        })?;
        Ok((format!("{CLUSTERING}_{trainer}_cpu_s"), cost.cpu_seconds))
    };
    let present = [COVEY, "sklearn"]
        .into_iter()
        .filter(|trainer| trainers.has(trainer));
    present.map(measure).collect()
}

/// Covey's single-threaded cost per row with ten times the last data set, relative to the original size.
fn growth(trainers: &Trainers<'_>, runs: &[TrainingResult]) -> Result<Vec<(String, f64)>> {
    let Some((set, Some(recipe))) = DATASETS.last() else {
        return Ok(Vec::new());
    };
    let baseline = runs.iter().find(|run| (run.set, run.trainer) == (*set, COVEY));
    let baseline = baseline.context("the set was not measured")?.cost;
    let labels = trainers.write_dataset(recipe.rows(SCALE_FACTOR * ROWS))?;
    let scaled = TrainingResult::measure(trainers, set, COVEY, 1, &labels, Some(recipe))?.cost;
    let factor = SCALE_FACTOR as f64;
    Ok(vec![
        (
            "ten_times_rows_cpu_ratio".to_owned(),
            scaled.cpu_seconds / baseline.cpu_seconds / factor,
        ),
        (
            "ten_times_rows_memory_ratio".to_owned(),
            scaled.memory_mib / baseline.memory_mib / factor,
        ),
    ])
}

fn table(runs: &[TrainingResult]) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    let cost = ["CPU s", "wall s", "MiB", "AUC", "log loss"];
    table.set_header(["rows", "trainer", "threads"].into_iter().chain(cost));
    for run in runs {
        table.add_row([
            run.set.to_owned(),
            run.trainer.to_owned(),
            run.threads.to_string(),
            format!("{:.2}", run.cost.cpu_seconds),
            format!("{:.2}", run.cost.wall_seconds),
            format!("{:.0}", run.cost.memory_mib),
            format!("{:.5}", run.auc),
            format!("{:.5}", run.log_loss),
        ]);
    }
    table
}
