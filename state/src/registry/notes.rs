//! Notes on registered models and their versions: opaque strings stored for clients.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

/// Maximum number of notes per model or version.
pub const NOTES_MAX: usize = 1_000;
/// Maximum note length, in characters.
pub const NOTE_CHARS_MAX: usize = 100_000;

/// An update to notes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct NotesChange {
    /// The model's name.
    #[n(0)]
    pub model: String,
    /// The version; 0 for the model itself.
    #[n(1)]
    pub version: u64,
    /// Notes to set, by name.
    #[n(2)]
    pub set: BTreeMap<String, String>,
    /// Names of notes to remove; missing ones are ignored.
    #[n(3)]
    pub remove: Vec<String>,
}

/// The notes on a model or on one of its versions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Notes {
    /// Notes by name.
    #[n(0)]
    pub texts: BTreeMap<String, String>,
    /// When a note last changed.
    #[n(1)]
    pub changed_at: Timestamp,
}
