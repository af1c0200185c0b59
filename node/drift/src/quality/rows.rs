//! Collects the labeled predictions of a span, by window and version.
//!
//! They come from the prediction log. Outcomes add the predictions that it lacks: those that have expired, and those from cluster
//! version 1.
//!
//! Invariant: a prediction that is in the log is never counted from its outcome.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU64;
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_features::prediction_log::{LabelledRows, PAGE_BYTES, PredictionLogRange, Reader, records_in};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_named;
use covey_runtime::memory::{Lease, Purpose};
use covey_state::monitoring::monitor::{Outcome, PredictionRecord};
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::registry::VersionId;
use covey_state::serving::labels::LabelSource;
use covey_state::{GroupId, Key, Record, Timestamp, Value};

use super::origins::{EntityColumns, Origin};
use super::settings::Plan;
use super::spans::{LogState, Span};
use crate::model_task::{ModelTask, model_task};

/// The purpose of the reserved memory, for error messages.
const MEASURING: Purpose = Purpose {
    what: "computing live quality",
    hint: "choose a shorter window or fewer segments",
};
/// The memory per labeled prediction, including the copies that the metrics make, apart from its ID's text.
const ROW_BYTES: usize = 144;
/// The memory per prediction for each key column after the first.
const KEY_BYTES: usize = 24;
/// The memory per prediction whose quality is estimated.
const SCORE_BYTES: usize = 128;
/// The memory per distinct segment value, apart from its text.
const VALUE_BYTES: usize = 64;
/// The maximum number of distinct values that are tracked per segment column and window.
const TRACKED_VALUES_MAX: usize = 10_000;

/// The segment of untracked values, and of predictions that are no longer in the log.
pub(super) const OTHER: usize = 0;
/// The segment of predictions without a value.
pub(super) const MISSING: usize = 1;

/// The predictions of a span.
pub(super) struct SpanRows {
    /// By window start and version.
    pub(super) windows: BTreeMap<(Timestamp, VersionId), WindowRows>,
    /// The task of each version in `windows`, unless it is unknown.
    pub(super) tasks: BTreeMap<VersionId, Option<Arc<ModelTask>>>,
    /// When the rows change without a write: a default label becomes due, or a prediction expires.
    pub(super) valid_until: Timestamp,
    /// Why a task could not be read. Estimates fail with it, because a missing calibration would raise an alert.
    pub(super) task_failure: Option<Failure>,
    /// The ID of each labeled prediction, until the windows are sorted.
    ids: BTreeMap<(Timestamp, VersionId), Vec<String>>,
    /// Holds the memory until the metrics are computed.
    memory: Lease,
}

/// The predictions of one version in one window.
#[derive(Debug)]
pub(super) struct WindowRows {
    /// The number of predictions, with or without a label.
    pub(super) predictions: u64,
    /// The lowest share at which one of them was sampled; `None` if none was.
    pub(super) log_sample: Option<f64>,
    pub(super) labeled: Vec<LabeledRow>,
    /// The scores of all logged predictions, in any order. Empty unless quality is estimated.
    pub(super) scores: Vec<f64>,
    /// The origin of each of the `scores`.
    pub(super) origins: Vec<Origin>,
    /// One per segment column.
    pub(super) segments: Vec<SegmentColumn>,
}

/// A prediction with its effective label.
#[derive(Debug, Clone, Copy)]
pub(super) struct LabeledRow {
    pub(super) label: f64,
    pub(super) score: f64,
    pub(super) is_default: bool,
    /// A hash of the query; `None` if the log lacks the column.
    pub(super) query: Option<NonZeroU64>,
    /// `None` if the prediction is no longer in the log.
    pub(super) origin: Option<Origin>,
}

/// The values of a segment column within a window, numbered.
#[derive(Debug, Clone)]
pub(super) struct SegmentColumn {
    /// The segment of each tracked value.
    pub(super) values: HashMap<String, usize>,
    /// The number of predictions in each segment.
    pub(super) predictions: Vec<u64>,
    /// The segment of each labeled prediction.
    pub(super) labeled: Vec<usize>,
    /// Whether any prediction has the column.
    pub(super) is_logged: bool,
}

