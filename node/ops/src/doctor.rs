//! Diagnoses current and imminent cluster problems, and suggests fixes. Findings are computed from the nodes' reports without
//! further calls.

mod artifacts;
mod backups;
mod diagnostics;
mod fence;
mod groups;
mod machines;
mod overload;
mod quorum;
mod settings;
mod streams;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use covey_membership::admin::fresh_catalog;
use covey_membership::durability::{Survey, placed_members};
use covey_membership::report::Reports;
use covey_membership::skip;
use covey_proto::node::v1::Machine;
use covey_proto::v1;
use covey_proto::v1::list_groups_reply::Replica;
use covey_runtime::artifacts::Check;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::topology::NodeState;
use covey_state::{ClusterVersion, GroupId, NodeId, Timestamp};
use futures::future::BoxFuture;
use tokio::time::timeout;

pub use diagnostics::{local_diagnostics, node_diagnostics};

/// How long a node may take to report before it counts as unreachable.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a recount of artifact copies may take before the leaders' latest counts are used instead.
const RECOUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of names listed in a finding. The rest are counted.
const NAMES_MAX: usize = 5;

/// The input from which findings are computed.
#[derive(Debug)]
struct Facts {
    now: Timestamp,
    version: ClusterVersion,
    replication_factor: u32,
    authentication: bool,
    causes: TaskCauses,
    /// The cluster's nodes and their machine reports.
    nodes: Vec<(v1::Node, Option<Machine>)>,
    groups: Vec<Group>,
    artifacts: v1::ArtifactHealth,
}

/// A group's current state.
#[derive(Debug)]
struct Group {
    id: GroupId,
    /// The number of desired members, and of reachable ones that have caught up. The latter is `None` without a leader.
    members: (usize, Option<usize>),
    /// Nodes whose replica is corrupt or stopped.
    broken: Vec<String>,
    /// The size of its largest replica on disk.
    bytes: u64,
}

/// The source of the artifact counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArtifactCounts {
    /// The leaders' latest periodic checks, for callers that poll.
    Cached,
    /// A new survey.
    Fresh,
}

/// How much a finding reveals about the error of a background task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskCauses {
    /// Only its kind, which names no object.
    Kind,
    /// Its message, which may name objects of any project. Only for callers that may read the nodes' logs.
    Message,
}

/// All findings, most severe first, with only the kind of each task's error.
pub fn examine<'a>(
    context: &'a Context,
    caller: &'a Caller,
    counts: ArtifactCounts,
) -> BoxFuture<'a, Result<Vec<v1::Finding>, Failure>> {
    examine_with(context, caller, counts, TaskCauses::Kind)
}

/// Like [`examine`], for a caller that may be allowed to see more.
pub fn examine_with<'a>(
    context: &'a Context,
    caller: &'a Caller,
    counts: ArtifactCounts,
    causes: TaskCauses,
) -> BoxFuture<'a, Result<Vec<v1::Finding>, Failure>> {
    Box::pin(async move {
        let catalog = fresh_catalog(context, caller).await?;
        let is_local_state = caller.has_fallen_back();
        let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
        let mut facts = Facts::from_reports(&catalog, &reports, context.clock.now(), causes);
        // Without a quorum, a recount would wait for the lost nodes and could exceed the caller's deadline.
        if counts == ArtifactCounts::Fresh
            && !is_local_state
            && let Ok(Ok(health)) =
                timeout(RECOUNT_TIMEOUT, recount(context, &reports.unreachable(&catalog))).await
        {
            facts.artifacts = health;
        }
        let node = context.groups.node();
        let degraded = context.groups.degraded();
        let is_isolated = degraded.is_some_and(|it| it.is_isolated);
        let mut found = Vec::new();
        for entry in reports.stopped_entries() {
            // The usual advice for a group without a leader does not help it.
            facts.groups.retain(|group| group.id.get() != entry.group);
            found.push(groups::stopped_entry(&entry));
        }
        // A stopped entry explains the missing quorum, and needs no recovery.
        if is_local_state && (found.is_empty() || !reports.unreachable(&catalog).is_empty()) {
            found.push(quorum::examine(node, is_isolated));
        }
        found.extend(fence::examine(&catalog));
        found.extend(streams::examine(&catalog));
        found.extend(backups::examine(&catalog, context.clock.now()));
        if counts == ArtifactCounts::Fresh && !is_local_state {
            let kept = skip::read_all(context, caller, catalog.created_groups().collect());
            if let Ok(Ok(kept)) = timeout(RECOUNT_TIMEOUT, kept).await {
                found.extend(groups::kept_entries(&kept));
            }
        }
        found.extend(findings(&facts));
        Ok(found)
    })
}

