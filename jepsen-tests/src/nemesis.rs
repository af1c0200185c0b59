//! Injects the scheduled faults into a fleet, and collects evidence that each took effect.
//!
//! Invariant: all faults are healed by the end of a run: every process is running, no packets are dropped, all clocks agree, and
//! every node is active.

mod bit_flip;
mod clock;
mod latency;
mod majority_loss;
mod members;
mod network;
mod next_day;
mod processes;
mod quorum_loss;
mod split;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use futures::future::join_all;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::time::Instant;

use crate::fault::{FaultKind, InjectedFault, Lane, Step};
use crate::fleet::Fleet;
use crate::history::Recorder;
use crate::waiting::pause;

/// The effect of a fault: the nodes, what was done, the evidence, and whether it took effect.
pub(crate) struct Effect {
    nodes: Vec<usize>,
    description: String,
    evidence: String,
    took_effect: bool,
}

/// Marks an error as a violation of a guarantee that must hold even during a fault. This fails the run.
#[derive(Debug, thiserror::Error)]
#[error("a guarantee was violated")]
pub(crate) struct GuaranteeViolation;

/// Injects the faults. The lanes run in parallel; a lane that is late skips the faults that would begin after `length`.
pub(crate) async fn run_schedule(
    fleet: &Arc<Fleet>,
    recorder: &Arc<Recorder>,
    steps: &[Step],
    length: Duration,
) -> Vec<InjectedFault> {
    let lanes = Lane::ALL.map(|lane| {
        let lane_steps: Vec<Step> = steps
            .iter()
            .copied()
            .filter(|step| step.kind.lane() == lane)
            .collect();
        let nemesis = Nemesis {
            fleet: fleet.clone(),
            recorder: recorder.clone(),
            began_us: recorder.now_us(),
        };
        async move { nemesis.lane(lane_steps, length).await }
    });
    let mut injected: Vec<InjectedFault> = join_all(lanes).await.into_iter().flatten().collect();
    injected.sort_by_key(|injected| injected.began_us);
    injected
}

/// Cleans up after failed faults. Returns the time until the cluster had settled.
pub(crate) async fn restore(fleet: &Fleet) -> Result<Duration> {
    let started = Instant::now();
    for number in 1..=fleet.size() {
        let mut node = fleet.node(number).await;
        // An error means that this kind of disk cannot be slow.
        drop(node.disk.speed_up());
        if !node.is_running() {
            node.start(None).await?;
        } else if node.is_paused() {
            node.resume()?;
        }
    }
    for number in 1..=fleet.size() {
        fleet.wait_until_up(number).await?;
    }
    members::remove(fleet, members::TRANSIENT_NODE).await?;
    members::remove(fleet, members::SPARE_NODE).await?;
    for node in fleet
        .status()
        .await
        .map(|status| status.nodes)
        .unwrap_or_default()
    {
        if node.state() == v1::NodeState::Draining {
            members::set_state(fleet, &node.id, v1::NodeState::Active).await?;
        }
    }
    fleet.wait_until_settled(fleet.size()).await?;
    Ok(started.elapsed())
}

/// Injects the faults of one lane.
struct Nemesis {
    fleet: Arc<Fleet>,
    recorder: Arc<Recorder>,
    began_us: u64,
}

impl Nemesis {
    async fn lane(&self, steps: Vec<Step>, length: Duration) -> Vec<InjectedFault> {
        let mut injected = Vec::new();
        for step in steps {
            let elapsed = Duration::from_micros(self.recorder.now_us() - self.began_us);
            if elapsed >= length {
                break;
            }
            pause(Duration::from_millis(step.at_ms).saturating_sub(elapsed)).await;
            let began_us = self.recorder.now_us();
            let result = self.inject(&step).await;
            let broken = result
                .as_ref()
                .is_err_and(|error| error.is::<GuaranteeViolation>());
            let effect = result.unwrap_or_else(|error| Effect {
                nodes: Vec::new(),
                description: String::new(),
                evidence: format!("{error:#}"),
                took_effect: false,
            });
            injected.push(InjectedFault {
                step,
                began_us,
                ended_us: self.recorder.now_us(),
                nodes: effect.nodes,
                what: effect.description,
                effect: effect.evidence,
                took_effect: effect.took_effect,
                broken,
            });
        }
        injected
    }

