//! How well a set of voters satisfies a policy, and whether the nodes suffice for a policy at all.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::id::NodeId;
use covey_state::topology::Node;
use covey_state::topology::namespace::{Policy, REGION_VOTERS, VOTERS_PER_REGION_MAX, ZONE_VOTERS};

/// How well voters satisfy a policy; larger is better. Only scores for the same number of voters can be compared.
pub type Score = [usize; 4];

/// Scores voters by their locations.
pub fn score<'a>(policy: &Policy, voters: impl Iterator<Item = &'a Node>) -> Score {
    let mut regions: BTreeMap<&str, usize> = BTreeMap::new();
    let mut zones: BTreeSet<(&str, &str)> = BTreeSet::new();
    for node in voters {
        *regions.entry(&node.region).or_default() += 1;
        zones.insert((&node.region, &node.zone));
    }
    let voters_in = |home: &str| regions.get(home).copied().unwrap_or(0);
    match policy {
        Policy::Anywhere => [regions.len(), zones.len(), 0, 0],
        Policy::SurviveZone { home } => {
            let home_zones = zones.iter().filter(|(region, _)| region == home).count();
            [voters_in(home), home_zones, zones.len(), 0]
        }
        Policy::SurviveRegion { home } => {
            let within = regions
                .values()
                .map(|count| VOTERS_PER_REGION_MAX.min(*count))
                .sum();
            [
                voters_in(home).min(VOTERS_PER_REGION_MAX),
                within,
                regions.len(),
                zones.len(),
            ]
        }
    }
}

/// Checks that the active nodes suffice for a policy. The error describes what is missing.
pub fn feasible<'a>(policy: &Policy, nodes: impl Iterator<Item = &'a Node>) -> Result<(), String> {
    let mut zones: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for node in nodes.filter(|node| node.accepts_data()) {
        zones.entry(&node.region).or_default().insert(&node.zone);
        *counts.entry(&node.region).or_default() += 1;
    }
    let region_names: Vec<&str> = counts.keys().copied().collect();
    let region_names = region_names.join(", ");
    if let Some(home) = policy.home().filter(|home| !counts.contains_key(home)) {
        return Err(format!(
            "no active node is in region `{home}`; regions with active nodes: {region_names}"
        ));
    }
    match policy {
        Policy::Anywhere => Ok(()),
        Policy::SurviveZone { home } => {
            let found = zones.get(home.as_str()).map_or(0, BTreeSet::len);
            if found >= ZONE_VOTERS {
                return Ok(());
            }
            Err(format!(
                "to survive the loss of a zone, region `{home}` needs active nodes in {ZONE_VOTERS} zones and has them in {found}"
            ))
        }
        Policy::SurviveRegion { home } => {
            let share = |count: &usize| VOTERS_PER_REGION_MAX.min(*count);
            let home_count = counts.get(home.as_str()).map_or(0, share);
            let total: usize = counts.values().map(share).sum();
            if counts.len() >= 3 && home_count == VOTERS_PER_REGION_MAX && total >= REGION_VOTERS {
                return Ok(());
            }
            Err(format!(
                "to survive the loss of a region, active nodes are needed in 3 regions, {VOTERS_PER_REGION_MAX} of them in \
                 `{home}` and {} in the others, at most {VOTERS_PER_REGION_MAX} counting per region; there are {} regions ({region_names}), \
                 {home_count} nodes at home and {} in the others",
                REGION_VOTERS - VOTERS_PER_REGION_MAX,
                counts.len(),
                total - home_count
            ))
        }
    }
}

/// The voters without `out` and with `into`.
pub(super) fn with_swap(
    voters: &BTreeSet<NodeId>,
    out: Option<NodeId>,
    into: Option<NodeId>,
) -> impl Iterator<Item = NodeId> {
    voters
        .iter()
        .copied()
        .filter(move |node| Some(*node) != out)
        .chain(into)
}
