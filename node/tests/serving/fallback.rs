//! A deployment's fallback when its model fails or times out.

use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::ensemble::{Fallback, fallback::Answer};
use covey_testkit::nodes::{Nodes, until};
use tonic::Code;

use crate::serving::ensembles::{deploy, spec};
use crate::serving::world::{DAY, START, inputs, keys, trips};
use crate::serving::{request, start_with_faults, train_and_deploy};

const HOUR: i64 = DAY / 24;

/// A node with these faults and the deployment `careful`, whose fallback is 0.25.
async fn with_constant_fallback(faults: &'static str, replicas: u32) -> Nodes {
    let cluster = start_with_faults(&[faults]).await;
    train_and_deploy(&cluster, 1).await;
    let value = v1::Ensemble {
        fallback: Some(Fallback {
            answer: Some(Answer::Value(0.25)),
        }),
        ..v1::Ensemble::default()
    };
    let careful = v1::DeploymentSpec {
        replicas,
        ..spec("careful", value)
    };
    deploy(&cluster, careful).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fallback_responds_while_a_normally_fast_model_blocks_on_every_replica() {
    let cluster = with_constant_fallback("serving::call=20*off->pause", 4).await;
    // Each request has a different row, so that none is served from the prediction cache.
    let rows = trips(0..1, 0.0);
    let predict = async |row: usize, timeout| {
        let mut request = tonic::Request::new(v1::PredictRequest {
            deployment: "careful".to_owned(),
            ..request(inputs(&rows[row..=row]), true)
        });
        request.set_timeout(timeout);
        cluster.serving(0).predict(request).await.unwrap().into_inner()
    };
    for row in 0..20 {
        assert!(!predict(row, Duration::from_secs(30)).await.fallback);
    }
    for row in 20..24 {
        let reply = predict(row, Duration::from_secs(1)).await;
        assert_eq!((reply.fallback, reply.predictions), (true, vec![0.25]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fallback_responds_when_the_model_fails_or_times_out() {
    let faults = "serving::score=1*off->1*panic->1*off->1*sleep(2000)->off";
    let cluster = with_constant_fallback(faults, 1).await;
    let sample = &trips(0..1, 0.0)[..3];
    let predict_request = || v1::PredictRequest {
        deployment: "careful".to_owned(),
        ..request(inputs(sample), true)
    };
    let first = cluster
        .serving(0)
        .predict(predict_request())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((first.model.as_str(), first.fallback), ("delay", false));
    let second = cluster
        .serving(0)
        .predict(predict_request())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((second.model.as_str(), second.fallback), ("", true));
    assert_eq!(second.predictions, [0.25; 3]);
    let again = until("the model to respond again", async || {
        let reply = cluster
            .serving(0)
            .predict(predict_request())
            .await
            .unwrap()
            .into_inner();
        (!reply.fallback).then_some(reply)
    })
    .await;
    assert_eq!(again.predictions, first.predictions);
    let mut short_deadline = tonic::Request::new(predict_request());
    short_deadline.set_timeout(Duration::from_millis(500));
    let late = cluster
        .serving(0)
        .predict(short_deadline)
        .await
        .unwrap()
        .into_inner();
    assert_eq!((late.fallback, late.predictions), (true, vec![0.25; 3]));
    let invalid = v1::PredictRequest {
        deployment: "careful".to_owned(),
        ..request(keys(sample), true)
    };
    let error = cluster.serving(0).predict(invalid).await.unwrap_err();
    assert_eq!(
        error.code(),
        Code::InvalidArgument,
        "an invalid request has no fallback"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn fallback_rows_count_in_the_monitors_windows() {
    // The first call goes to the deployment's primary model.
    let cluster = start_with_faults(&["serving::call=1*panic->off"]).await;
    train_and_deploy(&cluster, 1).await;
    let member = v1::ensemble::Member {
        model: "delay".to_owned(),
        target: Some(v1::ensemble::member::Target::Version(1)),
    };
    let ensemble = v1::Ensemble {
        fallback: Some(Fallback {
            answer: Some(Answer::Member(member)),
        }),
        ..v1::Ensemble::default()
    };
    let careful = v1::DeploymentSpec {
        replicas: 1,
        ..spec("careful", ensemble)
    };
    deploy(&cluster, careful).await;
    let monitor = v1::Monitor {
        name: "hourly".to_owned(),
        deployment: "careful".to_owned(),
        window_micros: HOUR,
        rows_min: 100,
        psi_threshold: 0.25,
        js_threshold: 0.5,
        drift_share: 0.5,
        ..v1::Monitor::default()
    };
    let monitor = v1::ApplyMonitorRequest {
        monitor: Some(monitor),
    };
    cluster.monitoring(0).apply_monitor(monitor).await.unwrap();
    let predict_request = v1::PredictRequest {
        deployment: "careful".to_owned(),
        as_of_micros: vec![START + 5 * HOUR + HOUR / 2],
        ..request(inputs(&trips(0..1, 0.0)[..3]), true)
    };
    let reply = cluster
        .serving(0)
        .predict(predict_request)
        .await
        .unwrap()
        .into_inner();
    assert!(reply.fallback && reply.version == 1, "{reply:?}");
    let deployment = "careful".to_owned();
    let flush = v1::FlushDriftRequest {
        deployment: deployment.clone(),
    };
    cluster.monitoring(0).flush_drift(flush).await.unwrap();
    let list = v1::ListDriftRequest {
        deployment,
        ..Default::default()
    };
    let reports = cluster
        .monitoring(0)
        .list_drift(list)
        .await
        .unwrap()
        .into_inner()
        .reports;
    let windows = reports
        .iter()
        .map(|report| (report.window_start_micros - START, report.rows));
    assert_eq!(windows.collect::<Vec<_>>(), [(5 * HOUR, 3)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_output_that_a_constant_fallback_cannot_compute_is_null_unless_it_handles_the_fallback() {
    let cluster = start_with_faults(&["serving::score=1*panic->off"]).await;
    train_and_deploy(&cluster, 1).await;
    let ensemble = v1::Ensemble {
        fallback: Some(Fallback {
            answer: Some(Answer::Value(0.25)),
        }),
        ..v1::Ensemble::default()
    };
    let output = |name: &str, condition: &str| v1::DeploymentOutput {
        name: name.to_owned(),
        expression: format!("case when {condition} then 'stop' else 'go' end"),
        rules: Vec::new(),
    };
    let careful = v1::DeploymentSpec {
        replicas: 1,
        outputs: vec![
            output("by_wind", "trips__wind > 10"),
            output("by_output", "by_wind = 'stop'"),
            output("handled", "is_fallback or trips__wind > 10"),
            output("by_score", "prediction > 0.5"),
        ],
        ..spec("careful", ensemble)
    };
    deploy(&cluster, careful).await;
    let request = v1::PredictRequest {
        deployment: "careful".to_owned(),
        ..request(keys(&trips(0..1, 0.0)[..1]), false)
    };
    let reply = cluster.serving(0).predict(request).await.unwrap().into_inner();
    assert!(reply.fallback);
    let columns = reply.output_values.unwrap().table.unwrap().columns;
    let text = |kind: Option<v1::value::Kind>| match kind {
        Some(v1::value::Kind::StringValue(text)) => text,
        _ => "null".to_owned(),
    };
    let found: Vec<String> = columns.iter().map(|it| text(it.values[0].kind.clone())).collect();
    assert_eq!(found, ["null", "null", "stop", "go"]);
}
