//! Divides a topic's partitions among nodes. Pure.
//!
//! Partition `p` belongs to lane `p mod lanes`. Lane 0 is read by the leader of the source's group, and each further lane by the
//! leader of the next group. So partitions move with leaders, and need no assignment of their own.

use covey_state::rows::source::{LANES_MAX, Source};
use covey_state::{ClusterFeature, ClusterVersion, GroupId};

/// The lanes of a source that one node reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Share {
    /// In ascending order; never empty.
    lanes: Vec<u32>,
    /// The source's number of lanes.
    count: u32,
}

/// A source's number of lanes in a cluster with this many data groups.
pub(super) fn lane_count(source: &Source, version: ClusterVersion, groups: usize) -> u32 {
    if source.is_topic() && version.supports(ClusterFeature::SourceOptions) {
        u32::try_from(groups).unwrap_or(LANES_MAX).clamp(1, LANES_MAX)
    } else {
        1
    }
}

impl Share {
    /// The share of the node that `leads` some of the data `groups`; `None` if it reads nothing. `home` owns the source.
    pub(super) fn new(
        count: u32,
        groups: &[GroupId],
        home: GroupId,
        leads: impl Fn(GroupId) -> bool,
    ) -> Option<Self> {
        let first = groups.iter().position(|group| *group == home)?;
        let owners = (0..count).zip(groups.iter().cycle().skip(first));
        let led = owners.filter(|(_, group)| leads(**group));
        let lanes: Vec<u32> = led.map(|(lane, _)| lane).collect();
        (!lanes.is_empty()).then_some(Self { lanes, count })
    }

    /// Whether this node reads the partition.
    pub(super) fn owns(&self, partition: i32) -> bool {
        self.lanes.contains(&(partition.unsigned_abs() % self.count))
    }

    /// Whether this node leads the source's own group.
    pub(super) fn is_home(&self) -> bool {
        self.lanes.contains(&0)
    }

    /// The lanes, in ascending order.
    pub(super) fn lanes(&self) -> &[u32] {
        &self.lanes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_one_reader_and_the_home_leader_has_the_first() {
        let groups = [1, 2, 3, 4].map(GroupId::new);
        let share = |count, node: u64| Share::new(count, &groups, groups[2], |group| group.get() % 3 == node);
        let shares = [0, 1, 2].map(|node| share(4, node).unwrap());
        let partitions = |share: &Share| -> Vec<i32> { (0..8).filter(|it| share.owns(*it)).collect() };
        let expected = [vec![0, 4], vec![1, 2, 5, 6], vec![3, 7]];
        assert_eq!(shares.each_ref().map(partitions), expected);
        assert_eq!(shares.each_ref().map(Share::is_home), [true, false, false]);
        assert_eq!(partitions(&share(1, 0).unwrap()).len(), 8);
        assert_eq!(share(1, 1), None);
    }
}
