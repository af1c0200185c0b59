//! This node's traffic for each deployment, which `covey-membership` updates and saves.

use std::collections::BTreeMap;

use covey_proto::node::v1::StoredTraffic;
use covey_proto::v1;

/// The traffic, and how much of it has been counted and saved.
#[derive(Default)]
pub struct TrafficLedger {
    /// The traffic up to the last update.
    pub current: StoredTraffic,
    /// The content of the file; `None` until it has been read.
    pub saved: Option<StoredTraffic>,
    /// The counters of this process that have been added, by deployment.
    pub added: BTreeMap<String, v1::DeploymentActivity>,
    /// The model of each deployment at the last update, or when it was created after that.
    pub models: BTreeMap<String, String>,
}
