//! Routes a prediction request to a local replica, or to another node if there is none or the local wait would be much longer.
//! Retries until a replica responds or time runs out.
//!
//! Invariants: a request from another node is served on this node or fails; it is not forwarded. Only failures that another
//! replica may not have are retried; errors in the request itself are returned at once.

use std::sync::Arc;
use std::time::Duration;

use covey_proto::metadata::OVERLOADED;
use covey_proto::retry::RetryPolicy;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::metrics::InferenceGuard;
use covey_runtime::scheduler;
use covey_state::NodeId;
use tokio::time::Instant;

use crate::recording::log_entry::LogEntry;
use crate::recording::logged_inputs;
use crate::replicas::incarnation;
use crate::replicas::queue_slot::{BUSY_RETRY_AFTER, QueueSlot, replica_of};
use crate::replicas::replica_table::{ReplicaTable, ServedDeployment};
use crate::request::adapt::{adapt_query, check_version};
use crate::request::ensemble::{self, ServingMode};
use crate::request::outputs::{OutputCache, OutputPlan};
use crate::request::preparation::{FetchedFeatures, PREDICTING, prepare};
use crate::request::query::{PredictQuery, Prediction};
use crate::request::scoring::{ScoreInput, ServingMetadata};
use crate::request::traffic::{QUEUE_DEPTH_KEY, SelectedNode};
use crate::request::{explanations, staleness, validation};
use crate::rollout;

/// The pause after every node has been tried.
pub(crate) const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(20));
/// How long a request waits for a replica to become available, unless its deadline is earlier.
pub(crate) const REPLICA_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for one node while there are others to try.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum time saving that justifies forwarding, which costs both nodes some work.
const FORWARD_GAIN_MIN: Duration = Duration::from_millis(2);

/// Predicts with a replica on any node. Each is tried at least once, then retried until the timeout.
pub(crate) async fn predict(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
    timeout: Duration,
) -> Result<v1::PredictReply, Failure> {
    let retry_deadline = caller.deadline.min(Instant::now() + timeout);
    let mut tried: Vec<NodeId> = Vec::new();
    let mut last = None;
    let retry_budget = &replica_table.traffic().retry_budget;
    retry_budget.deposit();
    if let Some(node) = less_loaded_node(context, replica_table, query) {
        // Boxed, because few requests take this path.
        match Box::pin(predict_remote(context, replica_table, caller, node, false, query)).await {
            Err(failure) if is_retryable(&failure) => {}
            result => return result,
        }
    }
    loop {
        match predict_local(context, replica_table, caller, query).await {
            Err(failure) if is_retryable(&failure) => keep_most_informative(&mut last, failure),
            result => return result.map(Prediction::into_wire),
        }
        while let Some(SelectedNode { node, .. }) = replica_table.traffic().choose(
            &query.deployment,
            &untried_nodes(context, &query.deployment, &tried)?,
        ) {
            if caller.has_met_overload() && !retry_budget.withdraw() {
                return Err(scheduler::overloaded(context, caller, BUSY_RETRY_AFTER));
            }
            tried.push(node);
            let is_last = untried_nodes(context, &query.deployment, &tried)?.is_empty();
            match predict_remote(context, replica_table, caller, node, is_last, query).await {
                Err(failure) if is_retryable(&failure) => keep_most_informative(&mut last, failure),
                result => return result,
            }
        }
        let failure = last.take();
        if tried.is_empty() {
            replica_table.record_miss(&query.deployment);
        }
        match failure {
            Some(busy @ Failure::Busy { .. }) => return Err(busy),
            Some(stale) if staleness::is_exceeded(&stale) => return Err(stale),
            failure if Instant::now() + RETRY.delay(0) >= retry_deadline => {
                return Err(failure.unwrap_or_else(|| Failure::unavailable(replica_of(&query.deployment))));
            }
            Some(_) | None => {}
        }
        tried.clear();
        // sleep: no event reports that a replica on another node is available again, and an immediate retry would only add load.
        tokio::time::sleep(RETRY.jittered(0)).await;
    }
}

