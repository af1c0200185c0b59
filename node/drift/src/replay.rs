//! Evaluates past windows under a monitor's settings, so that a team can choose them before it enables alerts.
//!
//! Invariant: it decides with the code of the live monitor, and stores no result.

mod dataset;

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_ml::drift::score::PREDICTION;
use covey_ml::profile::segments::Segmenter;
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::monitoring::monitor::{DriftWindow, Monitor, check_window, segment_column};
use covey_state::registry::VersionId;
use covey_state::time_span::{format_time_span, format_timestamp};
use covey_state::{Key, Record, Timestamp};
use futures::future::BoxFuture;

use super::evaluation::{Evaluation, monitor_for_version};
use super::listing::visit;
use super::references::{ProfiledVersion, References};
use super::window_close::is_over;
use super::windows::{WindowMap, Windows};

/// The maximum number of windows in a replay.
const WINDOWS_MAX: usize = 1_000;
/// The maximum number of feature scores in a replay.
const SCORES_MAX: usize = 100_000;
/// The number of windows that are read at once.
const PAGE_WINDOWS: usize = 16;

/// Handles `Monitoring.ReplayDrift`, without masking. `manifest` is that of the requested dataset, if any.
pub fn replay<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: &'a v1::ReplayDriftRequest,
    manifest: Option<&'a DatasetManifest>,
) -> BoxFuture<'a, Result<Vec<v1::DriftReport>, Failure>> {
    Box::pin(async move {
        let (monitor, mut period) = parse(context, request)?;
        let name = monitor.deployment.as_str();
        let length = monitor.window_micros;
        let references = super::cached_references(context).await?;
        let counted = match manifest {
            Some(manifest) => {
                Some(dataset::count(context, caller, &references, &monitor, manifest, period.clone()).await?)
            }
            None => {
                // The counters of a node that does not respond are missing for the live monitor too.
                super::flush_predictions(context, caller, name).await;
                None
            }
        };
        let windows = counted.as_ref().map_or(Windows::Merged(length), Windows::Counted);
        let mut evaluation = Evaluation::new(context, &references, name, Some(&monitor), windows);
        let mut reports = Vec::new();
        let mut scores = 0;
        let mut unknown = named_features(&monitor);
        loop {
            let page = read_page(context, caller, name, windows, period.clone()).await?;
            if page.is_empty() {
                break;
            }
            for ((start, version), window) in page {
                period.start = start.plus_micros(length);
                let Some(profiled) = existing_version(context, caller, &references, &version).await? else {
                    continue;
                };
                let named = monitor_for_version(context, &monitor, &profiled);
                check_counted(&named, &profiled, &window)?;
                for (given, (_, name)) in named_features(&monitor).into_iter().zip(named_features(&named)) {
                    let profile = &profiled.profile;
                    if name == PREDICTION
                        || profile.position(&name).is_some()
                        || profile.vectors.contains(&name)
                    {
                        unknown.retain(|it| *it != given);
                    }
                }
                let mut report = evaluation.evaluate(profiled, start, &window).await?;
                report.scored_at = context.clock.now();
                report.preliminary = Some(!is_over(start, length, report.scored_at));
                scores += report.scores.len();
                if reports.len() == WINDOWS_MAX || scores > SCORES_MAX {
                    return Err(too_long());
                }
                reports.push(v1::DriftReport::from((version, start, report)));
            }
        }
        if let Some((field, name)) = unknown.first()
            && !reports.is_empty()
        {
            return Err(Failure::invalid(
                *field,
                format!("`{name}` is not an input of a replayed version"),
            ));
        }
        if manifest.is_none() {
            mark_differences(context, caller, name, &mut reports).await?;
        }
        Ok(reports)
    })
}

/// Marks the reports, given in time order, whose rows have the opposite stored verdict. The monitor repeats a verdict only if the
/// window itself gets late rows, but its reference, the previous window and other versions can get them too.
async fn mark_differences(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    reports: &mut [v1::DriftReport],
) -> Result<(), Failure> {
    let (Some(first), Some(last)) = (reports.first(), reports.last()) else {
        return Ok(());
    };
    let first = Timestamp::from_micros(first.window_start_micros);
    let last = last.window_start_micros;
    let length = reports[0].window_micros;
    let mark = |key: Key, record: Record| {
        let (Key::DriftReport(_, start, version), Record::DriftReport(stored)) = (key, record) else {
            return ControlFlow::Break(());
        };
        let start = start.floor_to(length).micros();
        if start > last {
            return ControlFlow::Break(());
        }
        let is_comparable = !stored.is_preliminary()
            && stored
                .details
                .as_ref()
                .is_none_or(|it| it.window_micros == length);
        let same = reports.iter_mut().find(|it| {
            (it.window_start_micros, it.version, it.rows) == (start, version.number, stored.rows)
                && it.model == version.model
        });
        if let Some(report) = same
            && is_comparable
        {
            report.differs_from_stored = report.drifted != stored.drifted;
        }
        ControlFlow::Continue(())
    };
    let from = Key::DriftReport(deployment.to_owned(), first, VersionId::default());
    visit(context, caller, from, Consistency::Linearizable, mark).await
}

