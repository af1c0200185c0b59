//! Drift monitoring and live quality: compares served data with a reference, and predictions with the labels that arrive later.
//!
//! Each node counts served values in histogram bins that are fixed per model version, and *flushes* the counts through the log into a
//! *window*, a period of one day by default. A closed window is scored against its *reference*: the training data or earlier windows.
//! For example, if 10% of the training payments were in the top bin of `amount` and 60% of Monday's are, Monday's report marks `amount`
//! as drifted, which can raise an alert.
//!
//! Invariant: a served row is in exactly one window of the log once it has been flushed, however often a flush is sent;
//! rows that a node had served and not yet flushed when it was killed are in none.

mod counts;
mod diagnosis;
mod distribution;
mod evaluation;
mod first_windows;
mod flush_queue;
mod flusher;
mod labels;
mod listing;
mod log_routing;
mod model_task;
mod prediction_buffer;
mod quality;
mod references;
mod repetition;
mod replay;
mod retraining;
mod row_keys;
mod scorer;
mod tallies;
mod tally;
mod traffic;
mod verdict;
mod window_close;
mod windows;

use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::node::v1 as node_v1;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::wait_for_propagation;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_named;
use covey_runtime::supervisor;
use covey_state::monitoring::monitor::{DriftReport, Monitor};
use covey_state::registry::VersionId;
use covey_state::topology::NodeState;
use covey_state::{Command, GroupId, Key, NodeId, Record};
use futures::future::{BoxFuture, join_all};
use ractor::{ActorRef, call, cast};
use tokio::time::Instant;

pub use diagnosis::{describe_drift, ineffective_drift_settings};
pub use distribution::distribution;
pub use labels::{mature_labels, record_labels};
pub use listing::{alerts, listed_reports, reports};
pub use model_task::{ModelTask, model_task};
pub use prediction_buffer::LoggedColumns;
pub use quality::{
    check_quality_settings, ineffective_quality_settings, may_have_labels, newest_performance, not_estimable,
    performance, query_column,
};
pub use replay::replay;
pub use retraining::faulty_windows;
pub use row_keys::row_keys;
pub use tallies::Tallies;
pub use tally::{ScoredBatch, Tally};
pub use traffic::served_by_window;

/// The default window length: one day.
pub(crate) const WINDOW_MICROS_DEFAULT: i64 = covey_state::time_span::DAY;
/// How many windows to look back for a verdict. A window is scored only after later ones have begun.
const VERDICT_LOOKBACK_WINDOWS: i64 = 10;
/// The maximum number of verdicts scanned.
const VERDICTS_MAX: usize = 1_000;
/// How long one node may take to flush and score.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a training set waits for the nodes to flush their predictions.
const DATASET_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the final flush at shutdown.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the actors of drift monitoring on this node, which flush the counters in `tallies`.
pub fn spawn(context: &Context, tallies: Tallies) -> BoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move {
        let flusher_state = flusher::Queues::shared(context.clone(), tallies);
        let starts = vec![
            supervisor::actor_factory(flusher_name(context), || flusher::Flusher, flusher_state),
            supervisor::actor_factory(scorer_name(context), || scorer::Scorer, context.clone()),
        ];
        supervisor::supervise(context.groups.node(), "drift", starts).await
    })
}

/// Flushes what has been counted before the node stops.
pub fn flush_before_stop(context: &Context) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        match tokio::time::timeout(SHUTDOWN_FLUSH_TIMEOUT, flush(context, None)).await {
            Ok(Ok(rows)) => tracing::info!(rows, "drift counters flushed"),
            Ok(Err(error)) => tracing::warn!(error = chain(&error), "drift counters of this node are lost"),
            Err(_) => tracing::warn!("drift counters were not flushed in time; they are lost"),
        }
    })
}

/// Creates or updates a monitor.
pub async fn apply_monitor(context: &Context, caller: &Caller, monitor: Monitor) -> Result<Monitor, Failure> {
    let monitor = monitor.for_cluster(context.control.current().version());
    let command = Command::PutMonitor(monitor.clone());
    context
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await?;
    let applied = |catalog: &ControlState| catalog.monitors.get(&monitor.name) == Some(&monitor);
    wait_for_propagation(context, caller, applied).await?;
    Ok(monitor)
}

pub fn monitors(context: &Context) -> Vec<Monitor> {
    context.control.current().monitors.values().cloned().collect()
}

