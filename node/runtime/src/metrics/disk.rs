//! The metrics of the volume that the data directory is on.

use prometheus::{IntGauge, Registry};

use super::metrics_error;
use crate::disk::Volume;
use crate::error::Failure;

/// Gauges for the data volume.
#[derive(Debug)]
pub struct DiskMetrics {
    bytes: IntGauge,
    free: IntGauge,
    full: IntGauge,
}

impl DiskMetrics {
    pub(super) fn new() -> Result<Self, Failure> {
        let gauge = |name: &str, help: &str| IntGauge::new(name, help).map_err(metrics_error);
        Ok(Self {
            bytes: gauge("covey_disk_bytes", "Size of the data volume in bytes.")?,
            free: gauge("covey_disk_free_bytes", "Free space on the data volume in bytes.")?,
            full: gauge(
                "covey_disk_full",
                "1 if this node is rejecting new data because its disk is full.",
            )?,
        })
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<(), Failure> {
        let mut gauges = [&self.bytes, &self.free, &self.full].into_iter();
        gauges.try_for_each(|gauge| registry.register(Box::new(gauge.clone())).map_err(metrics_error))
    }

    /// Sets the gauges.
    pub fn update(&self, volume: Volume, is_full: bool) {
        let number = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
        self.bytes.set(number(volume.bytes));
        self.free.set(number(volume.free));
        self.full.set(i64::from(is_full));
    }
}
