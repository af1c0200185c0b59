//! Operator commands: jobs, pipelines, drift, deployments from files, and nodes that join and leave.

use std::fmt::Write as _;

use covey_testkit::nodes::until;
use covey_testkit::terminal::Terminal;
use serde_json::Value;

use crate::cli_session::{build_and_train, declare_and_push, fails, start_session};

const OPERATIONS: &str = "\
kind: Deployment
name: demand-live
model: demand
alias: champion
log_predictions: true
---
kind: Pipeline
name: demand-again
model: demand
alias: champion
dataset: demand
algorithm: logistic_regression
holdout: 3d
gate: {metric: log_loss, margin: -10.0}
cooldown: 1d
---
kind: Monitor
name: demand-drift
deployment: demand-live
window: 1d
rows_min: 1
psi_threshold: 100.0
ks_threshold: 0.3
drift_share: 0.5
watch: [amount]
pipeline: demand-again
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_declares_monitors_retrains_and_cancels_from_the_cli() {
    let (_nodes, session) = start_session(1).await;
    declare_and_push(&session);
    build_and_train(&session);
    operations_are_declared_from_a_file(&session);
    jobs_are_listed_shown_watched_and_cancelled(&session);
    drift_is_listed(&session);
    a_pipeline_is_started_manually(&session).await;
}

fn operations_are_declared_from_a_file(session: &Terminal) {
    let file = session.file("operations.yaml", OPERATIONS);
    let changes = |applied: &Value| -> Vec<String> {
        let objects = applied.as_array().unwrap().iter();
        objects
            .map(|object| {
                format!(
                    "{} {}",
                    object["kind"].as_str().unwrap(),
                    object["change"].as_str().unwrap()
                )
            })
            .collect()
    };
    let applied = session.json(&["apply", "-f", &file]);
    assert_eq!(
        changes(&applied),
        ["Pipeline create", "Deployment create", "Monitor create"]
    );
    let again = session.json(&["apply", "-f", &file]);
    assert_eq!(
        changes(&again),
        ["Pipeline unchanged", "Deployment unchanged", "Monitor unchanged"]
    );
    let changed = session.file("changed.yaml", &OPERATIONS.replace("rows_min: 1", "rows_min: 2"));
    let applied = session.json(&["apply", "-f", &changed]);
    assert_eq!(changes(&applied)[2], "Monitor update");
    session.json(&["apply", "-f", &file]);
    let monitors = session.json(&["drift", "monitors"]);
    assert_eq!(
        (
            &monitors[0]["monitor"],
            &monitors[0]["ks"],
            &monitors[0]["new categories"]
        ),
        (&"demand-drift".into(), &0.3.into(), &Value::Null)
    );
    let dangling = session.file(
        "nobody.yaml",
        &OPERATIONS
            .replace("demand-live", "nobody")
            .replacen("nobody", "x", 1),
    );
    let stderr = fails(session, &["apply", "-f", &dangling]);
    assert!(stderr.contains("`nobody`"), "{stderr}");
}

fn jobs_are_listed_shown_watched_and_cancelled(session: &Terminal) {
    let jobs = session.json(&["job", "list"]);
    assert_eq!(
        (&jobs[0]["job"], &jobs[0]["dataset"]),
        (&"first".into(), &"demand@1".into())
    );
    let shown = session.json(&["job", "show", "first"]);
    assert_eq!(
        (&shown["state"], &shown["version"]),
        (&"succeeded".into(), &1.into())
    );
    assert_eq!(session.json(&["job", "watch", "first"]), shown);
    let stderr = fails(session, &["job", "cancel", "first"]);
    assert!(stderr.contains("finished with version 1"), "{stderr}");
    let stderr = fails(session, &["job", "show", "second"]);
    assert!(stderr.contains("`second`"), "{stderr}");
}

