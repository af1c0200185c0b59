//! Test data about machines that overheat and fail, with an object of every kind. One binary creates the objects, another one
//! reads them.

use std::fmt::Write;

use covey_proto::v1;
use covey_proto::v1::serving_client::ServingClient;
use covey_testkit::nodes::{Node, until};
use covey_testkit::terminal::Terminal;

use crate::compat::responses::CliResponse;

/// Names of the deployment and of its feature view.
pub(crate) const MACHINES: &str = "machines";
pub(crate) const READINGS: &str = "readings";

const DEFINITIONS: &str = "\
kind: Namespace
name: factory
groups: 2
---
kind: Entity
name: machine
namespace: factory
join_keys: [{name: machine, type: string}]
---
kind: FeatureView
name: readings
entity: machine
columns:
  - {name: heat, type: float64, min: 0}
  - {name: failed, type: bool}
aggregates:
  - {column: heat, function: count, window: 1d}
  - {column: heat, function: sum, window: 1d}
---
kind: FeatureService
name: machines
views: [{view: readings, features: [heat, heat_count_1d, heat_sum_1d]}]
";

const MODEL_DEFINITIONS: &str = "\
kind: Dataset
name: machines
service: machines
spine: {view: readings, from: \"2026-01-01\", until: \"2026-02-01\"}
label: failed
---
kind: Training
id: machines-first
dataset: machines
algorithm: logistic_regression
model: machines
alias: champion
---
kind: Pipeline
name: machines-again
model: machines
alias: champion
dataset: machines
algorithm: logistic_regression
holdout: 3d
gate: {metric: log_loss, margin: -10.0}
cooldown: 1d
---
kind: Deployment
name: machines
model: machines
alias: champion
replicas: REPLICAS
log_predictions: true
---
kind: Monitor
name: machines-drift
deployment: machines
window: 1d
rows_min: 1000
watch: [readings__heat]
";

/// Queries whose responses do not change over time.
const QUERIES: [&str; 12] = [
    "namespace list",
    "feature show readings",
    "feature dead-letters readings",
    "feature get machines --row machine=m1 --as-of 2026-01-05T13:00:00Z",
    "dataset show machines",
    "dataset verify machines",
    "job show machines-first",
    "model show machines",
    "model alias history machines champion",
    "predict machines --row machine=m1 --as-of 2026-01-05T13:00:00Z --features",
    "pipeline list",
    "drift monitors",
];

/// Creates the objects with `replicas` model replicas, and waits until they serve.
pub(crate) async fn create(terminal: &Terminal, node: &Node, replicas: usize) {
    let model_definitions = MODEL_DEFINITIONS.replace("REPLICAS", &replicas.to_string());
    terminal.apply(DEFINITIONS);
    let rows = terminal.file("rows.csv", &readings());
    let pushed = terminal.json(&[
        "feature",
        "push",
        READINGS,
        "--file",
        &rows,
        "--producer",
        "factory",
    ]);
    assert_eq!(
        (&pushed["accepted"], &pushed["refused"]),
        (&400.into(), &1.into())
    );
    terminal.apply(&model_definitions);
    wait_until_serving(node).await;
    predict_and_label(terminal);
}

/// Logs some predictions, and reports the outcome of one of them.
fn predict_and_label(terminal: &Terminal) {
    let input = terminal.file("asked.csv", "id,machine\na,m1\nb,m2\n");
    let predict = [
        "predict",
        MACHINES,
        "--file",
        &input,
        "--id-column",
        "id",
        "--as-of",
        "2026-01-05",
    ];
    assert_eq!(terminal.json(&predict).as_array().unwrap().len(), 2);
    terminal.succeeds(&["drift", "flush", MACHINES]);
    let labels = terminal.file("labels.jsonl", "{\"id\": \"a\", \"label\": true}\n");
    let joined = terminal.json(&["label", "push", MACHINES, "--file", &labels]);
    assert_eq!(joined["joined"], 1);
}

/// Labels the predictions of [`create`] again. Both must be found where the release stored them.
pub(crate) fn label_after_upgrade(terminal: &Terminal) {
    let lines = "{\"id\": \"a\", \"label\": true}\n{\"id\": \"b\", \"label\": false}\n";
    let labels = terminal.file("labels.jsonl", lines);
    let counts = terminal.json(&["label", "push", MACHINES, "--file", &labels]);
    assert_eq!(counts["joined"], 1, "{counts}");
    assert_eq!(counts["without_prediction"], 0, "{counts}");
}

/// Runs the queries and returns their responses.
pub(crate) fn query(terminal: &Terminal) -> Vec<CliResponse> {
    let run_query = |query: &str| CliResponse {
        query: query.to_owned(),
        output: serde_json::from_str(&terminal.succeeds(query)).unwrap_or_default(),
        exit: "exit 0".to_owned(),
    };
    QUERIES.map(run_query).into()
}

/// Waits until this node reports all desired replicas of every deployment as ready.
pub(crate) async fn wait_until_serving(node: &Node) {
    let is_ready = |deployment: &v1::Deployment| {
        let desired = deployment.spec.as_ref().map_or(0, |spec| spec.replicas.max(1));
        let ready = deployment
            .replicas
            .iter()
            .filter(|replica| replica.state == "ready")
            .count();
        (ready, deployment.replicas.len()) == (desired as usize, desired as usize)
    };
    until("every deployment to be ready", || async {
        let mut serving = ServingClient::new(node.channel());
        let request = v1::ListDeploymentsRequest::default();
        let listed = serving.list_deployments(request).await.ok()?.into_inner();
        let all = listed.deployments;
        (!all.is_empty() && all.iter().all(is_ready)).then_some(())
    })
    .await;
}

/// Readings of 20 machines on 20 days; every third one is hot and followed by a failure. One more row has an impossible
/// temperature.
fn readings() -> String {
    let mut csv = "machine,event_time,heat,failed\n".to_owned();
    for number in 0..400 {
        let machine = number % 20;
        let day = 1 + number / 20;
        let failed = number % 3 == 0;
        let heat = number % 10 + if failed { 90 } else { 10 };
        writeln!(csv, "m{machine},2026-01-{day:02}T12:00:00Z,{heat},{failed}").unwrap();
    }
    csv + "m1,2026-01-01T12:00:00Z,-300,true\n"
}
