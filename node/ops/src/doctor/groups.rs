//! Findings about the replicas of the groups. Pure.

use covey_membership::skip::Kept;
use covey_proto::v1::{Finding, NodeState, Severity, StoppedEntry};
use covey_state::GroupId;
use covey_state::topology::skip::skip_command;

use super::{Facts, Group, finding, summarize_names};

const CLUSTER: (&str, &str) = ("replicas", "cluster");
/// The size of the largest supported group. Its snapshot takes 17 minutes.
const GROUP_GIB_MAX: u64 = 32;

/// Findings are aggregated across groups, because one node outage affects many of them.
pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let found = [
        without_leader(facts),
        broken(facts),
        behind(facts),
        too_few_nodes(facts),
        too_large(facts),
    ];
    found.into_iter().flatten().collect()
}

/// The finding about a log entry that has stopped its group.
pub(super) fn stopped_entry(entry: &StoppedEntry) -> Finding {
    let group = GroupId::new(entry.group);
    let nodes = summarize_names(&entry.nodes);
    let what = format!("log entry {} has stopped group {group} on {nodes}", entry.index);
    let command = skip_command(group, entry.index);
    let next =
        format!("`{command}` shows the entry, and skips it with --accept-loss; a restart does not help");
    finding(Severity::Critical, CLUSTER, what, next)
}

/// The finding about skipped entries that still have their contents, which no retention or deletion removes.
pub(super) fn kept_entries(kept: &[Kept]) -> Option<Finding> {
    let kept = kept.iter().filter(|(_, _, entry)| !entry.contents.is_empty());
    let names: Vec<String> = kept.map(|(group, index, _)| format!("{group} {index}")).collect();
    if names.is_empty() {
        return None;
    }
    let what = format!(
        "skipped log entries still hold their data: {}",
        summarize_names(&names)
    );
    let next = "they outlive their view and its retention: inspect each, then `covey group skipped delete GROUP INDEX`";
    Some(finding(Severity::Warning, CLUSTER, what, next))
}

/// The names of the groups with a property; `None` if there are none.
fn matching_groups(facts: &Facts, predicate: impl Fn(&Group) -> bool) -> Option<String> {
    let groups = facts.groups.iter().filter(|group| predicate(group));
    let names: Vec<String> = groups.map(|group| group.id.to_string()).collect();
    (!names.is_empty()).then(|| summarize_names(&names))
}

fn without_leader(facts: &Facts) -> Option<Finding> {
    let names = matching_groups(facts, |group| group.members.1.is_none())?;
    let what = format!("no leader, so no writes: {names}");
    let next = "bring back a majority of their nodes; `covey group list --all-nodes` shows where they are";
    Some(finding(Severity::Critical, CLUSTER, what, next))
}

fn broken(facts: &Facts) -> Option<Finding> {
    let names = matching_groups(facts, |group| !group.broken.is_empty())?;
    let what = format!("a replica is corrupt or stopped: {names}");
    let next = "`covey group list --all-nodes` shows why; corrupt replicas are rebuilt automatically, stopped ones when their node restarts";
    Some(finding(Severity::Critical, CLUSTER, what, next))
}

fn behind(facts: &Facts) -> Option<Finding> {
    let names = matching_groups(facts, |group| {
        group.members.1.is_some_and(|ready| ready < group.members.0)
    })?;
    let what = format!("fewer replicas than desired: {names}");
    let next = "bring back unreachable nodes, or wait: `covey group list` shows replicas that are moving or catching up";
    Some(finding(Severity::Warning, CLUSTER, what, next))
}

fn too_large(facts: &Facts) -> Option<Finding> {
    let names = matching_groups(facts, |group| group.bytes > GROUP_GIB_MAX << 30)?;
    let what =
        format!("larger than the supported {GROUP_GIB_MAX} GiB, so a lost replica returns slowly: {names}");
    let next = "`covey namespace auto-split NAME --size-mib 16384` keeps a namespace's groups below that, up to its `--max-groups`";
    Some(finding(Severity::Warning, CLUSTER, what, next))
}

fn too_few_nodes(facts: &Facts) -> Option<Finding> {
    let nodes = facts.nodes.iter();
    let active = nodes
        .filter(|(node, _)| node.state() == NodeState::Active && !node.serves_only)
        .count();
    let wanted = usize::try_from(facts.replication_factor).unwrap_or(usize::MAX);
    if active >= wanted {
        return None;
    }
    let what = format!("{active} of {wanted} nodes for full replication");
    // Every cluster starts with one node.
    let severity = if active == 1 { Severity::Notice } else { Severity::Warning };
    Some(finding(severity, CLUSTER, what, "add nodes: `covey node add`"))
}

#[cfg(test)]
mod tests {
    use covey_proto::v1::Node;

    use super::*;

    fn facts(members: (usize, Option<usize>), broken: &[&str]) -> Facts {
        let active = || Node {
            state: NodeState::Active.into(),
            ..Node::default()
        };
        Facts {
            replication_factor: 3,
            nodes: (0..3).map(|_| (active(), None)).collect(),
            groups: vec![Group {
                id: GroupId::new(4),
                members,
                broken: broken.iter().map(|&node| node.to_owned()).collect(),
                bytes: 32 << 30,
            }],
            ..Facts::default()
        }
    }

    #[test]
    fn groups_without_leader_or_with_broken_or_missing_replicas_are_named() {
        assert_eq!(examine(&facts((3, Some(3)), &[])), []);
        for (facts, severity, what) in [
            (facts((3, None), &[]), Severity::Critical, "no leader"),
            (facts((3, Some(3)), &["n1"]), Severity::Critical, "corrupt"),
            (facts((3, Some(2)), &[]), Severity::Warning, "fewer"),
        ] {
            let found = examine(&facts);
            assert_eq!(found.len(), 1, "{found:?}");
            assert_eq!(found[0].severity(), severity);
            assert!(
                found[0].what.contains(what) && found[0].what.contains("g4"),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_group_above_32_gib_is_a_warning() {
        let mut facts = facts((3, Some(3)), &[]);
        facts.groups[0].bytes += 1;
        let found = examine(&facts);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(
            found[0].what.contains("32 GiB") && found[0].what.contains("g4"),
            "{found:?}"
        );
    }

    #[test]
    fn too_few_nodes_is_a_warning_but_a_single_node_is_a_notice() {
        let mut facts = facts((2, Some(2)), &[]);
        facts.nodes.pop();
        assert_eq!(examine(&facts)[0].severity(), Severity::Warning);
        facts.nodes.pop();
        assert_eq!(examine(&facts)[0].severity(), Severity::Notice);
    }
}
