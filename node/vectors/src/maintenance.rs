//! Keeps a node's indexes in line with the catalog and with the rows of its replicas. The work runs in small steps on the
//! low-priority job threads.
//!
//! An index follows every group of its view. A group without a local replica has no rows here, so replica moves need no handling
//! of their own: they arrive as changed rows, or as a replaced group. A split hands the parent's rows to the child.

use std::ops::ControlFlow;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use covey_features::group::unsettled;
use covey_proto::retry::RetryPolicy;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{BoxError, Failure, chain};
use covey_runtime::memory::{Budget, LeaseOwner, Purpose};
use covey_state::catalog::load::RetiredState;
use covey_state::entity::EntityKey;
use covey_state::{Fault, GroupId, Key, Record, StateReader, ViewId};
use covey_storage::StateDb;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::persistence::{self, Persistence};
use super::table::{Generation, Table, Update};
use super::{Failures, Index, IndexState, Indexes, Progress, Spec};

/// All indexes of a node reserve request memory as one request, so together they get at most one caller's share.
const OWNER: LeaseOwner<'static> = LeaseOwner {
    caller: "(vector indexes)",
    request: u128::MAX,
    is_read: false,
};
pub(super) const INDEXING: Purpose = Purpose {
    what: "holding this node's vector indexes",
    hint: "raise --memory, or list fewer `filter_columns`",
};
/// The maximum number of rows, and of vector components, that one step copies into the table.
const BATCH_ROWS_MAX: usize = 1_024;
const BATCH_NUMBERS_MAX: usize = 1 << 18;
/// The maximum number of stored rows that one step scans, including those of other views.
const SCANNED_ROWS_MAX: usize = 8_192;
/// The number of vectors that one thread links per step.
const LINKED_ROWS_MAX: usize = 128;
/// Allows for searches from the workers of other runtimes.
const SPARE_THREADS: usize = 4;
/// The delays before an index is updated or built again.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_secs(1), Duration::from_secs(600));
/// How often the health of the indexes is checked, in addition to each change of the catalog.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The time between inspections of a graph. A rebuild begins at the second one after a vector was removed.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// How long an index without scheduled work waits for a change.
const IDLE_WAIT: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Maintains the indexes that the catalog declares.
pub(super) fn run(ctx: Context, indexes: Indexes) -> BoxFuture<'static, ()> {
    indexes.lock().clear();
    let task = ctx
        .periodic("vector indexes", CHECK_INTERVAL)
        .on_change(&ctx.control);
    let reconciler = Reconciler {
        ctx,
        indexes,
        tasks: JoinSet::new(),
        running: Vec::new(),
        stored: None,
    };
    task.run(reconciler, |reconciler| Box::pin(reconciler.pass()))
}

/// Runs one maintenance task per declared index.
struct Reconciler {
    ctx: Context,
    indexes: Indexes,
    tasks: JoinSet<()>,
    running: Vec<(Spec, CancellationToken)>,
    /// The indexes whose files are kept, once all other files are deleted.
    stored: Option<Vec<Spec>>,
}

impl Reconciler {
    /// Starts and stops tasks. Fails for as long as an index cannot be updated or saved.
    async fn pass(&mut self) -> Result<(), Failure> {
        while let Some(ended) = self.tasks.try_join_next() {
            // The supervisor restarts this task, which rebuilds the indexes.
            if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                std::panic::resume_unwind(panic);
            }
        }
        let ctx = &self.ctx;
        // Before the catalog has been read, it declares no index.
        let is_known = ctx.control.current().cluster.is_some();
        let wanted = declared(ctx);
        self.indexes.lock().retain(|index| wanted.contains(&index.spec));
        for (_, stop) in self.running.extract_if(.., |(spec, _)| !wanted.contains(spec)) {
            stop.cancel();
        }
        let mut result = Ok(());
        if is_known && self.stored.as_ref() != Some(&wanted) {
            result = persistence::declare(ctx, &wanted).await;
            self.stored = result.is_ok().then(|| wanted.clone());
        }
        for spec in wanted {
            if self.running.iter().all(|(other, _)| *other != spec) {
                let stop = CancellationToken::new();
                self.running.push((spec.clone(), stop.clone()));
                let (index, changed) = create(ctx, spec);
                self.indexes.lock().push(Arc::clone(&index));
                self.tasks
                    .spawn(maintain_until(ctx.clone(), index, changed, stop));
            }
        }
        result?;
        self.indexes.lock().iter().try_for_each(|index| index.health())
    }
}

