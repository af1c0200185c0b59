//! The finding about a fenced cluster. Pure.

use covey_proto::v1::{Finding, Severity};
use covey_runtime::control::ControlState;

use super::finding;

pub(super) fn examine(catalog: &ControlState) -> Option<Finding> {
    let what = "the cluster is fenced: it rejects writes, and serves reads and predictions from old data";
    let next = "move clients to the cluster that has taken over, or run `covey mirror fence --lift`";
    catalog
        .is_fenced
        .then(|| finding(Severity::Critical, ("fence", "cluster"), what, next))
}
