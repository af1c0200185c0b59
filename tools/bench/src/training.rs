//! Compares the tree trainer with LightGBM and XGBoost: cost and quality of 100 trees with 63 leaves, on a year of flights and on
//! synthetic data sets that each pose one difficulty. Decision trees and random forests (on imbalanced labels) and k-means (on
//! one data set) are compared with scikit-learn.
//!
//! Each training run is a separate process that loads the rows, trains and reports its cost. This times only the learner; [`job`]
//! times a whole training job. All libraries get the same rows and parameters.

mod flights;
pub(super) mod job;
mod made;
mod ours;
mod rows;
mod trainer;

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use comfy_table::Table;
use covey_ml::metrics;

use made::{ROWS, Recipe};
use trainer::{Cost, Request, Trainers};

/// The benchmark name that runs this binary as a trainer subprocess.
pub(super) const PROCESS: &str = "trainer";

const OURS: &str = "covey";
const LIGHTGBM: &str = "lightgbm";
const XGBOOST: &str = "xgboost";
const TRAINERS: [&str; 3] = [OURS, LIGHTGBM, XGBOOST];
const BOOSTING: &str = "gradient_boosting";
const FOREST: &str = "random_forest";
const CLUSTERING: &str = "k_means";
/// The number of random samples on which decision trees and forests are compared.
const TREE_DRAWS: u64 = 6;
const FOREST_DRAWS: u64 = 2;
/// Training rows per sample. scikit-learn needs most of a minute for a forest on all rows.
const DRAWN_ROWS: usize = 100_000;
const THREADS: [usize; 2] = [1, 2];
/// The last data set is also scaled by this factor, to check that the cost per row stays constant.
const MORE: usize = 10;

/// Named data sets, each with training and test rows. The flights data set has no generator.
static SETS: [(&str, Option<Recipe>); 6] = [
    ("flights", None),
    ("rare_3_percent", Some(made::RARE)),
    ("rare_3_per_thousand", Some(made::RAREST)),
    ("many_categories", Some(made::CATEGORIES)),
    ("heavy_tails", Some(made::TAILS)),
    ("missing_values", Some(made::MISSING)),
];

/// The result of one training run.
struct Line {
    set: &'static str,
    trainer: &'static str,
    threads: usize,
    cost: Cost,
    auc: f64,
    log_loss: f64,
}

/// Runs the training request from stdin in this process.
pub(super) fn serve() -> Result<()> {
    trainer::serve(ours::measure)
}

/// Runs the benchmark and returns the results by name. Without the other libraries there are no ratios.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    tokio::task::spawn_blocking(compare)
        .await
        .context("the measurement panicked")?
}

fn compare() -> Result<Vec<(String, f64)>> {
    let folder = tempfile::tempdir()?;
    let trainers = Trainers::find(folder.path());
    let (mut lines, mut others) = (Vec::new(), Vec::new());
    for (set, recipe) in &SETS {
        let labels = match recipe {
            None => trainers.give(flights::rows(folder.path())?)?,
            Some(recipe) => trainers.give(recipe.rows(ROWS))?,
        };
        for threads in THREADS {
            // XGBoost is the slowest and has no performance target, so on synthetic data it runs only with two threads.
            let takes_part = |trainer: &&str| *trainer != XGBOOST || recipe.is_none() || threads > 1;
            for trainer in TRAINERS
                .into_iter()
                .filter(takes_part)
                .filter(|trainer| trainers.has(trainer))
            {
                let line = Line::measure(&trainers, (*set, trainer, threads), &labels, recipe.as_ref())?;
                println!(
                    "{set}, {trainer}, {threads} threads: {:.2} s",
                    line.cost.cpu_seconds
                );
                lines.push(line);
            }
        }
        if *set == "rare_3_percent" {
            others.extend(clustered(&trainers)?);
        }
        if let Some(recipe) = recipe.as_ref().filter(|_| set.starts_with("rare")) {
            others.extend(averaged(&trainers, set, recipe)?);
        }
    }
    println!("{}", table(&lines));
    let mut figures = ratios(&lines);
    figures.extend(growth(&trainers, &lines)?);
    figures.extend(others);
    figures.extend(lines.iter().flat_map(Line::figures));
    Ok(figures)
}

impl Line {
    /// Trains on the current data set.
    fn measure(
        trainers: &Trainers<'_>,
        (set, trainer, threads): (&'static str, &'static str, usize),
        labels: &[f64],
        recipe: Option<&Recipe>,
    ) -> Result<Line> {
        let (cost, answers) = trainers.train(&Request {
            trainer: trainer.to_owned(),
            algorithm: BOOSTING.to_owned(),
            threads,
            categories: recipe.map_or(0, |recipe| recipe.categories),
        })?;
        Ok(Line {
            set,
            trainer,
            threads,
            cost,
            auc: metrics::auc(labels, &answers)?,
            log_loss: metrics::log_loss(labels, &answers)?,
        })
    }