fn declared(ctx: &Context) -> Vec<Spec> {
    let catalog = ctx.control.current();
    let mut specs = Vec::new();
    for view in catalog.views.values() {
        specs.extend(
            view.definition
                .indexes
                .iter()
                .filter_map(|index| Spec::new(view, index)),
        );
    }
    specs
}

/// An empty index, and the notifications of its feed.
fn create(ctx: &Context, spec: Spec) -> (Arc<Index>, Arc<Notify>) {
    let changed = Arc::new(Notify::new());
    let notify = Arc::clone(&changed);
    // Each async worker may search, and the compute pool may search and insert on every CPU.
    let threads = Handle::current().metrics().num_workers() + 2 * ctx.compute.slots() + SPARE_THREADS;
    let lease = ctx.memory.requests.reserve(OWNER, INDEXING, 0);
    let index = Index {
        groups: Mutex::new(ctx.control.current().slots.groups(spec.span).into()),
        feed: ctx
            .groups
            .statedb()
            .row_feed(spec.view, Box::new(move || notify.notify_one())),
        table: RwLock::new(Table::new(spec.clone(), threads)),
        unsettled: Mutex::default(),
        clock: ctx.clock.clone(),
        progress: Mutex::default(),
        cuts_followed: Notify::new(),
        lease: lease.expect("an empty reservation always fits"),
        failures: Mutex::default(),
        spec,
    };
    (Arc::new(index), changed)
}

async fn maintain_until(ctx: Context, index: Arc<Index>, changed: Arc<Notify>, stop: CancellationToken) {
    stop.run_until_cancelled(maintain(&ctx, &index, &changed)).await;
    // Freeing a large index takes too long for an async worker.
    ctx.compute.run_now(move || drop(index)).await;
}

async fn maintain(ctx: &Context, index: &Arc<Index>, changed: &Notify) {
    let mut load: Option<Load> = None;
    let mut discards: u32 = 0;
    let mut inspection = Instant::now() + INSPECTION_INTERVAL;
    let mut persistence = Persistence::default();
    loop {
        let is_stored = persistence::is_enabled(&ctx.control.current());
        let epoch = index.update_groups(&ctx.control.current());
        let is_due = inspection <= Instant::now();
        if is_due {
            inspection = Instant::now() + INSPECTION_INTERVAL;
        }
        let updated = Arc::clone(index);
        let statedb = ctx.groups.statedb().clone();
        let previous = load.take();
        let budget = ctx.memory.requests.clone();
        let work = move || {
            if is_due {
                updated.inspect().map_err(Interruption::Discard)?;
            }
            let next = updated.step(&statedb, previous);
            if matches!(next, Ok(Next::Wait)) {
                updated.cache_links(&budget);
            }
            next
        };
        let step = ctx.compute.run(work).await;
        let is_loaded = matches!(step, Ok(Next::Link | Next::Wait));
        if is_loaded {
            persistence.advance(ctx, index).await;
        }
        let step = match step {
            Ok(Next::Link) => link(ctx, index).await.map(|()| Next::Update(None)),
            step => step,
        };
        // A scan that fails restarts, so the success of one page does not end a failure.
        if is_loaded && step.is_ok() {
            index.failures.lock().update = None;
        }
        let delay = match step {
            Ok(Next::Update(next)) => {
                load = next;
                continue;
            }
            Ok(Next::Link | Next::Wait) => {
                discards = 0;
                let deadline = index.next_work(inspection, persistence.due());
                let has_changed = move |catalog: &ControlState| {
                    catalog.slots.epoch != epoch || persistence::is_enabled(catalog) != is_stored
                };
                tokio::select! {
                    () = changed.notified() => {}
                    _ = ctx.control.wait_for(has_changed, deadline) => {}
                }
                continue;
            }
            Err(Interruption::Retry(failure)) => {
                tracing::debug!(
                    view = index.spec.name,
                    error = chain(&failure),
                    "cannot update a vector index yet"
                );
                index.failures.lock().update = Some(Arc::new(failure));
                RETRY.first
            }
            Err(Interruption::Discard(failure)) => {
                discard(ctx, index, failure).await;
                persistence = Persistence::default();
                discards += 1;
                RETRY.delay(discards)
            }
        };
        // sleep: free memory and a repaired store send no event.
        tokio::time::sleep(delay).await;
    }
}

