//! The consistency of reads that involve several groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::{Consistency, ReadPoint};
use covey_proto::v1;
use covey_proto::v1::consistency::Kind;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::GroupId;

/// The consistency of a read that involves several groups.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Freshness {
    /// The read includes every write that was acknowledged before it began.
    Linearizable,
    /// The read includes at least these log positions. The data of other groups may have any staleness.
    AtLeast(BTreeMap<GroupId, u64>),
    /// The data may be stale by at most this duration.
    Bounded(Duration),
    /// The data may have any staleness.
    #[default]
    Local,
}

impl Freshness {
    /// The consistency that a request to the cluster with this tag specifies; local if it specifies none.
    pub fn from_wire(wire: Option<v1::Consistency>, cluster: u64) -> Self {
        let is_foreign = |position: &v1::LogPosition| ![0, cluster].contains(&position.cluster);
        match wire.and_then(|consistency| consistency.kind) {
            None | Some(Kind::Local(_)) => Self::Local,
            Some(Kind::Linearizable(_)) => Self::Linearizable,
            Some(Kind::BoundedMs(millis)) => Self::Bounded(Duration::from_millis(millis)),
            // The client then sees all of its writes that a restore has kept.
            Some(Kind::AtLeast(at_least)) if at_least.positions.iter().any(is_foreign) => Self::Linearizable,
            Some(Kind::AtLeast(at_least)) => {
                let mut positions = BTreeMap::new();
                for position in at_least.positions {
                    let newest: &mut u64 = positions.entry(GroupId::new(position.group)).or_default();
                    *newest = position.index.max(*newest);
                }
                Self::AtLeast(positions)
            }
        }
    }

    /// The catalog to route by. It has every group with a position, because a lagging parent would return a child's older rows.
    pub(crate) async fn catalog(&self, ctx: &Context, caller: &Caller) -> Result<Arc<ControlState>, Failure> {
        match self {
            Self::AtLeast(positions) => ctx.groups.catalog_for(caller, positions).await,
            Self::Linearizable | Self::Bounded(_) | Self::Local => Ok(ctx.control.current()),
        }
    }

    /// Whether the read guarantees a maximum staleness.
    pub(crate) const fn is_strict(&self) -> bool {
        matches!(self, Self::Linearizable | Self::Bounded(_))
    }

    pub fn for_group(&self, group: GroupId) -> Consistency {
        match self {
            Self::Linearizable => Consistency::Linearizable,
            Self::AtLeast(positions) => positions
                .get(&group)
                .map_or(Consistency::Local, |index| Consistency::AtLeast(*index)),
            Self::Bounded(staleness) => Consistency::Bounded(*staleness),
            Self::Local => Consistency::Local,
        }
    }
}

/// The state from which a read over several groups was served.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadPoints {
    /// The log index of each group that was read.
    pub positions: BTreeMap<GroupId, u64>,
    /// The largest staleness among the groups.
    pub staleness: Duration,
    /// The local names of the views that were incomplete for an entity that was read.
    pub incomplete_views: BTreeSet<String>,
    /// How far the views are behind their sources and streams, if the read has asked for that.
    pub input_lag: Option<Duration>,
    /// The tag of the cluster; 0 without positions.
    cluster: u64,
}

impl ReadPoints {
    /// A read in this node's cluster that has not reached a group yet.
    pub(crate) fn new(ctx: &Context) -> Self {
        Self {
            cluster: ctx.groups.cluster_tag(),
            ..Self::default()
        }
    }

    /// Adds the read points of another read. A group that both have read keeps the position that `choose` returns.
    pub fn merge(&mut self, other: Self, choose: fn(u64, u64) -> u64) {
        for (group, index) in other.positions {
            let known = self.positions.entry(group).or_insert(index);
            *known = choose(*known, index);
        }
        self.staleness = self.staleness.max(other.staleness);
        self.incomplete_views.extend(other.incomplete_views);
        self.input_lag = self.input_lag.max(other.input_lag);
        self.cluster = self.cluster.max(other.cluster);
    }

    /// Adds the read point of one group.
    pub fn add(&mut self, point: &ReadPoint) {
        self.positions.insert(point.group, point.index);
        self.staleness = self.staleness.max(point.staleness);
    }

    /// The read point as a protocol message.
    pub fn into_wire(self) -> v1::ReadPoint {
        let position = |(group, index): (GroupId, u64)| v1::LogPosition {
            cluster: self.cluster,
            group: group.get(),
            index,
        };
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        v1::ReadPoint {
            positions: self.positions.into_iter().map(position).collect(),
            staleness_micros: micros(self.staleness),
            input_lag_micros: self.input_lag.map(micros),
            incomplete_views: self.incomplete_views.into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: u64 = 9;

    /// The consistency for these clusters' positions in group 1.
    fn at_least(positions: &[(u64, u64)]) -> Freshness {
        let position = |&(cluster, index): &(u64, u64)| v1::LogPosition {
            cluster,
            group: 1,
            index,
        };
        let positions = positions.iter().map(position).collect();
        let kind = Some(Kind::AtLeast(v1::consistency::AtLeast { positions }));
        Freshness::from_wire(Some(v1::Consistency { kind }), CLUSTER)
    }

    #[test]
    fn position_of_another_cluster_makes_a_read_linearizable() {
        assert_eq!(at_least(&[(CLUSTER, 7), (8, 500)]), Freshness::Linearizable);
    }

    #[test]
    fn read_your_writes_waits_only_in_the_written_groups() {
        let freshness = at_least(&[(CLUSTER, 7), (0, 5)]);
        assert_eq!(freshness.for_group(GroupId::new(1)), Consistency::AtLeast(7));
        assert_eq!(freshness.for_group(GroupId::new(2)), Consistency::Local);
    }

    #[test]
    fn default_consistency_is_local() {
        assert_eq!(Freshness::from_wire(None, CLUSTER), Freshness::Local);
    }
}
