//! Declarations and commands that the tests share.

mod jobs;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{
    Column, Entity, FeatureService, FeatureView, InstalledView, Phase, RequestFeature, Rule, ViewSelection,
};
use covey_state::entity::JoinKey;
use covey_state::id::{Digest, ViewId};
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::jobs::pipeline::Pipeline;
use covey_state::monitoring::monitor::Monitor;
use covey_state::registry::{Artifact, Lineage, SignatureField, VersionId, VersionSpec};
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::Cutoff;
use covey_state::serving::deployment::{Deployment, Target};
use covey_state::slot::Span;
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::topology::NodeSpec;
use covey_state::value::FeatureKind;
use covey_state::{Command, DataType, Timestamp, Value};

use crate::suite::world::START;
pub(crate) use jobs::{batch_job, submit_job};

pub(crate) const VIEW: ViewId = ViewId::new(1);

pub(crate) fn node(number: u64) -> NodeSpec {
    NodeSpec {
        peer_addr: format!("10.0.0.{number}:7401"),
        api_addr: format!("10.0.0.{number}:7400"),
        region: "eu".to_owned(),
        zone: format!("eu-{}", number % 3),
        binary: env!("CARGO_PKG_VERSION").to_owned(),
        certificate: None,
        serves_only: false,
    }
}

pub(crate) fn init() -> Command {
    Command::InitCluster {
        id: 7,
        name: "birds".to_owned(),
        groups: 2,
        replication_factor: 3,
        first: node(1),
    }
}

pub(crate) fn card() -> Entity {
    Entity {
        name: "card".to_owned(),
        description: "a payment card".to_owned(),
        join_keys: vec![JoinKey {
            name: "card_id".to_owned(),
            data_type: DataType::String,
        }],
        namespace: "default".to_owned(),
        annotations: Default::default(),
        events: None,
    }
}

fn column(name: &str, data_type: DataType, nullable: bool, rules: Vec<Rule>) -> Column {
    Column {
        name: name.to_owned(),
        data_type,
        nullable,
        rules,
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    }
}

pub(crate) fn aggregate(column: &str, function: Function, window_micros: i64) -> Aggregate {
    Aggregate::new(column, function, window_micros)
}

/// A view with a column of every kind, rules, and windows in all three hops.
pub(crate) fn payments() -> FeatureView {
    FeatureView {
        name: "payments".to_owned(),
        description: String::new(),
        entity: "card".to_owned(),
        columns: vec![
            column("amount", DataType::Float64, false, vec![Rule::Max(1e6)]),
            column("count", DataType::Int64, true, vec![Rule::Min(0.0)]),
            column(
                "country",
                DataType::String,
                true,
                vec![Rule::OneOf(vec![
                    Value::String("de".to_owned()),
                    Value::String("fr".to_owned()),
                ])],
            ),
            column("present", DataType::Bool, true, Vec::new()),
            column("seen_at", DataType::Timestamp, true, Vec::new()),
        ],
        ttl_micros: Some(30 * DAY),
        future_tolerance_micros: MINUTE,
        retention_micros: None,
        event_key: Vec::new(),
        stream: None,
        aggregates: vec![
            aggregate("amount", Function::Sum, 10 * MINUTE),
            aggregate("amount", Function::Mean, 24 * HOUR),
            aggregate("count", Function::Max, 30 * DAY),
        ],
        annotations: Default::default(),
        indexes: Vec::new(),
        computed: Vec::new(),
        joined: Vec::new(),
    }
}

pub(crate) fn installed(definition: FeatureView, schema_version: u32) -> InstalledView {
    InstalledView {
        id: VIEW,
        schema_version,
        phase: Phase::Installing,
        join_keys: card().join_keys,
        span: Span::initial(2),
        definition,
        changed_at: START,
        kept_since: None,
        loads: Default::default(),
        storage: None,
        succession: None,
        origins: Vec::new(),
        first_id: None,
        derived_in: None,
    }
}

pub(crate) fn payment(card: &str, seconds: i64, amount: f64) -> IncomingRow {
    let at = START.plus_micros(seconds * 1_000_000);
    IncomingRow {
        key: vec![Value::String(card.to_owned())],
        event_time: at,
        created_time: at,
        values: vec![
            Value::Float64(amount),
            Value::Int64(1),
            Value::String("de".to_owned()),
            Value::Bool(true),
            Value::Null,
        ],
    }
}

pub(crate) fn push(rows: Vec<IncomingRow>) -> Command {
    Command::PushRows {
        view: VIEW,
        schema_version: 1,
        rows,
        faults: BTreeMap::new(),
        copies: Vec::new(),
        deleted: BTreeSet::new(),
        omitted: Default::default(),
        partial: false,
        marks: RowMarks::default(),
    }
}

pub(crate) fn service() -> FeatureService {
    FeatureService {
        name: "fraud".to_owned(),
        description: String::new(),
        views: vec![ViewSelection {
            view: "payments".to_owned(),
            features: vec!["amount".to_owned(), "amount_mean_1d".to_owned()],
            ..ViewSelection::default()
        }],
        request: vec![RequestFeature {
            name: "basket".to_owned(),
            data_type: DataType::Float64,
            pii: false,
        }],
        annotations: Default::default(),
        transformations: Vec::new(),
    }
}

