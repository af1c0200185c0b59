//! Approximate nearest neighbor indexes. A node derives one per declared index from all of its replicas, and stores its links.
//!
//! A changed row passes through three stages: the store's *row feed* lists its key, the index's *table* holds a copy of its vector and
//! filter columns, and the HNSW *graph* links that vector to its neighbors. A search reads listed rows from the store, scans the
//! unlinked ones and walks the graph for the rest. For example, a search right after a push of a new embedding for item 42 finds the
//! item in the feed and scores it from the store, without waiting for the graph.
//!
//! A row that takes effect in the future is indexed at once. Until then, a search skips it and reads the entity from the store.
//!
//! Invariant: a search sees every change that was applied before it began, whatever its stage, and scores are exact.

mod batched_walk;
mod graph;
mod graph_file;
mod link_cache;
mod maintenance;
mod persistence;
mod selection;
mod table;
mod table_search;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use covey_cluster::ReadPoint;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::clock::Clock;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::last_cut;
use covey_runtime::memory::Lease;
use covey_runtime::nearest::{IndexResult, IndexState, VectorIndexes};
use covey_state::catalog::InstalledView;
use covey_state::catalog::vector_index::VectorIndex;
use covey_state::entity::EntityKey;
use covey_state::slot::Span;
use covey_state::time_span::MINUTE;
use covey_state::topology::split::{ShardState, SlotTable};
use covey_state::value::vector::Similarity;
use covey_state::{DataType, GroupId, Timestamp, ViewId};
use covey_storage::{RowFeed, StateDb};
use futures::future::{BoxFuture, try_join_all};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::timeout;

pub use persistence::read_stored;

use covey_features::group::{Bounds, FilteredNeighbours, FilteredQuery, Nearest, unsettled};
use covey_features::nearest::filter::Source;
use covey_features::nearest::vector_column;
use table::Table;
use table_search::{Execution, TableSearch};

/// An index is ready while at most this many rows are not linked.
const READY_BACKLOG_MAX: usize = 256;
/// A search that must read more changed rows from the store does not run inline.
const INLINE_CHANGES_MAX: usize = 16;
/// An entity is listed as unsettled for this much longer, for the searches that have read the clock earlier.
const SETTLED_MARGIN_MICROS: i64 = MINUTE;
/// How long a search waits for the table to follow a cut, before it scans the stored rows.
const CUT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Everything that determines the contents of an index. If it changes, the index is rebuilt.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Spec {
    name: String,
    view: ViewId,
    span: Span,
    /// The position of the vectors in stored rows.
    column: usize,
    dimension: usize,
    similarity: Similarity,
    connectivity: usize,
    build_effort: usize,
    /// The inputs that filters can read, beginning with all join keys.
    sources: Vec<Source>,
}

/// One index on this node. Only its maintenance task changes it.
struct Index {
    spec: Spec,
    /// The groups of the view's namespace.
    groups: Mutex<Arc<[GroupId]>>,
    feed: Arc<RowFeed>,
    /// The standard lock is poisoned by a panic during an update, and searches then decline the incomplete table.
    table: RwLock<Table>,
    /// The entities whose row in the table is not current yet, with the time after which it is. Updated before the table.
    unsettled: Mutex<BTreeMap<EntityKey, Timestamp>>,
    clock: Clock,
    /// A summary of the table, which can be read without waiting for it.
    progress: Mutex<Progress>,
    /// Wakes the searches that wait for the table to follow a cut.
    cuts_followed: Notify,
    lease: Lease,
    failures: Mutex<Failures>,
}

/// The failures from which an index has not recovered yet.
#[derive(Default)]
struct Failures {
    update: Option<Arc<Failure>>,
    save: Option<Arc<Failure>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    state: IndexState,
    rows: usize,
    unlinked: usize,
}

/// The indexes of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Indexes(Arc<Mutex<Vec<Arc<Index>>>>);

