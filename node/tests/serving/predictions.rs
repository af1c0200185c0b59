//! Predictions by key and from raw inputs, rejected requests, and predictions during a version switch or node failure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use covey_proto::v1;
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Nodes, until};
use tonic::Code;

use crate::serving::world::{self, DAY, START, inputs, keys, trips};
use crate::serving::{request, start_with_faults, start_with_model, train_and_deploy};

#[tokio::test(flavor = "multi_thread")]
async fn predictions_survive_a_version_switch_and_a_node_failure() {
    let mut cluster = start_with_model(3, 3).await;
    predictions_by_key_and_by_value_agree(&cluster).await;
    invalid_inputs_are_reported(&cluster).await;
    switching_the_alias_drops_nothing(&cluster).await;
    losing_a_node_fails_nothing_and_counts_nothing_twice(&mut cluster).await;
    world::wait_until_ready(&cluster, "live", 3, 2).await;
    world::wait_until_ready(&cluster, "far", 2, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_panics_is_restarted_and_its_request_is_served() {
    let cluster = start_with_faults(&["serving::in_place=return;serving::score=2*panic"]).await;
    train_and_deploy(&cluster, 1).await;
    let predict_request = request(inputs(&trips(0..1, 0.0)[..1]), true);
    let reply = cluster
        .serving(0)
        .predict(predict_request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(reply.predictions.len(), 1);
    let deployments = cluster
        .serving(0)
        .list_deployments(v1::ListDeploymentsRequest::default())
        .await
        .unwrap()
        .into_inner()
        .deployments;
    let restarts: Vec<u64> = deployments[0]
        .replicas
        .iter()
        .map(|replica| replica.restarts)
        .collect();
    assert_eq!(restarts, [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_completes_despite_training_supervisor_and_worker_panics() {
    let faults = "training::look=1*panic;training::work=1*panic";
    let cluster = start_with_faults(&[faults]).await;
    world::declare(&cluster).await;
    world::push(&cluster, &trips(0..4, 0.0)).await;
    world::build(&cluster, 4).await;
    assert_eq!(world::train(&cluster, "first", 1.0, "champion").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_an_unreadable_store_serves_features_from_its_peers() {
    let cluster = start_with_faults(&["", "features::read=return", ""]).await;
    train_and_deploy(&cluster, 3).await;
    let sample = &trips(1..2, 0.0)[..40];
    let by_key = || v1::PredictRequest {
        return_features: true,
        ..request(keys(sample), false)
    };
    let degraded = until("the rows to be replicated", async || {
        let reply = cluster.serving(1).predict(by_key()).await.unwrap().into_inner();
        (reply.features == Some(inputs(sample))).then_some(reply)
    })
    .await;
    let healthy = cluster.serving(0).predict(by_key()).await.unwrap().into_inner();
    assert_eq!(degraded.predictions, healthy.predictions);
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_a_deployments_model_separates_predictions_and_drift_counts() {
    let cluster = start_with_model(1, 1).await;
    let predict_request = || v1::PredictRequest {
        as_of_micros: vec![START],
        ..request(inputs(&trips(0..1, 0.0)[..1]), true)
    };
    let before = cluster
        .serving(0)
        .predict(predict_request())
        .await
        .unwrap()
        .into_inner();
    let version = world::train_model(&cluster, "other", "other", 0.000_1, "champion").await;
    assert_eq!(
        (before.version, version),
        (1, 1),
        "both are version 1 of their model"
    );
    world::deploy_model(&cluster, "reference", "other", 1, 1).await;
    let expected = v1::PredictRequest {
        deployment: "reference".to_owned(),
        ..predict_request()
    };
    let expected = cluster.serving(0).predict(expected).await.unwrap().into_inner();
    assert_ne!(expected.predictions, before.predictions);

    world::deploy_model(&cluster, "live", "other", 1, 1).await;
    let after = until("the other model to serve", async || {
        let reply = cluster
            .serving(0)
            .predict(predict_request())
            .await
            .unwrap()
            .into_inner();
        (reply.model == "other").then_some(reply)
    })
    .await;
    assert_eq!(after.predictions, expected.predictions);
    flush(&cluster, 0).await.unwrap();
    let request = v1::ListDriftRequest {
        deployment: "live".to_owned(),
        ..Default::default()
    };
    let reports = cluster
        .monitoring(0)
        .list_drift(request)
        .await
        .unwrap()
        .into_inner()
        .reports;
    let models: BTreeSet<String> = reports.into_iter().map(|report| report.model).collect();
    assert_eq!(models, ["delay".to_owned(), "other".to_owned()].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unserved_version_is_rejected_even_if_no_row_can_be_scored() {
    let cluster = start_with_model(1, 1).await;
    let mut rows = inputs(&trips(0..1, 0.0)[..1]);
    let strong = Kind::StringValue("strong".to_owned());
    rows.columns[0].values = vec![v1::Value { kind: Some(strong) }];
    let predict_request = |version| v1::PredictRequest {
        version,
        row_by_row: true,
        ..request(rows.clone(), true)
    };
    let served = cluster
        .serving(0)
        .predict(predict_request(1))
        .await
        .unwrap()
        .into_inner();
    assert!(
        served.reasons[0].contains("must be a number"),
        "{:?}",
        served.reasons
    );
    let error = cluster.serving(0).predict(predict_request(2)).await.unwrap_err();
    assert_eq!(error.code(), Code::NotFound, "{error}");
}

/// A node is lost while the others serve and flush. The deployment `live` has a replica on every node; `far` does not, so that
/// nodes also forward requests to each other.
async fn losing_a_node_fails_nothing_and_counts_nothing_twice(cluster: &mut Nodes) {
    world::deploy(cluster, "far", 2, 2).await;
    let rows = &trips(0..1, 0.0)[..20];
    let rounds = 100;
    let window = START + 50 * DAY;
    for round in 0..rounds {
        if round == rounds / 4 {
            cluster.node_mut(1).kill();
        }
        let node = [0, 2][round % 2];
        let predict_request = v1::PredictRequest {
            as_of_micros: vec![window],
            ..request(keys(rows), false)
        };
        cluster.serving(node).predict(predict_request).await.unwrap();
        let far = v1::PredictRequest {
            deployment: "far".to_owned(),
            ..request(inputs(rows), true)
        };
        cluster.serving(node).predict(far).await.unwrap();
        if round % 5 == 0 {
            // Without a leader the flush fails; the node keeps its counts and sends them again later.
            drop(flush(cluster, 2).await);
        }
    }
    let counted = until("the counters to be in the log", async || {
        flush(cluster, 0).await.ok()?;
        let request = v1::ListDriftRequest {
            deployment: "live".to_owned(),
            ..Default::default()
        };
        let reports = cluster
            .monitoring(0)
            .list_drift(request)
            .await
            .ok()?
            .into_inner()
            .reports;
        let in_window = reports
            .iter()
            .filter(|report| report.window_start_micros == window);
        let counted = in_window.map(|report| report.rows).sum::<u64>();
        (counted >= (rounds * rows.len()) as u64).then_some(counted)
    })
    .await;
    assert_eq!(counted, (rounds * rows.len()) as u64);
}

async fn flush(cluster: &Nodes, node: usize) -> Result<tonic::Response<v1::FlushDriftReply>, tonic::Status> {
    let request = v1::FlushDriftRequest {
        deployment: "live".to_owned(),
    };
    cluster.monitoring(node).flush_drift(request).await
}

async fn predictions_by_key_and_by_value_agree(cluster: &Nodes) {
    let sample = &trips(1..2, 0.0)[..40];
    let by_key = v1::PredictRequest {
        return_features: true,
        ..request(keys(sample), false)
    };
    let by_key = until("the rows to be replicated", async || {
        let reply = cluster
            .serving(1)
            .predict(by_key.clone())
            .await
            .ok()?
            .into_inner();
        let features = reply.features.clone()?;
        (features == inputs(sample)).then_some(reply)
    })
    .await;
    let by_value = cluster
        .serving(2)
        .predict(request(inputs(sample), true))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(by_key.predictions, by_value.predictions);
    assert_eq!((by_key.model.as_str(), by_key.version), ("delay", 1));
    let one = request(inputs(&sample[..1]), true);
    cluster.serving(2).predict(one.clone()).await.unwrap();
    let again = cluster.serving(2).predict(one).await.unwrap().into_inner();
    assert_eq!((again.cached, again.predictions[0]), (1, by_value.predictions[0]));
    let correct = sample
        .iter()
        .zip(&by_value.predictions)
        .filter(|(trip, late)| trip.late == (**late > 0.5))
        .count();
    assert!(correct > 28, "{correct} of 40 are correct");
}

async fn invalid_inputs_are_reported(cluster: &Nodes) {
    let sample = &trips(1..2, 0.0)[..1];
    let mut incomplete = inputs(sample);
    incomplete.columns.retain(|column| column.name != "trips__wind");
    let error = cluster
        .serving(0)
        .predict(request(incomplete, true))
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(
        error
            .message()
            .contains("column `trips__wind` (a number) is missing"),
        "{}",
        error.message()
    );
    let mut mixed = inputs(sample);
    mixed.columns[0] = world::column("trips__wind", sample, |_| Kind::StringValue("strong".to_owned()));
    let error = cluster
        .serving(0)
        .predict(request(mixed, true))
        .await
        .unwrap_err();
    assert!(
        error
            .message()
            .contains("`trips__wind` of row 0 must be a number"),
        "{}",
        error.message()
    );
    let unknown = v1::PredictRequest {
        deployment: "nothing".to_owned(),
        ..request(inputs(sample), true)
    };
    assert_eq!(
        cluster.serving(0).predict(unknown).await.unwrap_err().code(),
        Code::NotFound
    );
}

async fn switching_the_alias_drops_nothing(cluster: &Nodes) {
    let stop = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicU64::new(0));
    let clients: Vec<_> = (0..3)
        .map(|node| {
            let mut client = cluster.serving(node);
            let stop = Arc::clone(&stop);
            let served = Arc::clone(&served);
            tokio::spawn(async move {
                let mut versions = BTreeSet::new();
                while !stop.load(Ordering::Relaxed) {
                    let reply = client
                        .predict(request(inputs(&trips(0..1, 0.0)[..1]), true))
                        .await
                        .unwrap();
                    versions.insert(reply.into_inner().version);
                    served.fetch_add(1, Ordering::Relaxed);
                }
                versions
            })
        })
        .collect();
    let second = world::train(cluster, "second", 0.01, "").await;
    let change = v1::SetAliasRequest {
        model: "delay".to_owned(),
        alias: "champion".to_owned(),
        version: second,
        expected: Some(1),
        reason: "test".to_owned(),
        force: false,
        check_meaning: false,
    };
    cluster.registry(1).set_alias(change).await.unwrap();
    world::wait_until_ready(cluster, "live", 3, second).await;
    stop.store(true, Ordering::Relaxed);
    for task in clients {
        assert!(task.await.unwrap().is_superset(&[1].into()));
    }
    assert!(served.load(Ordering::Relaxed) > 10);
    let latest = cluster
        .serving(0)
        .predict(request(inputs(&trips(0..1, 0.0)[..1]), true))
        .await
        .unwrap();
    assert_eq!(latest.into_inner().version, second);
}
