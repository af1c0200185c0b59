//! External models: a node starts an Open Inference Protocol server, sends it features, and stops it.

use std::path::Path;
use std::process::{Command, Output};

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::process::assert_success;
use covey_testkit::terminal::Terminal;

use crate::clients::python::Python;
use crate::serving::GROUPS;
use crate::serving::world::{self, Trip, trips};

/// The model server script, which documents its responses.
pub(crate) const SERVER_SCRIPT: &str = "external_model.py";
/// Wind values that trigger special behavior in the server.
const WIND_REJECT: f64 = -1.0;
pub(crate) const WIND_EXIT: f64 = 666.0;
const WIND_RETURN_PID: f64 = 777.0;

pub(crate) fn program() -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
    directory.join(SERVER_SCRIPT).display().to_string()
}

/// Runs `covey model import wind` with these arguments.
pub(crate) fn import(cluster: &Nodes, arguments: &[&str]) -> Output {
    let terminal = Terminal::new(cluster.node(0)).with_tables();
    let mut command = terminal.command("model import wind --alias champion --service delay");
    command.args(arguments).output().unwrap()
}

/// Requests a prediction with `wind` as a raw input.
pub(crate) async fn predict_wind(cluster: &Nodes, wind: f64) -> Result<f64, tonic::Status> {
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
async fn server_pid(cluster: &Nodes) -> String {
    let pid = until("the model server to respond", async || {
        predict_wind(cluster, WIND_RETURN_PID).await.ok()
    })
    .await;
    let pid = format!("{pid}");
    assert!(is_running(&pid), "{pid}");
    pid
}

fn is_running(pid: &str) -> bool {
    // A zombie process has an empty command line.
    std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
}

/// Returns the parent's PID.
fn parent(pid: &str) -> String {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    parent.unwrap().trim().to_owned()
}

async fn wait_for_exit(pid: &str) {
    until("the model server to exit", async || {
        (!is_running(pid)).then_some(())
    })
    .await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn an_external_model_receives_features_and_runs_while_its_version_is_served() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let python = python.command().get_program().to_str().unwrap().to_owned();
    let mut cluster = Nodes::start_with(1, GROUPS, &["--allow-external-models"]).await;
    world::declare(&cluster).await;
    world::push(&cluster, &trips(0..1, 0.0)).await;
    let program = program();
    let inputs = ["--inputs", "trips__wind,trips__origin:text", "--with", &program];
    let command = ["--command", &python, SERVER_SCRIPT, "127.0.0.1:{port}"];
    assert_success(&import(&cluster, &[&inputs[..], &command].concat()));
    world::deploy_model(&cluster, "outside", "wind", 1, 1).await;

    let sample = &trips(0..1, 0.0)[..7];
    let request = v1::PredictRequest {
        deployment: "outside".to_owned(),
        rows: Some(world::keys(sample)),
        ..v1::PredictRequest::default()
    };
    let reply = cluster.serving(0).predict(request).await.unwrap().into_inner();
    let expected = sample
        .iter()
        .map(|trip| 3.0 * trip.wind + trip.origin.len() as f64);
    assert_eq!(reply.predictions, expected.collect::<Vec<_>>());
    let rejected = predict_wind(&cluster, WIND_REJECT).await.unwrap_err();
    assert_eq!(rejected.code(), tonic::Code::InvalidArgument);
    assert!(rejected.message().contains("the wind is negative"), "{rejected}");

    let first = server_pid(&cluster).await;
    let crashed = predict_wind(&cluster, WIND_EXIT).await.unwrap_err();
    assert_eq!(crashed.code(), tonic::Code::Internal, "{crashed}");
    wait_for_exit(&first).await;
    let second = server_pid(&cluster).await;
    assert_ne!(first, second);
    // The server also exits, and is restarted, if its supervisor process is killed.
    let killed = Command::new("kill").args(["-KILL", &parent(&second)]).status();
    assert!(killed.unwrap().success());
    wait_for_exit(&second).await;
    let third = server_pid(&cluster).await;

    // The next version is described by a file, and listens on a Unix socket.
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("wind.yaml");
    let text = format!(
        "command: ['{python}', {SERVER_SCRIPT}, 'unix:{{socket}}']\nanswer: number\nstart_within: 50s\n\
         inputs: [{{name: trips__wind}}, {{name: trips__origin, kind: text}}]\n"
    );
    let file_args = ["--file", file.to_str().unwrap(), "--with", &program];
    std::fs::write(&file, format!("{text}outputs: [time, distance]\n")).unwrap();
    let rejected = import(&cluster, &file_args);
    let stderr = String::from_utf8_lossy(&rejected.stderr);
    assert!(
        !rejected.status.success() && stderr.contains("file.outputs"),
        "{stderr}"
    );
    std::fs::write(&file, text).unwrap();
    assert_success(&import(&cluster, &file_args));
    world::wait_until_ready(&cluster, "outside", 1, 2).await;
    wait_for_exit(&third).await;
    let fourth = server_pid(&cluster).await;
    cluster.node_mut(0).kill();
    wait_for_exit(&fourth).await;
}

/// The first replica of the deployment.
pub(crate) async fn replica(cluster: &Nodes) -> v1::Replica {
    let name = "outside".to_owned();
    let request = v1::ListDeploymentsRequest { name };
    let listed = cluster.serving(0).list_deployments(request).await.unwrap();
    listed.into_inner().deployments[0].replicas[0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_fails_to_start_and_its_predecessor_are_retried_with_backoff() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let python = python.command().get_program().to_str().unwrap().to_owned();
    let cluster = Nodes::start_with(1, GROUPS, &["--allow-external-models"]).await;
    world::declare(&cluster).await;
    let directory = tempfile::tempdir().unwrap();
    let allowed = directory.path().join("allowed");
    let attempt_log = directory.path().join("tries");
    std::fs::write(&allowed, "").unwrap();
    let script = format!(
        "echo $0 >> {}; test -e {} && exec {python} {SERVER_SCRIPT} 127.0.0.1:$1",
        attempt_log.display(),
        allowed.display()
    );
    let program = program();
    for version in ["first", "second"] {
        let inputs = ["--inputs", "trips__wind,trips__origin:text", "--with", &program];
        let command = ["--command", "sh", "-c", &script, version, "{port}"];
        assert_success(&import(&cluster, &[&inputs[..], &command].concat()));
    }
    std::fs::remove_file(&allowed).unwrap();
    std::fs::write(&attempt_log, "").unwrap();
    let spec = v1::DeploymentSpec {
        name: "outside".to_owned(),
        model: "wind".to_owned(),
        target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
        replicas: 1,
        ..v1::DeploymentSpec::default()
    };
    let request = v1::ApplyDeploymentRequest { spec: Some(spec) };
    cluster.serving(0).apply_deployment(request).await.unwrap();
    let attempts = |version: &str| {
        let attempt_log = std::fs::read_to_string(&attempt_log).unwrap();
        attempt_log.lines().filter(|line| *line == version).count()
    };
    until("four attempts", async || (attempts("second") >= 4).then_some(())).await;
    assert!(attempts("first") <= 5, "{} attempts", attempts("first"));
    let error = replica(&cluster).await.error;
    assert!(error.starts_with("version 2 of model `wind`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn external_models_require_operator_opt_in() {
    let cluster = Nodes::start(1, GROUPS).await;
    world::declare(&cluster).await;
    let inputs = ["--inputs", "trips__wind,trips__origin:text"];
    let rejected = import(
        &cluster,
        &[&inputs[..], &["--command", "sleep", "{port}"]].concat(),
    );
    let stderr = String::from_utf8_lossy(&rejected.stderr);
    assert!(
        !rejected.status.success() && stderr.contains("--allow-external-models"),
        "{stderr}"
    );
}