/// The start of a window, the model version and its report.
pub type WindowReport = (covey_state::Timestamp, VersionId, DriftReport);

/// The latest final verdicts on a deployment, newest first, each with the start and version of its window.
pub fn recent_verdicts<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
) -> BoxFuture<'a, Result<Vec<WindowReport>, Failure>> {
    Box::pin(async move {
        let groups = &context.groups;
        let group = context.groups.group_of_name(deployment);
        let book = Key::DriftSummary(deployment.to_owned());
        let consistency = Consistency::Linearizable;
        let Some(Record::DriftSummary(book)) = groups.get(caller, group, book, consistency).await? else {
            return Ok(Vec::new());
        };
        let window_micros = window_micros_of(&context.control.current(), deployment);
        let recent = book
            .newest
            .plus_micros(window_micros.saturating_mul(-VERDICT_LOOKBACK_WINDOWS));
        let from = Key::DriftReport(deployment.to_owned(), recent, VersionId::default());
        let found = groups
            .scan(caller, group, from, same_named, VERDICTS_MAX, consistency)
            .await?;
        let reports = found.into_iter().rev().filter_map(|entry| match entry {
            (Key::DriftReport(_, start, version), Record::DriftReport(report))
                if !report.is_preliminary() =>
            {
                Some((start, version, report))
            }
            _ => None,
        });
        Ok(reports.collect())
    })
}

/// Flushes the counters of every responsive node and then scores the windows; returns the number of flushed rows.
pub fn flush_cluster<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
) -> BoxFuture<'a, Result<u64, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        if !deployment.is_empty() && !catalog.deployments.contains_key(deployment) {
            return Err(context.control.missing("deployment", deployment));
        }
        let nodes = present_nodes(context);
        let rows = flush_on_each(context, caller, &nodes, deployment, ScoreWindows::Later).await;
        // Windows are scored only when all counters are in the log, by the leaders of their groups.
        let scoring = match deployment {
            "" => nodes,
            name => context.groups.members(context.groups.group_of_name(name)),
        };
        Ok(rows + flush_on_each(context, caller, &scoring, deployment, ScoreWindows::Now).await)
    })
}

/// Makes every responsive node write its buffered predictions and counters to the log, and scores no windows.
pub fn flush_buffers<'a>(context: &'a Context, caller: &'a Caller) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        flush_on_each(context, caller, &present_nodes(context), "", ScoreWindows::Later).await;
    })
}

fn present_nodes(context: &Context) -> Vec<NodeId> {
    let catalog = context.control.current();
    let nodes = catalog
        .nodes
        .values()
        .filter(|node| node.state != NodeState::Removed);
    nodes.map(|node| node.id).collect()
}

/// Returns the number of flushed rows.
async fn flush_on_each(
    context: &Context,
    caller: &Caller,
    nodes: &[NodeId],
    deployment: &str,
    verdicts: ScoreWindows,
) -> u64 {
    let flushed = nodes
        .iter()
        .map(|node| flush_on(context, caller, *node, deployment, verdicts));
    join_all(flushed).await.iter().flatten().sum()
}

/// Makes every node write a deployment's buffered predictions to the log. Returns a warning if one does not.
pub fn flush_predictions<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        let catalog = context.control.current();
        if !catalog.deployments.contains_key(deployment) {
            return None;
        }
        let deadline = caller.deadline.min(Instant::now() + DATASET_FLUSH_TIMEOUT);
        let caller = caller.clone().with_deadline(deadline);
        let mut flushes = Vec::new();
        for node in catalog.nodes.values() {
            if node.state != NodeState::Removed {
                flushes.push(flush_on(
                    context,
                    &caller,
                    node.id,
                    deployment,
                    ScoreWindows::Later,
                ));
            }
        }
        join_all(flushes).await.contains(&None).then(|| {
            format!("a node did not flush its predictions, so the latest ones of deployment `{deployment}` may be missing")
        })
    })
}

/// Whether windows are scored after a flush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScoreWindows {
    Now,
    Later,
}

