//! Generates client requests: model versions, rows for a windowed view, and drift counter deltas.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use covey_state::catalog::{Column, FeatureView, InstalledView, Phase};
use covey_state::entity::JoinKey;
use covey_state::id::{NodeId, ViewId};
use covey_state::monitoring::monitor::{FeatureCounts, FlushSource, WindowCounts};
use covey_state::registry::{Artifact, Lineage, VersionId, VersionSpec};
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::slot::Span;
use covey_state::time_span::{DAY, HOUR, SECOND};
use covey_state::{ClusterVersion, Command, DataType, Digest, Request, RequestId, Timestamp, Value};

use super::MODELS;
use crate::ledger::{EVENTS_END, KEYS, SCHEMA_VERSION, VIEW, WINDOWS, window_aggregates};
use crate::rng::SimRng;
use crate::sim_time::SimTime;
use crate::splits::SPLIT_VIEW;

/// The deployment whose drift is counted.
const DEPLOYMENT: &str = "larch-live";

/// Maximum rows per push, and windows per flush.
const ROWS_MAX: u64 = 6;
const DELTAS_MAX: u64 = 3;

/// The number of one-hour windows, and of versions, for which drift is counted.
const DRIFT_WINDOWS: u64 = 4;
const DRIFT_VERSIONS: u64 = 2;

/// The probability that a client simulates a node restart, losing its unflushed counters.
const RESTART_PROBABILITY: f64 = 0.1;

/// Generates distinct requests.
pub(super) struct RequestGenerator {
    rng: SimRng,
    last_id: u64,
    rows: u64,
    /// For each client, the incarnation under which it counts drift, and the number of its last flush.
    marks: Vec<(u64, u64)>,
    /// The clients' clock offset from simulation time, in microseconds.
    clock_offset: i64,
    /// The cluster version that the clients use.
    version: ClusterVersion,
}

impl RequestGenerator {
    pub(super) fn new(seed: u64, clients: usize) -> Self {
        Self {
            rng: SimRng::new(seed, "requests"),
            last_id: 0,
            rows: 0,
            marks: vec![(1, 0); clients],
            clock_offset: 0,
            version: if seed.is_multiple_of(2) {
                ClusterVersion::V1
            } else {
                ClusterVersion::CURRENT
            },
        }
    }

    /// Advances the time by a day, after which every node has been upgraded.
    pub(super) fn next_day(&mut self) {
        self.clock_offset += DAY + HOUR;
        self.version = ClusterVersion::CURRENT;
    }

    /// Appends a version to a model.
    pub(super) fn append(&mut self, now: SimTime, model: String) -> Request {
        let spec = VersionSpec {
            artifacts: vec![Artifact {
                name: "model.json".to_owned(),
                bytes: 0,
                digest: Digest::of(b""),
                chunks: Vec::new(),
            }],
            algorithm: format!("a{}", self.last_id + 1),
            signature: Vec::new(),
            service: None,
            lineage: Lineage::default(),
            metrics: BTreeMap::new(),
            ..VersionSpec::default()
        };
        self.request(now, Command::CreateVersion { model, spec })
    }

    /// Pushes rows of the view, anywhere in event time.
    pub(super) fn push(&mut self, now: SimTime) -> Request {
        let count = self.rng.gen_range(1, ROWS_MAX);
        let command = Command::PushRows {
            view: VIEW,
            schema_version: SCHEMA_VERSION,
            rows: (0..count).map(|_| self.row()).collect(),
            faults: BTreeMap::new(),
            copies: Vec::new(),
            deleted: BTreeSet::new(),
            omitted: Default::default(),
            partial: false,
            marks: RowMarks::default(),
        };
        self.request(now, command)
    }

    /// A row whose event time and amount are unique.
    fn row(&mut self) -> IncomingRow {
        self.rows += 1;
        let number = self.rows.cast_signed();
        let second = self.rng.gen_range(0, EVENTS_END.cast_unsigned() / 1_000_000 - 1);
        let at = Timestamp::from_micros(second.cast_signed() * SECOND + number);
        let key = self.rng.pick(KEYS.as_slice()).cloned().unwrap_or_default();
        IncomingRow {
            key: vec![Value::String(key)],
            event_time: at,
            created_time: at,
            values: vec![Value::Int64(number)],
        }
    }

