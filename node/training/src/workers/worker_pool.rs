//! The workers that hold a job's rows while its trees grow: a local one, and remote ones connected by streams.
//!
//! Invariant: each partition is on exactly one worker when a command completes. Losing a worker only costs time, because others
//! take over its partitions and catch up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::message::{WorkerCommand as TreeOrder, WorkerResponse};
use covey_proto::node::v1 as node_v1;
use covey_proto::retry::RetryPolicy;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::NodeId;
use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::workers::fan_out::{ROUNDS_MAX, assign_partitions, worker_error, workers};
use crate::workers::grower::{Grower, sum};
use crate::workers::order::{RESPONSE_TIMEOUT, WorkerTask};

/// The pause after a round in which no worker could start.
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(500));

/// The workers of a job.
pub(crate) struct TreeWorkerPool<'a> {
    context: &'a Context,
    order: &'a WorkerTask,
    /// The first request to a worker, without its partitions.
    initial_request: node_v1::TrainRequest,
    workers: Vec<Worker>,
    excluded: Vec<NodeId>,
}

/// One worker with its partitions.
struct Worker {
    node: NodeId,
    partitions: Vec<usize>,
    link: Link,
}

enum Link {
    Local(Grower),
    Remote {
        requests: mpsc::Sender<node_v1::GrowRequest>,
        replies: Streaming<node_v1::GrowReply>,
    },
}

/// Commands for the local worker, and their encoding for remote workers.
#[derive(Clone)]
struct TreeCommands {
    plain: Arc<Vec<TreeOrder>>,
    encoded: Vec<Bytes>,
}

impl TreeCommands {
    fn new(commands: Vec<TreeOrder>, is_local_only: bool) -> Result<Self, Failure> {
        let encode = |order: &TreeOrder| postcard::to_stdvec(order).map(Bytes::from);
        let encoded = if is_local_only {
            Ok(Vec::new())
        } else {
            commands.iter().map(encode).collect::<Result<Vec<_>, _>>()
        };
        Ok(Self {
            encoded: encoded.map_err(|error| Failure::internal("encoding tree commands", error))?,
            plain: Arc::new(commands),
        })
    }
}

impl<'a> TreeWorkerPool<'a> {
    /// An empty pool. Workers are started on demand.
    pub(crate) fn new(
        context: &'a Context,
        job: &str,
        epoch: u64,
        order: &'a WorkerTask,
    ) -> Result<Self, Failure> {
        let task = postcard::to_stdvec(order).map_err(|error| Failure::internal("encoding a task", error))?;
        Ok(Self {
            context,
            order,
            initial_request: node_v1::TrainRequest {
                job: job.to_owned(),
                epoch,
                task: task.into(),
                partitions: Vec::new(),
            },
            workers: Vec::new(),
            excluded: Vec::new(),
        })
    }

    pub(crate) fn is_local_only(&self) -> bool {
        self.workers
            .iter()
            .all(|worker| matches!(worker.link, Link::Local(_)))
    }

    /// Drops all workers if an eligible node has none, so that the partitions are reassigned.
    pub(crate) fn rebalance(&mut self) {
        let assigned: BTreeSet<NodeId> = self.workers.iter().map(|worker| worker.node).collect();
        let has_capacity = assigned.len() < self.order.partitions();
        let is_new = |node: &NodeId| !assigned.contains(node) && !self.excluded.contains(node);
        if has_capacity
            && !assigned.is_empty()
            && workers(self.context, &self.initial_request.job, &[])
                .iter()
                .any(is_new)
        {
            self.workers.clear();
        }
    }

    /// Runs the coordinator's next command on all workers and sums the results. Starts workers for unassigned partitions, which
    /// initially means all of them.
    pub(crate) async fn execute(&mut self, coordinator: &Coordinator) -> Result<WorkerResponse, Failure> {
        let order = coordinator.next_command();
        let order = order.ok_or_else(|| Failure::internal("growing trees", "nothing is left to do"))?;
        let mut results = self.broadcast(&order).await?;
        let mut last_error = None;
        for _ in 0..ROUNDS_MAX {
            let missing = self.missing();
            if missing.is_empty() {
                break;
            }
            // New workers first replay the commands that they missed.
            let mut commands = coordinator.replay_commands();
            commands.push(order.clone());
            let workers = self.workers.len();
            last_error = self
                .start_workers(&mut results, commands, &missing)
                .await?
                .or(last_error);
            if self.workers.len() == workers {
                // sleep: no node could start a worker; gives the nodes time to recover before the next round.
                tokio::time::sleep(RETRY.delay(0)).await;
            }
        }
        if !self.missing().is_empty() {
            let job = &self.initial_request.job;
            return Err(
                last_error.unwrap_or_else(|| Failure::unavailable(format!("a worker for job `{job}`")))
            );
        }
        sum(results)?.ok_or_else(|| Failure::invalid("dataset", "it has no partitions"))
    }

    /// The partitions that no worker has.
    fn missing(&self) -> Vec<usize> {
        let assigned: BTreeSet<usize> = self
            .workers
            .iter()
            .flat_map(|worker| worker.partitions.iter().copied())
            .collect();
        (0..self.order.partitions())
            .filter(|partition| !assigned.contains(partition))
            .collect()
    }

