//! The metadata of requests and answers.

/// Names a request: 32 hexadecimal digits or a UUID. Repeats of a write under the same id change nothing.
pub const REQUEST_ID: &str = "covey-request-id";
/// Names the user, for the audit trail.
pub const USER: &str = "covey-user";
/// Names a refusal, such as `not_found` or `busy`, for programs.
pub const CODE: &str = "covey-code";
/// Set on an `unavailable` error when no reachable node has part of an artifact: [`ARTIFACT_LOST`], or `unreachable` if a node
/// that did not respond may have it.
pub const MISSING_ARTIFACT: &str = "covey-missing-artifact";
/// Every node confirmed that it has no intact copy.
pub const ARTIFACT_LOST: &str = "lost";
/// The prefix of a feature's name in a training job's metrics when only the most frequent of its values were kept.
pub const VALUES_KEPT: &str = "values_kept:";
/// The prefix of a hyper-parameter's name in a training job's metrics when a search has chosen its value.
pub const CHOSEN: &str = "chosen:";
