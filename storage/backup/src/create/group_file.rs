//! Receives a group's file, splits it into chunks and stores those that the backup directory lacks.

use covey_proto::v1;
use covey_state::Digest;
use sha2::{Digest as _, Sha256};

use super::CreateError;
use crate::chunker::ContentChunker;
use crate::shelf::BackupBlobs;
use crate::{BackupChunk, GroupFile};

/// A partially received file.
pub(super) struct IncomingGroupFile<'a> {
    expected: v1::BackupFile,
    blobs: &'a BackupBlobs<'a>,
    chunker: ContentChunker,
    chunks: Vec<BackupChunk>,
    added: u64,
    hasher: Sha256,
    bytes: u64,
}

impl<'a> IncomingGroupFile<'a> {
    pub(super) fn begin(blobs: &'a BackupBlobs<'a>, expected: v1::BackupFile) -> Self {
        Self {
            expected,
            blobs,
            chunker: ContentChunker::default(),
            chunks: Vec::new(),
            added: 0,
            hasher: Sha256::new(),
            bytes: 0,
        }
    }

    pub(super) fn write(&mut self, data: &[u8]) -> Result<(), CreateError> {
        self.hasher.update(data);
        self.bytes += data.len() as u64;
        let blobs = self.blobs;
        let chunks = &mut self.chunks;
        let added = &mut self.added;
        self.chunker
            .push(data, |chunk| store_chunk(blobs, chunk, &mut *chunks, &mut *added))
    }

    /// Verifies the size and digest, then stores the last chunk. Also returns the number of new bytes.
    pub(super) fn finish(mut self) -> Result<(GroupFile, u64), CreateError> {
        let found = Digest::new(self.hasher.finalize().into()).to_string();
        let v1::BackupFile {
            name,
            table,
            keys,
            bytes,
            sha256,
        } = self.expected;
        if (self.bytes, &found) != (bytes, &sha256) {
            let received = self.bytes;
            let message = format!("`{name}` has {received} bytes that hash to {found}, expected {sha256}");
            return Err(CreateError::Transfer(message));
        }
        if let Some(last) = self.chunker.finish() {
            store_chunk(self.blobs, &last, &mut self.chunks, &mut self.added)?;
        }
        let file = GroupFile {
            name,
            table,
            keys,
            bytes,
            sha256,
            chunks: self.chunks,
        };
        Ok((file, self.added))
    }
}

fn store_chunk(
    blobs: &BackupBlobs<'_>,
    content: &[u8],
    chunks: &mut Vec<BackupChunk>,
    added: &mut u64,
) -> Result<(), CreateError> {
    let (chunk, new) = blobs.put_group_chunk(content)?;
    chunks.push(chunk);
    *added += new;
    Ok(())
}
