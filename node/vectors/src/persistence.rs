//! Saves an index's graph, and restores one from this node's file or a peer's instead of linking many rows.
//!
//! Both run in the index's maintenance task, between its steps. A failure only costs the time to link the rows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_proto::node::v1::{ReadVectorIndexReply, ReadVectorIndexRequest};
use covey_proto::retry::RetryPolicy;
use covey_runtime::blocking;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_runtime::memory::{LeaseOwner, Purpose};
use covey_state::{ClusterFeature, NodeId};
use tokio::time::{Instant, timeout_at};

use super::graph::Graph;
use super::graph_file::{self, HEADER_BYTES, Header};
use super::maintenance::INDEXING;
use super::table::Table;
use super::{Index, READY_BACKLOG_MAX, Spec};

/// Buffers are reserved apart from the indexes, so that they cannot displace one.
const CALLER: &str = "(vector index files)";
const COPYING: Purpose = Purpose {
    what: "saving or restoring a vector index",
    hint: "raise --memory",
};
/// Fewer rows are linked quickly, so their graph is not stored.
const ROWS_MIN: usize = 1_024;
/// How long many changes to a busy graph, and a few changes to any graph, remain unsaved.
const BUSY_DELAY: Duration = Duration::from_secs(60);
const FEW_CHANGES_DELAY: Duration = Duration::from_secs(600);
/// The delay before a failed save is repeated.
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(10));
/// How long a restore waits for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);
const PEERS_MAX: usize = 4;
const PAGE_BYTES: usize = 1 << 20;
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// When an index is saved and restored.
#[derive(Default)]
pub(super) struct Persistence {
    /// The epoch of the derived files at the last save or restore.
    epoch: Option<u64>,
    /// Whether the file lacks many rows that were waiting to be linked.
    is_partial: bool,
    /// The time of the next save; `None` while the file is current.
    due: Option<Instant>,
    is_retrying: bool,
    /// The number of the table's changes that are linked, or were looked for in files.
    handled: u64,
    /// The peers that have failed since the last save.
    unreachable: BTreeSet<NodeId>,
}

/// Whether graphs are stored. An earlier release would not purge them, so this waits until no rollback is possible.
pub(super) fn is_enabled(catalog: &ControlState) -> bool {
    catalog.version().supports(ClusterFeature::StoredIndexes)
}

/// Deletes the files of all other indexes.
pub(super) async fn declare(ctx: &Context, specs: &[Spec]) -> Result<(), Failure> {
    let names: BTreeSet<String> = specs.iter().map(graph_file::name).collect();
    let statedb = ctx.groups.statedb().clone();
    on_disk(move || statedb.derived().declare(names)).await
}

/// A page of a stored graph on this node.
pub async fn read_stored(
    ctx: &Context,
    request: ReadVectorIndexRequest,
) -> Result<ReadVectorIndexReply, Failure> {
    let statedb = ctx.groups.statedb().clone();
    let length = PAGE_BYTES.min(request.length as usize);
    let data = on_disk(move || statedb.derived().read(&request.name, request.offset, length)).await?;
    Ok(ReadVectorIndexReply { data: data.into() })
}

impl Persistence {
    pub(super) const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Restores or saves the graph of a loaded table, if that is due.
    pub(super) async fn advance(&mut self, ctx: &Context, index: &Arc<Index>) {
        if !is_enabled(&ctx.control.current()) {
            return;
        }
        let epoch = ctx.groups.statedb().derived().epoch();
        let wanted = self.plan_restore(&index.read());
        if let Some(rows_min) = wanted {
            self.restore(ctx, index, rows_min, epoch).await;
        }
        let is_due = self.plan_save(&index.read(), epoch, Instant::now());
        if !is_due {
            return;
        }
        let context = ctx.clone();
        let saved = Arc::clone(index);
        let result = ctx.compute.run(move || save(&context, &saved, epoch)).await;
        if let Err(failure) = result {
            if !self.is_retrying && !failure.is_transient() {
                tracing::warn!(
                    view = index.spec.name,
                    error = chain(&failure),
                    "cannot save a vector index; retrying"
                );
            }
            self.due = Some(Instant::now() + RETRY.delay(0));
            self.is_retrying = true;
            // The index serves without a stored graph, so waiting for memory, disk space or a split is normal.
            let is_waiting = matches!(
                failure,
                Failure::Unavailable { .. } | Failure::Busy { .. } | Failure::TooLarge { .. }
            );
            index.failures.lock().save = if is_waiting { None } else { Some(Arc::new(failure)) };
        } else {
            index.failures.lock().save = None;
            *self = Self {
                epoch: Some(epoch),
                is_partial: index.read().unlinked().len() > READY_BACKLOG_MAX,
                handled: self.handled,
                ..Self::default()
            };
        }
    }

