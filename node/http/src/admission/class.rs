//! The scheduler's class of each call.

use covey_proto::access;
use covey_runtime::scheduler::Class;

use super::call::Call;

/// A prediction that another node has forwarded.
pub(super) const FORWARDED_PREDICTION: &str = "covey.node.v1.NodePeer/Predict";

/// Besides these, online reads and all calls that only need `predict` are reads.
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
    let predicts = call.is_limited && call.rule.is_some_and(access::Call::only_predicts);
    if call.is_online_read || predicts || READS.contains(&method) {
        Class::Read
    } else if WRITES.contains(&method) {
        Class::Write
    } else if BULK.contains(&method) || call.is_limited && is_stream {
        Class::Bulk
    } else {
        Class::Control
    }
}

#[cfg(test)]
mod tests {
    use super::super::call::METHODS;
    use super::*;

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
