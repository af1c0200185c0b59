//! Finds windows that end in the future. Such a window lacks the events that have not happened yet, and would look like a period
//! without activity. Reads are rejected; training sets have nulls and a warning.

use std::ops::Range;

use covey_files::format_timestamp;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_runtime::service_plan::{FeatureSource, ServicePlan, ViewPlan};
use covey_state::Timestamp;
use covey_state::dataset::{DatasetManifest, Spine};
use covey_state::window::MINUTE;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::statistics::Statistics;

use crate::lookup::{ReadTimes, Times};
use crate::push::EVENT_TIME;

/// How far a window may reach beyond the clock if its view has a lower `future_tolerance`.
const TOLERANCE_MICROS_MIN: i64 = 5 * MINUTE;

/// Rejects timestamps as of which a window of the plan ends in the future.
pub fn check(
    plan: &ServicePlan,
    read_times: &ReadTimes,
    rows: Range<usize>,
    now: Timestamp,
) -> Result<(), Failure> {
    if matches!(read_times.times, Times::Now(_)) {
        return Ok(());
    }
    let latest = rows.map(|row| read_times.at(row)).max();
    let Some(at) = latest.filter(|at| *at > now) else {
        return Ok(());
    };
    let Some(name) = future_windows(plan, at, now).next() else {
        return Ok(());
    };
    // The message omits the clock, so that a repeated batch partition has the same output.
    let reason = format!(
        "as of {}, the window of `{name}` ends in the future. Read as of the forecast origin and pass the horizon as a request \
         feature, give the aggregate an `offset`, or raise the view's `future_tolerance`",
        format_timestamp(at.micros())
    );
    Err(Failure::invalid("as_of", reason))
}

/// The latest timestamp as of which a feature can be read; `None` if it has no window.
pub(crate) fn latest_read(read: &ViewPlan, source: FeatureSource, now: Timestamp) -> Option<Timestamp> {
    let FeatureSource::Aggregate(position) = source else {
        return None;
    };
    let tolerance = read.view.definition.future_tolerance_micros;
    let end = now.plus_micros(tolerance.max(TOLERANCE_MICROS_MIN));
    Some(end.plus_micros(read.view.stored().aggregates[position].offset_micros))
}

/// The features whose windows end in the future as of `at`.
fn future_windows(plan: &ServicePlan, at: Timestamp, now: Timestamp) -> impl Iterator<Item = &String> {
    plan.views.iter().flat_map(move |read| {
        let features = plan.names[read.first..].iter().zip(read.sources.iter());
        features
            .filter(move |(_, source)| latest_read(read, **source, now).is_some_and(|latest| at > latest))
            .map(|(name, _)| name)
    })
}

/// A warning if windows of a training set ended in the future when it was built. `footer` is that of its file.
pub(crate) fn dataset_warning(
    dataset: &DatasetManifest,
    plan: &ServicePlan,
    footer: &ParquetMetaData,
) -> Option<String> {
    let time_column = match &dataset.spec.spine {
        Spine::View { timestamp, .. } => timestamp.as_deref().unwrap_or(EVENT_TIME),
        Spine::File { timestamp, .. } => timestamp.as_str(),
        Spine::Grid(_) => EVENT_TIME,
        Spine::Served { .. } => return None,
    };
    let chunks = footer.row_groups().iter().flat_map(|group| group.columns());
    let maximums = chunks
        .filter(|chunk| chunk.column_descr().name() == time_column)
        .filter_map(|chunk| match chunk.statistics()? {
            Statistics::Int64(known) => known.max_opt().copied(),
            _ => None,
        });
    let at = Timestamp::from_micros(maximums.max()?);
    let (now, effect) = match dataset.pinned_at {
        Some(pinned_at) => (pinned_at, "null"),
        None => (dataset.created_at, "incomplete"),
    };
    let names: Vec<&String> = future_windows(plan, at, now).collect();
    (!names.is_empty()).then(|| {
        format!(
            "training set `{}` version {} has examples up to {}. Where the windows of {} end in the future, they are {effect}",
            dataset.spec.name,
            dataset.version,
            format_timestamp(at.micros()),
            quoted(&names)
        )
    })
}
