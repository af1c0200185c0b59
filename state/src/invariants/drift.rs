//! Invariants for drift windows, logged predictions and labels.

use std::collections::{BTreeMap, BTreeSet};

use crate::due::Due;
use crate::invariants::hold;
use crate::key::Key;
use crate::monitor::{DriftBook, KeptPrediction};
use crate::record::Record;
use crate::state_reader::MemoryState;

/// Reports and alerts refer to existing windows, and scored rows never exceed a window's rows.
pub(super) fn reports_have_windows(view: &MemoryState) -> Result<(), String> {
    let mut windows = BTreeMap::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::DriftWindow(deployment, start, version), Record::DriftWindow(window)) => {
                let rows = window.counts.rows;
                hold(window.scored_rows <= rows, || {
                    format!("{key:?}: {} of {rows} rows", window.scored_rows)
                })?;
                windows.insert((deployment, *start, version), rows);
            }
            (Key::DriftReport(deployment, start, version), Record::DriftReport(_)) => {
                let exists = windows.contains_key(&(deployment, *start, version));
                hold(exists, || format!("{key:?} has no window"))?;
            }
            (Key::Alert(deployment, start, version), Record::Alert(alert)) => {
                let exists = windows.contains_key(&(deployment, *start, version));
                let same = (alert.window, &alert.version) == (*start, version);
                hold(exists && same, || format!("{key:?} refers to another window"))?;
            }
            (_, _) => {}
        }
    }
    Ok(())
}

/// The windows with unscored rows are exactly those in the index of open windows.
pub(super) fn open_windows_are_indexed(view: &MemoryState) -> Result<(), String> {
    let (mut open, mut indexed) = (BTreeSet::new(), BTreeSet::new());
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
    hold(open == indexed, || {
        format!("{open:?} is open, {indexed:?} is indexed")
    })
}

/// A deployment's [`DriftBook`] counts the stored records correctly, and no window is newer than its `newest`.
pub(super) fn the_book_counts_what_is_kept(view: &MemoryState) -> Result<(), String> {
    let mut books: BTreeMap<&String, DriftBook> = BTreeMap::new();
    let mut counted: BTreeMap<&String, DriftBook> = BTreeMap::new();
    let mut windows = Vec::new();
    for (key, record) in view.entries() {
        let Some(deployment) = key.name() else { continue };
        let mut count = |change: fn(&mut DriftBook)| change(counted.entry(deployment).or_default());
        match (key, record) {
            (Key::DriftBook(_), Record::DriftBook(book)) => {
                books.insert(deployment, *book);
            }
            (Key::DriftWindow(_, start, _), _) => {
                count(|book| book.windows += 1);
                windows.push((deployment, *start));
            }
            (Key::Prediction(..), Record::Prediction(kept)) if !is_recorded(kept) => {
                count(|book| book.predictions += 1);
            }
            (Key::Outcome(..), _) => count(|book| book.outcomes += 1),
            (_, _) => {}
        }
    }
    for deployment in books.keys().chain(counted.keys()) {
        let [book, counted] = [&books, &counted].map(|all| all.get(deployment).copied().unwrap_or_default());
        let same = (book.windows, book.predictions, book.outcomes)
            == (counted.windows, counted.predictions, counted.outcomes);
        hold(same, || {
            format!("{deployment}: found {counted:?}, recorded {book:?}")
        })?;
    }
    for (deployment, start) in windows {
        let newest = books.get(deployment).map(|book| book.newest);
        hold(Some(start) <= newest, || {
            format!("{deployment}: a window begins at {start:?}, the newest is {newest:?}")
        })?;
    }
    Ok(())
}

/// Whether a prediction is in the prediction log.
const fn is_recorded(kept: &KeptPrediction) -> bool {
    matches!(kept, KeptPrediction::Served(_))
}

/// The age index contains exactly the predictions outside the prediction log.
pub(super) fn predictions_have_an_age(view: &MemoryState) -> Result<(), String> {
    let (mut kept, mut aged) = (BTreeSet::new(), BTreeSet::new());
    for (key, record) in view.entries() {
        if let (Key::Prediction(deployment, id), Record::Prediction(prediction)) = (key, record)
            && !is_recorded(prediction)
        {
            kept.insert((deployment, id));
        }
        if let Key::PredictionAge(deployment, _, id) = key {
            hold(aged.insert((deployment, id)), || {
                format!("{key:?} is indexed twice")
            })?;
        }
    }
    hold(kept == aged, || format!("stored {kept:?}, indexed {aged:?}"))
}

/// Every logged prediction is stored once by id and once by flush. Logged predictions and pending labels are scheduled for
/// deletion.
pub(super) fn the_record_is_whole_and_goes(view: &MemoryState) -> Result<(), String> {
    let (mut by_id, mut by_flush) = (BTreeSet::new(), BTreeSet::new());
    let (mut kept, mut due) = (BTreeSet::new(), BTreeSet::new());
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Prediction(deployment, id), Record::Prediction(prediction)) if is_recorded(prediction) => {
                by_id.insert((deployment, id));
            }
            (Key::Served(deployment, day, index, _), Record::Served(rows)) => {
                hold(rows.is_whole() && rows.day() == Some(*day), || {
                    format!("{key:?} holds {rows:?}")
                })?;
                for id in &rows.ids {
                    hold(by_flush.insert((deployment, id)), || {
                        format!("{id} of {deployment} is recorded twice")
                    })?;
                }
                kept.insert(Due::Served(deployment.clone(), *day, *index));
            }
            (Key::EarlyLabel(deployment, span, _), _) => {
                kept.insert(Due::EarlyLabels(deployment.clone(), *span));
            }
            (Key::Due(_, what), _) => {
                due.insert(what.clone());
            }
            (_, _) => {}
        }
    }
    hold(by_id == by_flush, || {
        format!("stored by id: {by_id:?}, by flush: {by_flush:?}")
    })?;
    hold(kept.is_subset(&due), || {
        format!("{kept:?} is stored, {due:?} is due")
    })
}
