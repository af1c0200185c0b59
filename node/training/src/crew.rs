//! The workers that hold a job's rows while its trees grow: a local one, and remote ones connected by streams.
//!
//! Invariant: each partition is on exactly one worker when a command completes. Losing a worker only costs time, because others
//! take over its partitions and catch up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::message::{Answer, Order as TreeOrder};
use covey_proto::node::v1 as node_v1;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::NodeId;
use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::fan_out::{ROUNDS_MAX, refused, share_out, workers};
use super::grower::{Grower, sum};
use super::order::Order;

/// A worker that has not responded within this time is replaced.
const ANSWER_WITHIN: Duration = Duration::from_secs(120);
/// The pause after a round in which no worker could start.
const PAUSE: Duration = Duration::from_millis(500);

/// The workers of a job.
pub(super) struct Crew<'a> {
    context: &'a Context,
    order: &'a Order,
    /// The first request to a worker, without its partitions.
    first: node_v1::TrainRequest,
    workers: Vec<Worker>,
    passed_over: Vec<NodeId>,
}

/// One worker with its partitions.
struct Worker {
    node: NodeId,
    partitions: Vec<usize>,
    link: Link,
}

enum Link {
    Here(Grower),
    There {
        requests: mpsc::Sender<node_v1::GrowRequest>,
        replies: Streaming<node_v1::GrowReply>,
    },
}

/// Commands for the local worker, and their encoding for remote workers.
#[derive(Clone)]
struct Orders {
    plain: Arc<Vec<TreeOrder>>,
    encoded: Vec<Bytes>,
}

impl Orders {
    fn new(orders: Vec<TreeOrder>, is_alone: bool) -> Result<Self, Failure> {
        let encode = |order: &TreeOrder| postcard::to_stdvec(order).map(Bytes::from);
        let encoded = orders
            .iter()
            .filter(|_| !is_alone)
            .map(encode)
            .collect::<Result<_, _>>();
        Ok(Self {
            encoded: encoded.map_err(|error| Failure::internal("encoding tree commands", error))?,
            plain: Arc::new(orders),
        })
    }
}

impl<'a> Crew<'a> {
    /// An empty pool. Workers are started on demand.
    pub(super) fn new(
        context: &'a Context,
        (job, epoch): (&str, u64),
        order: &'a Order,
    ) -> Result<Self, Failure> {
        let task = postcard::to_stdvec(order).map_err(|error| Failure::internal("encoding a task", error))?;
        Ok(Self {
            context,
            order,
            first: node_v1::TrainRequest {
                job: job.to_owned(),
                epoch,
                task: task.into(),
                partitions: Vec::new(),
            },
            workers: Vec::new(),
            passed_over: Vec::new(),
        })
    }

    /// Whether all workers are local.
    pub(super) fn is_alone(&self) -> bool {
        self.workers
            .iter()
            .all(|worker| matches!(worker.link, Link::Here(_)))
    }

    /// Drops all workers if an eligible node has none, so that the partitions are reassigned.
    pub(super) fn welcome(&mut self) {
        let seated: BTreeSet<NodeId> = self.workers.iter().map(|worker| worker.node).collect();
        let has_room = seated.len() < self.order.partitions();
        let is_new = |node: &NodeId| !seated.contains(node) && !self.passed_over.contains(node);
        if has_room && !seated.is_empty() && workers(self.context, &[]).iter().any(is_new) {
            self.workers.clear();
        }
    }

    /// Runs the coordinator's next command on all workers and sums the results. Starts workers for unassigned partitions, which
    /// initially means all of them.
    pub(super) async fn ask(&mut self, coordinator: &Coordinator) -> Result<Answer, Failure> {
        let order = coordinator.order();
        let order = order.ok_or_else(|| Failure::internal("growing trees", "nothing is left to do"))?;
        let mut answers = self.ask_workers(&order).await?;
        let mut last = None;
        for _ in 0..ROUNDS_MAX {
            let missing = self.missing();
            if missing.is_empty() {
                break;
            }
            // New workers first replay the commands that they missed.
            let mut orders = coordinator.past();
            orders.push(order.clone());
            let workers = self.workers.len();
            last = self.begin(&mut answers, orders, &missing).await?.or(last);
            if self.workers.len() == workers {
                // sleep: no node could start a worker; gives the nodes time to recover before the next round.
                tokio::time::sleep(PAUSE).await;
            }
        }
        if !self.missing().is_empty() {
            let job = &self.first.job;
            return Err(last.unwrap_or_else(|| Failure::unavailable(format!("a worker for job `{job}`"))));
        }
        sum(answers)?.ok_or_else(|| Failure::invalid("dataset", "it has no partitions"))
    }

    /// The partitions that no worker has.
    fn missing(&self) -> Vec<usize> {
        let held: BTreeSet<usize> = self
            .workers
            .iter()
            .flat_map(|worker| worker.partitions.iter().copied())
            .collect();
        (0..self.order.partitions())
            .filter(|partition| !held.contains(partition))
            .collect()
    }

