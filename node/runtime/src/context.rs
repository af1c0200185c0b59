//! State shared by a node's services: the groups, the other nodes, artifacts, the clock and CPU time.

mod background;
mod column_uses;
mod compute;
mod input_lags;
mod results;
mod slot;
mod traffic_ledger;
mod upload_receipts;
mod vacated;

use std::ops::Deref;
use std::sync::Arc;

pub use background::Background;
pub use column_uses::{ColumnUse, ColumnUses};
pub use compute::ComputePool;
pub use input_lags::{InputLag, InputLags, MEASURE_INTERVAL};
pub use results::ResultCache;
pub use slot::Overdue;
pub use traffic_ledger::TrafficLedger;
pub use upload_receipts::UploadReceipts;
pub use vacated::Vacated;

use crate::artifacts::Artifacts;
use crate::clock::Clock;
use crate::config::Config;
use crate::control::ControlWatch;
use crate::disk::Disks;
use crate::group_client::GroupClient;
use crate::liveness::Liveness;
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::nearest::VectorIndexes;
use crate::peers::Peers;
use crate::running_jobs::RunningJobs;
use crate::scheduler::{Bulk, Scheduler};
use crate::service_plan::PlanCache;
use crate::stored_rows::StoredRows;

/// The components of a running node. Cheap to clone, because every request does so.
#[derive(Clone)]
pub struct Context(Arc<NodeComponents>);

covey_proto::thread_safe!(Context: 0);

impl Context {
    /// The context of a node with these parts.
    pub fn new(parts: NodeComponents) -> Self {
        Self(Arc::new(parts))
    }
}

impl Deref for Context {
    type Target = NodeComponents;

    fn deref(&self) -> &NodeComponents {
        &self.0
    }
}

/// The components behind a [`Context`].
pub struct NodeComponents {
    /// The client for all groups, which hold all durable state.
    pub groups: GroupClient,
    /// This node's copy of the control group's state.
    pub control: ControlWatch,
    /// The state transition function, for dry runs.
    pub plan_fn: covey_state::PlanFn,
    /// The plans for reading feature services.
    pub plans: PlanCache,
    /// Results that are expensive to compute.
    pub results: ResultCache,
    /// The vector indexes over this node's replicas.
    pub vector_indexes: Box<dyn VectorIndexes>,
    /// The outbox entries of stored streams that this node's pushes write and derive.
    pub outbox: covey_streams::outbox::Handle,
    /// How many events the views that this node is filling have received, as the control group's leader.
    pub fills: parking_lot::Mutex<Vec<covey_streams::backfill::FillProgress>>,
    /// How far views are behind their sources and streams.
    pub input_lags: InputLags,
    /// This node's traffic for each deployment, including that before its last start.
    pub traffic_history: tokio::sync::Mutex<TrafficLedger>,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The artifact store of the cluster.
    pub artifacts: Artifacts,
    /// Which account recently uploaded which chunks through this node.
    pub upload_receipts: UploadReceipts,
    /// The uses of PII columns by deployments that are not in the audit log yet.
    pub column_uses: ColumnUses,
    /// The locks that this node has granted as the control group's leader.
    pub model_locks: crate::model_lock::ModelLocks,
    /// The restricted namespaces whose data is known to have left this node.
    pub vacated: Vacated,
    /// The last contact with each node and the size of each group; maintained while this node leads the control group.
    pub liveness: Liveness,
    pub metrics: Arc<Metrics>,
    /// The memory budgets of requests and jobs.
    pub memory: Memory,
    /// The queues of predictions, online reads and small writes.
    pub scheduler: Scheduler,
    /// The low-priority threads of bulk work.
    pub bulk: Bulk,
    /// The thread pool for CPU-heavy work.
    pub compute: ComputePool,
    /// Low-priority threads for long-running work.
    pub background: Background,
    /// The training jobs in progress on this node.
    pub jobs: RunningJobs,
    /// The background tasks that are failing.
    pub tasks: crate::periodic::TaskHealth,
    /// The clock, and whether it can be trusted.
    pub clock: Clock,
    /// The free disk space of all nodes.
    pub disks: Disks,
    /// The stored row counts of accounts that have a quota.
    pub stored_rows: StoredRows,
    pub config: Arc<Config>,
    /// The number of this node's starts, which distinguishes its current process from earlier ones.
    pub incarnation: u64,
}
