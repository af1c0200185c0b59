//! The deployments on this node with their replicas and states. The reconciler and its actors write the table; every request
//! reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use covey_drift::{Tallies, Tally};
use covey_proto::inference::ModelStatistics;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_registry::external::{ExternalModel, Health};
use covey_registry::scorer::Scorer;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::metrics::Meter;
use covey_state::NodeId;
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::{DefaultService, Deployment};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::replicas::incarnation::is_current;
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::queue_slot::SlotReservation;
use crate::replicas::replica_slot::{ReplicaSlot, SlotStatus};
use crate::replicas::takeover::RecentRequests;
use crate::request::ensemble::{ModelRouting, deployment_of, member_reports};
use crate::request::outputs::OutputCache;
use crate::request::scoring::Counters;
use crate::request::traffic::Traffic;
use crate::scheduling::scaling;

/// How long a request that found no replica is included in reports.
const MISS_TTL: Duration = Duration::from_secs(2);

/// Everything that is served on one node. Clones share it.
#[derive(Clone)]
pub struct ReplicaTable {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    deployments: Mutex<BTreeMap<String, Arc<ServedDeployment>>>,
    tallies: Tallies,
    traffic: Traffic,
    rollouts: crate::rollout::SharedState,
    retired: Retired,
    marked: Marked,
    /// When a request last found no replica of a deployment on any node.
    missed: Mutex<BTreeMap<String, Instant>>,
}

/// A serving version and its metrics.
pub(crate) type ServingVersion = (Arc<LoadedVersion>, Arc<Meter>);

/// Versions that no deployment serves any more, but that may still have requests in flight.
type Retired = Arc<Mutex<Vec<Arc<LoadedVersion>>>>;

/// The deployments that have had a request or a version switch since the reconciler visited them.
type Marked = Arc<Mutex<BTreeSet<String>>>;

/// A deployment on this node.
pub(crate) struct ServedDeployment {
    /// The incarnation of the deployment for which the entry was opened.
    pub(crate) incarnation: Option<u64>,
    /// The rows that were served but not flushed yet.
    pub(crate) tally: Arc<Tally>,
    /// Which models serve requests.
    pub(crate) routing: ModelRouting,
    /// Prediction counters.
    pub(crate) counters: Counters,
    /// The deployment's outputs, checked against the serving version.
    pub(crate) outputs: OutputCache,
    /// What a new version must be able to serve.
    pub(crate) recent: RecentRequests,
    /// Wakes the follower when the specification, its default service or the serving version changes.
    pub(crate) spec_changed: Arc<Notify>,
    retired: Retired,
    marked: Marked,
    state: Mutex<DeploymentState>,
    next: AtomicUsize,
}

struct DeploymentState {
    spec: Deployment,
    service: Option<DefaultService>,
    /// The revision of the deployment to which the specification belongs.
    revision: u64,
    loaded: Option<ServingVersion>,
    error: String,
    replica_slots: Vec<Arc<ReplicaSlot>>,
    /// Whether a visit of the reconciler is already due, so that requests need not take the lock of [`Marked`].
    is_marked: bool,
}

/// Why no replica of a deployment accepts a request.
pub(crate) enum AdmissionError {
    /// None is ready, for this reason if it is known.
    NotReady(String),
    /// All queues are full. The rejection is counted in these metrics.
    Full(Arc<Meter>),
}

impl ReplicaTable {
    /// An empty table. `tallies` counts the rows that are served later.
    pub(crate) fn new(tallies: Tallies) -> Self {
        let inner = Inner {
            tallies,
            ..Inner::default()
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The requests to other nodes, which determine which node gets the next one.
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.inner.traffic
    }

    /// A buffer for the prediction log of a deployment, even if it has no replica on this node.
    pub(crate) fn tally(&self, deployment: &str) -> Arc<Tally> {
        self.inner.tallies.shared(deployment)
    }

    /// The score pairs and quality comparisons of rollouts.
    pub(crate) fn rollouts(&self) -> &crate::rollout::SharedState {
        &self.inner.rollouts
    }

    /// Records that a request found no replica of a deployment on any node.
    pub(crate) fn record_miss(&self, deployment: &str) {
        self.inner
            .missed
            .lock()
            .insert(deployment.to_owned(), Instant::now());
    }

    /// The entry that may serve requests for this name.
    pub(crate) fn current(&self, catalog: &ControlState, name: &str) -> Option<Arc<ServedDeployment>> {
        self.local(name)
            .filter(|local| is_current(catalog, name, local.incarnation))
    }

    /// The entry with this name, whose deployment may have been deleted. Requests use [`Self::current`].
    pub(crate) fn local(&self, name: &str) -> Option<Arc<ServedDeployment>> {
        self.inner.deployments.lock().get(name).cloned()
    }

    /// All deployments with replicas on this node, by name.
    pub(crate) fn deployments(&self) -> Vec<(String, Arc<ServedDeployment>)> {
        self.inner
            .deployments
            .lock()
            .iter()
            .map(|(name, local)| (name.clone(), Arc::clone(local)))
            .collect()
    }

    /// The entries of a deployment and of its additional models.
    pub(crate) fn entries_of(&self, deployment: &str) -> Vec<(String, Arc<ServedDeployment>)> {
        let all = self.inner.deployments.lock();
        let prefix = format!("{deployment}/");
        let others = all
            .range(prefix.clone()..)
            .take_while(|(name, _)| name.starts_with(&prefix));
        let entries = all.get_key_value(deployment).into_iter().chain(others);
        entries
            .map(|(name, local)| (name.clone(), Arc::clone(local)))
            .collect()
    }

    /// Removes and returns the marked deployments. The caller must [unmark](ServedDeployment::unmark) or close their entries.
    pub(crate) fn take_marked(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.inner.marked.lock())
    }

