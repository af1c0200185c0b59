//! Metrics for the models loaded on this node.

use prometheus::{IntCounterVec, IntGauge, Opts, Registry};

use super::failed;
use crate::error::Failure;

/// Counts of loaded models and model faults.
#[derive(Debug)]
pub struct ModelMetrics {
    loaded: IntGauge,
    faults: IntCounterVec,
}

/// A model in memory. It is counted until it is dropped.
#[derive(Debug)]
pub struct InMemory(IntGauge);

/// The kind of a model fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelFault {
    /// A call has panicked.
    Panicked,
    /// A call was still running after all callers stopped waiting.
    Overdue,
    /// A row's prediction was NaN.
    NotANumber,
}

impl ModelMetrics {
    pub(super) fn new() -> Result<Self, Failure> {
        let loaded = IntGauge::new("covey_models_loaded", "Model versions loaded on this node.");
        let faults = Opts::new(
            "covey_model_faults_total",
            "Model calls that panicked or timed out, and rows with a NaN prediction.",
        );
        Ok(Self {
            loaded: loaded.map_err(failed)?,
            faults: IntCounterVec::new(faults, &["model", "version", "fault"]).map_err(failed)?,
        })
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<(), Failure> {
        registry.register(Box::new(self.loaded.clone())).map_err(failed)?;
        registry.register(Box::new(self.faults.clone())).map_err(failed)
    }

    /// Counts one more model in memory.
    pub fn in_memory(&self) -> InMemory {
        self.loaded.inc();
        InMemory(self.loaded.clone())
    }

    /// Counts faults of a version.
    pub fn failed(&self, model: &str, version: u64, (fault, times): (ModelFault, u64)) {
        let fault = match fault {
            ModelFault::Panicked => "panic",
            ModelFault::Overdue => "overdue",
            ModelFault::NotANumber => "nan",
        };
        let labels = [model, &version.to_string(), fault];
        self.faults.with_label_values(&labels).inc_by(times);
    }
}

impl Drop for InMemory {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_is_counted_as_long_as_it_is_there() {
        let metrics = ModelMetrics::new().unwrap();
        let (one, other) = (metrics.in_memory(), metrics.in_memory());
        assert_eq!(metrics.loaded.get(), 2);
        drop((one, other));
        assert_eq!(metrics.loaded.get(), 0);
    }
}
