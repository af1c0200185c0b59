//! Request and response metadata keys.

use tonic::Response;

/// The request ID: 32 hex digits or a UUID. Retrying a write with the same ID is idempotent.
pub const REQUEST_ID: &str = "covey-request-id";
/// The user name, for the audit log.
pub const USER: &str = "covey-user";
/// The project in which the request's names are interpreted, or [`ALL_PROJECTS`].
pub const PROJECT: &str = "covey-project";
/// Selects the default project, and makes lists cover all projects.
pub const ALL_PROJECTS: &str = "*";
/// With the value `true`, a request for metadata may be served from stale state if there is no quorum.
pub const ALLOW_STALE: &str = "covey-allow-stale";
/// Set on the responses of a node with stale replicas: `no_quorum` or `isolated`.
pub const DEGRADED: &str = "covey-degraded";
/// Set on a response that may be stale: an upper bound in milliseconds, or `unknown`.
pub const STALENESS: &str = "covey-staleness-ms";
/// Set on a response that has read views which lack events after a recovery: their names, separated by commas.
pub const INCOMPLETE_VIEWS: &str = "covey-incomplete-views";
/// Set to `true` on a response with predictions from a deployment's fallback.
pub const FALLBACK: &str = "covey-fallback";
/// Set to `true` on the rejection of a request that an overloaded node has shed. A retry counts against the client's retry budget.
pub const OVERLOADED: &str = "covey-overloaded";
/// Set on the response to an applied definition that has changed its owner, or stays paused.
pub const WARNING: &str = "covey-warning";
/// Set on the rejection of a peer that belongs to another cluster, or runs on an old copy of a node's data.
pub const DISOWNED: &str = "covey-disowned";
/// Set on the rejection of a peer that a recovery has declared lost, or that was replaced.
pub const FENCED: &str = "covey-fenced";
/// Set on the rejection of a join that needs an operator. It is not stored, so the same request ID and token can be used again.
pub const JOIN_BLOCKED: &str = "covey-join-blocked";
/// A machine-readable error code, such as `not_found` or `busy`.
pub const CODE: &str = "covey-code";
/// What to do about an error, if the usual advice for its code does not apply.
pub const NEXT_STEP: &str = "covey-next-step";
/// Set on the error of a call that a node has made for its caller.
pub const DELEGATED: &str = "covey-delegated";
/// Set on an `unavailable` error when no reachable node has part of an artifact: [`ARTIFACT_LOST`], or `unreachable` if a node
/// that did not respond may have it.
pub const MISSING_ARTIFACT: &str = "covey-missing-artifact";
/// Every node confirmed that it has no intact copy.
pub const ARTIFACT_LOST: &str = "lost";
/// Training job metric prefix for a feature that was limited to its most frequent values.
pub const VALUES_KEPT: &str = "values_kept:";
/// Training job metric prefix for a hyperparameter whose value was chosen by a search.
pub const CHOSEN: &str = "chosen:";
/// Training job metric prefix for a metric on the rows of `holdout_fraction`. Quality metrics without it are in-sample.
pub const HOLDOUT: &str = "holdout_";

/// A response with an optional [`WARNING`]. Characters that a header cannot hold become `?`.
pub fn with_warning<T>(message: T, warning: Option<String>) -> Response<T> {
    let mut response = Response::new(message);
    if let Some(warning) = warning {
        let printable = warning.replace(|it: char| it != ' ' && !it.is_ascii_graphic(), "?");
        let value = printable
            .parse()
            .expect("printable ASCII is a valid header value");
        response.metadata_mut().insert(WARNING, value);
    }
    response
}

/// The [`WARNING`] of a response.
pub fn warning<T>(response: &Response<T>) -> Option<String> {
    let value = response.metadata().get(WARNING)?;
    value.to_str().ok().map(str::to_owned)
}
