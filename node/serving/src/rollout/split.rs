//! Splits a deployment's traffic between two versions during one rollout step, and holds this node's counts for it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use covey_proto::node::v1::deployment_replicas::Tried;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Value;
use covey_state::serving::comparison::{ENTITY_COLUMNS_MAX, entity_columns};
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::ensemble::Member;
use covey_state::serving::rollout::{ActiveRollout, key_hash, routes_to_candidate};
use tokio::time::Instant;

use super::Side;
use super::comparison::{ComparisonCounts, ShadowComparison};
use super::pairs::{PairBuffer, Pairs, RolloutKey};
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::replica_table::{ReplicaTable, ServedDeployment};
use crate::request::ensemble::{OutputSchema, deployment_of, member_entry};
use crate::request::query::PredictQuery;

/// The minimum interval between comparisons: a few hundred per second are as informative as comparing every request.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum number of concurrent comparisons.
const COMPARISONS_MAX: u32 = 16;

/// The assignment of rows to two versions.
pub(crate) struct TrafficSplit {
    /// The new version.
    pub member: Member,
    /// Its entry in the replica table.
    entry: String,
    candidate: Arc<ServedDeployment>,
    /// The number of the rollout and its step, to which the counts belong.
    step_id: (u64, Option<u32>),
    share: u32,
    salt: String,
    /// The columns whose values determine a row's version.
    key_columns: Vec<String>,
    /// The columns by which quality limits are clustered.
    entity_columns: Vec<String>,
    pub(super) counts: ComparisonCounts,
    started_at: Instant,
    /// When the next comparison is due, in microseconds since the start.
    next_comparison: AtomicU64,
    /// The same for comparisons that only collect score pairs, which must not crowd out those that count.
    next_pairing: AtomicU64,
    /// Where score pairs go; `None` while the candidate loads, and without quality limits.
    pair_sink: Option<(PairBuffer, RolloutKey)>,
    pub(super) comparisons: AtomicU32,
}

impl fmt::Debug for TrafficSplit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:?}", self.entry, self.step_id)
    }
}

/// Updates a deployment's traffic split to match the log.
pub(crate) fn update_split(
    context: &Context,
    replica_table: &ReplicaTable,
    local: &ServedDeployment,
    record: &DeploymentRecord,
) {
    let existing = local.routing.split();
    let progress = record.progress.as_ref();
    let current = progress.and_then(|progress| Some((progress.number, progress.current.as_ref()?)));
    if current.is_none() && existing.is_none() {
        return;
    }
    let catalog = context.control.current();
    let split = current.and_then(|current| {
        let primary = local.loaded()?;
        TrafficSplit::for_step(
            &catalog,
            replica_table,
            record,
            &primary,
            current,
            existing.as_ref(),
        )
    });
    let stable = progress.map(|progress| progress.stable);
    if let (None, Some(existing)) = (&split, &existing)
        && let Some(loaded) = existing.candidate.loaded()
        && Some(loaded.id.number) == stable
        && local.loaded().is_none_or(|primary| primary.id != loaded.id)
    {
        // The promoted candidate keeps serving without being reloaded.
        let meter = context
            .metrics
            .inference
            .meter(&record.spec.name, loaded.id.number);
        local.switch(loaded, meter);
    }
    local.routing.set_split(split);
}

impl TrafficSplit {
    /// The split for a rollout step, reusing the current one if nothing changed. `None` until the candidate has local replicas.
    fn for_step(
        catalog: &ControlState,
        replica_table: &ReplicaTable,
        record: &DeploymentRecord,
        primary: &LoadedVersion,
        (number, current): (u64, &ActiveRollout),
        existing: Option<&Arc<Self>>,
    ) -> Option<Arc<Self>> {
        let member = record.candidate()?;
        let entry = member_entry(&record.spec.name, &member);
        let candidate = replica_table.local(&entry)?;
        let step_id = (number, current.step);
        let is_same = |existing: &&Arc<Self>| {
            existing.step_id == step_id && Arc::ptr_eq(&existing.candidate, &candidate)
        };
        if let Some(existing) = existing.filter(is_same) {
            return Some(Arc::clone(existing));
        }
        let by = &current.plan.by;
        let keys = join_keys(catalog, primary);
        let entity_columns = entity_columns(by.iter().chain(&keys).cloned());
        let key_columns = if by.is_empty() { keys } else { by.clone() };
        let pair_sink = (current.step.is_some() && current.plan.limits.needs_labels()).then(|| {
            let rollout = (record.spec.name.clone(), current.id());
            (replica_table.rollouts().pairs.clone(), rollout)
        });
        Some(Arc::new(Self {
            member,
            entry,
            candidate,
            step_id,
            share: current.step().map_or(0, |step| step.share),
            salt: format!("{}/{number}", record.spec.name),
            key_columns,
            entity_columns,
            counts: ComparisonCounts::default(),
            started_at: Instant::now(),
            next_comparison: AtomicU64::new(0),
            next_pairing: AtomicU64::new(0),
            pair_sink,
            comparisons: AtomicU32::new(0),
        }))
    }