/// Handles `NodePeer.FlushDrift`: flushes this node's counters, and scores the deployments whose group it leads.
pub async fn flush_local(
    context: &Context,
    request: node_v1::FlushDriftRequest,
) -> Result<node_v1::FlushDriftReply, Failure> {
    let requested = Some(request.deployment).filter(|name| !name.is_empty());
    let rows = flush(context, requested.clone()).await?;
    if request.without_verdicts {
        return Ok(node_v1::FlushDriftReply { rows });
    }
    let groups = &context.groups;
    let catalog = context.control.current();
    let names = catalog
        .deployments
        .keys()
        .filter(|name| requested.as_ref().is_none_or(|requested| requested == *name));
    for name in names.filter(|name| groups.leads(groups.group_of_name(name))) {
        let scorer: ActorRef<scorer::Message> = find(scorer_name(context))?;
        let scored = call!(scorer, |reply| scorer::Message::Score(name.clone(), reply));
        scored.map_err(|error| Failure::internal("calling the drift scorer", error.to_string()))??;
    }
    Ok(node_v1::FlushDriftReply { rows })
}

/// Triggers an early flush for a deployment whose buffer is filling up.
pub fn flush_soon(context: &Context, deployment: &str) {
    if let Ok(flusher) = find::<flusher::Message>(flusher_name(context)) {
        // A flusher that is being restarted flushes when it is back.
        let _ = cast!(flusher, flusher::Message::Flush(deployment.to_owned()));
    }
}

/// A deployment's monitor. If there are several, the first by name wins.
pub(crate) fn monitor_of<'a>(catalog: &'a ControlState, deployment: &str) -> Option<&'a Monitor> {
    catalog.monitor_of(deployment)
}

/// The length of a deployment's windows.
pub fn window_micros_of(catalog: &ControlState, deployment: &str) -> i64 {
    monitor_of(catalog, deployment).map_or(WINDOW_MICROS_DEFAULT, |monitor| monitor.window_micros)
}

/// The columns by which a deployment's rows are also counted separately.
pub fn segments_of(catalog: &ControlState, deployment: &str) -> Vec<String> {
    let monitor = monitor_of(catalog, deployment);
    monitor
        .map(|it| catalog.with_other_names(&it.name, &it.segments))
        .unwrap_or_default()
}

/// This node's cache of references, which its scorer owns.
async fn cached_references(context: &Context) -> Result<references::References, Failure> {
    let scorer: ActorRef<scorer::Message> = find(scorer_name(context))?;
    let cached = call!(scorer, scorer::Message::References);
    cached.map_err(|error| Failure::internal("calling the drift scorer", error.to_string()))
}

async fn flush(context: &Context, deployment: Option<String>) -> Result<u64, Failure> {
    let flusher: ActorRef<flusher::Message> = find(flusher_name(context))?;
    let flushed = call!(flusher, |reply| flusher::Message::FlushAndReply(
        deployment, reply
    ));
    flushed.map_err(|error| Failure::internal("calling the drift flusher", error.to_string()))?
}

/// Flushes a node's counters. Returns the row count, or `None` if the node does not respond.
async fn flush_on(
    context: &Context,
    caller: &Caller,
    node: NodeId,
    deployment: &str,
    verdicts: ScoreWindows,
) -> Option<u64> {
    let request = node_v1::FlushDriftRequest {
        deployment: deployment.to_owned(),
        without_verdicts: verdicts == ScoreWindows::Later,
    };
    let call = async {
        if node == context.groups.node() {
            return flush_local(context, request).await;
        }
        let reply = context
            .peers
            .node_peer(node)?
            .flush_drift(caller.request(request))
            .await;
        reply
            .map(tonic::Response::into_inner)
            .map_err(|status| Failure::from_peer(node, status))
    };
    let result = tokio::time::timeout_at(caller.deadline.min(Instant::now() + FLUSH_TIMEOUT), call).await;
    match result {
        Ok(Ok(reply)) => Some(reply.rows),
        Ok(Err(error)) => {
            tracing::warn!(%node, error = chain(&error), "drift counters not flushed");
            None
        }
        Err(_) => {
            tracing::warn!(%node, "drift counters not flushed in time");
            None
        }
    }
}

fn find<M: ractor::Message>(name: String) -> Result<ActorRef<M>, Failure> {
    ActorRef::where_is(name.clone()).ok_or_else(|| Failure::unavailable(format!("the actor {name}")))
}

fn flusher_name(context: &Context) -> String {
    format!("{}-drift-flusher", context.groups.node())
}

fn scorer_name(context: &Context) -> String {
    format!("{}-drift-scorer", context.groups.node())
}
