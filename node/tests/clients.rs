//! Open Inference Protocol interoperability: the unmodified Triton and KServe Python clients against a real node, each in its own
//! process, and external model servers that a node runs as processes or containers.

mod containers;
mod external;
mod python;

use std::path::Path;

use covey_proto::v1;
use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;
use python::Python;
use serde_json::json;

use crate::serving::world::{Trip, trips};
use crate::serving::{GROUPS, world};

const SCRIPTS: [&str; 4] = [
    "triton_grpc.py",
    "triton_http.py",
    "triton_asyncio.py",
    "kserve_clients.py",
];

#[tokio::test(flavor = "multi_thread")]
async fn unmodified_triton_and_kserve_clients_work_with_a_node() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let cluster = Nodes::start(1, GROUPS).await;
    world::declare(&cluster).await;
    world::push(&cluster, &trips(0..4, 0.0)).await;
    world::build(&cluster, 4).await;
    let version = world::train(&cluster, "first", 1.0, "champion").await;
    world::deploy(&cluster, "live", 1, version).await;
    register_shapes(&cluster);

    let sample = &trips(1..2, 0.0)[..5];
    let fixture = json!({
        "address": cluster.node(0).api(),
        "trips": sample.iter().map(|trip| &trip.id).collect::<Vec<_>>(),
        "wind": sample.iter().map(|trip| trip.wind).collect::<Vec<_>>(),
        "origin": sample.iter().map(|trip| trip.origin).collect::<Vec<_>>(),
        "predictions": predictions(&cluster, sample).await,
    });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("facts.json");
    std::fs::write(&file, fixture.to_string()).unwrap();
    for script in SCRIPTS {
        let python = python.clone();
        let file = file.clone();
        let result = tokio::task::spawn_blocking(move || python.run(script, &file)).await;
        result.unwrap();
    }
    assert_triton_metrics(&cluster);
}

/// Registers a three-class LightGBM model for the clients to deploy.
fn register_shapes(cluster: &Nodes) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/shapes.lightgbm.txt");
    let terminal = Terminal::new(cluster.node(0));
    let import = ["model", "import", "shapes", "--file", file.to_str().unwrap()];
    let rejected = terminal.run(&[&import[..], &["--alias", "no name"]].concat());
    let stderr = String::from_utf8_lossy(&rejected.stderr);
    assert!(!rejected.status.success() && stderr.contains("alias"), "{stderr}");
    let card = terminal.json(&import);
    assert_eq!(card["version"], 1, "the rejected import created no version");
}

/// Returns the native API's predictions for these trips.
async fn predictions(cluster: &Nodes, trips: &[Trip]) -> Vec<f64> {
    let request = v1::PredictRequest {
        deployment: "live".to_owned(),
        rows: Some(world::keys(trips)),
        ..v1::PredictRequest::default()
    };
    let reply = cluster.serving(0).predict(request).await.unwrap();
    reply.into_inner().predictions
}

/// Checks the deployment's counters, with the labels that dashboards select on.
fn assert_triton_metrics(cluster: &Nodes) {
    let text = cluster.node(0).metrics();
    let value = |name: &str| {
        let start = format!("{name}{{model=\"live\",version=\"1\"}} ");
        let found = text.lines().find_map(|line| line.strip_prefix(&start));
        let found = found.unwrap_or_else(|| panic!("no {start}"));
        found.parse::<f64>().unwrap()
    };
    let requests = value("nv_inference_request_success");
    let executions = value("nv_inference_exec_count");
    assert!(
        requests > executions && executions > 0.0,
        "{requests} {executions}"
    );
    let hits = value("nv_cache_num_hits_per_model");
    assert!(hits > 0.0, "the clients request the same trips");
    assert!(value("nv_inference_compute_infer_duration_us") > 0.0);
}
