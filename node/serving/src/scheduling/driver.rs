//! The placement driver runs on the leader of the control group. It scales deployments to their load and assigns replicas to
//! nodes.
//!
//! Invariants: the driver proposes only placements from `place`, for the revision that it has read. A node that is not active, or
//! that has not responded for a few seconds, loses its replicas to other nodes. Replicas run only in the regions of their
//! project's home.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::{ControlState, ControlWatch};
use covey_runtime::error::{Failure, chain};
use covey_runtime::memory::resident_memory;
use covey_state::topology::{Node, NodeState};
use covey_state::{Command, GroupId, NodeId, Rejection};
use futures::future::join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};
use tokio::time::{Instant, sleep, timeout};

use crate::Reports;
use crate::scheduling::placement::{self, Eligible, PlacementCost};
use crate::scheduling::scaling::Autoscaler;

/// How often the driver checks whether the nodes respond, and whether placements must change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum time between two checks, which bounds their cost while many deployments are created.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Time limit for the response of a node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// A node that has not responded for this long loses its replicas.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// A node is low on memory when it uses more than this many tenths of its limit.
const MEMORY_TENTHS_MAX: u64 = 9;

pub(crate) struct Driver;

/// The message that triggers a check of all placements.
pub(crate) struct CheckPlacements;

/// The state of the actor: each node's last response. Empty while this node does not lead the control group.
pub(crate) struct DriverState {
    context: Context,
    last_response: BTreeMap<NodeId, (Instant, PlacementCost)>,
    loads: Autoscaler,
    /// The catalog index and the live nodes for which no placement had to change. Load only decides where new replicas go.
    settled: Option<(u64, Vec<NodeId>)>,
    /// The deployments that have a gauge of their desired replicas.
    exported: BTreeSet<String>,
}

impl Actor for Driver {
    type Msg = CheckPlacements;
    type State = DriverState;
    type Arguments = Context;

