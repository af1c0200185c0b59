//! The state of a group that a query may see.

use covey_cluster::Consistency;
use covey_state::GroupId;
use covey_state::catalog::InstalledView;
use covey_state::topology::split::SlotTable;

use crate::group_client::last_cut;

/// The bounds of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The consistency that the replica must provide.
    pub consistency: Consistency,
    /// The last log index whose rows are visible; `None` for all rows.
    pub through: Option<u64>,
    /// A replica that has not applied this index has only part of a bulk load, or still has a child's rows. It applies at every
    /// consistency level.
    pub min_index: u64,
    /// For a query of the whole group, the log index up to which the caller has accounted for its cuts. A later cut fails the query.
    pub cuts_through: Option<u64>,
}

impl Bounds {
    /// All rows that a replica has, with this consistency.
    pub const fn fresh(consistency: Consistency) -> Self {
        Self {
            consistency,
            through: None,
            min_index: 0,
            cuts_through: None,
        }
    }

    /// The state of the group after it had applied `index`.
    pub const fn through(index: u64) -> Self {
        Self {
            through: Some(index),
            ..Self::fresh(Consistency::AtLeast(index))
        }
    }

    /// These bounds, also requiring all of the group's rows from the view's last bulk load.
    pub fn with_load_of(self, view: &InstalledView, group: GroupId) -> Self {
        let loaded = view.loads.whole_from.get(&group).copied().unwrap_or(0);
        Self {
            min_index: self.min_index.max(loaded),
            ..self
        }
    }

    /// These bounds, for a query of exactly the slots that the table lists for the group.
    pub fn whole(self, slots: &SlotTable, group: GroupId) -> Self {
        self.after_cuts(last_cut(slots, group))
    }

    /// These bounds, for a query of exactly the slots that the group owned at a log index.
    pub fn after_cuts(self, index: u64) -> Self {
        Self {
            min_index: self.min_index.max(index),
            cuts_through: Some(index),
            ..self
        }
    }

    /// The bounds to retry with after a reply as of `index`; `None` if the reply is recent enough.
    pub fn for_retry(self, index: u64) -> Option<Self> {
        (index < self.min_index).then_some(Self {
            consistency: Consistency::AtLeast(self.min_index),
            ..self
        })
    }
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;

    use super::*;

    #[test]
    fn read_waits_for_replica_with_partial_load() {
        let mut view = sample::weather();
        let group = GroupId::new(1);
        view.loads.whole_from.insert(group, 40);
        let local = Bounds::fresh(Consistency::Local);
        let retry = |group, index| {
            local
                .with_load_of(&view, group)
                .for_retry(index)
                .map(|it| it.consistency)
        };
        assert_eq!(retry(group, 39), Some(Consistency::AtLeast(40)));
        assert_eq!((retry(group, 40), retry(GroupId::new(2), 39)), (None, None));
    }
}