    fn select(&self, filter: &node_v1::DeploymentFilter) -> Vec<(String, Arc<ServedDeployment>)> {
        let mut selected: BTreeMap<_, _> = filter
            .names
            .iter()
            .flat_map(|name| self.entries_of(name))
            .collect();
        if filter.with_busy {
            let all = self.inner.deployments.lock();
            let busy = all.iter().filter(|(_, local)| local.waiting() > 0);
            selected.extend(busy.map(|(name, local)| (name.clone(), Arc::clone(local))));
        }
        selected.into_iter().collect()
    }

    /// A version that a deployment on this node serves.
    pub(crate) fn version(&self, version: &ModelVersion) -> Option<Arc<LoadedVersion>> {
        let deployments = self.deployments().into_iter();
        let mut served = deployments.filter_map(|(_, local)| local.loaded());
        served.find(|loaded| loaded.version == *version)
    }

    /// The number of requests that are queued or running on this node's replicas.
    pub fn waiting(&self) -> u32 {
        let deployments = self.inner.deployments.lock();
        deployments.values().map(|local| local.waiting()).sum()
    }

    /// Adds a deployment.
    pub(crate) fn open(&self, spec: Deployment, incarnation: Option<u64>) -> Arc<ServedDeployment> {
        let name = spec.name.clone();
        let tally = self.inner.tallies.open(deployment_of(&name));
        let local = Arc::new(ServedDeployment::new(spec, incarnation, tally, &self.inner));
        self.inner.deployments.lock().insert(name, Arc::clone(&local));
        local
    }

    /// Removes a deployment.
    pub(crate) fn close(&self, name: &str) {
        let closed = self.inner.deployments.lock().remove(name);
        if let Some(local) = closed {
            let served = local.state.lock().loaded.take();
            local.retire(served);
        }
    }

    /// Removes and returns the unused versions. Dropping them frees their memory, which can take longer than a request.
    pub(crate) fn take_unused(&self) -> Vec<Arc<LoadedVersion>> {
        let mut retired = self.inner.retired.lock();
        // A version that is only in this list cannot gain new references.
        let unused = retired.extract_if(.., |loaded| Arc::strong_count(loaded) == 1);
        unused.collect()
    }

    /// The state of the replicas on this node, by deployment. Without a filter, that of all.
    pub fn report(
        &self,
        node: NodeId,
        filter: Option<&node_v1::DeploymentFilter>,
    ) -> Vec<node_v1::DeploymentReplicas> {
        let report = |(deployment, local): (String, Arc<ServedDeployment>)| {
            let loaded = local.loaded();
            let model = loaded.as_ref().map(|loaded| &loaded.model);
            node_v1::DeploymentReplicas {
                deployment,
                replicas: local.report(node, &member_reports(self, &local)),
                outputs: model.map_or_else(Vec::new, |model| model.outputs().to_vec()),
                classes: model.is_some_and(Scorer::has_class_outputs),
                tried: local.routing.split().map(|split| split.report(&local)),
                load: Some(scaling::local_load(&local)),
                incarnation: local.incarnation,
            }
        };
        let mut missed = self.inner.missed.lock();
        missed.retain(|name, at| at.elapsed() < MISS_TTL && self.local(name).is_none());
        let missed = missed.keys().cloned().map(scaling::miss_report);
        let selected = filter.map_or_else(|| self.deployments(), |filter| self.select(filter));
        selected.into_iter().map(report).chain(missed).collect()
    }

    /// The counts and durations of the versions that are served on this node, by deployment.
    pub fn statistics(&self) -> Vec<ModelStatistics> {
        let deployments = self.deployments().into_iter();
        let statistics = deployments.filter_map(|(name, local)| {
            let (loaded, meter) = local.served()?;
            Some(meter.statistics(&name, loaded.version.number))
        });
        statistics.collect()
    }
}

