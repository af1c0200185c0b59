//! The plaintext secret of an API token.
//!
//! Invariant: it is printed only by [`Secret::reveal`]; a log or an error never shows it.

use std::fmt;
use std::str::FromStr;

use crate::id::Digest;

/// The prefix of every secret, so that secret scanners can detect it.
const PREFIX: &str = "covey_";

/// 32 random bytes. The cluster stores only their digest.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 32]);

impl Secret {
    /// Wraps random bytes.
    pub const fn new(random: [u8; 32]) -> Self {
        Self(random)
    }

    /// The digest stored by the cluster.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.0)
    }

    /// The string form: `covey_` followed by 64 hexadecimal digits.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}", hex::encode(self.0))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl FromStr for Secret {
    type Err = &'static str;

    /// Parses the output of [`Self::reveal`]. The error never includes the input.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut random = [0; 32];
        let digits = text.strip_prefix(PREFIX).unwrap_or_default();
        hex::decode_to_slice(digits, &mut random)
            .map(|()| Self(random))
            .map_err(|_| "a token is `covey_` and 64 hexadecimal digits")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_round_trips_and_is_otherwise_redacted() {
        let secret = Secret::new([0xa7; 32]);
        let text = secret.reveal();
        assert_eq!(text.parse(), Ok(secret.clone()));
        assert_eq!(secret.digest(), Digest::of(&[0xa7; 32]));
        assert_eq!(format!("{secret:?}"), "Secret(..)");
        for invalid in ["", "covey_", &text[6..], &text[..69], &format!("{text}0")] {
            let error = invalid.parse::<Secret>().unwrap_err();
            assert!(!error.contains("a7"), "{error}");
        }
    }
}
