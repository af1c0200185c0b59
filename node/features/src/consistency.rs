//! The consistency of reads that involve several groups.

use std::collections::BTreeMap;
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
    /// The consistency that a request specifies; local if it specifies none.
    pub fn from_wire(wire: Option<v1::Consistency>) -> Self {
        match wire.and_then(|consistency| consistency.kind) {
            None | Some(Kind::Local(_)) => Self::Local,
            Some(Kind::Linearizable(_)) => Self::Linearizable,
            Some(Kind::BoundedMs(millis)) => Self::Bounded(Duration::from_millis(millis)),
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

    /// The consistency for one of the groups.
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
}

impl ReadPoints {
    /// Adds the read point of one group.
    pub fn add(&mut self, point: &ReadPoint) {
        self.positions.insert(point.group, point.index);
        self.staleness = self.staleness.max(point.staleness);
    }

    /// The read point as a protocol message.
    pub fn into_wire(self) -> v1::ReadPoint {
        let position = |(group, index): (GroupId, u64)| v1::LogPosition {
            group: group.get(),
            index,
        };
        v1::ReadPoint {
            positions: self.positions.into_iter().map(position).collect(),
            staleness_micros: u64::try_from(self.staleness.as_micros()).unwrap_or(u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_your_writes_waits_only_in_the_written_groups() {
        let position = |group, index| v1::LogPosition { group, index };
        let positions = vec![position(1, 7), position(1, 5)];
        let at_least = v1::consistency::AtLeast { positions };
        let freshness = Freshness::from_wire(Some(v1::Consistency {
            kind: Some(Kind::AtLeast(at_least)),
        }));
        assert_eq!(freshness.for_group(GroupId::new(1)), Consistency::AtLeast(7));
        assert_eq!(freshness.for_group(GroupId::new(2)), Consistency::Local);
    }

    #[test]
    fn default_consistency_is_local() {
        assert_eq!(Freshness::from_wire(None), Freshness::Local);
    }
}
