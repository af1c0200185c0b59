//! Handles cluster metadata: initialization, version, replication factor and nodes.
//!
//! Invariants: there is one cluster; node ids and certificate names are assigned only once; a removed node stays removed and is
//! in no placement; a node needed for a group's voter count or a namespace's policy cannot be decommissioned.

pub(crate) mod backup;
pub(crate) mod fence;
pub(crate) mod namespace;
pub(crate) mod placement;
pub(crate) mod recovery;
pub(crate) mod regions;
pub(crate) mod replacement;
pub(crate) mod split;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_placement::{feasible, largest_odd};
use covey_state::id::{GroupId, NodeId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_text, check_token, ensure, wrong_state};
use covey_state::machine::version::ClusterVersion;
use covey_state::record::Record;
use covey_state::slot::SLOTS;
use covey_state::topology::{Cluster, Node, NodeSpec, NodeState, Placement};

use crate::draft::{Draft, PlanError, PlanResult};

/// The largest number of voters per group.
pub const REPLICATION_FACTOR_MAX: u32 = 7;
/// A rejection lists at most this many groups.
const NAMED_GROUPS_MAX: usize = 8;
const FIRST_NODE: NodeId = NodeId::new(1);

/// Builds the record of a new cluster. `shape` is the number of data groups and the replication factor.
pub(crate) fn new_cluster(draft: &Draft<'_>, id: u128, name: &str, shape: (u64, u32)) -> Cluster {
    let (groups, replication_factor) = shape;
    Cluster {
        id,
        name: name.to_owned(),
        groups,
        replication_factor,
        version: draft.version,
        next_group: groups.saturating_add(1),
        next_node: FIRST_NODE.get() + 1,
        next_view: 1,
        created_at: draft.now,
        backup_as_of: None,
        mirror_as_of: None,
        restored_from: None,
        backup_schedules: std::collections::BTreeMap::new(),
        recoveries: Box::default(),
    }
}

/// Creates the cluster, once.
pub(crate) fn init(draft: &mut Draft<'_>, cluster: Cluster, first: &NodeSpec) -> PlanResult {
    if let Some(existing) = draft.get::<Cluster>(&Key::Cluster)? {
        return Err(Rejection::Exists {
            kind: "cluster".to_owned(),
            name: existing.name,
        }
        .into());
    }
    ensure(
        !cluster.name.is_empty() && cluster.name.len() <= 63,
        "name",
        || "a cluster's name has 1 to 63 bytes".to_owned(),
    )?;
    ensure(
        cluster.groups.is_power_of_two() && cluster.groups <= u64::from(SLOTS),
        "groups",
        || format!("{} is not a power of two from 1 to {SLOTS}", cluster.groups),
    )?;
    check_factor(cluster.replication_factor)?;
    check_spec(first)?;
    for group in 0..=cluster.groups {
        let placement = Placement {
            revision: 1,
            voters: BTreeSet::from([FIRST_NODE]),
            preferred_leader: Some(FIRST_NODE),
            maker: Some(FIRST_NODE),
            ..Placement::default()
        };
        draft.put(Key::Placement(GroupId::new(group)), placement);
    }
    let node = new_node(draft, FIRST_NODE, first);
    draft.put(Key::Node(FIRST_NODE), node);
    namespace::put_default(draft, cluster.groups);
    draft.put(Key::Cluster, cluster);
    Ok(CommandOutput::Node(FIRST_NODE))
}

/// Changes the replication factor. Raising it requires enough nodes. It cannot drop to 1 while a namespace has a survival policy,
/// because the control group would not survive the same failure.
pub(crate) fn set_factor(draft: &mut Draft<'_>, factor: u32) -> PlanResult {
    let mut cluster = draft.cluster()?;
    check_factor(factor)?;
    if factor == cluster.replication_factor {
        return Ok(CommandOutput::Done);
    }
    let nodes = nodes(draft)?;
    let active = nodes.iter().filter(|node| node.accepts_data()).count();
    if factor > cluster.replication_factor && active < factor as usize {
        let state = format!("too small for replication factor {factor}, with {active} active node(s)");
        let hint = format!("add {} first with `covey node add`", factor as usize - active);
        return Err(wrong_state("cluster", &cluster.name, state, hint).into());
    }
    for namespace in namespace::all(draft)? {
        if factor == 1 && namespace.policy.home().is_some() {
            let name = &namespace.name;
            let policy = &namespace.policy;
            let state = format!("in need of a control group with more than one voter ({policy})");
            let hint = format!("take its policy away first with `covey namespace set {name}`");
            return Err(wrong_state("namespace", name, state, hint).into());
        }
    }
    cluster.replication_factor = factor;
    draft.put(Key::Cluster, cluster);
    Ok(CommandOutput::Done)
}

