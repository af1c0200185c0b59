//! Test data for training: trips that are late depending on the wind, as a training set in a cluster.

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_proto::v1::training_client::TrainingClient;
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::registry::download;
use tonic::Status;
use tonic::transport::Channel;

pub(crate) const DAY: i64 = 86_400_000_000;
pub(crate) const START: i64 = 20_000 * DAY;
/// The number of trips in the training set; enough for several partitions, and for training steps that take some time.
const TRIPS: i64 = 40_000;
const PUSH_ROWS: i64 = 5_000;
const MODEL: &str = "lateness";

/// The cluster, accessed through one node.
pub(crate) struct TrainingFixture {
    channel: Channel,
}

impl TrainingFixture {
    /// Declares the catalog, pushes the trips and builds the training set.
    pub(crate) async fn prepare(nodes: &Nodes, position: usize) -> Self {
        let fixture = Self::connect(nodes, position);
        let mut features = fixture.features();
        features.apply_catalog(catalog()).await.unwrap();
        for from in (0..TRIPS).step_by(usize::try_from(PUSH_ROWS).unwrap()) {
            let request = v1::PushRequest {
                view: "trips".to_owned(),
                rows: Some(trips(from..from + PUSH_ROWS)),
                producer: "trips".to_owned(),
                sequence: u64::try_from(from / PUSH_ROWS + 1).unwrap(),
                ..v1::PushRequest::default()
            };
            let reply = features.push(request).await.unwrap().into_inner();
            assert_eq!(
                reply.accepted,
                u64::try_from(PUSH_ROWS).unwrap(),
                "{:?}",
                reply.refused.first()
            );
        }
        fixture.build("trips", "late").await;
        fixture
    }

    /// Builds a training set of all trips with this label.
    pub(crate) async fn build(&self, name: &str, label: &str) {
        let spine = v1::spine::ViewSpine {
            view: "trips".to_owned(),
            timestamp: "asked".to_owned(),
            from_micros: START,
            until_micros: START + 400 * DAY,
            keep_ties: false,
            at_arrival: false,
            filter: String::new(),
        };
        let spec = v1::DatasetSpec {
            negative_sampling: None,
            keep: Vec::new(),
            name: name.to_owned(),
            service: "wind_only".to_owned(),
            spine: Some(v1::Spine {
                kind: Some(v1::spine::Kind::View(spine)),
            }),
            label: label.to_owned(),
        };
        let mut progress = self
            .features()
            .build_dataset(v1::BuildDatasetRequest {
                spec: Some(spec),
                ..Default::default()
            })
            .await
            .unwrap()
            .into_inner();
        let mut manifest = None;
        while let Some(step) = progress.message().await.unwrap() {
            manifest = step.manifest.or(manifest);
        }
        let manifest = manifest.expect("a manifest");
        assert_eq!(manifest.rows, u64::try_from(TRIPS).unwrap());
        assert!(manifest.partitions.len() > 1, "the test needs several partitions");
    }

    /// The same cluster, accessed through another node.
    pub(crate) fn connect(nodes: &Nodes, position: usize) -> Self {
        Self {
            channel: nodes.channel_without_timeout(position),
        }
    }

    pub(crate) fn features(&self) -> FeaturesClient<Channel> {
        FeaturesClient::new(self.channel.clone())
    }

    pub(crate) fn registry(&self) -> RegistryClient<Channel> {
        RegistryClient::new(self.channel.clone())
    }

    fn training(&self) -> TrainingClient<Channel> {
        TrainingClient::new(self.channel.clone())
    }

    /// Trains a model and returns the digest of its file.
    pub(crate) async fn train(&self, id: &str, algorithm: &str) -> String {
        self.submit(id, algorithm).await;
        self.wait_for_model(id).await
    }

    /// Submits a job.
    pub(crate) async fn submit(&self, id: &str, algorithm: &str) {
        self.try_submit(id, |spec| spec.algorithm = algorithm.to_owned())
            .await
            .unwrap();
    }

