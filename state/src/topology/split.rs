//! Online shard splits (`docs/internals/design/placement.md`): a data group gives half of its slots to a new group.
//!
//! An entity's key hashes to one of 16,384 *slots*, and a group's *shard* is the set of slots that it owns. For example, group 2 owns
//! the slots `1 mod 4`. In a split, this *parent* keeps `1 mod 8`, and its replicas copy the entities of `5 mod 8` to a new *child*
//! group in the background. One log entry, the *cut*, then hands those slots over. The parent rejects later requests for them, and
//! nodes retry at the child.
//!
//! A group's own [`ShardState`] decides which slots it owns. The control group's [`SlotTable`] follows it, and is what nodes route
//! by.
//!
//! Invariants: every slot of a namespace has exactly one owner; a group's shard only shrinks; a child starts with its parent's
//! state at the cut, restricted to the keys that [`Shard::inherits`] selects.

mod fragments;
mod policy;
mod table;

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::entity::EntityKey;
use crate::id::GroupId;
use crate::key::Key;
use crate::machine::expiry::Expiry;
use crate::machine::state_reader::{Fault, MemoryState, StateReader};
use crate::slot::{SLOTS, slot_of_entity};

pub use self::fragments::{Fragment, Fragments, slot_of_key};
pub use self::policy::{AutoSplit, SplitPolicy};
pub use self::table::SlotTable;

/// The slots whose lowest `bits` bits equal `residue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
pub struct Shard {
    /// The number of fixed bits.
    #[n(0)]
    pub bits: u32,
    /// Their value, which is also the shard's lowest slot.
    #[n(1)]
    pub residue: u16,
}

/// A split that has taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Cut {
    /// The group that was split.
    #[n(0)]
    pub parent: GroupId,
    /// The new group.
    #[n(1)]
    pub child: GroupId,
    /// The slots that the child received.
    #[n(2)]
    pub shard: Shard,
    /// The last log index that both groups share.
    #[n(3)]
    pub index: u64,
}

/// The record under [`Key::Shard`]. A group without one owns all the slots that its namespace's span gives it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ShardState {
    /// The slots that the group owns.
    #[n(0)]
    pub shard: Shard,
    /// The child of the split that has begun and is not cut yet.
    #[n(1)]
    pub pending: Option<GroupId>,
    /// The group's own splits, oldest first.
    #[n(2)]
    pub children: Vec<Cut>,
    /// The splits that led to this group, oldest first.
    #[n(3)]
    pub lineage: Vec<Cut>,
}

