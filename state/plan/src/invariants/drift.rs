//! Invariants for drift windows, logged predictions and labels.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::state_reader::MemoryState;
use covey_state::monitoring::monitor::{DriftSummary, PredictionRecord};
use covey_state::record::Record;

use crate::invariants::ensure;

/// Reports and alerts refer to existing windows, and scored rows never exceed a window's rows. The stored segment reports are exactly
/// those that the reports of their windows list.
pub(super) fn reports_have_windows(view: &MemoryState) -> Result<(), String> {
    let mut windows = BTreeMap::new();
    let mut listed = BTreeSet::new();
    let mut stored = BTreeSet::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::DriftWindow(deployment, start, version), Record::DriftWindow(window)) => {
                let rows = window.counts.rows;
                ensure(window.scored_rows <= rows, || {
                    format!("{key:?}: {} of {rows} rows", window.scored_rows)
                })?;
                windows.insert((deployment, *start, version), rows);
            }
            (Key::DriftReport(deployment, start, version), Record::DriftReport(report)) => {
                let exists = windows.contains_key(&(deployment, *start, version));
                ensure(exists, || format!("{key:?} has no window"))?;
                let segments = report.segments().iter();
                listed.extend(segments.map(|(segment, _)| (deployment, segment, start, version)));
            }
            (Key::DriftSegment(deployment, segment, start, version), _) => {
                stored.insert((deployment, segment, start, version));
            }
            (Key::Alert(deployment, start, version), Record::Alert(alert)) => {
                let exists = windows.contains_key(&(deployment, *start, version));
                let same = (alert.window, &alert.version) == (*start, version);
                ensure(exists && same, || format!("{key:?} refers to another window"))?;
            }
            (_, _) => {}
        }
    }
    ensure(listed == stored, || {
        format!("segments {listed:?} are listed, {stored:?} are stored")
    })
}

/// The windows with unscored rows are exactly those in the index of open windows.
pub(super) fn open_windows_are_indexed(view: &MemoryState) -> Result<(), String> {
    let mut open = BTreeSet::new();
    let mut indexed = BTreeSet::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::DriftWindow(deployment, start, version), Record::DriftWindow(window))
                if window.scored_rows != window.counts.rows =>
            {
                open.insert((deployment, start, version));
            }
            (Key::DriftOpen(deployment, start, version), _) => {
                indexed.insert((deployment, start, version));
            }
            (_, _) => {}
        }
    }
    ensure(open == indexed, || {
        format!("{open:?} is open, {indexed:?} is indexed")
    })
}

/// A deployment's [`DriftSummary`] counts the stored records correctly, and no window is newer than its `newest`.
pub(super) fn drift_counts_match_stored_records(view: &MemoryState) -> Result<(), String> {
    let mut summaries: BTreeMap<&String, DriftSummary> = BTreeMap::new();
    let mut counted: BTreeMap<&String, DriftSummary> = BTreeMap::new();
    let mut windows = Vec::new();
    for (key, record) in view.entries() {
        let Some(deployment) = key.name() else { continue };
        let mut count = |change: fn(&mut DriftSummary)| change(counted.entry(deployment).or_default());
        match (key, record) {
            (Key::DriftSummary(_), Record::DriftSummary(summary)) => {
                summaries.insert(deployment, *summary);
            }
            (Key::DriftWindow(_, start, _), _) => {
                count(|summary| summary.windows += 1);
                windows.push((deployment, *start));
            }
            (Key::Prediction(..), Record::Prediction(stored)) if !is_logged(stored) => {
                count(|summary| summary.predictions += 1);
            }
            (Key::Outcome(..), _) => count(|summary| summary.outcomes += 1),
            (_, _) => {}
        }
    }
    for deployment in summaries.keys().chain(counted.keys()) {
        let [summary, counted] =
            [&summaries, &counted].map(|all| all.get(deployment).copied().unwrap_or_default());
        let same = (summary.windows, summary.predictions, summary.outcomes)
            == (counted.windows, counted.predictions, counted.outcomes);
        ensure(same, || {
            format!("{deployment}: found {counted:?}, recorded {summary:?}")
        })?;
    }
    for (deployment, start) in windows {
        let newest = summaries.get(deployment).map(|summary| summary.newest);
        ensure(Some(start) <= newest, || {
            format!("{deployment}: a window begins at {start:?}, the newest is {newest:?}")
        })?;
    }
    Ok(())
}

/// Whether a prediction is in the prediction log.
const fn is_logged(stored: &PredictionRecord) -> bool {
    matches!(stored, PredictionRecord::Served(_))
}

/// The age index contains exactly the predictions outside the prediction log.
pub(super) fn predictions_are_indexed_by_age(view: &MemoryState) -> Result<(), String> {
    let mut stored = BTreeSet::new();
    let mut indexed = BTreeSet::new();
    for (key, record) in view.entries() {
        if let (Key::Prediction(deployment, id), Record::Prediction(prediction)) = (key, record)
            && !is_logged(prediction)
        {
            stored.insert((deployment, id));
        }
        if let Key::PredictionAge(deployment, _, id) = key {
            ensure(indexed.insert((deployment, id)), || {
                format!("{key:?} is indexed twice")
            })?;
        }
    }
    ensure(stored == indexed, || {
        format!("stored {stored:?}, indexed {indexed:?}")
    })
}

/// Every logged prediction is stored once by id and once by flush. Logged predictions and pending labels are scheduled for
/// deletion.
pub(super) fn prediction_log_is_complete_and_expires(view: &MemoryState) -> Result<(), String> {
    let mut by_id = BTreeSet::new();
    let mut by_flush = BTreeSet::new();
    let mut stored = BTreeSet::new();
    let mut due = BTreeSet::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Prediction(deployment, id), Record::Prediction(prediction)) if is_logged(prediction) => {
                by_id.insert((deployment, id));
            }
            (Key::Served(deployment, day, index, _), Record::Served(rows)) => {
                ensure(rows.is_consistent() && rows.day() == Some(*day), || {
                    format!("{key:?} holds {rows:?}")
                })?;
                for id in &rows.ids {
                    ensure(by_flush.insert((deployment, id)), || {
                        format!("{id} of {deployment} is recorded twice")
                    })?;
                }
                stored.insert(Expiry::Served(deployment.clone(), *day, *index));
            }
            (Key::EarlyLabel(deployment, span, _), _) => {
                stored.insert(Expiry::EarlyLabels(deployment.clone(), *span));
            }
            (Key::Due(_, deletion), _) => {
                due.insert(deletion.clone());
            }
            (_, _) => {}
        }
    }
    ensure(by_id == by_flush, || {
        format!("stored by id: {by_id:?}, by flush: {by_flush:?}")
    })?;
    ensure(stored.is_subset(&due), || {
        format!("{stored:?} is stored, {due:?} is due")
    })
}
