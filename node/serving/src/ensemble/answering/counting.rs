//! Records an ensemble's predictions: per model for drift monitoring, and once per row in the prediction log.

use covey_drift::{Ingredients, Served};
use covey_ml::Frame;
use covey_registry::scorer::Answers;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::ensemble::Choice;
use covey_state::served::ServedColumn;
use covey_state::{DataType, Timestamp};

use super::{Answered, Asked};
use crate::ingredients;
use crate::loaded::Loaded;

impl Asked<'_> {
    /// Counts the rows of all models that contributed to the result. If any row failed, `reasons` has an entry per row.
    pub(super) fn count(
        &self,
        now: Timestamp,
        (steps, finals): (&[Answered], &[Answered]),
        reasons: &[String],
    ) {
        let is_given = |row: &usize| reasons.get(*row).is_none_or(String::is_empty);
        let deployment = &self.team.spec.name;
        let measured = &self.context.metrics.serving;
        for answered in finals {
            let version = self.loaded(answered).version.number.to_string();
            measured
                .predictions
                .with_label_values(&[deployment, &version])
                .inc_by(answered.rows.iter().filter(|row| is_given(row)).count() as u64);
            measured
                .cache_hits
                .with_label_values(&[deployment])
                .inc_by(answered.cached.into());
        }
        let nothing = Ingredients::default();
        for answered in steps.iter().chain(finals) {
            let predictions = answered.rows.iter().zip(&answered.answers.predictions);
            let predictions = predictions.map(|(row, prediction)| match is_given(row) {
                true => *prediction,
                false => f64::NAN,
            });
            let predictions: Vec<f64> = predictions.collect();
            let served = Served {
                profile: self.loaded(answered).profile.as_ref(),
                ..self.served(answered, (&answered.inputs, &predictions), &nothing)
            };
            let at = self.at(now, &answered.rows);
            self.tally(&Served { at: &at, ..served });
        }
    }

    /// Logs each row that has an id under the version that predicted it; an average is logged under the primary model.
    pub(super) fn log(
        &self,
        now: Timestamp,
        finals: &[Answered],
        (plan, features, answers): (Option<&ServicePlan>, &TableRows, &Answers),
    ) {
        if !self.is_logged() {
            return;
        }
        let query = self.query;
        let is_average = matches!(self.ensemble().choice, Choice::Average { .. });
        for answered in finals.iter().take(if is_average { 1 } else { finals.len() }) {
            let rows = &answered.rows;
            let features = features.select(rows);
            let mut made = ingredients::of(plan, &query.rows.select(rows), &features, &answered.inputs);
            if plan.is_some() {
                self.add_steps(&mut made, &features);
            }
            let ids: Vec<String> = rows.iter().map(|row| query.ids[*row].clone()).collect();
            let predictions: Vec<f64> = rows.iter().map(|row| answers.predictions[*row]).collect();
            let at = self.at(now, rows);
            self.tally(&Served {
                ids: &ids,
                at: &at,
                ..self.served(answered, (&answered.inputs, &predictions), &made)
            });
        }
    }

    /// Whether the deployment logs the predictions of this request.
    pub(super) fn is_logged(&self) -> bool {
        !self.query.ids.is_empty() && self.local.logs_predictions()
    }

    /// Adds the step outputs to the features, as the later models read them.
    fn add_steps(&self, made: &mut Ingredients, features: &TableRows) {
        for step in &self.ensemble().steps {
            if let Some(values) = features.column(&step.input) {
                made.features.push(ServedColumn {
                    name: step.input.clone(),
                    data_type: DataType::Float64,
                    values: values.to_vec(),
                });
            }
        }
    }

    /// Rows that are neither counted nor logged yet: they have no profile and no ids.
    fn served<'a>(
        &'a self,
        answered: &Answered,
        (inputs, predictions): (&'a Frame, &'a [f64]),
        ingredients: &'a Ingredients,
    ) -> Served<'a> {
        Served {
            version: &self.loaded(answered).id,
            profile: None,
            inputs,
            predictions,
            at: &[],
            ids: &[],
            ingredients,
            window_micros: covey_drift::window_micros_of(
                &self.context.control.current(),
                &self.team.spec.name,
            ),
        }
    }

    fn tally(&self, served: &Served<'_>) {
        if self.local.tally.count(served) {
            covey_drift::flush_soon(self.context, &self.team.spec.name);
        }
    }

    /// The event time of each of these rows, or a single one for all.
    fn at(&self, now: Timestamp, rows: &[usize]) -> Vec<Timestamp> {
        match self.query.as_of.as_slice() {
            [] => vec![now],
            [one] => vec![*one],
            each => rows.iter().map(|row| each[*row]).collect(),
        }
    }

    fn loaded(&self, answered: &Answered) -> &Loaded {
        &self.team.parts[answered.part].loaded
    }
}