fn drift_is_listed(session: &Terminal) {
    // All amounts are greater than any in the training set.
    let rows = "id,shop,amount\na,s1,900\nb,s2,901\nc,s3,902\n";
    let input = session.file("far.csv", rows);
    let predict = [
        "predict",
        "demand-live",
        "--file",
        &input,
        "--id-column",
        "id",
        "--as-of",
        "2024-01-05",
    ];
    session.json(&predict);
    // The periodic flush may have sent the rows already. The window below must have them either way.
    let flushed = session.json(&["drift", "flush", "demand-live"]);
    assert!(flushed["rows"] == 3 || flushed["rows"] == 0, "{flushed}");
    let windows = session.json(&["drift", "list", "demand-live"]);
    assert_eq!(
        (
            &windows[0]["rows"],
            &windows[0]["model"],
            &windows[0]["version"],
            &windows[0]["drifted"]
        ),
        (&3.into(), &"demand".into(), &1.into(), &true.into())
    );
    let features = session.json(&["drift", "list", "demand-live", "--features"]);
    let amount = features
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["feature"] == "amount")
        .unwrap();
    assert!(
        amount["ks"].as_f64().unwrap() > 0.9 && amount["drifted"] == true,
        "{amount}"
    );
    let alerts = session.json(&["drift", "alerts", "demand-live"]);
    assert_eq!(
        (&alerts[0]["monitor"], &alerts[0]["model"]),
        (&"demand-drift".into(), &"demand".into())
    );
    assert_eq!(
        session.json(&["drift", "performance", "demand-live"]),
        Value::Array(Vec::new())
    );
}

async fn a_pipeline_is_started_manually(session: &Terminal) {
    let pipelines = session.json(&["pipeline", "list"]);
    assert_eq!(pipelines[0]["pipeline"], "demand-again");
    // The drift alert has already started a run; this one can start only after the first has ended.
    let start = [
        "pipeline",
        "start",
        "demand-again",
        "--reason",
        "a test",
        "--wait",
        "60s",
        "--as-of",
    ];
    let stderr = fails(session, &[&start[..], &["2024-01-06"]].concat());
    assert!(stderr.contains("demand-again"), "{stderr}");
    // The champion was trained on the first ten days, so only later days can be used to compare it with a candidate.
    let mut newer = "shop,event_time,amount,sold_out\n".to_owned();
    for number in 0..60 {
        let shop = number % 20;
        let day = 11 + number / 20;
        let sold_out = number % 3 == 0;
        let amount = if sold_out { 95 } else { 15 };
        writeln!(newer, "s{shop},2024-01-{day}T12:00:00Z,{amount},{sold_out}").unwrap();
    }
    let newer = session.file("newer.csv", &newer);
    session.json(&["feature", "push", "sales", "--file", &newer]);
    let later = [&start[..], &["2024-01-14"]].concat();
    let run = session.eventually(&later, |_| true).await;
    assert_eq!(
        (&run["stage"], &run["trigger"]),
        (&"promoted".into(), &"a test".into())
    );
    let runs = session.json(&["pipeline", "runs", "demand-again"]);
    assert_eq!(runs[0]["run"], run["run"]);
    let first = runs.as_array().unwrap().last().unwrap();
    assert_eq!((&first["run"], &first["stage"]), (&1.into(), &"failed".into()));
    let stderr = fails(session, &["pipeline", "start", "nothing"]);
    assert!(stderr.contains("`nothing`"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_drains_decommissions_and_removes_a_node_from_the_command_line() {
    let (_nodes, session) = start_session(4).await;
    let ids = |nodes: &Value| -> Vec<String> {
        let nodes = nodes.as_array().unwrap().iter();
        nodes
            .map(|node| node["node"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(ids(&session.json(&["node", "list"])), ["n1", "n2", "n3", "n4"]);
    let command = session.succeeds(&["node", "add", "--data-dir", "n5"]);
    assert!(
        command.contains("covey start --data-dir n5") && command.contains("--join"),
        "{command}"
    );
    session.succeeds(&["node", "wait", "n4", "--wait", "60s"]);

    session.succeeds(&["node", "drain", "n3", "--wait", "60s"]);
    let third = || session.json(&["node", "list"])[2].clone();
    let drained = third();
    assert_eq!(
        (&drained["state"], &drained["leaders"]),
        (&"draining".into(), &0.into())
    );
    session.succeeds(&["node", "undrain", "n3"]);
    assert_eq!(third()["state"], "active");

    let stderr = fails(&session, &["node", "remove", "n3"]);
    assert!(stderr.contains("n3"), "{stderr}");
    session.succeeds(&["node", "decommission", "n3", "--wait", "90s"]);
    until("the decommissioned node can be removed", || async {
        session
            .run(&["node", "remove", "n3"])
            .status
            .success()
            .then_some(())
    })
    .await;
    assert_eq!(third()["state"], "removed");
    let stderr = fails(&session, &["node", "undrain", "n3"]);
    assert!(stderr.contains("removed"), "{stderr}");
    let stderr = fails(&session, &["node", "drain", "n9"]);
    assert!(stderr.contains("n9"), "{stderr}");
}
