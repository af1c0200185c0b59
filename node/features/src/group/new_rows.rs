//! Counts the rows that were written or deleted after a log index, page by page.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::row::RowVersion;
use covey_state::{Fault, Key, Record, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

/// The maximum number of records scanned per page.
const PAGE_RECORDS_MAX: usize = 100_000;

/// A request for one page of the count.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewRowsQuery {
    /// The views, each with the exclusive end of the relevant event times.
    pub(crate) views: BTreeMap<ViewId, Timestamp>,
    /// Rows up to this log index are not counted.
    pub(crate) index: u64,
    /// The first history key to scan.
    pub(crate) from: Key,
}

/// The counts of one page.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct NewRows {
    pub(crate) counts: BTreeMap<ViewId, u64>,
    /// The first key of the next page, if any.
    pub(crate) next: Option<Key>,
}

pub(super) fn count(group: &dyn StateReader, query: &NewRowsQuery) -> Result<NewRows, Fault> {
    let (mut page, mut scanned) = (NewRows::default(), 0);
    group.glance(&query.from, &mut |key, record| {
        if scanned == PAGE_RECORDS_MAX {
            page.next = Some(key.clone());
            return ControlFlow::Break(());
        }
        scanned += 1;
        if let Some((view, row)) = write_of(key, record)
            && row.log_index > query.index
            && query
                .views
                .get(&view)
                .is_some_and(|until| row.event_time < *until)
        {
            *page.counts.entry(view).or_default() += 1;
        }
        ControlFlow::Continue(())
    })?;
    Ok(page)
}

/// The row or deletion that a record holds. A deletion counts at the time of its event.
fn write_of(key: &Key, record: &Record) -> Option<(ViewId, RowVersion)> {
    match (key, record) {
        (Key::History(_, view, row), _) => Some((*view, row.0)),
        (Key::Event(_, view, _), Record::Event(event)) => {
            let deletion = event.current().filter(|version| version.deleted)?;
            let event_time = event.versions().iter().map(|it| it.row.event_time).min()?;
            Some((
                *view,
                RowVersion {
                    event_time,
                    ..deletion.row
                },
            ))
        }
        _ => None,
    }
}
