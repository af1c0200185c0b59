//! Serving: places deployments on nodes, runs their replicas under supervision, and handles prediction requests.
//!
//! A *deployment* serves a model version or follows an alias, and a *replica* is one serving instance of it. The control group stores
//! its desired state, and that group's leader assigns the replicas to nodes (`placement`). Every node reconciles its part into actors:
//! one that follows the target version, and one for each replica. For example, a prediction for `card-7` arrives at a node without a
//! replica, which forwards it to a node that has one. That node reads the card's features from one snapshot and scores them.
//!
//! Invariant: requests are served as long as one replica is reachable, despite version changes, restarts and node failures.

mod deployments;
mod recording;
mod replicas;
mod request;
mod rollout;
mod scheduling;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_drift::Tallies;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_registry::readers;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::{self, wait_for_propagation};
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::supervisor;
use covey_state::catalog::Removable;
use covey_state::machine::output::CommandOutput;
use covey_state::serving::approval::DeploymentChange;
use covey_state::serving::deployment::{Deployment, DeploymentRecord};
use covey_state::{Command, GroupId, NodeId};
use futures::future::{BoxFuture, join_all};
use ractor::{ActorRef, call};
use tokio::time::Instant;

use crate::deployments::{approval, health};
use crate::recording::record;
use crate::replicas::{incarnation, reconciler};
use crate::request::{ensemble, outcome, outputs, parameters, recommend, route, staleness, traffic};
use crate::scheduling::{driver, scaling};

pub use deployments::approval::approve;
pub use deployments::description::describe;
pub use deployments::health::{add_blocked_reasons, findings};
pub use deployments::repository::{deployment_to_load, load, unload};
pub use deployments::rollback::roll_back;
pub use replicas::replica_table::ReplicaTable;
pub use request::ensemble::{ModelSelection, PinnedDeployment, select_models, select_models_of};
pub use request::outputs::{OutputPlan, OutputValues};
pub use request::pinned::PinnedVersion;
pub use request::query::{PredictQuery, Prediction};
pub use request::recommend::{check_search, recommend, required_inputs};
pub use request::request_schema::RequestSchema;
pub use rollout::{apply_action, ineffective_limits, limit_warnings, run_rollouts};

/// Time limit for a node to report the state of its replicas.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Each node's replica report; `None` if it did not respond.
type Reports = BTreeMap<NodeId, Option<Vec<node_v1::DeploymentReplicas>>>;

/// Starts the serving actors of this node. `tallies` counts the served rows.
pub fn spawn(context: &Context, tallies: Tallies) -> BoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move {
        let node = context.groups.node();
        let reconciler = (context.clone(), ReplicaTable::new(tallies));
        let flusher = reconciler.clone();
        let starts = vec![
            supervisor::actor_factory(reconciler_name(context), || reconciler::Reconciler, reconciler),
            supervisor::actor_factory(
                format!("{node}-replica-placement"),
                || driver::Driver,
                context.clone(),
            ),
            supervisor::actor_factory(format!("{node}-score-pairs"), || rollout::PairFlusher, flusher),
        ];
        supervisor::supervise(node, "serving", starts).await
    })
}

/// Creates or changes a deployment.
pub async fn apply(
    context: &Context,
    caller: &Caller,
    mut spec: Deployment,
) -> Result<DeploymentRecord, Failure> {
    if let Some(service) = spec.rules_service.as_mut().filter(|it| it.revision.is_none()) {
        // The checks below must see the definitions that are stored.
        service.revision = covey_runtime::revisions::pin(context, caller, &service.name)
            .await?
            .1;
    }
    ensemble::check(context, caller, &spec).await?;
    outputs::check_declaration(context, caller, &spec).await?;
    recommend::check_declaration(context, caller, &spec).await?;
    rollout::check_limits(context, caller, &spec).await?;
    let name = spec.name.clone();
    let desired = spec.clone();
    let commit = Box::pin(async move {
        readers::check_declaration(context, caller, &context.control.current(), &spec).await?;
        let change = DeploymentChange::Apply(Box::new(spec.clone()));
        approval::refresh_protection(context, caller, &spec.name, &change).await?;
        context
            .groups
            .propose_unique(caller, GroupId::CONTROL, Command::PutDeployment(spec))
            .await
    });
    let committed = readers::exclusively(context, caller, &name, commit).await?;
    let declared = |record: &DeploymentRecord| record.spec == desired;
    let applied = |catalog: &ControlState| catalog.deployments.get(&name).is_some_and(declared);
    let catalog = wait_for_propagation(context, caller, applied).await?;
    let record = &catalog.deployments[&name];
    if record.spec.rollout.is_some() && record.progress.is_none() {
        // Record the stable version now, or an alias move right after this call would bypass the rollout.
        // A failure is logged, and the rollout driver repeats the check.
        drop(rollout::check_rollout(context, record).await);
    }
    let mut record = record.clone();
    if let CommandOutput::Number(revision) = committed.response {
        // Placing the replicas makes another revision, which may already be in the catalog.
        record.revision = revision;
    }
    Ok(record)
}

