//! The finished partitions of a batch prediction. Only the job's checkpoint references their files.

use std::collections::BTreeMap;

use covey_state::job::Job;
use covey_state::registry::Artifact;
use minicbor::{Decode, Encode};

use crate::error::Failure;

/// A finished partition.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Piece {
    /// Its rows with their predictions, as a Parquet file.
    #[n(0)]
    pub file: Artifact,
    /// How many of them have no prediction.
    #[n(1)]
    pub refused: u64,
}

/// The finished partitions by number. Releases may add fields with new indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Finished {
    /// The completed chunks by index.
    #[n(0)]
    pub pieces: BTreeMap<u64, Piece>,
    /// The number of failed attempts since the last partition finished.
    #[n(1)]
    pub fruitless: Option<u32>,
}

impl Finished {
    /// Decodes a checkpoint. A new job has an empty one.
    pub fn read(checkpoint: &[u8]) -> Result<Self, Failure> {
        if checkpoint.is_empty() {
            return Ok(Self::default());
        }
        minicbor::decode(checkpoint).map_err(|error| Failure::internal("reading the job's checkpoint", error))
    }

    /// The partition files in a job's checkpoint. Empty unless it is a batch prediction.
    pub fn of(job: &Job) -> Result<Vec<Artifact>, Failure> {
        if job.spec.batch.is_none() {
            return Ok(Vec::new());
        }
        let finished = Self::read(&job.checkpoint)?;
        Ok(finished.pieces.into_values().map(|piece| piece.file).collect())
    }

    /// Encodes the checkpoint.
    pub fn write(&self) -> Vec<u8> {
        let mut checkpoint = Vec::new();
        minicbor::encode(self, &mut checkpoint).expect("writing to a Vec cannot fail");
        checkpoint
    }

    /// How many rows have no prediction.
    pub fn refused(&self) -> u64 {
        self.pieces.values().map(|piece| piece.refused).sum()
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Digest;
    use covey_state::plan::{CHECKPOINT_BYTES_MAX, PIECES_MAX};

    use super::*;

    fn piece(chunks: usize) -> Piece {
        let digest = Digest::of(b"piece");
        let file = Artifact {
            name: "piece.parquet".to_owned(),
            bytes: u64::MAX,
            digest,
            chunks: vec![digest; chunks],
        };
        Piece { file, refused: 3 }
    }

    #[test]
    fn a_checkpoint_comes_back_as_it_was() {
        let finished = Finished {
            pieces: [(0, piece(1)), (7, piece(0))].into(),
            fruitless: Some(2),
        };
        assert_eq!(Finished::read(&finished.write()).unwrap(), finished);
        assert_eq!(Finished::read(&[]).unwrap(), Finished::default());
        assert_eq!(finished.refused(), 6);
    }

    #[test]
    fn the_most_pieces_of_the_longest_file_fit_a_checkpoint() {
        // Each partition has one chunk more than its share of 16 GiB.
        let chunks = 16_384 / usize::try_from(PIECES_MAX).unwrap() + 2;
        let pieces = (0..PIECES_MAX).map(|number| (number, piece(chunks)));
        let finished = Finished {
            pieces: pieces.collect(),
            fruitless: None,
        };
        assert!(finished.write().len() < CHECKPOINT_BYTES_MAX / 2);
    }
}
