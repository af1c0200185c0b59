//! Drift is counted once, scored, reported as an alert and followed by a pipeline run; labels may arrive late.

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};

use crate::serving::world::{self, DAY, START, Trip, keys, trips};
use crate::serving::{request, start_with_model};

#[tokio::test(flavor = "multi_thread")]
async fn drift_is_counted_once_and_leads_to_a_better_champion() {
    let cluster = start_with_model(1, 2).await;
    watch(&cluster).await;
    // The data changes: the wind is stronger, and so is the limit above which a trip is late.
    let changed = trips(4..7, 8.0);
    world::push(&cluster, &changed).await;
    for (number, chunk) in changed.chunks(30).enumerate() {
        serve(&cluster, chunk).await;
        if number % 4 == 0 {
            flush(&cluster).await;
        }
    }
    flush(&cluster).await;
    let reports = reports(&cluster).await;
    let rows: Vec<(i64, u64)> = reports
        .iter()
        .map(|report| ((report.window_start_micros - START) / DAY, report.rows))
        .collect();
    assert_eq!(rows, [(4, 200), (5, 200), (6, 200)]);
    assert!(reports.iter().all(|report| report.drifted), "{reports:?}");
    labels_measure_prediction_quality(&cluster, &changed).await;
    an_alert_has_started_the_pipeline(&cluster).await;
}

/// Declares a pipeline and a monitor that starts it.
async fn watch(cluster: &Nodes) {
    let pipeline = v1::Pipeline {
        name: "retrain".to_owned(),
        model: "delay".to_owned(),
        alias: "champion".to_owned(),
        dataset: "history".to_owned(),
        lookback_micros: DAY,
        algorithm: "logistic_regression".to_owned(),
        holdout_micros: DAY / 4,
        gate_metric: "log_loss".to_owned(),
        gate_margin: 0.01,
        cooldown_micros: 100 * DAY,
        ..v1::Pipeline::default()
    };
    let request = v1::ApplyPipelineRequest {
        pipeline: Some(pipeline),
    };
    cluster.monitoring(0).apply_pipeline(request).await.unwrap();
    world::watch_wind(cluster, "retrain").await;
}

async fn serve(cluster: &Nodes, trips: &[Trip]) {
    let predict_request = v1::PredictRequest {
        as_of_micros: trips.iter().map(|trip| trip.at + 1).collect(),
        ids: trips.iter().map(|trip| trip.id.clone()).collect(),
        ..request(keys(trips), false)
    };
    cluster.serving(0).predict(predict_request).await.unwrap();
}

async fn flush(cluster: &Nodes) {
    let request = v1::FlushDriftRequest {
        deployment: "live".to_owned(),
    };
    cluster.monitoring(0).flush_drift(request).await.unwrap();
}

async fn reports(cluster: &Nodes) -> Vec<v1::DriftReport> {
    let request = v1::ListDriftRequest {
        deployment: "live".to_owned(),
        ..Default::default()
    };
    cluster
        .monitoring(0)
        .list_drift(request)
        .await
        .unwrap()
        .into_inner()
        .reports
}

async fn labels_measure_prediction_quality(cluster: &Nodes, served: &[Trip]) {
    let label = |trip: &Trip| v1::Label {
        id: trip.id.clone(),
        label: f64::from(u8::from(trip.late)),
        class_name: String::new(),
    };
    let mut labels: Vec<v1::Label> = served.iter().map(label).collect();
    labels.push(v1::Label {
        id: "nobody".to_owned(),
        label: 1.0,
        class_name: String::new(),
    });
    let request = v1::RecordLabelsRequest {
        deployment: "live".to_owned(),
        labels,
        request_id: vec![7; 16].into(),
        correct: false,
    };
    for _ in 0..2 {
        let reply = cluster
            .monitoring(0)
            .record_labels(request.clone())
            .await
            .unwrap()
            .into_inner();
        assert_eq!(
            (reply.joined, reply.unmatched),
            (served.len() as u64, 1),
            "a retry gets the same response"
        );
    }
    let request = v1::ListDriftRequest {
        deployment: "live".to_owned(),
        ..Default::default()
    };
    let windows = cluster
        .monitoring(0)
        .get_performance(request)
        .await
        .unwrap()
        .into_inner()
        .windows;
    assert_eq!(
        windows.iter().map(|window| window.labels).sum::<u64>(),
        served.len() as u64
    );
    assert!(
        windows
            .iter()
            .all(|window| window.auc > 0.8 && window.log_loss > 0.5),
        "{windows:?}"
    );
}

async fn an_alert_has_started_the_pipeline(cluster: &Nodes) {
    let request = v1::ListDriftRequest {
        deployment: "live".to_owned(),
        ..Default::default()
    };
    let alerts = cluster
        .monitoring(0)
        .list_alerts(request)
        .await
        .unwrap()
        .into_inner()
        .alerts;
    assert_eq!(alerts.len(), 3);
    assert!(
        alerts[0].features.contains(&"trips__wind".to_owned()),
        "{alerts:?}"
    );
    let request = v1::ListPipelineRunsRequest {
        pipeline: "retrain".to_owned(),
    };
    let run = until("the run to end", async || {
        let runs = cluster
            .monitoring(0)
            .list_pipeline_runs(request.clone())
            .await
            .ok()?
            .into_inner()
            .runs;
        assert!(runs.len() <= 1, "the cool-down allows one run");
        runs.into_iter()
            .next()
            .filter(|run| ["promoted", "kept", "failed"].contains(&run.stage.as_str()))
    })
    .await;
    assert_eq!(
        (run.stage.as_str(), run.candidate, run.champion),
        ("promoted", 2, 1),
        "{run:?}"
    );
    assert!(run.candidate_metric < run.champion_metric, "{run:?}");
    world::wait_until_ready(cluster, "live", 2, 2).await;
}
