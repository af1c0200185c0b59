//! Nodes, node states and join requests.

use std::collections::BTreeSet;

use covey_placement::Move;
use covey_state::GroupId;
use covey_state::NodeId;
use covey_state::topology::NodeSpec;
use covey_state::topology::namespace::{Namespace, Policy};
use covey_state::topology::regions::Regions;
use covey_state::topology::split::{Cut, Shard};
use covey_state::topology::{Node, NodeState, Placement};

use super::InvalidField;
use crate::v1;

/// Decodes the node state enum value in `field`.
pub fn node_state(number: i32, field: &str) -> Result<NodeState, InvalidField> {
    match v1::NodeState::try_from(number) {
        Ok(v1::NodeState::Active) => Ok(NodeState::Active),
        Ok(v1::NodeState::Draining) => Ok(NodeState::Draining),
        Ok(v1::NodeState::Decommissioning) => Ok(NodeState::Decommissioning),
        Ok(v1::NodeState::Removed) => Ok(NodeState::Removed),
        Ok(v1::NodeState::Unspecified) => Err(InvalidField::new(field, "no state is given")),
        Err(_) => Err(InvalidField::new(
            field,
            format!("`{number}` is not a known state"),
        )),
    }
}

impl std::iter::Sum for v1::ArtifactHealth {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |total, part| Self {
            files: total.files + part.files,
            missing_copies: total.missing_copies + part.missing_copies,
            lost_files: total.lost_files + part.lost_files,
        })
    }
}

impl From<NodeState> for v1::NodeState {
    fn from(state: NodeState) -> Self {
        match state {
            NodeState::Active => Self::Active,
            NodeState::Draining => Self::Draining,
            NodeState::Decommissioning => Self::Decommissioning,
            NodeState::Removed => Self::Removed,
        }
    }
}

impl From<Cut> for v1::recovery_plan::Split {
    fn from(cut: Cut) -> Self {
        Self {
            parent: cut.parent.get(),
            child: cut.child.get(),
            bits: cut.shard.bits,
            residue: cut.shard.residue.into(),
            index: cut.index,
        }
    }
}

impl TryFrom<v1::recovery_plan::Split> for Cut {
    type Error = InvalidField;

    fn try_from(split: v1::recovery_plan::Split) -> Result<Self, InvalidField> {
        let invalid = |_| InvalidField::new("splits", format!("the residue {} is too large", split.residue));
        Ok(Self {
            parent: GroupId::new(split.parent),
            child: GroupId::new(split.child),
            shard: Shard {
                bits: split.bits,
                residue: split.residue.try_into().map_err(invalid)?,
            },
            index: split.index,
        })
    }
}

/// Converts the stored fields. The caller fills in reachability and replica counts.
impl From<Node> for v1::Node {
    fn from(node: Node) -> Self {
        Self {
            id: node.id.to_string(),
            peer_addr: node.peer_addr,
            api_addr: node.api_addr,
            region: node.region,
            zone: node.zone,
            binary: node.binary,
            state: v1::NodeState::from(node.state).into(),
            joined_at_micros: node.joined_at.micros(),
            reachable: false,
            replicas: 0,
            leaders: 0,
            unheard_ms: 0,
            reclaimable_bytes: 0,
            dead: false,
            clock_ahead_ms: 0,
            clock_doubted: false,
            certificate_ends_at_micros: 0,
            certificate: node.certificate.unwrap_or_default(),
            disk_bytes: 0,
            disk_free_bytes: 0,
            disk_full: false,
            serves_only: node.serves_only,
        }
    }
}

/// The policy of a namespace, from its two fields on the wire.
pub fn policy(home: String, survive: i32) -> Result<Policy, InvalidField> {
    match (v1::Survival::try_from(survive), home.is_empty()) {
        (Ok(v1::Survival::Unspecified), true) => Ok(Policy::Anywhere),
        (Ok(v1::Survival::Unspecified), false) => {
            let reason = format!("missing: specify zone or region survival for home `{home}`");
            Err(InvalidField::new("survive", reason))
        }
        (Ok(v1::Survival::Zone), false) => Ok(Policy::SurviveZone { home }),
        (Ok(v1::Survival::Region), false) => Ok(Policy::SurviveRegion { home }),
        (Ok(v1::Survival::Zone | v1::Survival::Region), true) => {
            Err(InvalidField::new("home", "missing: specify the home region"))
        }
        (Err(_), _) => Err(InvalidField::new(
            "survive",
            format!("`{survive}` is not a known goal"),
        )),
    }
}

