//! The declaration of an approximate nearest neighbor index. The index itself is not replicated: each node derives its own.

use minicbor::{Decode, Encode};

use crate::value::vector::Similarity;

/// Maximum number of indexes per view.
pub const INDEXES_MAX: usize = 4;
/// Minimum number of links per graph node.
pub const CONNECTIVITY_MIN: u32 = 4;
/// Maximum number of links per graph node.
pub const CONNECTIVITY_MAX: u32 = 128;
/// Maximum number of candidates that an insertion or a search keeps.
pub const EFFORT_MAX: u32 = 4_096;

const CONNECTIVITY_DEFAULT: u32 = 16;
const BUILD_EFFORT_DEFAULT: u32 = 100;
const SEARCH_EFFORT_DEFAULT: u32 = 64;

/// An HNSW index on a vector column.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct VectorIndex {
    #[n(0)]
    pub column: String,
    /// The metric that the index accelerates.
    #[n(1)]
    pub similarity: Similarity,
    /// Links per graph node (HNSW's `M`); `None` for the default.
    #[n(2)]
    pub connectivity: Option<u32>,
    /// Candidates per insertion (`efConstruction`); `None` for the default.
    #[n(3)]
    pub build_effort: Option<u32>,
    /// Candidates per search (`efSearch`), unless the request sets it; `None` for the default.
    #[n(4)]
    pub search_effort: Option<u32>,
    /// The columns that are held in memory for filters; empty for all except vectors and bytes.
    #[n(5)]
    pub filter_columns: Vec<String>,
}

impl VectorIndex {
    /// The effective [`Self::connectivity`].
    pub fn effective_connectivity(&self) -> usize {
        self.connectivity.unwrap_or(CONNECTIVITY_DEFAULT) as usize
    }

    /// The effective [`Self::build_effort`].
    pub fn effective_build_effort(&self) -> usize {
        self.build_effort.unwrap_or(BUILD_EFFORT_DEFAULT) as usize
    }

    /// The effective [`Self::search_effort`].
    pub fn effective_search_effort(&self) -> usize {
        self.search_effort.unwrap_or(SEARCH_EFFORT_DEFAULT) as usize
    }
}
