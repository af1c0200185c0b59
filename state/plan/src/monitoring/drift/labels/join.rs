//! Applies one label to the record of its prediction: as the first label, or as a correction.
//!
//! Invariant: a logged prediction keeps every label that it has had, each with its log index, so that a training set can be rebuilt.

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::validation::{abbreviate, check_limit};
use covey_state::monitoring::monitor::{Outcome, PredictionRecord};
use covey_state::monitoring::prediction_log::{CORRECTIONS_MAX, EarlyLabel, ServedPrediction};
use covey_state::serving::labels::{JoinedLabel, LabelBatch, SubmittedLabel};

use super::ChangedDays;
use crate::draft::{Draft, PlanError};

/// The effects of a command's labels so far.
pub(super) struct Join<'a> {
    batch: &'a LabelBatch,
    /// The outcomes of first labels.
    pub(super) outcomes: Vec<(Key, Outcome)>,
    /// Labels whose predictions have not arrived.
    pub(super) early: Vec<&'a SubmittedLabel>,
    /// Corrections for which neither a logged prediction nor an outcome remains.
    pub(super) orphaned: u64,
    pub(super) repeated: u64,
    pub(super) corrected: u64,
    pub(super) changed: ChangedDays,
}

impl<'a> Join<'a> {
    pub(super) fn new(batch: &'a LabelBatch) -> Self {
        Self {
            batch,
            outcomes: Vec::new(),
            early: Vec::new(),
            orphaned: 0,
            repeated: 0,
            corrected: 0,
            changed: ChangedDays::default(),
        }
    }

    /// Applies a label whose prediction is stored.
    pub(super) fn with_prediction(
        &mut self,
        draft: &mut Draft<'_>,
        label: &SubmittedLabel,
        stored: PredictionRecord,
    ) -> Result<(), PlanError> {
        let (version, score, at, labelled) = match stored {
            PredictionRecord::Waiting(prediction) => (
                prediction.version,
                prediction.score,
                prediction.at,
                PredictionRecord::Labelled,
            ),
            PredictionRecord::Served(mut prediction) if prediction.label.is_none() => {
                prediction.label = Some(joined(draft, label));
                (
                    prediction.version.clone(),
                    prediction.score,
                    prediction.at,
                    PredictionRecord::Served(prediction),
                )
            }
            PredictionRecord::Served(prediction) if self.batch.correct => {
                return self.correct_logged(draft, label, prediction);
            }
            PredictionRecord::Labelled if self.batch.correct => return self.correct_unlogged(draft, label),
            PredictionRecord::Served(_) | PredictionRecord::Labelled => {
                self.repeated += 1;
                return Ok(());
            }
        };
        draft.put(self.prediction_key(label), labelled);
        self.changed.add_labels(at);
        let key = self.outcome_key(at.floor_to(self.batch.window_micros), label);
        let outcome = Outcome {
            version,
            score,
            label: label.number,
        };
        self.outcomes.push((key, outcome));
        Ok(())
    }

    /// Applies a label whose prediction has not arrived. `waiting` is an earlier one, with the start of its arrival bucket.
    pub(super) fn without_prediction(
        &mut self,
        draft: &mut Draft<'_>,
        label: &'a SubmittedLabel,
        waiting: Option<&(Timestamp, EarlyLabel)>,
    ) {
        match waiting {
            None => self.early.push(label),
            Some((span, earlier))
                if self.batch.correct && label.differs(earlier.label, earlier.class.as_ref()) =>
            {
                let key = Key::EarlyLabel(self.batch.deployment.clone(), *span, label.id.clone());
                draft.put(key, early_label(self.batch, label));
                self.corrected += 1;
            }
            Some(_) => self.repeated += 1,
        }
    }

    /// Replaces the label of a prediction in the prediction log, and of its outcome if that is still retained.
    fn correct_logged(
        &mut self,
        draft: &mut Draft<'_>,
        label: &SubmittedLabel,
        mut prediction: ServedPrediction,
    ) -> Result<(), PlanError> {
        let earlier = prediction.label.take();
        let Some(earlier) = earlier.filter(|earlier| label.differs(earlier.label, earlier.class.as_ref()))
        else {
            self.repeated += 1;
            return Ok(());
        };
        prediction.replaced.push(earlier);
        let what = format!("corrections of prediction `{}`", abbreviate(&label.id));
        check_limit(prediction.replaced.len(), CORRECTIONS_MAX, &what)?;
        prediction.label = Some(joined(draft, label));
        let current = prediction.at.floor_to(self.batch.window_micros);
        let start = label.outcome_window.unwrap_or(current);
        let outcome = draft.get::<Outcome>(&self.outcome_key(start, label))?;
        if let Some(outcome) = outcome.filter(|outcome| prediction.has_outcome(outcome)) {
            self.correct_outcome(draft, label, start, outcome);
        }
        self.changed.add_labels(prediction.at);
        draft.put(self.prediction_key(label), PredictionRecord::Served(prediction));
        self.corrected += 1;
        Ok(())
    }

    /// Replaces the label of a prediction from cluster version 1, which only its outcome holds.
    fn correct_unlogged(&mut self, draft: &mut Draft<'_>, label: &SubmittedLabel) -> Result<(), PlanError> {
        let Some(start) = label.outcome_window else {
            self.orphaned += 1;
            return Ok(());
        };
        match draft.get::<Outcome>(&self.outcome_key(start, label))? {
            Some(outcome) if label.differs(outcome.label, None) => {
                self.correct_outcome(draft, label, start, outcome);
                self.corrected += 1;
            }
            Some(_) => self.repeated += 1,
            None => self.orphaned += 1,
        }
        Ok(())
    }

    fn correct_outcome(
        &mut self,
        draft: &mut Draft<'_>,
        label: &SubmittedLabel,
        start: Timestamp,
        outcome: Outcome,
    ) {
        let corrected = Outcome {
            label: label.number,
            ..outcome
        };
        draft.put(self.outcome_key(start, label), corrected);
        self.changed.add_labels(start);
    }

    fn prediction_key(&self, label: &SubmittedLabel) -> Key {
        Key::Prediction(self.batch.deployment.clone(), label.id.clone())
    }

    fn outcome_key(&self, start: Timestamp, label: &SubmittedLabel) -> Key {
        Key::Outcome(self.batch.deployment.clone(), start, label.id.clone())
    }
}

/// The record of a label that waits for its prediction.
pub(super) fn early_label(batch: &LabelBatch, label: &SubmittedLabel) -> EarlyLabel {
    EarlyLabel {
        label: label.number,
        window_micros: batch.window_micros,
        class: label.class.clone(),
    }
}

fn joined(draft: &Draft<'_>, label: &SubmittedLabel) -> JoinedLabel {
    JoinedLabel {
        label: label.number,
        log_index: draft.position.index,
        class: label.class.clone(),
    }
}