impl ServedDeployment {
    fn new(spec: Deployment, incarnation: Option<u64>, tally: Arc<Tally>, table: &Inner) -> Self {
        let routing = ModelRouting::new(&spec);
        let state = DeploymentState {
            spec,
            service: None,
            revision: 0,
            loaded: None,
            error: String::new(),
            replica_slots: Vec::new(),
            is_marked: false,
        };
        Self {
            incarnation,
            tally,
            routing,
            counters: Counters::default(),
            outputs: OutputCache::default(),
            recent: RecentRequests::default(),
            spec_changed: Arc::default(),
            retired: Arc::clone(&table.retired),
            marked: Arc::clone(&table.marked),
            state: Mutex::new(state),
            next: AtomicUsize::new(0),
        }
    }

    /// Requests a visit of the reconciler.
    fn mark(&self, state: &mut DeploymentState) {
        if !std::mem::replace(&mut state.is_marked, true) {
            self.marked
                .lock()
                .insert(deployment_of(&state.spec.name).to_owned());
        }
    }

    /// Begins a visit of the reconciler. It sees all earlier requests and switches, and a later one marks the deployment again.
    pub(crate) fn unmark(&self) {
        self.state.lock().is_marked = false;
    }

    pub(crate) fn spec(&self) -> Deployment {
        self.state.lock().spec.clone()
    }

    /// Whether predictions with an id are logged. The catalog decides, because the entry receives a change only after it is acknowledged.
    pub(crate) fn logs_predictions(&self, context: &Context) -> bool {
        let catalog = context.control.current();
        let state = self.state.lock();
        let declared = catalog.deployments.get(deployment_of(&state.spec.name));
        declared.is_some_and(|record| record.spec.log_predictions)
    }

    pub(crate) fn spec_and_service(&self) -> (Deployment, Option<DefaultService>) {
        let state = self.state.lock();
        (state.spec.clone(), state.service.clone())
    }

    pub(crate) fn set_spec(&self, spec: Deployment, service: Option<DefaultService>, revision: u64) {
        let mut state = self.state.lock();
        if state.spec != spec || state.service != service {
            self.spec_changed.notify_one();
        }
        state.service = service;
        state.spec = spec;
        state.revision = revision;
    }

    /// The currently serving version.
    pub(crate) fn loaded(&self) -> Option<Arc<LoadedVersion>> {
        self.served().map(|(loaded, _)| loaded)
    }

    /// The currently serving version with its metrics.
    pub(crate) fn served(&self) -> Option<ServingVersion> {
        self.state.lock().loaded.clone()
    }

    /// Switches to another version with these metrics. Requests in progress are finished with the previous one.
    pub(crate) fn switch(&self, loaded: Arc<LoadedVersion>, meter: Meter) {
        let mut state = self.state.lock();
        let previous = state.loaded.replace((loaded, Arc::new(meter)));
        state.error.clear();
        self.mark(&mut state);
        drop(state);
        self.spec_changed.notify_one();
        self.retire(previous);
    }

    /// Keeps a version that is no longer served until its last request completes, so that no request has to drop it.
    fn retire(&self, served: Option<ServingVersion>) {
        if let Some((loaded, meter)) = served {
            meter.set_pending(0);
            let mut retired = self.retired.lock();
            // Two deployments may have served it, and with a duplicate entry its reference count would never drop to 1.
            if !retired.iter().any(|existing| Arc::ptr_eq(existing, &loaded)) {
                retired.push(loaded);
            }
        }
    }

    /// Records why the target version cannot be loaded, while the previous one keeps serving.
    pub(crate) fn set_error(&self, error: String) {
        self.state.lock().error = error;
    }

    /// Why the target version cannot be loaded; empty if it can.
    pub(crate) fn error(&self) -> String {
        self.state.lock().error.clone()
    }

    pub(crate) fn replica_slots(&self) -> Vec<Arc<ReplicaSlot>> {
        self.state.lock().replica_slots.clone()
    }

    /// Adds replica slots or removes the last ones. Returns the removed slots.
    pub(crate) fn resize(&self, count: usize) -> Vec<Arc<ReplicaSlot>> {
        let mut state = self.state.lock();
        let retained = state.replica_slots.len().min(count);
        let removed = state.replica_slots.split_off(retained);
        state.replica_slots.resize_with(count, Arc::default);
        removed
    }

    /// Counts an external model's process failures as restarts of its replicas. Returns how many are new.
    pub(crate) fn count_failures(&self) -> u64 {
        let state = self.state.lock();
        let external = state
            .loaded
            .as_ref()
            .and_then(|(loaded, _)| loaded.model.external());
        let failures = external.map_or(0, ExternalModel::take_failures);
        for replica_slot in &state.replica_slots {
            replica_slot.restarts.fetch_add(failures, Ordering::Relaxed);
        }
        failures
    }