    /// Runs a command on the existing workers, and drops those that fail.
    async fn ask_workers(&mut self, order: &TreeOrder) -> Result<Vec<Answer>, Failure> {
        let orders = Orders::new(vec![order.clone()], self.is_alone())?;
        let asked = self.workers.drain(..).map(|mut worker| {
            let orders = orders.clone();
            async move {
                let answer = worker.ask(orders).await;
                (worker, answer)
            }
        });
        let answered = join_all(asked).await;
        let mut answers = Vec::with_capacity(answered.len());
        for (worker, answer) in answered {
            match answer {
                Ok(answer) => {
                    answers.push(answer);
                    self.workers.push(worker);
                }
                Err(error) => self.pass_over(worker.node, &error)?,
            }
        }
        Ok(answers)
    }

    /// Starts workers for some partitions. Returns the last error of a node that failed to start.
    async fn begin(
        &mut self,
        answers: &mut Vec<Answer>,
        orders: Vec<TreeOrder>,
        partitions: &[usize],
    ) -> Result<Option<Failure>, Failure> {
        let nodes = workers(self.context, &self.passed_over);
        let is_alone = nodes.iter().all(|node| *node == self.context.groups.node());
        let orders = Orders::new(orders, is_alone)?;
        let this = &*self;
        let begun = share_out(&nodes, partitions).into_iter().map(|(node, share)| {
            let orders = orders.clone();
            async move {
                let begun = timeout(ANSWER_WITHIN, this.hire(node, &share, orders)).await;
                let begun = begun.unwrap_or_else(|_| Err(overdue(node)));
                (node, share, begun)
            }
        });
        let begun = join_all(begun).await;
        let mut last = None;
        for (node, partitions, begun) in begun {
            match begun {
                Ok((link, answer)) => {
                    answers.push(answer);
                    self.workers.push(Worker {
                        node,
                        partitions,
                        link,
                    });
                }
                Err(error) => {
                    self.pass_over(node, &error)?;
                    last = Some(error);
                }
            }
        }
        Ok(last)
    }

    /// Loads partitions on a node, runs the commands, and returns the result of the last one.
    async fn hire(
        &self,
        node: NodeId,
        partitions: &[usize],
        orders: Orders,
    ) -> Result<(Link, Answer), Failure> {
        let number = |partition: &usize| u32::try_from(*partition).unwrap_or(u32::MAX);
        let partitions: Vec<u32> = partitions.iter().map(number).collect();
        if node == self.context.groups.node() {
            let grower = Grower::open(self.context, self.order, &partitions).await?;
            let answer = grower.answer(orders.plain).await?;
            return Ok((Link::Here(grower), answer));
        }
        let (requests, sent) = mpsc::channel(1);
        let begin = node_v1::TrainRequest {
            partitions,
            ..self.first.clone()
        };
        let first = node_v1::GrowRequest {
            begin: Some(begin),
            orders: orders.encoded,
        };
        // The channel is empty and open.
        let _ = requests.try_send(first);
        let mut peer = self.context.peers.node_peer(node)?;
        let replies = peer.grow(ReceiverStream::new(sent)).await;
        let mut replies = replies.map_err(|status| refused(node, status))?.into_inner();
        let answer = next(node, &mut replies).await?;
        Ok((Link::There { requests, replies }, answer))
    }

    /// Excludes a node from this job. An error in the data would be the same on every node, and ends the job.
    fn pass_over(&mut self, node: NodeId, error: &Failure) -> Result<(), Failure> {
        if let Failure::Invalid { field, reason } = error {
            return Err(Failure::invalid(field.clone(), reason.clone()));
        }
        tracing::warn!(%node, job = self.first.job, %error, "excluding a failed tree worker");
        self.passed_over.push(node);
        Ok(())
    }
}

impl Worker {
    async fn ask(&mut self, orders: Orders) -> Result<Answer, Failure> {
        let node = self.node;
        let answer = async {
            match &mut self.link {
                Link::Here(grower) => grower.answer(orders.plain).await,
                Link::There { requests, replies } => {
                    let request = node_v1::GrowRequest {
                        begin: None,
                        orders: orders.encoded,
                    };
                    // If the stream has ended, its next reply says why.
                    let _ = requests.send(request).await;
                    next(node, replies).await
                }
            }
        };
        let answer = timeout(ANSWER_WITHIN, answer).await;
        answer.unwrap_or_else(|_| Err(overdue(node)))
    }
}

/// Receives the next result from a remote worker.
async fn next(node: NodeId, replies: &mut Streaming<node_v1::GrowReply>) -> Result<Answer, Failure> {
    let reply = replies.message().await.map_err(|status| refused(node, status))?;
    let reply = reply.ok_or_else(|| Failure::unavailable(format!("the worker on {node}")))?;
    postcard::from_bytes(&reply.answer).map_err(|error| Failure::internal("decoding sums", error))
}

fn overdue(node: NodeId) -> Failure {
    Failure::DeadlineExceeded {
        what: format!("growing trees on {node}"),
    }
}
