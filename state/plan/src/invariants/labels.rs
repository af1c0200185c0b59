//! Invariants for label corrections and the change numbers of a prediction log.

use covey_state::machine::state_reader::MemoryState;
use covey_state::monitoring::monitor::PredictionRecord;
use covey_state::monitoring::prediction_log::{CHANGED_DAYS_MAX, CORRECTIONS_MAX};
use covey_state::record::Record;

use crate::invariants::ensure;

/// A prediction's labels are in log order, and their number is limited. No tracked day is newer than the newest change.
pub(super) fn label_histories_are_ordered_and_bounded(view: &MemoryState) -> Result<(), String> {
    for (key, record) in view.entries() {
        let holds = match record {
            Record::Prediction(PredictionRecord::Served(prediction)) => {
                let history = prediction.replaced.iter().chain(&prediction.label);
                history.is_sorted_by(|earlier, later| earlier.log_index < later.log_index)
                    && prediction.replaced.len() <= CORRECTIONS_MAX
                    && (prediction.replaced.is_empty() || prediction.label.is_some())
            }
            Record::LogChanges(changes) => {
                let mut all = changes.days.values().chain([&changes.others]);
                changes.days.len() <= CHANGED_DAYS_MAX
                    && all.all(|last| last.labels <= last.any && last.any <= changes.newest.any)
            }
            _ => true,
        };
        ensure(holds, || format!("{key:?} holds {record:?}"))?;
    }
    Ok(())
}
