//! Feature store queries against a single group, served by a local or remote replica.
//!
//! A query is served from one consistent view of the group. Invariant: every replica returns the same result, provided that it
//! has applied the log up to the query's bound. Only searches in a vector index may differ between replicas.

mod batch;
pub mod bulk;
pub mod column_pool;
mod current;
mod dead_letters;
pub(crate) mod direct;
mod hosted;
mod nearest;
mod new_rows;
mod ownership;
mod pages;
mod peer;
#[cfg(test)]
mod replay;
mod replicas;
mod spine;
mod traces;
pub mod unsettled;
mod usage;
mod vectors;

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::catalog::joined_values::JoinedValues;
use covey_state::catalog::load::RetiredState;
use covey_state::entity::EntityKey;
use covey_state::row::RowVersion;
use covey_state::rows::history;
use covey_state::rows::last_copies::{EventCopy, LostEvent};
use covey_state::{Fault, GroupId, Row, StateReader, ViewId};
use covey_streams::erased::search::{ErasedPage, ErasedSearch};
use covey_streams::events::{self, StoredEvents};
use serde::{Deserialize, Serialize};

pub use batch::serve_batch;
pub use covey_runtime::nearest::{
    FilteredNeighbours, FilteredQuery, NearestQuery as Nearest, Neighbour, Neighbours,
};
pub use covey_runtime::read_bounds::Bounds;
pub(crate) use current::CurrentRows;
pub use dead_letters::{DeadLetterEntry, DetailedLetters, LetterQuery};
pub use nearest::{SCANNED_ROWS_MAX, TopK};
pub use new_rows::{NewRows, NewRowsQuery};
pub use pages::Pages;
use peer::encode_schema;
pub use peer::serve;
pub use replicas::{run_queries, run_query};
pub use spine::{SpinePage, SpineRow, SpineRows};
pub use traces::{
    EventMatches, EventScan, FeatureValues, KeyLayout, KeyMatches, KeyScan, MissingValues, Search,
    TraceMatches, ValueScan, key_text, key_to_string, logged_events, run_search, value_texts,
};
pub use vectors::{FeatureStatus, ViewRead, ViewValues};

use covey_runtime::error::Failure;
use covey_runtime::memory::{self, Purpose};

/// The purpose of the reserved memory, for error messages.
pub const READING: Purpose = Purpose {
    what: "reading these features",
    hint: "request fewer rows or features at a time",
};

type GroupQuery = (GroupId, Bounds, Arc<Query>);

/// A query to a group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Query {
    /// Only the read point of the group.
    Point,
    /// The feature values of entities in this group, view by view.
    Vectors(Vec<ViewRead>),
    /// A page of a view's history.
    Spine(SpinePage),
    /// The newest dead letters of a view.
    Letters {
        view: ViewId,
        /// The maximum number of dead letters to return.
        limit: usize,
    },
    /// The group's stored data for some entities.
    Traces(Search),
    /// A summary of a view's current rows.
    Current(ViewId),
    /// The entities with the nearest vectors.
    Nearest(Nearest),
    /// A page of the newest rows of a view's entities.
    Newest(SpinePage),
    /// Since cluster version 3: like [`Self::Spine`], with [`SpinePage::keep_ties`].
    History(SpinePage, bool),
    /// Since cluster version 3: counts the rows after a log index.
    NewRows(NewRowsQuery),
    /// Since cluster version 3: dead letters with their details.
    LetterDetails(LetterQuery),
    /// Since cluster version 3: the history rows of a view with these entities and versions.
    Rows(ViewId, Vec<(EntityKey, RowVersion)>),
    /// Since cluster version 3: a read for a training set.
    Bulk(bulk::BulkQuery),
    /// Since cluster version 3: like [`Self::Nearest`], with a filter and from an index if possible.
    FilteredNearest(Box<FilteredQuery>),
    /// Since cluster version 4: all versions of these events in a stored stream.
    Events(ViewId, Vec<EntityKey>),
    /// Since cluster version 5: a derived view's copies of these events, each named by its entity and its event key.
    Copies(ViewId, Vec<(EntityKey, EntityKey)>),
    /// Since cluster version 5: the events and rows of a stream or a derived view that the suppression list covers.
    Erased(Box<ErasedSearch>),
}

