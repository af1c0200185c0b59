//! Fixture: people with an income (PII), a model trained on them, and its predictions.

use covey_client::{Client, TableBuilder, v1};
use covey_testkit::nodes::{Nodes, until};

use crate::access::fixture::start_secured;

const DAY: i64 = 86_400_000_000;
const START: i64 = 20_000 * DAY;
const PEOPLE: i64 = 400;
/// A numeric PII feature.
pub(crate) const INCOME: &str = "people__income";
/// A categorical PII feature.
pub(crate) const TRADE: &str = "people__trade";

/// Returns the event time of each person's row.
fn event_times() -> impl Iterator<Item = i64> {
    (0..PEOPLE).map(|number| START + number * (2 * DAY / PEOPLE))
}

fn names() -> Vec<String> {
    (0..PEOPLE).map(|number| format!("p{number}")).collect()
}

pub(crate) fn view(pii: bool) -> v1::FeatureView {
    let column = |name: &str, data_type: v1::DataType| v1::Column {
        name: name.to_owned(),
        data_type: data_type.into(),
        ..v1::Column::default()
    };
    let minimum = v1::Rule {
        kind: Some(v1::rule::Kind::Min(0.0)),
    };
    let income = v1::Column {
        pii,
        rules: vec![minimum],
        ..column("income", v1::DataType::Float64)
    };
    v1::FeatureView {
        name: "people".to_owned(),
        entity: "person".to_owned(),
        columns: vec![
            income,
            v1::Column {
                pii,
                ..column("trade", v1::DataType::String)
            },
            column("spent", v1::DataType::Float64),
            column("late", v1::DataType::Int64),
            column("asked", v1::DataType::Timestamp),
        ],
        ..v1::FeatureView::default()
    }
}

pub(crate) async fn declare(admin: &Client) {
    let key = v1::JoinKey {
        name: "person".to_owned(),
        data_type: v1::DataType::String.into(),
    };
    let entity = v1::Entity {
        name: "person".to_owned(),
        join_keys: vec![key],
        ..v1::Entity::default()
    };
    let selection = v1::ViewSelection {
        view: "people".to_owned(),
        features: ["income", "trade", "spent"].map(str::to_owned).to_vec(),
        ..v1::ViewSelection::default()
    };
    let service = v1::FeatureService {
        name: "risk".to_owned(),
        views: vec![selection],
        ..v1::FeatureService::default()
    };
    let request = v1::ApplyCatalogRequest {
        entities: vec![entity],
        views: vec![view(true)],
        services: vec![service],
        atomic: false,
        expected_version: None,
    };
    admin.features().apply_catalog(request).await.unwrap();
}

/// Pushes all people, plus one row that is rejected for its income.
pub(crate) async fn push(admin: &Client) {
    let names = names();
    let spent = |number: i64| (number * 37 % 100) as f64;
    let rows = |names: &[String], income: &dyn Fn(i64) -> f64| {
        let count = i64::try_from(names.len()).unwrap();
        TableBuilder::default()
            .texts("person", names.iter().map(String::as_str))
            .numbers("income", (0..count).map(|number| Some(income(number))))
            .texts(
                "trade",
                (0..count).map(|number| if number % 2 == 0 { "baker" } else { "smith" }),
            )
            .numbers("spent", (0..count).map(|number| Some(spent(number))))
            .integers(
                "late",
                (0..count).map(|number| Some(i64::from(spent(number) > 50.0))),
            )
            .times("asked", event_times().take(names.len()).map(|at| at + 1))
            .times("event_time", event_times().take(names.len()))
            .build()
    };
    let request = |rows| v1::PushRequest {
        view: "people".to_owned(),
        rows: Some(rows),
        ..v1::PushRequest::default()
    };
    let good = rows(&names, &|number| 1_000.0 + number as f64);
    let pushed = until("the view accepts rows", || async {
        admin.features().push(request(good.clone())).await.ok()
    });
    assert_eq!(pushed.await.into_inner().refused, Vec::new());
    let bad = rows(&["refused".to_owned()], &|_| -4_711.0);
    let pushed = admin.features().push(request(bad)).await.unwrap().into_inner();
    assert!(pushed.refused[0].reason.contains("-4711"), "{pushed:?}");
}

