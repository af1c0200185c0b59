//! Extends the changes that a source's new declaration has caused into the past. Since cluster version 5.
//!
//! For example, an order was stored on Monday and paid on Tuesday. On Friday its view gains a column, and the source writes a third version
//! with its value. Backdating gives Monday's and Tuesday's versions that value too. The order still becomes paid on Tuesday.
//!
//! The added versions are marked in their ordinals. A later command with the same first time starts from the unmarked ones, so a declaration
//! that is undone gets its history back.
//!
//! Invariants: no stored version changes, so earlier training sets rebuild; the current version stays as it is; a repetition changes nothing.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::rows::event::EventVersion;
use crate::rows::event_rules::EventRules;

/// Maximum number of events in a command. The bits of an ordinal above their positions hold the mark.
pub const BACKDATED_EVENTS_MAX: u32 = 1 << 12;
/// The bit that no other ordinal has.
const MARKED: u32 = 1 << 31;

/// Backdates some events of a view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Backdate {
    #[n(0)]
    pub view: ViewId,
    #[n(1)]
    pub changes: Redeclarations,
    /// The rules of the view, if it is a stream that has any.
    #[n(2)]
    #[serde(skip)]
    pub rules: Option<EventRules>,
    /// The entity and event key of each event, in ascending order.
    #[cbor(n(3), with = "crate::machine::packed")]
    pub events: Vec<(EntityKey, EntityKey, OwnTime)>,
}

/// The versions that a new declaration has caused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum Redeclarations {
    /// Those of the polls that wrote at these times.
    #[n(0)]
    At(#[n(0)] Vec<Timestamp>),
    #[n(1)]
    All,
}

/// The created time that a first load would give to a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnTime {
    EventTime,
    At(Timestamp),
    /// The source has created times, but no longer has the row.
    Unknown,
}

impl Redeclarations {
    /// The ordinal of the versions that are added to the event at this position of a command.
    pub fn ordinal(&self, position: u32) -> u32 {
        let first = match self {
            Self::At(polls) => polls.first().map_or(0, |at| at.micros().unsigned_abs()),
            Self::All => 0,
        };
        let marks = u64::from(MARKED / BACKDATED_EVENTS_MAX);
        let mark = u32::try_from(first % marks).expect("a mark has fewer than 32 bits");
        MARKED + mark * BACKDATED_EVENTS_MAX + position
    }

    /// The versions without those that these redeclarations have added.
    pub fn originals(&self, versions: &[EventVersion]) -> Vec<EventVersion> {
        let added = self.ordinal(0)..=self.ordinal(BACKDATED_EVENTS_MAX - 1);
        let originals = versions.iter().filter(|it| !added.contains(&it.row.ordinal));
        originals.copied().collect()
    }

    /// For each distinct created time of an event, in ascending order, whether a new declaration has caused its version.
    pub fn of(&self, versions: &[EventVersion]) -> Vec<(Timestamp, bool)> {
        let mut times: Vec<Timestamp> = versions.iter().map(|it| it.row.created_time).collect();
        times.dedup();
        let Self::At(polls) = self else {
            return times.into_iter().map(|at| (at, true)).collect();
        };
        let mut found = Vec::with_capacity(times.len());
        for (position, &at) in (0..).zip(&times) {
            // A source adds a microsecond to avoid the event time, and to follow a version that is still in the future.
            let follows_first = position > 0 && at == times[0].plus_micros(position);
            let is_from = |poll: &Timestamp| {
                (*poll..=poll.plus_micros(1)).contains(&at) || follows_first && *poll <= at
            };
            found.push((at, polls.iter().any(is_from)));
        }
        found
    }
}
