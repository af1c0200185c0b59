//! A group's tamper-evident audit log.
//!
//! Records form a hash chain: each seal is the SHA-256 of the previous seal and the record. Modifying, removing or inserting a
//! record requires resealing all later ones, which an external copy of the last seal also detects.
//!
//! Each change to a definition gets its own record. High-volume events, such as rows, labels, reads and denials, are aggregated
//! for [`AGGREGATION_WINDOW_MICROS`] into one record per principal, source, operation, object and outcome.
//!
//! Invariants: records contain names and definitions, never feature values, rejection messages or secrets; records expire oldest first.

mod change;
mod definition;
mod effect;
mod redaction;
mod target;
mod truncation;

use std::ops::ControlFlow;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use self::target::target_key;
use crate::access::{AUDIT_RETENTION_MICROS, Action, Method, Object};
use crate::command::Command;
use crate::id::{Digest, Timestamp};
use crate::key::Key;
use crate::machine::request::RequestId;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::Record;
use crate::registry::tracking::{RunChange, TrackingCommand};
use crate::time_span::MINUTE;

pub use self::change::DefinitionChange;
pub use self::definition::Definition;
pub use self::effect::Effect;
pub(crate) use self::effect::{alter, write};

/// The period over which high-volume requests are aggregated into one record, in microseconds.
pub const AGGREGATION_WINDOW_MICROS: i64 = 10 * MINUTE;
/// The maximum length of a string in an audit record, in bytes.
const TEXT_BYTES_MAX: usize = 255;

/// A string as an audit record can hold it: truncated, and without control characters.
pub fn recordable(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, "?")
}

/// What a request did or attempted. Requires cluster version 3.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Operation {
    /// Its name, such as `set alias`.
    #[n(0)]
    pub name: String,
    /// Its arguments, such as the alias and the version; may be empty.
    #[n(1)]
    pub detail: String,
}

impl Operation {
    /// An operation with a [`recordable`] name and detail.
    pub fn new(name: &str, detail: &str) -> Self {
        Self {
            name: recordable(name),
            detail: recordable(detail),
        }
    }

    /// Whether the detail has reached its size limit, so that its end may be missing.
    pub fn is_detail_full(&self) -> bool {
        self.detail.len() + char::MAX.len_utf8() > TEXT_BYTES_MAX
    }

    /// An operation that is known only by its permission, such as `alter model`.
    pub fn of_permission(action: Action, object: &Object) -> Self {
        Self::new(&format!("{action} {}", object.kind), "")
    }
}

/// Audit metadata from the node that received a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Origin {
    /// The authentication method.
    #[n(0)]
    pub method: Method,
    /// The source address, without a port.
    #[n(1)]
    pub source: String,
    /// The requested action.
    #[n(2)]
    pub action: Action,
    /// The target object.
    #[n(3)]
    pub object: Object,
    /// Audit log retention, in microseconds.
    #[n(4)]
    pub kept_micros: i64,
    /// The operation, since cluster version 3.
    #[n(5)]
    #[serde(skip)]
    pub operation: Option<Operation>,
    /// For the request of a job, pipeline or schedule: the user to whom it is attributed.
    #[n(6)]
    #[serde(skip)]
    pub on_behalf_of: Option<String>,
    /// For a request that may need an approval: the creator of the sender's token, the creator of that one, and so on.
    #[cbor(n(7), skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub creators: Vec<String>,
    /// The account that pushed rows count toward, if it is not [`Method::account`]. Set since cluster version 4.
    #[n(8)]
    #[serde(skip)]
    pub account: Option<String>,
    /// The owner of the object that the request may create, since cluster version 4.
    #[n(20)]
    #[serde(skip)]
    pub owner: Option<crate::access::WorkOwner>,
}

impl Command {
    /// Whether the command may create an object that records [`Origin::owner`].
    pub fn records_owner(&self) -> bool {
        match self {
            Self::PutPipeline(_) | Self::PutDeployment(_) | Self::SubmitJob { .. } => true,
            Self::Source(command) => matches!(command, crate::rows::source::SourceCommand::Put(_)),
            Self::Backup(command) => matches!(**command, crate::topology::backup::BackupCommand::Put(_)),
            Self::Access(crate::access::AccessCommand::CreateToken(spec)) => spec.job.is_some(),
            _ => false,
        }
    }

