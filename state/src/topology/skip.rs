//! Skipped log entries: those that stopped every replica of a group, and that an operator has set aside.
//!
//! For example, applying the push at index 17 of group 3 panics. After `covey group skip-entry g3 17`, each replica decides
//! [`SkipCommand::Keep`] in its place, which stores the push as a [`SkippedEntry`] and rejects its request. A later entry,
//! [`SkipCommand::Confirm`], finds any replica that has applied the push instead.
//!
//! Invariant: the record of a skipped entry is never deleted, only its contents.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::id::{GroupId, Timestamp};
use crate::machine::request::{DecodeError, Request};
use crate::machine::version::ClusterFeature;

/// The sender of the steps that no operator sends.
pub const SKIPPER: &str = "covey";

/// A step of skipping an entry. Needs cluster version 5.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum SkipCommand {
    /// Keeps the entry with these bytes instead of applying it. No node proposes this; see [`Request::skipping`].
    #[n(0)]
    Keep(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// Checks that the replica has skipped an entry, and records who ordered that. Any other replica stops as corrupt.
    #[n(1)]
    Confirm {
        #[n(0)]
        group: GroupId,
        #[n(1)]
        index: u64,
    },
}

/// A log entry that was not applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct SkippedEntry {
    /// When it was proposed.
    #[n(0)]
    pub at: Timestamp,
    /// The encoded request; empty once it has been deleted or erased.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub contents: Vec<u8>,
    /// The operator who ordered the skip, once the order is confirmed.
    #[n(2)]
    pub skipped_by: Option<String>,
}

/// How messages and audit records name an entry.
pub fn entry_name(group: GroupId, index: u64) -> String {
    format!("{index} of group {group}")
}

/// The command line that skips an entry.
pub fn skip_command(group: GroupId, index: u64) -> String {
    format!("covey group skip-entry {group} {index}")
}

/// An entry's operation, sender, request ID and size. It reveals none of its data.
pub fn summarize(entry: &[u8]) -> String {
    let bytes = entry.len();
    // Decoding may be what has stopped the group.
    let Ok(Ok(request)) = std::panic::catch_unwind(|| Request::decode(entry)) else {
        return format!("{bytes} bytes that cannot be decoded");
    };
    let effect = request.command.effect();
    let operation = effect.as_ref().map_or("internal step", |it| &it.operation.name);
    format!(
        "{operation} by {}, request {}, {bytes} bytes",
        request.by, request.id
    )
}

impl Request {
    /// The request that is decided in place of a skipped entry. It depends only on the entry, so all replicas agree on it. The
    /// entry's command is not decoded, because that may be what panics.
    ///
    /// # Errors
    /// When the entry's ID and time cannot be decoded.
    pub fn skipping(entry: &[u8]) -> Result<Self, DecodeError> {
        let (id, at) = Self::head_of(entry)?;
        Ok(Self {
            id,
            at,
            by: SKIPPER.to_owned(),
            command: Command::Skip(SkipCommand::Keep(entry.to_vec())),
            version: ClusterFeature::SkippedEntries.since(),
            origin: None,
        })
    }
}
