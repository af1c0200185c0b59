//! Replays: batch jobs that make logged decisions again, with a proposed definition or with today's data. Since cluster version 5.
//!
//! The job's [`super::job::BatchPrediction`] holds the proposed deployment, and a [`Replay`] holds what it is compared with.
//!
//! Invariant: nothing that a replay proposes is in the catalog. The job carries it, so that any node can resume the job.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::access::{Object, ObjectKind};
use crate::catalog::revision::ServiceRevision;
use crate::catalog::transformation::Transformation;
use crate::id::{GroupId, Timestamp};
use crate::serving::deployment::{DefaultService, Deployment};

/// The revision number under which a replay refers to [`Replay::rules`].
pub const PROPOSED_REVISION: u64 = u64::MAX;
/// The column of a replay's result that has the prediction IDs.
pub const ID_COLUMN: &str = "id";
/// Maximum number of thresholds in a sweep.
pub const THRESHOLDS_MAX: usize = 101;
/// Maximum number of columns by which a replay is segmented.
pub const SEGMENT_COLUMNS_MAX: usize = 8;

/// The inputs and options of a replay.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Replay {
    /// The earliest event time.
    #[n(0)]
    pub from: Timestamp,
    /// The exclusive end of the period.
    #[n(1)]
    pub until: Timestamp,
    /// The last visible index of each group of the prediction log.
    #[n(2)]
    pub log_indexes: BTreeMap<GroupId, u64>,
    /// The deployment at submission, with a version number for each model.
    #[n(3)]
    pub baseline: Deployment,
    /// Its default service, or the one that the models of its ensemble share.
    #[n(4)]
    pub baseline_service: Option<DefaultService>,
    /// Whether the models are unchanged, so that each decision keeps the version that made it.
    #[n(5)]
    pub keeps_models: bool,
    /// Whether the features are computed from the rows that are known now.
    #[n(6)]
    pub has_current_data: bool,
    /// The proposed definitions of the rules service, if they are not a stored revision.
    #[n(7)]
    pub rules: Option<ServiceRevision>,
    /// The views that [`Self::rules`] adds or changes.
    #[n(8)]
    pub proposed_views: BTreeMap<String, ProposedView>,
    /// The stored stream that has the columns which a request did not log.
    #[n(9)]
    pub events: Option<String>,
    /// The stored views that it reads beyond what the deployment reads.
    #[n(10)]
    pub views: Vec<String>,
    /// The output whose values are compared; empty for the prediction.
    #[n(11)]
    pub decision: String,
    /// The cost of one decision.
    #[n(12)]
    pub cost: Option<Transformation>,
    /// The values of the name `threshold` in the proposed outputs.
    #[n(13)]
    pub thresholds: Vec<f64>,
    /// The features and join keys by which changes are counted.
    #[n(14)]
    pub segments: Vec<String>,
    /// The decisions that get the default label of the label policy.
    #[n(15)]
    pub observed: Vec<String>,
    /// Whether the result also has the decisions that do not change.
    #[n(16)]
    pub has_all_rows: bool,
    /// The keys and features that the result shows, but that no decision or cost derives from. Each is masked separately.
    #[n(17)]
    pub shown: Vec<String>,
    /// What the drift counters know of the period's traffic.
    #[n(18)]
    pub traffic: Option<Traffic>,
    #[n(19)]
    pub warnings: Vec<String>,
    /// Whether the server has chosen [`Self::segments`]. They are then read only from the log.
    #[n(20)]
    pub has_default_segments: bool,
}

impl Replay {
    /// Whether a proposed view is read from a temporary one.
    pub fn is_temporary(&self, view: &str) -> bool {
        self.proposed_views.get(view) == Some(&ProposedView::Temporary)
    }

    /// The objects that a reader of its result needs `read` on.
    pub fn inputs(&self) -> Vec<Object> {
        let deployment = Object::named(ObjectKind::Deployment, &self.baseline.name);
        let views = self
            .views
            .iter()
            .map(|view| Object::named(ObjectKind::View, view));
        std::iter::once(deployment).chain(views).collect()
    }
}

/// How a replay reads a view that is not declared as proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum ProposedView {
    /// From the rows of the stored view, which had this schema version.
    #[n(0)]
    Extended(#[n(0)] u32),
    /// From a temporary view of its stream, because no stored view has its keys and columns.
    #[n(1)]
    Temporary,
}

/// The number of predictions that were served in a part of a replay's period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Traffic {
    #[n(0)]
    pub from: Timestamp,
    /// The exclusive end.
    #[n(1)]
    pub until: Timestamp,
    #[n(2)]
    pub served: u64,
}
