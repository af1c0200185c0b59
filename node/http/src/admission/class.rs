//! The scheduler's class of each call.

use covey_proto::access::{AccessRequirement, RequiredPermission};
use covey_runtime::scheduler::Class;
use covey_state::access::Action;

use super::call::Call;

/// A prediction that another node has forwarded.
pub(super) const FORWARDED_PREDICTION: &str = "covey.node.v1.NodePeer/Predict";

/// Besides these, online reads and predictions are reads.
const READS: [&str; 3] = [
    FORWARDED_PREDICTION,
    "covey.v1.Features/FindNearest",
    "get-online-features",
];

/// One of these with a large request is bulk work.
const WRITES: [&str; 5] = [
    "covey.v1.Features/Push",
    "covey.v1.Features/UpdateEvents",
    "covey.v1.Monitoring/RecordLabels",
    "push",
    "write-to-online-store",
];

/// Besides these, all other streams of clients are bulk work.
const BULK: [&str; 17] = [
    "covey.node.v1.NodePeer/BackupGroup",
    "covey.node.v1.NodePeer/GetChunk",
    "covey.node.v1.NodePeer/PredictPiece",
    "covey.node.v1.NodePeer/PutChunk",
    "covey.v1.Cluster/BackupGroup",
    "covey.v1.Features/CheckDataset",
    "covey.v1.Features/ConvertRows",
    "covey.v1.Features/EraseAndRewrite",
    "covey.v1.Features/EraseEntities",
    "covey.v1.Features/PlanErasure",
    "covey.v1.Features/ProfileEvents",
    "covey.v1.Features/ProfileView",
    "covey.v1.Features/RepairEventOrder",
    "covey.v1.Features/ReplayDeadLetters",
    "covey.v1.Features/VerifyDataset",
    "covey.v1.Monitoring/GetPerformance",
    "covey.v1.Monitoring/ReplayDrift",
];

/// The class of a call, whatever the size of its request.
pub(super) fn of(call: &Call) -> Class {
    let method = call.method.as_str();
    let is_stream = call.streams.request || call.streams.reply;
    if call.is_online_read || predicts(call) || READS.contains(&method) {
        Class::Read
    } else if WRITES.contains(&method) {
        Class::Write
    } else if BULK.contains(&method) || call.is_limited && is_stream {
        Class::Bulk
    } else {
        Class::Control
    }
}

/// Whether every request of the call needs `predict`, whatever else some of them need.
fn predicts(call: &Call) -> bool {
    let Some(AccessRequirement::Permissions(permissions)) = call.rule.map(|it| it.requirement) else {
        return false;
    };
    let is_prediction = |it: &RequiredPermission| it.action == Action::Predict && it.when.is_empty();
    call.is_limited && permissions.iter().any(is_prediction)
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;
    use axum::http::header::CONTENT_TYPE;
    use covey_proto::access;

    use super::super::call::METHODS;
    use super::*;

    #[test]
    fn every_prediction_and_online_read_is_scheduled_as_a_read() {
        for method in [
            "covey.v1.Features/GetOnlineFeatures",
            "covey.v1.Serving/Predict",
            "covey.v1.Serving/Recommend",
            "inference.GRPCInferenceService/ModelInfer",
            "inference.GRPCInferenceService/ModelStreamInfer",
        ] {
            let request = Request::post(format!("/{method}")).header(CONTENT_TYPE, "application/grpc");
            let call = Call::from_request(&request.body(Body::empty()).unwrap()).unwrap();
            assert_eq!(call.class, Class::Read, "{method}");
        }
    }

    #[test]
    fn every_listed_call_exists() {
        for method in READS.iter().chain(&WRITES).chain(&BULK) {
            assert!(
                METHODS.contains_key(*method) || access::call(method).is_some(),
                "{method}"
            );
        }
    }
}