async fn discard(ctx: &Context, index: &Arc<Index>, failure: Failure) {
    tracing::warn!(
        view = index.spec.name,
        error = chain(&failure),
        "discarding a vector index; searches scan the stored rows"
    );
    let (state, update) = match failure {
        // The status of the index reports this.
        Failure::TooLarge { .. } => (IndexState::OutOfMemory, None),
        failure => (IndexState::Building, Some(Arc::new(failure))),
    };
    *index.failures.lock() = Failures { update, save: None };
    let discarded = Arc::clone(index);
    ctx.compute.run(move || discarded.discard(state)).await;
}

/// Links a batch of rows into the graph and into its successor, and promotes a successor that has caught up.
async fn link(ctx: &Context, index: &Arc<Index>) -> Result<(), Interruption> {
    for generation in [Generation::Current, Generation::Successor] {
        let linked = link_batch(ctx, index, generation).await;
        linked.map_err(Interruption::Discard)?;
    }
    let is_ready = index.read().is_successor_ready();
    if is_ready {
        let index = Arc::clone(index);
        ctx.compute.run(move || index.promote_successor()).await;
    }
    Ok(())
}

/// Links a batch of rows, on every CPU if the graph is large.
async fn link_batch(ctx: &Context, index: &Arc<Index>, generation: Generation) -> Result<(), Failure> {
    // Only this task locks the table for writing, so reading it does not wait.
    let work = index
        .read()
        .to_link(generation, ctx.compute.slots() * LINKED_ROWS_MAX);
    let Some((graph, rows)) = work.filter(|(_, rows)| !rows.is_empty()) else {
        return Ok(());
    };
    let mut slots = Vec::new();
    let mut jobs = Vec::new();
    let threads = graph.insertion_threads(ctx.compute.slots());
    for batch in rows.chunks(LINKED_ROWS_MAX).take(threads) {
        slots.extend(batch.iter().map(|row| row.0));
        let graph = Arc::clone(&graph);
        let batch = batch.to_vec();
        jobs.push(ctx.compute.run(move || {
            batch
                .iter()
                .try_for_each(|(slot, vector)| graph.add(*slot, vector))
        }));
    }
    for result in join_all(jobs).await {
        result?;
    }
    let linked = Arc::clone(index);
    let mark = move || linked.write().mark_linked(generation, &slots);
    ctx.compute.run(mark).await;
    Ok(())
}

/// A scan of a group's rows that is in progress.
struct Load {
    group: GroupId,
    /// The table's version when the scan began.
    version: u64,
    /// The first key of the next page.
    next: Key,
}

/// The work after a step.
enum Next {
    /// Another step, which continues this scan.
    Update(Option<Load>),
    Link,
    Wait,
}

/// Why a step failed.
enum Interruption {
    /// The table is intact.
    Retry(Failure),
    /// The table does not fit, or is inconsistent.
    Discard(Failure),
}

impl Index {
    /// The failure from which the index has not recovered yet, if any.
    fn health(&self) -> Result<(), Failure> {
        let failures = self.failures.lock();
        let Some(failure) = failures.update.as_ref().or(failures.save.as_ref()) else {
            return Ok(());
        };
        let what = format!("maintenance of a vector index of view `{}`", self.spec.name);
        let source: BoxError = Box::new(Arc::clone(failure));
        if failure.is_transient() {
            Err(Failure::Unavailable {
                what,
                source: Some(source),
            })
        } else {
            Err(Failure::Internal { what, source })
        }
    }

    /// Follows the groups in a catalog, and returns the epoch of its slot table.
    fn update_groups(&self, catalog: &ControlState) -> u64 {
        let groups = catalog.slots.groups(self.spec.span).into();
        *self.groups.lock() = groups;
        catalog.slots.epoch
    }

