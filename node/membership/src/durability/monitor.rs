//! The leader's periodic survey of each group. It repairs missing copies and publishes the counts for `status` and the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_runtime::artifacts::Check;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::{GroupId, NodeId};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::Instant;

use super::{Survey, placed_members};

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
    Box::pin(async move {
        let mut task = context.periodic("artifact repair", POLL_INTERVAL);
        // When each led group is next due; `None` while its survey runs.
        let mut due: BTreeMap<GroupId, Option<Instant>> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some((group, pause)) = running.next() => {
                    due.insert(group, Some(Instant::now() + pause));
                }
                () = task.tick() => {
                    let led = context.groups.data_groups().filter(|group| context.groups.leads(*group));
                    let led: BTreeSet<GroupId> = led.collect();
                    context.metrics.artifacts.retain(&led);
                    due.retain(|group, at| at.is_none() || led.contains(group));
                    for group in led {
                        due.entry(group).or_insert(Some(Instant::now()));
                    }
                }
            }
            while running.len() < SURVEYS_MAX
                && let Some((at, group)) = due.iter().filter_map(|(group, at)| Some(((*at)?, *group))).min()
                && at <= Instant::now()
            {
                due.insert(group, None);
                running.push(survey_and_log(&context, group));
            }
        }
    })
}

async fn survey_and_log(context: &Context, group: GroupId) -> (GroupId, Duration) {
    let pause = survey(context, group).await.unwrap_or_else(|failure| {
        tracing::warn!(%group, error = chain(&failure), "artifact replication is incomplete; retrying");
        SURVEY_INTERVAL
    });
    (group, pause)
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
