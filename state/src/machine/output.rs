//! Responses to applied commands, and their encoding for the proposer.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{NodeId, ViewId};
use crate::machine::rejection::Rejection;
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::topology::split::Shard;

/// A rejected row in an otherwise successful push.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct RefusedRow {
    /// Its position in the command.
    #[n(0)]
    pub ordinal: u32,
    /// The reason, naming field and value.
    #[n(1)]
    pub reason: String,
}

/// Why a valid row may not have the intended effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum RowWarning {
    /// It is stored already, and a later correction remains in effect.
    #[n(0)]
    Superseded,
    /// It is a new event, although it differs from a stored one only by a null in an added column.
    #[n(1)]
    DiffersByNull,
    /// It was dropped, because its entity was erased after its event time.
    #[n(2)]
    Suppressed,
    /// It was not merged, because its event is stored with another event time. Since cluster version 5.
    #[n(3)]
    OtherEventTime,
    /// It was merged, except for a late value that differs from the stored one. Since cluster version 5.
    #[n(4)]
    KeptValue,
    /// It was not merged, because its event is deleted. Since cluster version 5.
    #[n(5)]
    StaysDeleted,
}

/// The rows of a push whose event the view already had, by position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct KnownEvents {
    /// Those that add a version or delete the event.
    #[n(0)]
    pub corrected: Vec<u32>,
    /// Those that repeat a version.
    #[n(1)]
    pub repeated: Vec<u32>,
    /// The [deferred deletions](crate::rows::event::uploads::DeferredDeletion). A view without a stream reports them too.
    #[cbor(n(2), skip_if = "Vec::is_empty")]
    pub deferred: Vec<u32>,
}

impl KnownEvents {
    pub const fn is_empty(&self) -> bool {
        self.corrected.is_empty() && self.repeated.is_empty() && self.deferred.is_empty()
    }
}

/// The response to a successful command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum CommandOutput {
    /// The command succeeded and returns no value.
    #[n(0)]
    Done,
    #[n(1)]
    Node(#[n(0)] NodeId),
    /// The view's id and schema version.
    #[n(2)]
    View(#[n(0)] ViewId, #[n(1)] u32),
    /// The resulting number: a version, an epoch, a run, a revision or a sequence number.
    #[n(3)]
    Number(#[n(0)] u64),
    /// Accepted and rejected rows.
    #[n(4)]
    Rows {
        /// Rows that were accepted, deletions included.
        #[n(0)]
        accepted: u32,
        /// Rows stored as dead letters.
        #[n(1)]
        refused: Vec<RefusedRow>,
        /// Rows that were skipped because the group has them already.
        #[n(2)]
        #[cbor(skip_if = "is_zero")]
        #[serde(skip)]
        present: u32,
        /// Likely mistakes, each with the number of rows and the position of the first.
        #[cbor(n(3), skip_if = "BTreeMap::is_empty")]
        #[serde(skip)]
        warnings: BTreeMap<RowWarning, (u32, u32)>,
        /// For a view of a stream with an event key, since cluster version 4.
        #[cbor(n(4), skip_if = "KnownEvents::is_empty")]
        #[serde(skip)]
        known: KnownEvents,
    },
    /// Labels joined, and labels without a prediction.
    #[n(5)]
    Labels {
        /// Labels that matched a prediction.
        #[n(0)]
        joined: u32,
        /// Labels that did not.
        #[n(1)]
        unmatched: u32,
        /// How many of the unmatched labels are kept in case their prediction still arrives. `None` means zero.
        #[n(2)]
        #[serde(skip)]
        waiting: Option<u32>,
        /// Labels whose prediction id already had one. `None` means zero.
        #[n(3)]
        #[serde(skip)]
        repeated: Option<u32>,
        /// Labels that replaced an earlier one. `None` means zero.
        #[n(4)]
        #[serde(skip)]
        corrected: Option<u32>,
    },
    /// The result of a call that scores and records events.
    #[n(109)]
    Receipt(#[n(0)] crate::serving::receipt::Receipt),
    /// The response of a split group to a push, with the shard whose rows it covers.
    #[n(130)]
    Fragment(#[n(0)] Shard, #[n(1)] Box<CommandOutput>),
    /// The first use of a producer's sequence number.
    #[n(194)]
    SequenceClaim(#[n(0)] crate::rows::sequence_claim::SequenceClaim),
    /// The response to each member of a [combined entry](crate::machine::combined).
    #[n(196)]
    Combined(#[n(0)] Vec<CommandOutput>),
}

impl CommandOutput {
    /// The shard whose rows a response covers, and the response itself. That of an unsplit group covers all rows.
    pub fn fragment(&self) -> (Shard, &Self) {
        match self {
            Self::Fragment(shard, output) => (*shard, &**output),
            output => (Shard::ALL, output),
        }
    }

    /// Marks a response with the shard of a split group.
    pub fn within(self, shard: Option<Shard>) -> Self {
        match shard {
            Some(shard) => Self::Fragment(shard, Box::new(self)),
            None => self,
        }
    }
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "the encoder passes fields by reference"
)]
const fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The first byte of an outcome with numbered fields. At cluster version 1, the first byte is 0 for success or 1 for a rejection.
const NUMBERED_FIELDS_TAG: u8 = 2;

/// The bytes cannot be decoded as an outcome.
#[derive(Debug, thiserror::Error)]
#[error("a response cannot be decoded: {0}")]
pub struct DecodeOutcomeError(String);

/// Encodes an outcome for the proposer of the request, whose node supports `version`.
pub fn encode_outcome(outcome: &Result<CommandOutput, Rejection>, version: ClusterVersion) -> Vec<u8> {
    if version.lacks(ClusterFeature::NumberedFields) {
        return postcard::to_extend(outcome, Vec::new())
            .expect("a response contains only types that postcard can serialize");
    }
    let mut bytes = vec![NUMBERED_FIELDS_TAG];
    minicbor::encode(outcome, &mut bytes).expect("writing to a Vec cannot fail");
    bytes
}

/// Decodes the bytes of [`encode_outcome`].
///
/// # Errors
/// When the bytes are malformed, or contain a response that requires a newer binary.
pub fn decode_outcome(bytes: &[u8]) -> Result<Result<CommandOutput, Rejection>, DecodeOutcomeError> {
    match bytes.split_first() {
        Some((&NUMBERED_FIELDS_TAG, body)) => {
            minicbor::decode(body).map_err(|error| DecodeOutcomeError(error.to_string()))
        }
        _ => postcard::from_bytes(bytes).map_err(|error| DecodeOutcomeError(error.to_string())),
    }
}
