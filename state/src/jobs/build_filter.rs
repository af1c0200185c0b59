//! The examples that erasures remove from a running training set build.
//!
//! For example, a card is erased while a build reads its payments. The erasure adds the hashes of their IDs to the job, and the
//! coordinator leaves these examples out before it registers the result.
//!
//! Invariants: a filter holds no erased value; a build registers its result only if it has applied all of its filters.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::value::DataType;

/// The maximum number of hashes in all filters of a build. One that needs more is withdrawn.
pub const HASHES_MAX: usize = 100_000;

/// What an erasure requires of a running build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum BuildFilter {
    /// The result must be without these examples.
    #[n(0)]
    Examples(#[n(0)] HashedRows),
    /// The uploaded spine must be without these rows.
    #[n(1)]
    Spine(#[n(0)] HashedRows),
    /// The result has examples that cannot be told apart from the others, so it is withdrawn.
    #[n(2)]
    Everything,
}

/// Rows of a file, by the hashes of their values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct HashedRows {
    /// The columns, each with the type that it is read as; `None` for the file's own.
    #[cbor(n(0), with = "crate::machine::packed")]
    pub columns: Vec<(String, Option<DataType>)>,
    /// Whether there is one column, whose lists match by any of their elements.
    #[n(1)]
    pub by_element: bool,
    /// See [`hash`].
    #[n(2)]
    pub hashes: BTreeSet<u64>,
}

impl BuildFilter {
    /// The number of its hashes.
    pub fn hashes(&self) -> usize {
        match self {
            Self::Examples(rows) | Self::Spine(rows) => rows.hashes.len(),
            Self::Everything => 0,
        }
    }
}

/// The hash of a row's values for the job with this ID. It is stored, so it must not change.
pub fn hash(job: &str, values: &[String]) -> u64 {
    let mut bytes = Vec::new();
    for text in std::iter::once(job).chain(values.iter().map(String::as_str)) {
        bytes.extend((text.len() as u64).to_be_bytes());
        bytes.extend(text.as_bytes());
    }
    let digest = Digest::of(&bytes);
    u64::from_be_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_the_start_of_the_sha_256_of_the_prefixed_texts() {
        // From Python's `hashlib`.
        assert_eq!(hash("job", &["7".to_owned()]), 0xa674_8ac8_369c_b235);
    }
}
