//! Converts a failure into a gRPC status.

use std::error::Error as _;

use covey_proto::details::Detail;
use covey_proto::metadata;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::{Failure, MissingChunk, chain, format_timestamps, retry};

/// The longest error message that is repeated in the field details, because response headers are limited in size.
pub(super) const DETAILED_MAX: usize = 1_000;

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let (code, name) = failure.code();
        let text = format_timestamps(&chain(&failure));
        let mut status = match (&failure, failure.field()) {
            (Failure::Busy { retry_after, .. }, _) => retry::busy(text, *retry_after),
            (_, Some(fault)) if text.len() <= DETAILED_MAX => {
                let details = Detail::Field(fault).encode_status(code, &text);
                Self::with_details(code, text, details)
            }
            _ => Self::new(code, text),
        };
        status
            .metadata_mut()
            .insert(metadata::CODE, MetadataValue::from_static(name));
        if let Some(missing) = failure.source().and_then(|source| source.downcast_ref()) {
            let value = match missing {
                MissingChunk::Lost => metadata::ARTIFACT_LOST,
                MissingChunk::Unreachable => "unreachable",
            };
            status
                .metadata_mut()
                .insert(metadata::MISSING_ARTIFACT, MetadataValue::from_static(value));
        }
        status
    }
}
