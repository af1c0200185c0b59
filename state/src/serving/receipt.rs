//! Receipts: the results of calls that score and record events (`docs/internals/design/serving.md`).
//!
//! A receipt is a command whose response is the receipt itself. A group caches the response to every request, so the first receipt
//! under a request id is returned to all attempts, on every node. Erasure replaces it with a tombstone.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::id::Timestamp;
use crate::key::Key;
use crate::machine::expiry::{RESPONSE_BUCKET_MICROS, response_bucket};
use crate::machine::output::CommandOutput;
use crate::machine::request::{RETENTION_MICROS, RequestId};
use crate::record::Record;

/// Maximum size of a receipt's result and key digests, in bytes.
pub const RESULT_BYTES_MAX: usize = 1 << 20;

/// The result of one attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Receipt {
    /// The [`digest`] of the events, which tells a retry from a reused request id.
    #[n(0)]
    pub events: u128,
    /// A random number that identifies the attempt.
    #[n(1)]
    pub attempt: u64,
    /// The scores and outputs, as the serving layer encodes them. They include no keys and no features.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub result: Vec<u8>,
    /// The deployment that scored the events.
    #[n(3)]
    pub deployment: String,
    /// The [`key_digest`] of every entity whose features were read or whose events were recorded. Erasure finds the receipt by them.
    #[n(4)]
    pub key_digests: BTreeSet<u64>,
    /// Whether this is a tombstone, in which all other fields are empty.
    #[n(5)]
    pub is_erased: bool,
}

impl Receipt {
    /// The size that [`RESULT_BYTES_MAX`] limits.
    pub fn bytes(&self) -> usize {
        self.result.len() + self.key_digests.len() * size_of::<u64>()
    }

    /// The keys under which a group whose clock is at `now` may have the response to this request.
    pub fn keys(id: &RequestId, now: Timestamp) -> Vec<Key> {
        let newest = response_bucket(now);
        let key = |back: i64| Key::Response(newest.plus_micros(-back * RESPONSE_BUCKET_MICROS), id.clone());
        (0..=RETENTION_MICROS / RESPONSE_BUCKET_MICROS).map(key).collect()
    }

    /// The receipt in the record under one of those keys.
    pub fn from_record(record: Record) -> Option<Self> {
        let Record::CachedResponse(cached) = record else {
            return None;
        };
        match cached.outcome {
            Ok(CommandOutput::Receipt(receipt)) => Some(receipt),
            _ => None,
        }
    }
}

/// The hash of an entity's stored name and its join keys, in their declared order and in the string form in which erasure compares them.
pub fn key_digest(entity: &str, key: &[String]) -> u64 {
    let bytes = digest(&(entity, key)).to_be_bytes();
    u64::from_be_bytes(*bytes.first_chunk().expect("a digest has 16 bytes"))
}

/// A hash that is equal on all nodes and in all releases.
pub fn digest(value: &impl Encode<()>) -> u128 {
    let mut bytes = Vec::new();
    minicbor::encode(value, &mut bytes).expect("writing to a Vec cannot fail");
    let hash = Sha256::digest(&bytes);
    u128::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
}