    /// Submits a job after `change` has modified its specification.
    pub(crate) async fn try_submit(
        &self,
        id: &str,
        change: impl FnOnce(&mut v1::JobSpec),
    ) -> Result<v1::Job, Status> {
        let mut spec = v1::JobSpec {
            dataset: "trips".to_owned(),
            algorithm: "logistic_regression".to_owned(),
            seed: 7,
            model: MODEL.to_owned(),
            ..v1::JobSpec::default()
        };
        change(&mut spec);
        let request = v1::SubmitJobRequest {
            id: id.to_owned(),
            spec: Some(spec),
        };
        self.training()
            .submit_job(request)
            .await
            .map(tonic::Response::into_inner)
    }

    /// Submits a job without an id. The cluster derives the id from this request id.
    pub(crate) async fn submit_as(&self, request_id: &str) -> v1::Job {
        let spec = v1::JobSpec {
            dataset: "trips".to_owned(),
            algorithm: "logistic_regression".to_owned(),
            model: MODEL.to_owned(),
            ..v1::JobSpec::default()
        };
        let request = v1::SubmitJobRequest {
            id: String::new(),
            spec: Some(spec),
        };
        let submitted = self
            .training()
            .submit_job(with_request_id(request, request_id))
            .await;
        submitted.unwrap().into_inner()
    }

    /// Creates the model, which is the first step of such a submission.
    pub(crate) async fn create_model(&self, request_id: &str) {
        let request = v1::CreateModelRequest {
            name: MODEL.to_owned(),
            ..v1::CreateModelRequest::default()
        };
        self.registry()
            .create_model(with_request_id(request, request_id))
            .await
            .unwrap();
    }

    /// Waits until the job has succeeded and returns the digest of its model file.
    pub(crate) async fn wait_for_model(&self, id: &str) -> String {
        let is_final = |job: &v1::Job| !matches!(job.state(), v1::JobState::Pending | v1::JobState::Running);
        // The timeout applies per step, so a slow machine may take as long as it needs.
        let mut step = 0;
        let job = loop {
            let job = until(&format!("job {id} advances past step {step}"), || async {
                self.job(id).await.filter(|job| is_final(job) || job.step > step)
            })
            .await;
            if is_final(&job) {
                break job;
            }
            step = job.step;
        };
        assert_eq!(job.state(), v1::JobState::Succeeded, "{}", job.reason);
        let version = self.version(job.version).await;
        version.spec.expect("a specification").artifacts.remove(0).sha256
    }

    /// A job; `None` if it does not exist or the cluster does not respond.
    pub(crate) async fn job(&self, id: &str) -> Option<v1::Job> {
        let request = v1::GetJobRequest { id: id.to_owned() };
        self.training()
            .get_job(request)
            .await
            .ok()
            .map(tonic::Response::into_inner)
    }

    pub(crate) async fn version(&self, number: u64) -> v1::ModelVersion {
        let which = Some(v1::get_version_request::Which::Number(number));
        let request = v1::GetVersionRequest {
            model: MODEL.to_owned(),
            which,
        };
        self.registry().get_version(request).await.unwrap().into_inner()
    }

    /// The number of the model's versions.
    pub(crate) async fn versions(&self) -> usize {
        let request = v1::ListVersionsRequest {
            model: MODEL.to_owned(),
        };
        self.registry()
            .list_versions(request)
            .await
            .unwrap()
            .into_inner()
            .versions
            .len()
    }

    /// Registers a version.
    pub(crate) async fn create_version(&self, spec: v1::VersionSpec) -> Result<v1::ModelVersion, Status> {
        let request = v1::CreateVersionRequest {
            model: MODEL.to_owned(),
            spec: Some(spec),
        };
        self.registry()
            .create_version(request)
            .await
            .map(tonic::Response::into_inner)
    }

    /// Moves the alias `champion`.
    pub(crate) async fn set_alias(&self, version: u64, expected: Option<u64>) -> Result<(), Status> {
        let model = MODEL.to_owned();
        let alias = "champion".to_owned();
        let request = v1::SetAliasRequest {
            model,
            alias,
            version,
            expected,
            reason: "a test".to_owned(),
            force: false,
            check_meaning: false,
        };
        self.registry().set_alias(request).await.map(|_| ())
    }

