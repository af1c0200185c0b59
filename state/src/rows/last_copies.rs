//! Returns to a stored stream the versions of events that only its views still have (`docs/internals/design/recovery.md`). Since cluster
//! version 5.
//!
//! For example, a stream of payments has the columns `card`, `merchant` and `amount`, and one of its groups is recovered from a backup
//! that lacks payment 7. The view of cards has the payment's card and amount, and the view of merchants its merchant. Each sends its
//! [copy](EventCopy) to the stream's group, which merges them into a [`LostVersion`]. Once all views have been read, the event is
//! *settled*. It has every column, so its row is *rebuilt*. Without the view of merchants it would be *kept*: the stream's reads would not
//! see it, but views that need only `card` and `amount` would have it, and corrections, deletions and erasures would reach them.
//!
//! Invariant: the row of a lost version is stored under [`crate::Key::Replaced`], but is not among its event's versions. So searches and
//! retention treat it like any row, and no read of the stream returns it.

mod overlay;
mod view_copy;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::overlay::{LostEvent, MergedVersion};
pub use self::view_copy::{copy_for_stream, read_copy};
use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::partial::ColumnSet;
use crate::row::RowVersion;
use crate::rows::event::{Event, EventVersion};

use crate::value::Value;

/// See [`Event::notes`]. Its encoding is stored, so it can never gain a field.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecoveryNotes {
    /// In a derived view, the stream's versions that the entity does not have, oldest first.
    pub absences: Vec<Absence>,
    /// In a stream, the versions that views have returned, by state and created time.
    pub lost: Vec<LostVersion>,
    /// In a stream, what became of the lost versions; `None` until they are settled.
    pub outcome: Option<Outcome>,
    /// In a stream, the log index at which the event was first rebuilt. It may lack versions from before the rebuilt one.
    pub rebuilt_at: Option<u64>,
    /// In a derived view, the created time of the stream's last version, if the entity has later ones. Those only end versions that the
    /// stream has lost.
    pub last_created_time: Option<Timestamp>,
    /// In a stream, the versions that an erasure is about to remove.
    pub withheld: Option<Withheld>,
}

/// Keeps an event from being derived until an erasure has removed these versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    /// The history of the cluster in which it has effect. A restore may bring it back without its erasure.
    pub history: u128,
    pub versions: BTreeSet<RowVersion>,
}

/// A version of an event that an entity of a view does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    pub event_time: Timestamp,
    pub created_time: Timestamp,
    /// Whether it deleted the event. Otherwise it belongs to another entity, or the view cannot store it.
    pub is_deletion: bool,
}

/// A version that the stream has lost, as far as the views know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostVersion {
    /// See [`EventCopy::state`]. The versions of the latest state are in effect. Earlier ones only name entities that may have the event.
    pub state: u64,
    /// The key of its row.
    pub row: RowVersion,
    /// The columns of the row that have their true values; `None` for a deletion, which has no row.
    pub known: Option<ColumnSet>,
}

/// The result of settling an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The stream has its last version again, since the recovery that began this history.
    Rebuilt { history: u128 },
    /// No view has one of the columns of its last version.
    Kept,
    /// It was written again after the recovery.
    Rewritten,
}

/// An event as one entity of a view has it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EventCopy {
    /// The log index of the stream's last write to the event that the view has seen.
    pub state: u64,
    /// When the view read that state, on the clock of the stream's group.
    pub read_at: Timestamp,
    /// One for each created time, oldest first.
    pub versions: Vec<CopiedVersion>,
}

/// A version of an [`EventCopy`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CopiedVersion {
    pub event_time: Timestamp,
    pub created_time: Timestamp,
    pub content: Content,
}

/// What an entity of a view knows about a version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Content {
    Deletion,
    /// It is a row that the entity does not have, such as one of another entity.
    Unknown,
    Row(KnownValues),
}

/// A row of which only some columns are known. The others are null.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct KnownValues {
    pub known: ColumnSet,
    pub values: Vec<Value>,
}

/// The copies of a command, in the columns of the stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Copies {
    /// See [`crate::rows::marks::RowMarks::entity_keys`].
    pub entity_keys: Vec<Vec<String>>,
    /// The times of the erasures that were confirmed in the view's group before it was read. What they cover was pushed again.
    pub confirmed: BTreeSet<Timestamp>,
    /// With the IDs of their events. An event that has moved has one for each entity.
    pub events: Vec<(EntityKey, EventCopy)>,
}

