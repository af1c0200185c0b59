//! The last phase of a run: a group's majority is permanently lost, the lost groups are recovered, and the lost nodes return.
//!
//! The Raft checkers assume that nothing committed is lost, so this phase checks the acknowledged writes instead.

mod readers;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::membership::Recovery;
use covey_cluster::survey::GroupSurvey;
use covey_cluster::{Peer, RecoverySource};
use covey_state::{GroupId, Key, NodeId, StateReader as _};
use tokio::time::{Instant, sleep, timeout};

use self::readers::FencedReaders;
use self::writers::{Write, Writers};
use super::{Failure, MEMBERSHIP_PERIOD, RECOVERY_TIMEOUT_MS, STEP_MS, Simulation, digest};
use crate::node::Node;
use crate::schedule::Disaster;
use crate::sim_time::SimTime;

/// How long each of the steady phases lasts.
const PHASE_MS: u64 = 1_500;
/// The membership lease, and how often it is renewed.
const LEASE: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the operator waits before repeating the recovery.
const RETRY_MS: u64 = 600;
/// The index at which recovered logs continue.
const RECOVERED_INDEX: u64 = 1 << 50;

/// What the dry run guarantees for a lost group: its writes up to a log index, and those acknowledged before a time.
type Announced = BTreeMap<GroupId, (u64, SimTime)>;

impl Simulation {
    pub(super) fn run_disaster(&mut self, disaster: Disaster) -> Result<(), Failure> {
        let mut writers = Writers::new(self.schedule.seed, self.control.clone(), self.groups.keys());
        let lost = self.choose_majority();
        self.trace
            .line(format_args!("disaster: {lost:?} are permanently lost"));
        self.write_for(PHASE_MS / 3, &mut writers)?;
        let others = self.schedule.ids().filter(|node| !lost.contains(node));
        let links = others.flat_map(|one| lost.iter().flat_map(move |other| [(one, *other), (*other, one)]));
        self.network.set_blocked_links(links.collect());
        self.write_for(disaster.partition_ms, &mut writers)?;
        for node in &lost {
            self.node(*node).crash().map_err(|cause| self.stuck(cause))?;
        }
        self.network.set_blocked_links(BTreeSet::new());
        let lost_at = self.now;
        self.write_for(PHASE_MS, &mut writers)?;
        let announced = self.dry_run();
        if announced.is_empty()
            && self
                .membership
                .placements()
                .values()
                .all(|it| it.voters.is_disjoint(&lost))
        {
            return Ok(());
        }
        writers.await_writes(self.groups.keys().filter(|group| !announced.contains_key(group)));
        self.write_until("other groups stay available", &mut writers, |_, it| {
            it.is_served()
        })?;
        let announced = self.recover(&lost, disaster.crash_after_ms, &mut writers)?;
        let fenced_at = self.now;
        let readers = FencedReaders::new();
        for node in &lost {
            self.start(*node)?;
            self.start_lease(*node);
            readers.start(self.node(*node));
        }
        writers.await_writes(self.groups.keys());
        self.write_for(PHASE_MS, &mut writers)?;
        self.write_until("recovered groups accept writes", &mut writers, |_, it| {
            it.is_served()
        })?;
        writers.stop();
        self.write_until("the cluster heals", &mut writers, |world, _| {
            world.has_converged()
        })?;
        let writes = writers.acknowledged();
        if let Some(write) = writes
            .iter()
            .find(|it| lost.contains(&it.node) && it.at > fenced_at)
        {
            return Err(self.violation("no fenced node accepts a write", format!("{write:?}")));
        }
        if let Some(read) = readers.first_served() {
            return Err(self.violation("no fenced node serves a read", read));
        }
        self.check_kept(&writes, &announced, lost_at)
    }

    /// The smallest majority of a random group's voters.
    fn choose_majority(&mut self) -> BTreeSet<NodeId> {
        let group = self.random_group();
        let mut voters = Vec::from_iter(
            self.membership
                .placements()
                .remove(&group)
                .unwrap_or_default()
                .voters,
        );
        let majority = voters.len() / 2 + 1;
        while voters.len() > majority {
            voters.remove(self.rng.gen_range(0, voters.len() as u64 - 1) as usize);
        }
        voters.into_iter().collect()
    }

