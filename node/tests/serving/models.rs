//! Model isolation: loading, request batching, panics, rows without a prediction, and memory use.

use std::path::Path;
use std::time::{Duration, Instant};

use covey_proto::v1;
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::process::succeed;
use covey_testkit::terminal::Terminal;
use futures::future::join_all;
use tonic::{Code, Request};

use crate::serving::world::{self, Trip, inputs, trips};
use crate::serving::{request, start_with_faults, start_with_model, train_and_deploy};

#[tokio::test(flavor = "multi_thread")]
async fn a_model_panic_fails_one_request_and_the_replica_keeps_serving() {
    // Three calls panic: the first, the third (a batch of three rows), and the retry of that batch's second row.
    let faults = "serving::call=1*panic->1*off->1*panic->1*off->1*panic->off;serving::explain=1*panic->off";
    let cluster = start_with_faults(&[faults]).await;
    train_and_deploy(&cluster, 1).await;
    let predict_request = || request(inputs(&trips(0..1, 0.0)[..1]), true);
    let failed = cluster.serving(0).predict(predict_request()).await.unwrap_err();
    assert_eq!(failed.code(), Code::Internal);
    let expected = "version 1 of model `delay` failed: it panicked";
    assert!(failed.message().contains(expected), "{}", failed.message());
    let served = cluster
        .serving(0)
        .predict(predict_request())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(served.predictions.len(), 1);
    assert_eq!(replicas(&cluster).await[0].restarts, 0);
    let per_row = v1::PredictRequest {
        row_by_row: true,
        ..request(inputs(&trips(1..2, 0.0)[..3]), true)
    };
    let per_row = cluster.serving(0).predict(per_row).await.unwrap().into_inner();
    assert!(per_row.reasons[1].starts_with(expected), "{:?}", per_row.reasons);
    let served: Vec<bool> = per_row
        .predictions
        .iter()
        .map(|prediction| !prediction.is_nan())
        .collect();
    assert_eq!(served, [true, false, true]);
    let explain = || v1::PredictRequest {
        explain: true,
        ..predict_request()
    };
    let failed = cluster.serving(0).predict(explain()).await.unwrap_err();
    assert!(failed.message().contains(expected), "{}", failed.message());
    let explained = cluster.serving(0).predict(explain()).await.unwrap().into_inner();
    assert!(explained.explanations.is_some());
    let faults = "covey_model_faults_total{fault=\"panic\",model=\"delay\",version=\"1\"}";
    assert_eq!(metric(&cluster, faults), Some(4.0));
    let invalid = request(world::keys(&trips(0..1, 0.0)[..1]), true);
    assert_eq!(
        cluster.serving(0).predict(invalid).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    let failed = metric(&cluster, "covey_predictions_failed_total{deployment=\"live\"}");
    assert_eq!(
        failed,
        Some(2.0),
        "an invalid request is not a deployment failure"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_requests_are_batched_with_bit_identical_results() {
    // A call takes 5 ms however many rows it has.
    let cluster = start_with_faults(&["serving::model=delay(5)"]).await;
    train_and_deploy(&cluster, 1).await;
    world::deploy(&cluster, "alone", 1, 1).await;
    let sample = &trips(1..2, 0.0)[..60];
    let predict = |deployment: &str, trip: &Trip| {
        let mut predict_request = request(inputs(std::slice::from_ref(trip)), true);
        predict_request.deployment = deployment.to_owned();
        let mut client = cluster.serving(0);
        async move {
            client
                .predict(predict_request)
                .await
                .unwrap()
                .into_inner()
                .predictions[0]
        }
    };
    let mut alone = Vec::new();
    for trip in sample {
        alone.push(predict("alone", trip).await.to_bits());
    }
    let together = join_all(sample.iter().map(|trip| predict("live", trip))).await;
    let together: Vec<u64> = together.into_iter().map(f64::to_bits).collect();
    assert_eq!(together, alone);
    let counter = |name: &str, deployment: &str| {
        let name = format!("{name}{{model=\"{deployment}\",version=\"1\"}}");
        metric(&cluster, &name).unwrap()
    };
    for deployment in ["alone", "live"] {
        assert_eq!(counter("nv_inference_count", deployment), 60.0);
        assert_eq!(counter("nv_inference_request_success", deployment), 60.0);
    }
    assert_eq!(counter("nv_inference_exec_count", "alone"), 60.0);
    let calls = counter("nv_inference_exec_count", "live");
    assert!(calls < 30.0, "60 requests took {calls} calls");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_stays_at_its_node_until_a_queue_forms_there() {
    let cluster = start_with_faults(&["serving::model=delay(20)", ""]).await;
    train_and_deploy(&cluster, 2).await;
    let predict = async |trip: &Trip| {
        let predict_request = request(inputs(std::slice::from_ref(trip)), true);
        cluster
            .serving(0)
            .predict(predict_request)
            .await
            .unwrap()
            .into_inner()
            .node
    };
    let sample = trips(1..2, 0.0);
    for trip in &sample[..10] {
        assert_eq!(predict(trip).await, "n1");
    }
    let nodes = join_all(sample[10..70].iter().map(predict)).await;
    assert!(
        nodes.contains(&"n1".to_owned()) && nodes.contains(&"n2".to_owned()),
        "{nodes:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_requests_are_never_scored() {
    // The first call takes three seconds; any further one would panic and be counted.
    let faults = "serving::in_place=return;serving::call=1*delay(3000)->panic";
    let cluster = start_with_faults(&[faults]).await;
    train_and_deploy(&cluster, 1).await;
    let sample = &trips(1..2, 0.0)[..10];
    let predict_request = |trip: &Trip| request(inputs(std::slice::from_ref(trip)), true);
    let mut client = cluster.serving(0);
    let first = predict_request(&sample[0]);
    let first = tokio::spawn(async move { client.predict(first).await });
    let queue_depth = "covey_replica_queue_depth{deployment=\"live\"}";
    until("the first request to be scored", async || {
        (metric(&cluster, queue_depth)? >= 1.0).then_some(())
    })
    .await;
    let late = sample[1..].iter().map(|trip| {
        let mut predict_request = Request::new(predict_request(trip));
        predict_request.set_timeout(Duration::from_millis(100));
        let mut client = cluster.serving(0);
        async move { client.predict(predict_request).await.unwrap_err().code() }
    });
    for code in join_all(late).await {
        assert!(
            [Code::DeadlineExceeded, Code::Cancelled].contains(&code),
            "{code}"
        );
    }
    first.await.unwrap().unwrap();
    let faults = "covey_model_faults_total{fault=\"panic\",model=\"delay\",version=\"1\"}";
    assert_eq!(metric(&cluster, faults), None);
    let last = cluster
        .serving(0)
        .predict(predict_request(&sample[1]))
        .await
        .unwrap_err();
    assert_eq!(
        (last.code(), metric(&cluster, faults)),
        (Code::Internal, Some(1.0))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_call_frees_its_replica_when_it_makes_another_request_time_out() {
    // A call takes 5 ms, and the first one 25 seconds.
    let faults = "serving::model=delay(5);serving::call=1*sleep(25000)->off";
    let cluster = start_with_faults(&[faults]).await;
    train_and_deploy(&cluster, 1).await;
    let sample = &trips(1..2, 0.0)[..2];
    let predict_request = |trip: &Trip| request(inputs(std::slice::from_ref(trip)), true);
    let mut client = cluster.serving(0);
    let first = predict_request(&sample[0]);
    let first = tokio::spawn(async move { client.predict(first).await });
    let queue_depth = "covey_replica_queue_depth{deployment=\"live\"}";
    until("the first request to be scored", async || {
        (metric(&cluster, queue_depth)? >= 1.0).then_some(())
    })
    .await;
    let started = Instant::now();
    until("the first call to be abandoned", async || {
        let mut late = Request::new(predict_request(&sample[1]));
        late.set_timeout(Duration::from_millis(100));
        cluster.serving(0).predict(late).await.unwrap_err();
        first.is_finished().then_some(())
    })
    .await;
    assert!(started.elapsed() < Duration::from_secs(15));
    let failed = first.await.unwrap().unwrap_err();
    let expected = "version 1 of model `delay`, which holds up other requests, did not finish";
    assert_eq!(failed.code(), Code::DeadlineExceeded);
    assert!(failed.message().contains(expected), "{}", failed.message());
    let faults = "covey_model_faults_total{fault=\"overdue\",model=\"delay\",version=\"1\"}";
    assert_eq!(metric(&cluster, faults), Some(1.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_fails_its_trial_is_reported_and_the_previous_one_serves() {
    let cluster = start_with_faults(&["serving::trial=1*off->return"]).await;
    train_and_deploy(&cluster, 1).await;
    assert_eq!(world::train(&cluster, "second", 0.01, "champion").await, 2);
    let replica = until("the replica to report the error", async || {
        let replica = replicas(&cluster).await.pop()?;
        (!replica.error.is_empty()).then_some(replica)
    })
    .await;
    assert_eq!((replica.state.as_str(), replica.version), ("ready", 1));
    let expected = "warming up version 2 of model `delay` failed";
    assert!(replica.error.contains(expected), "{}", replica.error);
    let predict_request = request(inputs(&trips(0..1, 0.0)[..1]), true);
    let served = cluster
        .serving(0)
        .predict(predict_request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(served.version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_rolled_back_while_loading_never_serves() {
    // The second version's trial prediction takes five seconds.
    let faults = "serving::trial=1*off->1*sleep(5000)->off";
    let cluster = start_with_faults(&[faults]).await;
    train_and_deploy(&cluster, 1).await;
    assert_eq!(world::train(&cluster, "second", 0.01, "champion").await, 2);
    let loaded = || metric(&cluster, "covey_models_loaded");
    until("the second version to be loaded", async || {
        (loaded()? >= 2.0).then_some(())
    })
    .await;
    let rollback = v1::SetAliasRequest {
        model: "delay".to_owned(),
        alias: "champion".to_owned(),
        version: 1,
        expected: Some(2),
        reason: "it is worse".to_owned(),
        force: false,
        check_meaning: false,
    };
    cluster.registry(0).set_alias(rollback).await.unwrap();
    assert_eq!(loaded(), Some(2.0), "the rollback does not wait for the trial");
    let predict_request = || request(inputs(&trips(0..1, 0.0)[..1]), true);
    while loaded() > Some(1.0) {
        let served = cluster
            .serving(0)
            .predict(predict_request())
            .await
            .unwrap()
            .into_inner();
        assert_eq!(served.version, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unscored_rows_have_a_reason_and_removing_a_deployment_unloads_its_model() {
    let cluster = start_with_model(1, 1).await;
    import_linear(&cluster);
    let spec = v1::DeploymentSpec {
        name: "linear".to_owned(),
        model: "linear".to_owned(),
        target: Some(v1::deployment_spec::Target::Version(1)),
        replicas: 1,
        ..v1::DeploymentSpec::default()
    };
    let deploy = v1::ApplyDeploymentRequest { spec: Some(spec) };
    cluster.serving(0).apply_deployment(deploy).await.unwrap();
    world::wait_until_ready(&cluster, "linear", 1, 1).await;

    let rows = || {
        let column = |index: usize| {
            let value = |row: usize| v1::Value {
                kind: if (row, index) == (1, 2) { None } else { Some(Kind::Float64Value(0.5)) },
            };
            v1::TableColumn {
                name: format!("x{index}"),
                values: (0..3).map(value).collect(),
            }
        };
        v1::Table {
            columns: (0..LINEAR_INPUTS).map(column).collect(),
            ..v1::Table::default()
        }
    };
    let predict_request = |row_by_row| v1::PredictRequest {
        deployment: "linear".to_owned(),
        row_by_row,
        ..request(rows(), true)
    };
    let error = cluster
        .serving(0)
        .predict(predict_request(false))
        .await
        .unwrap_err();
    let expected = "version 1 of model `linear` returns NaN without `x2`";
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.message().contains(expected), "{}", error.message());
    let served = cluster
        .serving(0)
        .predict(predict_request(true))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(served.reasons, ["", expected, ""]);
    assert!(served.predictions[0].is_finite() && served.predictions[1].is_nan());

    assert_eq!(metric(&cluster, "covey_models_loaded"), Some(2.0));
    for name in ["linear", "live"] {
        let name = name.to_owned();
        let remove = v1::RemoveDeploymentRequest { name };
        cluster.serving(0).remove_deployment(remove).await.unwrap();
    }
    until("both models to be unloaded", async || {
        (metric(&cluster, "covey_models_loaded")? == 0.0).then_some(())
    })
    .await;
}

/// The inputs of the model that [`import_linear`] registers.
const LINEAR_INPUTS: usize = 8;

/// Registers a scikit-learn linear regression, which cannot score a row with a missing input.
fn import_linear(cluster: &Nodes) {
    let file =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../ml/formats/tests/data/onnx/linear_regression.onnx");
    let names: Vec<String> = (0..LINEAR_INPUTS).map(|index| format!("x{index}")).collect();
    let import = format!("model import linear --inputs {} --file", names.join(","));
    succeed(Terminal::new(cluster.node(0)).command(&import).arg(file));
}

/// The replicas of the deployment `live`.
async fn replicas(cluster: &Nodes) -> Vec<v1::Replica> {
    let request = v1::ListDeploymentsRequest {
        name: "live".to_owned(),
    };
    let listed = cluster.serving(0).list_deployments(request).await.unwrap();
    listed.into_inner().deployments.remove(0).replicas
}

/// The value of a metric with its labels; `None` if there is none yet.
pub(crate) fn metric(cluster: &Nodes, name: &str) -> Option<f64> {
    let text = cluster.node(0).metrics();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.map(|value| value.parse().unwrap())
}
