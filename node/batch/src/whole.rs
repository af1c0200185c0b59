//! Merges a job's finished partitions into one file without decoding their rows.
//!
//! Invariant: memory use is bounded by one partition, regardless of the total size.

use bytes::Bytes;
use covey_files::pieces::Joined;
use covey_runtime::artifacts::{ARTIFACT_BYTES_MAX, Upload};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::Artifact;

/// Writes the file, in parts if it is larger than an artifact may be.
pub(super) async fn write(
    context: &Context,
    job: &str,
    pieces: Vec<Artifact>,
) -> Result<Vec<Artifact>, Failure> {
    let mut parts = Parts::new(context, job);
    let mut joined = Joined::default();
    for piece in pieces {
        let piece = context.artifacts.in_parts(&[piece]).await?;
        let add = move || joined.add(&piece).map(|bytes| (joined, bytes));
        let (rest, bytes) = context.compute.run(add).await?;
        joined = rest;
        parts.push(bytes).await?;
    }
    parts.push(joined.finish()?).await?;
    parts.finish().await
}

/// A multipart upload. Every part except the last has the maximum size.
struct Parts<'a> {
    context: &'a Context,
    job: &'a str,
    finished: Vec<Artifact>,
    upload: Upload,
    /// The remaining capacity of the current part.
    left: usize,
}

impl<'a> Parts<'a> {
    fn new(context: &'a Context, job: &'a str) -> Self {
        Self {
            context,
            job,
            finished: Vec::new(),
            upload: Upload::new(context.artifacts.clone(), &format!("{job}.parquet")),
            left: usize::try_from(ARTIFACT_BYTES_MAX).unwrap_or(usize::MAX),
        }
    }

    async fn push(&mut self, mut bytes: Bytes) -> Result<(), Failure> {
        while bytes.len() > self.left {
            let part = bytes.split_to(self.left);
            self.upload.push(part).await?;
            let next = Self::new(self.context, self.job);
            let full = std::mem::replace(&mut self.upload, next.upload);
            self.finished.push(full.finish().await?);
            self.left = next.left;
        }
        self.left -= bytes.len();
        self.upload.push(bytes).await
    }

    async fn finish(mut self) -> Result<Vec<Artifact>, Failure> {
        self.finished.push(self.upload.finish().await?);
        Ok(self.finished)
    }
}
