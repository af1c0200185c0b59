//! Unmodified MLflow 2 and 3 clients against a real node: they log runs and register models, which are then served.

mod failover;
mod python;

use std::path::Path;
use std::process::{Command, Output};

use covey_client::{Client, TableBuilder, v1};
use covey_testkit::nodes::Nodes;
use python::{Python, Release};
use serde::Deserialize;

/// The models that `models.py` logged, and the libraries' own predictions.
#[derive(Debug, Deserialize)]
struct Logged {
    amount: Vec<f64>,
    age: Vec<f64>,
    models: Models,
    xgboost: Vec<f64>,
    lightgbm: Vec<f64>,
}

/// The names of the registered models.
#[derive(Debug, Deserialize)]
struct Models {
    xgboost: String,
    lightgbm: String,
    python: String,
}

async fn script(python: &Python, release: Release, name: &'static str, node: &str, file: &Path) {
    let (python, node, file) = (python.clone(), node.to_owned(), file.to_owned());
    let ran = tokio::task::spawn_blocking(move || python.run(release, name, (&node, &file)));
    ran.await.unwrap();
}

/// Serves version 1 of a model under its own name.
fn deploy(node: &str, model: &str, wait: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_covey"))
        .args(["--endpoint", &format!("http://{node}"), "deploy", model])
        .args(["--model", model, "--version", "1", "--wait", wait])
        .output()
        .unwrap()
}

async fn serves(node: &str, model: &str, logged: &Logged, expected: &[f64]) {
    let deployed = deploy(node, model, "60s");
    let said = String::from_utf8_lossy(&deployed.stderr);
    assert!(deployed.status.success(), "{said}");
    let rows = TableBuilder::default()
        .numbers("amount", logged.amount.iter().copied().map(Some))
        .numbers("age", logged.age.iter().copied().map(Some));
    let request = v1::PredictRequest {
        deployment: model.to_owned(),
        rows: Some(rows.build()),
        raw: true,
        ..v1::PredictRequest::default()
    };
    let client = Client::connect(&format!("http://{node}")).await.unwrap();
    let predictions = client.serving().predict(request).await.unwrap();
    assert_eq!(predictions.into_inner().predictions, expected, "{model}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unmodified_clients_track_runs_and_their_models_are_served() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let nodes = Nodes::start(1, 2).await;
    let node = nodes.node(0).api();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("logged.json");
    for release in [Release::Three, Release::Two] {
        for name in ["tracking.py", "registry.py", "models.py"] {
            script(&python, release, name, node, &file).await;
        }
        let logged: Logged = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        serves(node, &logged.models.xgboost, &logged, &logged.xgboost).await;
        serves(node, &logged.models.lightgbm, &logged, &logged.lightgbm).await;
        let refused = deploy(node, &logged.models.python, "3s");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(
            !refused.status.success() && said.contains("is a pickle of Python"),
            "{said}"
        );
    }
    let other = Nodes::start(1, 2).await;
    let target = other.node(0).api().to_owned();
    let (copying, from, to) = (python.clone(), node.to_owned(), target.clone());
    let copied = tokio::task::spawn_blocking(move || copying.copy(&from, &to));
    copied.await.unwrap();
    script(&python, Release::Three, "copied.py", &target, Path::new(node)).await;
    for release in [Release::Three, Release::Two] {
        script(&python, release, "places.py", node, &file).await;
    }
}