    /// Runs a command on the existing workers, and drops those that fail.
    async fn broadcast(&mut self, order: &TreeOrder) -> Result<Vec<WorkerResponse>, Failure> {
        let commands = TreeCommands::new(vec![order.clone()], self.is_local_only())?;
        let pending = self.workers.drain(..).map(|mut worker| {
            let commands = commands.clone();
            async move {
                let result = worker.execute(commands).await;
                (worker, result)
            }
        });
        let responses = join_all(pending).await;
        let mut results = Vec::with_capacity(responses.len());
        for (worker, result) in responses {
            match result {
                Ok(result) => {
                    results.push(result);
                    self.workers.push(worker);
                }
                Err(error) => self.exclude(worker.node, &error)?,
            }
        }
        Ok(results)
    }

    /// Starts workers for some partitions. Returns the last error of a node that failed to start.
    async fn start_workers(
        &mut self,
        results: &mut Vec<WorkerResponse>,
        commands: Vec<TreeOrder>,
        partitions: &[usize],
    ) -> Result<Option<Failure>, Failure> {
        let nodes = workers(self.context, &self.initial_request.job, &self.excluded);
        let is_local_only = nodes.iter().all(|node| *node == self.context.groups.node());
        let commands = TreeCommands::new(commands, is_local_only)?;
        let this = &*self;
        let started = assign_partitions(&nodes, partitions)
            .into_iter()
            .map(|(node, assigned)| {
                let commands = commands.clone();
                async move {
                    let started = timeout(
                        this.order.timeout(&assigned),
                        this.start_worker(node, &assigned, commands),
                    )
                    .await;
                    let started = started.unwrap_or_else(|_| Err(timeout_error(node)));
                    (node, assigned, started)
                }
            });
        let started = join_all(started).await;
        let mut last_error = None;
        for (node, partitions, started) in started {
            match started {
                Ok((link, result)) => {
                    results.push(result);
                    self.workers.push(Worker {
                        node,
                        partitions,
                        link,
                    });
                }
                Err(error) => {
                    self.exclude(node, &error)?;
                    last_error = Some(error);
                }
            }
        }
        Ok(last_error)
    }

    /// Loads partitions on a node, runs the commands, and returns the result of the last one.
    async fn start_worker(
        &self,
        node: NodeId,
        partitions: &[usize],
        commands: TreeCommands,
    ) -> Result<(Link, WorkerResponse), Failure> {
        let number = |partition: &usize| u32::try_from(*partition).unwrap_or(u32::MAX);
        let partitions: Vec<u32> = partitions.iter().map(number).collect();
        if node == self.context.groups.node() {
            let grower = Grower::open(self.context, self.order, &partitions).await?;
            let result = grower.execute(commands.plain).await?;
            return Ok((Link::Local(grower), result));
        }
        let (requests, sent) = mpsc::channel(1);
        let begin = node_v1::TrainRequest {
            partitions,
            ..self.initial_request.clone()
        };
        let first = node_v1::GrowRequest {
            begin: Some(begin),
            orders: commands.encoded,
        };
        // The channel is empty and open.
        let _ = requests.try_send(first);
        let mut peer = self.context.peers.node_peer(node)?;
        let replies = peer.grow(ReceiverStream::new(sent)).await;
        let mut replies = replies.map_err(|status| worker_error(node, status))?.into_inner();
        let result = receive(node, &mut replies).await?;
        Ok((Link::Remote { requests, replies }, result))
    }

    /// Excludes a node from this job. An error in the data would be the same on every node, and ends the job.
    fn exclude(&mut self, node: NodeId, error: &Failure) -> Result<(), Failure> {
        if let Failure::Invalid { field, reason } = error {
            return Err(Failure::invalid(field.clone(), reason.clone()));
        }
        tracing::warn!(%node, job = self.initial_request.job, %error, "excluding a failed tree worker");
        self.excluded.push(node);
        Ok(())
    }
}

impl Worker {
    async fn execute(&mut self, commands: TreeCommands) -> Result<WorkerResponse, Failure> {
        let node = self.node;
        let result = async {
            match &mut self.link {
                Link::Local(grower) => grower.execute(commands.plain).await,
                Link::Remote { requests, replies } => {
                    let request = node_v1::GrowRequest {
                        begin: None,
                        orders: commands.encoded,
                    };
                    // If the stream has ended, its next reply says why.
                    let _ = requests.send(request).await;
                    receive(node, replies).await
                }
            }
        };
        let result = timeout(RESPONSE_TIMEOUT, result).await;
        result.unwrap_or_else(|_| Err(timeout_error(node)))
    }
}

/// Receives the next result from a remote worker.
async fn receive(
    node: NodeId,
    replies: &mut Streaming<node_v1::GrowReply>,
) -> Result<WorkerResponse, Failure> {
    let reply = replies
        .message()
        .await
        .map_err(|status| worker_error(node, status))?;
    let reply = reply.ok_or_else(|| Failure::unavailable(format!("the worker on {node}")))?;
    postcard::from_bytes(&reply.answer).map_err(|error| Failure::internal("decoding sums", error))
}

fn timeout_error(node: NodeId) -> Failure {
    Failure::DeadlineExceeded {
        what: format!("growing trees on {node}"),
    }
}