pub(super) async fn read(
    context: &Context,
    caller: &Caller,
    plan: &Plan,
    state: &LogState,
    span: Span,
) -> Result<SpanRows, Failure> {
    let mut rows = SpanRows {
        windows: BTreeMap::new(),
        tasks: BTreeMap::new(),
        valid_until: Timestamp::MAX,
        task_failure: None,
        ids: BTreeMap::new(),
        memory: context
            .memory
            .requests
            .reserve(caller.holder(), MEASURING, PAGE_BYTES)?,
    };
    let mut reader = Reader::new(PredictionLogRange {
        deployment: plan.deployment.clone(),
        from: span.start,
        until: span.end,
        through: state.groups.keys().map(|group| (*group, u64::MAX)).collect(),
        rule: plan.rule.clone(),
    });
    let mut entity_columns = EntityColumns::default();
    while let Some(batch) = reader.next_labelled(context, caller).await? {
        let keys = entity_columns.of(context, reader.version(&batch.rows.version), &batch.rows);
        rows.add_logged(plan, &batch, &keys)?;
    }
    for group in state.groups.keys() {
        rows.add_outcomes(context, caller, plan, *group, span).await?;
    }
    rows.windows
        .retain(|_, window| !window.labeled.is_empty() || !window.scores.is_empty());
    for (key, ids) in std::mem::take(&mut rows.ids) {
        if let Some(window) = rows.windows.get_mut(&key) {
            window.sort_by_id(ids);
        }
    }
    let versions: Vec<VersionId> = rows.windows.keys().map(|(_, version)| version.clone()).collect();
    for version in versions {
        if rows.tasks.contains_key(&version) {
            continue;
        }
        let task = match model_task(context, caller, &version).await {
            Ok(task) => task,
            Err(failure) => {
                tracing::warn!(%version, error = chain(&failure), "model not readable; inferring its task");
                rows.task_failure = Some(failure);
                rows.valid_until = Timestamp::MIN;
                None
            }
        };
        rows.tasks.insert(version, task);
    }
    Ok(rows)
}

impl SpanRows {
    fn add_logged(&mut self, plan: &Plan, batch: &LabelledRows, keys: &[String]) -> Result<(), Failure> {
        let rows = &batch.rows;
        let find = |name: &String| column(rows, name).or_else(|| column(rows, plan.other_names.get(name)?));
        let queries = plan.query.as_ref().and_then(find);
        let segments: Vec<Option<&[Value]>> = plan.segments.iter().map(find).collect();
        let keys: Vec<Option<&[Value]>> = keys.iter().map(find).collect();
        let key_bytes = KEY_BYTES * keys.len().saturating_sub(1);
        let policy = plan
            .rule
            .policy
            .as_ref()
            .filter(|policy| policy.default.is_some());
        let mut bytes = 0;
        let mut key = (Timestamp::MIN, rows.version.clone());
        self.valid_until = self.valid_until.min(batch.expires_at);
        for (row, (label, at)) in batch.labels.iter().zip(&rows.at).enumerate() {
            if let Some(policy) = policy
                && label.is_none()
                && !plan.rule.is_mature(*at)
            {
                self.valid_until = self.valid_until.min(at.plus_micros(policy.maturity_micros));
            }
            key.0 = at.floor_to(plan.window_micros);
            let window = window(&mut self.windows, &key, plan);
            window.predictions += 1;
            if let Some(share) = rows.sample_share(row) {
                window.log_sample = Some(window.log_sample.map_or(share, |lowest| lowest.min(share)));
            }
            for (segments, values) in window.segments.iter_mut().zip(&segments) {
                segments.is_logged |= values.is_some();
                let segment = segments.segment_of(values.map(|values| &values[row]), &mut bytes);
                segments.add(segment, label.is_some());
            }
            let origin = || {
                Origin::new(
                    *at,
                    keys.iter()
                        .map(|key| key.map_or(0, |values| entity_hash(&values[row]))),
                )
            };
            if plan.estimates && !rows.scores[row].is_nan() {
                window.scores.push(rows.scores[row]);
                window.origins.push(origin());
                bytes += SCORE_BYTES + key_bytes;
            }
            // A model with typed columns may return no score.
            if rows.scores[row].is_nan() {
                continue;
            }
            let Some(label) = label.as_ref() else {
                continue;
            };
            bytes += ROW_BYTES + key_bytes + size_of::<usize>() * segments.len() + rows.ids[row].len();
            match self.ids.get_mut(&key) {
                Some(ids) => ids.push(rows.ids[row].clone()),
                None => drop(self.ids.insert(key.clone(), vec![rows.ids[row].clone()])),
            }
            window.labeled.push(LabeledRow {
                label: label.number,
                score: rows.scores[row],
                is_default: label.source == LabelSource::Default,
                query: queries.map(|values| query_hash(&values[row], &rows.ids[row])),
                origin: Some(origin()),
            });
        }
        self.memory.grow(MEASURING, bytes as u64)
    }

    async fn add_outcomes(
        &mut self,
        context: &Context,
        caller: &Caller,
        plan: &Plan,
        group: GroupId,
        span: Span,
    ) -> Result<(), Failure> {
        let from = Key::Outcome(plan.deployment.clone(), span.start, String::new());
        let mut pages = context
            .groups
            .pages(caller, group, from, same_named, Consistency::Linearizable);
        while let Some(page) = pages.next().await? {
            let mut ids = Vec::new();
            let mut outcomes = Vec::new();
            let found = page.len();
            for entry in page {
                if let (Key::Outcome(_, start, id), Record::Outcome(outcome)) = entry
                    && start < span.end
                {
                    ids.push(id);
                    outcomes.push((start, outcome));
                }
            }
            let groups = vec![group; ids.len()];
            let records = records_in(context, caller, &plan.deployment, &ids, &groups).await?;
            let found_ids = ids.len();
            for (((start, outcome), record), id) in outcomes.into_iter().zip(records).zip(ids) {
                match record {
                    Some(PredictionRecord::Served(logged)) if logged.has_outcome(&outcome) => {
                        self.valid_until = self.valid_until.min(logged.until);
                    }
                    _ => self.add_outcome(plan, start, id, outcome)?,
                }
            }
            if found_ids < found {
                break;
            }
        }
        Ok(())
    }

