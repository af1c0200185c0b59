//! A running node. Its components are started in order and stopped in reverse.

pub(super) mod offline;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use covey_auth::{AuditBuffer, Authorizer};
use covey_cluster::{BulkThreads, Host, HostConfig, Probation, Stores};
use covey_http::{AdmissionControl, Audience, Health, Ports};
use covey_membership::Membership;
use covey_registry::external;
use covey_registry::registry::external::EXTERNAL_DIR;
use covey_runtime::artifacts::{Artifacts, Ledger};
use covey_runtime::clock::{Clock, TimedMachine};
use covey_runtime::config::Config;
use covey_runtime::context::{self, Background, ComputePool, Context};
use covey_runtime::control::{ControlState, ControlWatch, confirm_caught_up, run_updater};
use covey_runtime::disk::Disks;
use covey_runtime::error::chain;
use covey_runtime::group_client::{GroupClient, Parts, QuorumMonitor};
use covey_runtime::identity::{DataDir, Identity};
use covey_runtime::liveness::Liveness;
use covey_runtime::memory::{Memory, PoolSizes};
use covey_runtime::metrics::Metrics;
use covey_runtime::peers::Peers;
use covey_runtime::running_jobs::RunningJobs;
use covey_runtime::scheduler::{Bulk, BulkRuntime, Scheduler};
use covey_runtime::service_plan::PlanCache;
use covey_runtime::stored_rows::StoredRows;
use covey_runtime::supervisor::RootSupervisor;
use covey_state::GroupId;
use covey_storage::{ArtifactStore, Encryption, RaftDb, StateDb};
use futures::future::{join_all, ready};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::encryption::spawn_key_rotation;
use super::{bootstrap, rebuild, services, settings};

/// The timeout for transferring leadership at shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for draining in-flight requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a single node waits for its catalog before it serves requests.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the node checks whether a store has stopped.
const STORE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The components of a running node.
pub(super) struct RunningNode {
    context: Context,
    membership: Membership,
    root: RootSupervisor,
    quorum: QuorumMonitor,
    health: Health,
    ports: Listeners,
    failures: Mutex<mpsc::Receiver<anyhow::Error>>,
    /// Dropped before the data directory is unlocked.
    _bulk: BulkRuntime,
    _data: Arc<DataDir>,
}

/// The servers on the node's ports.
struct Listeners {
    failure_tx: mpsc::Sender<anyhow::Error>,
    api: CancellationToken,
    peer: CancellationToken,
    tasks: Mutex<Vec<tokio::task::JoinHandle<()>>>,
}

pub(super) struct NodeStores {
    pub(super) raftdb: RaftDb,
    pub(super) statedb: StateDb,
    pub(super) artifacts: ArtifactStore,
}

