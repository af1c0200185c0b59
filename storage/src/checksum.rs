//! Value checksums: the last four bytes of every stored value are a CRC-32C of its key and payload.
//!
//! Including the key also detects an intact value stored under the wrong key.

/// The length of a checksum.
pub(crate) const CHECKSUM_BYTES: usize = 4;

fn checksum(key: &[u8], payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append(crc32c::crc32c(key), payload).to_le_bytes()
}

/// Appends the checksum of `key` and `payload` to `payload`.
pub(crate) fn seal(key: &[u8], mut payload: Vec<u8>) -> Vec<u8> {
    let sum = checksum(key, &payload);
    payload.extend_from_slice(&sum);
    payload
}

/// Verifies the checksum and returns the payload.
pub(crate) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], String> {
    let (payload, stored) = sealed
        .split_last_chunk::<CHECKSUM_BYTES>()
        .ok_or_else(|| format!("value of {} bytes is too short to carry a checksum", sealed.len()))?;
    let computed = checksum(key, payload);
    if computed == *stored {
        Ok(payload)
    } else {
        let stored = u32::from_le_bytes(*stored);
        let computed = u32::from_le_bytes(computed);
        Err(format!(
            "stored checksum is {stored:08x}, computed {computed:08x}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_covers_the_key() {
        let sealed = seal(b"key", b"value".to_vec());
        assert_eq!(unseal(b"key", &sealed), Ok(b"value".as_slice()));
        assert!(unseal(b"kez", &sealed).is_err());
    }

    #[test]
    fn every_truncation_is_detected() {
        let sealed = seal(b"key", b"value".to_vec());
        for length in 0..sealed.len() {
            assert!(unseal(b"key", &sealed[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn every_bit_flip_is_detected() {
        let sealed = seal(b"key", b"value".to_vec());
        for bit in 0..sealed.len() * 8 {
            let mut corrupt = sealed.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert!(unseal(b"key", &corrupt).is_err(), "bit {bit}");
        }
    }
}