    /// The history of the alias `champion`. With a timestamp, only the entry in effect at that time.
    pub(crate) async fn alias_history(&self, at_micros: Option<i64>) -> Vec<v1::AliasMove> {
        let request = v1::AliasHistoryRequest {
            model: MODEL.to_owned(),
            alias: "champion".to_owned(),
            at_micros,
        };
        self.registry()
            .alias_history(request)
            .await
            .unwrap()
            .into_inner()
            .moves
    }

    /// Downloads a file from the registry.
    pub(crate) async fn download(&self, artifact: v1::Artifact) -> Vec<u8> {
        download(self.registry(), artifact).await
    }
}

fn catalog() -> v1::ApplyCatalogRequest {
    let column = |name: &str, data_type: v1::DataType| v1::Column {
        name: name.to_owned(),
        data_type: data_type.into(),
        nullable: false,
        ..v1::Column::default()
    };
    let trip = v1::JoinKey {
        name: "trip".to_owned(),
        data_type: v1::DataType::Int64.into(),
    };
    let view = v1::FeatureView {
        name: "trips".to_owned(),
        entity: "trip".to_owned(),
        columns: vec![
            column("wind", v1::DataType::Float64),
            column("airport", v1::DataType::String),
            column("late", v1::DataType::Bool),
            column("outcome", v1::DataType::String),
            column("asked", v1::DataType::Timestamp),
        ],
        ..v1::FeatureView::default()
    };
    let selection = v1::ViewSelection {
        view: "trips".to_owned(),
        features: vec!["wind".to_owned(), "airport".to_owned()],
        ..v1::ViewSelection::default()
    };
    v1::ApplyCatalogRequest {
        entities: vec![v1::Entity {
            name: "trip".to_owned(),
            description: String::new(),
            join_keys: vec![trip],
            namespace: String::new(),
            ..Default::default()
        }],
        views: vec![view],
        services: vec![v1::FeatureService {
            name: "wind_only".to_owned(),
            description: String::new(),
            views: vec![selection],
            request: Vec::new(),
            ..Default::default()
        }],
        atomic: false,
        expected_version: None,
    }
}

fn trips(numbers: std::ops::Range<i64>) -> v1::Table {
    // The fractional parts of the multiples of an irrational number are evenly distributed.
    let spread = |number: i64, factor: f64| (number as f64 * factor).fract();
    let wind = |number: i64| spread(number, 0.618_033_988) * 10.0;
    let late = |number: i64| wind(number) + spread(number, 0.754_877_666) * 6.0 > 8.0;
    let outcome = |number: i64| {
        let outcome = match wind(number) + spread(number, 0.569_840_291) * 3.0 {
            ..4.0 => "on time",
            ..9.0 => "delayed",
            _ => "cancelled",
        };
        outcome.to_owned()
    };
    let airport = |number: i64| ["EWR", "JFK", "LGA"][usize::try_from(number % 3).unwrap()].to_owned();
    let column = |name: &str, kind: &dyn Fn(i64) -> Kind| v1::TableColumn {
        name: name.to_owned(),
        values: numbers
            .clone()
            .map(|number| v1::Value {
                kind: Some(kind(number)),
            })
            .collect(),
    };
    v1::Table {
        columns: vec![
            column("trip", &Kind::Int64Value),
            column("event_time", &|number| {
                Kind::TimestampMicros(START + number * (DAY / 200))
            }),
            column("asked", &|number| {
                Kind::TimestampMicros(START + number * (DAY / 200) + 1)
            }),
            column("wind", &|number| Kind::Float64Value(wind(number))),
            column("airport", &|number| Kind::StringValue(airport(number))),
            column("late", &|number| Kind::BoolValue(late(number))),
            column("outcome", &|number| Kind::StringValue(outcome(number))),
        ],
        ..v1::Table::default()
    }
}

fn with_request_id<T>(message: T, request_id: &str) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request
        .metadata_mut()
        .insert("covey-request-id", request_id.parse().unwrap());
    request
}