/// A cluster with an entity, an active view and its schema, as one map that serves as control group and data group at once.
pub(crate) fn catalog() -> Vec<Command> {
    vec![
        init(),
        Command::PutEntity(card()),
        Command::PutView(payments()),
        Command::InstallSchema(installed(payments(), 1)),
        Command::ActivateView {
            name: "payments".to_owned(),
            schema_version: 1,
        },
        Command::PutService(service()),
    ]
}

pub(crate) fn artifact(name: &str) -> Artifact {
    let digest = Digest::of(name.as_bytes());
    Artifact {
        name: name.to_owned(),
        bytes: 9,
        digest,
        chunks: vec![digest],
    }
}

pub(crate) fn version() -> VersionSpec {
    VersionSpec {
        artifacts: vec![artifact("model.json")],
        algorithm: "logistic_regression".to_owned(),
        signature: vec![SignatureField {
            name: "payments__amount".to_owned(),
            kind: FeatureKind::Numeric,
        }],
        service: Some("fraud".to_owned()),
        lineage: Lineage::default(),
        metrics: BTreeMap::from([("auc".to_owned(), 0.75)]),
        ..VersionSpec::default()
    }
}

/// A version of the model.
pub(crate) fn version_id(number: u64) -> VersionId {
    VersionId {
        model: "fraud".to_owned(),
        number,
    }
}

pub(crate) fn create_model() -> Command {
    Command::CreateModel {
        name: "fraud".to_owned(),
        description: "is it fraud".to_owned(),
    }
}

pub(crate) fn create_version() -> Command {
    Command::CreateVersion {
        model: "fraud".to_owned(),
        spec: version(),
    }
}

pub(crate) fn set_alias(version: Option<u64>, expected: Option<Option<u64>>) -> Command {
    Command::SetAlias {
        model: "fraud".to_owned(),
        alias: "champion".to_owned(),
        version,
        expected,
        reason: "better".to_owned(),
    }
}

pub(crate) fn dataset() -> DatasetManifest {
    let artifact = artifact("part.parquet");
    DatasetManifest {
        spec: DatasetSpec {
            sampling: None,
            name: "fraud-set".to_owned(),
            service: "fraud".to_owned(),
            spine: Spine::View {
                view: "payments".to_owned(),
                timestamp: None,
                from: Timestamp::MIN,
                until: START,
            },
            label: Some("present".to_owned()),
            keep_ties: false,
            recompute: false,
            at_arrival: false,
            filter: None,
            keep: Vec::new(),
        },
        version: 0,
        log_indexes: BTreeMap::new(),
        view_versions: BTreeMap::from([("payments".to_owned(), 1)]),
        content: artifact.digest,
        artifact,
        rows: 5,
        columns: vec!["payments__amount".to_owned(), "present".to_owned()],
        partitions: vec![3, 2],
        pinned_at: None,
        created_at: START,
        cutoff: Cutoff::UpTo,
        masked: Vec::new(),
        erased_at: None,
        files: covey_state::registry::output_files::OutputFiles::default(),
        service_revision: None,
        labels: None,
        part_rows: None,
        rewritten: None,
        rules: None,
    }
}

pub(crate) fn advance_job(epoch: u64, step: u64) -> Command {
    Command::AdvanceJob {
        id: "job-1".to_owned(),
        epoch,
        step,
        checkpoint: vec![1, 2],
        loss: 0.5,
        kept: 0,
    }
}

pub(crate) fn deployment(replicas: u32) -> Deployment {
    Deployment {
        name: "fraud-live".to_owned(),
        model: "fraud".to_owned(),
        target: Target::Alias("champion".to_owned()),
        replicas,
        queue_limit: 100,
        log_predictions: true,
        log_retention_micros: None,
        log_sample: None,
        max_staleness_micros: None,
        max_input_lag_micros: None,
        rules_service: None,
        retrieval: None,
        outputs: Vec::new(),
        ensemble: None,
        rollout: None,
        scaling: None,
        labels: None,
    }
}

pub(crate) fn monitor() -> Monitor {
    Monitor {
        name: "fraud-drift".to_owned(),
        deployment: "fraud-live".to_owned(),
        window_micros: HOUR,
        rows_min: 10,
        psi_threshold: 0.2,
        js_threshold: 0.1,
        ks_threshold: None,
        new_category_share: None,
        drift_share: 0.5,
        watch: ["payments__amount".to_owned()].into(),
        pipeline: Some("retrain".to_owned()),
        quality: None,
        segments: Vec::new(),
        reference: None,
        defaults: Default::default(),
    }
}

pub(crate) fn pipeline() -> Pipeline {
    Pipeline {
        name: "retrain".to_owned(),
        model: "fraud".to_owned(),
        alias: "champion".to_owned(),
        dataset: "fraud-set".to_owned(),
        lookback_micros: Some(30 * DAY),
        algorithm: "logistic_regression".to_owned(),
        parameters: BTreeMap::new(),
        seed: 1,
        exclude: Vec::new(),
        holdout_micros: DAY,
        gate_metric: "auc".to_owned(),
        gate_margin: 0.0,
        gate_days_min: None,
        cooldown_micros: HOUR,
        label_maturity_micros: None,
        predict: None,
        paused: false,
        skip_faults: false,
        deployment: None,
        champion_features: false,
        incarnation: None,
        owner: None,
        text_parameters: BTreeMap::new(),
        schedule: None,
        run: None,
    }
}

pub(crate) fn start_pipeline(minutes: i64) -> Command {
    let as_of = START.plus_micros(minutes * MINUTE);
    Command::StartPipeline {
        pipeline: pipeline(),
        trigger: "by hand".to_owned(),
        as_of,
        cause: None,
    }
}
