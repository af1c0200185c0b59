//! SHA-256 for files. Unlike [`Digest::of`], it uses vector instructions on CPUs without SHA extensions.

use covey_state::Digest;
use ring::digest::{Context, SHA256};

/// The hash of the bytes so far.
pub struct ContentHash(Context);

impl Default for ContentHash {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl ContentHash {
    /// Equals [`Digest::of`].
    pub fn of(bytes: &[u8]) -> Digest {
        let mut hash = Self::default();
        hash.update(bytes);
        hash.finish()
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(self) -> Digest {
        Digest::new(self.0.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}
