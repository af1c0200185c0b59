//! Views that are derived from a stored stream (`docs/internals/design/ingestion.md`). Since cluster version 4.
//!
//! For example, a correction moves a payment to another merchant. The stream's group stores the new version, and lists the payment in its
//! *outbox*. A node then reads all versions of the payment and sends them to both merchants, each with deletions in place of the other's
//! versions. Finally it acknowledges the outbox entry. If it fails first, the group's leader derives the entry again.
//! The crate `covey-streams` decides who derives what, and when.
//!
//! Invariant: a view has the versions that the stream had at some time, and never returns to an earlier time. So a derivation may be
//! repeated, and may overtake another one.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::computed::StreamRow;
use crate::catalog::joined_values::JoinedValues;
use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::rows::columnar_push::PackedRows;
use crate::rows::last_copies::Copies;
use crate::value::Value;

/// A state of a group: its clock and a log index. A recovered group returns to an earlier state, but its clock moves on.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode,
)]
pub struct LogTime {
    #[n(0)]
    pub time: Timestamp,
    #[n(1)]
    pub index: u64,
}

/// The record under [`crate::Key::Outbox`]: the events that one log entry wrote to a stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct OutboxEntry {
    /// When it was written.
    #[n(0)]
    pub at: Timestamp,
    /// The IDs of the events.
    #[cbor(n(1), with = "crate::machine::packed")]
    pub events: Vec<EntityKey>,
    /// The versions that it dropped because of [`crate::rows::event::VERSIONS_MAX`]. Views may still have the event under their keys.
    #[cbor(n(2), with = "crate::machine::packed")]
    pub dropped: Vec<(EntityKey, Vec<Value>)>,
    /// The log index at which its writer last reported that it is still deriving it. Since cluster version 5.
    #[n(3)]
    #[serde(skip)]
    pub claimed: Option<u64>,
    /// The event time of each of `dropped`, on which a computed join key may depend. Since cluster version 5.
    #[n(4)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub dropped_times: Vec<Timestamp>,
}

/// A row of a stored stream.
#[derive(Debug, Clone, PartialEq)]
pub struct EventRow {
    pub id: EntityKey,
    pub event_time: Timestamp,
    pub values: Vec<Value>,
}

impl OutboxEntry {
    /// The rows of [`Self::dropped`]. An entry without their times is older than every view that would need them.
    pub fn into_dropped(self) -> impl Iterator<Item = EventRow> {
        let times = self.dropped_times.into_iter().chain(std::iter::repeat(self.at));
        let rows = self.dropped.into_iter().zip(times);
        rows.map(|((id, values), event_time)| EventRow {
            id,
            event_time,
            values,
        })
    }
}

impl EventRow {
    /// The parts of its ID.
    pub fn id_values(&self) -> Vec<Value> {
        self.id.0.iter().map(Value::from).collect()
    }

    /// The row with its [`Self::id_values`], and with its event's entry in `joined`.
    pub fn with_lookups<'a>(
        &'a self,
        id: &'a [Value],
        joined: &'a BTreeMap<EntityKey, JoinedValues>,
    ) -> StreamRow<'a> {
        StreamRow {
            id,
            values: &self.values,
            event_time: self.event_time,
            joined: joined.get(&self.id).unwrap_or(JoinedValues::NONE),
        }
    }
}

/// The record under [`crate::Key::Derivation`]: a group's position in a pass over the events of a view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct DerivationCursor {
    /// The cluster's history, and a hash of the fields that the view's columns take. The pass begins again if one of them changes.
    #[n(0)]
    pub history: u128,
    #[n(1)]
    pub columns: u64,
    /// The next entity, view and event to scan; `None` at the end.
    #[cbor(n(2), with = "crate::machine::packed")]
    pub next: Option<(EntityKey, ViewId, EntityKey)>,
}

/// Events of a stream, as one view takes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct DerivedRows {
    #[n(0)]
    pub view: ViewId,
    /// The schema version that the values follow. It must be the group's newest.
    #[n(1)]
    pub schema_version: u32,
    /// The catalog that the node had before it read the stream.
    #[n(2)]
    pub catalog: LogTime,
    /// For each entity and event, one row per created time, oldest first.
    #[n(3)]
    pub rows: PackedRows,
    /// The positions of the rows that stand for a deletion, or for a version of another entity.
    #[n(4)]
    pub deleted: BTreeSet<u32>,
    /// For each row, the state of its event in the stream.
    #[cbor(n(5), with = "crate::machine::packed")]
    pub states: Vec<LogTime>,
    /// Those of `deleted` that stand for a deletion. Since cluster version 5.
    #[n(6)]
    #[serde(skip)]
    pub deletions: Option<BTreeSet<u32>>,
}

