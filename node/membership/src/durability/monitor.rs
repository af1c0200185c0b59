//! The leader's periodic survey of each group. It repairs missing copies and publishes the counts for `status` and the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_runtime::artifacts::Check;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::periodic::NextPass;
use covey_state::{GroupId, NodeId};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, timeout};

use super::{Survey, placed_members};
use crate::failures::LastFailures;

/// How often leaderships are polled. A new leader surveys its group at the next poll.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two surveys of a group.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// The pause is at least this multiple of the time that counting took, which bounds the load of a very large group.
const PAUSE_FACTOR: u32 = 20;
/// Groups that one node surveys concurrently.
const SURVEYS_MAX: usize = 4;

/// Surveys the groups that this node leads.
pub fn run_replication_monitor(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("artifact repair", POLL_INTERVAL);
    let monitor = Monitor {
        context,
        due: BTreeMap::new(),
        running: FuturesUnordered::new(),
        failures: LastFailures::new(),
    };
    task.run_paced(monitor, |monitor, next| Box::pin(monitor.pass(next)))
}

/// A surveyed group, and the pause before its next survey.
type Surveyed = (GroupId, Result<Duration, Failure>);

struct Monitor {
    context: Context,
    /// When each led group is next due; `None` while its survey runs.
    due: BTreeMap<GroupId, Option<Instant>>,
    running: FuturesUnordered<BoxFuture<'static, Surveyed>>,
    failures: LastFailures<GroupId>,
}

impl Monitor {
    /// Runs the due surveys until one ends or the next poll is due. The others continue in the next pass, which begins at once.
    async fn pass(&mut self, next: &mut NextPass) -> Result<(), Failure> {
        self.follow_leaderships();
        self.start_due();
        if let Ok(Some((group, result))) = timeout(POLL_INTERVAL, self.running.next()).await {
            self.finish(group, result);
            next.after(Duration::ZERO);
        }
        self.failures.result()
    }

    fn follow_leaderships(&mut self) {
        let groups = &self.context.groups;
        let led: BTreeSet<GroupId> = groups
            .data_groups()
            .filter(|group| groups.leads(*group))
            .collect();
        self.context.metrics.artifacts.retain(&led);
        self.failures.retain(|group| led.contains(group));
        self.due.retain(|group, at| at.is_none() || led.contains(group));
        for group in led {
            self.due.entry(group).or_insert(Some(Instant::now()));
        }
    }

    fn start_due(&mut self) {
        while self.running.len() < SURVEYS_MAX
            && let Some((at, group)) = self.earliest()
            && at <= Instant::now()
        {
            self.due.insert(group, None);
            let context = self.context.clone();
            self.running
                .push(Box::pin(async move { (group, survey(&context, group).await) }));
        }
    }

    fn earliest(&self) -> Option<(Instant, GroupId)> {
        self.due
            .iter()
            .filter_map(|(group, at)| Some(((*at)?, *group)))
            .min()
    }

    fn finish(&mut self, group: GroupId, result: Result<Duration, Failure>) {
        let pause = match &result {
            Ok(pause) => *pause,
            Err(failure) => {
                tracing::warn!(%group, error = chain(failure), "artifact replication is incomplete; retrying");
                SURVEY_INTERVAL
            }
        };
        self.due.insert(group, Some(Instant::now() + pause));
        self.failures.record(group, result.map(drop));
    }
}

/// Returns the pause before the next survey.
async fn survey(context: &Context, group: GroupId) -> Result<Duration, Failure> {
    let members: BTreeSet<NodeId> = placed_members(context, group);
    let survey = || Survey::new(context, group, members.clone(), Check::Presence).allow_stale();
    let started = Instant::now();
    // Counting comes first so that missing copies are visible during a long repair.
    let counted = survey().count().await?;
    let pause = if counted.unreachable.is_empty() {
        SURVEY_INTERVAL.max(started.elapsed() * PAUSE_FACTOR)
    } else {
        SURVEY_INTERVAL
    };
    let previous = context.metrics.artifacts.set(group, counted.health);
    if counted.health.lost_files > previous.lost_files {
        tracing::error!(%group, files = counted.health.lost_files, "artifacts have no reachable copy; `covey verify` lists them");
    }
    if counted.health.missing_copies > 0 {
        let repaired = survey().skip(&counted.unreachable).repair().await?;
        context.metrics.artifacts.set(group, repaired.health);
        repaired.check_replicated(group, &members)?;
        tracing::info!(%group, copies = repaired.repaired, "restored missing artifact copies");
    }
    Ok(pause)
}
