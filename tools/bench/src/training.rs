//! The trainer for trees beside LightGBM and XGBoost: what a hundred trees of 63 leaves cost and how good they are, on a year of flights
//! and on made rows that are hard in one way each. Where labels are rare, a single tree and a forest are compared with those of scikit-learn, too,
//! and on one set k-means.
//!
//! Each training has a process of its own, which takes in the rows, trains, and says what that cost. This times the learner alone;
//! [`job`] times a whole training job. All libraries get the same rows and the same parameters.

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

/// The name under which this program trains in a process of its own.
pub(super) const PROCESS: &str = "trainer";

const OURS: &str = "covey";
const LIGHTGBM: &str = "lightgbm";
const XGBOOST: &str = "xgboost";
const TRAINERS: [&str; 3] = [OURS, LIGHTGBM, XGBOOST];
const BOOSTING: &str = "gradient_boosting";
const FOREST: &str = "random_forest";
const CLUSTERING: &str = "k_means";
/// On so many draws of the rows a single tree and a forest are compared.
const TREE_DRAWS: u64 = 6;
const FOREST_DRAWS: u64 = 2;
/// They learn from so many rows of a draw, because scikit-learn takes most of a minute for a forest of all.
const DRAWN_ROWS: usize = 100_000;
const THREADS: [usize; 2] = [1, 2];
/// The last set is trained on with so many times its rows, too, which shows whether the cost of a row stays the same.
const MORE: usize = 10;

/// Rows to learn from and others to measure on, by name. The flights need no recipe.
static SETS: [(&str, Option<Recipe>); 6] = [
    ("flights", None),
    ("rare_3_percent", Some(made::RARE)),
    ("rare_3_per_thousand", Some(made::RAREST)),
    ("many_categories", Some(made::CATEGORIES)),
    ("heavy_tails", Some(made::TAILS)),
    ("missing_values", Some(made::MISSING)),
];

/// One training.
struct Line {
    set: &'static str,
    trainer: &'static str,
    threads: usize,
    cost: Cost,
    auc: f64,
    log_loss: f64,
}

/// Trains in this process, as the request on the standard input says.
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
            // No aim is set against XGBoost, which is the slowest: on made rows it trains only with two threads.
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
    /// Trains on the rows that the trainers have been given.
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

/// Ours beside LightGBM where we do worst, over all sets and numbers of threads: processor time, memory and wall time divided by LightGBM's,
/// and by how much the AUC is below its AUC; 0 if it is nowhere below.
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

/// The mean AUC and processor time of a single tree and of a forest, ours and scikit-learn's, and the least and greatest amount by which our
/// AUC is higher. Which question a tree asks first is often a near tie, so one draw of the rows says little.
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

/// The processor time of 50 rounds of k-means with 16 clusters on the rows that the trainers have been given, ours and scikit-learn's.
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

/// What ten times the rows of the last set cost us with one thread, divided by ten times what its rows cost.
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
