//! Receives a group's file, splits it into chunks and stores those that the backup directory lacks.

use covey_backup::pieces::Cutter;
use covey_backup::shelf::Shelf;
use covey_backup::{GroupFile, Piece};
use covey_cli_core::error::CliError;
use covey_proto::v1;
use covey_state::Digest;
use sha2::{Digest as _, Sha256};

/// A partially received file.
pub(super) struct Receiving<'a> {
    expected: v1::BackupFile,
    shelf: &'a Shelf<'a>,
    cutter: Cutter,
    pieces: Vec<Piece>,
    added: u64,
    hasher: Sha256,
    bytes: u64,
}

impl<'a> Receiving<'a> {
    pub(super) fn begin(shelf: &'a Shelf<'a>, expected: v1::BackupFile) -> Self {
        Self {
            expected,
            shelf,
            cutter: Cutter::default(),
            pieces: Vec::new(),
            added: 0,
            hasher: Sha256::new(),
            bytes: 0,
        }
    }

    pub(super) fn write(&mut self, data: &[u8]) -> Result<(), CliError> {
        self.hasher.update(data);
        self.bytes += data.len() as u64;
        let (shelf, pieces, added) = (self.shelf, &mut self.pieces, &mut self.added);
        self.cutter
            .push(data, |piece| keep(shelf, piece, (&mut *pieces, &mut *added)))
    }

    /// Verifies the size and digest, then stores the last chunk. Also returns the number of new bytes.
    pub(super) fn finish(mut self) -> Result<(GroupFile, u64), CliError> {
        let found = Digest::new(self.hasher.finalize().into()).to_string();
        let v1::BackupFile {
            name,
            table,
            keys,
            bytes,
            sha256,
        } = self.expected;
        if (self.bytes, &found) != (bytes, &sha256) {
            let came = self.bytes;
            let what = format!("`{name}` has {came} bytes that hash to {found}, expected {sha256}");
            return Err(CliError::unavailable(what, "retry the command"));
        }
        if let Some(last) = self.cutter.finish() {
            keep(self.shelf, &last, (&mut self.pieces, &mut self.added))?;
        }
        let file = GroupFile {
            name,
            table,
            keys,
            bytes,
            sha256,
            pieces: self.pieces,
        };
        Ok((file, self.added))
    }
}

fn keep(
    shelf: &Shelf<'_>,
    content: &[u8],
    (pieces, added): (&mut Vec<Piece>, &mut u64),
) -> Result<(), CliError> {
    let (piece, new) = shelf.put(content)?;
    pieces.push(piece);
    *added += new;
    Ok(())
}
