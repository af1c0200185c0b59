//! The keyed hash that identifies an entity in the suppression list. Exported lists depend on it, so it must never change.

use std::borrow::Cow;
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::id::Digest;
use crate::value::Value;

/// The block size of SHA-256.
const BLOCK_BYTES: usize = 64;
/// The pads of HMAC (RFC 2104).
const INNER_PAD: u8 = 0x36;
const OUTER_PAD: u8 = 0x5c;

/// A random HMAC key.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct HashKey(#[n(0)] pub(super) Digest);

impl HashKey {
    /// Wraps 32 random bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(Digest::new(bytes))
    }

    /// The HMAC-SHA-256 of a project, and of an entity's join key names and values.
    ///
    /// The pairs are sorted by name and the values hashed as strings, so the hash survives a redefinition of the entity, and also
    /// matches a row that was rejected for the type of its key.
    pub fn hash(&self, project: &str, names: &[String], values: &[Value]) -> Digest {
        let mut pairs: Vec<(&String, &Value)> = names.iter().zip(values).collect();
        pairs.sort_by_key(|(name, _)| *name);
        let mut inner = self.padded(INNER_PAD);
        let mut add = |text: &str| {
            inner.update((text.len() as u64).to_be_bytes());
            inner.update(text.as_bytes());
        };
        add(project);
        for (name, value) in pairs {
            let text: Cow<'_, str> = match value {
                Value::String(text) => Cow::Borrowed(text.as_str()),
                other => Cow::Owned(other.to_string()),
            };
            add(name);
            add(&text);
        }
        let mut outer = self.padded(OUTER_PAD);
        outer.update(inner.finalize());
        Digest::new(outer.finalize().into())
    }

    fn padded(&self, pad: u8) -> Sha256 {
        let mut block = [pad; BLOCK_BYTES];
        for (byte, secret) in block.iter_mut().zip(self.0.as_bytes()) {
            *byte ^= *secret;
        }
        Sha256::new_with_prefix(block)
    }
}

impl fmt::Debug for HashKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HashKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(project: &str, pairs: &[(&str, Value)]) -> Digest {
        let names: Vec<String> = pairs.iter().map(|(name, _)| (*name).to_owned()).collect();
        let values: Vec<Value> = pairs.iter().map(|(_, value)| value.clone()).collect();
        HashKey::new([7; 32]).hash(project, &names, &values)
    }

    fn text(text: &str) -> Value {
        Value::String(text.to_owned())
    }

    #[test]
    fn hash_is_the_standard_hmac_whatever_the_order_and_type_of_the_keys() {
        // Computed with Python's `hmac` module.
        let expected = "546c3ae2e96eef1915dcdaea9080905f4d8a5dff8b0534870c2b2eb40e5affb8";
        for pairs in [
            [("card", text("c1")), ("shop", Value::Int64(7))],
            [("shop", text("7")), ("card", text("c1"))],
        ] {
            assert_eq!(hash("risk", &pairs).to_string(), expected);
        }
    }

    #[test]
    fn project_name_and_value_are_kept_apart() {
        let known = hash("risk", &[("card", text("c1"))]);
        assert_ne!(known, hash("ads", &[("card", text("c1"))]));
        assert_ne!(known, hash("risk", &[("shop", text("c1"))]));
        assert_ne!(known, hash("risk", &[("cardc", text("1"))]));
    }
}