impl RunningNode {
    /// Builds the node bottom-up: stores, consensus, group client, services, ports. `seeds` are the operator's addresses for
    /// peer discovery.
    pub(super) async fn start(
        config: Config,
        data: DataDir,
        encryption: Encryption,
        identity: Identity,
        ports: Ports,
        mut seeds: Vec<String>,
    ) -> anyhow::Result<Self> {
        let config = Arc::new(config);
        let metrics = Arc::new(Metrics::new()?);
        tracing::info!("memory: {}", PoolSizes::from_total(config.memory));
        let bulk_runtime = BulkRuntime::start(cpu_count()).context("cannot start threads")?;
        let bulk = bulk_runtime.bulk();
        bulk.run(async { covey_storage::statedb::start_background_threads() })
            .await;
        let stores = open_stores(&config, &identity, &metrics, &encryption).await?;
        let raftdb = stores.raftdb.clone();
        let statedb = stores.statedb.clone();
        let clock = Clock::new(identity.node_id, config.max_clock_skew);
        if identity.founding.is_some() {
            // There are no other clocks to compare with yet.
            clock.mark_compared();
        }
        let machine = Arc::new(TimedMachine::new(covey_plan::plan, clock.clone()));
        let host = start_host(&config, &metrics, &identity, &stores, machine, &bulk).await?;
        if identity.founding.is_some() {
            bootstrap::create_groups(&host, &config, &identity).await?;
        } else if host.group(GroupId::CONTROL).is_none() {
            // The replica may have been erased for a rebuild, and the node killed before it was admitted again. The leader that
            // admits it replaces this probation.
            host.admit_group(GroupId::CONTROL, Probation::UNTIL_BOOTSTRAP)
                .await?;
        }
        let (catalog_tx, catalog) = ControlWatch::channel();
        let context = build_context(config, metrics, &identity, (host, stores, catalog), clock, bulk)?;
        let membership = Membership::new(context.clone());
        if identity.founding.is_none() {
            membership.require_lease();
        }
        let root = RootSupervisor::start(context.groups.node()).await?;
        spawn_catalog_watch(&context, &root, catalog_tx);
        let quorum = spawn_quorum_monitor(&context, &root);
        spawn_key_rotation(&context, &root, &encryption);

        let (failure_tx, failures) = mpsc::channel(4);
        watch_stores(&context, &root, raftdb, statedb, failure_tx.clone());
        let listeners = Listeners::new(failure_tx);
        let tls = context.config.tls.clone();
        let observed = AuditBuffer::default();
        let authorizer = Authorizer::new(context.clone(), observed.clone(), identity.authentication);
        let scheduling = authorizer.clone();
        let mlflow_error = covey_mlflow::error_response;
        let admission = AdmissionControl::new(context.clone(), membership.clone(), authorizer, mlflow_error);
        let peer_routes = covey_api::routes::peer(&context, &membership, admission.clone());
        listeners
            .serve((ports.peer, tls.clone()), Audience::Peers, peer_routes.into())
            .await;
        bootstrap::record_cluster(&context.groups, &context.config, &data, identity.clone()).await?;
        let data = Arc::new(data);
        let last_known = identity.seeds.iter().map(|seed| seed.peer_addr.clone());
        seeds.extend(last_known.chain(data.former_addresses()?));
        spawn_seed_persistence(&context, &root, &data, identity);
        membership.spawn(&root, seeds);
        services::spawn(&context, &root, observed, scheduling).await?;
        wait_for_own_catalog(&context).await;
        let (health, api_routes) = services::public_routes(&context, &membership, admission).await?;
        listeners
            .serve((ports.api, tls), Audience::Clients, api_routes)
            .await;
        tracing::info!(node = %context.groups.node(), api = %context.config.api_listen, peers = %context.config.peer_listen, "ready");
        Ok(Self {
            context,
            membership,
            root,
            quorum,
            health,
            ports: listeners,
            failures: Mutex::new(failures),
            _bulk: bulk_runtime,
            _data: data,
        })
    }

    /// Waits until an essential part of the node has failed.
    pub(super) async fn failure(&self) -> anyhow::Error {
        let failure = self.failures.lock().await.recv().await;
        failure.unwrap_or_else(|| anyhow!("the node's listeners have stopped"))
    }

    /// Stops the node from the top down: new requests, leaderships, actors, consensus, stores.
    pub(super) async fn stop(self) {
        self.health.stop().await;
        self.ports.api.cancel();
        self.context.jobs.stop();
        let drift = covey_drift::flush_before_stop(&self.context);
        futures::future::join(drift, covey_ops::cost::flush_before_stop(&self.context)).await;
        self.membership.members().hand_over(TRANSFER_TIMEOUT).await;
        if let Err(failure) = covey_membership::activity::history::save(&self.context).await {
            tracing::warn!(error = chain(&failure), "failed to save the traffic history");
        }
        self.root.stop().await;
        self.quorum.save().await;
        // Consensus stops first, because the peers' streams end with it, and the port would wait for them.
        self.context.groups.host().clone().shutdown().await;
        self.ports.peer.cancel();
        let tasks = std::mem::take(&mut *self.ports.tasks.lock().await);
        if tokio::time::timeout(DRAIN_TIMEOUT, join_all(tasks))
            .await
            .is_err()
        {
            tracing::debug!("aborted connections that did not drain in time");
        }
        if let Err(error) = self.context.groups.statedb().flush() {
            tracing::error!(%error, "the state could not be flushed; it can be recovered from the log");
        }
        tracing::info!("stopped");
    }
}

/// Opens the stores. If they are corrupt and peers are known, erases them first so that they are rebuilt from the peers.
async fn open_stores(
    config: &Config,
    identity: &Identity,
    metrics: &Metrics,
    encryption: &Encryption,
) -> anyhow::Result<NodeStores> {
    external::clean(&config.store_path(EXTERNAL_DIR))
        .context("cannot remove the directories of external models")?;
    rebuild::finish(config)?;
    let failure = match NodeStores::open(config, metrics, encryption).await {
        Err(failure) if rebuild::is_corruption(&failure) && !identity.seeds.is_empty() => failure,
        opened => return opened,
    };
    let damage = format!("{failure:#}");
    tracing::error!(
        damage,
        "the stores are corrupt; this node will leave its groups and rebuild from its peers"
    );
    rebuild::leave_and_erase(config, identity).await?;
    NodeStores::open(config, metrics, encryption).await
}

