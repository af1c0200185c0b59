//! The invariants of shard splits (`docs/internals/design/placement.md`), which span groups.
//!
//! The reference model is the set of cuts, and the log entry that first stored each row. From them it computes the shard and the rows
//! of any group at any index, and every read and inspected replica must match exactly.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::topology::split::{Cut, Shard};
use covey_state::{GroupId, NodeId};

use super::Violation;
use crate::ledger::Fact;
use crate::node::GROUP;
use crate::sim_time::SimTime;
use crate::splits::{EntityRead, Guarantee, Inspection, SplitEvent, slot_of};

const ONE_OWNER: &str = "a slot has one owner";
const NEVER_AHEAD: &str = "the slot table is never ahead";
const ONE_HISTORY: &str = "a child continues its parent's history";
const EXACTLY_ONCE: &str = "rows are stored once across splits";
const NOT_STALE: &str = "no stale result across splits";
const EQUAL_REPLICAS: &str = "copying and purging are invisible";
const ONE_START: &str = "a node starts a child once";

/// Compares the events of all groups with the reference model.
#[derive(Default)]
pub(crate) struct SplitSafety {
    /// The applied cuts, by child.
    cuts: BTreeMap<GroupId, Cut>,
    /// The stored rows, by their unique amounts.
    rows: BTreeMap<i64, StoredRow>,
    /// The children whose cuts each node has applied.
    applied: BTreeSet<(NodeId, GroupId)>,
    /// Those that the node has erased since, and that no leader has opened again.
    erased: BTreeSet<(NodeId, GroupId)>,
    /// The number of unfinished requests to open each replica.
    admissions: BTreeMap<(NodeId, GroupId), u64>,
}

struct StoredRow {
    key: String,
    slot: u16,
    group: GroupId,
    index: u64,
    /// When it was first acknowledged or read linearizably.
    known_at: Option<SimTime>,
}

impl SplitSafety {
    /// Checks an event that occurred at `now`.
    pub(crate) fn check(&mut self, now: SimTime, event: &SplitEvent) -> Result<(), Violation> {
        match event {
            SplitEvent::Cut(node, cut) => {
                self.applied.insert((*node, cut.child));
                return self.record_cut(*cut);
            }
            SplitEvent::Published(cut) if self.cuts.get(&cut.child) != Some(cut) => {
                return violated(NEVER_AHEAD, format!("{cut:?} is published, but was not applied"));
            }
            SplitEvent::Published(_) => {}
            SplitEvent::Stored(group, index, facts) => return self.record_rows(*group, *index, facts),
            SplitEvent::Acknowledged(facts, accepted) => return self.acknowledge(now, facts, *accepted),
            SplitEvent::Rejected(reason) => {
                return violated(ONE_HISTORY, format!("a valid push was rejected: {reason}"));
            }
            SplitEvent::Read(read) => return self.check_read(now, read),
            SplitEvent::Inspected(replica) => return self.check_replica(replica),
            SplitEvent::Diverged(group, difference) => {
                return violated(EQUAL_REPLICAS, format!("in {group}, {difference}"));
            }
            SplitEvent::Admitting(node, group) => {
                *self.admissions.entry((*node, *group)).or_default() += 1;
                self.erased.remove(&(*node, *group));
            }
            SplitEvent::Admitted(node, group) => {
                let admissions = self.admissions.entry((*node, *group)).or_default();
                *admissions = admissions.saturating_sub(1);
            }
            SplitEvent::Erased(node, group) => {
                let replica = (*node, *group);
                let is_awaited = self.admissions.get(&replica).is_some_and(|count| *count > 0);
                if self.applied.contains(&replica) && !is_awaited {
                    self.erased.insert(replica);
                }
            }
        }
        Ok(())
    }

    /// Checks that a node may have a replica of a group.
    pub(crate) fn check_hosted(&self, node: NodeId, group: GroupId) -> Result<(), Violation> {
        if self.erased.contains(&(node, group)) {
            violated(
                ONE_START,
                format!("{node} erased {group}, and restarted it without an admission"),
            )
        } else {
            Ok(())
        }
    }

    /// A group's shard after the entry at `index`; `None` if the group did not exist then.
    fn shard(&self, group: GroupId, index: u64) -> Option<Shard> {
        let first = match self.cuts.get(&group) {
            Some(origin) if origin.index <= index => origin.shard,
            None if group == GROUP => Shard::ALL,
            _ => return None,
        };
        let cuts = self.cuts.values();
        let mut own = cuts.filter(|cut| cut.parent == group && cut.index <= index);
        own.try_fold(first, |shard, _| Some(shard.halves()?.0))
    }

    /// The rows of a group after the entry at `index`, in ascending order of their amounts.
    fn rows_at(&self, group: GroupId, index: u64) -> impl Iterator<Item = (i64, &StoredRow)> {
        let shard = self.shard(group, index);
        let parent = |child: &GroupId| self.cuts.get(child).map(|cut| cut.parent);
        let ancestors: Vec<GroupId> = std::iter::successors(parent(&group), parent).collect();
        let rows = self.rows.iter().map(|(amount, row)| (*amount, row));
        rows.filter(move |(_, row)| {
            let is_applied = (row.group == group && row.index <= index) || ancestors.contains(&row.group);
            is_applied && shard.is_some_and(|shard| shard.contains(row.slot))
        })
    }