fn check_factor(factor: u32) -> Result<(), Rejection> {
    ensure(
        factor % 2 == 1 && factor <= REPLICATION_FACTOR_MAX,
        "replication_factor",
        || format!("{factor} is not an odd number from 1 to {REPLICATION_FACTOR_MAX}"),
    )
}

/// Assigns a joining node its id.
pub(crate) fn register(draft: &mut Draft<'_>, spec: &NodeSpec) -> PlanResult {
    let mut cluster = draft.cluster()?;
    check_spec(spec)?;
    check_binary(&cluster, spec)?;
    check_unique(draft, spec, None)?;
    let id = NodeId::new(cluster.next_node);
    cluster.next_node += 1;
    let node = new_node(draft, id, spec);
    draft.put(Key::Node(id), node);
    draft.put(Key::Cluster, cluster);
    Ok(CommandOutput::Node(id))
}

/// Updates the addresses, the labels or the binary version of a known node.
pub(crate) fn update(draft: &mut Draft<'_>, id: NodeId, spec: &NodeSpec) -> PlanResult {
    let node = require_node(draft, id)?;
    check_spec(spec)?;
    check_binary(&draft.cluster()?, spec)?;
    check_unique(draft, spec, Some(id))?;
    if let (Some(own), Some(presented)) = (&node.certificate, &spec.certificate)
        && own != presented
    {
        let state = format!("known by the certificate of `{own}`, not by that of `{presented}`");
        let hint = format!("make a new one for `{own}`: covey cert create-node {own}");
        return Err(wrong_state("node", &id.to_string(), state, hint).into());
    }
    let updated = Node {
        state: node.state,
        joined_at: node.joined_at,
        serves_only: node.serves_only,
        certificate: node.certificate.clone().or_else(|| spec.certificate.clone()),
        ..new_node(draft, id, spec)
    };
    regions::check_relabeled(draft, &node, &updated)?;
    if updated != node {
        draft.put(Key::Node(id), updated);
    }
    Ok(CommandOutput::Done)
}

/// Changes a node's membership state.
pub(crate) fn set_state(draft: &mut Draft<'_>, id: NodeId, state: NodeState) -> PlanResult {
    let mut node = require_node(draft, id)?;
    if node.state == state {
        return Ok(CommandOutput::Done);
    }
    match (node.state, state) {
        (NodeState::Active | NodeState::Draining, NodeState::Decommissioning) => {
            check_can_decommission(draft, &node)?;
        }
        (NodeState::Active, NodeState::Draining)
        | (NodeState::Draining | NodeState::Decommissioning, NodeState::Active) => {}
        (NodeState::Decommissioning, NodeState::Removed) => check_no_replicas(draft, id)?,
        (NodeState::Active | NodeState::Draining, NodeState::Removed) => {
            let hint = "decommission it and wait until it holds no replicas";
            return Err(wrong_state("node", &id.to_string(), node.state.to_string(), hint).into());
        }
        (NodeState::Decommissioning, NodeState::Draining) => {
            let hint = "make it active first, or let it finish leaving";
            return Err(wrong_state("node", &id.to_string(), node.state.to_string(), hint).into());
        }
        (NodeState::Active, NodeState::Active)
        | (NodeState::Draining, NodeState::Draining)
        | (NodeState::Decommissioning, NodeState::Decommissioning) => return Ok(CommandOutput::Done),
        (NodeState::Removed, _) => return Err(Rejection::NodeRemoved(id).into()),
    }
    node.state = state;
    draft.put(Key::Node(id), node);
    Ok(CommandOutput::Done)
}

/// The node, if it exists and has not been removed.
pub(crate) fn require_node(draft: &Draft<'_>, id: NodeId) -> Result<Node, PlanError> {
    let node: Node = draft.require(&Key::Node(id), "node", &id.to_string())?;
    if node.state == NodeState::Removed {
        Err(Rejection::NodeRemoved(id).into())
    } else {
        Ok(node)
    }
}

fn new_node(draft: &Draft<'_>, id: NodeId, spec: &NodeSpec) -> Node {
    Node {
        id,
        peer_addr: spec.peer_addr.clone(),
        api_addr: spec.api_addr.clone(),
        region: spec.region.clone(),
        zone: spec.zone.clone(),
        binary: spec.binary.clone(),
        state: NodeState::Active,
        joined_at: draft.now,
        certificate: spec.certificate.clone(),
        serves_only: spec.serves_only,
    }
}

