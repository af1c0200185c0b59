//! External models: a node starts an Open Inference Protocol server, sends it features, and stops it.

use std::path::Path;
use std::process::{Command, Output};

use covey_proto::v1;

use crate::clients::python::Python;
use crate::serving::cluster::{Cluster, until};
use crate::serving::world::{self, Trip, trips};

/// The model server script, which documents its responses.
pub(crate) const PROGRAM: &str = "external_model.py";
/// Wind values that trigger special behavior in the server.
const REFUSED: f64 = -1.0;
pub(crate) const ENDS: f64 = 666.0;
const TELLS_ID: f64 = 777.0;

pub(crate) fn program() -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
    folder.join(PROGRAM).display().to_string()
}

/// Runs `covey model import wind` with these arguments.
pub(crate) fn import(cluster: &Cluster, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_covey"))
        .args(["--endpoint", &format!("http://{}", cluster.address(0))])
        .args([
            "model",
            "import",
            "wind",
            "--alias",
            "champion",
            "--service",
            "delay",
        ])
        .args(arguments)
        .output()
        .unwrap()
}

pub(crate) fn succeeded(output: &Output) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}

/// Requests a prediction with `wind` as a raw input.
pub(crate) async fn ask(cluster: &Cluster, wind: f64) -> Result<f64, tonic::Status> {
    let trip = Trip {
        wind,
        ..trips(0..1, 0.0)[0].clone()
    };
    let request = v1::PredictRequest {
        deployment: "outside".to_owned(),
        rows: Some(world::inputs(&[trip])),
        raw: true,
        ..v1::PredictRequest::default()
    };
    let reply = cluster.serving(0).predict(request).await?;
    Ok(reply.into_inner().predictions[0])
}

/// Returns the model server's PID.
async fn process(cluster: &Cluster) -> String {
    let id = until("the model server to respond", async || {
        ask(cluster, TELLS_ID).await.ok()
    })
    .await;
    let id = format!("{id}");
    assert!(runs(&id), "{id}");
    id
}

fn runs(id: &str) -> bool {
    // A zombie process has an empty command line.
    std::fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| !line.is_empty())
}

/// Returns the parent's PID.
fn parent(id: &str) -> String {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    parent.unwrap().trim().to_owned()
}

async fn ends(id: &str) {
    until("the model server to exit", async || (!runs(id)).then_some(())).await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_program_gets_the_features_and_lives_as_long_as_its_version_is_served() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let python = python.command().get_program().to_str().unwrap().to_owned();
    let mut cluster = Cluster::start_with_options(1, &["--allow-external-models"]).await;
    world::declare(&cluster).await;
    world::push(&cluster, &trips(0..1, 0.0)).await;
    let program = program();
    let inputs = ["--inputs", "trips__wind,trips__origin:text", "--with", &program];
    let command = ["--command", &python, PROGRAM, "127.0.0.1:{port}"];
    succeeded(&import(&cluster, &[&inputs[..], &command].concat()));
    world::deploy_model(&cluster, "outside", "wind", (1, 1)).await;

    let some = &trips(0..1, 0.0)[..7];
    let request = v1::PredictRequest {
        deployment: "outside".to_owned(),
        rows: Some(world::keys(some)),
        ..v1::PredictRequest::default()
    };
    let reply = cluster.serving(0).predict(request).await.unwrap().into_inner();
    let expected = some.iter().map(|trip| 3.0 * trip.wind + trip.origin.len() as f64);
    assert_eq!(reply.predictions, expected.collect::<Vec<_>>());
    let refused = ask(&cluster, REFUSED).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    assert!(refused.message().contains("the wind is negative"), "{refused}");

    let first = process(&cluster).await;
    let ended = ask(&cluster, ENDS).await.unwrap_err();
    assert_eq!(ended.code(), tonic::Code::Internal, "{ended}");
    ends(&first).await;
    let second = process(&cluster).await;
    assert_ne!(first, second);
    // The server also exits, and is restarted, if its supervisor process is killed.
    let killed = Command::new("kill").args(["-KILL", &parent(&second)]).status();
    assert!(killed.unwrap().success());
    ends(&second).await;
    let third = process(&cluster).await;

    // The next version is described by a file, and listens on a Unix socket.
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("wind.yaml");
    let text = format!(
        "command: ['{python}', {PROGRAM}, 'unix:{{socket}}']\nanswer: number\nstart_within: 50s\n\
         inputs: [{{name: trips__wind}}, {{name: trips__origin, kind: text}}]\n"
    );
    let described = ["--file", file.to_str().unwrap(), "--with", &program];
    std::fs::write(&file, format!("{text}outputs: [time, distance]\n")).unwrap();
    let refused = import(&cluster, &described);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && said.contains("file.outputs"),
        "{said}"
    );
    std::fs::write(&file, text).unwrap();
    succeeded(&import(&cluster, &described));
    world::ready(&cluster, "outside", (1, 2)).await;
    ends(&third).await;
    let fourth = process(&cluster).await;
    cluster.kill(0).await;
    ends(&fourth).await;
}

/// The first replica of the deployment.
pub(crate) async fn replica(cluster: &Cluster) -> v1::Replica {
    let name = "outside".to_owned();
    let request = v1::ListDeploymentsRequest { name };
    let listed = cluster.serving(0).list_deployments(request).await.unwrap();
    listed.into_inner().deployments[0].replicas[0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_does_not_start_is_tried_less_and_less_and_so_is_the_one_before() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let python = python.command().get_program().to_str().unwrap().to_owned();
    let cluster = Cluster::start_with_options(1, &["--allow-external-models"]).await;
    world::declare(&cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let (allowed, tries) = (folder.path().join("allowed"), folder.path().join("tries"));
    std::fs::write(&allowed, "").unwrap();
    let script = format!(
        "echo $0 >> {}; test -e {} && exec {python} {PROGRAM} 127.0.0.1:$1",
        tries.display(),
        allowed.display()
    );
    let program = program();
    for version in ["first", "second"] {
        let inputs = ["--inputs", "trips__wind,trips__origin:text", "--with", &program];
        let command = ["--command", "sh", "-c", &script, version, "{port}"];
        succeeded(&import(&cluster, &[&inputs[..], &command].concat()));
    }
    std::fs::remove_file(&allowed).unwrap();
    std::fs::write(&tries, "").unwrap();
    let spec = v1::DeploymentSpec {
        name: "outside".to_owned(),
        model: "wind".to_owned(),
        target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
        replicas: 1,
        ..v1::DeploymentSpec::default()
    };
    let request = v1::ApplyDeploymentRequest { spec: Some(spec) };
    cluster.serving(0).apply_deployment(request).await.unwrap();
    let tried = |version: &str| {
        let tries = std::fs::read_to_string(&tries).unwrap();
        tries.lines().filter(|line| *line == version).count()
    };
    until("four attempts", async || (tried("second") >= 4).then_some(())).await;
    assert!(tried("first") <= 5, "{} attempts", tried("first"));
    let error = replica(&cluster).await.error;
    assert!(error.starts_with("version 2 of model `wind`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_no_program_unless_it_is_allowed() {
    let cluster = Cluster::start(1).await;
    world::declare(&cluster).await;
    let inputs = ["--inputs", "trips__wind,trips__origin:text"];
    let refused = import(
        &cluster,
        &[&inputs[..], &["--command", "sleep", "{port}"]].concat(),
    );
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && said.contains("--allow-external-models"),
        "{said}"
    );
}
