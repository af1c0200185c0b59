//! The signals of views and sources: freshness, dead letters, source state and lag.

use covey_features::profile;
use covey_files::format_timestamp;
use covey_ingest::sources::{self, SourceMeasurement};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::SignalGauge;
use covey_state::{ClusterFeature, Timestamp};

use super::{Observation, Readings, Scope, age, caller, flag};

pub(super) async fn freshness(context: &Context, scope: Scope<'_>) -> Result<Readings, Failure> {
    let catalog = context.control.current();
    let mut readings = Readings::default();
    for name in scope.names(&catalog.views) {
        // The values do not matter here, so all columns are hidden.
        let newest = match profile::compute(context, &caller(), &name, |_| true).await {
            Ok(profile) => profile.newest_micros,
            Err(Failure::NotFound { .. }) => None,
            Err(failure) => return Err(failure),
        };
        let Some(newest) = newest else { continue };
        let seconds = age(Timestamp::from_micros(newest), context.clock.now());
        readings.sample(SignalGauge::Freshness, &[&name], seconds);
        let description = format!("its newest row is from {}", format_timestamp(newest));
        let observation = Observation::new(format!("view/{name}"), seconds, description);
        readings.observations.push(observation.with("view", name));
    }
    Ok(readings)
}

pub(super) async fn dead_letters(context: &Context, scope: Scope<'_>) -> Result<Readings, Failure> {
    let catalog = context.control.current();
    let mut readings = Readings::default();
    // Earlier versions do not count them, and a gauge of 0 would be wrong.
    if catalog.version().lacks(ClusterFeature::DeadLetterDetails) {
        return Ok(readings);
    }
    let counts = sources::measure(context, &caller()).await?.dead_letters;
    for name in scope.names(&catalog.views) {
        let stored = counts.get(&name).map_or(0, |counts| counts.stored);
        readings.sample(SignalGauge::DeadLetters, &[&name], stored as f64);
        let description = format!("dead letters: {stored}; see `covey feature dead-letters {name}`");
        let observation = Observation::new(format!("view/{name}"), stored as f64, description);
        readings.observations.push(observation.with("view", name));
    }
    Ok(readings)
}

/// Measures each source with `read`, which adds its samples and returns its value and description.
pub(super) async fn sources(
    context: &Context,
    scope: Scope<'_>,
    read: fn(&mut Readings, &SourceMeasurement) -> (f64, String),
) -> Result<Readings, Failure> {
    let measured = sources::measure(context, &caller()).await?;
    let mut readings = Readings::default();
    for source in measured
        .sources
        .iter()
        .filter(|source| scope.includes(&source.source))
    {
        let name = &source.source;
        let (value, problem) = read(&mut readings, source);
        let description = format!("{problem}; see `covey source show {name}`");
        let observation = Observation::new(format!("source/{name}"), value, description);
        readings
            .observations
            .push(observation.with("source", name).with("view", &source.view));
    }
    Ok(readings)
}

pub(super) fn source_state(readings: &mut Readings, source: &SourceMeasurement) -> (f64, String) {
    let states = [
        ("stopped", source.is_stopped),
        ("degraded", source.failed_parts > 0),
        ("lagging", source.is_lagging),
        ("running", true),
    ];
    let current = states
        .iter()
        .find(|(_, applies)| *applies)
        .map_or("running", |(state, _)| *state);
    for (state, _) in states {
        readings.sample(
            SignalGauge::SourceState,
            &[&source.source, state],
            flag(state == current),
        );
    }
    match &source.mass_deletion {
        Some(description) => (1.0, description.clone()),
        None => (flag(current != "running"), format!("it is {current}")),
    }
}

pub(super) fn source_lag(readings: &mut Readings, source: &SourceMeasurement) -> (f64, String) {
    let seconds = source.lag.micros as f64 / 1e6;
    let pending = source.lag.pending;
    let unit = source.lag.unit.name();
    readings.sample(SignalGauge::SourceLag, &[&source.source], seconds);
    readings.sample(
        SignalGauge::SourcePending,
        &[&source.source, unit],
        pending as f64,
    );
    (seconds, format!("it lags by {seconds:.0} s and {pending} {unit}"))
}
