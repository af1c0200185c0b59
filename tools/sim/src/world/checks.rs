//! Passes the events and the replicas of each group to its property checkers.

use covey_plan::invariants::violations;
use covey_state::rows::history::HistoryEntry;
use covey_state::topology::split::{Cut, Shard, ShardState};
use covey_state::{GroupId, Key, NodeId};

use super::{Failure, Simulation};
use crate::event::Event;
use crate::ledger::{fact, load_state};
use crate::node::{GROUP, Node, position};
use crate::properties::{ObservedNode, Properties, StepView, Violation};
use crate::splits::{Inspection, SPLIT_VIEW, SplitEvent};

/// How often the children of splits are checked, in microseconds. The first group is checked after every step.
const CHILD_PERIOD: u64 = 10_000;

/// The checkers of one group.
#[derive(Default)]
pub(super) struct GroupChecks {
    properties: Properties,
    /// The events since the last check.
    events: Vec<Event>,
    /// Every request to change the voters. A child inherits its parent's voters, and any change in progress.
    requests: Vec<Event>,
}

impl Simulation {
    /// Checks the step that has just ended.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        let checked = self.check_properties();
        checked.map_err(|violation| Failure::Violated {
            at: self.now,
            violation,
        })
    }

    fn check_properties(&mut self) -> Result<(), Violation> {
        let mut cuts = Vec::new();
        for event in self.trace.take_split_events() {
            self.split_safety.check(self.now, &event)?;
            if let SplitEvent::Cut(node, cut) = event {
                self.trigger_crash(node);
                // This sees the parent before its purge has ended. A replica may be unreadable at any time.
                drop(self.inspect(node, cut.parent));
                cuts.push(cut);
            }
        }
        for cut in cuts {
            self.add_child(cut);
        }
        for (group, event) in self.trace.take_events() {
            self.initialized |= matches!(event, Event::Applied(_));
            if let Some(checks) = self.groups.get_mut(&group) {
                if matches!(event, Event::VotersRequested { .. }) {
                    checks.requests.push(event.clone());
                }
                checks.events.push(event);
            }
        }
        let are_children_due = self.now.micros().is_multiple_of(CHILD_PERIOD);
        let groups = self.groups.keys().copied();
        let due: Vec<GroupId> = groups
            .filter(|group| *group == GROUP || are_children_due)
            .collect();
        due.into_iter().try_for_each(|group| {
            self.check_group(group).map_err(|violation| Violation {
                property: violation.property,
                details: format!("in {group}, {}", violation.details),
            })
        })
    }

    fn add_child(&mut self, cut: Cut) {
        let parent = self.groups.get(&cut.parent);
        let requests = parent.map(|parent| parent.requests.clone()).unwrap_or_default();
        self.groups.entry(cut.child).or_insert_with(|| GroupChecks {
            properties: Properties::default(),
            events: requests.clone(),
            requests,
        });
    }

    fn check_group(&mut self, group: GroupId) -> Result<(), Violation> {
        let observed: Vec<ObservedNode> = self
            .nodes
            .iter()
            .filter_map(|node| observe(node, group))
            .collect();
        for replica in &observed {
            self.split_safety.check_hosted(replica.node, group)?;
            if let Some(fault) = &replica.status.fault {
                return Err(Violation {
                    property: "no replica stops",
                    details: format!("{}: {fault}", replica.node),
                });
            }
        }
        let Some(checks) = self.groups.get_mut(&group) else {
            return Ok(());
        };
        let events = std::mem::take(&mut checks.events);
        checks.properties.check(&StepView {
            now: self.now,
            events: &events,
            nodes: &observed,
            skew: self.schedule.skew,
            replication: self.schedule.replication as usize,
        })
    }

    /// Inspects a random replica, if it exists and can be read.
    pub(super) fn inspect_random_replica(&mut self) {
        let group = self.random_group();
        if let Some(node) = self.rng.pick(&self.nodes).map(|node| node.id) {
            drop(self.inspect(node, group));
        }
    }

    /// A random group, which may not be published yet.
    pub(super) fn random_group(&mut self) -> GroupId {
        let groups: Vec<GroupId> = self.groups.keys().copied().collect();
        self.rng.pick(&groups).copied().unwrap_or(GROUP)
    }

    /// Reports the state of a replica to the split invariants, if it has one.
    pub(super) fn inspect(&self, id: NodeId, group: GroupId) -> anyhow::Result<()> {
        let mut nodes = self.nodes.iter();
        let node = nodes.find(|node| node.id == id && node.status(group).is_some());
        let Some(view) = node.and_then(|node| node.view(group)) else {
            return Ok(());
        };
        let index = position(&view)?;
        if index == 0 {
            return Ok(());
        }
        let state = load_state(&view)?;
        let mut amounts = Vec::new();
        for (key, record) in state.entries() {
            if let Key::History(entity, SPLIT_VIEW, _) = key {
                for row in HistoryEntry::of(record)?.rows()? {
                    amounts.push(fact(entity, &row)?.amount);
                }
            }
        }
        amounts.sort_unstable();
        self.trace.split_event(SplitEvent::Inspected(Inspection {
            node: id,
            group,
            index,
            shard: ShardState::read(&view)?.map_or(Shard::ALL, |state| state.shard),
            amounts,
            broken: violations(&state).iter().map(ToString::to_string).collect(),
        }));
        Ok(())
    }
}

fn observe(node: &Node, group: GroupId) -> Option<ObservedNode> {
    Some(ObservedNode {
        node: node.id,
        incarnation: node.incarnation(),
        status: node.status(group)?,
        log: node.log(group)?,
    })
}
