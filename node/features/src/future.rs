//! Finds windows that end in the future. Such a window lacks the events that have not happened yet, and would look like a period
//! without activity. Reads return null with a status, predictions that need it are rejected, and training sets have nulls and a
//! warning.

use std::ops::Range;

use covey_files::format_timestamp;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_runtime::service_plan::{FeatureSource, ServicePlan, ViewPlan};
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::registry::SignatureField;
use covey_state::time_span::MINUTE;
use covey_state::{Timestamp, Value};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::statistics::Statistics;

use crate::group::FeatureStatus;
use crate::lookup::{ReadTimes, Times, Vectors};
use crate::push::EVENT_TIME;

/// How far a window may reach beyond the clock if its view has a lower `future_tolerance`.
const TOLERANCE_MICROS_MIN: i64 = 5 * MINUTE;

/// The latest timestamp as of which a feature is complete, and the position of the window that sets this limit.
type Horizon = (Timestamp, usize);

/// Rejects timestamps as of which a model needs a window that ends in the future. A model cannot tell that from any other null.
pub fn check(
    plan: &ServicePlan,
    model: &[SignatureField],
    read_times: &ReadTimes,
    rows: Range<usize>,
    now: Timestamp,
) -> Result<(), Failure> {
    let Some(at) = latest_future_time(read_times, rows, now) else {
        return Ok(());
    };
    let features = plan.names.iter().zip(horizons(plan, now));
    let inputs = features.filter(|(name, _)| model.iter().any(|field| field.feature() == name.as_str()));
    let mut limits = inputs.filter_map(|(_, horizon)| horizon);
    let Some((_, window)) = limits.find(|(latest, _)| at > *latest) else {
        return Ok(());
    };
    let name = &plan.names[window];
    // The message omits the clock, so that a repeated batch partition has the same output.
    let reason = format!(
        "as of {}, the window of `{name}` ends in the future. Read as of the forecast origin and pass the horizon as a request \
         feature, give the aggregate an `offset`, or raise the view's `future_tolerance`",
        format_timestamp(at.micros())
    );
    Err(Failure::invalid("as_of", reason))
}

/// Sets the features that need a window that ends in the future to null. `vectors` must have `rows` values of every feature.
pub(crate) fn clear(
    plan: &ServicePlan,
    read_times: &ReadTimes,
    rows: usize,
    now: Timestamp,
    vectors: &mut Vectors,
) {
    if latest_future_time(read_times, 0..rows, now).is_none() {
        return;
    }
    for (position, horizon) in horizons(plan, now).into_iter().enumerate() {
        let Some((latest, _)) = horizon else { continue };
        for row in (0..rows).filter(|row| read_times.at(*row) > latest) {
            vectors.columns[position][row] = Value::Null;
            vectors.statuses[position][row] = FeatureStatus::IncompleteWindow;
        }
    }
}

/// The latest time of these rows, if it is after `now`.
fn latest_future_time(read_times: &ReadTimes, rows: Range<usize>, now: Timestamp) -> Option<Timestamp> {
    if matches!(read_times.times, Times::Now(_)) {
        return None;
    }
    rows.map(|row| read_times.at(row)).max().filter(|at| *at > now)
}

/// The horizon of each feature that is a window, is looked up by one, or is computed from one.
fn horizons(plan: &ServicePlan, now: Timestamp) -> Vec<Option<Horizon>> {
    let mut found: Vec<Option<Horizon>> = vec![None; plan.names.len()];
    for read in &plan.views {
        let keys = read.lookup_keys();
        let positions = keys.filter_map(|key| plan.names.iter().position(|name| *name == key.name));
        let of_keys = positions.filter_map(|position| found[position]).min();
        for (position, source) in (read.first..).zip(read.sources.iter()) {
            let own = latest_read(read, *source, now).map(|latest| (latest, position));
            found[position] = own.into_iter().chain(of_keys).min();
        }
    }
    let first_computed = plan.names.len() - plan.computed.len();
    for (position, computed) in (first_computed..).zip(&plan.computed) {
        found[position] = computed.positions.iter().filter_map(|input| found[*input]).min();
    }
    found
}

/// The latest timestamp as of which a feature can be read; `None` if it has no window.
pub fn latest_read(read: &ViewPlan, source: FeatureSource, now: Timestamp) -> Option<Timestamp> {
    let FeatureSource::Aggregate(position) = source else {
        return None;
    };
    let tolerance = read.view.definition.future_tolerance_micros;
    let end = now.plus_micros(tolerance.max(TOLERANCE_MICROS_MIN));
    Some(read.view.stored().aggregates[position].latest_read(end))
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
pub fn dataset_warning(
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
