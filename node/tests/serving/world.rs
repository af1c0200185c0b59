//! Test data: trips that are late depending on the wind, with a view, a service, a training set and a model.

use covey_proto::v1;
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Nodes, until};

/// A day, in microseconds.
pub(crate) const DAY: i64 = 86_400_000_000;
/// The time at which the trips begin, in microseconds since the epoch.
pub(crate) const START: i64 = 20_000 * DAY;
pub(crate) const TRIPS_PER_DAY: i64 = 200;

#[derive(Debug, Clone)]
pub(crate) struct Trip {
    pub(crate) id: String,
    pub(crate) at: i64,
    pub(crate) wind: f64,
    pub(crate) origin: &'static str,
    pub(crate) late: bool,
}

/// The trips of some days; `shift` is added to the wind.
pub(crate) fn trips(days: std::ops::Range<i64>, shift: f64) -> Vec<Trip> {
    let numbers = days.start * TRIPS_PER_DAY..days.end * TRIPS_PER_DAY;
    numbers.map(|number| trip(number, shift)).collect()
}

fn trip(number: i64, shift: f64) -> Trip {
    // The fractional parts of the multiples of an irrational number are evenly distributed.
    let spread = |factor: f64| (number as f64 * factor).fract();
    let wind = spread(0.618_033_988) * 10.0 + shift;
    let noise = spread(0.754_877_666) * 6.0 - 3.0;
    Trip {
        id: format!("trip-{number}"),
        at: START + number * (DAY / TRIPS_PER_DAY),
        wind,
        origin: ["EWR", "JFK", "LGA"][usize::try_from(number % 3).unwrap()],
        late: wind + noise > 5.0 + shift,
    }
}

pub(crate) fn column<T>(name: &str, items: &[T], value: impl Fn(&T) -> Kind) -> v1::TableColumn {
    let values = items
        .iter()
        .map(|item| v1::Value {
            kind: Some(value(item)),
        })
        .collect();
    v1::TableColumn {
        name: name.to_owned(),
        values,
    }
}

/// The join keys of trips.
pub(crate) fn keys(trips: &[Trip]) -> v1::Table {
    v1::Table {
        columns: vec![column("trip", trips, |trip| Kind::StringValue(trip.id.clone()))],
        ..v1::Table::default()
    }
}

/// The model's inputs for trips.
pub(crate) fn inputs(trips: &[Trip]) -> v1::Table {
    let wind = column("trips__wind", trips, |trip| Kind::Float64Value(trip.wind));
    let origin = column("trips__origin", trips, |trip| {
        Kind::StringValue(trip.origin.to_owned())
    });
    v1::Table {
        columns: vec![wind, origin],
        ..v1::Table::default()
    }
}

/// Declares the catalog.
pub(crate) async fn declare(cluster: &Nodes) {
    let column = |name: &str, data_type: v1::DataType| v1::Column {
        name: name.to_owned(),
        data_type: data_type.into(),
        ..v1::Column::default()
    };
    let entity = v1::Entity {
        name: "trip".to_owned(),
        description: String::new(),
        join_keys: vec![v1::JoinKey {
            name: "trip".to_owned(),
            data_type: v1::DataType::String.into(),
        }],
        namespace: String::new(),
        ..Default::default()
    };
    let view = v1::FeatureView {
        name: "trips".to_owned(),
        entity: "trip".to_owned(),
        columns: vec![
            column("wind", v1::DataType::Float64),
            column("origin", v1::DataType::String),
            column("late", v1::DataType::Int64),
            column("asked", v1::DataType::Timestamp),
        ],
        ..v1::FeatureView::default()
    };
    let selection = v1::ViewSelection {
        view: "trips".to_owned(),
        features: vec!["wind".to_owned(), "origin".to_owned()],
        ..v1::ViewSelection::default()
    };
    let service = v1::FeatureService {
        name: "delay".to_owned(),
        views: vec![selection],
        ..v1::FeatureService::default()
    };
    let request = v1::ApplyCatalogRequest {
        entities: vec![entity],
        views: vec![view],
        services: vec![service],
        atomic: false,
        expected_version: None,
    };
    cluster.features(0).apply_catalog(request).await.unwrap();
}

/// The columns of the view besides the keys.
pub(crate) fn values(trips: &[Trip]) -> [v1::TableColumn; 5] {
    [
        column("wind", trips, |trip| Kind::Float64Value(trip.wind)),
        column("origin", trips, |trip| Kind::StringValue(trip.origin.to_owned())),
        column("late", trips, |trip| Kind::Int64Value(i64::from(trip.late))),
        column("event_time", trips, |trip| Kind::TimestampMicros(trip.at)),
        column("asked", trips, |trip| Kind::TimestampMicros(trip.at + 1)),
    ]
}

/// Pushes trips as rows of the view.
pub(crate) async fn push(cluster: &Nodes, trips: &[Trip]) {
    let mut rows = keys(trips);
    rows.columns.extend(values(trips));
    let request = v1::PushRequest {
        view: "trips".to_owned(),
        rows: Some(rows),
        ..v1::PushRequest::default()
    };
    let reply = until("the view to accept rows", async || {
        cluster.features(0).push(request.clone()).await.ok()
    })
    .await;
    let reply = reply.into_inner();
    assert_eq!((reply.accepted, reply.refused), (trips.len() as u64, Vec::new()));
}