/// Why an index did not serve a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Declined {
    /// The search would block an async worker for too long.
    NotInline,
    /// The stored rows must be scanned.
    Unusable,
}

/// The state on this node of each index of a view.
pub fn statuses(ctx: &Context, view: &InstalledView) -> Vec<v1::VectorIndexStatus> {
    ctx.vector_indexes.statuses(view)
}

impl VectorIndexes for Indexes {
    fn maintain(&self, ctx: Context) -> BoxFuture<'static, ()> {
        maintenance::run(ctx, self.clone())
    }

    fn search<'a>(
        &'a self,
        ctx: &'a Context,
        caller: &'a Caller,
        query: &'a FilteredQuery,
        groups: &'a [(GroupId, Bounds)],
    ) -> BoxFuture<'a, IndexResult> {
        Box::pin(search(self, ctx, caller, query, groups))
    }

    fn state(&self, query: &Nearest) -> Option<IndexState> {
        Some(self.find(query)?.progress().state)
    }

    fn statuses(&self, view: &InstalledView) -> Vec<v1::VectorIndexStatus> {
        let status = |declared: &VectorIndex| {
            let spec = Spec::new(view, declared);
            let index = self
                .lock()
                .iter()
                .find(|index| Some(&index.spec) == spec.as_ref())
                .cloned();
            let progress = index
                .as_ref()
                .map_or_else(Progress::default, |index| index.progress());
            v1::VectorIndexStatus {
                column: declared.column.clone(),
                state: progress.state.into_wire().into(),
                rows: progress.rows as u64,
                pending_rows: progress.unlinked as u64,
                memory_bytes: index.map_or(0, |index| index.lease.bytes()),
            }
        };
        view.definition.indexes.iter().map(status).collect()
    }
}

/// Searches local replicas once they provide their consistency levels. Returns `None` if the stored rows must be scanned instead.
async fn search(
    indexes: &Indexes,
    ctx: &Context,
    caller: &Caller,
    query: &FilteredQuery,
    groups: &[(GroupId, Bounds)],
) -> IndexResult {
    if groups.is_empty() {
        return Ok(None);
    }
    let Some(index) = indexes.find(&query.nearest) else {
        return Ok(None);
    };
    let host = ctx.groups.host();
    let statedb = ctx.groups.statedb();
    let mut reads = Vec::with_capacity(groups.len());
    for (group, bounds) in groups {
        reads.push(read_point(ctx, caller, *group, *bounds));
    }
    let points: Vec<ReadPoint> = try_join_all(reads).await?;
    let bounded = |point: ReadPoint| ctx.groups.bound_staleness(point);
    let points: Vec<ReadPoint> = points.into_iter().map(bounded).collect();
    let searched: Vec<GroupId> = points.iter().map(|point| point.group).collect();
    if index.is_splitting(&searched) {
        // After a timeout, the index declines the search.
        let limit = CUT_WAIT_MAX.min(caller.remaining() / 2);
        let _ = Box::pin(timeout(limit, index.wait_for_cuts(&searched))).await;
    }
    let started = Instant::now();
    let catalog = ctx.control.current();
    let mut found = index.search(statedb, &catalog.slots, query, &searched, Execution::Inline);
    if matches!(found, Err(Declined::NotInline)) {
        let index = Arc::clone(&index);
        let statedb = statedb.clone();
        let query = query.clone();
        let work = move || index.search(&statedb, &catalog.slots, &query, &searched, Execution::Blocking);
        found = ctx.compute.run_now(work).await;
    }
    ctx.metrics
        .usage
        .reads
        .open(&index.spec.name, query.nearest.view.get().into())
        .record_time(started.elapsed());
    // A replica that was deleted in the meantime has left the index too.
    let is_valid = points.iter().all(|point| host.is_read_valid(point))
        && groups
            .iter()
            .all(|(group, bounds)| knows_all_cuts(ctx, *group, *bounds));
    match found {
        Ok(found) if is_valid => Ok(Some((found, points))),
        _ => Ok(None),
    }
}

