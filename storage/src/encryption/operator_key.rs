//! Operator keys. They only wrap data keys, so rotating one does not require rewriting data.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::stream::{SECRET_BYTES, Secret, random};
use crate::error::Error;

const ID_BYTES: usize = 8;

/// Identifies a key without revealing it. Displayed as 16 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct KeyId([u8; ID_BYTES]);

impl KeyId {
    pub(super) const BYTES: usize = ID_BYTES;

    pub(super) const fn new(bytes: [u8; ID_BYTES]) -> Self {
        Self(bytes)
    }

    pub(super) const fn as_bytes(&self) -> &[u8; ID_BYTES] {
        &self.0
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<KeyId> for String {
    fn from(id: KeyId) -> Self {
        id.to_string()
    }
}

impl FromStr for KeyId {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let mut id = [0; ID_BYTES];
        let read = hex::decode_to_slice(text, &mut id);
        read.map_err(|_| InvalidKey(format!("`{text}` is not {} hexadecimal digits", 2 * ID_BYTES)))?;
        Ok(Self(id))
    }
}

impl TryFrom<String> for KeyId {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, InvalidKey> {
        text.parse()
    }
}

/// A key parsing error. Never includes key material.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidKey(String);

/// A key encryption key supplied by the operator.
#[derive(Clone)]
pub struct OperatorKey {
    id: KeyId,
    secret: Secret,
}

impl fmt::Debug for OperatorKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OperatorKey({})", self.id)
    }
}

impl OperatorKey {
    /// Parses one or more whitespace-separated keys: the current key, followed by previous keys.
    ///
    /// # Errors
    /// If a key is not 32 bytes encoded as hex or Base64.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, InvalidKey> {
        let keys: Vec<Self> = text
            .split_ascii_whitespace()
            .enumerate()
            .map(|(index, word)| {
                let invalid = || {
                    let number = index + 1;
                    let length = word.len();
                    InvalidKey(format!(
                        "key {number} has {length} characters; a key is 32 random bytes, written as 64 hexadecimal digits or in \
                         Base64; generate one with `openssl rand -hex 32`"
                    ))
                };
                parse_secret(word).map(Self::new).ok_or_else(invalid)
            })
            .collect::<Result<_, _>>()?;
        if keys.is_empty() {
            return Err(InvalidKey("no key found".to_owned()));
        }
        Ok(keys)
    }

    fn new(secret: Secret) -> Self {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), b"covey key id");
        let id = tag.as_ref().first_chunk().expect("a tag has 32 bytes");
        Self {
            id: KeyId(*id),
            secret,
        }
    }

    /// The key ID, which is safe to display.
    pub fn id(&self) -> KeyId {
        self.id
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, &self.secret);
        LessSafeKey::new(key.expect("valid key length"))
    }

    /// Encrypts a data key, binding it to `id`.
    pub(super) fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Vec<u8>, Error> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut sealed = secret.to_vec();
        self.cipher()
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(id.as_bytes()),
                &mut sealed,
            )
            .expect("a data key is not too long to be encrypted");
        Ok([nonce.as_slice(), &sealed].concat())
    }

    /// Decrypts the data key `id`. Returns `None` if it is corrupt or was wrapped with another key.
    pub(super) fn unwrap(&self, id: KeyId, wrapped: &[u8]) -> Option<Secret> {
        let (nonce, sealed) = wrapped.split_first_chunk::<NONCE_LEN>()?;
        let mut sealed = sealed.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = self
            .cipher()
            .open_in_place(nonce, Aad::from(id.as_bytes()), &mut sealed);
        Secret::try_from(&*opened.ok()?).ok()
    }
}

fn parse_secret(word: &str) -> Option<Secret> {
    let bytes = match word.len() {
        length if length == 2 * SECRET_BYTES => hex::decode(word).ok()?,
        _ => STANDARD.decode(word).ok()?,
    };
    bytes.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_parses_from_hex_and_base64_and_is_never_displayed() {
        let hex = "00".repeat(31) + "ff";
        let base64 = STANDARD.encode(hex::decode(&hex).unwrap());
        let keys = OperatorKey::parse_all(&format!("{hex}\n{base64}\n")).unwrap();
        assert_eq!(keys[0].id(), keys[1].id());
        assert_eq!(keys[0].id().to_string().parse(), Ok(keys[0].id()));
        assert!(!format!("{keys:?}").contains("00000"));
        for (text, reason) in [
            ("", "no key"),
            ("secret", "key 1 has 6"),
            (&format!("{hex} {}", &hex[2..]), "key 2 has 62"),
        ] {
            let error = OperatorKey::parse_all(text).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn unwrap_requires_matching_key_and_id() {
        let [one, other] =
            ["11", "22"].map(|byte| OperatorKey::parse_all(&byte.repeat(32)).unwrap().remove(0));
        let [first, second] = [1, 2].map(|byte| KeyId::new([byte; 8]));
        let wrapped = one.wrap(first, &[7; 32]).unwrap();
        assert_eq!(one.unwrap(first, &wrapped), Some([7; 32]));
        assert_eq!(one.unwrap(second, &wrapped), None);
        assert_eq!(other.unwrap(first, &wrapped), None);
        assert_eq!(one.unwrap(first, &wrapped[..9]), None);
        for bit in 0..wrapped.len() * 8 {
            let mut corrupt = wrapped.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(one.unwrap(first, &corrupt), None, "bit {bit}");
        }
    }
}
