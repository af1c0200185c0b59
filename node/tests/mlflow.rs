//! Unmodified MLflow 2 and 3 clients against a real node: they log runs and register models, which are then served.

mod failover;
mod python;

use std::path::Path;
use std::process::Output;

use covey_client::{Client, TableBuilder, v1};
use covey_testkit::nodes::{Node, Nodes};
use covey_testkit::process::assert_success;
use covey_testkit::terminal::Terminal;
use python::{Python, Release};
use serde::Deserialize;

/// The models that `models.py` logged, and the libraries' own predictions.
#[derive(Debug, Deserialize)]
struct LoggedModels {
    amount: Vec<f64>,
    age: Vec<f64>,
    models: ModelNames,
    xgboost: Vec<f64>,
    lightgbm: Vec<f64>,
}

/// The names of the registered models.
#[derive(Debug, Deserialize)]
struct ModelNames {
    xgboost: String,
    lightgbm: String,
    python: String,
}

async fn run_script(python: &Python, release: Release, name: &'static str, node: &str, file: &Path) {
    let python = python.clone();
    let node = node.to_owned();
    let file = file.to_owned();
    let task = tokio::task::spawn_blocking(move || python.run(release, name, &node, &file));
    task.await.unwrap();
}

/// Serves version 1 of a model under its own name.
fn deploy(node: &Node, model: &str, wait: &str) -> Output {
    let terminal = Terminal::new(node).with_tables();
    terminal.run(&[
        "deploy",
        model,
        "--model",
        model,
        "--version",
        "1",
        "--wait",
        wait,
    ])
}

async fn assert_serves(node: &Node, model: &str, logged: &LoggedModels, expected: &[f64]) {
    assert_success(&deploy(node, model, "60s"));
    let rows = TableBuilder::default()
        .numbers("amount", logged.amount.iter().copied().map(Some))
        .numbers("age", logged.age.iter().copied().map(Some));
    let request = v1::PredictRequest {
        deployment: model.to_owned(),
        rows: Some(rows.build()),
        raw: true,
        ..v1::PredictRequest::default()
    };
    let client = Client::connect(&node.endpoint()).await.unwrap();
    let predictions = client.serving().predict(request).await.unwrap();
    assert_eq!(predictions.into_inner().predictions, expected, "{model}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unmodified_clients_track_runs_and_their_models_are_served() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let nodes = Nodes::start(1, 2).await;
    let node = nodes.node(0).api();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("logged.json");
    for release in [Release::Three, Release::Two] {
        for name in ["tracking.py", "registry.py", "models.py"] {
            run_script(&python, release, name, node, &file).await;
        }
        let logged: LoggedModels = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        assert_serves(nodes.node(0), &logged.models.xgboost, &logged, &logged.xgboost).await;
        assert_serves(nodes.node(0), &logged.models.lightgbm, &logged, &logged.lightgbm).await;
        let rejected = deploy(nodes.node(0), &logged.models.python, "3s");
        let stderr = String::from_utf8_lossy(&rejected.stderr);
        assert!(
            !rejected.status.success() && stderr.contains("is a Python pickle"),
            "{stderr}"
        );
    }
    let other = Nodes::start(1, 2).await;
    let target = other.node(0).api().to_owned();
    let copying = python.clone();
    let from = node.to_owned();
    let to = target.clone();
    let copied = tokio::task::spawn_blocking(move || copying.copy(&from, &to));
    copied.await.unwrap();
    run_script(&python, Release::Three, "copied.py", &target, Path::new(node)).await;
    for release in [Release::Three, Release::Two] {
        run_script(&python, release, "places.py", node, &file).await;
    }
}