impl NodeStores {
    pub(super) async fn open(
        config: &Config,
        metrics: &Metrics,
        encryption: &Encryption,
    ) -> anyhow::Result<Self> {
        let paths = ["raft", "state", "artifacts"].map(|part| config.store_path(part));
        let pool_sizes = PoolSizes::from_total(config.memory);
        let encryption = encryption.clone();
        let opened = covey_runtime::blocking::spawn(move || {
            let [raft, state, artifacts] = paths;
            Ok::<_, covey_storage::Error>(Self {
                raftdb: RaftDb::open(&raft, settings::log_config(&pool_sizes, &encryption))?,
                statedb: StateDb::open(&state, settings::state_config(&pool_sizes, &encryption))?,
                artifacts: ArtifactStore::open_with(&artifacts, encryption)?,
            })
        });
        let opened = opened.await?.context("cannot open the stores")?;
        opened.raftdb.metrics().register(metrics.registry())?;
        Ok(opened)
    }
}

async fn start_host(
    config: &Config,
    metrics: &Metrics,
    identity: &Identity,
    stores: &NodeStores,
    machine: Arc<TimedMachine>,
    bulk: &Bulk,
) -> anyhow::Result<Host> {
    let settings = HostConfig {
        registry: Some(metrics.registry().clone()),
        bulk: Some(BulkThreads::new(bulk.handle().clone(), cpu_count())),
        ..settings::host_config(config)
    };
    let local = covey_cluster::Identity {
        cluster: identity.cluster_id,
        node: identity.node_id,
        incarnation: identity.incarnation,
    };
    let stores = Stores {
        raftdb: stores.raftdb.clone(),
        statedb: stores.statedb.clone(),
        snapshot_dir: config.store_path("snapshots"),
    };
    let host = Host::start(settings, local, stores, machine)
        .await
        .context("cannot start consensus")?;
    for seed in &identity.seeds {
        host.upsert_peer(seed.clone())?;
    }
    Ok(host)
}

fn build_context(
    config: Arc<Config>,
    metrics: Arc<Metrics>,
    identity: &Identity,
    components: (Host, NodeStores, ControlWatch),
    clock: Clock,
    bulk: Bulk,
) -> anyhow::Result<Context> {
    let (host, stores, control) = components;
    let pool_sizes = PoolSizes::from_total(config.memory);
    super::allocator::fit_to_budget(pool_sizes.total);
    let memory = Memory::new(pool_sizes, stores.raftdb, stores.statedb.clone());
    let peers = Peers::new(host.clone());
    let disks = Disks::new(identity.node_id, &config.data_dir, config.disk_full_at);
    let artifacts = Artifacts::new(
        identity.node_id,
        stores.artifacts,
        Ledger::open(&config.data_dir),
        peers.clone(),
        control.clone(),
        disks.clone(),
    );
    let groups = GroupClient::new(Parts {
        artifacts: artifacts.clone(),
        node: identity.node_id,
        groups: identity.groups,
        host,
        statedb: stores.statedb,
        control: control.clone(),
        peers: peers.clone(),
        clock: clock.clone(),
        disks: disks.clone(),
        metrics: Arc::clone(&metrics),
    });
    Ok(Context::new(context::NodeComponents {
        groups,
        control,
        plan_fn: covey_plan::plan,
        plans: PlanCache::default(),
        results: context::ResultCache::default(),
        vector_indexes: Box::new(covey_vectors::Indexes::default()),
        outbox: covey_streams::outbox::Handle::default(),
        traffic_history: Mutex::default(),
        peers,
        artifacts,
        liveness: Liveness::new(config.dead_after),
        metrics,
        memory,
        scheduler: Scheduler::new(cpu_count()),
        compute: ComputePool::new(cpu_count(), bulk.clone()),
        bulk,
        background: Background::from_cpu_count(),
        jobs: RunningJobs::default(),
        tasks: covey_runtime::periodic::TaskHealth::default(),
        clock,
        disks,
        stored_rows: StoredRows::default(),
        upload_receipts: context::UploadReceipts::default(),
        column_uses: context::ColumnUses::default(),
        fills: Default::default(),
        input_lags: context::InputLags::default(),
        model_locks: covey_runtime::model_lock::ModelLocks::default(),
        vacated: context::Vacated::default(),
        config,
        incarnation: identity.incarnation,
    }))
}

fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn spawn_catalog_watch(
    context: &Context,
    root: &RootSupervisor,
    catalog_tx: watch::Sender<Arc<ControlState>>,
) {
    let host = context.groups.host().clone();
    let statedb = context.groups.statedb().clone();
    let tasks = context.tasks.clone();
    root.run("catalog", move || {
        run_updater(host.clone(), statedb.clone(), catalog_tx.clone(), tasks.clone())
    });
    let host = context.groups.host().clone();
    let catalog = context.control.clone();
    root.run("catalog confirmation", move || {
        confirm_caught_up(host.clone(), catalog.clone())
    });
}

fn spawn_quorum_monitor(context: &Context, root: &RootSupervisor) -> QuorumMonitor {
    let monitor = QuorumMonitor::open(context.groups.clone(), &context.config.data_dir);
    let running = monitor.clone();
    let tasks = context.tasks.clone();
    root.run("quorum", move || running.clone().run(&tasks));
    monitor
}

/// Waits until the catalog has caught up, if that needs no other node. The first requests then need no retry. A node that depends
/// on peers does not wait, because it must start serving without a quorum.
async fn wait_for_own_catalog(context: &Context) {
    let host = context.groups.host();
    let node = context.groups.node();
    if host
        .group(GroupId::CONTROL)
        .is_some_and(|group| group.voters == [node])
    {
        let confirmed = async {
            confirm_caught_up(host.clone(), context.control.clone()).await;
            // During a slow start, the quorum monitor has marked the control group as stale.
            context.groups.wait_until_confirmed().await;
        };
        // After a timeout, the node serves in degraded mode, and requests that need the whole catalog fail as unavailable.
        let _ = tokio::time::timeout(CATALOG_TIMEOUT, confirmed).await;
    }
}

/// Saves the addresses of the other nodes outside the groups, so that a node that has lost all its groups can still find the
/// others.
fn spawn_seed_persistence(context: &Context, root: &RootSupervisor, data: &Arc<DataDir>, identity: Identity) {
    let catalog = context.control.clone();
    let data = Arc::clone(data);
    let identity = Identity {
        founding: None,
        ..identity
    };
    root.run("seeds", move || {
        covey_membership::persist_seeds(catalog.clone(), Arc::clone(&data), identity.clone())
    });
}

/// Reports a failure when the log or state can no longer be written. Other nodes take over until this one is restarted.
fn watch_stores(
    context: &Context,
    root: &RootSupervisor,
    raftdb: RaftDb,
    statedb: StateDb,
    failure_tx: mpsc::Sender<anyhow::Error>,
) {
    let tasks = context.tasks.clone();
    let stores = StoreWatch {
        raftdb,
        statedb,
        failure_tx: Some(failure_tx),
    };
    root.run("stores", move || {
        let task = tasks.periodic("stores", STORE_CHECK_INTERVAL);
        task.run(stores.clone(), |stores| {
            stores.check();
            Box::pin(ready(Ok(())))
        })
    });
}

#[derive(Clone)]
struct StoreWatch {
    raftdb: RaftDb,
    statedb: StateDb,
    /// `None` once a failure has been reported.
    failure_tx: Option<mpsc::Sender<anyhow::Error>>,
}

impl StoreWatch {
    fn check(&mut self) {
        let reason = if let Some(failure) = self.raftdb.failure() {
            format!("{}; restart the node", chain(&failure))
        } else if self.statedb.is_stopped() {
            "the state can no longer be written; see the log for the cause, and restart the node".to_owned()
        } else {
            return;
        };
        if let Some(failure_tx) = self.failure_tx.take() {
            // The channel has capacity for one failure per component, and there cannot be more.
            drop(failure_tx.try_send(anyhow!(reason)));
        }
    }
}

impl Listeners {
    fn new(failure_tx: mpsc::Sender<anyhow::Error>) -> Self {
        Self {
            failure_tx,
            api: CancellationToken::new(),
            peer: CancellationToken::new(),
            tasks: Mutex::default(),
        }
    }

    /// Serves a port in the background; if that fails, the node fails.
    async fn serve(
        &self,
        port: (TcpListener, Option<covey_tls::Identity>),
        audience: Audience,
        routes: covey_http::PortRoutes,
    ) {
        let stopping = match audience {
            Audience::Clients => self.api.clone(),
            Audience::Peers => self.peer.clone(),
        };
        let failure_tx = self.failure_tx.clone();
        let task = tokio::spawn(async move {
            if let Err(error) = covey_http::serve(port, audience, routes, stopping).await {
                // The channel has capacity for one failure per port, and there cannot be more.
                drop(failure_tx.try_send(error));
            }
        });
        self.tasks.lock().await.push(task);
    }
}
