//! Page tokens: the position after which a page begins, and which query it belongs to.

use covey_runtime::error::Failure;
use covey_state::Digest;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a position in a query's results.
pub(super) fn encode<P: Serialize>(query: &impl std::fmt::Debug, position: &P) -> String {
    let token = (fingerprint(query), position);
    hex(&postcard::to_allocvec(&token).expect("positions are serializable with postcard"))
}

/// The position of a token; `None` if it is empty, for the first page.
pub(super) fn decode<P: DeserializeOwned>(
    query: &impl std::fmt::Debug,
    token: &str,
) -> Result<Option<P>, Failure> {
    if token.is_empty() {
        return Ok(None);
    }
    let decoded = decode_hex(token).and_then(|bytes| postcard::from_bytes::<(u32, P)>(&bytes).ok());
    match decoded {
        Some((hash, position)) if hash == fingerprint(query) => Ok(Some(position)),
        Some(_) | None => {
            let reason =
                "it does not belong to this search; use the same filter and order, or omit the token";
            Err(Failure::invalid("page_token", reason))
        }
    }
}

/// A hash that identifies a query.
fn fingerprint(query: &impl std::fmt::Debug) -> u32 {
    // The `Debug` output of queries such as `Search` must stay stable, or tokens from other releases are rejected.
    let digest = Digest::of(format!("{query:?}").as_bytes());
    let [first, second, third, fourth, ..] = *digest.as_bytes();
    u32::from_be_bytes([first, second, third, fourth])
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    if !digits.len().is_multiple_of(2) {
        return None;
    }
    digits.chunks(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_valid_only_for_its_own_query() {
        let token = encode(&("auc > 1", 3), &(7_u64, "r1".to_owned()));
        assert_eq!(
            decode(&("auc > 1", 3), &token).unwrap(),
            Some((7_u64, "r1".to_owned()))
        );
        assert_eq!(decode::<(u64, String)>(&"any", "").unwrap(), None);
        for (query, token) in [(4, token.as_str()), (3, "xyz"), (3, "é"), (3, "00")] {
            let error = decode::<(u64, String)>(&("auc > 1", query), token).unwrap_err();
            assert!(error.to_string().starts_with("page_token is invalid"), "{error}");
        }
    }
}