/// Stored values are never NaN.
impl Eq for Copies {}

impl EventCopy {
    /// Approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        let mut bytes = size_of_val(self.versions.as_slice());
        for version in &self.versions {
            if let Content::Row(row) = &version.content {
                let content: usize = row.values.iter().map(Value::content_bytes).sum();
                bytes += size_of_val(row.values.as_slice()) + content;
            }
        }
        bytes
    }
}

impl KnownValues {
    /// Sets a column.
    pub fn set(&mut self, position: usize, value: Value) {
        if self.values.len() <= position {
            self.values.resize(position + 1, Value::Null);
        }
        self.values[position] = value;
        self.known.insert(position);
    }

    /// A column's value; null if it is unknown.
    pub fn value(&self, position: usize) -> &Value {
        self.values.get(position).unwrap_or(&Value::Null)
    }

    /// These values with the known ones of `other`.
    #[must_use]
    pub fn updated(mut self, other: &Self) -> Self {
        for position in other.known.positions() {
            self.set(position, other.value(position).clone());
        }
        self
    }

    /// Whether all of these columns are known.
    pub fn covers(&self, columns: &ColumnSet) -> bool {
        columns.positions().all(|position| self.known.contains(position))
    }
}

impl Event {
    /// The versions that views have returned to the stream.
    pub fn lost(&self) -> &[LostVersion] {
        self.notes.as_ref().map_or(&[], |notes| &notes.lost)
    }

    /// What became of the lost versions; `None` if there were none, or if they are not settled yet.
    pub fn outcome(&self) -> Option<Outcome> {
        self.notes.as_ref()?.outcome
    }

    /// The event's last version, if that is a lost one.
    pub fn last_lost(&self) -> Option<&LostVersion> {
        let last = self.lost().last()?;
        let is_last = self
            .current()
            .is_none_or(|it| it.row.created_time <= last.row.created_time);
        (is_last && self.later_versions().next().is_none()).then_some(last)
    }

    /// The versions that were written after the latest lost state, and win over it. A late one, whose own created time places it before the
    /// last lost version, does not. A row without a created time is stored with its event time, or with that of the version before it.
    pub(crate) fn later_versions(&self) -> impl Iterator<Item = &EventVersion> {
        let last = self.lost().last();
        let mut previous = None;
        self.versions().iter().filter(move |version| {
            let created_time = version.row.created_time;
            let is_inherited = previous.replace(created_time) == Some(created_time);
            let is_own = created_time != version.row.event_time && !is_inherited;
            last.is_some_and(|last| {
                version.row.log_index > last.state && !(is_own && created_time < last.row.created_time)
            })
        })
    }

    /// The history in which it is [withheld](Withheld), while it has one of those versions.
    pub fn withheld_in(&self) -> Option<u128> {
        let withheld = self.notes.as_ref()?.withheld.as_ref()?;
        let stored = self.versions().iter().filter(|it| !it.deleted).map(|it| it.row);
        let lost = self
            .lost()
            .iter()
            .filter(|it| it.known.is_some())
            .map(|it| it.row);
        let mut rows = stored.chain(lost);
        rows.any(|it| withheld.versions.contains(&it))
            .then_some(withheld.history)
    }

    /// See [`RecoveryNotes::rebuilt_at`].
    pub fn rebuilt_at(&self) -> Option<u64> {
        self.notes.as_ref()?.rebuilt_at
    }

    /// Whether the stream has its last lost version again.
    pub fn is_rebuilt(&self) -> bool {
        matches!(self.outcome(), Some(Outcome::Rebuilt { .. }))
    }

    /// Notes how a view's versions differ from the stream's, of which the last has this created time. Most events need no notes.
    pub fn note_differences(&mut self, absences: Vec<Absence>, last_created_time: Timestamp) {
        let has_later = self
            .current()
            .is_some_and(|it| it.row.created_time > last_created_time);
        let notes = RecoveryNotes {
            absences,
            last_created_time: has_later.then_some(last_created_time),
            ..RecoveryNotes::default()
        };
        self.notes = (notes != RecoveryNotes::default()).then(|| Box::new(notes));
    }
}