pub(crate) async fn build(client: &Client, name: &str) -> v1::DatasetManifest {
    let view = v1::spine::ViewSpine {
        view: "people".to_owned(),
        timestamp: "asked".to_owned(),
        from_micros: START,
        until_micros: START + 2 * DAY,
        keep_ties: false,
        at_arrival: false,
        filter: String::new(),
    };
    let spec = v1::DatasetSpec {
        negative_sampling: None,
        keep: Vec::new(),
        name: name.to_owned(),
        service: "risk".to_owned(),
        spine: Some(v1::Spine {
            kind: Some(v1::spine::Kind::View(view)),
        }),
        label: "late".to_owned(),
    };
    let request = v1::BuildDatasetRequest {
        spec: Some(spec),
        ..Default::default()
    };
    let mut messages = client
        .features()
        .build_dataset(request)
        .await
        .unwrap()
        .into_inner();
    let mut manifest = None;
    while let Some(message) = messages.message().await.unwrap() {
        manifest = message.manifest.or(manifest);
    }
    manifest.expect("the last message contains the manifest")
}

/// Trains and deploys a model, requests predictions, and scores their inputs for drift.
async fn serve(admin: &Client) {
    build(admin, "history").await;
    let spec = v1::JobSpec {
        algorithm: "logistic_regression".to_owned(),
        dataset: "history".to_owned(),
        model: "risk".to_owned(),
        alias: "champion".to_owned(),
        ..v1::JobSpec::default()
    };
    let request = v1::SubmitJobRequest {
        id: "first".to_owned(),
        spec: Some(spec),
    };
    run(admin, request).await;
    let spec = v1::DeploymentSpec {
        name: "live".to_owned(),
        model: "risk".to_owned(),
        target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
        log_predictions: true,
        retrieval: Some(v1::Retrieval {
            item: "person".to_owned(),
            ..v1::Retrieval::default()
        }),
        ..v1::DeploymentSpec::default()
    };
    let request = v1::ApplyDeploymentRequest { spec: Some(spec) };
    admin.serving().apply_deployment(request).await.unwrap();
    let monitor = v1::Monitor {
        name: "people".to_owned(),
        deployment: "live".to_owned(),
        window_micros: DAY,
        rows_min: 10,
        psi_threshold: 0.25,
        js_threshold: 0.5,
        drift_share: 0.5,
        ..v1::Monitor::default()
    };
    let request = v1::ApplyMonitorRequest {
        monitor: Some(monitor),
    };
    admin.monitoring().apply_monitor(request).await.unwrap();
    until("the model predicts", || async {
        admin.serving().predict(prediction()).await.ok()
    })
    .await;
    let request = v1::FlushDriftRequest {
        deployment: "live".to_owned(),
    };
    admin.monitoring().flush_drift(request).await.unwrap();
    run(admin, scores()).await;
}

pub(crate) fn prediction() -> v1::PredictRequest {
    let names = names();
    v1::PredictRequest {
        deployment: "live".to_owned(),
        rows: Some(
            TableBuilder::default()
                .texts("person", names.iter().map(String::as_str))
                .build(),
        ),
        as_of_micros: event_times().map(|at| at + 1).collect(),
        ids: names,
        return_features: true,
        ..v1::PredictRequest::default()
    }
}

/// Returns a batch prediction job over the training set.
pub(crate) fn scores() -> v1::SubmitJobRequest {
    let batch = v1::BatchPrediction {
        deployment: "live".to_owned(),
        ..v1::BatchPrediction::default()
    };
    let spec = v1::JobSpec {
        dataset: "history".to_owned(),
        batch: Some(batch),
        ..v1::JobSpec::default()
    };
    v1::SubmitJobRequest {
        id: "scores".to_owned(),
        spec: Some(spec),
    }
}

/// Submits a job and waits until it has succeeded.
pub(crate) async fn run(admin: &Client, request: v1::SubmitJobRequest) {
    let get_request = v1::GetJobRequest {
        id: request.id.clone(),
    };
    admin.training().submit_job(request).await.unwrap();
    until("the job is done", || async {
        let job = admin
            .training()
            .get_job(get_request.clone())
            .await
            .ok()?
            .into_inner();
        assert_ne!(job.state(), v1::JobState::Failed, "{}", job.reason);
        (job.state() == v1::JobState::Succeeded).then_some(())
    })
    .await;
}

/// Starts a secured cluster with the full fixture, and returns it with an `admin` client.
pub(crate) async fn start_with_people() -> (Nodes, Client) {
    let (nodes, admin) = start_secured(1).await;
    declare(&admin).await;
    push(&admin).await;
    serve(&admin).await;
    (nodes, admin)
}
