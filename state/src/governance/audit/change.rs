//! The two versions of a definition that an audit record holds.
//!
//! The state machine stores them, and readers derive the field differences, so the hash chain does not depend on how a release
//! displays fields.

use minicbor::{Decode, Encode};

use super::Definition;
use super::redaction::redact;
use super::truncation::truncate;

/// The maximum size of both versions together, in bytes.
const CHANGE_BYTES_MAX: usize = 32 << 10;
/// The maximum number of changed items per list in a truncated change.
const ITEMS_MAX: usize = 1_024;

/// A definition before and after a change, without secrets. It stays encoded, so that later releases compute the same seal.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DefinitionChange {
    #[cbor(n(0), with = "minicbor::bytes")]
    versions: Vec<u8>,
    /// Whether parts were omitted to fit the size limit.
    #[n(1)]
    pub is_truncated: bool,
}

impl DefinitionChange {
    /// The change between two versions, either of which may not exist; `None` if they are equal.
    pub fn new(before: Option<Definition>, after: Option<Definition>) -> Option<Self> {
        if before == after {
            return None;
        }
        let encode =
            |pair: &[Option<Definition>; 2]| minicbor::to_vec(pair).expect("writing to a Vec cannot fail");
        let mut pair = [before, after];
        redact(&mut pair);
        let mut versions = encode(&pair);
        let is_truncated = versions.len() > CHANGE_BYTES_MAX;
        let mut items_max = ITEMS_MAX;
        while versions.len() > CHANGE_BYTES_MAX {
            match items_max {
                0 => pair = [None, None],
                _ => truncate(&mut pair, items_max),
            }
            versions = encode(&pair);
            items_max /= 2;
        }
        Some(Self {
            versions,
            is_truncated,
        })
    }

    /// The definition before and after the change; `None` if the record is corrupt.
    pub fn versions(&self) -> Option<[Option<Definition>; 2]> {
        minicbor::decode(&self.versions).ok()
    }
}
