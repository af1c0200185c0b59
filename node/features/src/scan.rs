//! The stored rows of a view as a stream of tables, group by group.
//!
//! Invariant: no row is returned twice, and every row acknowledged before the scan began is returned unless a later row replaced
//! it.

mod narrowing;
mod versions;

use std::ops::Range;
use std::sync::Arc;
use std::{mem, vec};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Lease;
use covey_state::catalog::InstalledView;
use covey_state::{DataType, GroupId, Timestamp, Value};
use futures::stream::{self, Stream};

use super::group::{Pages, Query, READING, SpinePage, SpineRow};
use super::push::EVENT_TIME;
use super::{completeness, schema, snapshot};

pub use narrowing::CREATED_TIME_POSITION;

/// A table ends once it reaches this size in memory, which is well within gRPC client message limits.
const TABLE_BYTES: usize = 1 << 20;

/// Which rows are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanScope {
    /// The newest one of each entity.
    Newest,
    /// Every event that the windows count.
    History,
}

/// A scan in progress.
pub struct Scan {
    ctx: Context,
    caller: Caller,
    view: Arc<InstalledView>,
    scope: ScanScope,
    /// When the view was known to be complete; `None` if it need not be.
    complete_at: Option<Timestamp>,
    /// The groups that were not started yet with their log indexes, last first; `None` until they are pinned.
    groups: Option<Vec<(GroupId, u64)>>,
    /// The remaining pages of the current group.
    pages: Option<Pages>,
    /// Replaces `groups` and `pages` in a scan of versions.
    versions: Option<versions::VersionPages>,
    /// The positions of the join keys that are returned as null.
    masked_keys: Vec<usize>,
    /// The names and types of the page's columns.
    values: Vec<(String, DataType)>,
    page: SpinePage,
    /// Rows that were read but not returned yet, and their memory.
    rows: vec::IntoIter<SpineRow>,
    memory: Lease,
}

/// The names and types of the columns of a scan: the join keys, the event time, and those of the view.
pub fn columns(view: &InstalledView) -> Vec<(String, DataType)> {
    let keys = view.join_keys.iter().map(|key| (key.name.clone(), key.data_type));
    let columns = view.definition.columns.iter();
    let columns = columns.map(|column| (column.name.clone(), column.data_type));
    keys.chain([(EVENT_TIME.to_owned(), DataType::Timestamp)])
        .chain(columns)
        .collect()
}

impl Scan {
    /// A scan of the rows with these event times. Hidden columns are not read, and are null. It waits for a view that is
    /// [incomplete](completeness), and fails if the view becomes so.
    pub async fn begin(
        ctx: &Context,
        caller: &Caller,
        rows: (&str, ScanScope, Range<Timestamp>),
        is_hidden: impl Fn(&str) -> bool,
    ) -> Result<Self, Failure> {
        let mut scan = Self::begin_even_if_incomplete(ctx, caller, rows, is_hidden).await?;
        completeness::wait(ctx, caller, &[&scan.view.definition.name]).await?;
        scan.complete_at = Some(ctx.clock.now());
        Ok(scan)
    }

    /// Like [`Self::begin`], for an erasure. A recovery repeats erasures before its views become complete.
    pub async fn begin_even_if_incomplete(
        ctx: &Context,
        caller: &Caller,
        (view, scope, times): (&str, ScanScope, Range<Timestamp>),
        is_hidden: impl Fn(&str) -> bool,
    ) -> Result<Self, Failure> {
        let view = schema::usable(ctx, caller, view).await?;
        let columns = view.columns();
        let columns = columns.map(
            |(position, column)| {
                if is_hidden(&column.name) { usize::MAX } else { position }
            },
        );
        Ok(Self {
            page: SpinePage {
                view: view.id,
                timestamp: None,
                from: times.start,
                until: times.end,
                columns: columns.collect(),
                after: None,
                keep_ties: true,
            },
            values: self::columns(&view).split_off(view.join_keys.len() + 1),
            complete_at: None,
            masked_keys: Vec::new(),
            groups: None,
            memory: ctx.memory.requests.reserve(caller.holder(), READING, 0)?,
            ctx: ctx.clone(),
            caller: caller.clone(),
            view,
            scope,
            pages: None,
            versions: None,
            rows: Vec::new().into_iter(),
        })
    }