    /// Flushes the drift counters of a client.
    pub(super) fn flush(&mut self, now: SimTime, client: usize) -> Request {
        let mark = &mut self.marks[client];
        if self.rng.gen_bool(RESTART_PROBABILITY) {
            *mark = (mark.0 + 1, 0);
        }
        mark.1 += 1;
        let (incarnation, sequence) = *mark;
        let count = self.rng.gen_range(1, DELTAS_MAX);
        let command = Command::FlushDrift {
            deployment: DEPLOYMENT.to_owned(),
            source: FlushSource {
                node: NodeId::new(client as u64 + 1),
                incarnation,
            },
            sequence,
            windows: (0..count).map(|_| self.delta()).collect(),
            predictions: Vec::new(),
            served: None,
            details: Vec::new(),
        };
        self.request(now, command)
    }

    fn delta(&mut self) -> (VersionId, Timestamp, WindowCounts) {
        let version = VersionId {
            model: MODELS[0].to_owned(),
            number: self.rng.gen_range(1, DRIFT_VERSIONS),
        };
        let hour = self.rng.gen_range(0, DRIFT_WINDOWS - 1).cast_signed();
        let mut number = || self.rng.gen_range(0, 3);
        let numbers = FeatureCounts {
            bins: vec![number(), number(), number()],
            missing: number(),
            ..FeatureCounts::default()
        };
        let names = FeatureCounts {
            named: BTreeMap::from([("catkin".to_owned(), number()), ("cone".to_owned(), number())]),
            other: number(),
            ..FeatureCounts::default()
        };
        let counts = WindowCounts {
            rows: number() + 1,
            features: vec![numbers, names],
        };
        (version, Timestamp::from_micros(hour * HOUR), counts)
    }

    /// Assigns a new request ID, as a node does when it resends a flush. The state must deduplicate it by sequence number alone.
    pub(super) fn reassign_id(&mut self, request: &mut Request) {
        self.last_id += 1;
        request.id = RequestId::Unique(u128::from(self.last_id), 0);
    }

    /// The time of the clients.
    pub(super) fn clock(&self, now: SimTime) -> Timestamp {
        Timestamp::from_micros(i64::try_from(now.micros()).unwrap_or(i64::MAX)).plus_micros(self.clock_offset)
    }

    fn request(&mut self, now: SimTime, command: Command) -> Request {
        self.last_id += 1;
        Request {
            id: RequestId::Unique(u128::from(self.last_id), 0),
            at: self.clock(now),
            by: "sim".to_owned(),
            version: self.version,
            origin: None,
            command,
        }
    }
}

/// The requests that create the views and the models.
pub(super) fn setup_requests() -> Vec<Bytes> {
    let models = MODELS.iter().map(|model| Command::CreateModel {
        name: (*model).to_owned(),
        description: String::new(),
    });
    let views = [view(VIEW, "growth"), view(SPLIT_VIEW, "spread")];
    let commands = views.into_iter().map(Command::InstallSchema).chain(models);
    let requests = commands.enumerate().map(|(number, command)| Request {
        id: RequestId::Unique(number as u128, 1),
        at: Timestamp::from_micros(1),
        by: "sim".to_owned(),
        command,
        // Half of the runs are upgraded later.
        version: ClusterVersion::V1,
        origin: None,
    });
    requests.map(|request| Bytes::from(request.encode())).collect()
}

/// A view with windows in hops of every width.
fn view(id: ViewId, name: &str) -> InstalledView {
    let column = Column {
        name: "amount".to_owned(),
        data_type: DataType::Int64,
        nullable: false,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    InstalledView {
        id,
        schema_version: SCHEMA_VERSION,
        phase: Phase::Active,
        join_keys: vec![JoinKey {
            name: "tree".to_owned(),
            data_type: DataType::String,
        }],
        span: Span::initial(1),
        definition: FeatureView {
            name: name.to_owned(),
            description: String::new(),
            entity: "tree".to_owned(),
            columns: vec![column],
            ttl_micros: None,
            // The group's clock starts at zero, so most events are in its future.
            future_tolerance_micros: EVENTS_END + DAY,
            retention_micros: None,
            event_key: Vec::new(),
            stream: None,
            aggregates: WINDOWS
                .into_iter()
                .flat_map(|(length, _)| window_aggregates(length))
                .collect(),
            annotations: Default::default(),
            indexes: Vec::new(),
            computed: Vec::new(),
            joined: Vec::new(),
        },
        changed_at: Timestamp::from_micros(1),
        kept_since: None,
        loads: Default::default(),
        storage: None,
        succession: None,
        origins: Vec::new(),
        first_id: None,
        derived_in: None,
    }
}