/// A known node that would serve the request sooner than the local queue.
fn less_loaded_node(context: &Context, replica_table: &ReplicaTable, query: &PredictQuery) -> Option<NodeId> {
    let local = replica_table.local(&query.deployment)?;
    // The one request being served is not queued.
    let backlog = context.scheduler.backlog(&query.deployment);
    let queued = local.waiting().saturating_sub(1) + backlog.requests;
    if queued == 0 {
        return None;
    }
    let scoring = local.served()?.0.cost_model().estimate(query.rows.len())?;
    let per_request = scoring.max(backlog.delay / queued);
    // Between two busy nodes, forwarding would only add work.
    let is_shorter = |load: u32| backlog.requests == 0 || load <= queued / 2;
    let is_worthwhile = |load: u32| {
        is_shorter(load) && per_request.saturating_mul(queued.saturating_sub(load)) > FORWARD_GAIN_MIN
    };
    if !is_worthwhile(0) {
        return None;
    }
    let others = untried_nodes(context, &query.deployment, &[]).ok()?;
    let SelectedNode { node, load } = replica_table.traffic().choose(&query.deployment, &others)?;
    load.is_some_and(is_worthwhile).then_some(node)
}

/// Predicts with a replica on this node.
pub(crate) async fn predict_local(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
) -> Result<Prediction, Failure> {
    let local = replica_table
        .current(&context.control.current(), &query.deployment)
        .ok_or_else(|| Failure::unavailable(replica_of(&query.deployment)))?;
    if !query.ids.is_empty() && local.logs_predictions(context) {
        let deployment = ensemble::deployment_of(&query.deployment);
        local.tally.wait_for_capacity(deployment, caller.deadline).await?;
    }
    let pinned = match local.routing.mode() {
        ServingMode::Primary => None,
        ServingMode::Previous(served) => Some(served),
        // A recommendation runs the steps itself, before it has candidates.
        ServingMode::Ensemble(_) if query.ranking().is_some() => local.routing.pinned_version(),
        ServingMode::Ensemble(models) => {
            return ensemble::execute(context, replica_table, caller, query, &local, &models).await;
        }
        // Boxed, so that it does not enlarge the future for other deployments.
        ServingMode::Rollout(split) => {
            let result = Box::pin(rollout::predict(context, caller, query, &local, &split)).await;
            return result.inspect(|_| local.recent.record(query));
        }
        ServingMode::NotReady(reason) => {
            return Err(Failure::Unavailable {
                what: replica_of(&query.deployment),
                source: Some(reason.into()),
            });
        }
    };
    let mut slot = QueueSlot::acquire(context, (&query.deployment, &local), query)?;
    if let Some(served) = pinned {
        (slot.loaded, slot.meter) = served;
    }
    let guard = InferenceGuard::begin(&slot.meter);
    let result = validate_and_score(context, caller, query, &local, slot).await;
    guard.finish(&result, context.clock.now());
    result.inspect(|_| local.recent.record(query))
}

/// Sends the rows to a replica. If each row should be validated separately, only the valid ones are sent.
pub(crate) async fn validate_and_score(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    local: &ServedDeployment,
    slot: QueueSlot<'_>,
) -> Result<Prediction, Failure> {
    explanations::check_size(query, &slot.loaded)?;
    // Checked even if no row is valid.
    check_version(query, &slot.loaded.version)?;
    if query.ranking().is_some() {
        return crate::request::recommend::serve(context, caller, query, local, slot).await;
    }
    if !query.row_by_row {
        return score(context, caller, query, local, slot).await;
    }
    let loaded = Arc::clone(&slot.loaded);
    let outputs = OutputCache::get(context, local, query.deployment.as_str(), &loaded)?;
    let reading = OutputPlan::reading(outputs.as_deref(), query, &loaded.version);
    let validated = validation::validate_rows(context, caller, query, reading).await?;
    let result = match validated.valid_query(query) {
        Some(valid) => score(context, caller, &valid, local, slot).await?,
        None => Prediction::empty(&loaded, context.groups.node()),
    };
    Ok(validated.scatter(result))
}

