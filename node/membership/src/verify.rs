//! Compares the replicas of groups, on an operator's request and periodically on every leader.
//!
//! A replica with a corrupt store detects this itself and is always rebuilt by the membership module. A replica that differs from
//! the majority despite valid checksums indicates a bug, and its state is the evidence. It is reported as an error, and rebuilt
//! only on an operator's request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::verify::Progress;
use covey_cluster::{Finding, Role, Verification};
use covey_proto::node::v1 as node_v1;
use covey_proto::retry::RetryPolicy;
use covey_proto::v1;
use covey_proto::v1::verify_group_reply::Reply;
use covey_runtime::artifacts::Check;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::{GroupId, NodeId};
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::durability::{Findings, Survey};
use crate::failures::LastFailures;

/// How often to check whether the comparison of a group is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for one comparison in the background.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// The delays before a failed comparison is repeated, unless the next regular one is earlier.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_secs(60), Duration::from_secs(24 * 3_600));
/// Time limit for a node to accept the report that its replica differs.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// An odd constant that distributes the first comparisons of the groups over the interval (Fibonacci hashing).
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// The channel for progress messages and the verdict.
pub type Replies = mpsc::Sender<Result<v1::VerifyGroupReply, tonic::Status>>;

/// Compares the replicas of a group for an operator. Progress messages are dropped if the channel is full.
pub fn verify<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: v1::VerifyGroupRequest,
    replies: &'a Replies,
) -> BoxFuture<'a, Result<v1::VerifyGroupReply, Failure>> {
    Box::pin(async move {
        let group = GroupId::new(request.group);
        let catalog = context.control.current();
        if !catalog.placements.contains_key(&group) {
            return Err(Failure::not_found("group", group.to_string()));
        }
        let bytes_expected = context.groups.statedb().group(group).bytes_in_files();
        let progress = |current: Progress| {
            let reply = v1::VerifyGroupReply {
                reply: Some(Reply::Progress(v1::VerifyProgress {
                    keys: current.keys,
                    bytes: current.bytes,
                    bytes_expected,
                })),
            };
            // An error means that the caller reads too slowly; this message is then dropped.
            let _ = replies.try_send(Ok(reply));
        };
        let verification = compare(context, group, caller.deadline, progress).await?;
        let artifacts = verify_artifacts(context, &verification).await?;
        if request.repair {
            rebuild_divergent(context, caller, &verification).await?;
        }
        Ok(v1::VerifyGroupReply {
            reply: Some(Reply::Verdict(verdict(&verification, artifacts))),
        })
    })
}

/// Verifies the checksums of a group's artifacts on its members. Repairing a copy is always safe, because its digest identifies
/// the correct content.
async fn verify_artifacts(context: &Context, compared: &Verification) -> Result<Option<Findings>, Failure> {
    let group = compared.position.group;
    let members = members(context, group).into_iter().collect();
    match Survey::new(context, group, members, Check::Checksum)
        .repair()
        .await
    {
        Ok(findings) => Ok(Some(findings)),
        // A corrupt replica may be unable to list its artifacts, and the operator needs the verdict that says so.
        Err(_) if !compared.is_equal() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Compares each group that this node leads once per interval, sequentially, until the node stops.
pub fn run_periodic(context: Context) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let period = context.config.verify_every;
        if period.is_zero() {
            return;
        }
        let task = context.periodic("verify", POLL_INTERVAL.min(period));
        let verifier = Verifier {
            context,
            due: BTreeMap::new(),
            failures: LastFailures::new(),
        };
        task.run(verifier, |verifier| Box::pin(verifier.pass())).await;
    })
}

struct Verifier {
    context: Context,
    due: BTreeMap<GroupId, Due>,
    failures: LastFailures<GroupId>,
}

/// The next comparison of a led group.
struct Due {
    at: Instant,
    /// The number of consecutive comparisons that failed.
    retries: u32,
}

impl Verifier {
    async fn pass(&mut self) -> Result<(), Failure> {
        let period = self.context.config.verify_every;
        let led = BTreeSet::from_iter(self.context.groups.host().led_groups());
        self.due.retain(|group, _| led.contains(group));
        self.failures.retain(|group| led.contains(group));
        for group in led {
            let now = Instant::now();
            let due = self.due.entry(group).or_insert_with(|| Due {
                at: now + initial_delay(group, period),
                retries: 0,
            });
            if due.at > now {
                continue;
            }
            let result = compare(&self.context, group, now + BACKGROUND_TIMEOUT, |_| ()).await;
            if let Err(failure) = &result {
                tracing::warn!(%group, reason = chain(failure), "the replicas of a group could not be compared");
                due.at = (Instant::now() + RETRY.delay(due.retries)).min(now + period);
                due.retries = due.retries.saturating_add(1);
            } else {
                due.at = now + period;
                due.retries = 0;
            }
            self.failures.record(group, result.map(drop));
        }
        self.failures.result()
    }
}

/// The time until a new leader compares the group for the first time.
fn initial_delay(group: GroupId, period: Duration) -> Duration {
    let hash = group.get().wrapping_add(1).wrapping_mul(SPREAD) >> 32;
    period.mul_f64(hash as f64 / f64::from(u32::MAX))
}

