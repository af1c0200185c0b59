//! Prefetches the footer of a Parquet file, so that an outage is not mistaken for an unreadable file.

use parquet::file::reader::{ChunkReader as _, Length};

use futures::future::BoxFuture;

use super::LocalArtifact;
use crate::error::Failure;

/// The size of the footer's length and the magic number that end a Parquet file.
const TAIL_BYTES: u64 = 8;
/// The most that is fetched, because the length comes from the file's content.
const FOOTER_BYTES_MAX: u64 = 64 << 20;

impl LocalArtifact {
    /// Fetches the chunks with the Parquet footer. Invalid content is reported when it is read.
    pub fn fetch_footer(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let end = Length::len(self);
            let tail = end.saturating_sub(TAIL_BYTES);
            self.fetch(tail..end).await?;
            let length = self
                .get_bytes(tail, 4)
                .ok()
                .and_then(|bytes| bytes.first_chunk().copied());
            let length = u64::from(length.map_or(0, u32::from_le_bytes)).min(FOOTER_BYTES_MAX);
            self.fetch(tail.saturating_sub(length)..tail).await
        })
    }
}
