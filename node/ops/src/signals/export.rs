//! Refreshes the cluster-wide gauges on the leader of the control group.
//!
//! Invariants: nothing is measured unless the node is being scraped; one signal is measured at a time; a node that does not lead
//! exports none of these gauges.

use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_runtime::metrics::{Sample, SignalGauge};
use covey_state::GroupId;
use covey_state::monitoring::alerting::AlertSignal;
use futures::future::{BoxFuture, ready};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Readings, Scope, flag, measure};

/// The name of the task that measures.
const TASK: &str = "cluster metrics";
/// How often leadership and due signals are checked.
const TICK: Duration = Duration::from_secs(1);
/// The minimum time between two measurements of a signal.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// A signal pauses for this many times as long as its measurement took, which limits its CPU use.
const PAUSE_FACTOR: u32 = 50;
/// The maximum time between two measurements of a signal.
const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);
/// Measuring stops when the node has not been scraped for this long.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The maximum number of series per signal.
const SERIES_MAX: usize = 20_000;

/// Keeps the gauges current while this node leads the control group and is being scraped.
pub fn run_exporter(context: Context) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            context.metrics.signals.clear();
            wait_until(|| is_exporter(&context)).await;
            tokio::select! {
                () = refresh(context.clone()) => {}
                () = remove_orphans(context.clone()) => {}
                () = wait_until(|| !is_exporter(&context)) => {}
            }
            // A task that has nothing to do is not failing.
            context.tasks.record(TASK, Ok(()));
        }
    })
}

fn is_exporter(context: &Context) -> bool {
    context.metrics.signals.was_scraped_within(SCRAPE_TIMEOUT) && context.groups.leads(GroupId::CONTROL)
}

async fn wait_until(condition: impl Fn() -> bool) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !condition() {
        ticks.tick().await;
    }
}

/// Removes the series of deleted objects, because the next measurement may be minutes away.
fn remove_orphans(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("orphaned metrics", TICK);
    task.run(context, |context| {
        let catalog = context.control.current();
        context
            .metrics
            .signals
            .retain(|sample| has_object(&catalog, sample));
        Box::pin(ready(Ok(())))
    })
}

/// Whether the object of a series exists. Sources are not in the catalog, so their series last until the next measurement.
fn has_object(catalog: &ControlState, sample: &Sample) -> bool {
    let Some(name) = sample.labels.first() else {
        return true;
    };
    match sample.gauge {
        SignalGauge::Drifted
        | SignalGauge::DriftWindow
        | SignalGauge::FeatureDrifted
        | SignalGauge::DriftScore
        | SignalGauge::Quality
        | SignalGauge::QualityBound
        | SignalGauge::QualityLabels
        | SignalGauge::Rollbacks => catalog.deployments.contains_key(name),
        SignalGauge::Freshness | SignalGauge::DeadLetters => catalog.views.contains_key(name),
        SignalGauge::BackupFailed | SignalGauge::BackupOverdue => {
            let mut clusters = catalog.cluster.iter();
            clusters.any(|cluster| cluster.backup_schedules.contains_key(name))
        }
        SignalGauge::PipelineFailed => catalog.pipelines.contains_key(name),
        SignalGauge::SignalUp
        | SignalGauge::Fenced
        | SignalGauge::SourceState
        | SignalGauge::SourceLag
        | SignalGauge::SourcePending
        | SignalGauge::FailedJobs
        | SignalGauge::BackupAge
        | SignalGauge::MirrorLag => true,
    }
}

fn refresh(context: Context) -> BoxFuture<'static, ()> {
    let is_exported = |signal: &AlertSignal| {
        !signal.is_finding()
            && !matches!(
                signal,
                AlertSignal::Latency
                    | AlertSignal::Errors
                    | AlertSignal::Owner
                    | AlertSignal::EstimatedQuality
                    | AlertSignal::Replay
            )
    };
    let signals = AlertSignal::ALL.into_iter().filter(is_exported);
    let schedule = signals.map(|signal| Scheduled {
        signal,
        due: Instant::now(),
        failure: None,
    });
    let task = context.periodic(TASK, TICK);
    let exporter = Exporter {
        context,
        schedule: schedule.collect(),
    };
    task.run(exporter, |exporter| Box::pin(exporter.pass()))
}

struct Exporter {
    context: Context,
    schedule: Vec<Scheduled>,
}

/// A signal with the time of its next measurement, and the failure of its last one.
struct Scheduled {
    signal: AlertSignal,
    due: Instant,
    failure: Option<Failure>,
}

impl Exporter {
    async fn pass(&mut self) -> Result<(), Failure> {
        let context = &self.context;
        let mut fence = Readings::default();
        fence.sample(
            SignalGauge::Fenced,
            &[],
            flag(context.control.current().is_fenced),
        );
        context.metrics.signals.publish("fence", fence.samples);
        let mut result = Ok(());
        for scheduled in &mut self.schedule {
            if scheduled.due <= Instant::now() {
                *scheduled = publish(context, scheduled.signal).await;
            }
            if let Some(failure) = &scheduled.failure {
                let what = format!("signal `{}`", scheduled.signal.name());
                result = result.and(Err(failure.restated(what)));
            }
        }
        result
    }
}

/// Measures and publishes a signal, and schedules its next measurement. After a failure it has no series, so that old values are
/// not taken for current ones.
async fn publish(context: &Context, signal: AlertSignal) -> Scheduled {
    let name = signal.name();
    let started = Instant::now();
    let measured = measure(context, signal, Scope(None)).await;
    let is_up = measured.is_ok();
    let cost = started.elapsed();
    let (mut readings, failure) = match measured {
        Ok(readings) => (readings, None),
        Err(failure) => {
            tracing::warn!(
                signal = name,
                reason = chain(&failure),
                "failed to measure a signal"
            );
            (Readings::default(), Some(failure))
        }
    };
    if readings.samples.len() > SERIES_MAX {
        tracing::warn!(
            signal = name,
            limit = SERIES_MAX,
            "a signal has too many series; the rest are not exported"
        );
        readings.samples.truncate(SERIES_MAX);
    }
    readings.sample(SignalGauge::SignalUp, &[name], flag(is_up));
    context.metrics.signals.publish(name, readings.samples);
    let pause = if is_up {
        (cost * PAUSE_FACTOR).clamp(REFRESH_INTERVAL, PAUSE_MAX)
    } else {
        // Most of the time of a failure is spent waiting.
        cost.max(REFRESH_INTERVAL)
    };
    Scheduled {
        signal,
        due: Instant::now() + pause,
        failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_deleted_objects_are_removed() {
        let mut readings = Readings::default();
        readings.sample(SignalGauge::Drifted, &["gone", "fraud", "1"], 1.0);
        readings.sample(SignalGauge::Freshness, &["gone"], 1.0);
        readings.sample(SignalGauge::FailedJobs, &["batch"], 1.0);
        readings
            .samples
            .retain(|sample| has_object(&ControlState::default(), sample));
        let kept: Vec<SignalGauge> = readings.samples.iter().map(|sample| sample.gauge).collect();
        assert_eq!(kept, [SignalGauge::FailedJobs]);
    }
}
