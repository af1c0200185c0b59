//! Experiment tracking on three nodes: a leader failure loses and duplicates no metric points, and the CLI shows the logged data.
//! Training jobs also appear as runs.

mod job_runs;

use std::collections::BTreeMap;

use covey_client::{Client, code_of, v1};
use covey_state::slot::group_of_name;
use covey_testkit::leader::leader_of;
use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;
use serde_json::Value;

const NODES: usize = 3;
const GROUPS: u64 = 4;
/// The number of logged batches, and the round in which the leader is killed.
const ROUNDS: i64 = 60;
const KILL_ROUND: i64 = 20;

fn string_map(texts: &[(&str, &str)]) -> BTreeMap<String, String> {
    texts
        .iter()
        .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()))
        .collect()
}

fn points(run: &str, round: i64) -> v1::LogBatchRequest {
    let point = |metric: &str, value: f64| v1::MetricPoint {
        metric: metric.to_owned(),
        value,
        at_micros: 1_000 + round,
        step: round,
    };
    v1::LogBatchRequest {
        run: run.to_owned(),
        points: vec![
            point("loss", 1.0 / (1 + round) as f64),
            point("auc", round as f64 / 100.0),
        ],
        ..v1::LogBatchRequest::default()
    }
}

async fn create(client: &Client, name: &str, params: &[(&str, &str)], tags: &[(&str, &str)]) -> v1::Run {
    let request = v1::CreateRunRequest {
        experiment: "churn".to_owned(),
        name: name.to_owned(),
        params: string_map(params),
        tags: string_map(tags),
    };
    client.tracking().create_run(request).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_failure_loses_and_duplicates_no_metric_points() {
    let mut cluster = Nodes::start(NODES, GROUPS).await;
    let client = cluster.client("ada").await;
    let experiment = v1::CreateExperimentRequest {
        name: "churn".to_owned(),
        tags: string_map(&[("team", "growth")]),
    };
    client
        .tracking()
        .create_experiment(experiment.clone())
        .await
        .unwrap();
    let again = client.tracking().create_experiment(experiment).await.unwrap_err();
    assert_eq!(code_of(&again), "exists", "{again}");

    let parent = create(&client, "sweep", &[], &[]).await;
    let child = create(
        &client,
        "first",
        &[("lr", "0.1")],
        &[("mlflow.parentRunId", &parent.id)],
    )
    .await;
    let dead = leader_of(&cluster, group_of_name(&child.id, GROUPS).get()).await;
    for round in 0..ROUNDS {
        if round == KILL_ROUND {
            cluster.node_mut(dead).kill();
        }
        client
            .tracking()
            .log_batch(points(&child.id, round))
            .await
            .unwrap();
        // A client that got no response resends the batch as a new request.
        client
            .tracking()
            .log_batch(points(&child.id, round))
            .await
            .unwrap();
    }
    let request = v1::GetMetricHistoryRequest {
        run: child.id.clone(),
        metric: "loss".to_owned(),
        ..v1::GetMetricHistoryRequest::default()
    };
    let history = client
        .tracking()
        .get_metric_history(request)
        .await
        .unwrap()
        .into_inner()
        .points;
    let steps: Vec<i64> = history.iter().map(|point| point.step).collect();
    assert_eq!(steps, (0..ROUNDS).collect::<Vec<_>>());

    let terminal = Terminal::new(cluster.node((dead + 1) % NODES)).with_variable("COVEY_USER", "ada");
    assert_cli_shows_runs(&terminal, &parent.id, &child.id);
    search_in_pages(&client).await;
    assert_artifacts_round_trip(&terminal, &child.id);
}

/// A run's artifacts round-trip unchanged.
fn assert_artifacts_round_trip(terminal: &Terminal, run: &str) {
    let content: Vec<u8> = (0..700_000_u32).map(|number| (number % 251) as u8).collect();
    let file = terminal.file("roc.bin", &content);
    let to = terminal.path("back.bin");
    terminal.succeeds(&["run", "upload", run, &file]);
    terminal.succeeds(&["run", "upload", run, &file, "--to", "plots/a/roc.bin"]);
    let top = terminal.json(&["run", "files", run]);
    let expected =
        serde_json::json!([{"path": "plots/", "bytes": null}, {"path": "roc.bin", "bytes": 700_000}]);
    assert_eq!(top, expected);
    let inner = terminal.json(&["run", "files", run, "plots/a"]);
    assert_eq!(inner[0]["path"], "plots/a/roc.bin");
    terminal.succeeds(&["run", "download", run, "plots/a/roc.bin", "--to", &to]);
    assert!(std::fs::read(to).unwrap() == content);
}

/// Checks how the CLI displays the runs.
fn assert_cli_shows_runs(terminal: &Terminal, parent: &str, child: &str) {
    let experiments = terminal.json(&["experiment", "list"]);
    let names: Vec<&Value> = experiments
        .as_array()
        .unwrap()
        .iter()
        .map(|one| &one["experiment"])
        .collect();
    assert_eq!(names, ["Default", "churn"]);
    assert_eq!(experiments[1]["tags"]["team"], "growth");

    let filter = format!("tags.`mlflow.parentRunId` = '{parent}'");
    let children = terminal.json(&["run", "list", "churn", "--where", &filter]);
    assert_eq!(
        (children.as_array().unwrap().len(), &children[0]["run"]),
        (1, &child.into())
    );
    assert_eq!(children[0]["metrics"]["auc"], 0.59, "the newest point counts");

    let shown = terminal.json(&["run", "show", child]);
    assert_eq!(
        (&shown["params"]["lr"], &shown["status"]),
        (&"0.1".into(), &"running".into())
    );
    let compared = terminal.json(&["run", "compare", parent, child]);
    let values: Vec<&Value> = compared
        .as_array()
        .unwrap()
        .iter()
        .map(|row| &row["value"])
        .collect();
    assert_eq!(values, ["metrics.auc", "metrics.loss", "name", "params.lr"]);

    let rejected = terminal.run(&["run", "list", "--where", "metrics.auc > high"]);
    let stderr = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(
        !rejected.status.success() && stderr.contains("filter is invalid"),
        "{stderr}"
    );
}

/// A search returns every run once, in order, regardless of page size.
async fn search_in_pages(client: &Client) {
    for number in 0..25 {
        let run = create(client, &format!("n{number}"), &[], &[]).await;
        let mut batch = points(&run.id, number);
        batch.points.truncate(2);
        client.tracking().log_batch(batch).await.unwrap();
    }
    let mut request = v1::SearchRunsRequest {
        experiments: vec!["churn".to_owned()],
        filter: "metrics.auc >= 0.05 AND metrics.auc < 0.5".to_owned(),
        order_by: vec!["metrics.auc DESC".to_owned()],
        limit: 7,
        ..v1::SearchRunsRequest::default()
    };
    let mut names = Vec::new();
    loop {
        let page = client
            .tracking()
            .search_runs(request.clone())
            .await
            .unwrap()
            .into_inner();
        assert!(page.runs.len() <= 7);
        names.extend(page.runs.into_iter().map(|run| run.name));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let expected: Vec<String> = (5..25).rev().map(|number| format!("n{number}")).collect();
    assert_eq!(names, expected);
}
