//! Empties the outboxes of stored streams.
//!
//! Each write to a stream leaves an *entry* in its group's outbox, under the write's log index. The entry says that the stream's views may
//! lack these events. One of two nodes removes it:
//!
//! - The *writer*, which served the push, derives the events before it responds, and acknowledges the entry within a second. While a
//!   derivation takes long, the writer *claims* the entry every few seconds.
//! - The group's *leader* derives the entries that have been neither written nor claimed for [`GRACE`]. This is a *drain*.
//!
//! For example, node 1 writes entry 70 at 0 s, claims it at 3 s because a view's group is electing a leader, and crashes at 4 s. The
//! leader of the stream's group sees no further claim, so it derives the entry at 13 s, and acknowledges it.
//!
//! [`Outboxes::step`] makes all decisions, and the [`Driver`] performs its effects. Pushes report their entries through a [`Handle`].
//!
//! Invariant: an entry is acknowledged only after every view has its events. Claims and timers only avoid repeated work.

mod driver;
mod effects;
mod handle;
mod held;
mod machine;
mod sweep;
#[cfg(test)]
mod tests;

use std::time::Duration;

use covey_state::rows::derivation::LogTime;
use covey_state::{GroupId, ViewId};

pub use driver::Driver;
pub use effects::drain;
pub use handle::{Handle, Written};
pub use machine::{Effect, Input, Outboxes};

/// The time between two [ticks](Input::Tick).
pub const INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader leaves an entry to its writer, after the write and after each claim.
pub const GRACE: Duration = Duration::from_secs(10);
/// How long a writer derives an entry before it claims it, and between two claims.
const CLAIM_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node retries an acknowledgment. Afterwards, it leaves the entry to the leader.
const ACKNOWLEDGMENT_TIME_MAX: Duration = Duration::from_secs(300);
/// The maximum number of outboxes that a node drains at once. Others take turns with them, page by page.
const DRAINS_MAX: usize = 8;
/// The number of entries in a page of a drain.
const PAGE_ENTRIES: usize = 32;

/// The outbox of one stream in one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutboxId {
    pub stream: ViewId,
    pub group: GroupId,
}

/// What a derivation has achieved. The group decides from it whether an acknowledgment removes an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Coverage {
    /// The catalog whose views have the events.
    pub catalog: LogTime,
    /// Whether it included [`covey_state::rows::derivation::OutboxEntry::dropped`]. Only a drain reads the entries, and so knows those.
    pub covers_dropped: bool,
}