/// A group's reply. The variant matches the query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// See [`Query::Point`].
    Point,
    /// See [`Query::Vectors`].
    Vectors(Vec<ViewValues>),
    /// See [`Query::Spine`] and [`Query::Newest`].
    Spine(SpineRows),
    /// See [`Query::Letters`]; oldest first.
    Letters(Vec<DeadLetterEntry>),
    /// See [`Query::Traces`].
    Traces(TraceMatches),
    /// See [`Query::Current`].
    Current(CurrentRows),
    /// See [`Query::Nearest`].
    Nearest(Neighbours),
    /// See [`Query::History`]; with [`SpineRows::skipped_ties`].
    History(SpineRows, u64),
    /// See [`Query::NewRows`].
    NewRows(NewRows),
    /// See [`Query::LetterDetails`].
    LetterDetails(DetailedLetters),
    /// See [`Query::Rows`]; `None` for a row that history does not have.
    Rows(Vec<Option<Row>>),
    /// See [`Query::Bulk`].
    Bulk(bulk::BulkReply),
    /// See [`Query::FilteredNearest`].
    FilteredNearest(FilteredNeighbours),
    /// To any query: the group has given away slots that it needs. [`run_queries`] turns this into an error.
    Moved,
    /// See [`Query::Events`].
    Events(StoredEvents),
    /// Since cluster version 5, to [`Query::Events`] if there are any [`StoredEvents::lost`], withheld or joined ones.
    LostEvents(
        StoredEvents,
        BTreeMap<usize, LostEvent>,
        BTreeMap<usize, u128>,
        BTreeMap<usize, JoinedValues>,
    ),
    /// See [`Query::Copies`].
    Copies(Vec<Option<EventCopy>>),
    /// See [`Query::Erased`].
    Erased(ErasedPage),
}

impl Query {
    /// The schemas for a remote read. A group lacks a pinned schema version that predates the view's last bulk load.
    fn schemas(&self) -> Vec<bytes::Bytes> {
        let Self::Vectors(reads) = self else {
            return Vec::new();
        };
        reads.iter().map(|read| encode_schema(&read.view)).collect()
    }

    /// An upper bound on the reply's memory, excluding strings.
    fn reply_bytes(&self) -> u64 {
        match self {
            Self::Vectors(reads) => {
                let weight = |read: &ViewRead| memory::estimate_table(read.rows.len(), read.sources.len());
                reads.iter().map(weight).sum()
            }
            Self::Spine(_) | Self::History(..) | Self::Newest(_) => spine::PAGE_BYTES_MAX as u64,
            Self::Point
            | Self::Letters { .. }
            | Self::LetterDetails(_)
            | Self::NewRows(_)
            | Self::Traces(_)
            | Self::Rows(..)
            | Self::Events(..)
            | Self::Erased(_)
            | Self::Copies(..)
            | Self::Current(_) => 0,
            Self::Bulk(query) => query.reply_bytes(),
            Self::Nearest(nearest) => memory::estimate_table(2 * nearest.count, 2),
            Self::FilteredNearest(query) => memory::estimate_table(2 * query.nearest.count, 2),
        }
    }

    /// The ids of the views that the query reads. An erasure may search any id for leftover data.
    fn views(&self) -> Vec<ViewId> {
        match self {
            Self::Vectors(reads) => reads.iter().map(|read| read.view.id).collect(),
            Self::Spine(page) | Self::History(page, _) | Self::Newest(page) => vec![page.view],
            Self::Current(view) | Self::Rows(view, _) | Self::Events(view, _) | Self::Copies(view, _) => {
                vec![*view]
            }
            Self::Bulk(query) => vec![query.view()],
            Self::Nearest(nearest) => vec![nearest.view],
            Self::FilteredNearest(query) => vec![query.nearest.view],
            Self::Point
            | Self::Letters { .. }
            | Self::LetterDetails(_)
            | Self::NewRows(_)
            | Self::Erased(_)
            | Self::Traces(_) => Vec::new(),
        }
    }

