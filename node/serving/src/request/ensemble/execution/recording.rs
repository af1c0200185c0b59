//! Records an ensemble's predictions: per model for drift monitoring, and once per row in the prediction log.

use covey_drift::{LoggedColumns, ScoredBatch};
use covey_ml::Frame;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::monitoring::prediction_log::ServedColumn;
use covey_state::registry::embedding;
use covey_state::serving::ensemble::EnsembleStrategy;
use covey_state::{DataType, Timestamp};

use super::{EnsembleRequest, MemberResult};
use crate::recording::log_entry::LogEntry;
use crate::recording::logged_inputs;
use crate::replicas::loaded::LoadedVersion;
use crate::request::failed_rows;
use crate::request::query::Prediction;

impl EnsembleRequest<'_> {
    /// Counts the rows of all models that contributed to the result. If any row failed, `reasons` has an entry per row.
    pub(super) fn count(
        &self,
        now: Timestamp,
        steps: &[MemberResult],
        finals: &[MemberResult],
        plan: Option<&ServicePlan>,
        reasons: &[String],
    ) {
        if self.query.is_counted() {
            return;
        }
        let succeeded = |row: &usize| reasons.get(*row).is_none_or(String::is_empty);
        let deployment = &self.models.spec.name;
        let metrics = &self.context.metrics.serving;
        for result in finals {
            let version = self.loaded(result).version.number.to_string();
            metrics
                .predictions
                .with_label_values(&[deployment, &version])
                .inc_by(result.rows.iter().filter(|row| succeeded(row)).count() as u64);
            metrics
                .cache_hits
                .with_label_values(&[deployment])
                .inc_by(result.cached.into());
        }
        let keys = covey_drift::row_keys(plan, &self.query.rows);
        let empty = LoggedColumns::default();
        for (position, result) in steps.iter().chain(finals).enumerate() {
            let components = self.loaded(result).monitored_outputs(&result.scores.outputs);
            if components.is_some() && position < steps.len() {
                // The vector is counted as an input of the model that reads it.
                continue;
            }
            let inputs = components.as_ref().unwrap_or(&*result.inputs);
            let predictions = result.rows.iter().zip(&result.scores.predictions);
            let predictions =
                predictions.map(|(row, prediction)| if succeeded(row) { *prediction } else { f64::NAN });
            let predictions: Vec<f64> = predictions.collect();
            let has_result = failed_rows::has_result(&result.scores, |at| succeeded(&result.rows[at]));
            let keys: Vec<_> = result
                .rows
                .iter()
                .filter_map(|row| keys.get(*row).copied())
                .collect();
            let served = ScoredBatch {
                keys: &keys,
                has_result: &has_result,
                profile: self.loaded(result).profile.as_ref(),
                ..self.served(result, inputs, &predictions, &empty)
            };
            let at = self.event_times(now, &result.rows);
            self.tally(&ScoredBatch { at: &at, ..served });
        }
    }

    /// Logs each row that has an id under the version that predicted it; an average is logged under the primary model.
    pub(super) fn log(
        &self,
        now: Timestamp,
        finals: &[MemberResult],
        plan: Option<&ServicePlan>,
        features: &TableRows,
        prediction: &mut Prediction,
    ) {
        let query = self.query;
        let is_average = matches!(self.ensemble().choice, EnsembleStrategy::Average { .. });
        for result in finals.iter().take(if is_average { 1 } else { finals.len() }) {
            let rows = &result.rows;
            let features = features.select(rows);
            let mut logged =
                logged_inputs::collect(plan, &query.rows.select(rows), &features, &result.inputs);
            if plan.is_some() {
                self.add_steps(&mut logged, &features);
            }
            let entry = LogEntry::new(&self.loaded(result).id, rows.clone(), logged, now);
            entry.submit(self.context, &self.local.tally, query, prediction);
        }
    }

    /// Whether the deployment logs the predictions of this request.
    pub(super) fn is_logged(&self) -> bool {
        !self.query.ids.is_empty() && self.local.logs_predictions(self.context)
    }

    /// Adds the step outputs to the features, as the later models read them.
    fn add_steps(&self, logged: &mut LoggedColumns, features: &TableRows) {
        for (step, member) in self.ensemble().steps.iter().zip(&self.models.members[1..]) {
            if let Some(values) = features.column(&step.input) {
                let dimension = embedding::dimension(member.loaded.model.outputs());
                // A vector step may have replaced a stored feature.
                logged.features.retain(|column| column.name != step.input);
                logged.features.push(ServedColumn {
                    name: step.input.clone(),
                    data_type: dimension.map_or(DataType::Float64, DataType::Vector),
                    values: values.to_vec(),
                });
            }
        }
    }

    /// Rows that are neither counted nor logged yet: they have no profile and no ids.
    fn served<'a>(
        &'a self,
        result: &MemberResult,
        inputs: &'a Frame,
        predictions: &'a [f64],
        logged: &'a LoggedColumns,
    ) -> ScoredBatch<'a> {
        ScoredBatch {
            version: &self.loaded(result).id,
            profile: None,
            inputs,
            predictions,
            has_result: &[],
            at: &[],
            keys: &[],
            ids: &[],
            columns: logged,
            window_micros: covey_drift::window_micros_of(
                &self.context.control.current(),
                &self.models.spec.name,
            ),
        }
    }

    fn tally(&self, served: &ScoredBatch<'_>) {
        let catalog = self.context.control.current();
        let segments = covey_drift::segments_of(&catalog, &self.models.spec.name);
        if self.local.tally.count(served, &segments) {
            covey_drift::flush_soon(self.context, &self.models.spec.name);
        }
    }

    /// The event time of each of these rows, or a single one for all.
    fn event_times(&self, now: Timestamp, rows: &[usize]) -> Vec<Timestamp> {
        match self.query.as_of.as_slice() {
            [] => vec![now],
            [one] => vec![*one],
            each => rows.iter().map(|row| each[*row]).collect(),
        }
    }

    fn loaded(&self, result: &MemberResult) -> &LoadedVersion {
        &self.models.members[result.member].loaded
    }
}
