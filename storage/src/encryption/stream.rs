//! The encrypted file header and the key stream derived from it.
//!
//! | bytes | field |
//! |---|---|
//! | 8 | magic bytes, including the format version |
//! | 8 | data key ID |
//! | 32 | random nonce |
//! | 16 | MAC binding the nonce to the data key |
//!
//! The file key is the HMAC-SHA-256 of the nonce under the data key. The counter is the file offset in 16-byte blocks, including
//! the header.

use aes::Aes256Enc;
use aes::cipher::{
    InnerIvInit as _, KeyInit as _, StreamCipher as _, StreamCipherCoreWrapper, StreamCipherSeek as _,
};
use ctr::CtrCore;
use ctr::flavors::Ctr64BE;
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

use super::operator_key::KeyId;
use crate::error::Error;

/// The length of the header.
pub(crate) const HEADER_BYTES: usize = 64;
pub(super) const SECRET_BYTES: usize = 32;
/// A key for AES-256.
pub(super) type Secret = [u8; SECRET_BYTES];

const MAGIC: [u8; 8] = *b"covey\0e1";
const MAC_BYTES: usize = 16;

/// The header of a file.
pub(super) type Header = [u8; HEADER_BYTES];

/// An invalid or unusable header.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum HeaderError {
    /// The file is truncated.
    #[error("it ends after {0} bytes, within the header of an encrypted file")]
    Truncated(usize),
    /// The magic bytes do not match.
    #[error("it is not encrypted, or its first bytes are corrupt")]
    BadMagic,
    /// The keyring does not have the key.
    #[error("it is encrypted with the data key {0}, which is not in the keyring")]
    UnknownKey(KeyId),
    /// The header does not match the key.
    #[error("its encryption header is corrupt")]
    Corrupt,
}

/// The key from which per-file keys are derived.
pub(super) struct DataKey {
    pub(super) id: KeyId,
    pub(super) secret: Secret,
    mac: hmac::Key,
}

impl DataKey {
    pub(super) fn new(id: KeyId, secret: Secret) -> Self {
        let mac = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        Self { id, secret, mac }
    }

    /// A new data key.
    pub(super) fn random() -> Result<Self, Error> {
        Ok(Self::new(KeyId::new(random()?), random()?))
    }

    /// The header of a new file.
    pub(super) fn new_header(&self) -> Result<Header, Error> {
        let nonce: [u8; 32] = random()?;
        let mut header = [0; HEADER_BYTES];
        let parts = [
            MAGIC.as_slice(),
            self.id.as_bytes(),
            &nonce,
            &self.derive(b"proof", &nonce)[..MAC_BYTES],
        ];
        header.copy_from_slice(&parts.concat());
        Ok(header)
    }

    fn derive(&self, purpose: &[u8], nonce: &[u8]) -> Secret {
        let mut context = hmac::Context::with_key(&self.mac);
        context.update(b"covey file ");
        context.update(purpose);
        context.update(nonce);
        let tag = context.sign();
        tag.as_ref().try_into().expect("a tag has 32 bytes")
    }

    /// Derives the key stream for a header that references this key.
    pub(super) fn stream(&self, header: &Header) -> Result<KeyStream, HeaderError> {
        let (nonce, proof) = header[MAGIC.len() + KeyId::BYTES..].split_at(32);
        if self.derive(b"proof", nonce)[..MAC_BYTES] != *proof {
            return Err(HeaderError::Corrupt);
        }
        let key = self.derive(b"key", nonce);
        Ok(KeyStream(Aes256Enc::new(&key.into())))
    }
}

/// Whether `bytes` starts with the magic bytes of an encrypted file.
pub(super) fn has_magic(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Parses the header and its data key ID from the start of a file.
pub(super) fn read_header(bytes: &[u8]) -> Result<(&Header, KeyId), HeaderError> {
    let header: &Header = bytes.first_chunk().ok_or(HeaderError::Truncated(bytes.len()))?;
    if !has_magic(header) {
        return Err(HeaderError::BadMagic);
    }
    let id = header[MAGIC.len()..]
        .first_chunk()
        .expect("a header is longer than an id");
    Ok((header, KeyId::new(*id)))
}

/// The key stream of one file. The same operation encrypts and decrypts.
pub(super) struct KeyStream(Aes256Enc);

impl KeyStream {
    /// Encrypts or decrypts `data` in place. `offset` is relative to the start of the header.
    pub(super) fn apply(&self, offset: u64, data: &mut [u8]) {
        let core = CtrCore::<_, Ctr64BE>::inner_iv_init(&self.0, &[0; 16].into());
        let mut stream = StreamCipherCoreWrapper::from_core(core);
        stream.seek(offset);
        stream.apply_keystream(data);
    }
}

/// Random bytes from the operating system.
pub(super) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Error::NoRandomness)?;
    Ok(bytes)
}
