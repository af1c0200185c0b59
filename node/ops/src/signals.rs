//! The cluster-wide signals. One measurement yields both the Prometheus samples and the observations that alert rules compare with
//! their limits.
//!
//! Invariant: labels, descriptions and details contain names and numbers, but no value of a PII column and no error text, which may
//! quote one.

pub(crate) mod backups;
mod data;
mod drift;
mod export;
mod operations;
pub(crate) mod quality;
mod served;

use std::collections::BTreeMap;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::{Sample, SignalGauge};
use covey_state::Timestamp;
use covey_state::monitoring::alerting::{AlertRule, AlertSignal};

pub use export::run_exporter;

/// The result of measuring a signal.
#[derive(Debug, Default)]
pub(crate) struct Readings {
    pub(crate) samples: Vec<Sample>,
    pub(crate) observations: Vec<Observation>,
}

/// The value of a signal for one object. A signal without a limit is above 0 while it needs attention.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Observation {
    /// The object, such as `deployment/fraud`.
    pub(crate) subject: String,
    pub(crate) value: f64,
    /// What to report if the value is above the limit.
    pub(crate) description: String,
    pub(crate) details: BTreeMap<String, String>,
}

/// The objects to measure: those of one rule, or all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope<'a>(pub(crate) Option<&'a AlertRule>);

/// Measures a signal. Latency, errors and findings yield nothing here, because every node has its own metrics for them. Quality
/// yields only samples, because a rule needs its own metric and confidence interval. Owners and estimated quality have no gauge,
/// and their rules check them.
pub(crate) async fn measure(
    context: &Context,
    signal: AlertSignal,
    scope: Scope<'_>,
) -> Result<Readings, Failure> {
    match signal {
        AlertSignal::Drift => drift::measure(context, scope).await,
        AlertSignal::Quality => quality::measure(context).await,
        AlertSignal::Freshness => data::freshness(context, scope).await,
        AlertSignal::DeadLetters => data::dead_letters(context, scope).await,
        AlertSignal::Source => data::sources(context, scope, data::source_state).await,
        AlertSignal::SourceLag => data::sources(context, scope, data::source_lag).await,
        AlertSignal::Rollback => Ok(operations::rollbacks(context, scope)),
        AlertSignal::Job => operations::failed_jobs(context, scope).await,
        AlertSignal::Pipeline => operations::pipelines(context, scope).await,
        AlertSignal::Replay => operations::replays(context, scope).await,
        AlertSignal::Backup => Ok(operations::backup(
            &context.control.current(),
            context.clock.now(),
        )),
        AlertSignal::Mirror => Ok(operations::mirror(
            &context.control.current(),
            context.clock.now(),
        )),
        AlertSignal::Latency
        | AlertSignal::Errors
        | AlertSignal::Owner
        | AlertSignal::EstimatedQuality
        | AlertSignal::Node
        | AlertSignal::Disk
        | AlertSignal::Clock
        | AlertSignal::Limits
        | AlertSignal::Memory
        | AlertSignal::Certificate
        | AlertSignal::Replicas
        | AlertSignal::Settings => Ok(Readings::default()),
    }
}

impl Scope<'_> {
    fn includes(self, name: &str) -> bool {
        self.0.is_none_or(|rule| rule.applies_to(name))
    }

    /// The names of the included objects.
    pub(crate) fn names<T>(self, objects: &BTreeMap<String, T>) -> Vec<String> {
        objects
            .keys()
            .filter(|name| self.includes(name))
            .cloned()
            .collect()
    }
}

impl Readings {
    fn sample(&mut self, gauge: SignalGauge, labels: &[&str], value: f64) {
        let labels = labels.iter().map(|label| (*label).to_owned()).collect();
        self.samples.push(Sample { gauge, labels, value });
    }
}

impl Observation {
    fn new(subject: String, value: f64, description: String) -> Self {
        Self {
            subject,
            value,
            description,
            details: BTreeMap::new(),
        }
    }

    /// Adds a detail.
    fn with(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.details.insert(name.to_owned(), value.to_string());
        self
    }
}

/// A caller with a new deadline, so that the time for a signal grows with the number of its objects.
fn caller() -> Caller {
    Caller::internal("alerts")
}

/// The seconds from `then` to `now`.
fn age(then: Timestamp, now: Timestamp) -> f64 {
    now.micros().saturating_sub(then.micros()).max(0) as f64 / 1e6
}

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}
