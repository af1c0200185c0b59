//! Injects the scheduled faults into a fleet, and collects evidence that each took effect.
//!
//! Invariant: all faults are healed by the end of a run: every process is running, no packets are dropped, all clocks agree, and
//! every node is active.

mod clock;
mod latency;
mod members;
mod network;
mod next_day;
mod processes;
mod rot;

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

use crate::fault::{FaultKind, Injected, Lane, Step};
use crate::fleet::Fleet;
use crate::history::Recorder;
use crate::waiting::pause;

/// The effect of a fault: the nodes, what was done, the evidence, and whether it took effect.
pub(crate) struct Effect {
    nodes: Vec<usize>,
    what: String,
    shown: String,
    took: bool,
}

/// Marks an error as a violation of a guarantee that must hold even during a fault. This fails the run.
#[derive(Debug, thiserror::Error)]
#[error("a guarantee was violated")]
pub(crate) struct Broken;

/// Injects the faults. The lanes run in parallel; a lane that is late skips the faults that would begin after `length`.
pub(crate) async fn carry_out(
    fleet: &Arc<Fleet>,
    recorder: &Arc<Recorder>,
    steps: &[Step],
    length: Duration,
) -> Vec<Injected> {
    let lanes = Lane::ALL.map(|lane| {
        let ours: Vec<Step> = steps
            .iter()
            .copied()
            .filter(|step| step.kind.lane() == lane)
            .collect();
        let nemesis = Nemesis {
            fleet: fleet.clone(),
            recorder: recorder.clone(),
            began_us: recorder.now_us(),
        };
        async move { nemesis.lane(ours, length).await }
    });
    let mut injected: Vec<Injected> = join_all(lanes).await.into_iter().flatten().collect();
    injected.sort_by_key(|injected| injected.began_us);
    injected
}

/// Cleans up after failed faults. Returns the time until the cluster had settled.
pub(crate) async fn restore(fleet: &Fleet) -> Result<Duration> {
    let began = Instant::now();
    for number in 1..=fleet.size() {
        let mut node = fleet.node(number).await;
        // An error means that this kind of disk cannot be slow.
        drop(node.disk.speed_up());
        if !node.runs() {
            node.start(None).await?;
        } else if node.is_paused() {
            node.resume()?;
        }
    }
    for number in 1..=fleet.size() {
        fleet.answers(number).await?;
    }
    members::remove(fleet, members::GUEST).await?;
    members::remove(fleet, members::STAND_IN).await?;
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
    fleet.settled(fleet.size()).await?;
    Ok(began.elapsed())
}

/// Injects the faults of one lane.
struct Nemesis {
    fleet: Arc<Fleet>,
    recorder: Arc<Recorder>,
    began_us: u64,
}

impl Nemesis {
    async fn lane(&self, steps: Vec<Step>, length: Duration) -> Vec<Injected> {
        let mut injected = Vec::new();
        for step in steps {
            let elapsed = Duration::from_micros(self.recorder.now_us() - self.began_us);
            if elapsed >= length {
                break;
            }
            pause(Duration::from_millis(step.at_ms).saturating_sub(elapsed)).await;
            let began_us = self.recorder.now_us();
            let done = self.inject(&step).await;
            let broken = done.as_ref().is_err_and(|error| error.is::<Broken>());
            let effect = done.unwrap_or_else(|error| Effect {
                nodes: Vec::new(),
                what: String::new(),
                shown: format!("{error:#}"),
                took: false,
            });
            injected.push(Injected {
                step,
                began_us,
                ended_us: self.recorder.now_us(),
                nodes: effect.nodes,
                what: effect.what,
                effect: effect.shown,
                took_effect: effect.took,
                broken,
            });
        }
        injected
    }

    async fn inject(&self, step: &Step) -> Result<Effect> {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(step.seed);
        let lasts = Duration::from_millis(step.lasts_ms);
        match step.kind {
            FaultKind::Kill => {
                let victim = self.victim(&mut random).await;
                processes::kill(&self.fleet, &[victim], lasts).await
            }
            FaultKind::Blackout => {
                let all: Vec<usize> = (1..=self.fleet.size()).collect();
                processes::kill(&self.fleet, &all, lasts).await
            }
            FaultKind::Pause => {
                let victim = self.victim(&mut random).await;
                processes::pause_for(&self.fleet, victim, lasts).await
            }
            FaultKind::DiskFull => {
                let victim = self.victim(&mut random).await;
                processes::fill(&self.fleet, victim, lasts).await
            }
            FaultKind::PowerLoss => {
                let mut victims = vec![self.victim(&mut random).await];
                if random.gen_bool(0.4) {
                    victims = (1..=self.fleet.size()).collect();
                }
                processes::lose_power(&self.fleet, &victims, lasts, step.seed).await
            }
            FaultKind::SlowDisk => {
                let mut victims = vec![self.victim(&mut random).await];
                if random.gen_bool(0.5) {
                    victims = (1..=self.fleet.size()).collect();
                }
                processes::slow_down(&self.fleet, &victims, lasts, random.gen_range(20..=120)).await
            }
            FaultKind::Flip => {
                let victim = self.victim(&mut random).await;
                rot::flip(&self.fleet, victim, lasts, &mut random).await
            }
            FaultKind::Partition | FaultKind::OneWay | FaultKind::Bridge | FaultKind::Loss => {
                let victim = self.victim(&mut random).await;
                network::cut(&self.fleet, step, victim, &mut random).await
            }
            FaultKind::Latency => latency::hold_up((&self.fleet, &self.recorder), step, &mut random).await,
            FaultKind::Clock => {
                let victim = self.victim(&mut random).await;
                clock::jump(&self.fleet, victim, lasts, &mut random).await
            }
            FaultKind::NextDay => {
                let began_us = self.began_us;
                next_day::begin((&self.fleet, &self.recorder), began_us, lasts).await
            }
            FaultKind::Drain => {
                let victim = self.victim(&mut random).await;
                members::drain(&self.fleet, victim, lasts).await
            }
            FaultKind::Replace => members::replace(&self.fleet).await,
            FaultKind::Turnover => members::turnover(&self.fleet, &mut random).await,
            FaultKind::Snapshot => members::snapshot(&self.fleet, &mut random).await,
        }
    }

    /// Selects a node for a fault: with equal probability a random node or the leader of a random group.
    async fn victim(&self, random: &mut Xoshiro256PlusPlus) -> usize {
        let group = random.gen_range(0..=self.fleet.config().groups);
        let any = random.gen_range(1..=self.fleet.size());
        if random.gen_bool(0.5) {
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
        let Ok(listed) = client.list_groups(request).await else {
            continue;
        };
        let replicas = listed.into_inner().replicas;
        let leader = replicas
            .into_iter()
            .find(|replica| replica.group == group)?
            .leader;
        return fleet.number_of(&leader).await;
    }
    None
}

/// A random subset of the numbers: at least one of them, and not all if there are several.
fn part_of(numbers: &[usize], random: &mut Xoshiro256PlusPlus) -> Vec<usize> {
    let count = random.gen_range(1..numbers.len().max(2));
    numbers.choose_multiple(random, count).copied().collect()
}