async fn score(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    local: &ServedDeployment,
    slot: QueueSlot<'_>,
) -> Result<Prediction, Failure> {
    let started = Instant::now();
    let now = context.clock.now();
    let loaded = Arc::clone(&slot.loaded);
    // If the replica fails, the request is retried, so the memory of this attempt must be released by then.
    let attempt = caller.attempt();
    let outputs = OutputCache::get(context, local, query.deployment.as_str(), &loaded)?;
    let reader = match outputs.as_deref() {
        Some(plan) if !query.has_inputs(&loaded.version) => plan.reader(),
        _ => &loaded.version,
    };
    let adapted = adapt_query(context, &attempt, query, reader).await?;
    let query = &*adapted;
    let reading = OutputPlan::reading(outputs.as_deref(), query, &loaded.version);
    let (inputs, read) = prepare(context, &attempt, query, &loaded, reading).await?;
    let FetchedFeatures {
        features,
        read_point,
        plan,
    } = read;
    let explanations = explanations::explain(context, &attempt, query, &loaded, &inputs).await?;
    let mut logged = None;
    if !query.ids.is_empty() && local.logs_predictions(context) {
        let copies = memory::estimate_table(query.rows.len(), features.names().len());
        attempt.reserve(&context.memory.requests, PREDICTING, copies)?;
        logged = Some(logged_inputs::collect(
            plan.as_deref(),
            &query.rows,
            &features,
            &inputs,
        ));
    }
    let at = query.event_times(now);
    let keys = covey_drift::row_keys(plan.as_deref(), &query.rows);
    let input = ScoreInput {
        inputs: Arc::new(inputs),
        row_by_row: query.row_by_row,
        input_time: started.elapsed(),
        metadata: (!query.is_counted()).then_some(ServingMetadata { at, keys }),
    };
    let scored = slot.score(&attempt, input, query.parameters()).await?;
    let mut prediction = Prediction {
        scores: scored.scores,
        read_point,
        explanations,
        cached: scored.cached,
        reasons: scored.reasons,
        key_digests: crate::recording::receipt_keys::read_by(query, plan.as_deref(), &features),
        ..Prediction::empty(&loaded, context.groups.node())
    };
    if let Some(outputs) = &outputs {
        let features = (plan.as_deref(), &*features);
        outputs.apply(context, &attempt, (query, now), features, &mut prediction)?;
    }
    if let Some(columns) = logged
        && Instant::now() < caller.deadline
    {
        let entry = LogEntry::new(&loaded.id, (0..query.rows.len()).collect(), columns, now);
        entry.submit(context, &local.tally, query, &mut prediction);
    }
    if query.return_features || prediction.explanations.is_some() || outputs.is_some() {
        caller.adopt(&attempt);
        prediction.add_origin(reading.spec.pinned_service());
    }
    prediction.features = query.return_features.then(|| features.into_owned());
    Ok(prediction)
}

/// Sends the request to another node. The time limit for one node applies unless this is the last one to try.
async fn predict_remote(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    node: NodeId,
    is_last: bool,
    query: &PredictQuery,
) -> Result<v1::PredictReply, Failure> {
    let mut attempt = caller.clone();
    if !is_last {
        attempt = attempt.with_deadline(Instant::now() + ATTEMPT_TIMEOUT);
    }
    let _in_flight = replica_table.traffic().begin(node);
    let call = async {
        let mut peer = context.peers.node_peer(node)?;
        let mut request = attempt.request(query.to_wire());
        incarnation::attach(&context.control.current(), &query.deployment, &mut request);
        let reply = peer.predict(request).await;
        if reply
            .as_ref()
            .is_err_and(|it| it.metadata().contains_key(OVERLOADED))
        {
            caller.record_overload();
            replica_table.traffic().record_overload(node, &query.deployment);
        }
        let reply = reply.map_err(|status| peer_error(node, status))?;
        let waiting = reply.metadata().get(QUEUE_DEPTH_KEY);
        if let Some(waiting) = waiting.and_then(|waiting| waiting.to_str().ok()?.parse().ok()) {
            replica_table
                .traffic()
                .record_queue_depth(node, &query.deployment, waiting);
        }
        let reply = reply.into_inner();
        // Nodes of earlier releases respond without explanations.
        let is_scored = reply.reasons.is_empty() || reply.reasons.iter().any(String::is_empty);
        if query.explains() && is_scored && reply.explanations.is_none() {
            return Err(Failure::unavailable(format!("an explanation by node {node}")));
        }
        Ok(reply)
    };
    let result = match tokio::time::timeout_at(attempt.deadline, call).await {
        Ok(result) => result,
        Err(_) => Err(Failure::unavailable(format!("node {node}"))),
    };
    if let Err(Failure::Unavailable { .. }) = &result {
        replica_table.traffic().record_failure(node);
    }
    result
}

