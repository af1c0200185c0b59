//! Machines that vibrate fail, except in March 2024, after an overhaul. A sliding window then has examples of only one class
//! (scikit-learn/scikit-learn#13001). The file also tests champions that were trained on the days that are meant to evaluate
//! them.

use std::fmt::Write;

use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;
use serde_json::Value;

use crate::jobs::start_node;

const DEFINITIONS: &str = "\
kind: Entity
name: check
join_keys: [{name: check_id, type: int64}]
---
kind: FeatureView
name: checks
entity: check
columns:
  - {name: vibration, type: float64}
  - {name: age, type: float64}
  - {name: failed, type: bool}
---
kind: FeatureService
name: failure
request: [{name: vibration, type: float64}, {name: age, type: float64}]
";

const PIPELINE: &str = "\
kind: Dataset
name: checks
service: failure
spine: {view: checks, from: '2024-01-01', until: '2024-02-01'}
label: failed
---
kind: Pipeline
name: retrain
model: failure
alias: champion
dataset: checks
lookback: 28d
algorithm: gradient_boosting
parameters: {n_estimators: 10}
holdout: 7d
gate: {metric: auc, margin: -1}
cooldown: 7d
---
kind: Deployment
name: failure
model: failure
alias: champion
";

/// One inspection every two hours from the beginning of 2024 until 4 May.
fn checks() -> String {
    let spread = |number: u32, factor: f64| (f64::from(number) * factor).fract();
    let mut csv = "check_id,event_time,vibration,age,failed\n".to_owned();
    for number in 0..1_500 {
        let day = number / 12;
        let vibration = 10.0 * spread(number, 0.618_033_988);
        let age = 1 + number % 20;
        let shakes = vibration + 4.0 * spread(number, 0.754_877_666) > 8.0;
        let failed = shakes && !(60..91).contains(&day);
        let at = jiff::Timestamp::from_second(1_704_067_200 + i64::from(number) * 7_200).unwrap();
        writeln!(csv, "{number},{at},{vibration:.2},{age},{failed}").unwrap();
    }
    csv
}

/// A node with checks from January to May 2024, and a pipeline over them.
pub(crate) async fn with_checks() -> (Nodes, Terminal) {
    let (nodes, terminal) = start_node(DEFINITIONS).await;
    let rows = terminal.file("checks.csv", &checks());
    terminal.succeeds(&format!("feature push checks --file {rows}"));
    terminal.apply(PIPELINE);
    (nodes, terminal)
}

/// Starts the pipeline as of a day.
pub(crate) fn start(day: &str) -> String {
    format!("pipeline start retrain --wait 2m --as-of {day}")
}

fn serves(version: u64) -> impl Fn(&Value) -> bool {
    move |shown| shown["replicas"][0]["version"] == version
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_class_week_is_reported_changes_nothing_and_starts_no_cooldown() {
    let (_nodes, terminal) = with_checks().await;
    assert_eq!(
        terminal.json(&start("2024-02-20"))["stage"],
        "promoted",
        "there was no champion"
    );
    terminal.eventually("deploy show failure", serves(1)).await;
    for day in ["2024-03-12", "2024-03-14"] {
        let error = terminal.fails(&start(day));
        assert!(
            error.contains("the hold-out set has one class only: all its 84 rows have the label 0"),
            "{error}"
        );
    }
    let error = terminal.fails(&start("2024-03-31"));
    assert!(
        error.contains("one class only: all 252 rows have the label 0"),
        "{error}"
    );
    terminal.succeeds("predict failure --row vibration=8 age=5");
    assert_eq!(
        terminal.json("deploy show failure")["replicas"][0]["version"],
        1,
        "the old model keeps serving"
    );

    let run = terminal.json(&start("2024-04-20"));
    assert_eq!((&run["stage"], &run["champion"]), (&"promoted".into(), &1.into()));
    let error = terminal.fails(&start("2024-04-22"));
    assert!(error.contains("cooling down after run 5"), "{error}");

    // Each pipeline run is also listed as an experiment run.
    let pipeline_statuses = |runs: &Value| {
        let runs = runs.as_array().unwrap().iter();
        let runs = runs.filter(|run| run["name"].as_str().unwrap().starts_with("retrain/"));
        runs.map(|run| run["status"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let runs = terminal
        .eventually("run list", |runs| pipeline_statuses(runs).len() == 5)
        .await;
    let failed = pipeline_statuses(&runs)
        .into_iter()
        .filter(|status| status == "failed");
    assert_eq!(failed.count(), 3, "{runs}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_champion_is_not_evaluated_on_its_training_days() {
    let (_nodes, terminal) = with_checks().await;
    let train = |until: &str| {
        terminal.succeeds(&format!(
            "dataset build until --service failure --label failed --spine-view checks --from 2024-01-01 --until {until}"
        ));
        let trained = terminal.json(
            "train --dataset until --algorithm logistic_regression --model failure --alias champion --wait",
        );
        assert_eq!(trained["state"], "succeeded");
    };
    train("2024-02-20");
    let error = terminal.fails(&start("2024-02-20"));
    assert!(
        error.contains("no rows are unseen by both it and version 2"),
        "{error}"
    );
    assert_eq!(terminal.list("model alias history failure champion").len(), 1);

    // Two days remain, which is enough to compare the models.
    let run = terminal.json(&start("2024-02-22"));
    assert_eq!((&run["stage"], &run["champion"]), (&"promoted".into(), &1.into()));
    let rows = terminal.json("dataset show checks-holdout")["rows"].clone();
    assert_eq!(rows, 84, "the hold-out set is as long as declared");
}
