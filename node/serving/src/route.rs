//! Routes a prediction request to a local replica, or to another node if there is none or the local wait would be much longer.
//! Retries until a replica responds or time runs out.
//!
//! Invariants: a request from another node is served on this node or fails; it is not forwarded. Only failures that another
//! replica may not have are retried; errors in the request itself are returned at once.

use std::sync::Arc;
use std::time::Duration;

use covey_drift::Ingredients;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::metrics::Answering;
use covey_state::NodeId;
use tokio::time::Instant;

use super::ensemble::{self, Who};
use super::fitting::{check_version, fit};
use super::prepared::{PREDICTING, Read, prepare};
use super::query::{PredictQuery, Prediction};
use super::question::{Answered, Counted, Question};
use super::replica_table::{ReplicaTable, ServedDeployment};
use super::seat::{Seat, replica_of};
use super::traffic::{Chosen, QUEUE};
use super::{explained, ingredients, judge, rollout};

/// The pause after every node has been tried.
pub(super) const ROUND_PAUSE: Duration = Duration::from_millis(20);
/// How long a request waits for a replica to become available, unless its deadline is earlier.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// The timeout for one node while there are others to try.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(2);
/// The minimum time saving that justifies forwarding, which costs both nodes some work.
const DETOUR: Duration = Duration::from_millis(2);