/// Converts the error of another node. A timeout there counts as "unavailable" here, because no response arrived.
fn peer_error(node: NodeId, status: tonic::Status) -> Failure {
    match status.code() {
        tonic::Code::DeadlineExceeded => Failure::unavailable(format!("node {node}")),
        _ => Failure::from_peer(node, status),
    }
}

/// The other nodes that should have a replica and have not been tried yet.
fn untried_nodes(context: &Context, deployment: &str, tried: &[NodeId]) -> Result<Vec<NodeId>, Failure> {
    let catalog = context.control.current();
    let record = ensemble::find_deployment(&catalog, deployment)
        .ok_or_else(|| context.control.missing("deployment", deployment))?;
    let mut nodes: Vec<NodeId> = record.placement.clone();
    nodes.sort_unstable();
    nodes.dedup();
    nodes.retain(|node| *node != context.groups.node() && !tried.contains(node));
    Ok(nodes)
}

/// Whether another replica, or the same one later, may succeed. If the store of one node fails, another node's may work.
fn is_retryable(failure: &Failure) -> bool {
    match failure {
        Failure::Unavailable { .. }
        | Failure::Clock(_)
        | Failure::DiskFull(_)
        | Failure::Busy { .. }
        | Failure::Storage(_) => true,
        Failure::Peer { .. } => failure.is_transient(),
        Failure::Rejected(_)
        | Failure::Invalid { .. }
        | Failure::NotFound { .. }
        | Failure::DeadlineExceeded { .. }
        | Failure::TooLarge { .. }
        | Failure::Partial { .. }
        | Failure::Cluster(_)
        | Failure::Unauthenticated { .. }
        | Failure::Job(_)
        | Failure::Denied { .. }
        | Failure::Internal { .. } => false,
    }
}

/// Keeps the most informative failure of a round: first a full queue or stale features, then a failure with a cause.
fn keep_most_informative(last: &mut Option<Failure>, failure: Failure) {
    let priority = |failure: &Failure| match failure {
        Failure::Busy { .. } => 2,
        Failure::Unavailable { .. } if staleness::is_exceeded(failure) => 2,
        Failure::Unavailable { source, .. } => u8::from(source.is_some()),
        Failure::Clock(_) | Failure::DiskFull(_) => 1,
        Failure::Rejected(_)
        | Failure::Invalid { .. }
        | Failure::NotFound { .. }
        | Failure::DeadlineExceeded { .. }
        | Failure::TooLarge { .. }
        | Failure::Partial { .. }
        | Failure::Storage(_)
        | Failure::Cluster(_)
        | Failure::Peer { .. }
        | Failure::Unauthenticated { .. }
        | Failure::Job(_)
        | Failure::Denied { .. }
        | Failure::Internal { .. } => 0,
    };
    if last
        .as_ref()
        .is_none_or(|previous| priority(previous) <= priority(&failure))
    {
        *last = Some(failure);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_is_retried_elsewhere_but_invalid_request_is_not() {
        assert!(!is_retryable(&Failure::invalid("rows", "no")));
        assert!(is_retryable(&Failure::unavailable("x")));
        assert!(is_retryable(&peer_error(
            NodeId::new(1),
            tonic::Status::resource_exhausted("full")
        )));
        assert!(!is_retryable(&peer_error(
            NodeId::new(1),
            tonic::Status::invalid_argument("column")
        )));
    }

    #[test]
    fn storage_error_is_retried_on_another_node() {
        let storage_error = || covey_storage::Error::Injected("as the test wants");
        assert!(is_retryable(&Failure::Storage(storage_error())));
        assert!(is_retryable(&peer_error(
            NodeId::new(1),
            Failure::Storage(storage_error()).into()
        )));
    }

    #[test]
    fn full_queue_error_takes_precedence() {
        let mut last = None;
        keep_most_informative(
            &mut last,
            Failure::Busy {
                what: "a".to_owned(),
                retry_after: BUSY_RETRY_AFTER,
            },
        );
        keep_most_informative(&mut last, Failure::unavailable("b"));
        assert!(matches!(last, Some(Failure::Busy { .. })));
    }
}
