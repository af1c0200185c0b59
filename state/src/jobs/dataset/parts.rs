//! The pinned inputs and the parts of a training set, from which any node computes the same files.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::entity::EntityKey;
use crate::id::{GroupId, Timestamp, ViewId};
use crate::rows::read::Cutoff;
use crate::serving::labels::LabelRule;
use crate::{ClusterFeature, ClusterVersion};

/// The maximum number of parts in a training set.
pub const PARTS_MAX: u64 = 4_096;

/// Everything besides the specification that the bytes of a training set depend on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct PinnedInputs {
    /// The log index of each data group at which rows are read.
    #[n(0)]
    pub log_indexes: BTreeMap<GroupId, u64>,
    /// The schema version of each view that is read, including the one with the examples.
    #[n(1)]
    pub view_versions: BTreeMap<String, u32>,
    /// The IDs of these views, which change when their rows are replaced.
    #[n(2)]
    pub view_ids: BTreeMap<String, ViewId>,
    /// The service revision; `None` before cluster version 3.
    #[n(3)]
    pub service_revision: Option<u64>,
    /// Whether an example sees rows from exactly its own time, and rows that became known later.
    #[n(4)]
    pub cutoff: Cutoff,
    /// The columns to mask, if the set has them.
    #[n(5)]
    pub masked: Vec<String>,
    /// The label policy and maturity cutoff for the examples, if a policy applies.
    #[n(6)]
    pub labels: Option<LabelRule>,
    /// The rows per part that the user requested; `None` lets the planner choose.
    #[n(7)]
    pub part_rows: Option<u64>,
    /// The time that decides which windows end in the future; `None` before cluster version 3.
    #[n(8)]
    pub pinned_at: Option<Timestamp>,
    /// The cluster version whose rules select the examples and their values, so that a rebuild has the same bytes. `None` before
    /// version 4, and for the spines whose rules have not changed since.
    #[n(9)]
    pub rules: Option<ClusterVersion>,
}

impl PinnedInputs {
    /// Whether the rules of a feature apply.
    pub fn follows(&self, feature: ClusterFeature) -> bool {
        self.rules.is_some_and(|version| version.supports(feature))
    }
}

/// Consecutive examples of a training set, which become one Parquet file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct DatasetPart {
    /// The number of examples. It is an estimate if a view spine has several parts.
    #[n(0)]
    pub rows: u64,
    /// Ascending positions from the first example to the exclusive end; `None` stands for an end of the spine. A node with little
    /// memory reads the ranges between them separately.
    #[n(1)]
    pub bounds: Vec<Option<SpinePosition>>,
    /// The rows per logical partition; `None` if the part is the whole set, which has the file format of release 0.1.
    #[n(2)]
    pub partition_rows: Option<u64>,
    /// The average size of a row's values, if it was measured.
    #[n(3)]
    pub row_bytes: Option<u64>,
    /// Whether the labels from a prediction log are class names.
    #[n(4)]
    pub has_class_names: bool,
    /// Whether the examples from a prediction log include the results of recommendations.
    #[cbor(n(5), skip_if = "std::ops::Not::not")]
    pub has_impressions: bool,
}

/// A position in the order of a spine's examples.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum SpinePosition {
    #[n(0)]
    View(#[n(0)] ViewPosition),
    /// In a file: the row number, from 0.
    #[n(1)]
    File(#[n(0)] u64),
    /// In a prediction log: the day, log index and ordinal of a record.
    #[n(2)]
    Served(#[n(0)] Timestamp, #[n(1)] u64, #[n(2)] u32),
    /// In a grid: the number of an origin, from 0.
    #[n(3)]
    Grid(#[n(0)] u64),
}

/// The sort key of an example from a view.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
pub struct ViewPosition {
    /// The example's time.
    #[n(0)]
    pub at: Timestamp,
    /// Its entity; empty for the position before all examples of that time.
    #[cbor(n(1), with = "crate::machine::packed")]
    pub entity: EntityKey,
    /// The event time of its row.
    #[n(2)]
    pub event_time: Timestamp,
    /// The number of newer rows with the same entity and event time.
    #[n(3)]
    pub tie: u64,
}
