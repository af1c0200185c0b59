//! The replication state of the artifacts in the groups that this node leads.

use std::collections::{BTreeMap, BTreeSet};

use covey_proto::v1::ArtifactHealth;
use covey_state::GroupId;
use parking_lot::{Mutex, MutexGuard};
use prometheus::{IntGauge, Registry};

use super::metrics_error;
use crate::error::Failure;

/// The latest counts by group, and their sums as gauges.
#[derive(Debug)]
pub struct ArtifactMetrics {
    by_group: Mutex<BTreeMap<GroupId, ArtifactHealth>>,
    missing_copies: IntGauge,
    lost_files: IntGauge,
}

impl ArtifactMetrics {
    pub(super) fn new() -> Result<Self, Failure> {
        let gauge = |name: &str, help: &str| IntGauge::new(name, help).map_err(metrics_error);
        Ok(Self {
            by_group: Mutex::default(),
            missing_copies: gauge(
                "covey_artifact_missing_copies",
                "Artifact copies that reachable members lack, in the groups that this node leads.",
            )?,
            lost_files: gauge(
                "covey_artifact_lost_files",
                "Artifacts without a reachable copy, in the groups that this node leads.",
            )?,
        })
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<(), Failure> {
        let mut gauges = [&self.missing_copies, &self.lost_files].into_iter();
        gauges.try_for_each(|gauge| registry.register(Box::new(gauge.clone())).map_err(metrics_error))
    }

    /// Records the counts of a group and returns the previous ones.
    pub fn set(&self, group: GroupId, health: ArtifactHealth) -> ArtifactHealth {
        let previous = self.groups().insert(group, health);
        self.update_gauges();
        previous.unwrap_or_default()
    }

    /// Forgets the groups that this node no longer leads.
    pub fn retain(&self, led: &BTreeSet<GroupId>) {
        self.groups().retain(|group, _| led.contains(group));
        self.update_gauges();
    }

    /// The sum over all recorded groups.
    pub fn total(&self) -> ArtifactHealth {
        self.groups().values().copied().sum()
    }

    fn update_gauges(&self) {
        let total = self.total();
        self.missing_copies.set(total.missing_copies.cast_signed());
        self.lost_files.set(total.lost_files.cast_signed());
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, ArtifactHealth>> {
        self.by_group.lock()
    }
}