/// Waits until the local replica is within the bounds.
async fn read_point(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    bounds: Bounds,
) -> Result<ReadPoint, Failure> {
    let host = ctx.groups.host();
    let point = host.read(group, bounds.consistency, caller.deadline).await?;
    match bounds.for_retry(point.index) {
        Some(later) => Ok(host.read(group, later.consistency, caller.deadline).await?),
        None => Ok(point),
    }
}

/// Whether neither the local replica nor the catalog has a cut that the query does not account for. After such a cut, the index
/// may attribute some of the group's rows to the child.
fn knows_all_cuts(ctx: &Context, group: GroupId, bounds: Bounds) -> bool {
    let known = bounds.cuts_through.unwrap_or(0);
    let Ok(state) = ShardState::read(&ctx.groups.statedb().group(group).read().session()) else {
        return false;
    };
    state.is_none_or(|state| state.children.iter().all(|cut| cut.index <= known))
        && last_cut(&ctx.control.current().slots, group) <= known
}

/// The state of an index that has loaded all groups.
const fn state_of_backlog(backlog: usize, rows: usize) -> IndexState {
    if backlog <= READY_BACKLOG_MAX {
        IndexState::Ready
    } else if backlog <= rows / 4 {
        IndexState::CatchingUp
    } else {
        IndexState::Building
    }
}

impl Spec {
    fn new(view: &InstalledView, index: &VectorIndex) -> Option<Self> {
        let (column, dimension) = vector_column(view, &index.column).ok()?;
        let held = view.columns().filter(|(_, column)| {
            if index.filter_columns.is_empty() {
                !matches!(column.data_type, DataType::Vector(_) | DataType::Bytes)
            } else {
                index.filter_columns.contains(&column.name)
            }
        });
        let mut positions: Vec<usize> = held.map(|(position, _)| position).collect();
        positions.sort_unstable();
        let keys = (0..view.join_keys.len()).map(Source::Key);
        Some(Self {
            name: view.definition.name.clone(),
            view: view.id,
            span: view.span,
            column,
            dimension: usize::from(dimension),
            similarity: index.similarity,
            connectivity: index.effective_connectivity(),
            build_effort: index.effective_build_effort(),
            sources: keys.chain(positions.into_iter().map(Source::Column)).collect(),
        })
    }
}

impl Indexes {
    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Index>>> {
        self.0.lock()
    }

    fn find(&self, query: &Nearest) -> Option<Arc<Index>> {
        self.lock()
            .iter()
            .find(|index| index.spec.view == query.view && index.spec.column == query.column)
            .cloned()
    }
}

impl Index {
    fn groups(&self) -> Arc<[GroupId]> {
        let groups = self.groups.lock();
        Arc::clone(&*groups)
    }

    /// Whether the table has yet to follow a cut that involves one of these groups.
    fn is_splitting(&self, groups: &[GroupId]) -> bool {
        let cuts = self.feed.cuts();
        cuts.iter()
            .any(|(cut, _)| groups.contains(&cut.parent) || groups.contains(&cut.child))
    }

    async fn wait_for_cuts(&self, groups: &[GroupId]) {
        loop {
            // It receives notifications from the time of its creation.
            let followed = self.cuts_followed.notified();
            if !self.is_splitting(groups) {
                return;
            }
            followed.await;
        }
    }

    /// Up to `limit` of the entities whose row in the table is not current at `now`.
    fn unsettled_at(&self, now: Option<Timestamp>, limit: usize) -> Vec<EntityKey> {
        let mut unsettled = self.unsettled.lock();
        let Some(now) = now else {
            return Vec::new();
        };
        unsettled.retain(|_, settled| settled.plus_micros(SETTLED_MARGIN_MICROS) >= now);
        let pending = unsettled.iter().filter(|(_, settled)| **settled >= now);
        pending.map(|(entity, _)| entity.clone()).take(limit).collect()
    }

