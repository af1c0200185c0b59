//! Experiments: named sets of runs.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

/// A named set of runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Experiment {
    /// Its id, which is never reused.
    #[n(0)]
    pub id: u64,
    /// Unique name, also among deleted experiments.
    #[n(1)]
    pub name: String,
    /// Tags by name.
    #[n(2)]
    pub tags: BTreeMap<String, String>,
    #[n(3)]
    pub created_at: Timestamp,
    /// When it was last updated.
    #[n(4)]
    pub updated_at: Timestamp,
    /// When it was deleted, if it is.
    #[n(5)]
    pub deleted_at: Option<Timestamp>,
    /// The artifact location of its runs, if outside the cluster: a URI or path that nodes never open.
    #[n(6)]
    #[serde(skip)]
    pub files_at: Option<String>,
}

impl Experiment {
    /// The id of the default experiment.
    pub const DEFAULT: u64 = 0;
    pub const DEFAULT_NAME: &str = "Default";

    /// The default experiment in its initial state; `created_at` is the cluster's creation time.
    pub fn initial(created_at: Timestamp) -> Self {
        Self {
            id: Self::DEFAULT,
            name: Self::DEFAULT_NAME.to_owned(),
            tags: BTreeMap::new(),
            created_at,
            updated_at: created_at,
            deleted_at: None,
            files_at: None,
        }
    }
}
