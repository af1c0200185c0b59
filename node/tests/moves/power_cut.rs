//! A power failure at every step of a move: no data is lost, and the move continues.

use std::cell::Cell;
use std::collections::BTreeSet;

use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_testkit::nodes::{Nodes, until};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::moves::{models, move_replica, try_write};

/// The fail points before and after each step of a move.
const STEPS: [&str; 14] = [
    "move::placing",
    "move::placed",
    "move::opening",
    "move::opened",
    "move::admitting",
    "move::admitted",
    "move::voting",
    "move::voted",
    "move::handing_over",
    "move::handed_over",
    "move::dismissing",
    "move::dismissed",
    "move::erasing",
    "move::erased",
];

/// A command that makes a group go through a step.
struct StepTrigger {
    transfers_leader: bool,
    from: String,
    to: String,
}

impl StepTrigger {
    /// For this step, moves the leader's replica of group 1 to the node that has none, or transfers leadership to another voter.
    async fn for_step(step: &str, cluster: &mut Nodes) -> Self {
        let transfers_leader = step.contains("hand");
        until("the group has settled and its last move is cleaned up", || {
            // A node can still reach the fail point of the previous move, and the group does not settle without it.
            cluster.restart_exited();
            let mut gateway = ClusterClient::new(cluster.node(0).channel());
            async move {
                let detail = gateway.get_group(v1::GetGroupRequest { group: 1 }).await.ok();
                let detail = detail.map(Response::into_inner).filter(|detail| detail.settled)?;
                let from = detail
                    .replicas
                    .iter()
                    .find(|replica| replica.role == "leader")?
                    .node
                    .clone();
                let placement = detail.placement?;
                let to = (1..=4).map(|number| format!("n{number}")).find(|node| {
                    if transfers_leader {
                        placement.voters.contains(node)
                            && ![&from, &placement.preferred_leader].contains(&node)
                    } else {
                        // A node that has just started may not have reported its replica yet.
                        let is_member = placement.voters.contains(node) || placement.learners.contains(node);
                        !is_member && detail.replicas.iter().all(|replica| replica.node != *node)
                    }
                })?;
                Some(Self {
                    transfers_leader,
                    from,
                    to,
                })
            }
        })
        .await
    }

    async fn send(&self, channel: Channel) -> Result<(), Status> {
        if !self.transfers_leader {
            return move_replica(channel, 1, &self.from, &self.to).await;
        }
        let request = v1::TransferLeaderRequest {
            group: 1,
            to: self.to.clone(),
        };
        ClusterClient::new(channel)
            .transfer_leader(request)
            .await
            .map(drop)
    }

    /// Whether the move is complete.
    async fn is_done(&self, gateway: Channel) -> Option<()> {
        let request = v1::GetGroupRequest { group: 1 };
        let detail = ClusterClient::new(gateway)
            .get_group(request)
            .await
            .ok()?
            .into_inner();
        let leader = detail.replicas.iter().find(|replica| replica.role == "leader")?;
        let done = if self.transfers_leader {
            leader.node == self.to
        } else {
            leader.voters.contains(&self.to) && !leader.voters.contains(&self.from)
        };
        // The old replica must have been deleted as well.
        let erased = self.transfers_leader || detail.replicas.iter().all(|replica| replica.node != self.from);
        (done && erased && detail.settled).then_some(())
    }
}

/// How many polls must find the move complete and no node stopped, before the move counts as complete without passing the step.
const QUIET_POLLS: u32 = 30;

/// Requests the move and waits until it is complete. Returns whether a node was stopped at the step. None is stopped if the
/// target happened to be elected leader after the restart.
async fn crashes_at_step(
    cluster: &mut Nodes,
    step: &str,
    trigger: &StepTrigger,
    crashes: &mut usize,
) -> bool {
    // After a restart, leadership returns to the preferred nodes. So a node may stop at the step before the move is requested,
    // and must be restarted to accept the request.
    until(&format!("the trigger for {step} is accepted"), || {
        *crashes += cluster.restart_exited();
        let channels = [0, 1, 2, 3].map(|position| cluster.node(position).channel());
        async move {
            for channel in channels {
                match trigger.send(channel).await {
                    Ok(()) => return Some(()),
                    // An earlier attempt succeeded, but the node stopped before it could respond.
                    Err(status) if status.code() == Code::InvalidArgument => return Some(()),
                    Err(_) => {}
                }
            }
            None
        }
    })
    .await;
    let quiet_polls = Cell::new(0);
    until(&format!("the move that leads to {step} is done"), || {
        *crashes += cluster.restart_exited();
        let done = trigger.is_done(cluster.node(0).channel());
        let has_crashed = *crashes > 0;
        let quiet_polls = &quiet_polls;
        async move {
            done.await?;
            quiet_polls.set(quiet_polls.get() + 1);
            (has_crashed || quiet_polls.get() > QUIET_POLLS).then_some(has_crashed)
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_failure_at_any_step_loses_nothing_and_the_move_resumes() {
    let mut cluster = Nodes::start(3, 1).await;
    cluster.join();
    cluster.settled(4).await;
    let mut written = BTreeSet::new();
    for step in STEPS {
        let name = step.replace("::", "-");
        // The fail points of the previous step are still set.
        until("a write is acknowledged", || {
            cluster.restart_exited();
            try_write(cluster.node(0), &name)
        })
        .await;
        written.insert(name);
        let mut trigger = StepTrigger::for_step(step, &mut cluster).await;
        // Makes every node stop when it reaches the step, but only once.
        for position in 0..4 {
            let node = cluster.node_mut(position);
            node.kill();
            node.set_fail_points(&format!("{step}=1*return"));
            node.start(None);
            node.set_fail_points("");
        }
        let mut crashes = 0;
        while !crashes_at_step(&mut cluster, step, &trigger, &mut crashes).await {
            trigger = StepTrigger::for_step(step, &mut cluster).await;
        }
        // Another node can still reach its fail point after the move.
        let found = until("the models are listed", || {
            crashes += cluster.restart_exited();
            models(cluster.node(0))
        })
        .await;
        assert_eq!(found, written, "after {step}");
        println!("{step}: {crashes} nodes crashed");
    }
}
