//! Places the predictions of a deployment in groups, by their ids.
//!
//! Stored predictions never move. After a split, new ids go to the group that owns their slot, and the others stay where they are.
//!
//! Invariant: a prediction, its labels and its outcome are in the same group.

use std::collections::BTreeSet;

use crate::id::GroupId;
use crate::slot::{SLOTS, Span, slot_of};
use crate::topology::split::SlotTable;

/// The number of slots of one prediction log, and so its maximum number of groups. More would leave few rows per record, and make
/// every flush and read involve all groups of a large cluster.
pub const LOG_SLOTS: u16 = 64;

/// The slot of a prediction: one of [`LOG_SLOTS`] consecutive slots that start at the slot of the deployment's name.
pub fn slot_of_prediction(deployment: &str, id: &str) -> u16 {
    (slot_of(deployment.as_bytes()) + slot_of(id.as_bytes()) % LOG_SLOTS) % SLOTS
}

/// The groups of one deployment's prediction log.
#[derive(Debug, Clone)]
pub struct LogLayout {
    home: GroupId,
    /// For each of the log's slots, its owner and then its former owners, newest first.
    owners: Vec<Vec<GroupId>>,
}

impl LogLayout {
    /// The layout over the groups of the deployment's home namespace.
    pub fn new(deployment: &str, span: Span, table: &SlotTable) -> Self {
        let first = slot_of(deployment.as_bytes());
        let owners_of = |offset: u16| {
            let slot = (first + offset) % SLOTS;
            let child = |group: &GroupId| {
                let mut cuts = table.cuts_of(*group).iter();
                cuts.find(|cut| cut.shard.contains(slot)).map(|cut| cut.child)
            };
            let mut owners: Vec<GroupId> =
                std::iter::successors(Some(span.root_of_slot(slot)), child).collect();
            owners.reverse();
            owners
        };
        Self {
            home: span.root_of_slot(first),
            owners: (0..LOG_SLOTS).map(owners_of).collect(),
        }
    }

    /// The group of the deployment's name. It also holds every id that was stored before the log was spread.
    pub const fn home(&self) -> GroupId {
        self.home
    }

    /// The group that owns an id's slot, followed by its former owners. The id belongs to the first, unless another one or the home
    /// group holds it already.
    pub fn owners(&self, id: &str) -> &[GroupId] {
        &self.owners[usize::from(slot_of(id.as_bytes()) % LOG_SLOTS)]
    }

    /// All groups that can hold a part of the log, including the home group.
    pub fn all(&self) -> BTreeSet<GroupId> {
        self.owners.iter().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::topology::split::{Cut, Shard};

    #[test]
    fn ids_are_spread_evenly_over_a_bounded_number_of_groups() {
        for (groups, used) in [(1, 1), (8, 8), (64, 64), (1_024, 64)] {
            let layout = LogLayout::new("fraud", Span::initial(groups), &SlotTable::default());
            let mut counts: BTreeMap<GroupId, usize> = BTreeMap::new();
            for number in 0..used * 500 {
                *counts.entry(layout.owners(&format!("p{number}"))[0]).or_default() += 1;
            }
            assert_eq!(counts.keys().copied().collect::<BTreeSet<_>>(), layout.all());
            assert_eq!(counts.len(), used);
            assert!(counts.contains_key(&layout.home()));
            assert!(
                counts.values().all(|count| (250..=750).contains(count)),
                "{counts:?}"
            );
        }
    }

    #[test]
    fn log_stays_in_the_groups_of_its_home() {
        let span = Span { first: 5, groups: 2 };
        let layout = LogLayout::new("risk.fraud", span, &SlotTable::default());
        assert_eq!(layout.all(), span.roots().collect::<BTreeSet<_>>());
    }

    #[test]
    fn split_gives_a_slot_to_the_child_and_remembers_the_parent() {
        let parent = GroupId::new(1);
        let child = GroupId::new(2);
        let (_, shard) = Shard::ALL.halves().unwrap();
        let cut = Cut {
            parent,
            child,
            shard,
            index: 9,
        };
        let mut table = SlotTable::default();
        table.cuts.insert(parent, vec![cut]);
        let layout = LogLayout::new("fraud", Span::initial(1), &table);
        for id in (0..100).map(|number| format!("p{number}")) {
            let expected = if shard.contains(slot_of_prediction("fraud", &id)) {
                vec![child, parent]
            } else {
                vec![parent]
            };
            assert_eq!(layout.owners(&id), expected);
        }
        assert_eq!((layout.home(), layout.all().len()), (parent, 2));
    }
}