    fn add_outcome(
        &mut self,
        plan: &Plan,
        start: Timestamp,
        id: String,
        outcome: Outcome,
    ) -> Result<(), Failure> {
        let key = (start.floor_to(plan.window_micros), outcome.version);
        let window = window(&mut self.windows, &key, plan);
        window.predictions += 1;
        if outcome.score.is_nan() {
            return Ok(());
        }
        window.labeled.push(LabeledRow {
            label: outcome.label,
            score: outcome.score,
            is_default: false,
            query: None,
            origin: None,
        });
        for segments in &mut window.segments {
            segments.add(OTHER, true);
        }
        let bytes = ROW_BYTES + size_of::<usize>() * plan.segments.len() + id.len();
        self.ids.entry(key).or_default().push(id);
        self.memory.grow(MEASURING, bytes as u64)
    }
}

impl WindowRows {
    /// Whether a labeled prediction is no longer in the log.
    pub(super) fn has_expired(&self) -> bool {
        self.labeled.iter().any(|row| row.origin.is_none())
    }

    /// Orders the labeled predictions by ID, so that sums do not depend on the order in which nodes flushed them.
    fn sort_by_id(&mut self, ids: Vec<String>) {
        let mut order: Vec<usize> = (0..ids.len()).collect();
        order.sort_unstable_by_key(|row| &ids[*row]);
        // Frees their memory before the rows are copied.
        drop(ids);
        self.labeled = order.iter().map(|row| self.labeled[*row]).collect();
        for segments in &mut self.segments {
            segments.labeled = order.iter().map(|row| segments.labeled[*row]).collect();
        }
    }
}

impl SegmentColumn {
    pub(super) fn new() -> Self {
        Self {
            values: HashMap::new(),
            predictions: vec![0; MISSING + 1],
            labeled: Vec::new(),
            is_logged: false,
        }
    }

    /// The segment of a value. A new one adds its memory to `bytes`.
    pub(super) fn segment_of(&mut self, value: Option<&Value>, bytes: &mut usize) -> usize {
        let Some(text) = value.and_then(text) else {
            return MISSING;
        };
        if let Some(segment) = self.values.get(&*text) {
            return *segment;
        }
        if self.values.len() >= TRACKED_VALUES_MAX {
            return OTHER;
        }
        *bytes += VALUE_BYTES + text.len();
        self.values.insert(text.into_owned(), self.predictions.len());
        self.predictions.push(0);
        self.predictions.len() - 1
    }

    pub(super) fn add(&mut self, segment: usize, is_labeled: bool) {
        self.predictions[segment] += 1;
        if is_labeled {
            self.labeled.push(segment);
        }
    }
}

/// The rows of a window, which are created on first use.
fn window<'a>(
    windows: &'a mut BTreeMap<(Timestamp, VersionId), WindowRows>,
    key: &(Timestamp, VersionId),
    plan: &Plan,
) -> &'a mut WindowRows {
    windows.entry(key.clone()).or_insert_with(|| WindowRows {
        predictions: 0,
        log_sample: None,
        labeled: Vec::new(),
        scores: Vec::new(),
        origins: Vec::new(),
        segments: vec![SegmentColumn::new(); plan.segments.len()],
    })
}

fn column<'a>(rows: &'a ServedRows, name: &str) -> Option<&'a [Value]> {
    let mut columns = rows.keys.iter().chain(&rows.features);
    columns
        .find(|column| column.name == name)
        .map(|column| column.values.as_slice())
}

/// A value as a string, so that versions that log a column with different types agree. `None` for null.
fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(Cow::Borrowed(text)),
        Value::Bytes(bytes) => Some(Cow::Owned(bytes.escape_ascii().to_string())),
        other => Some(Cow::Owned(other.to_string())),
    }
}

fn entity_hash(value: &Value) -> u32 {
    text(value).map_or(0, |key| {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        ((hasher.finish() >> 32) as u32).max(1)
    })
}

/// Identifies a query. As in training, a row without a value is its own query.
fn query_hash(value: &Value, id: &str) -> NonZeroU64 {
    let mut hasher = DefaultHasher::new();
    text(value).ok_or(id).hash(&mut hasher);
    NonZeroU64::new(hasher.finish()).unwrap_or(NonZeroU64::MIN)
}