    /// The rows for the stable version, and those for the candidate.
    pub(super) fn assign_rows(&self, query: &PredictQuery) -> (Vec<usize>, Vec<usize>) {
        let all = || (0..query.rows.len()).collect::<Vec<usize>>();
        let Some(candidate) = self.candidate.loaded() else {
            return (all(), Vec::new());
        };
        match query.version() {
            Some(version) if version == candidate.id.number => return (Vec::new(), all()),
            Some(_) => return (all(), Vec::new()),
            None if self.share == 0 => return (all(), Vec::new()),
            None => {}
        }
        let named = self.key_columns.iter().filter_map(|name| query.rows.column(name));
        let mut columns: Vec<&[Value]> = named.collect();
        if columns.is_empty() {
            columns.extend(query.rows.columns().iter().map(Vec::as_slice));
        }
        let is_new = |row: &usize| {
            let values = columns.iter().map(|column| &column[*row]);
            routes_to_candidate(&self.salt, values, self.share)
        };
        let (new, stable): (Vec<usize>, Vec<usize>) = all().into_iter().partition(is_new);
        // Explanations must come from a single version.
        if query.explains() && !stable.is_empty() {
            (all(), Vec::new())
        } else {
            (stable, new)
        }
    }

    /// The entities of each row, for its score pair; empty if the request has no key column.
    pub(super) fn entities(&self, query: &PredictQuery) -> Vec<[u32; ENTITY_COLUMNS_MAX]> {
        let mut entities: Vec<[u32; ENTITY_COLUMNS_MAX]> = Vec::new();
        for (key, name) in self.entity_columns.iter().enumerate() {
            let Some(values) = query.rows.column(name) else {
                continue;
            };
            entities.resize(values.len(), [0; ENTITY_COLUMNS_MAX]);
            for (row, value) in entities.iter_mut().zip(values) {
                if !matches!(value, Value::Null) {
                    row[key] = key_hash(&self.salt, [value]).max(1);
                }
            }
        }
        entities
    }

    /// The new version.
    pub(crate) fn candidate(&self) -> &ServedDeployment {
        &self.candidate
    }

    /// One side's entry name and deployment. `primary` is the deployment itself.
    pub(super) fn entry_for<'a>(
        &'a self,
        side: Side,
        primary: &'a ServedDeployment,
    ) -> (&'a str, &'a ServedDeployment) {
        match side {
            Side::Stable => (deployment_of(&self.entry), primary),
            Side::Candidate => (&self.entry, &self.candidate),
        }
    }

    /// Whether the rows that this version serves count towards the limits on errors, latency and difference. Those of the
    /// candidate do, and in a shadow step all do.
    pub(super) fn is_counted(&self, side: Side) -> bool {
        side == Side::Candidate || (self.share == 0 && self.step_id.1.is_some())
    }

    /// Buffers score pairs for replication.
    pub(super) fn store(&self, pairs: Pairs) {
        if let Some((buffer, rollout)) = &self.pair_sink {
            buffer.add(rollout, pairs);
        }
    }

    /// Starts a comparison if the rate limit allows, and the request has rows that count or that a quality limit can use.
    pub(super) fn try_compare(
        self: &Arc<Self>,
        query: &PredictQuery,
        candidate_rows: usize,
    ) -> Option<ShadowComparison> {
        let stores_pairs = self.pair_sink.is_some() && !query.ids.is_empty();
        let next = match candidate_rows > 0 || self.is_counted(Side::Stable) {
            true => &self.next_comparison,
            false if stores_pairs => &self.next_pairing,
            false => return None,
        };
        if query.version().is_some() || self.candidate.loaded().is_none() || !self.is_due(next) {
            return None;
        }
        let increment = |count: u32| (count < COMPARISONS_MAX).then_some(count + 1);
        let acquired = self
            .comparisons
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, increment);
        acquired
            .ok()
            .map(|_| ShadowComparison::new(Arc::clone(self), stores_pairs))
    }

    fn is_due(&self, due: &AtomicU64) -> bool {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let now = micros(self.started_at.elapsed());
        let next = due.load(Ordering::Relaxed);
        let after = now.saturating_add(micros(COMPARISON_INTERVAL));
        let claim = || due.compare_exchange(next, after, Ordering::Relaxed, Ordering::Relaxed);
        now >= next && claim().is_ok()
    }

    /// This node's statistics for the candidate. `primary` is the deployment itself.
    pub(crate) fn report(&self, primary: &ServedDeployment) -> Tried {
        let (rollout, step) = self.step_id;
        Tried {
            rollout,
            step,
            fault: self.fault(primary),
            ..self.counts.report()
        }
    }

    /// Why the candidate cannot serve on this node; empty if it can.
    fn fault(&self, primary: &ServedDeployment) -> String {
        let (Some(new), Some(primary)) = (self.candidate.loaded(), primary.loaded()) else {
            let error = self.candidate.error();
            return if error.is_empty() { "it is being loaded".to_owned() } else { error };
        };
        let [new, stable] = [new, primary].map(|loaded| OutputSchema::from_model(&loaded.model));
        if new == stable {
            String::new()
        } else {
            format!(
                "it returns {}, but the previous version returns {}",
                new.describe(),
                stable.describe()
            )
        }
    }
}

/// The join keys of the features that a version reads; nothing if it reads none.
fn join_keys(catalog: &ControlState, primary: &LoadedVersion) -> Vec<String> {
    let service = primary.version.spec.pinned_service();
    let plan = service.and_then(|service| ServicePlan::from_catalog(catalog, service).ok());
    let views = plan.iter().flat_map(|plan| &plan.views);
    let keys: BTreeSet<&String> = views
        .flat_map(|view| view.request_keys())
        .map(|key| &key.name)
        .collect();
    keys.into_iter().cloned().collect()
}
