//! Injects and ends scheduled faults.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_cluster::Peer;
use covey_state::{GroupId, NodeId};
use tokio::time::Instant;

use super::Simulation;
use crate::network::Weather;
use crate::node::Node;
use crate::schedule::Fault;

impl Simulation {
    /// Starts the faults that are due, and ends expired ones.
    pub(super) fn update_faults(&mut self) -> anyhow::Result<()> {
        let mut expired = Vec::new();
        let now = self.now;
        self.active_faults.retain(|(due, fault)| {
            let is_active = *due > now;
            if !is_active {
                expired.push(fault.clone());
            }
            is_active
        });
        let changed = !expired.is_empty();
        for fault in expired {
            self.end_fault(&fault)?;
        }
        let mut started = false;
        while let Some((at, fault)) = self.schedule.faults.get(self.next_fault)
            && *at <= now
        {
            let fault = fault.clone();
            self.next_fault += 1;
            self.trace.line(format_args!("fault: {fault}"));
            self.start_fault(fault)?;
            started = true;
        }
        let triggered: Vec<_> = self
            .triggered_crashes
            .extract_if(.., |(at, _)| *at <= now)
            .collect();
        for (_, crash) in triggered {
            self.trace.line(format_args!("fault: {crash}"));
            self.start_fault(crash)?;
        }
        if changed || started {
            self.network.set_blocked_links(self.blocked_links());
        }
        Ok(())
    }

    fn start_fault(&mut self, fault: Fault) -> anyhow::Result<()> {
        let duration_ms = match &fault {
            Fault::Crash(node, ms) => {
                self.node(*node).crash()?;
                *ms
            }
            Fault::Blackout(ms) => {
                for node in &mut self.nodes {
                    node.crash()?;
                }
                *ms
            }
            Fault::Orphan(node, ms) => {
                let others = self.nodes.iter_mut().filter(|other| other.id != *node);
                for other in others {
                    other.crash()?;
                }
                self.start_all()?;
                *ms
            }
            Fault::Split(_, ms) | Fault::OneWay(_, _, ms) => *ms,
            Fault::Storm(conditions, ms) => {
                self.network.set_conditions(*conditions);
                *ms
            }
            Fault::SlowDisk(node, sync_ms, ms) => {
                self.node(*node).sync_ms = (sync_ms / 2, *sync_ms);
                *ms
            }
            Fault::Leave(node, ms) => {
                self.membership.leaving.insert(*node);
                *ms
            }
            Fault::Reset
            | Fault::Snapshot(_)
            | Fault::Transfer(_)
            | Fault::Rebuild(_)
            | Fault::NextDay
            | Fault::Divide
            | Fault::CrashAfterCut(..) => {
                self.inject_instant(&fault);
                return Ok(());
            }
        };
        self.active_faults.push((self.now.plus_ms(duration_ms), fault));
        Ok(())
    }

    /// Injects a fault that has no duration.
    fn inject_instant(&mut self, fault: &Fault) {
        let group = self.random_group();
        match *fault {
            Fault::Reset => self.network.reset(),
            Fault::Snapshot(node) => {
                if let Some((host, runtime)) = self.node(node).host() {
                    let host = host.clone();
                    runtime.spawn(async move { drop(host.snapshot(group).await) });
                }
            }
            Fault::Transfer(node) => self.transfer(group, node),
            Fault::Rebuild(node) => self.corrupt_replica(node, group),
            Fault::NextDay => self.workload.next_day(),
            Fault::Divide => self.splits_wanted += 1,
            Fault::CrashAfterCut(node, delay_ms, ms) => {
                self.armed_crashes.insert(node, (delay_ms, ms));
            }
            _ => {}
        }
    }

    /// Schedules the crash of a node that has applied a cut, if one is armed.
    pub(super) fn trigger_crash(&mut self, node: NodeId) {
        if let Some((delay_ms, ms)) = self.armed_crashes.remove(&node) {
            let at = self.now.plus_ms(delay_ms);
            self.triggered_crashes.push((at, Fault::Crash(node, ms)));
        }
    }

    fn end_fault(&mut self, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Crash(..) | Fault::Blackout(_) => self.start_all()?,
            Fault::Storm(..) => self.network.set_conditions(Weather::HEALTHY),
            Fault::SlowDisk(node, ..) => self.node(*node).sync_ms = (1, 3),
            Fault::Leave(node, _) => drop(self.membership.leaving.remove(node)),
            Fault::Split(..)
            | Fault::Orphan(..)
            | Fault::OneWay(..)
            | Fault::Reset
            | Fault::Snapshot(_)
            | Fault::Transfer(_)
            | Fault::Rebuild(_)
            | Fault::NextDay
            | Fault::Divide
            | Fault::CrashAfterCut(..) => {}
        }
        Ok(())
    }

    /// Starts every node that is not held down by an active fault.
    pub(super) fn start_all(&mut self) -> anyhow::Result<()> {
        let peers: Vec<Peer> = self.nodes.iter().map(Node::peer).collect();
        let active = &self.active_faults;
        let is_down = |id: NodeId| {
            active.iter().any(|(_, fault)| match fault {
                Fault::Crash(node, _) => *node == id,
                Fault::Blackout(_) => true,
                _ => false,
            })
        };
        for node in &mut self.nodes {
            if !node.is_up() && !is_down(node.id) {
                node.start(self.now, &peers)?;
            }
        }
        Ok(())
    }

    fn transfer(&self, group: GroupId, to: NodeId) {
        let first_up = self.nodes.iter().find_map(Node::host);
        let Some((host, runtime)) = first_up else { return };
        let host = host.clone();
        runtime.spawn(async move {
            let deadline = Instant::now() + Duration::from_secs(2);
            drop(host.transfer_leader(group, to, deadline).await);
        });
    }

    fn blocked_links(&self) -> BTreeSet<(NodeId, NodeId)> {
        let mut links = BTreeSet::new();
        for (_, fault) in &self.active_faults {
            match fault {
                Fault::Split(side, _) => {
                    for one in self.schedule.ids().filter(|id| side.contains(id)) {
                        for other in self.schedule.ids().filter(|id| !side.contains(id)) {
                            links.insert((one, other));
                            links.insert((other, one));
                        }
                    }
                }
                Fault::Orphan(node, _) => {
                    let others = self.schedule.ids().filter(|other| other != node);
                    links.extend(others.flat_map(|other| [(*node, other), (other, *node)]));
                }
                Fault::OneWay(from, to, _) => drop(links.insert((*from, *to))),
                _ => {}
            }
        }
        links
    }

    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        let index = self.nodes.iter().position(|node| node.id == id);
        &mut self.nodes[index.expect("a schedule only refers to its own nodes")]
    }
}
