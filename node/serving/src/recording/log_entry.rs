//! Writes predictions to the prediction log, with their outputs.
//!
//! Invariant: the predictions of a call that records events are not logged by the node that scores them. They return with the reply,
//! and are logged once the call's result is final.

use covey_drift::{LoggedColumns, ScoredBatch, Tally};
use covey_ml::Frame;
use covey_runtime::context::Context;
use covey_state::monitoring::prediction_log::{LogSample, ServedColumn, ServedRows};
use covey_state::registry::VersionId;
use covey_state::registry::typed::PREDICTION;
use covey_state::serving::outputs::logged_name;
use covey_state::{Timestamp, Value};

use crate::request::ensemble::deployment_of;
use crate::request::query::{PredictQuery, Prediction};

/// The rows of a request that one version has predicted.
pub(crate) struct LogEntry<'a> {
    version: &'a VersionId,
    rows: Vec<usize>,
    columns: LoggedColumns,
    now: Timestamp,
}

impl<'a> LogEntry<'a> {
    /// The rows with these numbers, and their keys and features. `now` is the event time of rows that have none.
    pub(crate) const fn new(
        version: &'a VersionId,
        rows: Vec<usize>,
        columns: LoggedColumns,
        now: Timestamp,
    ) -> Self {
        Self {
            version,
            rows,
            columns,
            now,
        }
    }

    /// Logs the rows under the request's ids, or attaches them to the prediction if the request records events.
    pub(crate) fn submit(
        self,
        context: &Context,
        tally: &Tally,
        query: &PredictQuery,
        prediction: &mut Prediction,
    ) {
        let rows = self.rows;
        let times = query.event_times(self.now);
        let LoggedColumns { keys, mut features } = self.columns;
        let arrivals = query.arrivals(context);
        if let Some(column) = features
            .iter_mut()
            .rfind(|it| !arrivals.is_empty() && it.has_fingerprints())
        {
            column.values = rows.iter().map(|row| Value::Timestamp(arrivals[*row])).collect();
        }
        for (field, values) in prediction.columns.iter().zip(&prediction.scores.columns) {
            // The log has a numeric `prediction` of its own, and colons separate the parts of its names.
            let name = if field.name == PREDICTION { "value" } else { &field.name };
            features.push(ServedColumn {
                name: logged_name(&format!("{PREDICTION}_{}", name.replace(':', "_")), &[]),
                data_type: field.data_type,
                values: rows.iter().map(|row| values[*row].clone()).collect(),
            });
        }
        if let Some(outputs) = &prediction.output_values {
            features.extend(outputs.logged(&rows));
        }
        if let Some(events) = crate::recording::receipt_keys::events(context, query) {
            features.push(ServedColumn::of_events(rows.iter().map(|row| events[*row])));
        }
        let has_failed = |row: usize| {
            prediction
                .reasons
                .get(row)
                .is_some_and(|reason| !reason.is_empty())
        };
        let id = |row: &usize| {
            if has_failed(*row) { String::new() } else { query.ids[*row].clone() }
        };
        let served = ServedRows {
            version: self.version.clone(),
            ids: rows.iter().map(id).collect(),
            at: rows
                .iter()
                .map(|row| times[(*row).min(times.len() - 1)])
                .collect(),
            scores: rows
                .iter()
                .map(|row| prediction.scores.predictions[*row])
                .collect(),
            keys,
            features,
            part: None,
        };
        match query.record() {
            Some(_) => prediction.deferred_log.push(served),
            None => write(context, deployment_of(&query.deployment), tally, served),
        }
    }
}

/// The sample of its predictions that a deployment logs; `None` for all.
pub(crate) fn sample_of(context: &Context, deployment: &str) -> Option<LogSample> {
    LogSample::of(&context.control.current().deployments.get(deployment)?.spec)
}

/// Adds the sampled predictions to the buffer of a deployment's log. Their event times may be on different days.
pub(crate) fn write(context: &Context, deployment: &str, tally: &Tally, mut rows: ServedRows) {
    if let Some(sample) = sample_of(context, deployment) {
        sample.apply(&mut rows);
    }
    let columns = LoggedColumns {
        keys: rows.keys,
        features: rows.features,
    };
    let served = ScoredBatch {
        // A failed row has no id.
        has_result: &vec![true; rows.ids.len()],
        version: &rows.version,
        // The rows have been counted for drift monitoring already.
        profile: None,
        inputs: &Frame::default(),
        predictions: &rows.scores,
        at: &rows.at,
        keys: &[],
        ids: &rows.ids,
        columns: &columns,
        window_micros: covey_drift::window_micros_of(&context.control.current(), deployment),
    };
    if tally.count(&served, &[]) {
        covey_drift::flush_soon(context, deployment);
    }
}
