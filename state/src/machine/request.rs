//! Requests: commands with an id that makes them idempotent.
//!
//! Invariant: a request id is applied once. Retries within the retention period get the same response and change nothing; later
//! retries are rejected.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::{Object, ObjectKind};
use crate::command::Command;
use crate::governance::audit::Origin;
use crate::id::Timestamp;
use crate::machine::output::CommandOutput;
use crate::machine::rejection::Rejection;
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::producer::ProducerId;
use crate::time_span::DAY;

/// How long responses are cached, in microseconds of the group's clock.
pub const RETENTION_MICROS: i64 = DAY;
/// Maximum number of cached responses deleted per request, at cluster version 1.
pub const EVICTIONS_PER_REQUEST: usize = 2;

/// A request's idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub enum RequestId {
    /// A random id, with a part number for requests split across groups or entries.
    #[n(0)]
    Unique(#[n(0)] u128, #[n(1)] u32),
    /// A producer name and sequence number, also with a part number.
    #[n(1)]
    Producer(#[n(0)] String, #[n(1)] u64, #[n(2)] u32),
}

impl RequestId {
    /// The producer that a client has named, if any.
    pub fn producer(&self) -> Option<ProducerId> {
        match self {
            Self::Producer(name, ..) => ProducerId::of(name),
            Self::Unique(..) => None,
        }
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unique(id, part) => write!(f, "{id:032x}.{part}"),
            Self::Producer(producer, sequence, part) => write!(f, "{producer}:{sequence}.{part}"),
        }
    }
}

/// The payload of a log entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Request {
    /// The id, which retries share.
    #[n(0)]
    pub id: RequestId,
    /// The proposer's clock when the request was first made; it never moves the group's clock backwards.
    #[n(1)]
    pub at: Timestamp,
    /// The user who sent it, for the audit trail.
    #[n(2)]
    pub by: String,
    /// The command to apply.
    #[n(3)]
    pub command: Command,
    /// The cluster version that the proposer knows of.
    #[n(4)]
    #[serde(skip, default = "ClusterVersion::first")]
    pub version: ClusterVersion,
    /// Audit metadata, if the request is to be audited once applied.
    #[n(5)]
    #[serde(skip)]
    pub origin: Option<Origin>,
}

/// A cached response at cluster version 1.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct LegacyResponse {
    /// The group's clock when it was decided.
    #[n(0)]
    pub at: Timestamp,
    /// The response.
    #[n(1)]
    pub outcome: Result<CommandOutput, Rejection>,
}

/// The record of a producer that numbers its requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Producer {
    /// Responses up to this sequence number have been deleted; `None` while none has.
    #[n(0)]
    pub floor: Option<u64>,
    /// The highest sequence number in each unexpired response bucket, oldest first.
    #[n(1)]
    pub recent: Vec<(Timestamp, u64)>,
    /// The time of its last response.
    #[n(2)]
    pub responded_at: Timestamp,
}

/// The first byte of an entry whose fields are encoded by position, the format of cluster version 1.
const POSITIONAL: u8 = 1;
/// The first byte of an entry with numbered fields.
const NUMBERED: u8 = 2;

/// A log entry that this binary cannot decode.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The entry was written by a newer binary.
    #[error(
        "log entry has format {0}, this binary understands {POSITIONAL} and {NUMBERED}: start a newer one"
    )]
    Format(u8),
    /// The entry holds something that only a newer binary knows.
    #[error("log entry was written by a newer binary: start that one")]
    Newer(#[source] minicbor::decode::Error),
    /// The entry is empty.
    #[error("log entry is empty")]
    Empty,
    /// The entry is corrupt.
    #[error("log entry cannot be decoded")]
    Corrupt(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl DecodeError {
    /// Whether a newer binary would understand the entry.
    pub const fn is_newer(&self) -> bool {
        match self {
            Self::Format(_) | Self::Newer(_) => true,
            Self::Empty | Self::Corrupt(_) => false,
        }
    }

    fn positional(error: postcard::Error) -> Self {
        Self::Corrupt(Box::new(error))
    }

    fn numbered(error: minicbor::decode::Error) -> Self {
        if error.is_unknown_variant() {
            Self::Newer(error)
        } else {
            Self::Corrupt(Box::new(error))
        }
    }
}

impl Request {
    /// Rejects a command that the cluster version does not support yet.
    pub fn check_version(&self) -> Result<(), Rejection> {
        let needed = self.command.required_version();
        if needed <= self.version {
            return Ok(());
        }
        Err(Rejection::WrongState {
            kind: "cluster version".to_owned(),
            name: self.version.to_string(),
            state: format!("too old for this, which came with version {needed}"),
            hint: "let every node run the new release, then `covey upgrade finalize`".to_owned(),
        })
    }

    /// Replaces audited objects of a kind that the cluster version does not have yet with the cluster.
    pub fn replace_newer_objects(&mut self) {
        if self.version.supports(ClusterFeature::Projects) {
            return;
        }
        let replace = |origin: &mut Origin| {
            if origin.object.kind == ObjectKind::Project {
                origin.object = Object::all(ObjectKind::Cluster);
            }
        };
        self.origin.iter_mut().for_each(replace);
        if let Command::Observe(observations) = &mut self.command {
            observations.iter_mut().map(|it| &mut it.origin).for_each(replace);
        }
    }

    /// The bytes of a log entry: a format byte, then the request. Every node that supports the cluster version
    /// [`Self::version`] can decode them.
    pub fn encode(&self) -> Vec<u8> {
        if self.version.lacks(ClusterFeature::NumberedFields) {
            return postcard::to_extend(self, vec![POSITIONAL])
                .expect("a request contains only types that postcard can serialize");
        }
        let mut entry = vec![NUMBERED];
        minicbor::encode(self, &mut entry).expect("writing to a Vec cannot fail");
        entry
    }

    /// Decodes a log entry.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        match body(bytes)? {
            (POSITIONAL, body) => postcard::from_bytes(body).map_err(DecodeError::positional),
            (_, body) => minicbor::decode(body).map_err(DecodeError::numbered),
        }
    }

    /// Reads only [`Request::at`].
    pub fn time_of(bytes: &[u8]) -> Result<Timestamp, DecodeError> {
        Self::head_of(bytes).map(|(_, at)| at)
    }

    /// Reads only the ID and the time, which come first in an entry.
    pub(crate) fn head_of(bytes: &[u8]) -> Result<(RequestId, Timestamp), DecodeError> {
        match body(bytes)? {
            (POSITIONAL, body) => {
                let first = postcard::take_from_bytes(body);
                first.map(|(head, _)| head).map_err(DecodeError::positional)
            }
            (_, body) => {
                let mut fields = minicbor::Decoder::new(body);
                let head = fields
                    .array()
                    .and_then(|_| Ok((fields.decode()?, fields.decode()?)));
                head.map_err(DecodeError::numbered)
            }
        }
    }
}

/// Whether a number can be omitted from an entry.
pub(crate) const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Whether a flag can be omitted from an entry or record.
pub(crate) const fn is_false(flag: &bool) -> bool {
    !*flag
}

/// Splits an entry into its supported format byte and its body.
fn body(bytes: &[u8]) -> Result<(u8, &[u8]), DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some((&format @ (POSITIONAL | NUMBERED), body)) => Ok((format, body)),
        Some((&format, _)) => Err(DecodeError::Format(format)),
    }
}