    fn figures(&self) -> [(String, f64); 5] {
        let name = |what| format!("{}_{}_{}_threads_{what}", self.set, self.trainer, self.threads);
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
fn ratios(lines: &[Line]) -> Vec<(String, f64)> {
    let of = |trainer| lines.iter().filter(move |line| line.trainer == trainer);
    let worst = |name: &str, figure: fn(&Line, &Line) -> f64| {
        let figures = of(OURS)
            .zip(of(LIGHTGBM))
            .map(|(ours, theirs)| figure(ours, theirs));
        Some((name.to_owned(), figures.reduce(f64::max)?))
    };
    let figures = [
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
    figures.into_iter().flatten().collect()
}

/// Mean AUC and CPU time of a decision tree and a forest in Covey and scikit-learn, and Covey's minimum and maximum AUC lead. The
/// first split is often a near tie, so a single sample is too noisy.
fn averaged(trainers: &Trainers<'_>, set: &str, recipe: &Recipe) -> Result<Vec<(String, f64)>> {
    let mut measured: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for draw in 0..TREE_DRAWS {
        let [learnt, judging] = recipe.draw(ROWS, draw);
        let labels = trainers.give([learnt.first(DRAWN_ROWS), judging])?;
        let algorithms = [("decision_tree", TREE_DRAWS), (FOREST, FOREST_DRAWS)];
        for (algorithm, _) in algorithms.into_iter().filter(|(_, draws)| draw < *draws) {
            let mut note = |what: String, value| {
                measured
                    .entry(format!("{set}_{algorithm}_{what}"))
                    .or_default()
                    .push(value)
            };
            let mut aucs = Vec::new();
            for trainer in [OURS, "sklearn"]
                .into_iter()
                .filter(|trainer| trainers.has(trainer))
            {
                let (cost, answers) = trainers.train(&Request {
                    trainer: trainer.to_owned(),
                    algorithm: algorithm.to_owned(),
                    threads: 2,
                    categories: 0,
                })?;
                let auc = metrics::auc(&labels, &answers)?;
                aucs.push(auc);
                note(format!("{trainer}_auc"), auc);
                note(format!("{trainer}_cpu_s"), cost.cpu_seconds);
            }
            println!("{set}, {algorithm}, draw {draw}: AUC {aucs:.4?}");
            if let [ours, theirs] = aucs[..] {
                note("lead".to_owned(), ours - theirs);
            }
        }
    }
    let mut figures = Vec::new();
    for (name, mut values) in measured {
        values.sort_by(f64::total_cmp);
        if name.ends_with("lead") {
            figures.push((format!("{name}_min"), values[0]));
            figures.push((format!("{name}_max"), values[values.len() - 1]));
        }
        figures.push((name, values.iter().sum::<f64>() / values.len() as f64));
    }
    Ok(figures)
}

/// CPU time in Covey and scikit-learn for 50 k-means iterations with 16 clusters on the current data set.
fn clustered(trainers: &Trainers<'_>) -> Result<Vec<(String, f64)>> {
    let measure = |trainer: &str| {
        let (cost, _) = trainers.train(&Request {
            trainer: trainer.to_owned(),
            algorithm: CLUSTERING.to_owned(),
            threads: 1,
            categories: 0,
        })?;
        Ok((format!("{CLUSTERING}_{trainer}_cpu_s"), cost.cpu_seconds))
    };
    let present = [OURS, "sklearn"]
        .into_iter()
        .filter(|trainer| trainers.has(trainer));
    present.map(measure).collect()
}

/// Covey's single-threaded cost per row with ten times the last data set, relative to the original size.
fn growth(trainers: &Trainers<'_>, lines: &[Line]) -> Result<Vec<(String, f64)>> {
    let Some((set, Some(recipe))) = SETS.last() else {
        return Ok(Vec::new());
    };
    let few = lines.iter().find(|line| (line.set, line.trainer) == (*set, OURS));
    let few = few.context("the set was not measured")?.cost;
    let labels = trainers.give(recipe.rows(MORE * ROWS))?;
    let more = Line::measure(trainers, (*set, OURS, 1), &labels, Some(recipe))?.cost;
    let times = MORE as f64;
    Ok(vec![
        (
            "ten_times_rows_cpu_ratio".to_owned(),
            more.cpu_seconds / few.cpu_seconds / times,
        ),
        (
            "ten_times_rows_memory_ratio".to_owned(),
            more.memory_mib / few.memory_mib / times,
        ),
    ])
}

fn table(lines: &[Line]) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    let cost = ["CPU s", "wall s", "MiB", "AUC", "log loss"];
    table.set_header(["rows", "trainer", "threads"].into_iter().chain(cost));
    for line in lines {
        table.add_row([
            line.set.to_owned(),
            line.trainer.to_owned(),
            line.threads.to_string(),
            format!("{:.2}", line.cost.cpu_seconds),
            format!("{:.2}", line.cost.wall_seconds),
            format!("{:.0}", line.cost.memory_mib),
            format!("{:.5}", line.auc),
            format!("{:.5}", line.log_loss),
        ]);
    }
    table
}