    /// Notes the time after which an entity's newest row is current.
    fn note_settling(&self, entity: &EntityKey, settled: Timestamp) {
        let mut unsettled = self.unsettled.lock();
        if settled >= self.clock.now() {
            unsettled.insert(entity.clone(), settled);
        } else {
            unsettled.remove(entity);
        }
    }

    /// The table's progress, including the changes that it does not have yet.
    fn progress(&self) -> Progress {
        // A change leaves the feed after the table's progress includes it, so this order misses none.
        let listed = self.feed.backlog();
        let is_tracked = self.groups().iter().all(|group| self.feed.is_tracked(*group));
        let table = *self.progress.lock();
        let unlinked = table.unlinked + listed;
        let state = if is_tracked {
            crate::state_of_backlog(unlinked, table.rows)
        } else {
            IndexState::Building
        };
        Progress {
            state: state.max(table.state),
            unlinked,
            ..table
        }
    }

    fn search(
        &self,
        statedb: &StateDb,
        slots: &SlotTable,
        query: &FilteredQuery,
        groups: &[GroupId],
        execution: Execution,
    ) -> Result<FilteredNeighbours, Declined> {
        let (table, limit) = match execution {
            Execution::Inline => (
                self.table.try_read().map_err(|_| Declined::NotInline)?,
                INLINE_CHANGES_MAX,
            ),
            Execution::Blocking => (self.table.read().map_err(|_| Declined::Unusable)?, usize::MAX),
        };
        // While the table is locked, each change is in the table or in the feed.
        let changes = self.feed.changes(groups, limit.saturating_add(1));
        let changes = changes.ok_or(Declined::Unusable)?;
        let is_loaded = groups.iter().all(|group| table.is_loaded(*group));
        if !is_loaded || self.is_splitting(groups) {
            return Err(Declined::Unusable);
        }
        let mut changes: BTreeSet<(GroupId, EntityKey)> =
            changes.into_iter().map(|it| (it.group, it.entity)).collect();
        let unsettled = self.unsettled_at(query.nearest.now, limit.saturating_add(1));
        if unsettled.len() > limit {
            return Err(Declined::NotInline);
        }
        let located = unsettled
            .into_iter()
            .map(|entity| (slots.group_of_entity(self.spec.span, &entity), entity));
        changes.extend(located.filter(|(group, _)| groups.contains(group)));
        if changes.len() > limit {
            return Err(Declined::NotInline);
        }
        // The scan of the stored rows reports errors, or avoids them with another replica.
        let predicate = query.predicate().map_err(|_| Declined::Unusable)?;
        let state = self.progress().state;
        let replaced = changes.iter().map(|(_, entity)| entity);
        let search = TableSearch::new(&table, query, predicate.as_ref(), groups, replaced)?;
        let effort = if state < IndexState::Building { query.effort } else { None };
        let (mut nearest, is_approximate) = search.run(effort, execution)?;
        drop(search);
        drop(table);
        for (group, entity) in &changes {
            let row = unsettled::current_row(
                &statedb.group(*group).read(),
                entity,
                self.spec.view,
                query.nearest.now,
            );
            let row = row.map_err(|_| Declined::Unusable)?;
            if let Some(row) = row.filter(|row| query.admits(predicate.as_ref(), entity, row)) {
                nearest.offer_row(entity, &row);
            }
        }
        // Rows that were read while the group or the view's rows were being replaced may be incomplete.
        if !changes.is_empty() && self.feed.changes(groups, 0).is_none() {
            return Err(Declined::Unusable);
        }
        Ok(FilteredNeighbours {
            neighbours: nearest.finish(),
            is_approximate,
            state: Some(state),
        })
    }
}