    /// Whether the command is so frequent that the audit log aggregates it instead of recording each one.
    pub const fn is_high_volume(&self) -> bool {
        matches!(
            self,
            Self::PushRows { .. }
                | Self::PushTraced(_)
                | Self::PushColumns(_)
                | Self::Combine(_)
                | Self::Alert(crate::monitoring::alerting::AlertCommand::RecoveryPoint(..))
                | Self::RecordLabels { .. }
                | Self::SubmitLabels(_)
                | Self::KeepReceipt(_)
                | Self::ClaimSequence(_)
                | Self::Track(TrackingCommand::ChangeRun(
                    _,
                    RunChange::Log(_) | RunChange::PutFile(..)
                ))
        )
    }
}

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Outcome {
    /// It succeeded.
    #[n(0)]
    Done,
    /// The principal lacked permission.
    #[n(1)]
    Denied,
}

/// Audited requests that changed nothing in the log: denials, failed logins and reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Observation {
    /// The principal.
    #[n(0)]
    pub by: String,
    /// Metadata from the receiving node.
    #[n(1)]
    pub origin: Origin,
    #[n(2)]
    pub outcome: Outcome,
    /// The last of these requests.
    #[n(3)]
    pub request: RequestId,
    /// The request count, at least 1.
    #[n(4)]
    pub times: u64,
}

/// An audit log record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct AuditRecord {
    /// The time of the request (the last one, if aggregated), by the group's clock.
    #[n(0)]
    pub at: Timestamp,
    /// The principal.
    #[n(1)]
    pub by: String,
    /// The authentication method.
    #[n(2)]
    pub method: Method,
    /// The source address.
    #[n(3)]
    pub source: String,
    /// The attempted action.
    #[n(4)]
    pub action: Action,
    /// The target object.
    #[n(5)]
    pub object: Object,
    #[n(6)]
    pub outcome: Outcome,
    /// The request (the last one, if aggregated).
    #[n(7)]
    pub request: RequestId,
    /// The request count.
    #[n(8)]
    pub times: u64,
    /// SHA-256 of the object's record before the change; `None` if there was none.
    #[n(9)]
    pub before: Option<Digest>,
    /// SHA-256 of the object's record after the change.
    #[n(10)]
    pub after: Option<Digest>,
    /// The operation, since cluster version 3.
    #[n(11)]
    #[serde(skip)]
    pub operation: Option<Operation>,
    /// The changed definition, since cluster version 4.
    #[n(12)]
    #[serde(skip)]
    pub change: Option<DefinitionChange>,
}

impl AuditRecord {
    /// The operation. For a record from before cluster version 3, it is derived from the permission.
    pub fn operation_or_permission(&self) -> Operation {
        let derived = || Operation::of_permission(self.action, &self.object);
        self.operation.clone().unwrap_or_else(derived)
    }

    /// Computes this record's seal, chained to the previous seal `last`.
    pub(crate) fn seal(&self, last: Digest) -> Digest {
        let mut bytes = last.as_bytes().to_vec();
        minicbor::encode(self, &mut bytes).expect("writing to a Vec cannot fail");
        Digest::of(&bytes)
    }

    /// The key by which requests are aggregated.
    pub fn aggregation_key(&self) -> Digest {
        let parts = (
            &self.by,
            self.method,
            &self.source,
            self.action,
            (&self.object, self.outcome),
        );
        let mut bytes = minicbor::to_vec(parts).expect("writing to a Vec cannot fail");
        if let Some(operation) = &self.operation {
            minicbor::encode(operation, &mut bytes).expect("writing to a Vec cannot fail");
        }
        Digest::of(&bytes)
    }
}

/// An audit record with its seal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct SealedRecord {
    #[n(0)]
    pub record: AuditRecord,
    /// SHA-256 of the previous seal and the record.
    #[n(1)]
    pub seal: Digest,
}

