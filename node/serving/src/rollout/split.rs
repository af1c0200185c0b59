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
use covey_state::deployment::DeploymentRecord;
use covey_state::ensemble::Member;
use covey_state::rollout::{Current, is_chosen};
use tokio::time::Instant;

use super::Side;
use super::pair::{Counts, Pair};
use crate::ensemble::{Meaning, beside, deployment_of};
use crate::loaded::Loaded;
use crate::query::PredictQuery;
use crate::replica_table::{ReplicaTable, ServedDeployment};

/// The minimum interval between comparisons: a few hundred per second are as informative as comparing every request.
const PAIR_PAUSE: Duration = Duration::from_millis(2);
/// The maximum number of concurrent comparisons.
const PAIRS_MAX: u32 = 16;

/// The assignment of rows to two versions.
pub(crate) struct Split {
    /// The new version.
    pub member: Member,
    /// Its entry in the replica table.
    entry: String,
    candidate: Arc<ServedDeployment>,
    /// The number of the rollout and its step, to which the counts belong.
    at: (u64, Option<u32>),
    share: u32,
    salt: String,
    /// The columns whose values determine a row's version.
    by: Vec<String>,
    pub(super) counts: Counts,
    begun: Instant,
    /// When the next comparison is due, in microseconds since the start.
    next: AtomicU64,
    pub(super) pairs: AtomicU32,
}

impl fmt::Debug for Split {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:?}", self.entry, self.at)
    }
}

/// Updates a deployment's traffic split to match the log.
pub(crate) fn renew(
    context: &Context,
    replica_table: &ReplicaTable,
    (local, record): (&ServedDeployment, &DeploymentRecord),
) {
    let known = local.lineup.split();
    let progress = record.progress.as_ref();
    let current = progress.and_then(|progress| Some((progress.number, progress.current.as_ref()?)));
    if current.is_none() && known.is_none() {
        return;
    }
    let catalog = context.control.current();
    let split = current.and_then(|current| {
        let own = local.loaded()?;
        Split::of(&catalog, replica_table, (record, &own), (current, known.as_ref()))
    });
    let stable = progress.map(|progress| progress.stable);
    if let (None, Some(known)) = (&split, &known)
        && let Some(loaded) = known.candidate.loaded()
        && Some(loaded.id.number) == stable
        && local.loaded().is_none_or(|own| own.id != loaded.id)
    {
        // The promoted candidate keeps serving without being reloaded.
        let meter = context
            .metrics
            .inference
            .meter(&record.spec.name, loaded.id.number);
        local.switch(loaded, meter);
    }
    local.lineup.divide(split);
}

impl Split {
    /// The split for a rollout step, reusing the current one if nothing changed. `None` until the candidate has local replicas.
    fn of(
        catalog: &ControlState,
        replica_table: &ReplicaTable,
        (record, own): (&DeploymentRecord, &Loaded),
        ((number, current), known): ((u64, &Current), Option<&Arc<Self>>),
    ) -> Option<Arc<Self>> {
        let member = record.candidate()?;
        let entry = beside(&record.spec.name, &member);
        let candidate = replica_table.local(&entry)?;
        let at = (number, current.step);
        let is_same = |known: &&Arc<Self>| known.at == at && Arc::ptr_eq(&known.candidate, &candidate);
        if let Some(known) = known.filter(is_same) {
            return Some(Arc::clone(known));
        }
        let by = match current.plan.by.is_empty() {
            true => join_keys(catalog, own),
            false => current.plan.by.clone(),
        };
        Some(Arc::new(Self {
            member,
            entry,
            candidate,
            at,
            share: current.step().map_or(0, |step| step.share),
            salt: format!("{}/{number}", record.spec.name),
            by,
            counts: Counts::default(),
            begun: Instant::now(),
            next: AtomicU64::new(0),
            pairs: AtomicU32::new(0),
        }))
    }

    /// The rows for the stable version, and those for the candidate.
    pub(super) fn deal(&self, query: &PredictQuery) -> (Vec<usize>, Vec<usize>) {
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
        let named = self.by.iter().filter_map(|name| query.rows.column(name));
        let mut columns: Vec<&[Value]> = named.collect();
        if columns.is_empty() {
            columns.extend(query.rows.columns().iter().map(Vec::as_slice));
        }
        let is_new = |row: &usize| {
            let values = columns.iter().map(|column| &column[*row]);
            is_chosen(&self.salt, values, self.share)
        };
        let (new, before): (Vec<usize>, Vec<usize>) = all().into_iter().partition(is_new);
        // Explanations must come from a single version.
        match query.explains() && !before.is_empty() {
            true => (all(), Vec::new()),
            false => (before, new),
        }
    }

    /// The new version.
    pub(crate) fn candidate(&self) -> &ServedDeployment {
        &self.candidate
    }

    /// One side's entry name and deployment. `own` is the deployment itself.
    pub(super) fn named<'a>(
        &'a self,
        side: Side,
        own: &'a ServedDeployment,
    ) -> (&'a str, &'a ServedDeployment) {
        match side {
            Side::Before => (deployment_of(&self.entry), own),
            Side::New => (&self.entry, &self.candidate),
        }
    }

    /// Starts a comparison if this request qualifies and the rate limit allows. Requests that the candidate serves qualify, and
    /// in a shadow step all requests do.
    pub(super) fn pair(self: &Arc<Self>, side: Side, query: &PredictQuery) -> Option<Pair> {
        let is_shadow = self.share == 0 && self.at.1.is_some();
        let is_wanted = (side == Side::New || is_shadow) && query.version().is_none();
        if !is_wanted || self.candidate.loaded().is_none() || !self.is_due() {
            return None;
        }
        let one_more = |pairs: u32| (pairs < PAIRS_MAX).then_some(pairs + 1);
        let entered = self
            .pairs
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, one_more);
        entered.ok().map(|_| Pair::new(Arc::clone(self), side))
    }

    fn is_due(&self) -> bool {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let (now, next) = (micros(self.begun.elapsed()), self.next.load(Ordering::Relaxed));
        let after = now.saturating_add(micros(PAIR_PAUSE));
        let taken = || {
            self.next
                .compare_exchange(next, after, Ordering::Relaxed, Ordering::Relaxed)
        };
        now >= next && taken().is_ok()
    }

    /// This node's statistics for the candidate. `own` is the deployment itself.
    pub(crate) fn report(&self, own: &ServedDeployment) -> Tried {
        let (rollout, step) = self.at;
        Tried {
            rollout,
            step,
            fault: self.fault(own),
            ..self.counts.report()
        }
    }

    /// Why the candidate cannot serve on this node; empty if it can.
    fn fault(&self, own: &ServedDeployment) -> String {
        let (Some(new), Some(own)) = (self.candidate.loaded(), own.loaded()) else {
            let error = self.candidate.error();
            return match error.is_empty() {
                true => "it is being loaded".to_owned(),
                false => error,
            };
        };
        let [new, before] = [new, own].map(|loaded| Meaning::of(&loaded.model));
        match new == before {
            true => String::new(),
            false => format!("it returns {}, but the previous version returns {}", new.text(), before.text()),
        }
    }
}

/// The join keys of the features that a version reads; nothing if it reads none.
fn join_keys(catalog: &ControlState, own: &Loaded) -> Vec<String> {
    let service = own.version.spec.service.as_deref();
    let plan = service.and_then(|service| ServicePlan::declared(catalog, service).ok());
    let views = plan.iter().flat_map(|plan| &plan.views);
    let keys: BTreeSet<&String> = views.flat_map(|view| &view.keys).map(|key| &key.name).collect();
    keys.into_iter().cloned().collect()
}
