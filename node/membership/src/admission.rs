//! Admits joining nodes, including one that replaces a node whose data directory is lost (`docs/internals/design/recovery.md`).
//!
//! For example, the disk of `n2` fails, and the machine starts with an empty one and `--replace`. One entry removes and fences `n2`,
//! and registers `n4` with its address and placements. Each group's leader then adds `n4` and removes `n2`, as in any other move.
//!
//! Invariants: a node is replaced only if it is silent, and every group has a quorum without it. A repeated request gets the same ID.

use std::time::Duration;

use covey_proto::metadata::JOIN_BLOCKED;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::liveness::SILENT_AFTER;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::wrong_state;
use covey_state::topology::{Node, NodeSpec, NodeState};
use covey_state::{ClusterFeature, Command, GroupId, NodeId, Rejection};
use futures::future::{BoxFuture, join};
use tonic::Status;
use tonic::metadata::MetadataValue;
use uuid::Uuid;

use crate::admin::{REPORT_TIMEOUT, fresh_catalog, require_cluster};
use crate::join::IfTaken;
use crate::recovery::{PROBE_TIMEOUT, Survey};
use crate::report::Reports;

/// The parts of a join request. They are fixed, so that a repeated join gets the same id.
const REGISTER_PART: u32 = 0;
const REPLACE_PART: u32 = 1;
/// An error names at most this many groups.
const NAMED_GROUPS_MAX: usize = 8;

/// Gives a joining node its id and the other nodes of the cluster.
pub fn admit<'a>(
    context: &'a Context,
    caller: &'a Caller,
    spec: NodeSpec,
    if_taken: IfTaken,
) -> BoxFuture<'a, Result<v1::JoinReply, Status>> {
    Box::pin(async move {
        let node = assign_id(context, caller, spec, if_taken).await?;
        let catalog = fresh_catalog(context, caller).await?;
        let cluster = require_cluster(&catalog)?;
        let others = catalog
            .nodes
            .values()
            .filter(|other| other.id != node && other.state != NodeState::Removed);
        tracing::info!(%node, "a node is joining");
        Ok(v1::JoinReply {
            cluster_id: Uuid::from_u128(cluster.id).to_string(),
            node_id: node.to_string(),
            groups: cluster.groups,
            nodes: others.cloned().map(v1::Node::from).collect(),
            authentication: catalog.access.settings.authentication,
        })
    })
}

async fn assign_id(
    context: &Context,
    caller: &Caller,
    spec: NodeSpec,
    if_taken: IfTaken,
) -> Result<NodeId, Status> {
    // This comes first, because a proposal only times out if the control group has lost its quorum.
    let mut absence = None;
    let catalog = context.control.current();
    if if_taken == IfTaken::Replace
        && let Some(former) = node_at(&catalog, &spec)
    {
        let observed = Absence::observe(context, caller, &catalog, former.id).await;
        if observed.lost_groups.contains(&GroupId::CONTROL) {
            observed.check_quorums().map_err(blocked)?;
        }
        absence = Some(observed);
    }
    // An earlier attempt of this request may have taken the address.
    let register = Command::RegisterNode(spec.clone());
    let taken = match propose(context, caller, REGISTER_PART, register).await {
        Err(taken @ Failure::Rejected(Rejection::Exists { .. })) => taken,
        registered => return Ok(registered?),
    };
    let catalog = fresh_catalog(context, caller).await?;
    let Some(former) = node_at(&catalog, &spec) else {
        return Err(taken.into());
    };
    if catalog.version().lacks(ClusterFeature::NodeReplacement) {
        let advice = format!(
            "if node {} has lost its data directory, run `covey upgrade finalize` and start this node with --replace, or \
             decommission and remove that node",
            former.id
        );
        return Err(blocked_with(taken, &advice));
    }
    if if_taken == IfTaken::Fail {
        let advice = format!(
            "if node {} has lost its data directory, start this node with --replace; otherwise use another address",
            former.id
        );
        return Err(blocked_with(taken, &advice));
    }
    let Some(absence) = absence.filter(|absence| absence.node == former.id) else {
        return Err(Failure::unavailable(format!("the state of node {}", former.id)).into());
    };
    former.check_replacement(&spec).map_err(blocked)?;
    absence.check()?;
    let replace = Command::ReplaceNode(former.id, spec);
    let node = propose(context, caller, REPLACE_PART, replace).await?;
    tracing::warn!(%node, former = %former.id, "a node takes the place of one that has lost its data directory");
    Ok(node)
}

