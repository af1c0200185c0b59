//! The audit record of a restore, a recovery or the promotion of a mirror.

use crate::access::{Action, Method, Object, ObjectKind};
use crate::governance::audit::{AuditBounds, AuditRecord, Operation, Outcome};
use crate::id::Timestamp;
use crate::key::Key;
use crate::machine::change::Change;
use crate::machine::clock::GroupClock;
use crate::machine::request::RequestId;
use crate::machine::state_reader::{Fault, StateReader};
use crate::machine::version::{ClusterFeature, ClusterVersion};

/// How a cluster was created from the data of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreEvent {
    /// The operation, and the origin of the data.
    pub operation: Operation,
    /// The operating system account that ran it.
    pub by: String,
    /// When it ran.
    pub at: Timestamp,
}

/// The changes that append the event to the control group's audit log. `cluster` is the new cluster's id.
///
/// # Errors
/// When the group cannot be read.
pub fn audit_restore(
    control: &dyn StateReader,
    cluster: u128,
    event: &RestoreEvent,
) -> Result<Vec<Change>, Fault> {
    let clock = control.get(&Key::Clock)?.map(GroupClock::try_from).transpose()?;
    let version = clock.map_or(ClusterVersion::V1, |clock| clock.version);
    if version.lacks(ClusterFeature::AccessControl) {
        return Ok(Vec::new());
    }
    let bounds = control
        .get(&Key::AuditBounds)?
        .map(AuditBounds::try_from)
        .transpose()?;
    let mut bounds = bounds.unwrap_or_else(AuditBounds::new);
    // Records have no operation before cluster version 3, so the object names it.
    let is_named = version.supports(ClusterFeature::AuditOperations);
    let (number, sealed) = bounds.append(AuditRecord {
        at: event.at,
        by: event.by.clone(),
        method: Method::Claimed,
        source: String::new(),
        action: Action::Alter,
        object: Object {
            kind: ObjectKind::Cluster,
            name: (!is_named).then(|| event.operation.name.clone()),
        },
        outcome: Outcome::Done,
        request: RequestId::Unique(cluster, 0),
        times: 1,
        before: None,
        after: None,
        change: None,
        operation: is_named.then(|| event.operation.clone()),
    });
    Ok(vec![
        Change::Put(Key::Audit(number), sealed.into()),
        Change::Put(Key::AuditBounds, bounds.into()),
    ])
}