/// Builds the training set from the first `days` days.
pub(crate) async fn build(cluster: &Nodes, days: i64) {
    let view = v1::spine::ViewSpine {
        view: "trips".to_owned(),
        timestamp: "asked".to_owned(),
        from_micros: START,
        until_micros: START + days * DAY,
        keep_ties: false,
        at_arrival: false,
        filter: String::new(),
    };
    let spec = v1::DatasetSpec {
        negative_sampling: None,
        keep: Vec::new(),
        name: "history".to_owned(),
        service: "delay".to_owned(),
        spine: Some(v1::Spine {
            kind: Some(v1::spine::Kind::View(view)),
        }),
        label: "late".to_owned(),
    };
    let request = v1::BuildDatasetRequest {
        spec: Some(spec),
        ..Default::default()
    };
    let mut progress = cluster
        .features(0)
        .build_dataset(request)
        .await
        .unwrap()
        .into_inner();
    let mut manifest = None;
    while let Some(message) = progress.message().await.unwrap() {
        manifest = message.manifest.or(manifest);
    }
    assert_eq!(
        manifest.expect("the last message contains the manifest").rows,
        (days * TRIPS_PER_DAY).cast_unsigned()
    );
}

/// Trains a version on the newest training set and returns its number.
pub(crate) async fn train(cluster: &Nodes, job: &str, c: f64, alias: &str) -> u64 {
    train_model(cluster, "delay", job, c, alias).await
}

/// Trains a version of this model on the newest training set and returns its number.
pub(crate) async fn train_model(cluster: &Nodes, model: &str, job: &str, c: f64, alias: &str) -> u64 {
    let spec = v1::JobSpec {
        algorithm: "logistic_regression".to_owned(),
        parameters: [("c".to_owned(), c)].into(),
        model: model.to_owned(),
        alias: alias.to_owned(),
        ..v1::JobSpec::default()
    };
    train_as(cluster, job, spec).await
}

/// Trains a version on the newest training set and returns its number.
pub(crate) async fn train_as(cluster: &Nodes, job: &str, spec: v1::JobSpec) -> u64 {
    let spec = v1::JobSpec {
        dataset: "history".to_owned(),
        ..spec
    };
    let request = v1::SubmitJobRequest {
        id: job.to_owned(),
        spec: Some(spec),
    };
    cluster.training(0).submit_job(request).await.unwrap();
    let get = v1::GetJobRequest { id: job.to_owned() };
    let done = until("the job to end", async || {
        let job = cluster.training(0).get_job(get.clone()).await.ok()?.into_inner();
        let open = [v1::JobState::Pending, v1::JobState::Running].contains(&job.state());
        (!open).then_some(job)
    })
    .await;
    assert_eq!(done.state(), v1::JobState::Succeeded, "{}", done.reason);
    done.version
}

/// Declares a deployment of the alias `champion` and waits until all its replicas are ready with `version`.
pub(crate) async fn deploy(cluster: &Nodes, name: &str, replicas: u32, version: u64) {
    deploy_model(cluster, name, "delay", replicas, version).await;
}

/// Deploys the alias `champion` of that model and waits until all its replicas are ready with `version`.
pub(crate) async fn deploy_model(cluster: &Nodes, name: &str, model: &str, replicas: u32, version: u64) {
    let spec = v1::DeploymentSpec {
        name: name.to_owned(),
        model: model.to_owned(),
        target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
        replicas,
        queue_limit: 0,
        log_predictions: true,
        log_retention_micros: None,
        log_sample: None,
        max_staleness_micros: None,
        max_input_lag_micros: None,
        rules_service: String::new(),
        rules_revision: 0,
        retrieval: None,
        outputs: Vec::new(),
        ensemble: None,
        rollout: None,
        scaling: None,
        labels: None,
    };
    let request = v1::ApplyDeploymentRequest { spec: Some(spec) };
    cluster.serving(0).apply_deployment(request).await.unwrap();
    wait_until_ready(cluster, name, replicas as usize, version).await;
}

/// Waits until this number of replicas serve this version.
pub(crate) async fn wait_until_ready(cluster: &Nodes, name: &str, replicas: usize, version: u64) {
    until("the replicas to be ready", async || {
        let request = v1::ListDeploymentsRequest {
            name: name.to_owned(),
        };
        let listed = cluster
            .serving(0)
            .list_deployments(request)
            .await
            .ok()?
            .into_inner();
        let all = &listed.deployments.first()?.replicas;
        let good = all
            .iter()
            .filter(|replica| replica.state == "ready" && replica.version == version);
        (all.len() == replicas && good.count() == replicas).then_some(())
    })
    .await;
}

/// Declares a daily drift monitor on the wind input of `live`. It triggers `pipeline` unless that is empty.
pub(crate) async fn watch_wind(cluster: &Nodes, pipeline: &str) {
    let monitor = Some(v1::Monitor {
        name: "wind".to_owned(),
        deployment: "live".to_owned(),
        window_micros: DAY,
        rows_min: 100,
        psi_threshold: 0.25,
        js_threshold: 0.5,
        drift_share: 0.5,
        watch: vec!["trips__wind".to_owned()],
        pipeline: pipeline.to_owned(),
        ..v1::Monitor::default()
    });
    let request = v1::ApplyMonitorRequest { monitor };
    cluster.monitoring(0).apply_monitor(request).await.unwrap();
}
