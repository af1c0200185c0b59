//! Merges a job's finished partitions into one file without decoding their rows.
//!
//! Invariant: memory use is bounded by one partition, regardless of the total size.

use bytes::Bytes;
use covey_files::chunks::ParquetConcatenator;
use covey_runtime::artifacts::{ARTIFACT_BYTES_MAX, Upload};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::Artifact;

/// Writes the file, in parts if it is larger than an artifact may be.
pub(super) async fn write(
    context: &Context,
    job: &str,
    partitions: Vec<Artifact>,
) -> Result<Vec<Artifact>, Failure> {
    let mut parts = MultipartUpload::new(context, job);
    let mut joined = ParquetConcatenator::default();
    for partition in partitions {
        let partition = context.artifacts.open_multipart(&[partition]).await?;
        let add = move || joined.add(&partition).map(|bytes| (joined, bytes));
        let (rest, bytes) = context.compute.run(add).await?;
        joined = rest;
        parts.push(bytes).await?;
    }
    parts.push(joined.finish()?).await?;
    parts.finish().await
}

/// A multipart upload. Every part except the last has the maximum size.
struct MultipartUpload<'a> {
    context: &'a Context,
    job: &'a str,
    finished: Vec<Artifact>,
    upload: Upload,
    /// The remaining capacity of the current part.
    remaining: usize,
}

impl<'a> MultipartUpload<'a> {
    fn new(context: &'a Context, job: &'a str) -> Self {
        Self {
            context,
            job,
            finished: Vec::new(),
            upload: Upload::new(context.artifacts.clone(), &format!("{job}.parquet")),
            remaining: usize::try_from(ARTIFACT_BYTES_MAX).unwrap_or(usize::MAX),
        }
    }

    async fn push(&mut self, mut bytes: Bytes) -> Result<(), Failure> {
        while bytes.len() > self.remaining {
            let part = bytes.split_to(self.remaining);
            self.upload.push(part).await?;
            let next = Self::new(self.context, self.job);
            let full = std::mem::replace(&mut self.upload, next.upload);
            self.finished.push(full.finish().await?);
            self.remaining = next.remaining;
        }
        self.remaining -= bytes.len();
        self.upload.push(bytes).await
    }

    async fn finish(mut self) -> Result<Vec<Artifact>, Failure> {
        self.finished.push(self.upload.finish().await?);
        Ok(self.finished)
    }
}
