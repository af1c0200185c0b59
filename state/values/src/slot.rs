//! Sharding: keys hash to a fixed set of slots, which are distributed over a power-of-two number of groups.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::entity::{EntityKey, KeyPart};
use crate::id::GroupId;
use crate::value::Value;

/// Slots that keys are hashed into; also the largest number of data groups.
pub const SLOTS: u16 = 1 << 14;

/// The contiguous range of data groups that serves one namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Span {
    /// The number of the first group, at least 1.
    #[n(0)]
    pub first: u64,
    /// The number of groups, a power of two.
    #[n(1)]
    pub groups: u64,
}

impl Span {
    /// The groups that a cluster of `groups` data groups is created with.
    pub const fn initial(groups: u64) -> Self {
        Self { first: 1, groups }
    }

    /// One past the last group number.
    pub const fn end(self) -> u64 {
        self.first + self.groups
    }

    /// Its groups in order, without those that were split off. The slot table has all of them.
    pub fn roots(self) -> impl Iterator<Item = GroupId> {
        (self.first..self.end()).map(GroupId::new)
    }

    /// Whether a group is one of them.
    pub const fn contains(self, group: GroupId) -> bool {
        self.first <= group.get() && group.get() < self.end()
    }

    /// The first owner of a slot. The slot table has the current one.
    pub fn root_of_slot(self, slot: u16) -> GroupId {
        GroupId::new(self.first + u64::from(slot) % self.groups.max(1))
    }

    /// The first owner of an entity. The slot table has the current one.
    pub fn root_of_entity(self, entity: &EntityKey) -> GroupId {
        self.root_of_slot(slot_of_entity(entity))
    }
}

/// The slot of some bytes.
pub fn slot_of(bytes: &[u8]) -> u16 {
    // CRC-32C spreads short keys well and is the same everywhere; the low bits are the best mixed.
    (crc32c::crc32c(bytes) % u32::from(SLOTS)) as u16
}

/// The data group of a slot; `groups` is the number of data groups that the cluster was created with, at least one.
pub fn group_of_slot(slot: u16, groups: u64) -> GroupId {
    Span::initial(groups).root_of_slot(slot)
}

/// The data group that holds everything named `name`: a model, a job, a dataset, a deployment's windows.
pub fn group_of_name(name: &str, groups: u64) -> GroupId {
    group_of_slot(slot_of(name.as_bytes()), groups)
}

/// The [`slot_of_entity`] of those values that can be key parts, without building a key. `buffer` is overwritten.
#[inline]
pub fn slot_of_values<'a>(values: impl Iterator<Item = &'a Value>, buffer: &mut Vec<u8>) -> u16 {
    buffer.clear();
    for value in values {
        match value {
            Value::Int64(number) => buffer.extend_from_slice(&number.to_be_bytes()),
            Value::String(text) => buffer.extend_from_slice(text.as_bytes()),
            _ => continue,
        }
        buffer.push(0xff);
    }
    slot_of(buffer)
}

pub fn slot_of_entity(entity: &EntityKey) -> u16 {
    let mut hash = 0;
    for part in &entity.0 {
        hash = match part {
            KeyPart::Int64(number) => crc32c::crc32c_append(hash, &number.to_be_bytes()),
            KeyPart::String(text) => crc32c::crc32c_append(hash, text.as_bytes()),
        };
        hash = crc32c::crc32c_append(hash, &[0xff]);
    }
    (hash % u32::from(SLOTS)) as u16
}