    /// If many rows have arrived since the last attempt, the number of rows that a stored graph must link to be worth restoring.
    fn plan_restore(&mut self, table: &Table) -> Option<usize> {
        let version = table.selections().version();
        let unlinked = table.unlinked().len();
        self.handled = self.handled.max(version.saturating_sub(unlinked as u64));
        if version < self.handled + many_rows(table) as u64 || table.is_rebuilding() {
            return None;
        }
        self.handled = version;
        Some(table.rows() - unlinked + many_rows(table))
    }

    /// Schedules a save if the file is outdated, and returns whether it is due.
    fn plan_save(&mut self, table: &Table, epoch: u64, now: Instant) -> bool {
        let unsaved = table.graph().map_or(0, |graph| graph.unsaved());
        let is_urgent = self.epoch != Some(epoch) || self.is_partial || unsaved >= many_rows(table);
        if !self.is_retrying && (is_urgent || unsaved > 0) {
            let delay = match (is_urgent, table.unlinked().is_empty()) {
                (true, true) => Duration::ZERO,
                (true, false) => BUSY_DELAY,
                (false, _) => FEW_CHANGES_DELAY,
            };
            self.due = Some(self.due.map_or(now + delay, |due| due.min(now + delay)));
        }
        self.due.is_some_and(|due| due <= now)
    }

    /// Adopts the first suitable graph.
    async fn restore(&mut self, ctx: &Context, index: &Arc<Index>, rows_min: usize, epoch: u64) {
        for node in self.sources(ctx, index) {
            match restore_from(ctx, index, node, rows_min).await {
                Ok(None) => {}
                Ok(Some((header, rows))) => {
                    tracing::info!(view = index.spec.name, rows, from = %node, "restored a vector index");
                    // Otherwise the local file is missing, or has fingerprints of rows that are gone.
                    self.epoch = (node == ctx.groups.node() && rows == header.rows).then_some(epoch);
                    return;
                }
                Err(failure) => {
                    tracing::info!(view = index.spec.name, from = %node, error = chain(&failure), "cannot restore a vector index");
                    self.unreachable.insert(node);
                }
            }
        }
    }

    /// This node, and then the peers that share the most groups with it.
    fn sources(&self, ctx: &Context, index: &Index) -> Vec<NodeId> {
        let own = ctx.groups.node();
        let groups = index.groups();
        let mut shared: BTreeMap<NodeId, usize> = BTreeMap::new();
        let local = groups
            .iter()
            .filter(|group| ctx.groups.applied(**group).is_some());
        for node in local.flat_map(|group| ctx.groups.members(*group)) {
            if node != own && !self.unreachable.contains(&node) {
                *shared.entry(node).or_default() += 1;
            }
        }
        let mut nodes: Vec<NodeId> = shared.keys().copied().collect();
        nodes.sort_by_key(|node| Reverse(shared[node]));
        nodes.truncate(PEERS_MAX);
        nodes.insert(0, own);
        nodes
    }
}

/// The number of changes that justify a pass over the whole graph.
fn many_rows(table: &Table) -> usize {
    ROWS_MIN.max(table.rows() / 16)
}

/// Writes the graph's file, or deletes it if the graph is small. `epoch` must have been read before the call.
fn save(ctx: &Context, index: &Index, epoch: u64) -> Result<(), Failure> {
    let files = ctx.groups.statedb().derived();
    let name = graph_file::name(&index.spec);
    let table = index.read();
    let groups = index.groups();
    if let Some(graph) = table.graph().filter(|graph| graph.rows() >= ROWS_MIN) {
        // An erased row has left the table, or is among these changes.
        let changes = match index.feed.changes(&groups, usize::MAX) {
            Some(changes) if table.is_within(&groups) && !index.is_splitting(&groups) => changes,
            _ => return Err(Failure::unavailable("a group that is being replaced or split")),
        };
        let outdated: BTreeSet<usize> = changes
            .iter()
            .filter_map(|it| table.slot_of(&it.entity))
            .collect();
        if ctx.disks.local().1 {
            return Err(Failure::unavailable("disk space"));
        }
        let bytes = graph.nodes() * Graph::node_bytes(&index.spec);
        let _lease = ctx
            .memory
            .requests
            .reserve(LeaseOwner::unique(CALLER), COPYING, bytes as u64)?;
        let file = graph_file::encode(&table, &outdated);
        let file = file.ok_or_else(|| Failure::internal(COPYING.what, "unexpected USearch layout"))?;
        files.write(&name, epoch, &file)?;
    } else {
        files.remove(&name)?;
    }
    if let Some(graph) = table.graph() {
        graph.mark_saved();
    }
    Ok(())
}

