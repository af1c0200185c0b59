//! Assembles the Parquet files of a job into one output; see [`covey_state::registry::output_files`] for the layout.
//!
//! Invariants: the same inputs give the same bytes, and memory use does not depend on the number of rows.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use covey_files::chunks::ParquetConcatenator;
use covey_files::encode::EncodeError;
use covey_files::footer::MergedFooter;
use covey_state::registry::Artifact;
use covey_state::registry::output_files::Part;
use covey_state::{Digest, GroupId};
use covey_storage::ContentHash;
use covey_storage::artifacts::CHUNK_BYTES;
use futures::future::BoxFuture;
use parquet::errors::Result as ParquetResult;
use parquet::file::reader::{ChunkReader, Length};

use super::{FILE_BYTES_MAX, LocalArtifact, Upload};
use crate::context::Context;
use crate::error::Failure;

/// Smaller inputs are concatenated, because padding them to a chunk boundary would waste too much space.
const PART_BYTES_MIN: u64 = 8 << 20;
/// The size at which a concatenated part ends.
const PART_BYTES_TARGET: u64 = 32 << 20;

/// A stored output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// One Parquet file with all rows.
    pub artifact: Artifact,
    /// The part files within it; empty if there is only one.
    pub parts: Vec<Part>,
    pub rows: u64,
}

/// Rejects an output of more than [`FILE_BYTES_MAX`] bytes.
pub fn check_output_size(name: &str, bytes: u64) -> Result<(), Failure> {
    if bytes <= FILE_BYTES_MAX {
        return Ok(());
    }
    let reason = format!("`{name}` has {bytes} bytes, more than {FILE_BYTES_MAX}; use fewer rows or columns");
    Err(Failure::invalid("output", reason))
}

/// Stores `inputs`, which are Parquet files with one schema in row order, as one output on the members of `group`.
pub fn assemble<'a>(
    ctx: &'a Context,
    group: GroupId,
    name: &'a str,
    inputs: Vec<Artifact>,
) -> BoxFuture<'a, Result<Output, Failure>> {
    Box::pin(async move {
        let sizes: Vec<u64> = inputs.iter().map(|input| input.bytes).collect();
        check_output_size(name, sizes.iter().sum())?;
        let runs = runs(&sizes);
        if runs.len() != 1 {
            let mut files = Vec::new();
            for run in runs {
                files.push(match &inputs[run] {
                    [only] => (only.clone(), only.bytes),
                    several => {
                        // No record would list an unpadded last chunk, so erasing the output would leave its rows on disk.
                        let upload = concatenate(ctx, group, name, several).await?;
                        let file = upload.finish_padded().await?;
                        let stored_bytes = file.bytes.next_multiple_of(CHUNK_BYTES as u64);
                        (file, stored_bytes)
                    }
                });
            }
            return join(ctx, group, name, &files).await;
        }
        let only = match inputs.as_slice() {
            [only] => only.clone(),
            several => concatenate(ctx, group, name, several).await?.finish().await?,
        };
        let artifacts = ctx.artifacts.in_group(group);
        let file = artifacts.open_multipart(std::slice::from_ref(&only)).await?;
        let count = move || MergedFooter::default().add(&file, 0);
        Ok(Output {
            rows: ctx.compute.run(count).await?,
            artifact: Artifact {
                name: name.to_owned(),
                ..only
            },
            parts: Vec::new(),
        })
    })
}

/// Like [`assemble`] for files from [`Upload::finish_padded`]. Each becomes a part, and the output lists all their chunks.
pub fn join_padded<'a>(
    ctx: &'a Context,
    group: GroupId,
    name: &'a str,
    files: Vec<Artifact>,
) -> BoxFuture<'a, Result<Output, Failure>> {
    Box::pin(async move {
        let with_size = |file: Artifact| {
            let stored_bytes = file.bytes.next_multiple_of(CHUNK_BYTES as u64);
            (file, stored_bytes)
        };
        let files: Vec<(Artifact, u64)> = files.into_iter().map(with_size).collect();
        join(ctx, group, name, &files).await
    })
}

/// Groups inputs of these sizes into parts.
fn runs(sizes: &[u64]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    // The size of the last run, if it can take more inputs.
    let mut open: Option<u64> = None;
    for (position, &size) in sizes.iter().enumerate() {
        let is_small = size < PART_BYTES_MIN;
        let before = if is_small { open } else { None };
        match runs.last_mut() {
            Some(run) if before.is_some() => run.end = position + 1,
            _ => runs.push(position..position + 1),
        }
        let total = before.unwrap_or(0) + size;
        open = (is_small && total < PART_BYTES_TARGET).then_some(total);
    }
    runs
}

/// Copies the row groups of small files into one unfinished upload.
async fn concatenate(
    ctx: &Context,
    group: GroupId,
    name: &str,
    inputs: &[Artifact],
) -> Result<Upload, Failure> {
    let mut upload = Upload::for_group(ctx.artifacts.clone(), name, group);
    let artifacts = ctx.artifacts.in_group(group);
    let mut joined = ParquetConcatenator::default();
    for input in inputs {
        let file = artifacts.open_multipart(std::slice::from_ref(input)).await?;
        let add = move || joined.add(&file).map(|bytes| (joined, bytes));
        let (rest, bytes) = ctx.compute.run(add).await?;
        joined = rest;
        upload.push(bytes).await?;
    }
    upload.push(joined.finish()?).await?;
    Ok(upload)
}