async fn recount(context: &Context, unreachable: &BTreeSet<NodeId>) -> Result<v1::ArtifactHealth, Failure> {
    let mut by_group = Vec::new();
    for group in context.groups.data_groups() {
        let survey = Survey::new(context, group, placed_members(context, group), Check::Presence);
        by_group.push(survey.allow_stale().skip(unreachable).count().await?.health);
    }
    Ok(by_group.into_iter().sum())
}

fn findings(facts: &Facts) -> Vec<v1::Finding> {
    let nodes = facts.nodes.iter();
    let mut found: Vec<v1::Finding> = nodes
        .flat_map(|(node, machine)| machines::examine(facts.now, node, machine.as_ref(), facts.causes))
        .chain(overload::examine(facts))
        .chain(settings::examine(facts))
        .chain(groups::examine(facts))
        .chain(artifacts::examine(facts.artifacts))
        .chain(artifacts::examine_held(&facts.nodes))
        .collect();
    found.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    found
}

impl Facts {
    fn from_reports(catalog: &ControlState, reports: &Reports, now: Timestamp, causes: TaskCauses) -> Self {
        let leaders = reports.leaders();
        let is_broken = |replica: &Replica| !(replica.damaged.is_empty() && replica.fault.is_empty());
        let mut sizes = BTreeMap::<u64, u64>::new();
        for (_, replica) in reports.replicas().filter(|(_, it)| !it.has_leftovers) {
            let largest = sizes.entry(replica.group).or_default();
            *largest = replica.bytes.max(*largest);
        }
        // The leader of an idle group still counts a lost member as caught up.
        let lost = Vec::from_iter(reports.unreachable(catalog).iter().map(NodeId::to_string));
        let ready = |leader: &&Replica| leader.caught_up.iter().filter(|it| !lost.contains(it)).count();
        let groups = catalog.placements.iter().map(|(id, placement)| {
            let leader = leaders.get(id);
            let broken = reports
                .replicas()
                .filter(|(_, replica)| replica.group == id.get() && is_broken(replica));
            Group {
                id: *id,
                members: (placement.members().count(), leader.map(ready)),
                broken: broken.map(|(node, _)| node.to_string()).collect(),
                bytes: sizes.get(&id.get()).copied().unwrap_or(0),
            }
        });
        let present = catalog
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed);
        let examined = |node| (reports.describe(node), reports.machine(node.id).cloned());
        Self {
            now,
            version: catalog.version(),
            replication_factor: catalog
                .cluster
                .as_ref()
                .map_or(0, |cluster| cluster.replication_factor),
            authentication: catalog.access.settings.authentication,
            causes,
            nodes: present.map(examined).collect(),
            groups: groups.collect(),
            artifacts: reports.artifacts(),
        }
    }
}

#[cfg(test)]
impl Default for Facts {
    /// An empty cluster of this release.
    fn default() -> Self {
        Self {
            now: Timestamp::default(),
            version: ClusterVersion::CURRENT,
            replication_factor: 0,
            authentication: false,
            causes: TaskCauses::Kind,
            nodes: Vec::new(),
            groups: Vec::new(),
            artifacts: v1::ArtifactHealth::default(),
        }
    }
}

/// Builds a finding from its topic, subject, description and advice.
fn finding(
    severity: v1::Severity,
    (topic, subject): (&str, &str),
    what: impl Into<String>,
    next: impl Into<String>,
) -> v1::Finding {
    v1::Finding {
        severity: severity.into(),
        topic: topic.to_owned(),
        subject: subject.to_owned(),
        what: what.into(),
        next: next.into(),
    }
}

/// The first names, and how many more there are.
pub(crate) fn summarize_names(names: &[String]) -> String {
    let first = names[..names.len().min(NAMES_MAX)].join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_truncated_and_findings_sorted_by_severity() {
        let names: Vec<String> = (1..=7).map(|number| format!("g{number}")).collect();
        assert_eq!(summarize_names(&names), "g1, g2, g3, g4, g5 and 2 more");
        assert_eq!(summarize_names(&names[..2]), "g1, g2");
        let full = v1::Node {
            id: "n1".to_owned(),
            reachable: true,
            disk_full: true,
            disk_bytes: 100,
            binary: "0.3.0".to_owned(),
            clock_ahead_ms: 2_000,
            ..v1::Node::default()
        };
        let facts = Facts {
            nodes: vec![(full, None)],
            ..Facts::default()
        };
        let found = findings(&facts);
        let topics: Vec<&str> = found.iter().map(|finding| finding.topic.as_str()).collect();
        assert_eq!(topics[..2], ["disk", "clock"], "{found:?}");
        assert!(found.iter().all(|finding| !finding.next.is_empty()), "{found:?}");
    }
}