    /// The lost groups, according to the running nodes.
    fn survey(&self) -> BTreeMap<GroupId, GroupSurvey> {
        let mut surveys: BTreeMap<_, _> = self
            .groups
            .keys()
            .map(|it| (*it, GroupSurvey::default()))
            .collect();
        for node in &self.nodes {
            let Some((members, (_, runtime))) = self.membership.of(node).zip(node.host()) else {
                continue;
            };
            let _clock = runtime.enter();
            for (group, replica) in members.survey() {
                surveys.entry(group).or_default().0.insert(node.id, replica);
            }
        }
        surveys.retain(|_, survey| survey.is_lost());
        surveys
    }

    fn dry_run(&self) -> Announced {
        let guarantee = |survey: &GroupSurvey| {
            let staleness = survey.0.values().filter_map(|it| it.staleness).min();
            // The node's clock may be slow.
            let staleness_ms =
                staleness.map(|it| (it.as_secs_f64() * 1e3 / (1.0 - self.schedule.skew)) as u64);
            let age_ms = self.now.ms_since(SimTime::START);
            let as_of_ms = staleness_ms.map_or(0, |it| age_ms.saturating_sub(it + 2 * STEP_MS));
            let applied = survey.0.values().map(|it| it.applied).max();
            (applied.unwrap_or(0), SimTime::from_ms(as_of_ms))
        };
        self.survey()
            .iter()
            .map(|(group, it)| (*group, guarantee(it)))
            .collect()
    }

    /// Fences the lost nodes, and recovers groups until none is lost. Two operators give their orders at once.
    fn recover(
        &mut self,
        lost: &BTreeSet<NodeId>,
        mut crash_after_ms: Option<u64>,
        writers: &mut Writers,
    ) -> Result<Announced, Failure> {
        self.membership.removed.clone_from(lost);
        for node in self.nodes.iter_mut().filter(|node| !lost.contains(&node.id)) {
            node.fenced.clone_from(lost);
            node.host().iter().for_each(|(host, _)| host.fence(lost));
        }
        let announced = self.dry_run();
        let end = self.now.plus_ms(RECOVERY_TIMEOUT_MS);
        loop {
            let surveys = self.survey();
            if surveys.is_empty() {
                return Ok(announced);
            }
            if self.now > end {
                return Err(self.violation("lost groups are recovered", format!("{surveys:?}")));
            }
            let mut recovering = None;
            for (group, survey) in &surveys {
                let nodes: Vec<NodeId> = survey.0.keys().copied().collect();
                let rival = match self.rng.pick(&nodes).copied() {
                    Some(node) if self.rng.gen_bool(0.3) => Some(node),
                    _ => None,
                };
                recovering = survey.best().map(|(node, _)| node);
                for node in recovering.into_iter().chain(rival) {
                    self.order_recovery(node, *group, lost);
                }
            }
            if let Some((node, delay_ms)) = recovering.zip(crash_after_ms.take()) {
                self.write_for(delay_ms, writers)?;
                self.node(node).crash().map_err(|cause| self.stuck(cause))?;
                self.start(node)?;
            }
            self.write_for(RETRY_MS, writers)?;
        }
    }

    fn order_recovery(&self, id: NodeId, group: GroupId, lost: &BTreeSet<NodeId>) {
        let recovery = Recovery {
            group,
            lost: lost.clone(),
            survivors: self.schedule.ids().filter(|node| !lost.contains(node)).collect(),
            index: RECOVERED_INDEX,
            source: RecoverySource::Replica {
                slots: self.control.table(),
                orphans: BTreeSet::new(),
            },
        };
        let node = self.nodes.iter().find(|node| node.id == id);
        if let Some((members, (_, runtime))) = node.and_then(|it| self.membership.of(it).zip(it.host())) {
            let trace = self.trace.clone();
            runtime.spawn(async move {
                let outcome = members.recover(recovery).await;
                trace.line(format_args!("{id} recovers {group}: {outcome:?}"));
            });
        }
    }

    fn start(&mut self, node: NodeId) -> Result<(), Failure> {
        let peers: Vec<Peer> = self.nodes.iter().map(Node::peer).collect();
        let now = self.now;
        self.node(node)
            .start(now, &peers)
            .map_err(|cause| self.stuck(cause))
    }