    fn record_cut(&mut self, cut: Cut) -> Result<(), Violation> {
        let known = self.cuts.get(&cut.child).copied();
        if known == Some(cut) {
            return Ok(());
        }
        let shard = self.shard(cut.parent, u64::MAX);
        let given = shard.and_then(Shard::halves).map(|(_, given)| given);
        if known.is_some() || given != Some(cut.shard) {
            return violated(
                ONE_OWNER,
                format!("{cut:?} divides {shard:?}, and the child has {known:?}"),
            );
        }
        self.cuts.insert(cut.child, cut);
        Ok(())
    }

    fn record_rows(&mut self, group: GroupId, index: u64, facts: &[Fact]) -> Result<(), Violation> {
        let shard = self.shard(group, index);
        for fact in facts {
            if self.rows.contains_key(&fact.amount) {
                continue;
            }
            let slot = slot_of(&fact.key);
            if !shard.is_some_and(|shard| shard.contains(slot)) {
                return violated(
                    ONE_OWNER,
                    format!("{group} owns {shard:?} and stores {fact:?} at {index}"),
                );
            }
            let row = StoredRow {
                key: fact.key.clone(),
                slot,
                group,
                index,
                known_at: None,
            };
            self.rows.insert(fact.amount, row);
        }
        Ok(())
    }

    fn acknowledge(&mut self, now: SimTime, facts: &[Fact], accepted: u64) -> Result<(), Violation> {
        if accepted != facts.len() as u64 {
            return violated(
                EXACTLY_ONCE,
                format!("{accepted} rows were counted for {facts:?}"),
            );
        }
        for fact in facts {
            let Some(row) = self.rows.get_mut(&fact.amount) else {
                return violated(EXACTLY_ONCE, format!("{fact:?} was acknowledged, but not stored"));
            };
            row.known_at.get_or_insert(now);
        }
        Ok(())
    }

    fn check_read(&mut self, now: SimTime, read: &EntityRead) -> Result<(), Violation> {
        let shard = self.shard(read.group, read.index);
        if !shard.is_some_and(|shard| shard.contains(slot_of(&read.key))) {
            return violated(
                NOT_STALE,
                format!("{read:?} was served by the owner of {shard:?}"),
            );
        }
        let rows = self.rows_at(read.group, read.index);
        let seen: Vec<i64> = rows
            .filter(|(_, row)| row.key == read.key)
            .map(|(amount, _)| amount)
            .collect();
        let totals = (
            i64::try_from(seen.len()).unwrap_or(i64::MAX),
            seen.iter().sum::<i64>(),
        );
        let required: Vec<i64> = match &read.guarantee {
            Guarantee::Pinned(.., earlier) if *earlier == read.totals => return Ok(()),
            Guarantee::Pinned(..) => return violated(ONE_HISTORY, format!("{read:?} is not reproducible")),
            Guarantee::Linearizable(invoked) => {
                let rows = self.rows.iter().filter(|(_, row)| row.key == read.key);
                let known = rows.filter(|(_, row)| row.known_at.is_some_and(|at| at < *invoked));
                known.map(|(amount, _)| *amount).collect()
            }
            Guarantee::OwnWrites(amounts, _) => amounts.clone(),
            Guarantee::Local => Vec::new(),
        };
        if read.totals != totals {
            return violated(
                EXACTLY_ONCE,
                format!("{read:?} should have the totals {totals:?}"),
            );
        }
        if let Some(missing) = required.iter().find(|amount| !seen.contains(amount)) {
            return violated(NOT_STALE, format!("{read:?} lacks row {missing}"));
        }
        if matches!(read.guarantee, Guarantee::Linearizable(_)) {
            for (_, row) in self.rows.iter_mut().filter(|(amount, _)| seen.contains(amount)) {
                row.known_at.get_or_insert(now);
            }
        }
        Ok(())
    }

    fn check_replica(&self, replica: &Inspection) -> Result<(), Violation> {
        let group = replica.group;
        let index = replica.index;
        let state = format!("{group} on {} at entry {index}", replica.node);
        let Some(shard) = self.shard(group, index) else {
            return violated(ONE_HISTORY, format!("{state} precedes its cut"));
        };
        if shard != replica.shard {
            return violated(
                ONE_OWNER,
                format!("{state} owns {} instead of {shard}", replica.shard),
            );
        }
        let expected: Vec<i64> = self.rows_at(group, index).map(|(amount, _)| amount).collect();
        let found = &replica.amounts;
        if let Some(row) = expected.iter().find(|row| found.binary_search(row).is_err()) {
            return violated(ONE_HISTORY, format!("{state} lacks row {row}"));
        }
        if let Some(row) = found.iter().find(|row| expected.binary_search(row).is_err()) {
            return violated(EQUAL_REPLICAS, format!("{state} shows the foreign row {row}"));
        }
        if let Some(pair) = found.windows(2).find(|pair| pair[0] == pair[1]) {
            return violated(EXACTLY_ONCE, format!("{state} has row {} twice", pair[0]));
        }
        match replica.broken.first() {
            Some(broken) => violated(ONE_HISTORY, format!("{state} violates {broken}")),
            None => Ok(()),
        }
    }
}

fn violated(property: &'static str, details: String) -> Result<(), Violation> {
    Err(Violation { property, details })
}