/// Lists the chunks of `files` and of their merged footer. Only the padded last chunks and the footer are written. Each file comes
/// with the total size of its stored chunks.
async fn join(
    ctx: &Context,
    group: GroupId,
    name: &str,
    files: &[(Artifact, u64)],
) -> Result<Output, Failure> {
    let mut chunks = Vec::new();
    let mut parts = Vec::new();
    let mut whole = WholeFile::default();
    for (file, stored_bytes) in files {
        let first_chunk = chunks.len() as u64;
        let stored = [Artifact {
            bytes: *stored_bytes,
            ..file.clone()
        }];
        let local = Unpadded {
            stored: ctx.artifacts.in_group(group).open_multipart(&stored).await?,
            bytes: file.bytes,
        };
        let (rest, rows, padded) = whole.add(ctx, local).await?;
        whole = rest;
        chunks.extend_from_slice(&file.chunks);
        if let Some(padded) = padded {
            chunks.pop();
            chunks.extend(ctx.artifacts.store_in(group, name, padded).await?.chunks);
        }
        parts.push(Part {
            first_chunk,
            chunks: file.chunks.len() as u64,
            bytes: file.bytes,
            rows,
            digest: file.digest,
        });
    }
    let (footer, bytes, digest) = ctx.compute.run(move || whole.finish()).await?;
    check_output_size(name, bytes)?;
    chunks.extend(ctx.artifacts.store_in(group, name, footer).await?.chunks);
    Ok(Output {
        artifact: Artifact {
            name: name.to_owned(),
            bytes,
            digest,
            chunks,
        },
        rows: parts.iter().map(|part| part.rows).sum(),
        parts,
    })
}

/// A part without the zeros that may follow it in its last chunk.
#[derive(Clone)]
struct Unpadded {
    stored: LocalArtifact,
    bytes: u64,
}

impl Unpadded {
    /// The chunk at an offset, filled up with zeros; empty after the last one. Blocks.
    fn padded_chunk(&self, start: u64) -> Result<Bytes, EncodeError> {
        let length = self.bytes.saturating_sub(start).min(CHUNK_BYTES as u64) as usize;
        Ok(match length {
            0 => Bytes::new(),
            CHUNK_BYTES => self.get_bytes(start, length)?,
            _ => {
                let mut full = BytesMut::from(&self.get_bytes(start, length)?[..]);
                full.resize(CHUNK_BYTES, 0);
                full.freeze()
            }
        })
    }
}

impl Length for Unpadded {
    fn len(&self) -> u64 {
        self.bytes
    }
}

impl ChunkReader for Unpadded {
    type T = <LocalArtifact as ChunkReader>::T;

    fn get_read(&self, start: u64) -> ParquetResult<Self::T> {
        self.stored.get_read(start)
    }

    fn get_bytes(&self, start: u64, length: usize) -> ParquetResult<Bytes> {
        self.stored.get_bytes(start, length)
    }
}

/// The size, hash and footer of the padded parts so far.
#[derive(Default)]
struct WholeFile {
    bytes: u64,
    hash: ContentHash,
    footer: MergedFooter,
}

impl WholeFile {
    /// Adds a part. Returns its number of rows, and its last chunk with padding unless that chunk is full.
    async fn add(mut self, ctx: &Context, file: Unpadded) -> Result<(Self, u64, Option<Bytes>), EncodeError> {
        let part = file.clone();
        let begin = move || -> Result<_, EncodeError> {
            let rows = self.footer.add(&part, self.bytes)?;
            Ok((self, rows, part.padded_chunk(0)?))
        };
        let (mut whole, rows, mut chunk) = ctx.compute.run(begin).await?;
        let mut padded = None;
        for start in (0..file.bytes).step_by(CHUNK_BYTES) {
            let part = file.clone();
            let end = start + CHUNK_BYTES as u64;
            padded = (end > file.bytes).then(|| chunk.clone());
            let hash = ctx.compute.run(move || {
                whole.hash.update(&chunk);
                whole.bytes += CHUNK_BYTES as u64;
                whole
            });
            // Reading the next chunk verifies it, which takes as long as hashing this one.
            let read = ctx.compute.run(move || part.padded_chunk(end));
            let (hashed, next) = futures::future::join(hash, read).await;
            (whole, chunk) = (hashed, next?);
        }
        Ok((whole, rows, padded))
    }

    /// Returns the footer, and the size and digest of the whole file.
    fn finish(mut self) -> Result<(Bytes, u64, Digest), EncodeError> {
        let footer = self.footer.finish()?;
        self.hash.update(&footer);
        let bytes = self.bytes + footer.len() as u64;
        Ok((footer, bytes, self.hash.finish()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_small_inputs_share_a_part() {
        let sizes = [1, 1, 8, 100, 7, 7, 7, 7, 7, 7, 9, 0].map(|mebibytes: u64| mebibytes << 20);
        assert_eq!(runs(&sizes), [0..2, 2..3, 3..4, 4..9, 9..10, 10..11, 11..12]);
        assert!(runs(&[]).is_empty());
    }

    #[test]
    fn output_may_exceed_the_size_of_a_model_file() {
        check_output_size("set", 5 << 30).unwrap();
        let error = check_output_size("set", FILE_BYTES_MAX + 1).unwrap_err();
        assert!(matches!(error, Failure::Invalid { .. }), "{error}");
    }
}
