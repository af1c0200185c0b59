//! Tracks the days of event time that a log entry changes, for readers that cache results.

use std::collections::BTreeMap;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::version::ClusterFeature;
use covey_state::monitoring::prediction_log::LogChanges;
use covey_state::time_span::DAY;

use crate::draft::{Draft, PlanError};

/// The changed days of one deployment, each with whether its labels changed.
#[derive(Default)]
pub(in crate::monitoring::drift) struct ChangedDays(BTreeMap<Timestamp, bool>);

impl ChangedDays {
    /// Notes new predictions at this event time.
    pub(in crate::monitoring::drift) fn add_predictions(&mut self, at: Timestamp) {
        self.0.entry(at.floor_to(DAY)).or_default();
    }

    /// Notes a changed label at this event time.
    pub(in crate::monitoring::drift) fn add_labels(&mut self, at: Timestamp) {
        self.0.insert(at.floor_to(DAY), true);
    }

    /// Records the changes, from cluster version 3. Must be called at most once per log entry.
    pub(in crate::monitoring::drift) fn store(
        self,
        draft: &mut Draft<'_>,
        deployment: &str,
    ) -> Result<(), PlanError> {
        if self.0.is_empty() || draft.version.lacks(ClusterFeature::LabelPolicies) {
            return Ok(());
        }
        let key = Key::LogChanges(deployment.to_owned());
        let mut changes = draft.get::<LogChanges>(&key)?.unwrap_or_default();
        changes.record(&self.0);
        draft.put(key, changes);
        Ok(())
    }
}
