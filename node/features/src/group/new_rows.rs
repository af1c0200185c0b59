//! Counts the rows that were written or deleted after a log index, page by page.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::row::{Columns, RowVersion};
use covey_state::rows::history::HistoryEntry;
use covey_state::rows::tie_rank::entry_index;
use covey_state::{Fault, Key, Record, Row, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

/// The maximum number of records and rows scanned per page.
const PAGE_RECORDS_MAX: usize = 100_000;

/// A request for one page of the count.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewRowsQuery {
    /// The views, each with the exclusive end of the relevant event times.
    pub views: BTreeMap<ViewId, Timestamp>,
    /// Rows up to this log index are not counted.
    pub index: u64,
    /// The first history key to scan.
    pub from: Key,
}

/// The counts of one page.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct NewRows {
    /// The number of new rows in each view.
    pub counts: BTreeMap<ViewId, u64>,
    /// The first key of the next page, if any.
    pub(crate) next: Option<Key>,
}

pub(super) fn count(group: &dyn StateReader, query: &NewRowsQuery) -> Result<NewRows, Fault> {
    let mut page = NewRows::default();
    let mut scanned = 0;
    let mut outcome = Ok(());
    group.scan_borrowed(&query.from, &mut |key, record| {
        if scanned >= PAGE_RECORDS_MAX {
            page.next = Some(key.clone());
            return ControlFlow::Break(());
        }
        scanned += 1;
        let (Key::History(_, view, _) | Key::Event(_, view, _)) = key else {
            return ControlFlow::Continue(());
        };
        let Some(until) = query.views.get(view) else {
            return ControlFlow::Continue(());
        };
        outcome = visit_writes(record, &mut |row| {
            scanned += 1;
            if entry_index(row) > query.index && row.event_time < *until {
                *page.counts.entry(*view).or_default() += 1;
            }
        });
        match outcome {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    outcome.map(|()| page)
}

/// Visits the rows or the deletion that a record holds. A deletion counts at the time of its event.
fn visit_writes(record: &Record, visit: &mut dyn FnMut(RowVersion)) -> Result<(), Fault> {
    if let Record::Event(event) = record {
        let deletion = event.current().filter(|version| version.deleted);
        let event_time = event.versions().iter().map(|it| it.row.event_time).min();
        if let Some((deletion, event_time)) = deletion.zip(event_time) {
            visit(RowVersion {
                event_time,
                ..deletion.row
            });
        }
        return Ok(());
    }
    let newest = RowVersion::newest_at(Timestamp::MAX);
    let selection = (Columns::Only(&[]), &mut Row::default());
    let visited = HistoryEntry::of(record)?.visit(newest, selection, &mut |row| {
        visit(row.version());
        ControlFlow::Continue(())
    });
    visited.map(drop)
}
