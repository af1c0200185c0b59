//! The parts of a run that concern shard splits (`docs/internals/design/placement.md`): one group becomes up to 16, while clients write and read a second
//! view whose entities are spread over all of them.

mod clients;
mod control;
mod gateway;
mod operations;

use std::collections::BTreeMap;

use covey_state::entity::EntityKey;
use covey_state::id::ViewId;
use covey_state::slot::{Span, slot_of_entity};
use covey_state::topology::split::{Cut, Shard};
use covey_state::{GroupId, NodeId};

pub(crate) use self::clients::SplitClients;
pub(crate) use self::control::SplitControl;
pub(crate) use self::gateway::{Gateway, Hosts};
use crate::ledger::Fact;
use crate::sim_time::SimTime;

/// The view whose entities move in splits.
pub(crate) const SPLIT_VIEW: ViewId = ViewId::new(2);

/// The groups that the namespace is created with.
pub(crate) const SPAN: Span = Span::initial(1);

/// The number of fixed bits of the smallest shards.
pub(crate) const BITS_MAX: u32 = 4;

/// The number of groups after all splits.
pub(crate) const GROUPS_MAX: u64 = 1 << BITS_MAX;

/// The count and the sum of an entity's amounts.
pub(crate) type Totals = (i64, i64);

/// An event for the checker of the split invariants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SplitEvent {
    /// A node has applied a cut.
    Cut(NodeId, Cut),
    /// The control group has added a cut to the slot table.
    Published(Cut),
    /// A group's entry at this index has a successful response that covers these rows.
    Stored(GroupId, u64, Vec<Fact>),
    /// A push of these rows was acknowledged, with this number of accepted rows.
    Acknowledged(Vec<Fact>, u64),
    /// A push was rejected for a reason other than its age.
    Rejected(String),
    /// A client has read an entity.
    Read(EntityRead),
    /// The state of a replica was read directly.
    Inspected(Inspection),
    /// A verification has found this difference between the replicas of a group.
    Diverged(GroupId, String),
    /// A leader has begun to open a replica on a node.
    Admitting(NodeId, GroupId),
    /// That request has ended.
    Admitted(NodeId, GroupId),
    /// A node has erased its replica.
    Erased(NodeId, GroupId),
}

/// A completed read of one entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EntityRead {
    pub(crate) key: String,
    /// The group that served it.
    pub(crate) group: GroupId,
    /// The last entry applied to the state.
    pub(crate) index: u64,
    pub(crate) totals: Totals,
    pub(crate) guarantee: Guarantee,
}

/// The guarantee of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Guarantee {
    /// It includes every row that was acknowledged or read linearizably before this time.
    Linearizable(SimTime),
    /// It includes the rows with these amounts, whose push returned these log positions.
    OwnWrites(Vec<i64>, BTreeMap<GroupId, u64>),
    /// It repeats the result of an earlier read of this group at this index.
    Pinned(GroupId, u64, Totals),
    /// It shows any state of the entity's owner.
    Local,
}

/// The state of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Inspection {
    pub(crate) node: NodeId,
    pub(crate) group: GroupId,
    /// The last entry applied to the state.
    pub(crate) index: u64,
    pub(crate) shard: Shard,
    /// The amount of every row in the history of [`SPLIT_VIEW`], in ascending order.
    pub(crate) amounts: Vec<i64>,
    /// The state machine invariants that the state violates.
    pub(crate) broken: Vec<String>,
}

/// The slot of the entity with this key.
pub(crate) fn slot_of(key: &str) -> u16 {
    slot_of_entity(&EntityKey::text(key))
}
