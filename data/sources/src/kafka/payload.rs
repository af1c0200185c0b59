//! The keys and values of messages, once their format is decoded.

use covey_files::to_json;
use covey_state::Value;
use serde_json::Value as Json;

/// A decoded value.
pub enum Payload<'a> {
    /// JSON text that is not parsed or validated yet.
    Text(&'a [u8]),
    /// A value with its logical types decoded. Null is a tombstone.
    Value(Json),
}

/// Decodes the formats of one batch's messages.
pub trait Payloads {
    /// Decodes a message's value.
    ///
    /// # Errors
    /// The reason for a dead letter.
    fn value<'a>(&self, bytes: &'a [u8]) -> Result<Payload<'a>, String>;

    /// Decodes a message's key.
    ///
    /// # Errors
    /// The reason for a dead letter.
    fn key(&self, bytes: &[u8]) -> Result<Json, String>;
}

impl Payload<'_> {
    /// The parsed value.
    ///
    /// # Errors
    /// If it is not valid JSON.
    pub fn into_value(self) -> Result<Json, String> {
        match self {
            Self::Text(text) => {
                serde_json::from_slice(text).map_err(|error| format!("it is not a JSON object ({error})"))
            }
            Self::Value(value) => Ok(value),
        }
    }
}

/// Bytes, in base64.
pub fn bytes_to_json(bytes: &[u8]) -> Json {
    to_json(&Value::Bytes(bytes.into()))
}

/// A key or header as a string; `None` if it is binary, such as a big-endian integer.
pub fn text_to_json(bytes: &[u8]) -> Option<Json> {
    let text = std::str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'));
    text.map(Json::from)
}

/// A float as JSON. NaN is null. Infinity is a string, which a numeric column reads as missing.
pub fn float_to_json(number: f64) -> Json {
    if number.is_infinite() { number.to_string().into() } else { number.into() }
}
