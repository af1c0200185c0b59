//! The state of a group that a query may see.

use covey_cluster::Consistency;
use covey_state::GroupId;
use covey_state::catalog::InstalledView;

/// The bounds of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The consistency that the replica must provide.
    pub consistency: Consistency,
    /// The last log index whose rows are visible; `None` for all rows.
    pub through: Option<u64>,
    /// A replica that has not applied this index has only part of a bulk load, regardless of the consistency level.
    pub(super) min_index: u64,
}

impl Bounds {
    /// All rows that a replica has, with this consistency.
    pub const fn fresh(consistency: Consistency) -> Self {
        Self {
            consistency,
            through: None,
            min_index: 0,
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
    pub(crate) fn with_load_of(self, view: &InstalledView, group: GroupId) -> Self {
        let loaded = view.loads.whole_from.get(&group).copied().unwrap_or(0);
        Self {
            min_index: self.min_index.max(loaded),
            ..self
        }
    }

    /// The bounds to retry with after a reply as of `index`; `None` if the reply is recent enough.
    pub(super) fn for_retry(self, index: u64) -> Option<Self> {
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
        let (mut view, group) = (sample::weather(), GroupId::new(1));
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