/// Compares the replicas of a group, and counts and logs the result.
async fn compare(
    context: &Context,
    group: GroupId,
    deadline: Instant,
    progress: impl Fn(Progress) + Send + Sync,
) -> Result<Verification, Failure> {
    let nodes = members(context, group);
    let host = context.groups.host();
    let verification = host.verify(group, &nodes, deadline, progress).await?;
    let metrics = &context.metrics.verify;
    let name = group.to_string();
    metrics.bytes.inc_by(verification.compared.bytes);
    for (node, finding) in &verification.replicas {
        metrics.replicas.with_label_values(&[kind(finding)]).inc();
        match finding {
            Finding::Equal => {}
            Finding::NotCompared { reason } => {
                tracing::info!(%group, %node, reason, "a replica could not be compared");
            }
            Finding::Different { location: place }
            | Finding::Disputed { location: place }
            | Finding::Corrupt { location: place } => {
                metrics.differences.with_label_values(&[&name]).inc();
                let verdict = kind(finding);
                tracing::error!(%group, %node, verdict, place, index = verification.position.index, "a replica failed verification");
            }
        }
    }
    if verification.is_equal() {
        let now = context.clock.now().micros() / 1_000_000;
        metrics.last_equal.with_label_values(&[&name]).set(now);
    }
    Ok(verification)
}

/// The members of a group, as known to the replica on this node; without a replica, those of the planned placement.
fn members(context: &Context, group: GroupId) -> Vec<NodeId> {
    let local = context.groups.host().group(group);
    let active = local.filter(|status| matches!(status.role, Role::Leader | Role::Follower));
    let members: BTreeSet<NodeId> = match active {
        Some(status) => status.voters.into_iter().chain(status.learners).collect(),
        None => {
            let catalog = context.control.current();
            let placement = catalog.placements.get(&group);
            placement
                .map(|placement| placement.members().collect())
                .unwrap_or_default()
        }
    };
    members.into_iter().collect()
}

/// Informs the nodes whose replicas differ from the majority. Each node then rebuilds its replica.
async fn rebuild_divergent(
    context: &Context,
    caller: &Caller,
    verification: &Verification,
) -> Result<(), Failure> {
    for (node, finding) in &verification.replicas {
        let Finding::Different { location: place } = finding else {
            continue;
        };
        let reason = format!("it differs from the majority: {place}");
        tracing::warn!(group = %verification.position.group, %node, reason, "rebuilding a corrupt replica at an operator's request");
        if *node == context.groups.node() {
            let host = context.groups.host();
            host.mark_diverged(verification.position.group, &reason);
            continue;
        }
        let caller = caller.clone().with_deadline(Instant::now() + REPORT_TIMEOUT);
        let request = caller.request(node_v1::CondemnRequest {
            group: verification.position.group.get(),
            reason,
        });
        let result = context.peers.node_peer(*node)?.condemn(request).await;
        result.map_err(|status| Failure::from_peer(*node, status))?;
    }
    Ok(())
}

fn verdict(verification: &Verification, artifacts: Option<Findings>) -> v1::GroupVerdict {
    let replicas = verification
        .replicas
        .iter()
        .map(|(node, finding)| v1::ReplicaVerdict {
            node: node.to_string(),
            verdict: kind(finding).to_owned(),
            detail: match finding {
                Finding::Equal => String::new(),
                Finding::Different { location: place }
                | Finding::Disputed { location: place }
                | Finding::Corrupt { location: place } => place.clone(),
                Finding::NotCompared { reason } => reason.clone(),
            },
        });
    v1::GroupVerdict {
        group: verification.position.group.get(),
        term: verification.position.term,
        index: verification.position.index,
        keys: verification.compared.keys,
        bytes: verification.compared.bytes,
        replicas: replicas.collect(),
        equal: verification.is_equal(),
        artifacts: artifacts.as_ref().map(|findings| findings.health),
        artifact_copies_repaired: artifacts.as_ref().map_or(0, |findings| findings.repaired),
        artifact_problems: artifacts.map(|findings| findings.problems).unwrap_or_default(),
    }
}

/// The name of a finding in the API and in metrics.
const fn kind(finding: &Finding) -> &'static str {
    match finding {
        Finding::Equal => "equal",
        Finding::Different { .. } => "different",
        Finding::Disputed { .. } => "disputed",
        Finding::Corrupt { .. } => "damaged",
        Finding::NotCompared { .. } => "missed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_comparisons_of_many_groups_are_spread_over_the_interval() {
        let hour = Duration::from_secs(3_600);
        let waits: Vec<Duration> = (0..64)
            .map(|group| initial_delay(GroupId::new(group), hour))
            .collect();
        assert!(waits.iter().all(|wait| *wait <= hour));
        for quarter in 0..4 {
            let from = hour * quarter / 4;
            let within = waits
                .iter()
                .filter(|wait| (from..from + hour / 4).contains(*wait));
            assert!((10..=22).contains(&within.count()), "{waits:?}");
        }
    }
}