    async fn inject(&self, step: &Step) -> Result<Effect> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(step.seed);
        let duration = Duration::from_millis(step.lasts_ms);
        match step.kind {
            FaultKind::Kill => {
                let victim = self.victim(&mut rng).await;
                processes::kill(&self.fleet, &[victim], duration).await
            }
            FaultKind::Blackout => {
                let all: Vec<usize> = (1..=self.fleet.size()).collect();
                processes::kill(&self.fleet, &all, duration).await
            }
            FaultKind::Pause => {
                let victim = self.victim(&mut rng).await;
                processes::pause_for(&self.fleet, victim, duration).await
            }
            FaultKind::DiskFull => {
                let victim = self.victim(&mut rng).await;
                processes::fill(&self.fleet, victim, duration).await
            }
            FaultKind::PowerLoss => {
                let mut victims = vec![self.victim(&mut rng).await];
                if rng.gen_bool(0.4) {
                    victims = (1..=self.fleet.size()).collect();
                }
                processes::lose_power(&self.fleet, &victims, duration, step.seed).await
            }
            FaultKind::SlowDisk => {
                let mut victims = vec![self.victim(&mut rng).await];
                if rng.gen_bool(0.5) {
                    victims = (1..=self.fleet.size()).collect();
                }
                processes::slow_down(&self.fleet, &victims, duration, rng.gen_range(20..=120)).await
            }
            FaultKind::Flip => {
                let victim = self.victim(&mut rng).await;
                bit_flip::flip(&self.fleet, victim, duration, &mut rng).await
            }
            FaultKind::Partition | FaultKind::OneWay | FaultKind::Bridge | FaultKind::Loss => {
                let victim = self.victim(&mut rng).await;
                network::inject(&self.fleet, step, victim, &mut rng).await
            }
            FaultKind::Latency => latency::inject(&self.fleet, &self.recorder, step, &mut rng).await,
            FaultKind::Clock => {
                let victim = self.victim(&mut rng).await;
                clock::jump(&self.fleet, victim, duration, &mut rng).await
            }
            FaultKind::NextDay => {
                let began_us = self.began_us;
                next_day::begin(&self.fleet, &self.recorder, began_us, duration).await
            }
            FaultKind::Drain => {
                let victim = self.victim(&mut rng).await;
                members::drain(&self.fleet, victim, duration).await
            }
            FaultKind::Replace => members::replace(&self.fleet).await,
            FaultKind::Turnover => members::turnover(&self.fleet, &mut rng).await,
            FaultKind::Split => split::double(&self.fleet).await,
            FaultKind::QuorumLoss => quorum_loss::inject(&self.fleet, &mut rng).await,
            FaultKind::MajorityLoss => majority_loss::inject(&self.fleet, &mut rng).await,
            FaultKind::Snapshot => members::snapshot(&self.fleet, &mut rng).await,
        }
    }

    /// Selects a node for a fault: with equal probability a random node or the leader of a random group.
    async fn victim(&self, rng: &mut Xoshiro256PlusPlus) -> usize {
        let group = rng.gen_range(0..=self.fleet.groups());
        let any = rng.gen_range(1..=self.fleet.size());
        if rng.gen_bool(0.5) {
            return any;
        }
        let leader = leader_of(&self.fleet, group).await;
        leader
            .filter(|number| *number <= self.fleet.size())
            .unwrap_or(any)
    }
}

/// The number of the node that leads a group, according to the first node that responds.
async fn leader_of(fleet: &Fleet, group: u64) -> Option<usize> {
    for number in 1..=fleet.size() {
        let mut client = ClusterClient::new(fleet.channel(number).ok()?);
        let request = v1::ListGroupsRequest { all_nodes: false };
        let Ok(response) = client.list_groups(request).await else {
            continue;
        };
        let replicas = response.into_inner().replicas;
        let leader = replicas
            .into_iter()
            .find(|replica| replica.group == group)?
            .leader;
        return fleet.number_of(&leader).await;
    }
    None
}

/// A random subset of the numbers: at least one of them, and not all if there are several.
fn random_subset(numbers: &[usize], rng: &mut Xoshiro256PlusPlus) -> Vec<usize> {
    let count = rng.gen_range(1..numbers.len().max(2));
    numbers.choose_multiple(rng, count).copied().collect()
}
