//! The settings of live quality, which a monitor declares.

use minicbor::{Decode, Encode};

/// Maximum number of metrics in a monitor or a request.
pub const QUALITY_METRICS_MAX: usize = 64;

/// What to report about a deployment's labeled predictions, in addition to the defaults for its model's task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct QualitySettings {
    /// Metric names, such as `precision_at_0.8`. The node that applies the monitor validates them.
    #[n(0)]
    pub metrics: Vec<String>,
    /// The prediction log column whose equal values form a query, for NDCG.
    #[n(1)]
    pub query: Option<String>,
}
