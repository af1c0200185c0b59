//! Finds the earlier days of a prediction log whose labels can calibrate a span's scores.
//!
//! Invariant: such a day is mature, and nearly all of a version's predictions on it have a label. Incomplete labels are usually
//! selected by their outcome, as when only chargebacks have arrived.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use covey_ml::quality::{LabeledScores, Sample};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::registry::VersionId;
use covey_state::serving::labels::ClassIndex;
use tokio::time::Instant;

use super::origins::Origin;
use super::rows::{self, SpanRows, WindowRows};
use super::settings::Plan;
use super::spans::{LogState, Span};
use super::validity::{Freshness, Validity};
use crate::model_task::ModelTask;
use crate::{listing, window_micros_of};

/// The percentage of a day's predictions that must have a label.
pub(super) const LABELED_PERCENT_MIN: u64 = 90;
/// The maximum number of days in a calibration.
const DAYS_MAX: usize = 28;
/// No further day is added to this many labels.
const LABELS_ENOUGH: u64 = 1_000_000;
/// The maximum number of mature days that are examined.
const SEARCHED_DAYS_MAX: usize = 120;

/// The mature days of a log, which one request reads at most once each.
pub(super) struct LabeledDays {
    plan: Plan,
    /// Oldest first.
    days: Vec<(Span, Option<Arc<LabeledDay>>)>,
}

/// The versions whose labels are complete on one day.
pub(super) struct LabeledDay {
    pub(super) span: Span,
    pub(super) versions: BTreeMap<VersionId, LabeledScores>,
    /// A hash of `span` and `versions`.
    pub(super) fingerprint: u64,
    validity: Validity,
}

impl LabeledDays {
    /// Lists the days, except those with a broken input, whose scores meant something else. A plan without estimates has none.
    pub(super) async fn list(
        context: &Context,
        caller: &Caller,
        plan: &Plan,
        state: &LogState,
    ) -> Result<Self, Failure> {
        let daily = plan.daily();
        let mut days = Vec::new();
        if plan.estimates {
            let has_defaults = plan.rule.default_label().is_some();
            for day in state.spans(context, caller, &daily).await? {
                if daily.is_mature(day.start) && (has_defaults || state.may_have_labels(day)) {
                    days.push((day, None));
                }
            }
            for (from, until) in faulty_windows(context, caller, &plan.deployment).await? {
                days.retain(|(day, _)| !day.overlaps(from, until));
            }
        }
        Ok(Self { plan: daily, days })
    }

    /// The latest days with complete labels that end before a span, newest first.
    pub(super) async fn before(
        &mut self,
        context: &Context,
        caller: &Caller,
        state: &LogState,
        span: Span,
        freshness: Freshness,
    ) -> Result<Vec<Arc<LabeledDay>>, Failure> {
        let end = self.days.partition_point(|(day, _)| day.end <= span.start);
        let mut found = Vec::new();
        let mut labels = 0;
        for index in (end.saturating_sub(SEARCHED_DAYS_MAX)..end).rev() {
            let day = match self.days[index].clone() {
                (_, Some(day)) => day,
                (day, None) => read(context, caller, &self.plan, state, day, freshness).await?,
            };
            self.days[index].1 = Some(Arc::clone(&day));
            if !day.versions.is_empty() {
                labels += day.versions.values().map(LabeledScores::rows).sum::<u64>();
                found.push(day);
            }
            if found.len() >= DAYS_MAX || labels >= LABELS_ENOUGH {
                break;
            }
        }
        Ok(found)
    }
}

/// The start and end of each window for which a drift alert names a broken input.
async fn faulty_windows(
    context: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<Vec<(Timestamp, Timestamp)>, Failure> {
    let request = v1::ListDriftRequest {
        deployment: deployment.to_owned(),
        ..v1::ListDriftRequest::default()
    };
    let alerts = listing::alerts(context, caller, &request).await?;
    let length = window_micros_of(&context.control.current(), deployment);
    let faulty = alerts.iter().filter(|alert| !alert.faults.is_empty());
    let starts = faulty.map(|alert| Timestamp::from_micros(alert.window_start_micros));
    Ok(starts.map(|start| (start, start.plus_micros(length))).collect())
}

/// One day, from the cache if possible.
async fn read(
    context: &Context,
    caller: &Caller,
    plan: &Plan,
    state: &LogState,
    span: Span,
    freshness: Freshness,
) -> Result<Arc<LabeledDay>, Failure> {
    let key = format!("labeled/{}/{}", span.start.micros(), plan.cache_key());
    if let Some(cached) = context.results.get::<LabeledDay>(&key)
        && cached.validity.holds(plan, state, span, freshness)
    {
        return Ok(cached);
    }
    let started = Instant::now();
    let mut rows = rows::read(context, caller, plan, state, span).await?;
    if let Some(failure) = rows.task_failure.take() {
        return Err(failure);
    }
    let valid_until = rows.valid_until;
    let is_empty = rows.windows.is_empty();
    let versions = context.compute.run(move || complete_versions(&rows)).await;
    let bytes: usize = versions.values().map(LabeledScores::memory_bytes).sum();
    let mut hasher = DefaultHasher::new();
    format!("{span:?}{versions:?}").hash(&mut hasher);
    let day = Arc::new(LabeledDay {
        span,
        versions,
        fingerprint: hasher.finish(),
        validity: Validity::new(state, started, valid_until, is_empty),
    });
    // A stale replica may lack changes that `state` includes.
    if !caller.has_fallen_back() {
        context.results.insert(key, Arc::clone(&day), bytes);
    }
    Ok(day)
}

fn complete_versions(day: &SpanRows) -> BTreeMap<VersionId, LabeledScores> {
    let complete = day.windows.iter().filter_map(|((_, version), rows)| {
        let task = day.tasks.get(version)?.as_deref()?;
        Some((version.clone(), summarize(rows, task)?))
    });
    complete.collect()
}

/// `None` unless the labels are complete, and are the classes of a binary classifier.
fn summarize(window: &WindowRows, task: &ModelTask) -> Option<LabeledScores> {
    let rows = window.labeled.as_slice();
    // Of expired predictions, only those with a reported label remain.
    if window.has_expired() || LABELED_PERCENT_MIN * window.predictions > 100 * rows.len() as u64 {
        return None;
    }
    let classes = ClassIndex::new(&task.classes);
    let labels = rows
        .iter()
        .map(|row| classes.get(row.label).map(|index| index as f64));
    let labels = labels.collect::<Option<Vec<f64>>>()?;
    let scores: Vec<f64> = rows.iter().map(|row| row.score).collect();
    let (entities, times) = Origin::columns(rows.iter().map(|row| row.origin));
    let sample = Sample {
        entities: &entities,
        times: &times,
        ..Sample::new(task.output, &labels, &scores)
    };
    LabeledScores::of(&sample).ok()
}