    /// The time of the next inspection or save that is needed.
    fn next_work(&self, inspection: Instant, save: Option<Instant>) -> Instant {
        let is_needed = self.read().graph().is_some_and(|graph| graph.needs_inspection());
        let time = if is_needed { inspection } else { Instant::now() + IDLE_WAIT };
        save.map_or(time, |save| save.min(time))
    }

    /// Applies the cuts in the feed to the table.
    fn follow_cuts(&self) {
        for (cut, is_listed) in self.feed.cuts() {
            let mut table = self.write();
            table.split(cut, is_listed);
            self.feed.acknowledge_cut(cut);
        }
        self.cuts_followed.notify_waiters();
    }

    /// Copies a batch of changed rows into the table, and a page of a group that is not loaded.
    fn step(&self, statedb: &StateDb, load: Option<Load>) -> Result<Next, Interruption> {
        self.follow_cuts();
        let has_more = self.copy_changes(statedb)?;
        let load = load.filter(|load| self.feed.is_tracked(load.group));
        if let Some(load) = load.or_else(|| self.begin_load()) {
            return self.copy_page(statedb, load).map(Next::Update);
        }
        let table = self.read();
        self.publish(&table);
        Ok(if has_more {
            Next::Update(None)
        } else if table.unlinked().is_empty() && !table.is_rebuilding() {
            Next::Wait
        } else {
            Next::Link
        })
    }

    /// Gives the table a link cache, which is allocated without holding the write lock, or drops it if memory is short.
    fn cache_links(&self, budget: &Budget) {
        if self.read().has_link_cache() && !super::link_cache::fits(budget, 0) {
            return self.write().drop_link_cache();
        }
        let cache = self.read().missing_link_cache(budget);
        if let Some(cache) = cache {
            self.write().set_link_cache(cache);
        }
    }

    /// Begins a rebuild if the graph needs one. If two graphs do not fit, the old one is dropped first.
    fn inspect(&self) -> Result<(), Failure> {
        self.write().inspect()?;
        let bytes = self.read().bytes_with(&[]);
        if self.lease.resize(INDEXING, bytes).is_err() {
            self.promote_successor();
        }
        Ok(())
    }

    /// Replaces the graph, and frees the old one without holding the lock.
    fn promote_successor(&self) {
        let old = self.write().promote_successor();
        drop(old);
        let table = self.read();
        self.publish(&table);
        self.lease.shrink_to(table.bytes_with(&[]));
    }

    /// Returns whether the batch was full.
    fn copy_changes(&self, statedb: &StateDb) -> Result<bool, Interruption> {
        let mut tracked = self.groups().to_vec();
        tracked.retain(|group| self.feed.is_tracked(*group));
        let changes = self.feed.changes(&tracked, self.batch_rows()).unwrap_or_default();
        if changes.is_empty() {
            return Ok(false);
        }
        let mut updates = Vec::with_capacity(changes.len());
        for change in &changes {
            let read = unsettled::newest_row(
                &statedb.group(change.group).read(),
                &change.entity,
                self.spec.view,
            );
            let read = read.inspect_err(|_| self.feed.untrack(change.group));
            let (row, settled) = read.map_err(|fault| Interruption::Retry(fault.into()))?;
            self.note_settling(&change.entity, settled);
            updates.push((change.group, change.entity.clone(), row));
        }
        self.apply(updates)?;
        self.feed.acknowledge(&changes);
        Ok(changes.len() == self.batch_rows())
    }

    /// Starts the scan of a group that needs one. Untracked groups come first, so that one that fails does not block the others.
    fn begin_load(&self) -> Option<Load> {
        // Children come before their parents, so that rows that have moved are not deleted first.
        let groups = self.groups();
        let newest_first = || groups.iter().rev().copied();
        let untracked = newest_first().find(|group| !self.feed.is_tracked(*group));
        let group = untracked.or_else(|| newest_first().find(|group| !self.read().is_loaded(*group)))?;
        let version = self.write().begin_load(group);
        self.publish(&self.read());
        self.feed.track(group);
        Some(Load {
            group,
            version,
            next: Key::Latest(EntityKey(Vec::new()), ViewId::new(0)),
        })
    }