/// The steps of a split, in order, and the settings that start splits. Each is idempotent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum SplitCommand {
    /// Control: allocates the child of a group, if it still has this shard. Returns the child's number.
    #[n(0)]
    Reserve(#[n(0)] GroupId, #[n(1)] Shard),
    /// Data: makes the replicas of the group, which has this shard, copy data for this child.
    #[n(1)]
    Begin(#[n(0)] GroupId, #[n(1)] Shard),
    /// Data: hands the upper half of the shard to this child. Returns the index of the cut.
    #[n(2)]
    Cut(#[n(0)] GroupId),
    /// Control: adds a cut to the slot table, and places the child like its parent. Returns the table's epoch.
    #[n(3)]
    Publish(#[n(0)] Cut),
    /// Control: sets [`SplitPolicy::target`] for the namespace that begins with this group.
    #[n(4)]
    SetTarget(#[n(0)] GroupId, #[n(1)] u64),
    /// Control: sets [`SplitPolicy::auto`] for the namespace that begins with this group.
    #[n(5)]
    SetAuto(#[n(0)] GroupId, #[n(1)] Option<AutoSplit>),
}

impl Shard {
    /// Every slot.
    pub const ALL: Self = Self { bits: 0, residue: 0 };
    /// The number of bits of a shard with a single slot.
    pub const BITS_MAX: u32 = SLOTS.trailing_zeros();

    /// Whether a slot is one of them.
    #[inline]
    pub fn contains(self, slot: u16) -> bool {
        slot % (1u16 << self.bits.min(Self::BITS_MAX)) == self.residue
    }

    /// Whether an entity's slot is one of them.
    pub fn owns(self, entity: &EntityKey) -> bool {
        self.contains(slot_of_entity(entity))
    }

    /// The half that a parent keeps and the half that its child receives; `None` for a single slot or an invalid shard.
    pub fn halves(self) -> Option<(Self, Self)> {
        if self.bits >= Self::BITS_MAX || !self.contains(self.residue) {
            return None;
        }
        let bits = self.bits + 1;
        let residue = self.residue + (1u16 << self.bits);
        Some((Self { bits, ..self }, Self { bits, residue }))
    }

    /// Whether a key holds data of an entity outside this shard.
    pub fn excludes(self, key: &Key) -> bool {
        entity_of(key).is_some_and(|entity| !self.owns(entity))
    }

    /// Whether a child with this shard starts with its parent's record under a key. Entity data moves; the records that writes
    /// depend on are copied; named objects, dead letters, quota counts and the audit log stay in the parent.
    #[rustfmt::skip]
    pub fn inherits(self, key: &Key) -> bool {
        match entity_of(key) {
            Some(entity) => self.owns(entity),
            None => matches!(
                key,
                Key::Clock | Key::Request(_) | Key::RequestAge(..) | Key::Response(..) | Key::ProducerFloor(_)
                    | Key::Schema(..) | Key::SchemaHead(_) | Key::Retired(_) | Key::Backfill(_)
                    | Key::Omissions(_) | Key::Columnar(_) | Key::Receipt(..) | Key::CatalogFloor(_) | Key::Derivation(..)
                    | Key::SuppressionList | Key::Suppression(_)
                    | Key::Due(_, Expiry::Responses(_) | Expiry::EarlyResponses | Expiry::Producer(_) | Expiry::Receipts(_))
            ),
        }
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} mod {}",
            self.residue,
            1u32 << self.bits.min(Self::BITS_MAX)
        )
    }
}

impl ShardState {
    /// The record of a group; `None` if it was never part of a split.
    ///
    /// # Errors
    /// When the group cannot be read.
    pub fn read(group: &dyn StateReader) -> Result<Option<Self>, Fault> {
        Ok(group.get(&Key::Shard)?.map(Self::try_from).transpose()?)
    }

    /// Whether the group owns fewer slots than a group of its namespace's span.
    pub fn is_split(&self) -> bool {
        !self.children.is_empty() || !self.lineage.is_empty()
    }

    /// The child of the pending split, and the slots that it will receive.
    pub fn pending_child(&self) -> Option<(GroupId, Shard)> {
        Some((self.pending?, self.shard.halves()?.1))
    }

    /// The record of a group after one of its cuts, given the record that it had at any earlier time.
    pub fn after(before: Option<Self>, cut: Cut) -> Self {
        let (mut children, lineage) = before.map(|it| (it.children, it.lineage)).unwrap_or_default();
        children.push(cut);
        Self {
            shard: Shard {
                residue: cut.shard.residue % (1 << cut.shard.bits.saturating_sub(1)),
                ..cut.shard
            },
            pending: None,
            children,
            lineage,
        }
    }

    /// The first record of the child of one of this group's cuts.
    pub fn of_child(&self, cut: Cut) -> Self {
        Self {
            shard: cut.shard,
            pending: None,
            children: Vec::new(),
            lineage: self.lineage.iter().copied().chain([cut]).collect(),
        }
    }

    /// Whether this group's history includes the entry of an ancestor at this index.
    pub fn descends_from(&self, group: GroupId, index: u64) -> bool {
        let mut cuts = self.lineage.iter();
        cuts.any(|cut| cut.parent == group && index <= cut.index)
    }
}

/// The reference model of what storage does at a cut: removes the child's entities from `parent`, whose last entry was the cut,
/// and returns the child's map. `None` if the group has no cut.
pub fn divide(parent: &mut MemoryState) -> Option<MemoryState> {
    let state = ShardState::read(&*parent).ok().flatten()?;
    let cut = *state.children.last()?;
    let select = |keeps: &dyn Fn(&Key) -> bool| -> Vec<_> {
        let entries = parent.entries().filter(|(key, _)| keeps(key));
        entries
            .map(|(key, record)| (key.clone(), record.clone()))
            .collect()
    };
    let mut child = select(&|key| cut.shard.inherits(key));
    let kept = select(&|key| !state.shard.excludes(key));
    child.push((Key::Shard, state.of_child(cut).into()));
    *parent = kept.into_iter().collect();
    Some(child.into_iter().collect())
}

/// The entity whose data a key holds.
pub(crate) const fn entity_of(key: &Key) -> Option<&EntityKey> {
    match key {
        Key::Latest(entity, _)
        | Key::History(entity, ..)
        | Key::Tile(entity, ..)
        | Key::Replaced(entity, ..)
        | Key::Event(entity, ..)
        | Key::Replacement(entity, _) => Some(entity),
        _ => None,
    }
}
