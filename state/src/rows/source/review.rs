//! What a source that compares rows shows to its users, and what they decide. Since cluster version 5.
//!
//! For example, a nightly job empties a table. The reader finds that it would delete the whole view, and records a [`MassDeletion`] instead.
//! It deletes the rows only after a second read, or after an approval.
//!
//! Invariant: a reader changes a [`Review`] by compare-and-set, so it never overwrites a user's decision.

use minicbor::{Decode, Encode};

use crate::id::Timestamp;

/// Maximum length of [`Review::redeclared_at`] and of [`Review::reread_at`]; the oldest times are dropped.
pub const REDECLARATIONS_MAX: usize = 100;

/// The open questions about a source's rows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Review {
    /// The last read that removed most of the view, or more than the source's limit.
    #[n(0)]
    pub deletion: Option<MassDeletion>,
    /// The created times of the changes that a new declaration has caused since the last reread, in ascending order.
    #[n(1)]
    pub redeclared_at: Vec<Timestamp>,
    /// The reread that a user has requested, until it is complete.
    #[n(2)]
    pub requested: Option<RereadScope>,
    /// The last completed reread.
    #[n(3)]
    pub reread: Option<Reread>,
    /// The number of users' decisions. Each wakes the reader.
    #[n(4)]
    pub decisions: u64,
    /// The times that earlier rereads have taken from `redeclared_at`.
    #[n(5)]
    #[cbor(skip_if = "Vec::is_empty")]
    pub reread_at: Vec<Timestamp>,
}

/// A read that removes many rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct MassDeletion {
    #[n(0)]
    pub rows: u64,
    /// The rows of the view before it.
    #[n(1)]
    pub view_rows: u64,
    /// When it was found, or applied.
    #[n(2)]
    pub at: Timestamp,
    #[n(3)]
    pub stage: DeletionStage,
}

/// How far a [`MassDeletion`] has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DeletionStage {
    /// It waits for a second read.
    #[n(0)]
    Unconfirmed,
    /// It waits for an approval.
    #[n(1)]
    Held,
    #[n(2)]
    Approved,
    #[n(3)]
    Applied,
}

/// The changes that a reread extends into the past.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum RereadScope {
    /// Those of [`Review::redeclared_at`].
    #[n(0)]
    Redeclared,
    /// All of them, as in a first load.
    #[n(1)]
    Everything,
}

/// A completed reread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Reread {
    /// The number of events whose history it changed.
    #[n(0)]
    pub events: u64,
    /// When this or an earlier reread last changed an event.
    #[n(1)]
    pub changed_at: Option<Timestamp>,
}

/// A user's decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Decision {
    /// Allows a waiting deletion, or acknowledges an applied one.
    #[n(0)]
    ApproveDeletion,
    #[n(1)]
    Reread(#[n(0)] RereadScope),
    /// Accepts that the changes of a new declaration count from when they were read.
    #[n(2)]
    KeepHistory,
}

/// A compare-and-set on a [`Review`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ReviewChange {
    #[n(0)]
    pub from: Review,
    #[n(1)]
    pub to: Review,
}

impl Review {
    /// Whether nothing was recorded yet.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The times of all redeclarations that a reread applies, including those that it has applied before.
    pub fn redeclarations(&self) -> Vec<Timestamp> {
        [self.reread_at.as_slice(), &self.redeclared_at].concat()
    }

    /// Ends the requested reread.
    pub fn complete(&mut self, reread: Reread) {
        self.reread_at.append(&mut self.redeclared_at);
        if self.requested.take() == Some(RereadScope::Everything) {
            self.reread_at.clear();
        }
        self.reread_at
            .drain(..self.reread_at.len().saturating_sub(REDECLARATIONS_MAX));
        self.reread = Some(reread);
    }

    /// Records the created time of changes that a new declaration causes.
    pub fn add_redeclaration(&mut self, at: Timestamp) {
        if self.redeclared_at.len() >= REDECLARATIONS_MAX {
            self.redeclared_at.remove(0);
        }
        self.redeclared_at.push(at);
    }
}
