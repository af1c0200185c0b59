//! The finished partitions of a dataset build or batch prediction. Only the job's checkpoint references their files.

use std::collections::{BTreeMap, BTreeSet};

use covey_proto::metadata;
use covey_state::jobs::job::Job;
use covey_state::registry::Artifact;
use minicbor::{Decode, Encode};
use tonic::{Code, Status};

use crate::error::Failure;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FinishedPartition {
    /// Its rows, as a Parquet file.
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
    /// Why a build failed.
    #[n(2)]
    pub failure: Option<RecordedFailure>,
}

/// A job's failure, stored so that a waiting request on any node returns the same status.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RecordedFailure {
    /// The gRPC code.
    #[n(0)]
    code: i32,
    /// The stable name that clients match on.
    #[n(1)]
    name: String,
    /// The error and its causes.
    #[n(2)]
    pub message: String,
    /// The encoded status details.
    #[cbor(n(3), with = "minicbor::bytes")]
    details: Vec<u8>,
}

impl From<Failure> for RecordedFailure {
    fn from(failure: Failure) -> Self {
        let name = failure.code().1.to_owned();
        // The error does not depend on which node computed the partition.
        let status = match failure {
            Failure::Peer { status, .. } => *status,
            other => Status::from(other),
        };
        Self {
            code: status.code().into(),
            name,
            message: status.message().to_owned(),
            details: status.details().to_vec(),
        }
    }
}

impl From<RecordedFailure> for Failure {
    fn from(recorded: RecordedFailure) -> Self {
        let code = Code::from_i32(recorded.code);
        let mut status = Status::with_details(code, recorded.message, recorded.details.into());
        if let Ok(name) = recorded.name.parse() {
            status.metadata_mut().insert(metadata::CODE, name);
        }
        Self::Job(Box::new(status))
    }
}

impl BatchCheckpoint {
    /// Decodes a checkpoint. A new job has an empty one.
    pub fn from_bytes(checkpoint: &[u8]) -> Result<Self, Failure> {
        if checkpoint.is_empty() {
            return Ok(Self::default());
        }
        minicbor::decode(checkpoint).map_err(|error| Failure::internal("reading the job's checkpoint", error))
    }

    /// The partition files in a job's checkpoint. Empty unless it is a dataset build or a batch prediction.
    pub fn partition_files(job: &Job) -> Result<Vec<Artifact>, Failure> {
        if !job.spec.has_parts() {
            return Ok(Vec::new());
        }
        let finished = Self::from_bytes(&job.checkpoint)?;
        Ok(finished
            .partitions
            .into_values()
            .map(|partition| partition.file)
            .collect())
    }

    /// The partition files in row order.
    pub fn files(&self) -> Vec<Artifact> {
        self.partitions
            .values()
            .map(|partition| partition.file.clone())
            .collect()
    }

    /// Only the chunks that the assembled output does not use, which are garbage once the job has ended.
    #[must_use]
    pub fn leftovers(&self, output: &Artifact) -> Self {
        let used: BTreeSet<_> = output.chunks.iter().collect();
        let mut rest = self.clone();
        rest.partitions.retain(|_, partition| {
            partition.file.chunks.retain(|chunk| !used.contains(chunk));
            !partition.file.chunks.is_empty()
        });
        rest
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
    use covey_state::machine::validation::{BATCH_CHUNKS_MAX, CHECKPOINT_BYTES_MAX};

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
            failure: Some(Failure::invalid("spine", "it is empty").into()),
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
    fn recorded_failure_has_the_status_of_the_original_from_any_node() {
        let original = || Failure::invalid("spine.file", "column `at` is missing");
        let expected = Status::from(original());
        let remote = Failure::from_peer(covey_state::NodeId::new(2), original().into());
        for failure in [original(), remote] {
            let found = Status::from(Failure::from(RecordedFailure::from(failure)));
            assert_eq!(
                (found.code(), found.message(), found.details()),
                (expected.code(), expected.message(), expected.details())
            );
            assert_eq!(found.metadata().get(metadata::CODE).unwrap(), "invalid");
        }
    }

    #[test]
    fn chunks_of_the_output_are_not_leftovers() {
        let used = partition(1);
        let mut copied = partition(1);
        copied.file.chunks = vec![Digest::of(b"copied")];
        let finished = BatchCheckpoint {
            partitions: [(0, used.clone()), (1, copied.clone())].into(),
            ..BatchCheckpoint::default()
        };
        assert_eq!(finished.leftovers(&used.file).files(), [copied.file]);
    }

    #[test]
    fn largest_job_fits_in_a_checkpoint() {
        // Each partition has one chunk more than its share of 16 GiB.
        let chunks = 16_384 / usize::try_from(BATCH_CHUNKS_MAX).unwrap() + 2;
        let partitions = (0..BATCH_CHUNKS_MAX).map(|number| (number, partition(chunks)));
        let finished = BatchCheckpoint {
            partitions: partitions.collect(),
            ..BatchCheckpoint::default()
        };
        assert!(finished.to_bytes().len() < CHECKPOINT_BYTES_MAX / 2);
    }
}
