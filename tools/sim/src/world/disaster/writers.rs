//! Clients that create a uniquely named record in a random group through a random node, and remember what was acknowledged.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use covey_state::{Command, GroupId, NodeId};
use tokio::time::Instant;

use crate::machine::decode_success;
use crate::node::Node;
use crate::rng::SimRng;
use crate::sim_time::SimTime;
use crate::splits::SplitControl;

/// The probability of a new write in a step.
const START_PROBABILITY: f64 = 0.08;
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// An acknowledged write.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) name: String,
    pub(super) group: GroupId,
    /// The node that acknowledged it.
    pub(super) node: NodeId,
    pub(super) index: u64,
    pub(super) at: SimTime,
}

pub(super) struct Writers {
    rng: SimRng,
    control: SplitControl,
    /// The groups to write to.
    groups: Vec<GroupId>,
    started: u64,
    replies: (Sender<Write>, Receiver<Write>),
    acknowledged: Vec<Write>,
    /// The groups that have yet to acknowledge a write.
    awaited: BTreeSet<GroupId>,
}

impl Writers {
    pub(super) fn new<'a>(
        seed: u64,
        control: SplitControl,
        groups: impl Iterator<Item = &'a GroupId>,
    ) -> Self {
        Self {
            rng: SimRng::new(seed, "writers"),
            control,
            groups: groups.copied().collect(),
            started: 0,
            replies: mpsc::channel(),
            acknowledged: Vec::new(),
            awaited: BTreeSet::new(),
        }
    }

    /// Collects responses, and may start a write.
    pub(super) fn step(&mut self, now: SimTime, nodes: &[Node]) {
        for write in self.replies.1.try_iter() {
            self.awaited.remove(&write.group);
            self.acknowledged.push(Write { at: now, ..write });
        }
        if !self.rng.gen_bool(START_PROBABILITY) {
            return;
        }
        let target = self.rng.pick(nodes).zip(self.rng.pick(&self.groups).copied());
        let Some((node, group, (host, runtime))) =
            target.and_then(|(it, group)| Some((it.id, group, it.host()?)))
        else {
            return;
        };
        self.started += 1;
        let name = format!("write{}", self.started);
        let request = self.control.request(Command::CreateModel {
            name: name.clone(),
            description: String::new(),
        });
        let host = host.clone();
        let replies = self.replies.0.clone();
        runtime.spawn(async move {
            let proposed = host.propose(group, request.encode().into(), Instant::now() + WRITE_TIMEOUT);
            if let Ok(committed) = proposed.await
                && decode_success(&committed.response).is_some()
            {
                let index = committed.position.index;
                let at = now;
                // An error means that the run has ended.
                let _ = replies.send(Write {
                    name,
                    group,
                    node,
                    index,
                    at,
                });
            }
        });
    }

    /// Makes [`Self::is_served`] false until each of these groups has acknowledged another write.
    pub(super) fn await_writes<'a>(&mut self, groups: impl Iterator<Item = &'a GroupId>) {
        self.awaited = groups.copied().collect();
    }

    pub(super) fn is_served(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Starts no more writes.
    pub(super) fn stop(&mut self) {
        self.groups.clear();
    }

    pub(super) fn acknowledged(self) -> Vec<Write> {
        self.acknowledged
    }
}
