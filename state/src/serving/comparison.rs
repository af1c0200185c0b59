//! Comparisons of two model versions on labels: their results, and the paired scores that rollouts collect for them.
//!
//! Nodes compute the statistics. The state machine acts on the outcome alone, and stores the numbers for display.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::registry::tracking::MetricValue;

/// Maximum number of score pairs per command.
pub const PAIRS_PER_COMMAND_MAX: usize = 1_000;
/// Maximum number of score pairs per rollout. Later ones are not stored.
pub const PAIRS_MAX: u64 = 1_000_000;
/// Maximum number of key columns by which a comparison is clustered.
pub const ENTITY_COLUMNS_MAX: usize = 4;
/// Maximum value of a rollout's `days_min`.
pub const ROLLOUT_DAYS_MAX: u32 = 90;

/// The outcome of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Outcome {
    /// The candidate is shown to meet the requirement.
    #[n(0)]
    Pass,
    /// The candidate is shown to miss it.
    #[n(1)]
    Fail,
    /// The labels show neither.
    #[n(2)]
    Insufficient,
}

/// The result of comparing a candidate with a baseline on one metric.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Comparison {
    /// The metric's name, as declared.
    #[n(0)]
    pub metric: String,
    #[n(1)]
    pub outcome: Outcome,
    /// Explains the outcome, or what is missing.
    #[n(2)]
    pub reason: String,
    /// The number of labeled rows.
    #[n(3)]
    pub rows: u64,
    /// The numbers; `None` if the metric could not be computed.
    #[n(4)]
    pub estimates: Option<Estimates>,
    /// About how many more labeled rows a decision needs, if that is known.
    #[n(5)]
    pub rows_needed: Option<u64>,
    /// Since cluster version 4.
    #[n(6)]
    #[serde(skip)]
    pub coverage: Option<Box<Coverage>>,
}

/// The traffic that a comparison covers, and about how much more a decision needs. Unknown counts are `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Coverage {
    /// The UTC dates of the labeled rows' event times.
    #[n(0)]
    pub days: Option<u64>,
    #[n(1)]
    pub entities: Option<u64>,
    #[n(2)]
    pub days_needed: Option<u64>,
    #[n(3)]
    pub entities_needed: Option<u64>,
}

/// The numbers behind an outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Estimates {
    #[n(0)]
    pub candidate: MetricValue,
    #[n(1)]
    pub baseline: MetricValue,
    /// The lower confidence bound of the candidate's improvement.
    #[n(2)]
    pub lower: MetricValue,
    /// Its upper confidence bound.
    #[n(3)]
    pub upper: MetricValue,
    /// The improvement that both bounds must exceed; negative if a loss is tolerated.
    #[n(4)]
    pub required: MetricValue,
}

/// Both versions' predictions for one row; see [`crate::Key::ScorePair`].
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct ScorePair {
    /// The event time.
    #[n(0)]
    pub at: Timestamp,
    /// The stable version's prediction.
    #[n(1)]
    pub stable: f64,
    /// The candidate's prediction.
    #[n(2)]
    pub candidate: f64,
    /// A random number that the rows of one request share. They form a query for NDCG.
    #[n(3)]
    pub request: u64,
    /// The hash of each key column's value, or 0 without one. Since cluster version 4.
    #[n(4)]
    #[serde(skip)]
    pub entities: Option<[u32; ENTITY_COLUMNS_MAX]>,
}

/// Describes a deployment's score pairs, which all belong to one rollout; see [`crate::Key::PairSet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct PairSet {
    /// The rollout; see [`crate::serving::rollout::ActiveRollout::id`].
    #[n(0)]
    pub rollout: Timestamp,
    #[n(1)]
    pub pairs: u64,
    /// When they expire, together with the newest of their logged predictions.
    #[n(2)]
    pub until: Timestamp,
    /// The first and last event time, if the rollout has `days_min`.
    #[n(3)]
    #[serde(skip)]
    pub span: Option<(Timestamp, Timestamp)>,
}

/// A change to the score pairs of a rollout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct PairCommand {
    #[n(0)]
    pub deployment: String,
    /// The rollout; see [`crate::serving::rollout::ActiveRollout::id`].
    #[n(1)]
    pub rollout: Timestamp,
    #[n(2)]
    pub change: PairChange,
}

/// The kinds of [`PairCommand`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum PairChange {
    /// Adds the pairs whose prediction ids are new, and deletes those of any earlier rollout.
    #[n(0)]
    Add {
        /// The pairs, each with its prediction id.
        #[n(0)]
        pairs: Vec<(String, ScorePair)>,
        /// The retention of the deployment's prediction log, in microseconds.
        #[n(1)]
        retention_micros: i64,
        /// The rollout's `days_min`. With it, pairs are admitted at a pace that leaves capacity for later days.
        #[n(2)]
        #[serde(skip)]
        days_min: Option<u32>,
    },
    /// Deletes the pairs, because the rollout has ended.
    #[n(1)]
    Discard,
}

impl PairChange {
    /// Whether it has a field of cluster version 4.
    pub(crate) fn is_clustered(&self) -> bool {
        match self {
            Self::Add { pairs, days_min, .. } => {
                days_min.is_some() || pairs.iter().any(|(_, pair)| pair.entities.is_some())
            }
            Self::Discard => false,
        }
    }
}

impl Comparison {
    /// The result for a metric that cannot be computed, or not yet.
    pub fn unavailable(metric: &str, rows: u64, cause: &str) -> Self {
        Self {
            metric: metric.to_owned(),
            outcome: Outcome::Insufficient,
            reason: format!("`{metric}` cannot be compared: {cause}"),
            rows,
            estimates: None,
            rows_needed: None,
            coverage: None,
        }
    }
}

impl Outcome {
    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::Insufficient => "insufficient",
        }
    }
}

/// The columns by which a comparison is clustered: the first distinct ones of these.
pub fn entity_columns(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut columns = Vec::new();
    for name in names {
        if columns.len() < ENTITY_COLUMNS_MAX && !columns.contains(&name) {
            columns.push(name);
        }
    }
    columns
}