/// A version with its profile; `None` if it is deleted or has none. The cache alone would also return deleted versions.
async fn existing_version(
    context: &Context,
    caller: &Caller,
    references: &References,
    id: &VersionId,
) -> Result<Option<Arc<ProfiledVersion>>, Failure> {
    let found = async {
        registry::version(context, caller, &id.model, id.number).await?;
        references.version(context, caller, id).await
    };
    match found.await {
        Err(Failure::NotFound { .. }) => Ok(None),
        other => other,
    }
}

/// The monitor, and the range of window starts.
fn parse(
    context: &Context,
    request: &v1::ReplayDriftRequest,
) -> Result<(Monitor, Range<Timestamp>), Failure> {
    let catalog = context.control.current();
    let monitor = Monitor::from(request.monitor.clone().unwrap_or_default()).for_cluster(catalog.version());
    if !catalog.deployments.contains_key(&monitor.deployment) {
        return Err(context.control.missing("deployment", &monitor.deployment));
    }
    check_window("window_micros", monitor.window_micros)?;
    monitor.check_comparison()?;
    if request.dataset.is_empty() && request.dataset_version > 0 {
        return Err(Failure::invalid(
            "dataset_version",
            "it has no effect without `dataset`",
        ));
    }
    let from = request.from_micros.map_or(Timestamp::MIN, Timestamp::from_micros);
    let until = request
        .until_micros
        .map_or(Timestamp::MAX, Timestamp::from_micros);
    if from >= until {
        let reason = format!(
            "{} is not after the start, {}",
            format_timestamp(until.micros()),
            format_timestamp(from.micros())
        );
        return Err(Failure::invalid("until", reason));
    }
    Ok((monitor, from..until))
}

/// The features that a monitor names, each after its field.
fn named_features(monitor: &Monitor) -> Vec<(&'static str, String)> {
    let watched = monitor.watch.iter().map(|name| ("watch", name.clone()));
    let segments = monitor.segments.iter().map(|name| ("segments", name.clone()));
    watched.chain(segments).collect()
}

/// The first windows of a period, with all versions of each.
async fn read_page(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    windows: Windows<'_>,
    period: Range<Timestamp>,
) -> Result<WindowMap, Failure> {
    let mut page = WindowMap::new();
    let add = |start: Timestamp, version: VersionId, window: DriftWindow| {
        let is_full = page.len() >= PAGE_WINDOWS && page.keys().all(|(earlier, _)| *earlier < start);
        if is_full || start >= period.end {
            return ControlFlow::Break(());
        }
        page.insert((start, version), window);
        ControlFlow::Continue(())
    };
    windows
        .visit(context, caller, deployment, period.start, add)
        .await?;
    Ok(page)
}

/// Rejects the settings that a window's counters cannot show the effect of.
fn check_counted(monitor: &Monitor, profiled: &ProfiledVersion, window: &DriftWindow) -> Result<(), Failure> {
    if let Some(own) = window.window_micros().filter(|own| *own != monitor.window_micros) {
        let wanted = format_time_span(monitor.window_micros);
        let own = format_time_span(own);
        let reason = format!(
            "{wanted} is not a multiple of {own}, in which the served rows were counted; choose one, or replay a dataset"
        );
        return Err(Failure::invalid("window", reason));
    }
    for column in &monitor.segments {
        let mut segments = window.details.iter().flat_map(|details| details.segments.keys());
        if !segments.any(|it| segment_column(it) == column.as_str())
            && Segmenter::new(&profiled.profile, column).is_some()
        {
            let reason = format!(
                "the served rows were not counted by `{column}`; choose another period, or replay a dataset"
            );
            return Err(Failure::invalid("segments", reason));
        }
    }
    Ok(())
}

fn too_long() -> Failure {
    let reason = format!(
        "the period is too long for one replay, of up to {WINDOWS_MAX} windows and {SCORES_MAX} feature scores; choose a shorter one, longer windows or fewer segments"
    );
    Failure::invalid("until", reason)
}
