//! The record of an unfinished erasure, from which another node can resume it. Since cluster version 5.
//!
//! Invariant: it has the join keys, so it is stored only in a group that the erasure purges anyway.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{Digest, NodeId, Timestamp};

/// The record under [`crate::Key::Erasure`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ErasureJob {
    #[n(0)]
    pub id: String,
    /// The project of the request; `None` if it covers all.
    #[n(1)]
    pub project: Option<String>,
    /// The names of the join keys, as the request has them.
    #[n(2)]
    pub names: Vec<String>,
    /// The join keys of each entity as strings, in the order of the names.
    #[n(3)]
    pub keys: BTreeSet<Vec<String>>,
    /// The entities' entries in the suppression list.
    #[n(4)]
    pub hashes: Vec<Digest>,
    #[n(5)]
    pub rewrite_datasets: bool,
    #[n(6)]
    pub defer_purge: bool,
    /// The user who requested it.
    #[n(7)]
    pub requested_by: String,
    #[n(8)]
    pub started_at: Timestamp,
    #[n(9)]
    pub progress: ErasureProgress,
}

/// The last report of the node that runs an erasure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ErasureProgress {
    #[n(0)]
    pub node: NodeId,
    /// What it is erasing, such as `predictions`.
    #[n(1)]
    pub step: String,
    #[n(2)]
    pub at: Timestamp,
}
