//! Metrics for the models loaded on this node.

use prometheus::{IntCounterVec, IntGauge, Opts, Registry};

use super::metrics_error;
use crate::error::Failure;

/// Counts of loaded models and model faults.
#[derive(Debug)]
pub struct ModelMetrics {
    loaded: IntGauge,
    faults: IntCounterVec,
}

/// A model in memory. It is counted until it is dropped.
#[derive(Debug)]
pub struct LoadedModelGuard(IntGauge);

/// The kind of a model fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelFault {
    /// A call has panicked.
    Panicked,
    /// A call was still running after all callers stopped waiting.
    Overdue,
    /// A row's prediction was NaN.
    NotANumber,
    /// A version was loaded although it no longer reproduces its recorded outputs.
    Mismatch,
}

impl ModelMetrics {
    pub(super) fn new() -> Result<Self, Failure> {
        let loaded = IntGauge::new("covey_models_loaded", "Model versions loaded on this node.");
        let faults = Opts::new(
            "covey_model_faults_total",
            "Model calls that panicked or timed out, rows with a NaN prediction, and loads with changed outputs.",
        );
        Ok(Self {
            loaded: loaded.map_err(metrics_error)?,
            faults: IntCounterVec::new(faults, &["model", "version", "fault"]).map_err(metrics_error)?,
        })
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<(), Failure> {
        registry
            .register(Box::new(self.loaded.clone()))
            .map_err(metrics_error)?;
        registry
            .register(Box::new(self.faults.clone()))
            .map_err(metrics_error)
    }

    /// Counts one more model in memory.
    pub fn track_loaded(&self) -> LoadedModelGuard {
        self.loaded.inc();
        LoadedModelGuard(self.loaded.clone())
    }

    /// Counts faults of a version.
    pub fn record_faults(&self, model: &str, version: u64, fault: ModelFault, count: u64) {
        let fault = match fault {
            ModelFault::Panicked => "panic",
            ModelFault::Overdue => "overdue",
            ModelFault::NotANumber => "nan",
            ModelFault::Mismatch => "mismatch",
        };
        let labels = [model, &version.to_string(), fault];
        self.faults.with_label_values(&labels).inc_by(count);
    }
}

impl Drop for LoadedModelGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_is_counted_until_dropped() {
        let metrics = ModelMetrics::new().unwrap();
        let one = metrics.track_loaded();
        let other = metrics.track_loaded();
        assert_eq!(metrics.loaded.get(), 2);
        drop((one, other));
        assert_eq!(metrics.loaded.get(), 0);
    }
}
