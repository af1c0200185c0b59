//! The finished partitions of a batch prediction. Only the job's checkpoint references their files.

use std::collections::BTreeMap;

use covey_state::job::Job;
use covey_state::registry::Artifact;
use minicbor::{Decode, Encode};

use crate::error::Failure;

/// A finished partition.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FinishedPartition {
    /// Its rows with their predictions, as a Parquet file.
    #[n(0)]
    pub file: Artifact,
    /// How many of them have no prediction.
    #[n(1)]
    pub rejected: u64,
}

/// The finished partitions by number. Releases may add fields with new indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct BatchCheckpoint {
    /// The completed chunks by index.
    #[n(0)]
    pub partitions: BTreeMap<u64, FinishedPartition>,
    /// The number of failed attempts since the last partition finished.
    #[n(1)]
    pub failed_attempts: Option<u32>,
}

impl BatchCheckpoint {
    /// Decodes a checkpoint. A new job has an empty one.
    pub fn from_bytes(checkpoint: &[u8]) -> Result<Self, Failure> {
        if checkpoint.is_empty() {
            return Ok(Self::default());
        }
        minicbor::decode(checkpoint).map_err(|error| Failure::internal("reading the job's checkpoint", error))
    }

    /// The partition files in a job's checkpoint. Empty unless it is a batch prediction.
    pub fn partition_files(job: &Job) -> Result<Vec<Artifact>, Failure> {
        if job.spec.batch.is_none() {
            return Ok(Vec::new());
        }
        let finished = Self::from_bytes(&job.checkpoint)?;
        Ok(finished
            .partitions
            .into_values()
            .map(|partition| partition.file)
            .collect())
    }

    /// Encodes the checkpoint.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut checkpoint = Vec::new();
        minicbor::encode(self, &mut checkpoint).expect("writing to a Vec cannot fail");
        checkpoint
    }

    /// How many rows have no prediction.
    pub fn rejected_rows(&self) -> u64 {
        self.partitions.values().map(|partition| partition.rejected).sum()
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Digest;
    use covey_state::plan::{BATCH_CHUNKS_MAX, CHECKPOINT_BYTES_MAX};

    use super::*;

    fn partition(chunks: usize) -> FinishedPartition {
        let digest = Digest::of(b"piece");
        let file = Artifact {
            name: "piece.parquet".to_owned(),
            bytes: u64::MAX,
            digest,
            chunks: vec![digest; chunks],
        };
        FinishedPartition { file, rejected: 3 }
    }

    #[test]
    fn checkpoint_round_trips() {
        let finished = BatchCheckpoint {
            partitions: [(0, partition(1)), (7, partition(0))].into(),
            failed_attempts: Some(2),
        };
        assert_eq!(
            BatchCheckpoint::from_bytes(&finished.to_bytes()).unwrap(),
            finished
        );
        assert_eq!(
            BatchCheckpoint::from_bytes(&[]).unwrap(),
            BatchCheckpoint::default()
        );
        assert_eq!(finished.rejected_rows(), 6);
    }

    #[test]
    fn largest_job_fits_in_a_checkpoint() {
        // Each partition has one chunk more than its share of 16 GiB.
        let chunks = 16_384 / usize::try_from(BATCH_CHUNKS_MAX).unwrap() + 2;
        let partitions = (0..BATCH_CHUNKS_MAX).map(|number| (number, partition(chunks)));
        let finished = BatchCheckpoint {
            partitions: partitions.collect(),
            failed_attempts: None,
        };
        assert!(finished.to_bytes().len() < CHECKPOINT_BYTES_MAX / 2);
    }
}