/// The bounds of a group's audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct AuditBounds {
    /// The number of the oldest retained record. Numbers start at 1.
    #[n(0)]
    pub first: u64,
    /// The seal before that record.
    #[n(1)]
    pub before: Digest,
    /// The next record number.
    #[n(2)]
    pub next: u64,
    /// The seal of the newest record.
    #[n(3)]
    pub seal: Digest,
    /// The day of the newest record.
    #[n(4)]
    pub day: Timestamp,
    /// The most recently configured retention, in microseconds.
    #[n(5)]
    pub kept_micros: i64,
}

impl Default for AuditBounds {
    fn default() -> Self {
        Self::new()
    }
}

impl AuditBounds {
    /// The bounds of an empty audit log.
    pub fn new() -> Self {
        let seal = Digest::of(&[]);
        Self {
            first: 1,
            before: seal,
            next: 1,
            seal,
            day: Timestamp::MIN,
            kept_micros: AUDIT_RETENTION_MICROS,
        }
    }

    /// Extends the chain by a record. Returns its number, and the record with its seal.
    pub fn append(&mut self, record: AuditRecord) -> (u64, SealedRecord) {
        let number = self.next;
        let seal = record.seal(self.seal);
        self.next = number + 1;
        self.seal = seal;
        (number, SealedRecord { record, seal })
    }
}

/// The result of verifying an audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditIntegrity {
    /// No record is modified or missing.
    Intact,
    /// The first record that is modified or missing.
    Broken {
        number: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
}

/// Verifies a group's audit log record by record, so that the log can be read in pages.
#[derive(Debug)]
pub struct AuditVerifier {
    bounds: AuditBounds,
    /// The expected number of the next record, and the previous seal.
    next: u64,
    seal: Digest,
    broken: Option<(u64, &'static str)>,
}

impl AuditVerifier {
    /// Starts verifying the audit log with these bounds; `None` means an empty log.
    pub fn new(bounds: Option<AuditBounds>) -> Self {
        let bounds = bounds.unwrap_or_default();
        Self {
            next: bounds.first,
            seal: bounds.before,
            broken: None,
            bounds,
        }
    }

    /// The bounds of the audit log.
    pub const fn bounds(&self) -> &AuditBounds {
        &self.bounds
    }

    /// Verifies the next record. Breaks at the first mismatch.
    pub fn verify_record(&mut self, number: u64, sealed: &SealedRecord) -> ControlFlow<()> {
        self.seal = sealed.record.seal(self.seal);
        if number != self.next {
            let number = self.next.min(number);
            self.broken = Some((number, "it is missing, or not where the trail begins"));
        } else if self.seal != sealed.seal {
            self.broken = Some((number, "it is not what was sealed"));
        } else {
            self.next += 1;
            return ControlFlow::Continue(());
        }
        ControlFlow::Break(())
    }

    /// Returns the result after all records have been verified.
    pub fn finish(self) -> (AuditBounds, AuditIntegrity) {
        let Self {
            bounds,
            next,
            seal,
            mut broken,
        } = self;
        if broken.is_none() && (next, seal) != (bounds.next, bounds.seal) {
            let last = bounds.next.saturating_sub(1);
            broken = Some((next.min(last), "the trail should end with another one"));
        }
        let integrity = match broken {
            Some((number, reason)) => AuditIntegrity::Broken { number, reason },
            None => AuditIntegrity::Intact,
        };
        (bounds, integrity)
    }
}

/// Verifies every record in a group's audit log against its seal, oldest first. Also returns the log's bounds.
///
/// # Errors
/// When the map cannot be read.
pub fn verify(view: &dyn StateReader) -> Result<(AuditBounds, AuditIntegrity), Fault> {
    let bounds = match view.get(&Key::AuditBounds)? {
        Some(Record::AuditBounds(bounds)) => Some(bounds),
        _ => None,
    };
    let mut verifier = AuditVerifier::new(bounds);
    view.scan_borrowed(&Key::Audit(0), &mut |key, record| match (key, record) {
        (Key::Audit(number), Record::Audit(sealed)) => verifier.verify_record(*number, sealed),
        _ => ControlFlow::Break(()),
    })?;
    Ok(verifier.finish())
}