/// Removes a deployment.
pub async fn remove(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    approval::refresh_protection(context, caller, &name, &DeploymentChange::Remove).await?;
    catalog_sync::commit(context, caller, Command::Remove(Removable::Deployment, name)).await
}

/// Removes a monitor of this deployment.
pub async fn remove_monitor(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    monitor: String,
) -> Result<(), Failure> {
    let catalog = context.control.current();
    // The caller is authorized to change only this deployment.
    if catalog
        .monitors
        .get(&monitor)
        .is_none_or(|existing| existing.deployment != deployment)
    {
        return Err(context
            .control
            .missing("monitor", format!("{deployment}/{monitor}")));
    }
    catalog_sync::commit(context, caller, Command::Remove(Removable::Monitor, monitor)).await
}

/// The deployment with this name, or all deployments, with the state of their replicas.
pub fn list<'a>(
    context: &'a Context,
    caller: &'a Caller,
    name: &'a str,
) -> BoxFuture<'a, Result<Vec<v1::Deployment>, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let records = catalog
            .deployments
            .values()
            .filter(|record| name.is_empty() || record.spec.name == name);
        let records: Vec<DeploymentRecord> = records.cloned().collect();
        if records.is_empty() && !name.is_empty() {
            return Err(context.control.missing("deployment", name));
        }
        let reports = fetch_reports(context, caller, &records).await;
        let mut deployments = Vec::with_capacity(records.len());
        for record in records {
            let rollout = rollout::status(context, &record, &reports).await;
            let mut deployment = v1::Deployment {
                rollout,
                ..with_replicas(record.clone(), &reports)
            };
            if !name.is_empty() {
                // The status is most needed when the model's group is unavailable.
                let caller = caller
                    .clone()
                    .allowing_stale()
                    .with_deadline(caller.deadline.min(Instant::now() + REPORT_TIMEOUT));
                deployment.signature = health::signature(context, &caller, &record, &deployment.replicas)
                    .await
                    .ok();
            }
            deployments.push(deployment);
        }
        Ok(deployments)
    })
}

/// Predicts with a replica on any node. `replica_table` is this node's table.
pub async fn predict(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
) -> Result<v1::PredictReply, Failure> {
    if query.ranking().is_some() {
        return Err(Failure::invalid(
            "ranking",
            "only nodes set it; call `Recommend` instead",
        ));
    }
    let outcome = outcome::OutcomeGuard::begin(context, &query.deployment, caller.deadline);
    let reply = match query.record() {
        None => ensemble::predict(context, replica_table, caller, query).await,
        // Boxed, so that it does not enlarge the future of other predictions.
        Some(name) => Box::pin(record::predict(context, replica_table, caller, query, name)).await,
    };
    outcome.end(reply.as_ref().err());
    let mut reply = reply?;
    staleness::record(caller, &reply);
    parameters::report_ignored(query, &mut reply);
    Ok(reply)
}

