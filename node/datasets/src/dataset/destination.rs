//! Receives the bytes of a training set in parts, so that no node needs to hold a whole file.

use bytes::Bytes;
use covey_runtime::artifacts::Upload;
use covey_runtime::error::Failure;
use covey_state::Digest;
use covey_storage::ContentHash;

/// A consumer of a file's bytes, in their order.
pub(super) trait Destination {
    /// Consumes the next bytes.
    fn push(&mut self, bytes: Bytes) -> impl Future<Output = Result<(), Failure>> + Send;
}

impl Destination for Upload {
    async fn push(&mut self, bytes: Bytes) -> Result<(), Failure> {
        Self::push(self, bytes).await
    }
}

/// Computes the digest of the bytes and discards them.
#[derive(Default)]
pub(super) struct HashingSink(ContentHash);

impl HashingSink {
    /// The digest of all bytes.
    pub(super) fn finish(self) -> Digest {
        self.0.finish()
    }
}

impl Destination for HashingSink {
    async fn push(&mut self, bytes: Bytes) -> Result<(), Failure> {
        self.0.update(&bytes);
        Ok(())
    }
}