    /// The columns of each table. They equal [`columns`] unless the scan was narrowed.
    pub fn columns(&self) -> Vec<(String, DataType)> {
        let mut all = columns(&self.view);
        all.truncate(self.view.join_keys.len() + 1);
        all.extend(self.values.iter().cloned());
        all
    }

    /// The rows, as tables of [`Self::columns`]. There is at least one table, and only that one may be empty.
    pub fn tables(self) -> impl Stream<Item = Result<Vec<Vec<Value>>, Failure>> + Send {
        stream::try_unfold((self, true), |(mut scan, is_first)| async move {
            while scan.rows.len() == 0 && scan.read().await? {}
            let is_done = scan.rows.len() == 0 && !is_first;
            Ok((!is_done).then(|| (scan.table(), (scan, false))))
        })
    }

    /// Reads the next page. Returns whether there was one.
    async fn read(&mut self) -> Result<bool, Failure> {
        let page = self.next_page().await?;
        if let Some(at) = self.complete_at {
            completeness::check_since(&self.ctx, &[&self.view.definition.name], at)?;
        }
        let Some(rows) = page else {
            return Ok(false);
        };
        let bytes: usize = rows.iter().map(SpineRow::bytes).sum();
        self.memory
            .resize(READING, (bytes + 2 * bytes.min(TABLE_BYTES)) as u64)?;
        self.rows = rows.into_iter();
        Ok(true)
    }

    async fn next_page(&mut self) -> Result<Option<Vec<SpineRow>>, Failure> {
        let ctx = &self.ctx;
        let caller = &self.caller.attempt();
        if let Some(versions) = &mut self.versions {
            return versions.next(ctx, caller, &self.view, &self.page).await;
        }
        if self.groups.is_none() {
            let roots = self.view.span.roots().collect();
            let pinned = snapshot::pin(ctx, caller, roots).await?;
            self.groups = Some(pinned.into_iter().collect());
        }
        loop {
            if let Some(pages) = &mut self.pages
                && let Some(page) = pages.next_rows(ctx, caller).await?
            {
                return Ok(Some(page.rows));
            }
            let Some(pinned) = self.groups.as_mut().and_then(Vec::pop) else {
                return Ok(None);
            };
            self.pages = Some(match self.scope {
                ScanScope::History => Pages::history(ctx, pinned, self.page.clone()),
                ScanScope::Newest => Pages::new(pinned, Query::Newest(self.page.clone())),
            });
        }
    }

    fn table(&mut self) -> Vec<Vec<Value>> {
        let mut columns = vec![Vec::new(); self.view.join_keys.len() + 1 + self.values.len()];
        // In Arrow, a null vector takes its full size.
        let vector_bytes = self.values.iter().map(|(_, data_type)| match data_type {
            DataType::Vector(length) => usize::from(*length) * size_of::<f32>(),
            _ => 0,
        });
        let mut bytes = 0;
        let row_bytes_min = vector_bytes.sum::<usize>();
        while bytes < TABLE_BYTES
            && let Some(mut row) = self.rows.next()
        {
            bytes += row.bytes().max(row_bytes_min);
            let values = mem::take(&mut row.values).into_iter().zip(&self.values);
            let values = values.map(|(value, (_, data_type))| value.read_as(*data_type));
            let keys = row.entity.0.iter().map(Value::from);
            let values = keys.chain([Value::Timestamp(row.event_time)]).chain(values);
            columns
                .iter_mut()
                .zip(values)
                .for_each(|(column, value)| column.push(value));
        }
        for position in &self.masked_keys {
            columns[*position].fill(Value::Null);
        }
        columns
    }
}