/// Predicts with a replica on any node. Each is tried at least once, then retried until the timeout.
pub(super) async fn anywhere(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    (query, patience): (&PredictQuery, Duration),
) -> Result<v1::PredictReply, Failure> {
    let give_up = caller.deadline.min(Instant::now() + patience);
    let mut tried: Vec<NodeId> = Vec::new();
    let mut last = None;
    if let Some(node) = less_loaded(context, replica_table, query) {
        // Boxed, because few requests take this path.
        match Box::pin(there(context, replica_table, caller, (node, false), query)).await {
            Err(failure) if is_passing(&failure) => {}
            answer => return answer,
        }
    }
    loop {
        match here(context, replica_table, caller, query).await {
            Err(failure) if is_passing(&failure) => prefer(&mut last, failure),
            answer => return answer.map(Prediction::into_wire),
        }
        while let Some(Chosen { node, .. }) = replica_table
            .traffic()
            .choose(&query.deployment, &others(context, &query.deployment, &tried)?)
        {
            tried.push(node);
            let alone = others(context, &query.deployment, &tried)?.is_empty();
            match there(context, replica_table, caller, (node, alone), query).await {
                Err(failure) if is_passing(&failure) => prefer(&mut last, failure),
                answer => return answer,
            }
        }
        let failure = last.take();
        if tried.is_empty() {
            replica_table.miss(&query.deployment);
        }
        match failure {
            Some(busy @ Failure::Busy { .. }) => return Err(busy),
            failure if Instant::now() + ROUND_PAUSE >= give_up => {
                return Err(failure.unwrap_or_else(|| Failure::unavailable(replica_of(&query.deployment))));
            }
            Some(_) | None => {}
        }
        tried.clear();
        // sleep: no event reports that a replica on another node is available again, and an immediate retry would only add load.
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// A known node that would serve the request sooner than the local queue.
fn less_loaded(context: &Context, replica_table: &ReplicaTable, query: &PredictQuery) -> Option<NodeId> {
    let local = replica_table.local(&query.deployment)?;
    // The one request being served is not queued.
    let queued = local.waiting().checked_sub(1).filter(|queued| *queued > 0)?;
    let each = local.served()?.0.pace().expected(query.rows.len())?;
    let is_worth = |load: u32| each.saturating_mul(queued.saturating_sub(load)) > DETOUR;
    if !is_worth(0) {
        return None;
    }
    let others = others(context, &query.deployment, &[]).ok()?;
    let Chosen { node, load } = replica_table.traffic().choose(&query.deployment, &others)?;
    load.is_some_and(is_worth).then_some(node)
}

/// Predicts with a replica on this node.
pub(super) async fn here(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
) -> Result<Prediction, Failure> {
    let local = replica_table
        .local(&query.deployment)
        .ok_or_else(|| Failure::unavailable(replica_of(&query.deployment)))?;
    let kept = match local.lineup.who() {
        Who::Own => None,
        Who::Before(served) => Some(served),
        Who::Team(team) => {
            return ensemble::answer(context, replica_table, caller, query, (&local, &team)).await;
        }
        // Boxed, so that it does not enlarge the future for other deployments.
        Who::Rollout(split) => {
            return Box::pin(rollout::answer(context, caller, query, (&local, &split))).await;
        }
        Who::Nobody(reason) => {
            return Err(Failure::Unavailable {
                what: replica_of(&query.deployment),
                source: Some(reason.into()),
            });
        }
    };
    let mut seat = Seat::take(context, (&query.deployment, &local), query)?;
    if let Some(served) = kept {
        (seat.loaded, seat.meter) = served;
    }
    let answering = Answering::begin(&seat.meter);
    let answer = judged(context, caller, query, (&local, seat)).await;
    answering.ended(&answer, context.clock.now());
    answer
}

/// Sends the rows to a replica. If each row should be validated separately, only the valid ones are sent.
pub(super) async fn judged(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    (local, seat): (&ServedDeployment, Seat<'_>),
) -> Result<Prediction, Failure> {
    explained::allow(query, &seat.loaded)?;
    // Checked even if no row is valid.
    check_version(query, &seat.loaded.version)?;
    if !query.row_by_row {
        return ask(context, caller, query, (local, seat)).await;
    }
    let loaded = Arc::clone(&seat.loaded);
    let judged = judge::rows(context, caller, query, &loaded.version).await?;
    let answer = match judged.valid(query) {
        Some(valid) => ask(context, caller, &valid, (local, seat)).await?,
        None => Prediction::of_nothing(&loaded, context.groups.node()),
    };
    Ok(judged.spread(answer))
}

async fn ask(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    (local, seat): (&ServedDeployment, Seat<'_>),
) -> Result<Prediction, Failure> {
    let (started, now) = (Instant::now(), context.clock.now());
    let loaded = Arc::clone(&seat.loaded);
    // If the replica fails, the request is retried, so the memory of this attempt must be released by then.
    let attempt = caller.attempt();
    let fitted = fit(context, &attempt, query, &loaded.version).await?;
    let query = &*fitted;
    let (inputs, read) = prepare(context, &attempt, query, &loaded).await?;
    let Read {
        features,
        read_point,
        plan,
    } = read;
    let explained = explained::explain(context, &attempt, query, (&loaded, &inputs)).await?;
    let mut ids = Vec::new();
    let mut ingredients = Ingredients::default();
    if !query.ids.is_empty() && local.logs_predictions() {
        let copies = memory::of_table(query.rows.len(), features.names().len());
        attempt.take(&context.memory.requests, PREDICTING, copies)?;
        ids.clone_from(&query.ids);
        ingredients = ingredients::of(plan.as_deref(), &query.rows, &features, &inputs);
    }
    let at = query.moments(now);
    let question = Question {
        inputs: Arc::new(inputs),
        row_by_row: query.row_by_row,
        prepared: started.elapsed(),
        counted: Some(Counted { at, ids, ingredients }),
    };
    let Answered {
        answers,
        cached,
        reasons,
    } = seat.ask(&attempt, question).await?;
    if query.return_features || explained.is_some() {
        caller.adopt(&attempt);
    }
    Ok(Prediction {
        answers,
        read_point,
        features: query.return_features.then(|| features.into_owned()),
        explained,
        cached,
        reasons,
        ..Prediction::of_nothing(&loaded, context.groups.node())
    })
}

/// Sends the request to another node. The time limit for one node applies unless this is the last one to try.
async fn there(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    (node, alone): (NodeId, bool),
    query: &PredictQuery,
) -> Result<v1::PredictReply, Failure> {
    let mut attempt = caller.clone();
    if !alone {
        attempt = attempt.by_deadline(Instant::now() + ATTEMPT_LIMIT);
    }
    let _counted = replica_table.traffic().begin(node);
    let asked = async {
        let mut peer = context.peers.node_peer(node)?;
        let reply = peer.predict(attempt.request(query.to_wire())).await;
        let reply = reply.map_err(|status| refused(node, status))?;
        let waiting = reply.metadata().get(QUEUE);
        if let Some(waiting) = waiting.and_then(|waiting| waiting.to_str().ok()?.parse().ok()) {
            replica_table.traffic().told(node, &query.deployment, waiting);
        }
        let reply = reply.into_inner();
        // Nodes of earlier releases respond without explanations.
        let is_scored = reply.reasons.is_empty() || reply.reasons.iter().any(String::is_empty);
        if query.explains() && is_scored && reply.explanations.is_none() {
            return Err(Failure::unavailable(format!("an explanation by node {node}")));
        }
        Ok(reply)
    };
    let answer = match tokio::time::timeout_at(attempt.deadline, asked).await {
        Ok(answer) => answer,
        Err(_) => Err(Failure::unavailable(format!("node {node}"))),
    };
    if let Err(Failure::Unavailable { .. }) = &answer {
        replica_table.traffic().avoid(node);
    }
    answer
}

/// Converts the error of another node. A timeout there counts as "unavailable" here, because no response arrived.
fn refused(node: NodeId, status: tonic::Status) -> Failure {
    match status.code() {
        tonic::Code::DeadlineExceeded => Failure::unavailable(format!("node {node}")),
        _ => Failure::from_peer(node, status),
    }
}

/// The other nodes that should have a replica and have not been tried yet.
fn others(context: &Context, deployment: &str, tried: &[NodeId]) -> Result<Vec<NodeId>, Failure> {
    let catalog = context.control.current();
    let record = ensemble::declared(&catalog, deployment)
        .ok_or_else(|| context.control.missing("deployment", deployment))?;
    let mut nodes: Vec<NodeId> = record.placement.clone();
    nodes.sort_unstable();
    nodes.dedup();
    nodes.retain(|node| *node != context.groups.node() && !tried.contains(node));
    Ok(nodes)
}

/// Whether another replica, or the same one later, may succeed. If the store of one node fails, another node's may work.
fn is_passing(failure: &Failure) -> bool {
    match failure {
        Failure::Unavailable { .. }
        | Failure::Clock(_)
        | Failure::NoRoom(_)
        | Failure::Busy { .. }
        | Failure::Storage(_) => true,
        Failure::Peer { .. } => failure.may_pass(),
        Failure::Rejected(_)
        | Failure::Invalid { .. }
        | Failure::NotFound { .. }
        | Failure::DeadlineExceeded { .. }
        | Failure::TooLarge { .. }
        | Failure::InPart { .. }
        | Failure::Cluster(_)
        | Failure::Unauthenticated { .. }
        | Failure::Denied { .. }
        | Failure::Internal { .. } => false,
    }
}

/// Keeps the most informative failure of a round: first a full queue, then a failure with a cause.
fn prefer(last: &mut Option<Failure>, failure: Failure) {
    let weight = |failure: &Failure| match failure {
        Failure::Busy { .. } => 2,
        Failure::Unavailable { source, .. } => u8::from(source.is_some()),
        Failure::Clock(_) | Failure::NoRoom(_) => 1,
        Failure::Rejected(_)
        | Failure::Invalid { .. }
        | Failure::NotFound { .. }
        | Failure::DeadlineExceeded { .. }
        | Failure::TooLarge { .. }
        | Failure::InPart { .. }
        | Failure::Storage(_)
        | Failure::Cluster(_)
        | Failure::Peer { .. }
        | Failure::Unauthenticated { .. }
        | Failure::Denied { .. }
        | Failure::Internal { .. } => 0,
    };
    if last
        .as_ref()
        .is_none_or(|known| weight(known) <= weight(&failure))
    {
        *last = Some(failure);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seat::BUSY_PAUSE;

    #[test]
    fn a_wrong_request_is_not_tried_elsewhere_and_a_full_queue_is() {
        assert!(!is_passing(&Failure::invalid("rows", "no")));
        assert!(is_passing(&Failure::unavailable("x")));
        assert!(is_passing(&refused(
            NodeId::new(1),
            tonic::Status::resource_exhausted("full")
        )));
        assert!(!is_passing(&refused(
            NodeId::new(1),
            tonic::Status::invalid_argument("column")
        )));
    }

    #[test]
    fn what_the_store_of_one_node_cannot_give_is_asked_of_another() {
        let damaged = || covey_storage::Error::Injected("as the test wants");
        assert!(is_passing(&Failure::Storage(damaged())));
        assert!(is_passing(&refused(
            NodeId::new(1),
            Failure::Storage(damaged()).into()
        )));
    }

    #[test]
    fn a_full_queue_is_what_the_caller_hears_of() {
        let mut last = None;
        prefer(
            &mut last,
            Failure::Busy {
                what: "a".to_owned(),
                retry_after: BUSY_PAUSE,
            },
        );
        prefer(&mut last, Failure::unavailable("b"));
        assert!(matches!(last, Some(Failure::Busy { .. })));
    }
}