    /// The state of its Python workers, if it has any.
    pub(crate) fn workers(&self) -> Option<Health> {
        let loaded = self.loaded().filter(|loaded| loaded.model.is_python())?;
        loaded.model.external().map(ExternalModel::health)
    }

    /// The number of requests that wait for its replicas.
    pub(crate) fn waiting(&self) -> u32 {
        self.state
            .lock()
            .replica_slots
            .iter()
            .map(|replica_slot| replica_slot.admission.waiting())
            .sum()
    }

    /// Updates the pending request gauge, and returns its value.
    pub(crate) fn update_pending_gauge(&self) -> u32 {
        let waiting = self.waiting();
        if let Some((_, meter)) = &self.state.lock().loaded {
            meter.set_pending(waiting);
        }
        waiting
    }

    /// Acquires a queue slot, round-robin across replicas, and returns it with the serving version. `capacity` maps the queue limit
    /// to the capacity available to this request.
    pub(crate) fn try_acquire(
        &self,
        capacity: impl Fn(u32) -> u32,
    ) -> Result<(ServingVersion, SlotReservation), AdmissionError> {
        let start = self.next.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        self.mark(&mut state);
        let not_ready = || AdmissionError::NotReady(state.error.clone());
        let served = state.loaded.as_ref().ok_or_else(not_ready)?;
        let limit = capacity(state.spec.queue_limit);
        let count = state.replica_slots.len();
        let mut is_ready = false;
        for step in 0..count {
            let replica_slot = &state.replica_slots[(start % count + step) % count];
            let SlotStatus::Running(actor) = replica_slot.status() else {
                continue;
            };
            is_ready = true;
            if let Some(permit) = replica_slot.admission.try_acquire(limit) {
                let reservation = SlotReservation {
                    replica_slot: Arc::clone(replica_slot),
                    actor,
                    permit,
                };
                return Ok((served.clone(), reservation));
            }
        }
        Err(if is_ready { AdmissionError::Full(Arc::clone(&served.1)) } else { not_ready() })
    }

    fn report(&self, node: NodeId, members: &[v1::replica::Member]) -> Vec<v1::Replica> {
        let state = self.state.lock();
        let served = self.routing.pinned_version().or_else(|| state.loaded.clone());
        let version = served.as_ref().map_or(0, |(loaded, _)| loaded.id.number);
        let model = served.map_or_else(String::new, |(loaded, _)| loaded.id.model.clone());
        let (revision, is_serving, pending_reason) = self.routing.report();
        let error = if state.error.is_empty() { pending_reason } else { state.error.clone() };
        let loaded = state.loaded.as_ref().map(|(loaded, _)| loaded);
        let health = loaded
            .and_then(|it| it.model.external())
            .map(ExternalModel::health)
            .unwrap_or_default();
        let fault = if health.ready == 0 { health.down.first().cloned() } else { None };
        let warning = loaded.map(|loaded| warning(loaded, &health)).unwrap_or_default();
        let replica = |replica_slot: &Arc<ReplicaSlot>| {
            let (name, error) = match (replica_slot.status(), &fault) {
                (SlotStatus::Running(_), Some(fault)) => ("restarting", fault.clone()),
                (SlotStatus::Running(_), None) if version > 0 && is_serving => ("ready", error.clone()),
                (SlotStatus::Starting | SlotStatus::Running(_), _) => ("starting", error.clone()),
                (SlotStatus::Restarting(error), _) => ("restarting", error),
            };
            v1::Replica {
                node: node.to_string(),
                state: name.to_owned(),
                version,
                predictions: replica_slot.predictions.load(Ordering::Relaxed),
                restarts: replica_slot.restarts.load(Ordering::Relaxed),
                error,
                model: model.clone(),
                revision: state.revision.min(revision),
                members: members.to_vec(),
                warning: warning.clone(),
            }
        };
        state.replica_slots.iter().map(replica).collect()
    }
}

/// The problems that do not stop a version from serving; empty if there are none.
fn warning(loaded: &LoadedVersion, health: &Health) -> String {
    let down = health.down.len();
    let all = health.down.len() + health.ready;
    let workers = match (health.down.first(), &health.replaced) {
        _ if !loaded.model.is_python() => None,
        (Some(reason), _) => Some(format!("{down} of {all} workers are being replaced: {reason}")),
        (None, Some(reason)) => Some(format!("a worker was replaced recently: {reason}")),
        (None, None) => None,
    };
    let problems: Vec<String> = workers.into_iter().chain(loaded.mismatch.clone()).collect();
    problems.join("; ")
}

#[cfg(test)]
pub(crate) mod tests;