/// Returns a policy's survival goal as a wire value.
pub fn survival(policy: &Policy) -> v1::Survival {
    match policy {
        Policy::Anywhere => v1::Survival::Unspecified,
        Policy::SurviveZone { .. } => v1::Survival::Zone,
        Policy::SurviveRegion { .. } => v1::Survival::Region,
    }
}

impl From<v1::Regions> for Regions {
    fn from(regions: v1::Regions) -> Self {
        regions.names.into_iter().collect()
    }
}

/// Converts the stored fields. The caller fills in its splits, and whether it is created and its policy is satisfied.
impl From<Namespace> for v1::Namespace {
    fn from(namespace: Namespace) -> Self {
        Self {
            name: namespace.name,
            first_group: namespace.span.first,
            groups: namespace.span.groups,
            home: namespace.policy.home().unwrap_or_default().to_owned(),
            survive: survival(&namespace.policy).into(),
            regions: namespace.regions.names(),
            ..Self::default()
        }
    }
}

impl From<Placement> for v1::Placement {
    fn from(placement: Placement) -> Self {
        let names = |nodes: BTreeSet<NodeId>| nodes.iter().map(NodeId::to_string).collect();
        Self {
            revision: placement.revision,
            voters: names(placement.voters),
            learners: names(placement.learners),
            preferred_leader: placement
                .preferred_leader
                .map(|node| node.to_string())
                .unwrap_or_default(),
            bytes: placement.weight.bytes,
            load: placement.weight.load,
            replicas_pinned: placement.pins.replicas,
            leader_pinned: placement.pins.leader,
            made: placement.maker.is_some(),
        }
    }
}

impl From<Move> for v1::rebalance_reply::Move {
    fn from(planned: Move) -> Self {
        let name = |node: Option<NodeId>| node.map(|node| node.to_string()).unwrap_or_default();
        Self {
            group: planned.group.get(),
            what: planned.role.to_owned(),
            from: name(planned.from),
            to: name(planned.to),
            why: planned.reason.to_string(),
        }
    }
}

impl From<v1::JoinRequest> for NodeSpec {
    fn from(request: v1::JoinRequest) -> Self {
        Self {
            peer_addr: request.peer_addr,
            api_addr: request.api_addr,
            region: request.region,
            zone: request.zone,
            binary: request.binary,
            // The certificate comes from the connection, because the request is untrusted.
            certificate: None,
            serves_only: request.serves_only,
        }
    }
}

impl From<NodeSpec> for v1::JoinRequest {
    fn from(spec: NodeSpec) -> Self {
        Self {
            peer_addr: spec.peer_addr,
            api_addr: spec.api_addr,
            region: spec.region,
            zone: spec.zone,
            binary: spec.binary,
            serves_only: spec.serves_only,
            replace: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_round_trips() {
        for state in [
            NodeState::Active,
            NodeState::Draining,
            NodeState::Decommissioning,
            NodeState::Removed,
        ] {
            assert_eq!(node_state(v1::NodeState::from(state).into(), "state"), Ok(state));
        }
        assert!(node_state(0, "state").is_err());
    }

    #[test]
    fn every_policy_round_trips_and_partial_policies_are_rejected() {
        let home = || "eu".to_owned();
        for expected in [
            Policy::Anywhere,
            Policy::SurviveZone { home: home() },
            Policy::SurviveRegion { home: home() },
        ] {
            let wire = (
                expected.home().unwrap_or_default().to_owned(),
                survival(&expected).into(),
            );
            assert_eq!(policy(wire.0, wire.1), Ok(expected));
        }
        assert!(policy(home(), 0).is_err());
        assert!(policy(String::new(), 1).is_err());
        assert!(policy(home(), 9).is_err());
    }
}