/// Adopts a node's stored graph if it is suitable, and returns its header and the number of rows that it links.
async fn restore_from(
    ctx: &Context,
    index: &Arc<Index>,
    node: NodeId,
    rows_min: usize,
) -> Result<Option<(Header, usize)>, Failure> {
    let mut file: Vec<u8> = Vec::new();
    append_page(ctx, node, &index.spec, HEADER_BYTES, &mut file).await?;
    let rows = index.read().rows();
    let header = Header::parse(&index.spec, &file);
    let Some(header) = header.filter(|header| header.rows >= rows_min && header.suits(rows)) else {
        return Ok(None);
    };
    // The index's lease covers one graph over its rows. This one covers the serialization, and the graph that is replaced.
    let replaced = index.read().graph().map_or(0, |graph| graph.nodes());
    let nodes = header.nodes.max(rows) + header.nodes.saturating_sub(rows) + replaced;
    let bytes = header
        .file_bytes
        .saturating_add(nodes * Graph::node_bytes(&index.spec));
    let owner = LeaseOwner::unique(CALLER);
    let deadline = Instant::now() + MEMORY_TIMEOUT;
    let lease = ctx
        .memory
        .requests
        .reserve_or_wait(owner, COPYING, bytes as u64, deadline)
        .await?;
    file.reserve_exact(header.file_bytes);
    // The checksum detects a file that is replaced in the meantime.
    while file.len() < header.file_bytes {
        let length = PAGE_BYTES.min(header.file_bytes - file.len());
        if append_page(ctx, node, &index.spec, length, &mut file).await? == 0 {
            return Ok(None);
        }
    }
    let index = Arc::clone(index);
    let work = move || {
        let _lease = lease;
        adopt(&index, &file, rows_min)
    };
    Ok(ctx.compute.run(work).await?.map(|rows| (header, rows)))
}

/// Replaces the index's graph with a file's, and returns the number of rows that it links.
fn adopt(index: &Index, file: &[u8], rows_min: usize) -> Result<Option<usize>, Failure> {
    let decoded = graph_file::decode(&index.read(), file, rows_min);
    let Some(graph) = decoded else {
        return Ok(None);
    };
    let rows = graph.rows();
    let surplus = graph.nodes().saturating_sub(index.read().rows());
    index
        .lease
        .grow(INDEXING, (surplus * Graph::node_bytes(&index.spec)) as u64)?;
    // The old graph is freed without holding the lock.
    let old = index.write().adopt(graph)?;
    drop(old);
    let table = index.read();
    index.publish(&table);
    index.lease.shrink_to(table.bytes_with(&[]));
    Ok(Some(rows))
}

/// Appends up to `length` further bytes of a node's file, and returns their number.
async fn append_page(
    ctx: &Context,
    node: NodeId,
    spec: &Spec,
    length: usize,
    file: &mut Vec<u8>,
) -> Result<usize, Failure> {
    let request = ReadVectorIndexRequest {
        name: graph_file::name(spec),
        offset: file.len() as u64,
        length: length as u64,
    };
    let page = if node == ctx.groups.node() {
        read_stored(ctx, request).await?
    } else {
        let caller = Caller::internal("vectors").restart(Instant::now() + PAGE_TIMEOUT);
        let mut peer = ctx.peers.transfer_peer(node)?;
        let reply = timeout_at(caller.deadline, peer.read_vector_index(caller.request(request))).await;
        let reply = reply.map_err(|_| Failure::unavailable(format!("node {node}")))?;
        reply
            .map_err(|status| Failure::from_peer(node, status))?
            .into_inner()
    };
    file.extend_from_slice(&page.data);
    Ok(page.data.len())
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, covey_storage::Error> + Send + 'static,
) -> Result<T, Failure> {
    let result = blocking::spawn(work).await;
    Ok(result.map_err(|error| Failure::internal(COPYING.what, error))??)
}
