//! Distributes a task to the workers of the cluster, and collects the results in partition order.
//!
//! Invariant: the result does not depend on which node computed which partition. A node that fails or does not respond only costs
//! time, because its partitions are reassigned.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use covey_ml::training::task::Partial;
use covey_proto::node::v1 as node_v1;
use covey_proto::retry::RetryPolicy;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, is_limit};
use covey_state::NodeId;
use futures::future::join_all;
use tokio::time::timeout;

use crate::workers::order::WorkerTask;
use crate::workers::worker;

/// The number of rounds after which a task fails.
pub(crate) const ROUNDS_MAX: usize = 8;
/// The longest deadline that a peer accepts. Used for library-based training, whose duration is unknown.
const LIBRARY_FIT_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The pause after a round without any response.
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(500));

/// Returns the partial result of every partition, in the order of the partitions.
pub(crate) async fn gather(
    context: &Context,
    job: &str,
    epoch: u64,
    order: &WorkerTask,
) -> Result<Vec<Partial>, Failure> {
    let task = postcard::to_stdvec(order).map_err(|error| Failure::internal("encoding a task", error))?;
    let request = node_v1::TrainRequest {
        job: job.to_owned(),
        epoch,
        task: task.into(),
        partitions: Vec::new(),
    };
    let mut results: Vec<Option<Partial>> = vec![None; order.partitions()];
    let mut excluded: Vec<NodeId> = Vec::new();
    let mut too_large = None;
    for _ in 0..ROUNDS_MAX {
        let missing: Vec<usize> = (0..results.len())
            .filter(|index| results[*index].is_none())
            .collect();
        if missing.is_empty() {
            break;
        }
        let assignments = assign_partitions(&workers(context, job, &excluded), &missing);
        let mut progressed = false;
        let requests = assignments
            .into_iter()
            .map(|(node, assigned)| run_on_node(context, node, assigned, order, &request));
        for (node, assigned, result) in join_all(requests).await {
            match result {
                Ok(partials) => {
                    progressed = true;
                    for (partition, partial) in assigned.into_iter().zip(partials) {
                        results[partition] = Some(partial);
                    }
                }
                Err(Failure::Invalid { field, reason }) => return Err(Failure::Invalid { field, reason }),
                Err(error) => {
                    tracing::warn!(%node, job, %error, "excluding a failed training worker");
                    excluded.push(node);
                    if matches!(error, Failure::TooLarge { .. } | Failure::Peer { .. }) {
                        too_large = Some(error);
                    }
                }
            }
        }
        if !progressed {
            // sleep: no node responded; gives the nodes time to recover before the next round.
            tokio::time::sleep(RETRY.delay(0)).await;
        }
    }
    let complete: Option<Vec<Partial>> = results.into_iter().collect();
    // If no node has enough memory for the task now, none will have it later.
    complete.ok_or_else(|| {
        too_large.unwrap_or_else(|| Failure::unavailable(format!("a training worker for job `{job}`")))
    })
}

/// The nodes for the next round: all active ones in the regions of the job or dataset `name`, except the skipped ones; if none is
/// left, all of them again. This node comes first, so that the trainings of many jobs are distributed like their coordinators.
pub(crate) fn workers(context: &Context, name: &str, excluded: &[NodeId]) -> Vec<NodeId> {
    let catalog = context.control.current();
    let mut active: Vec<NodeId> = catalog
        .nodes
        .values()
        .filter(|node| node.accepts_data() && catalog.regions_of(name).admits(&node.region))
        .map(|node| node.id)
        .collect();
    active.sort_by_key(|node| *node != context.groups.node());
    let eligible: Vec<NodeId> = active
        .iter()
        .copied()
        .filter(|node| !excluded.contains(node))
        .collect();
    match (eligible.is_empty(), active.is_empty()) {
        (false, _) => eligible,
        (true, false) => active,
        (true, true) => vec![context.groups.node()],
    }
}

/// Gives each node an equal run of consecutive partitions, so that it fetches only that part of the file. The assignment does not
/// affect the model.
pub(crate) fn assign_partitions(nodes: &[NodeId], partitions: &[usize]) -> BTreeMap<NodeId, Vec<usize>> {
    let mut assignments: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    let used = nodes.len().min(partitions.len());
    for (index, partition) in partitions.iter().enumerate() {
        if let Some(node) = nodes.get(index * used / partitions.len()) {
            assignments.entry(*node).or_default().push(*partition);
        }
    }
    assignments
}

