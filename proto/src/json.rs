//! The protobuf JSON mapping for API messages: lowerCamelCase field names (`.proto` names are also accepted), 64-bit integers as
//! strings, enums by name, and default values omitted.
//!
//! JSON is transcoded directly to and from the wire format, because an intermediate dynamic message can take 40 times as much
//! memory as the JSON. Invariants: no buffer grows before the caller has reserved the memory; unknown fields are rejected by
//! name; a response is never partially written.

mod budgeted_buffer;
mod read;
mod scalar;
#[cfg(test)]
mod tests;
mod wire;
mod write;

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor};

use crate::convert::InvalidField;
use crate::{FILE_DESCRIPTOR_SET, SERVICES};

/// All descriptors, including source comments.
pub(crate) static SCHEMA: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("the build script writes a valid descriptor set")
});

/// The caller's opaque error for a failed memory reservation.
pub type ReserveError = Box<dyn std::error::Error + Send + Sync>;

/// Reserves the given number of additional bytes.
type ReserveFn<'p> = dyn FnMut(u64) -> Result<(), ReserveError> + 'p;

/// A transcoding error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The JSON does not match the message type.
    #[error(transparent)]
    Invalid(#[from] InvalidField),
    /// The encoded message does not match its descriptor.
    #[error("the encoded message is not valid: {0}")]
    Malformed(String),
    /// The memory reservation failed.
    #[error("not enough memory for the message")]
    OutOfMemory(#[source] ReserveError),
}

impl From<prost::DecodeError> for Error {
    fn from(error: prost::DecodeError) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// A method of a public service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Method(MethodDescriptor);

impl Method {
    /// Looks up a method by name, such as `covey.v1.Serving/Predict`.
    pub fn from_name(name: &str) -> Option<Self> {
        let (service, method) = name.split_once('/')?;
        if !SERVICES.contains(&service) {
            return None;
        }
        let service = SCHEMA.get_service_by_name(service)?;
        service.methods().find(|known| known.name() == method).map(Self)
    }

    pub fn is_unary(&self) -> bool {
        !self.0.is_client_streaming() && !self.0.is_server_streaming()
    }

    /// Transcodes a JSON request to the wire format. Empty input is an empty message. Calls `reserve` before allocating more memory.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the path of the field, or [`Error::OutOfMemory`].
    pub fn request_from_json(
        &self,
        json: &[u8],
        reserve: impl FnMut(u64) -> Result<(), ReserveError>,
    ) -> Result<Vec<u8>, Error> {
        to_message(&self.0.input(), json, reserve)
    }

    /// Transcodes an encoded response to JSON.
    ///
    /// # Errors
    /// [`Error::Malformed`], or [`Error::OutOfMemory`].
    pub fn response_to_json(
        &self,
        message: &[u8],
        mut reserve: impl FnMut(u64) -> Result<(), ReserveError>,
    ) -> Result<Vec<u8>, Error> {
        write::json(&self.0.output(), message, &mut reserve)
    }
}

fn to_message(
    descriptor: &MessageDescriptor,
    json: &[u8],
    mut reserve: impl FnMut(u64) -> Result<(), ReserveError>,
) -> Result<Vec<u8>, Error> {
    match json.trim_ascii() {
        [] => Ok(Vec::new()),
        json => read::message(descriptor, json, &mut reserve),
    }
}
