//! Experiments: named sets of runs.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

/// A named set of runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Experiment {
    /// Its number, which is never given again.
    #[n(0)]
    pub id: u64,
    /// Unique name, also among deleted experiments.
    #[n(1)]
    pub name: String,
    /// Notes by name.
    #[n(2)]
    pub tags: BTreeMap<String, String>,
    /// When it was made.
    #[n(3)]
    pub created_at: Timestamp,
    /// When it was changed last.
    #[n(4)]
    pub updated_at: Timestamp,
    /// When it was deleted, if it is.
    #[n(5)]
    pub deleted_at: Option<Timestamp>,
    /// Where clients keep the files of its runs, if not in the cluster: a URI or a path, which no node opens.
    #[n(6)]
    #[serde(skip)]
    pub files_at: Option<String>,
}

impl Experiment {
    /// The number of the experiment that is always there.
    pub const DEFAULT: u64 = 0;
    /// Its name.
    pub const DEFAULT_NAME: &str = "Default";

    /// The experiment that every cluster has, before anybody has changed it; `created_at` is the time at which the cluster was made.
    pub fn first(created_at: Timestamp) -> Self {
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