    /// Continues a scan, and returns it unless it is complete.
    fn copy_page(&self, statedb: &StateDb, load: Load) -> Result<Option<Load>, Interruption> {
        let (updates, next) = self.read_page(statedb, &load).map_err(Interruption::Retry)?;
        // The page may lack rows that the table still attributes to this group, so it is read again after the cut is applied.
        if self.is_splitting(&[load.group]) {
            return Ok(Some(load));
        }
        self.apply(updates)?;
        if let Some(next) = next {
            return Ok(Some(Load { next, ..load }));
        }
        let gone = self.read().unwritten_since(load.group, load.version);
        for slots in gone.chunks(BATCH_ROWS_MAX) {
            let deletions = slots
                .iter()
                .map(|slot| (load.group, self.read().entity(*slot), None));
            self.apply(deletions.collect())?;
        }
        let group = statedb.group(load.group).read();
        let retry = |fault: Fault| Interruption::Retry(fault.into());
        for (entity, _) in
            unsettled::pending_corrections(&group, self.spec.view, self.clock.now()).map_err(retry)?
        {
            let (_, settled) = unsettled::newest_row(&group, &entity, self.spec.view).map_err(retry)?;
            self.note_settling(&entity, settled);
        }
        self.write().finish_load(load.group);
        Ok(None)
    }

    /// The view's rows in the next page, and the first key after it.
    fn read_page(&self, statedb: &StateDb, load: &Load) -> Result<(Vec<Update>, Option<Key>), Failure> {
        let group = statedb.group(load.group).read();
        if !RetiredState::is_readable(&group, self.spec.view)? {
            return Err(Failure::unavailable("a view that was replaced or deleted"));
        }
        let mut updates = Vec::new();
        let mut next = None;
        let mut scanned = 0;
        let session = group.session().without_cache_fill();
        session.scan(&load.next, &mut |key, record| {
            if scanned == SCANNED_ROWS_MAX || updates.len() == self.batch_rows() {
                next = Some(key);
                return ControlFlow::Break(());
            }
            let (Key::Latest(entity, view), Record::Row(row)) = (key, record) else {
                return ControlFlow::Break(());
            };
            scanned += 1;
            if view == self.spec.view {
                self.note_settling(&entity, unsettled::settles_at(&row));
                // The table keeps the key, and a clone has no spare capacity.
                updates.push((load.group, entity.clone(), Some(row)));
            }
            ControlFlow::Continue(())
        })?;
        Ok((updates, next))
    }

    fn apply(&self, updates: Vec<Update>) -> Result<(), Interruption> {
        let bytes = self.read().bytes_with(&updates);
        self.lease
            .resize(INDEXING, bytes)
            .map_err(|failure| match failure {
                Failure::Busy { .. } => Interruption::Retry(failure),
                _ => Interruption::Discard(failure),
            })?;
        let mut table = self.write();
        if let Err(failure) = table.apply(updates) {
            // No search may see the inconsistent table.
            drop(table.take());
            return Err(Interruption::Discard(failure));
        }
        self.publish(&table);
        Ok(())
    }

    /// Updates the summary of the table. An index that did not fit keeps that state until it has loaded every group.
    pub(super) fn publish(&self, table: &Table) {
        let mut progress = self.progress.lock();
        let rows = table.rows();
        let unlinked = table.unlinked().len();
        let state = if self.groups().iter().all(|group| table.is_loaded(*group)) {
            crate::state_of_backlog(unlinked, rows)
        } else {
            progress.state.max(IndexState::Building)
        };
        *progress = Progress {
            state,
            rows,
            unlinked,
        };
    }

    /// Frees the table and its memory.
    fn discard(&self, state: IndexState) {
        let contents = self.write().take();
        for group in self.groups().iter() {
            self.feed.untrack(*group);
        }
        self.follow_cuts();
        drop(contents);
        self.lease.shrink_to(0);
        *self.progress.lock() = Progress {
            state,
            ..Progress::default()
        };
    }

    fn batch_rows(&self) -> usize {
        BATCH_ROWS_MAX.min(BATCH_NUMBERS_MAX / self.spec.dimension)
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Table> {
        self.table.write().unwrap_or_else(PoisonError::into_inner)
    }
}
