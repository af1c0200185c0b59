//! Open Inference Protocol interoperability: the unmodified Triton and KServe Python clients against a real node, each in its own
//! process, and external model servers that a node runs as processes or containers.

mod containers;
mod external;
mod python;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use covey_proto::v1;
use python::Python;
use serde_json::json;

use crate::serving::cluster::Cluster;
use crate::serving::world;
use crate::serving::world::{Trip, trips};

const SCRIPTS: [&str; 4] = [
    "triton_grpc.py",
    "triton_http.py",
    "triton_asyncio.py",
    "kserve_clients.py",
];

#[tokio::test(flavor = "multi_thread")]
async fn unmodified_triton_and_kserve_clients_work_with_a_node() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let cluster = Cluster::start(1).await;
    world::declare(&cluster).await;
    world::push(&cluster, &trips(0..4, 0.0)).await;
    world::build(&cluster, 4).await;
    let version = world::train(&cluster, "first", 1.0, "champion").await;
    world::deploy(&cluster, "live", 1, version).await;
    register_shapes(&cluster);

    let sample = &trips(1..2, 0.0)[..5];
    let fixture = json!({
        "address": cluster.address(0),
        "trips": sample.iter().map(|trip| &trip.id).collect::<Vec<_>>(),
        "wind": sample.iter().map(|trip| trip.wind).collect::<Vec<_>>(),
        "origin": sample.iter().map(|trip| trip.origin).collect::<Vec<_>>(),
        "predictions": predictions(&cluster, sample).await,
    });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("facts.json");
    std::fs::write(&file, fixture.to_string()).unwrap();
    for script in SCRIPTS {
        let (python, file) = (python.clone(), file.clone());
        let result = tokio::task::spawn_blocking(move || python.run(script, &file)).await;
        result.unwrap();
    }
    assert_triton_metrics(&cluster);
}

/// Registers a three-class LightGBM model for the clients to deploy.
fn register_shapes(cluster: &Cluster) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/shapes.lightgbm.txt");
    let endpoint = format!("http://{}", cluster.address(0));
    let import = |extra_args: &[&str]| {
        let mut import = Command::new(env!("CARGO_BIN_EXE_covey"));
        import.args(["model", "import", "shapes", "--file"]).arg(&file);
        import.args(["--output", "json", "--endpoint", &endpoint]);
        import.args(extra_args).output().unwrap()
    };
    let rejected = import(&["--alias", "no name"]);
    let stderr = String::from_utf8_lossy(&rejected.stderr);
    assert!(!rejected.status.success() && stderr.contains("alias"), "{stderr}");
    let output = import(&[]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let card: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(card["version"], 1, "the rejected import created no version");
}

/// Returns the native API's predictions for these trips.
async fn predictions(cluster: &Cluster, trips: &[Trip]) -> Vec<f64> {
    let request = v1::PredictRequest {
        deployment: "live".to_owned(),
        rows: Some(world::keys(trips)),
        ..v1::PredictRequest::default()
    };
    let reply = cluster.serving(0).predict(request).await.unwrap();
    reply.into_inner().predictions
}

/// Checks the deployment's counters, with the labels that dashboards select on.
fn assert_triton_metrics(cluster: &Cluster) {
    let mut stream = TcpStream::connect(cluster.address(0)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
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
