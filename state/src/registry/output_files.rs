//! The files of a training set or a batch prediction result.
//!
//! An output is stored as one artifact that is itself a Parquet file: the part files, each padded with zeros to a chunk boundary,
//! followed by a footer that lists the row groups of all parts. An output of one part is exactly that part.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::key::Key;
use crate::registry::Artifact;

/// The file that lists the parts in a directory. It is written last.
pub const MANIFEST_NAME: &str = "_manifest.json";
/// The maximum number of locations that one output is exported to.
pub const EXPORTS_MAX: usize = 64;

/// A complete Parquet file within an output's artifact.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Part {
    /// The position of its first chunk in the artifact's chunk list.
    #[n(0)]
    pub first_chunk: u64,
    #[n(1)]
    pub chunks: u64,
    /// Its size, without the padding in its last chunk.
    #[n(2)]
    pub bytes: u64,
    #[n(3)]
    pub rows: u64,
    /// SHA-256 of the file, without padding.
    #[n(4)]
    pub digest: Digest,
}

/// The parts of an output, and its copies outside the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct OutputFiles {
    /// The parts in row order. Empty if the artifact is the only part.
    #[n(0)]
    pub parts: Vec<Part>,
    /// The directories and bucket prefixes that it was exported to, including unfinished exports.
    #[n(1)]
    pub exports: Vec<String>,
}

/// The record that owns an output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum OutputId {
    /// A training set's name and version.
    #[n(0)]
    Dataset(#[n(0)] String, #[n(1)] u64),
    /// The ID of a batch prediction job.
    #[n(1)]
    Job(#[n(0)] String),
}

impl OutputId {
    /// The key of the record.
    pub fn key(&self) -> Key {
        match self {
            Self::Dataset(name, version) => Key::Dataset(name.clone(), *version),
            Self::Job(id) => Key::Job(id.clone()),
        }
    }

    /// The name that determines the record's group.
    pub fn name(&self) -> &str {
        match self {
            Self::Dataset(name, _) | Self::Job(name) => name,
        }
    }
}

impl OutputFiles {
    /// An output with these parts and no exports.
    pub const fn new(parts: Vec<Part>) -> Self {
        let exports = Vec::new();
        Self { parts, exports }
    }

    /// Whether the output has one part and no exports, as in cluster versions 1 and 2.
    pub const fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.exports.is_empty()
    }

    /// The parts of `artifact`, which has `rows` rows; at least one.
    pub fn parts_of(&self, artifact: &Artifact, rows: u64) -> Vec<Part> {
        if !self.parts.is_empty() {
            return self.parts.clone();
        }
        vec![Part {
            first_chunk: 0,
            chunks: artifact.chunks.len() as u64,
            bytes: artifact.bytes,
            rows,
            digest: artifact.digest,
        }]
    }
}

impl Part {
    /// Its chunks in the output's artifact; `None` if the artifact is too short.
    pub fn chunks_in<'a>(&self, artifact: &'a Artifact) -> Option<&'a [Digest]> {
        let start = usize::try_from(self.first_chunk).ok()?;
        let end = start.checked_add(usize::try_from(self.chunks).ok()?)?;
        artifact.chunks.get(start..end)
    }
}

/// The file name of the part at `position`. Names sort in row order.
pub fn part_name(position: usize) -> String {
    format!("part-{position:05}.parquet")
}
