//! Caches each rollout's quality comparisons on this node, and refreshes them in the background.
//!
//! Invariants: a rollout has at most one refresh in progress; the pause after a refresh grows with the rows that it read, so
//! its share of CPU time is bounded; the cache holds nothing that a new leader cannot recompute.
//! An automatic decision uses only comparisons that began after it became due, so the pause can delay it but not change it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::chain;
use covey_state::Timestamp;
use covey_state::serving::comparison::Comparison;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::rollout::{ActiveRollout, Progress};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use super::quality::{self, RolloutSubject};

/// The minimum pause after a refresh, and the additional pause per row that it read.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_PER_ROW: Duration = Duration::from_micros(100);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a caller waits for a refresh before it uses the previous result.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest gap between two checks of one due decision. A longer one, as after a change of leader, starts it again.
const CHECK_GAP_MAX: Duration = Duration::from_secs(30);

/// A deployment's name, and the number and id of its rollout.
type CacheKey = (String, u64, Timestamp);

/// The latest comparisons of each rollout.
#[derive(Default)]
pub(crate) struct Assessments {
    entries: Mutex<BTreeMap<CacheKey, Entry>>,
}

#[derive(Clone)]
struct Entry {
    latest: watch::Sender<Option<Assessment>>,
    /// Held by the refresh in progress.
    refreshing: Arc<tokio::sync::Mutex<()>>,
    due: Option<DueDecision>,
}

/// A decision that waits for a refresh to confirm it.
#[derive(Clone)]
struct DueDecision {
    /// The state of the rollout. Any change to it, such as a pause, starts the decision again.
    progress: Option<Progress>,
    since: Instant,
    checked: Instant,
}

struct Assessment {
    comparisons: Vec<Comparison>,
    /// It includes every label that was acknowledged before this time.
    started: Instant,
    fresh_until: Instant,
}

impl Assessments {
    /// The latest comparisons of a deployment's rollout; empty until the first refresh has finished.
    pub(super) async fn latest(&self, context: &Context, record: &DeploymentRecord) -> Vec<Comparison> {
        let Some((key, stable, current)) = active(record) else {
            return Vec::new();
        };
        let entry = self.lock().entry(key).or_insert_with(Entry::new).clone();
        let mut latest = entry.latest.subscribe();
        let fresh_until = latest.borrow().as_ref().map(|latest| latest.fresh_until);
        let mut should_wait = fresh_until.is_none();
        if fresh_until.is_none_or(|until| until <= Instant::now())
            && let Ok(permit) = Arc::clone(&entry.refreshing).try_lock_owned()
        {
            let subject = RolloutSubject {
                spec: record.spec.clone(),
                stable,
                current: current.clone(),
            };
            let context = context.clone();
            tokio::spawn(async move {
                let assessment = refresh(&context, subject).await;
                entry.latest.send_replace(Some(assessment));
                drop(permit);
            });
            should_wait = true;
        }
        if should_wait {
            // After a timeout, the previous result applies.
            let _ = tokio::time::timeout(WAIT_TIMEOUT, latest.changed()).await;
        }
        let comparisons = latest.borrow().as_ref().map(|latest| latest.comparisons.clone());
        comparisons.unwrap_or_default()
    }

    /// Whether the check that started at `began` may act on `comparisons`, which are `None` if they call for no decision.
    pub(super) fn confirm(
        &self,
        record: &DeploymentRecord,
        comparisons: Option<&[Comparison]>,
        began: Instant,
    ) -> bool {
        let Some((key, _, _)) = active(record) else {
            return false;
        };
        let mut entries = self.lock();
        entries
            .get_mut(&key)
            .is_some_and(|entry| entry.confirm(record.progress.as_ref(), comparisons, began))
    }

    /// Drops the results of rollouts that have ended.
    pub(super) fn forget_ended(&self, catalog: &ControlState) {
        let current_key = |name: &String| Some(active(catalog.deployments.get(name)?)?.0);
        self.lock()
            .retain(|key, _| current_key(&key.0).as_ref() == Some(key));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<CacheKey, Entry>> {
        self.entries.lock()
    }
}

impl Entry {
    fn new() -> Self {
        Self {
            latest: watch::channel(None).0,
            refreshing: Arc::default(),
            due: None,
        }
    }

    fn confirm(
        &mut self,
        progress: Option<&Progress>,
        comparisons: Option<&[Comparison]>,
        began: Instant,
    ) -> bool {
        let earlier = self.due.take().filter(|due| {
            due.progress.as_ref() == progress && began.saturating_duration_since(due.checked) <= CHECK_GAP_MAX
        });
        let Some(comparisons) = comparisons else {
            return false;
        };
        let since = earlier.map_or(began, |due| due.since);
        let is_current = |latest: &Assessment| latest.started >= since && latest.comparisons == comparisons;
        let is_confirmed = self.latest.borrow().as_ref().is_some_and(is_current);
        self.due = (!is_confirmed).then(|| DueDecision {
            progress: progress.cloned(),
            since,
            checked: began,
        });
        is_confirmed
    }
}

/// The key, stable version and state of the rollout in progress.
fn active(record: &DeploymentRecord) -> Option<(CacheKey, u64, &ActiveRollout)> {
    let progress = record.progress.as_ref()?;
    let current = progress.current.as_ref()?;
    let key = (record.spec.name.clone(), progress.number, current.id());
    Some((key, progress.stable, current))
}

/// A failure counts as insufficient evidence, so that it blocks neither manual actions nor the other limits.
async fn refresh(context: &Context, subject: RolloutSubject) -> Assessment {
    let started = Instant::now();
    let caller = Caller::internal("rollout").with_deadline(started + REFRESH_TIMEOUT);
    let (comparisons, rows) = match quality::assess(context, &caller, &subject).await {
        Ok(assessed) => assessed,
        Err(failure) => (
            quality::unavailable(&subject.current.plan.limits, &chain(&failure)),
            0,
        ),
    };
    let pause = PAUSE_MIN + PAUSE_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX);
    Assessment {
        comparisons,
        started,
        fresh_until: Instant::now() + pause,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_waits_for_a_comparison_that_began_after_it_became_due() {
        let start = Instant::now();
        let mut entry = Entry::new();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let latest = entry.latest.clone();
        let comparisons = [Comparison::unavailable("auc", 1, "")];
        let refresh_at = |seconds: u64| {
            latest.send_replace(Some(Assessment {
                comparisons: comparisons.to_vec(),
                started: at(seconds),
                fresh_until: at(1_000),
            }));
        };
        let due = Some(comparisons.as_slice());
        let changed = Progress::default();
        refresh_at(0);
        assert!(!entry.confirm(None, due, at(1)));
        refresh_at(2);
        assert!(entry.confirm(None, due, at(3)));
        assert!(
            !entry.confirm(None, due, at(4)),
            "the next decision needs its own"
        );
        refresh_at(5);
        assert!(!entry.confirm(None, None, at(6)));
        assert!(!entry.confirm(None, due, at(7)), "it was not due in between");
        refresh_at(8);
        assert!(!entry.confirm(Some(&changed), due, at(9)), "the rollout changed");
        refresh_at(10);
        assert!(
            !entry.confirm(Some(&changed), due, at(100)),
            "another node was the leader"
        );
    }
}
