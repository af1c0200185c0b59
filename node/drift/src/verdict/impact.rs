//! Runs the model to find out whether a report's drifted inputs matter, and how far they move its predictions. Pure.

use std::collections::BTreeMap;

use covey_ml::Frame;
use covey_ml::drift::effect::{effects, reliance};
use covey_registry::scorer::Scorer;
use covey_state::monitoring::monitor::DriftReport;

use super::{Comparison, ranking};

/// The maximum number of drifted features whose effect is estimated, in a window and its segments together.
const EFFECTS_MAX: usize = 256;

impl Comparison<'_> {
    /// Repeats a report with the model, which shows whether the drifted inputs matter.
    pub(crate) fn refine(&self, first: &DriftReport, model: &Scorer) -> covey_ml::Result<DriftReport> {
        let monitored = self.profile.monitored();
        let has_drifted = |position: &usize| {
            let mut parts = first.segments().iter().map(|(_, part)| part).chain([first]);
            parts.any(|part| part.scores.get(*position).is_some_and(|score| score.drifted))
        };
        let positions: Vec<usize> = (0..monitored.len())
            .filter(has_drifted)
            .take(EFFECTS_MAX)
            .collect();
        let predict = |rows: &Frame| model.predict(rows).ok().map(|scores| scores.predictions);
        let found = positions
            .iter()
            .zip(reliance(self.profile, &positions, model.output(), predict));
        let known: BTreeMap<String, f64> = found
            .filter_map(|(position, found)| Some((monitored[*position].name.to_owned(), found?)))
            .collect();
        // The prediction is only the first of several targets.
        let is_complete = model.has_class_outputs() || model.outputs().len() <= 1;
        let informed = Comparison {
            reliance: is_complete.then_some(&known),
            ..*self
        };
        let mut report = informed.report()?;
        self.add_effects(&mut report, model);
        Ok(report)
    }

    /// Estimates the effects of the drifted features in a report, and ranks them by it.
    fn add_effects(&self, report: &mut DriftReport, model: &Scorer) {
        let mut budget = EFFECTS_MAX;
        self.add_part_effects(None, &mut *report, model, &mut budget);
        for (segment, part) in report
            .details
            .iter_mut()
            .flat_map(|details| &mut details.segments)
        {
            self.add_part_effects(Some(segment.as_str()), part, model, &mut budget);
        }
    }

    fn add_part_effects(
        &self,
        segment: Option<&str>,
        report: &mut DriftReport,
        model: &Scorer,
        budget: &mut usize,
    ) {
        let (Some(reference), Some(counts)) = (self.baseline.of(segment), self.counts.of(segment)) else {
            return;
        };
        let inputs = report
            .scores
            .iter()
            .take(self.profile.monitored().len())
            .enumerate();
        let drifted = inputs
            .filter(|(_, score)| score.drifted)
            .map(|(position, _)| position);
        let positions: Vec<usize> = drifted.take(*budget).collect();
        if positions.is_empty() {
            return;
        }
        *budget -= positions.len();
        let predict = |rows: &Frame| model.predict(rows).ok().map(|scores| scores.predictions);
        let found = effects(
            self.profile,
            reference.counts(),
            counts,
            &positions,
            model.output(),
            predict,
        );
        for (position, effect) in positions.into_iter().zip(found) {
            if let Some(evidence) = &mut report.scores[position].evidence {
                evidence.effect = effect;
            }
        }
        if let Some(details) = &mut report.details {
            details.features = ranking(&report.scores);
        }
    }
}