/// Serves a peer's `NodePeer.Predict` request without forwarding it again. `replica_table` is this node's table.
pub async fn predict_local(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    request: tonic::Request<v1::PredictRequest>,
) -> Result<tonic::Response<v1::PredictReply>, Failure> {
    incarnation::check(
        &context.control.current(),
        &request.get_ref().deployment,
        &request,
    )?;
    let query = PredictQuery::from_wire(request.into_inner(), context.groups.cluster_tag())?;
    let prediction = route::predict_local(context, replica_table, caller, &query).await?;
    let mut reply = tonic::Response::new(prediction.into_wire());
    let waiting = replica_table
        .local(&query.deployment)
        .map_or(0, |local| local.waiting());
    let waiting = waiting + context.scheduler.backlog(&query.deployment).requests;
    reply
        .metadata_mut()
        .insert(traffic::QUEUE_DEPTH_KEY, waiting.into());
    Ok(reply)
}

/// The state of the replicas on this node, for `NodePeer.Report`.
pub async fn report(
    context: &Context,
    filter: Option<&node_v1::DeploymentFilter>,
) -> Result<Vec<node_v1::DeploymentReplicas>, Failure> {
    let mut reports = replica_table(context)
        .await?
        .report(context.groups.node(), filter);
    scaling::add_scheduler_load(context, &mut reports);
    Ok(reports)
}

/// The replica table of this node, which exists as long as the node runs.
pub async fn replica_table(context: &Context) -> Result<ReplicaTable, Failure> {
    let not_running = || Failure::unavailable(format!("serving on {}", context.groups.node()));
    let reconciler: ActorRef<reconciler::Message> =
        ActorRef::where_is(reconciler_name(context)).ok_or_else(not_running)?;
    call!(reconciler, reconciler::Message::GetTable).map_err(|_| not_running())
}

/// The name of the reconciler in the actor registry of the process.
fn reconciler_name(context: &Context) -> String {
    format!("{}-serving", context.groups.node())
}

/// The reports of all nodes that should have replicas of these deployments; `None` for a node that does not respond.
async fn fetch_reports(context: &Context, caller: &Caller, records: &[DeploymentRecord]) -> Reports {
    let mut nodes: Vec<NodeId> = records
        .iter()
        .flat_map(|record| record.placement.clone())
        .collect();
    nodes.sort_unstable();
    nodes.dedup();
    let filter = &node_v1::DeploymentFilter {
        names: records.iter().map(|record| record.spec.name.clone()).collect(),
        with_busy: false,
    };
    let fetch = |node| async move { (node, fetch_report(context, caller, node, filter).await) };
    let mut reports: Reports = join_all(nodes.into_iter().map(fetch)).await.into_iter().collect();
    incarnation::retain_current(&mut reports, records);
    reports
}

async fn fetch_report(
    context: &Context,
    caller: &Caller,
    node: NodeId,
    filter: &node_v1::DeploymentFilter,
) -> Option<Vec<node_v1::DeploymentReplicas>> {
    if node == context.groups.node() {
        return report(context, Some(filter)).await.ok();
    }
    let caller = caller.clone().with_deadline(Instant::now() + REPORT_TIMEOUT);
    let mut peer = context.peers.node_peer(node).ok()?;
    let call = peer.report(caller.request(node_v1::ReportRequest {
        deployments: Some(filter.clone()),
    }));
    let reply = tokio::time::timeout_at(caller.deadline, call).await.ok()?.ok()?;
    Some(reply.into_inner().deployments)
}

/// A deployment with the replicas that the nodes report. Replicas that no node has reported yet are in the state `starting`.
fn with_replicas(record: DeploymentRecord, reports: &Reports) -> v1::Deployment {
    let name = record.spec.name.clone();
    let placement = record.placement.clone();
    let mut deployment = v1::Deployment::from(record);
    let mut next_position: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in placement {
        let position = next_position.entry(node).or_default();
        let report = reports.get(&node).and_then(Option::as_ref);
        let found = report.and_then(|found| found.iter().find(|found| found.deployment == name));
        let replica = found.and_then(|found| found.replicas.get(*position)).cloned();
        *position += 1;
        deployment.replicas.push(replica.unwrap_or_else(|| {
            let state = if report.is_some() { "starting" } else { "unreachable" };
            v1::Replica {
                node: node.to_string(),
                state: state.to_owned(),
                ..v1::Replica::default()
            }
        }));
    }
    deployment
}