type WorkerResult = (NodeId, Vec<usize>, Result<Vec<Partial>, Failure>);

/// Computes partitions on a node, in as many requests as the message limit requires.
async fn run_on_node(
    context: &Context,
    node: NodeId,
    assigned: Vec<usize>,
    order: &WorkerTask,
    request: &node_v1::TrainRequest,
) -> WorkerResult {
    let size = if node == context.groups.node() {
        assigned.len().max(1)
    } else {
        order.request_partitions()
    };
    let mut partials = Vec::with_capacity(assigned.len());
    for first in (0..assigned.len()).step_by(size) {
        let batch = &assigned[first..assigned.len().min(first + size)];
        let result = run_batch(context, node, batch, order, request.clone()).await;
        match result {
            Ok(more) => partials.extend(more),
            Err(failure) => return (node, assigned, Err(failure)),
        }
    }
    (node, assigned, Ok(partials))
}

async fn run_batch(
    context: &Context,
    node: NodeId,
    partitions: &[usize],
    order: &WorkerTask,
    mut request: node_v1::TrainRequest,
) -> Result<Vec<Partial>, Failure> {
    request.partitions = partitions
        .iter()
        .map(|partition| u32::try_from(*partition).unwrap_or(u32::MAX))
        .collect();
    // Library-based training has no timeout: its duration is unknown, and another node would take as long. A broken connection
    // reveals a lost node.
    let limit = (!order.whole).then(|| order.timeout(partitions).min(LIBRARY_FIT_TIMEOUT));
    let sent = send(context, node, request, limit.unwrap_or(LIBRARY_FIT_TIMEOUT));
    let reply = match limit {
        None => sent.await?,
        Some(limit) => timeout(limit, sent)
            .await
            .map_err(|_| Failure::DeadlineExceeded {
                what: format!("training on {node}"),
            })??,
    };
    if reply.partials.len() != partitions.len() {
        return Err(Failure::unavailable(format!("a complete response from {node}")));
    }
    reply.partials.into_iter().map(decode).collect()
}

async fn send(
    context: &Context,
    node: NodeId,
    request: node_v1::TrainRequest,
    limit: Duration,
) -> Result<node_v1::TrainReply, Failure> {
    if node == context.groups.node() {
        return worker::train(context, request).await;
    }
    let mut request = tonic::Request::new(request);
    // Without a timeout, the other node would apply the default one for requests.
    request.set_timeout(limit);
    let reply = context.peers.node_peer(node)?.train(request).await;
    reply
        .map(tonic::Response::into_inner)
        .map_err(|status| worker_error(node, status))
}

/// An error in the data would be the same on every node; after any other error another node may succeed.
pub(crate) fn worker_error(node: NodeId, status: tonic::Status) -> Failure {
    match status.code() {
        // The memory limit of that node is a permanent failure there; a full queue is not.
        _ if is_limit(&status) => Failure::from_peer(node, status),
        tonic::Code::InvalidArgument => Failure::invalid("training data", status.message()),
        tonic::Code::ResourceExhausted => Failure::from_peer(node, status),
        _ => Failure::Unavailable {
            what: "training worker".to_owned(),
            source: Some(Box::new(status)),
        },
    }
}

fn decode(bytes: Bytes) -> Result<Partial, Failure> {
    postcard::from_bytes(&bytes).map_err(|error| Failure::internal("decoding a partial sum", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_assigned_evenly_and_once() {
        let nodes = [NodeId::new(1), NodeId::new(2), NodeId::new(4)];
        let assignments = assign_partitions(&nodes, &[0, 1, 2, 3, 5, 8, 9]);
        let mut all: Vec<usize> = assignments.values().flatten().copied().collect();
        assert_eq!(assignments[&nodes[0]], [0, 1, 2]);
        assert_eq!(
            assign_partitions(&nodes, &[7]),
            BTreeMap::from([(nodes[0], vec![7])])
        );
        all.sort_unstable();
        assert_eq!(all, [0, 1, 2, 3, 5, 8, 9]);
        assert!(
            assignments
                .values()
                .all(|assigned| (2..=3).contains(&assigned.len()))
        );
    }
}