fn check_spec(spec: &NodeSpec) -> Result<(), Rejection> {
    check_token("peer_addr", &spec.peer_addr)?;
    check_token("api_addr", &spec.api_addr)?;
    check_text("region", &spec.region)?;
    check_text("zone", &spec.zone)?;
    check_text("binary", &spec.binary)?;
    let mut certificate = spec.certificate.iter();
    certificate.try_for_each(|name| check_token("certificate", name))
}

/// Checks that a node's binary supports the cluster version.
fn check_binary(cluster: &Cluster, spec: &NodeSpec) -> Result<(), Rejection> {
    if ClusterVersion::of_binary(&spec.binary) >= cluster.version {
        return Ok(());
    }
    let state = format!(
        "of release {}, which is too old for cluster version {}",
        spec.binary, cluster.version
    );
    Err(wrong_state(
        "node",
        &spec.peer_addr,
        state,
        "start a newer release there",
    ))
}

/// Rejects an address or certificate used by another node.
fn check_unique(draft: &Draft<'_>, spec: &NodeSpec, own: Option<NodeId>) -> Result<(), PlanError> {
    let nodes = nodes(draft)?;
    let mut others = nodes
        .iter()
        .filter(|node| node.state != NodeState::Removed && own != Some(node.id));
    let taken = others.find_map(|node| match &spec.certificate {
        _ if node.peer_addr == spec.peer_addr => Some(("node with peer address", &spec.peer_addr)),
        Some(name) if node.certificate.as_ref() == Some(name) => Some(("node with certificate", name)),
        _ => None,
    });
    match taken {
        Some((kind, name)) => Err(Rejection::Exists {
            kind: kind.to_owned(),
            name: name.clone(),
        }
        .into()),
        None => Ok(()),
    }
}

/// Rejects decommissioning a node if that would reduce any group's voter count or make a namespace's policy unsatisfiable.
fn check_can_decommission(draft: &Draft<'_>, leaving: &Node) -> Result<(), PlanError> {
    let cluster = draft.cluster()?;
    let staying = |state| matches!(state, NodeState::Active | NodeState::Draining);
    let with: Vec<Node> = nodes(draft)?
        .into_iter()
        .filter(|node| staying(node.state) && !node.serves_only)
        .collect();
    let without: Vec<Node> = with
        .iter()
        .filter(|node| node.id != leaving.id)
        .cloned()
        .collect();
    let reject = |state: String, hint: &str| wrong_state("node", &leaving.id.to_string(), state, hint);
    for namespace in namespace::all(draft)? {
        let desired = namespace.policy.voters(cluster.replication_factor as usize);
        let regions = &namespace.regions;
        let voters = |nodes: &[Node]| largest_odd(desired.min(regions::inside(regions, nodes).count()));
        let before = voters(&with);
        let after = voters(&without);
        if after < before {
            let state = format!("needed: without it each group would have {after} of {before} voters");
            let hint = if regions.is_anywhere() {
                "add a node first".to_owned()
            } else {
                format!(
                    "add a node in {regions} first, for namespace `{}`",
                    namespace.name
                )
            };
            return Err(reject(state, &hint).into());
        }
        let check_policy = |nodes: &[Node]| feasible(&namespace.policy, regions::inside(regions, nodes));
        if let (Ok(()), Err(reason)) = (check_policy(&with), check_policy(&without)) {
            let state = format!("needed by namespace `{}`: {reason}", namespace.name);
            return Err(reject(state, "add a node first, or change the namespace's policy").into());
        }
    }
    Ok(())
}

/// All nodes, including removed ones.
pub(crate) fn nodes(draft: &Draft<'_>) -> Result<Vec<Node>, PlanError> {
    let mut nodes = Vec::new();
    draft.scan(&Key::Node(NodeId::new(0)), &mut |_, record| {
        let Record::Node(node) = record else {
            return ControlFlow::Break(());
        };
        nodes.push(node);
        ControlFlow::Continue(())
    })?;
    Ok(nodes)
}

fn check_no_replicas(draft: &Draft<'_>, id: NodeId) -> Result<(), PlanError> {
    let groups = placement::groups_of(draft, id)?;
    if groups.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = groups
        .iter()
        .take(NAMED_GROUPS_MAX)
        .map(GroupId::to_string)
        .collect();
    let more = if groups.len() > names.len() { ", …" } else { "" };
    let state = format!(
        "still a member of {} group(s): {}{more}",
        groups.len(),
        names.join(", ")
    );
    Err(wrong_state(
        "node",
        &id.to_string(),
        state,
        "wait until its replicas have moved",
    )
    .into())
}