async fn propose(context: &Context, caller: &Caller, part: u32, command: Command) -> Result<NodeId, Failure> {
    let id = caller.request_part(part);
    let applied = context.groups.propose(caller, GroupId::CONTROL, id, command);
    match applied.await?.response {
        CommandOutput::Node(node) => Ok(node),
        other => Err(Failure::internal(
            "joining",
            format!("unexpected response {other:?}"),
        )),
    }
}

/// The member that has the peer address of a joining node.
fn node_at<'a>(catalog: &'a ControlState, spec: &NodeSpec) -> Option<&'a Node> {
    let mut nodes = catalog.nodes.values();
    nodes.find(|node| node.state != NodeState::Removed && node.peer_addr == spec.peer_addr)
}

/// The evidence that a node is gone, and that the cluster can do without it.
struct Absence {
    node: NodeId,
    /// Whether it has just responded to this node.
    has_responded: bool,
    /// The time since it last responded to the control group's leader.
    silence: Duration,
    /// The groups without a quorum.
    lost_groups: Vec<GroupId>,
}

impl Absence {
    async fn observe(context: &Context, caller: &Caller, catalog: &ControlState, node: NodeId) -> Self {
        let survey = Survey::take(context, catalog, PROBE_TIMEOUT);
        let reports = Reports::gather(context, caller, catalog, REPORT_TIMEOUT);
        let (survey, reports) = join(survey, reports).await;
        let liveness = reports.observed().unwrap_or_default();
        let silence = liveness.since_last_response.get(&node).copied();
        Self {
            node,
            has_responded: survey.reachable.contains(&node) || reports.has_responded(node),
            silence: silence.unwrap_or_default(),
            lost_groups: survey.lost.into_keys().collect(),
        }
    }

    fn check(&self) -> Result<(), Status> {
        let node = self.node;
        if self.has_responded {
            let state = "running at this peer address, and so is not replaced";
            let hint = "correct --peer-advertise, or stop that node first";
            return Err(blocked(wrong_state("node", &node.to_string(), state, hint)));
        }
        self.check_quorums().map_err(blocked)?;
        if self.silence < SILENT_AFTER {
            let reason = format!("that node must first be silent for {SILENT_AFTER:?}");
            let waiting = Failure::Unavailable {
                what: format!("the address of node {node}"),
                source: Some(reason.into()),
            };
            return Err(waiting.into());
        }
        Ok(())
    }

    /// Fails if a group is lost, because the fence would rule out the return of a node that is only down.
    fn check_quorums(&self) -> Result<(), Rejection> {
        if self.lost_groups.is_empty() {
            return Ok(());
        }
        let named = self.lost_groups.iter().take(NAMED_GROUPS_MAX);
        let mut names: Vec<String> = named.map(GroupId::to_string).collect();
        if self.lost_groups.len() > names.len() {
            names.push("…".to_owned());
        }
        let state = format!("not replaced while groups have no quorum ({})", names.join(", "));
        let hint = "start the nodes that are only down, and skip a log entry that `covey status` names; if the data is lost, run \
                    `covey recover groups`; then start this node again";
        Err(wrong_state("node", &self.node.to_string(), state, hint))
    }
}

/// An error that ends the join. See [`JOIN_BLOCKED`].
fn blocked(failure: impl Into<Failure>) -> Status {
    let mut status = Status::from(failure.into());
    let flag = MetadataValue::from_static("true");
    status.metadata_mut().insert(JOIN_BLOCKED, flag);
    status
}

/// Like [`blocked`], for a stored rejection, whose wording cannot change.
fn blocked_with(failure: Failure, advice: &str) -> Status {
    let status = blocked(failure);
    let message = format!("{}: {advice}", status.message());
    Status::with_metadata(status.code(), message, status.metadata().clone())
}
