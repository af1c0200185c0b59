//! Identifies the named producer of a stored row, so that deduplication keeps equal rows from different producers.
//!
//! Invariant: ids are stored, so the mapping from names to ids never changes.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The prefix of the producer names that the cluster generates for its sources. Clients cannot use it.
pub const SOURCE_PREFIX: &str = "covey:source/";
/// The prefix of the stored names that give a producer separate sequence numbers in a project or view. Clients cannot use it.
pub const PROJECT_PREFIX: &str = "covey:project/";
/// The number of hexadecimal digits in the suffix of `NAME/UPLOAD`, which gives one upload of producer `NAME` its own sequence
/// numbers.
pub const UPLOAD_DIGITS: usize = 16;

/// The first eight bytes of the SHA-256 hash of a producer's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerId(pub [u8; 8]);

impl ProducerId {
    /// The producer of the events that predictions record, since cluster version 4.
    pub const RECORDED: Self = Self([0; 8]);

    /// Whether equal rows of these producers are separate events. A request records an event once, but any other producer may
    /// deliver it too.
    pub fn is_distinct_from(self, other: Self) -> bool {
        if self == Self::RECORDED || other == Self::RECORDED {
            self == other
        } else {
            self != other
        }
    }

    /// The id of the producer with this name; `None` for one of the cluster's sources.
    pub fn of(name: &str) -> Option<Self> {
        if name.starts_with(SOURCE_PREFIX) {
            return None;
        }
        Sha256::digest(without_upload(name))
            .first_chunk()
            .copied()
            .map(Self)
    }
}

/// Whether a producer's name has the form `NAME/UPLOAD`.
pub fn is_upload(producer: &str) -> bool {
    without_upload(producer) != producer
}

fn without_upload(producer: &str) -> &str {
    let is_suffix =
        |suffix: &str| suffix.len() == UPLOAD_DIGITS && suffix.bytes().all(|byte| byte.is_ascii_hexdigit());
    match producer.rsplit_once('/') {
        Some((name, suffix)) if is_suffix(suffix) => name,
        Some(_) | None => producer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_uploads_of_a_producer_share_one_stable_id() {
        let expected = Some(ProducerId(0xba78_16bf_8f01_cfea_u64.to_be_bytes()));
        assert_eq!(ProducerId::of("abc"), expected);
        assert_eq!(ProducerId::of("abc/0123456789abcdef"), expected);
        assert_ne!(ProducerId::of("abc/1"), ProducerId::of("abc/2"));
    }

    #[test]
    fn sources_have_no_producer() {
        assert_eq!(ProducerId::of("covey:source/orders/0/0"), None);
    }
}