/// A step of a derivation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum StreamCommand {
    /// Data: gives events of a derived view these versions, unless it has a later state of them.
    #[n(0)]
    Derive(#[n(0)] Box<DerivedRows>),
    /// Data: removes outbox entries, whose events are in all views of this catalog.
    #[n(1)]
    Acknowledge {
        #[n(0)]
        stream: ViewId,
        /// The log indexes of the entries.
        #[n(1)]
        entries: BTreeSet<u64>,
        #[n(2)]
        catalog: LogTime,
        /// Whether the derivation covered [`OutboxEntry::dropped`]. Otherwise the entries that have any remain.
        #[n(3)]
        covers_dropped: bool,
    },
    /// Data: raises a view's [`crate::Key::CatalogFloor`].
    #[n(2)]
    RaiseFloor(#[n(0)] ViewId, #[n(1)] LogTime),
    /// Data: stores a cursor under [`crate::Key::Derivation`].
    #[n(3)]
    Advance(#[n(0)] ViewId, #[n(1)] ViewId, #[n(2)] DerivationCursor),
    /// Data: deletes the current rows of those of a stream's events that have expired. Since cluster version 5, it also takes the entities of
    /// a derived view, whose expired current rows lose their values.
    #[n(4)]
    Expire(
        #[n(0)] ViewId,
        #[cbor(n(1), with = "crate::machine::packed")] Vec<EntityKey>,
    ),
    /// Control: changes nothing. A catalog that includes this entry is newer than every earlier write.
    #[n(5)]
    Barrier,
    /// Data: stores a view's [copies](crate::rows::last_copies) of events that a stream has lost. Since cluster version 5.
    #[n(6)]
    Return(
        #[n(0)] ViewId,
        #[cbor(n(1), with = "crate::machine::packed")] Box<Copies>,
    ),
    /// Data: rebuilds events of a stream from the copies that all its views have returned. Since cluster version 5.
    #[n(7)]
    Settle {
        #[n(0)]
        stream: ViewId,
        /// The cluster's current history.
        #[n(1)]
        history: u128,
        #[cbor(n(2), with = "crate::machine::packed")]
        events: Vec<EntityKey>,
    },
    /// Data: sets [`OutboxEntry::claimed`] in those of a stream's entries that remain, by log index. Since cluster version 5.
    #[n(8)]
    Claim(#[n(0)] ViewId, #[n(1)] BTreeSet<u64>),
    /// Data: puts the stored rows of a view's events, each given with its entity, in the [order of their IDs](crate::rows::tie_rank).
    /// Returns the number of changed events. Since cluster version 5.
    #[n(9)]
    RepairOrder(
        #[n(0)] ViewId,
        #[cbor(n(1), with = "crate::machine::packed")] BTreeSet<(EntityKey, EntityKey)>,
    ),
    /// Data: like [`Self::Derive`], for several views at once. If one rejects its rows, none is changed. Since cluster version 5.
    #[n(10)]
    DeriveAll(#[n(0)] Vec<DerivedRows>),
    /// Data: changes the past of events of a stream or another view. Returns the number of changed events. Since cluster version 5.
    #[n(11)]
    Backdate(#[n(0)] Box<crate::rows::backdate::Backdate>),
    /// Data: keeps these lookups of a stream's events, unless they have earlier ones. Returns the number of those that differ from an
    /// earlier one. Since cluster version 5.
    #[n(12)]
    KeepJoined(
        #[n(0)] ViewId,
        #[cbor(n(1), with = "crate::machine::packed")] Vec<(EntityKey, JoinedValues)>,
    ),
}

impl StreamCommand {
    /// The rows that it gives to derived views.
    pub fn derived(&self) -> &[DerivedRows] {
        match self {
            Self::Derive(rows) => std::slice::from_ref(rows),
            Self::DeriveAll(parts) => parts,
            _ => &[],
        }
    }
}