    /// The number of rows to read, if known in advance.
    fn rows(&self) -> Option<usize> {
        match self {
            Self::Point => Some(0),
            Self::Rows(_, rows) => Some(rows.len()),
            Self::Events(_, ids) => Some(ids.len()),
            Self::Copies(_, events) => Some(events.len()),
            Self::Vectors(reads) => Some(reads.iter().map(|read| read.rows.len()).sum()),
            Self::Spine(_)
            | Self::History(..)
            | Self::Newest(_)
            | Self::Letters { .. }
            | Self::LetterDetails(_)
            | Self::NewRows(_)
            | Self::Traces(_)
            | Self::Current(_)
            | Self::FilteredNearest(_)
            | Self::Erased(_)
            | Self::Bulk(_)
            | Self::Nearest(_) => None,
        }
    }
}

/// Reserves this many more bytes; an error stops the read.
type ReserveMemory<'a> = &'a dyn Fn(u64) -> Result<(), Fault>;

/// Executes a query against a view of the group.
fn execute_query(
    view: &dyn StateReader,
    query: &Query,
    through: Option<u64>,
    reserve: ReserveMemory<'_>,
) -> Result<Reply, Fault> {
    for id in query.views() {
        if !RetiredState::is_readable(view, id)? {
            return Err(Failure::unavailable("a view that was replaced or deleted while it was read").into());
        }
    }
    Ok(match query {
        Query::Point => Reply::Point,
        Query::Vectors(reads) => {
            let read = |view_read| vectors::read_values(view, view_read, through, reserve);
            Reply::Vectors(reads.iter().map(read).collect::<Result<_, _>>()?)
        }
        Query::Spine(page) => Reply::Spine(spine::read_page(view, page, through)?),
        Query::History(page, keep_ties) => {
            let rows = spine::read_page(
                view,
                &SpinePage {
                    keep_ties: *keep_ties,
                    ..page.clone()
                },
                through,
            )?;
            let skipped_ties = rows.skipped_ties;
            Reply::History(rows, skipped_ties)
        }
        Query::NewRows(query) => Reply::NewRows(new_rows::count(view, query)?),
        Query::Newest(page) => Reply::Spine(spine::read_newest(view, page)?),
        Query::Rows(id, rows) => {
            let find =
                |(entity, version): &(EntityKey, RowVersion)| history::find(view, (entity, *id), *version);
            Reply::Rows(rows.iter().map(find).collect::<Result<_, _>>()?)
        }
        Query::Events(stream, ids) => {
            let mut read = events::read(view, *stream, ids)?;
            let lost = std::mem::take(&mut read.lost);
            let withheld = std::mem::take(&mut read.withheld);
            let joined = std::mem::take(&mut read.joined);
            if lost.is_empty() && withheld.is_empty() && joined.is_empty() {
                Reply::Events(read)
            } else {
                Reply::LostEvents(read, lost, withheld, joined)
            }
        }
        Query::Copies(id, keys) => Reply::Copies(events::read_copies(view, *id, keys)?),
        Query::Erased(search) => Reply::Erased(search.run(view)?),
        Query::Bulk(query) => Reply::Bulk(query.execute(view, through, reserve)?),
        Query::Traces(search) => Reply::Traces(traces::find(view, search)?),
        Query::Current(id) => Reply::Current(current::summarize(view, *id)?),
        Query::Nearest(query) => Reply::Nearest(nearest::search(query, view)?),
        Query::FilteredNearest(query) => Reply::FilteredNearest(nearest::search_filtered(query, view)?),
        Query::LetterDetails(query) => Reply::LetterDetails(dead_letters::detailed(view, *query)?),
        Query::Letters { view: id, limit } => Reply::Letters(dead_letters::newest(view, *id, *limit)?),
    })
}