    async fn pre_start(
        &self,
        myself: ActorRef<CheckPlacements>,
        context: Context,
    ) -> Result<DriverState, ActorProcessingErr> {
        cast!(myself, CheckPlacements)?;
        context.metrics.serving.desired_replicas.reset();
        Ok(DriverState {
            context,
            last_response: BTreeMap::new(),
            loads: Autoscaler::default(),
            settled: None,
            exported: BTreeSet::new(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<CheckPlacements>,
        _message: CheckPlacements,
        state: &mut DriverState,
    ) -> Result<(), ActorProcessingErr> {
        let control = state.context.control.clone();
        let checked = control.current().deployments.len();
        let result = state.check().await;
        state.context.tasks.record("replica placement", result);
        // Schedules the next check only after this one, because checks that take longer than the interval would pile up.
        // The wait is outside the actor, so that it does not delay stopping.
        tokio::spawn(async move {
            next_check(&control, checked).await;
            // An error means that the driver has stopped.
            drop(myself.cast(CheckPlacements));
        });
        Ok(())
    }
}

/// Completes after [`POLL_INTERVAL`], or earlier if there are more than `checked` deployments.
async fn next_check(control: &ControlWatch, checked: usize) {
    let deadline = Instant::now() + POLL_INTERVAL;
    // sleep: limits the rate of checks.
    sleep(CHECK_INTERVAL_MIN).await;
    let has_new = |catalog: &ControlState| catalog.deployments.len() > checked;
    // An error means that the interval has passed, or that the node is stopping.
    drop(control.wait_for(has_new, deadline).await);
}

impl DriverState {
    async fn check(&mut self) -> Result<(), Failure> {
        let catalog = self.context.control.current();
        if !self.context.groups.leads(GroupId::CONTROL) {
            self.context.metrics.serving.desired_replicas.reset();
            self.exported.clear();
            self.last_response.clear();
            self.loads.clear();
            self.settled = None;
            return Ok(());
        }
        if self
            .settled
            .as_ref()
            .is_none_or(|(index, _)| *index != catalog.index)
        {
            self.export_desired_replicas(&catalog);
        }
        if catalog.deployments.is_empty() {
            return Ok(());
        }
        let (reports, mut result) = self.poll_nodes(&catalog).await;
        self.loads.retain(|name| catalog.deployments.contains_key(name));
        for (name, record) in &catalog.deployments {
            if record.spec.scaling.is_none() {
                continue;
            }
            let change = self.loads.decide(record, &reports, self.context.clock.now());
            if let Some(change) = change {
                tracing::info!(deployment = name, ?change, "scaling replicas to the load");
                let proposed = self.propose(name, Command::Scale(name.clone(), change)).await;
                result = result.and(proposed);
            }
        }
        let live = self.live_nodes(&catalog);
        let inputs = (catalog.index, live.keys().copied().collect::<Vec<_>>());
        if self.settled.as_ref() == Some(&inputs) {
            return result;
        }
        let changes = placement_changes(&catalog, &live);
        self.settled = changes.is_empty().then_some(inputs);
        drop(catalog);
        for (name, expected, placement) in changes {
            tracing::info!(deployment = name, ?placement, "placing replicas");
            let command = Command::PlaceDeployment {
                name: name.clone(),
                expected,
                placement,
            };
            let proposed = self.propose(&name, command).await;
            result = result.and(proposed);
        }
        result
    }

    fn export_desired_replicas(&mut self, catalog: &ControlState) {
        let gauges = &self.context.metrics.serving.desired_replicas;
        for (name, record) in &catalog.deployments {
            gauges.with_label_values(&[name]).set(record.replicas().into());
        }
        if !self.exported.iter().eq(catalog.deployments.keys()) {
            let existing: BTreeSet<String> = catalog.deployments.keys().cloned().collect();
            for name in self.exported.difference(&existing) {
                drop(gauges.remove_label_values(&[name]));
            }
            self.exported = existing;
        }
    }

    /// Requests every active node's report on autoscaled and busy deployments, and records which of them respond.
    /// Also returns the failure of this node's own report, which counts as empty.
    async fn poll_nodes(&mut self, catalog: &ControlState) -> (Reports, Result<(), Failure>) {
        let context = &self.context;
        let filter = &node_v1::DeploymentFilter {
            names: autoscaled(catalog),
            with_busy: true,
        };
        let requests =
            active(catalog).map(|node| async move { (node, fetch_report(context, node, filter).await) });
        let mut result = Ok(());
        let mut responses = Vec::new();
        for (node, fetched) in join_all(requests).await {
            let response = match fetched {
                Ok(response) => response,
                Err(failure) => {
                    result = Err(failure);
                    Some(local_report(context, Vec::new()))
                }
            };
            responses.push((node, response));
        }
        let now = Instant::now();
        for (node, response) in &responses {
            // A node that is seen for the first time counts as having just responded.
            let last = self
                .last_response
                .entry(*node)
                .or_insert((now, PlacementCost::default()));
            if let Some(report) = response {
                *last = (now, node_load(report, &catalog.nodes[node]));
            }
        }
        let deployments = |(node, response): (NodeId, Option<node_v1::ReportReply>)| {
            (node, response.map(|report| report.deployments))
        };
        (responses.into_iter().map(deployments).collect(), result)
    }

    fn live_nodes(&self, catalog: &ControlState) -> Eligible {
        let if_live = |node| {
            let (at, load) = self.last_response.get(&node)?;
            (at.elapsed() < LOST_AFTER).then_some((node, *load))
        };
        active(catalog).filter_map(if_live).collect()
    }

    async fn propose(&self, name: &str, command: Command) -> Result<(), Failure> {
        let caller = Caller::internal("placement");
        let groups = &self.context.groups;
        match groups.propose_unique(&caller, GroupId::CONTROL, command).await {
            // The decision was based on an old copy of the catalog; the next check uses a newer one.
            Ok(_) | Err(Failure::Rejected(Rejection::Conflict { .. } | Rejection::NotFound { .. })) => Ok(()),
            Err(error) => {
                tracing::warn!(deployment = name, error = chain(&error), "cannot change replicas");
                Err(error)
            }
        }
    }
}

/// The report of a node; `None` if it does not respond. Only this node's own report can fail.
async fn fetch_report(
    context: &Context,
    node: NodeId,
    filter: &node_v1::DeploymentFilter,
) -> Result<Option<node_v1::ReportReply>, Failure> {
    if node != context.groups.node() {
        return Ok(peer_report(context, node, filter).await);
    }
    let deployments = crate::report(context, Some(filter)).await?;
    Ok(Some(local_report(context, deployments)))
}

fn local_report(context: &Context, deployments: Vec<node_v1::DeploymentReplicas>) -> node_v1::ReportReply {
    let machine = node_v1::Machine {
        memory_bytes: context.config.memory.0,
        memory_used_bytes: resident_memory().unwrap_or(0),
        ..node_v1::Machine::default()
    };
    node_v1::ReportReply {
        deployments,
        machine: Some(machine),
        ..node_v1::ReportReply::default()
    }
}

async fn peer_report(
    context: &Context,
    node: NodeId,
    filter: &node_v1::DeploymentFilter,
) -> Option<node_v1::ReportReply> {
    let mut peer = context.peers.node_peer(node).ok()?;
    let mut request = tonic::Request::new(node_v1::ReportRequest {
        deployments: Some(filter.clone()),
    });
    request.set_timeout(REPORT_TIMEOUT);
    let response = timeout(REPORT_TIMEOUT, peer.report(request)).await.ok()?.ok()?;
    Some(response.into_inner())
}

/// A node's reported load, without its replica count.
fn node_load(report: &node_v1::ReportReply, node: &Node) -> PlacementCost {
    let is_low = |machine: &node_v1::Machine| {
        machine.memory_used_bytes > machine.memory_bytes / 10 * MEMORY_TENTHS_MAX
    };
    let loads = report.deployments.iter().flat_map(|deployment| &deployment.load);
    PlacementCost {
        is_low_on_memory: report.machine.as_ref().is_some_and(is_low),
        holds_data: !node.serves_only,
        in_flight: loads.map(|load| load.in_flight).sum(),
        replicas: 0,
    }
}

fn autoscaled(catalog: &ControlState) -> Vec<String> {
    let records = catalog
        .deployments
        .values()
        .filter(|it| it.spec.scaling.is_some());
    records.map(|it| it.spec.name.clone()).collect()
}

fn active(catalog: &ControlState) -> impl Iterator<Item = NodeId> {
    catalog
        .nodes
        .values()
        .filter(|node| node.state == NodeState::Active)
        .map(|node| node.id)
}

/// The placements that should change: the deployment's name, the revision on which the change is based, and the new nodes.
fn placement_changes(catalog: &ControlState, live: &Eligible) -> Vec<(String, u64, Vec<NodeId>)> {
    let mut loads = live.clone();
    for node in catalog.deployments.values().flat_map(|record| &record.placement) {
        loads.entry(*node).and_modify(|load| load.replicas += 1);
    }
    let mut changes = Vec::new();
    for (name, record) in &catalog.deployments {
        for node in &record.placement {
            loads.entry(*node).and_modify(|load| load.replicas -= 1);
        }
        let is_inside = |node: &NodeId| catalog.is_inside(*node, catalog.regions_of(name));
        let mut eligible = loads.clone();
        eligible.retain(|node, _| is_inside(node));
        let placement = placement::place(record.replicas() as usize, &eligible, &record.placement);
        for node in &placement {
            loads.entry(*node).and_modify(|load| load.replicas += 1);
        }
        // If no node responds, removing the replicas would have no benefit, unless they are outside their regions.
        let is_useful =
            !placement.is_empty() || record.replicas() == 0 || !record.placement.iter().all(is_inside);
        if is_useful && !placement::is_same(&placement, &record.placement) {
            changes.push((name.clone(), record.revision, placement));
        }
    }
    changes
}

#[cfg(test)]
pub(crate) mod tests {
    use covey_state::Timestamp;
    use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};

    use super::*;

    pub(crate) fn record(name: &str, replicas: u32, placement: &[u64]) -> (String, DeploymentRecord) {
        let spec = Deployment {
            name: name.to_owned(),
            model: "m".to_owned(),
            target: Target::Version(1),
            replicas,
            queue_limit: 1,
            log_predictions: false,
            log_retention_micros: None,
            log_sample: None,
            max_staleness_micros: None,
            max_input_lag_micros: None,
            rules_service: None,
            retrieval: None,
            outputs: Vec::new(),
            ensemble: None,
            rollout: None,
            scaling: None,
            labels: None,
        };
        let placement = placement.iter().copied().map(NodeId::new).collect();
        (
            name.to_owned(),
            DeploymentRecord {
                spec,
                revision: 3,
                placement,
                changed_at: Timestamp::default(),
                progress: None,
                scaled: None,
                last_switch: None,
                service_revision: None,
                earlier_log_sample: None,
                incarnation: None,
                owner: None,
                approval: None,
            },
        )
    }

    #[test]
    fn only_required_moves_are_proposed_and_deployments_are_spread() {
        let deployments = [record("a", 1, &[1]), record("b", 1, &[]), record("c", 1, &[3])].into();
        let catalog = ControlState {
            deployments,
            ..ControlState::default()
        };
        let live = [1, 2]
            .map(|node| (NodeId::new(node), PlacementCost::default()))
            .into();
        let changes = placement_changes(&catalog, &live);
        assert_eq!(changes[0], ("b".to_owned(), 3, vec![NodeId::new(2)]));
        assert_eq!((changes.len(), changes[1].0.as_str()), (2, "c"));
        assert_eq!(placement_changes(&catalog, &Eligible::new()), []);
    }
}