    /// Makes a node renew its membership lease as in production, by asking each peer whether it is fenced.
    fn start_lease(&self, id: NodeId) {
        let hosts = self
            .nodes
            .iter()
            .filter_map(|node| Some((node.id, node.host()?.0.clone())));
        let peers: Vec<_> = hosts.filter(|(node, _)| *node != id).collect();
        let Some((host, runtime)) = self.nodes.iter().find(|node| node.id == id).and_then(Node::host) else {
            return;
        };
        let host = host.clone();
        let network = self.network.clone();
        let _clock = runtime.enter();
        host.renew_lease(Instant::now());
        runtime.spawn(async move {
            loop {
                let asked_at = Instant::now();
                for (node, peer) in peers.clone() {
                    let call = network.run_remote(id, node, async move { peer.is_fenced(id) });
                    if timeout(POLL_INTERVAL, call).await == Ok(Some(true)) {
                        host.revoke_lease();
                    }
                }
                host.renew_lease(asked_at + LEASE);
                // sleep: this is simulated time, which passes quickly.
                sleep(POLL_INTERVAL).await;
            }
        });
    }

    /// Checks that all replicas of each group are equal, and have every write that the dry run did not give up.
    fn check_kept(&self, writes: &[Write], announced: &Announced, lost_at: SimTime) -> Result<(), Failure> {
        let may_be_lost = |write: &Write| {
            let lost = announced.get(&write.group);
            lost.is_some_and(|(index, as_of)| write.index > *index && write.at >= *as_of)
                && write.index < RECOVERED_INDEX
                && write.at <= lost_at.plus_ms(PHASE_MS)
        };
        for group in self.groups.keys().copied() {
            let views: Vec<_> = self.members(group).filter_map(|node| node.view(group)).collect();
            if views.iter().map(digest).collect::<BTreeSet<_>>().len() != 1 {
                return Err(self.violation("replicas are the same", format!("{group} after its recovery")));
            }
            let is_stored =
                |write: &Write| matches!(views[0].get(&Key::Model(write.name.clone())), Ok(Some(_)));
            let mut own = writes.iter().filter(|write| write.group == group);
            if let Some(write) = own.find(|write| !is_stored(write) && !may_be_lost(write)) {
                let details = format!("{write:?} is missing; announced {:?}", announced.get(&group));
                return Err(self.violation("only announced writes are lost", details));
            }
        }
        Ok(())
    }

    fn write_for(&mut self, duration_ms: u64, writers: &mut Writers) -> Result<(), Failure> {
        let end = self.now.plus_ms(duration_ms);
        self.write_until("time passes", writers, |world, _| world.now >= end)
    }

    /// Steps the nodes and the writers until `is_done`. If that takes too long, `property` is violated.
    fn write_until(
        &mut self,
        property: &'static str,
        writers: &mut Writers,
        is_done: impl Fn(&Self, &Writers) -> bool,
    ) -> Result<(), Failure> {
        let end = self.now.plus_ms(RECOVERY_TIMEOUT_MS);
        while !is_done(self, writers) {
            if self.now > end {
                let statuses = self
                    .nodes
                    .iter()
                    .filter_map(|node| Some((node.id, node.host()?.0.groups())));
                return Err(self.violation(property, format!("{:?}", statuses.collect::<Vec<_>>())));
            }
            self.now = self.now.plus_ms(STEP_MS);
            self.trace.set_now(self.now);
            self.control.set_clock(self.workload.clock(self.now));
            self.network.deliver(self.now);
            if self.now.micros().is_multiple_of(MEMBERSHIP_PERIOD) {
                self.reconcile_members();
                self.check_running()?;
            }
            self.advance_nodes()?;
            writers.step(self.now, &self.nodes);
            drop((self.trace.take_events(), self.trace.take_split_events()));
        }
        Ok(())
    }

    fn check_running(&self) -> Result<(), Failure> {
        let statuses = self
            .nodes
            .iter()
            .filter_map(Node::host)
            .flat_map(|(host, _)| host.groups());
        match statuses.into_iter().find(|status| status.fault.is_some()) {
            Some(status) => Err(self.violation("no replica stops", format!("{status:?}"))),
            None => Ok(()),
        }
    }
}
