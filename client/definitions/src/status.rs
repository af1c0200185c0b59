//! The errors of planning and applying, which clients show with their next step.

use covey_client::code_of;
use covey_proto::{metadata, v1};
use tonic::{Code, Status};

/// An invalid definition.
pub(crate) fn rejected(message: String, next_step: &str) -> Status {
    with_next_step(Status::invalid_argument(message), next_step)
}

pub(crate) fn with_next_step(mut status: Status, next_step: &str) -> Status {
    set(&mut status, metadata::NEXT_STEP, next_step);
    status
}

/// Prefixes the message with the failed operation.
pub(crate) fn during(status: &Status, operation: &str) -> Status {
    let message = format!("{operation}: {}", status.message());
    let details = status.details().to_vec();
    Status::with_details_and_metadata(status.code(), message, details.into(), status.metadata().clone())
}

/// Whether a node may lack the RPC. With authentication, release 0.2 denies unknown ones.
pub fn is_unsupported(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::PermissionDenied)
}

/// Whether the same request may succeed later, or on another node.
pub(crate) fn is_temporary(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
    ) || code_of(status) == "busy"
}

pub(crate) fn failure(status: &Status) -> v1::ApplyFailure {
    let next_step = status
        .metadata()
        .get(metadata::NEXT_STEP)
        .and_then(|it| it.to_str().ok());
    v1::ApplyFailure {
        status: status.code().into(),
        message: status.message().to_owned(),
        code: code_of(status).to_owned(),
        next_step: next_step.unwrap_or_default().to_owned(),
    }
}

/// The error in a reply, as the failed call returned it.
pub fn failure_status(failure: v1::ApplyFailure) -> Status {
    let mut status = Status::new(failure.status.into(), failure.message);
    set(&mut status, metadata::CODE, &failure.code);
    with_next_step(status, &failure.next_step)
}

fn set(status: &mut Status, key: &'static str, value: &str) {
    if !value.is_empty()
        && let Ok(value) = value.parse()
    {
        status.metadata_mut().insert(key, value);
    }
}
