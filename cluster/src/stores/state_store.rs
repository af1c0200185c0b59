//! The state of one group for the consensus library, stored in `covey-storage`'s state database.
//!
//! Invariant: the effects of entries and the position of the last of them are written in one batch, and proposers are
//! notified afterwards. If an entry panics, those before it are written, and nothing of it or after it.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use covey_state::{GroupId, NodeId};
use covey_storage::planted::{Bug, is_planted};
use covey_storage::{Error as StorageError, GroupBatch, GroupState, GroupView};
use futures::{Stream, StreamExt as _};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocking::{blocking, blocking_in_bulk, panic_message};
use crate::codec;
use crate::config::HostConfig;
use crate::consensus::{Entry, LogId, Request, SnapshotMeta, StoredMembership, TypeConfig};
use crate::error::Error;
use crate::machine::{LogPosition, StateMachine};
use crate::metrics::HostMetrics;
use crate::snapshot::{GroupSnapshot, SnapshotData, SnapshotStore};
use crate::stores::activity::Activity;
use crate::stores::apply_queue::ApplyQueue;
use crate::stores::corruption::CorruptionTracker;
use crate::stores::entry_stops::{EntryStops, StopCause};
use crate::stores::flush::StateFlush;
use crate::stores::pinned_views::PinnedViews;
use crate::stores::split_watch::SplitWatch;

type RaftSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// A batch with at most this many entries and bytes shares a thread with those of other groups. Larger ones run in parallel.
const SMALL_BATCH_ENTRIES: usize = 16;
const SMALL_BATCH_BYTES: usize = 16 << 10;

/// The state of one group and everything needed to apply entries to it.
pub(crate) struct StateStore {
    splits: SplitWatch,
    group: GroupId,
    state: GroupState,
    machine: Arc<dyn StateMachine>,
    snapshots: Arc<SnapshotStore>,
    flush: StateFlush,
    applies: ApplyQueue,
    activity: Activity,
    stops: EntryStops,
    position: Position,
    /// The index of the last entry applied; also 0 before the first one, which only holds the first membership.
    applied: watch::Sender<u64>,
    node: NodeId,
    /// The index of the state's membership, if this node is a member in it.
    member_at: watch::Sender<Option<u64>>,
    pinned: Arc<PinnedViews>,
    corruption: CorruptionTracker,
    config: Arc<HostConfig>,
    metrics: HostMetrics,
}

/// The position of the state: its last entry and its membership.
#[derive(Debug, Clone)]
struct Position {
    last: Option<LogId>,
    membership: StoredMembership,
}

/// The dependencies of a [`StateStore`].
pub(crate) struct StateParts {
    pub(crate) splits: SplitWatch,
    pub(crate) node: NodeId,
    pub(crate) state: GroupState,
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) flush: StateFlush,
    pub(crate) applies: ApplyQueue,
    pub(crate) activity: Activity,
    pub(crate) stops: EntryStops,
    pub(crate) pinned: Arc<PinnedViews>,
    pub(crate) corruption: CorruptionTracker,
    pub(crate) config: Arc<HostConfig>,
    pub(crate) metrics: HostMetrics,
}

impl StateStore {
    /// Opens the state at its last applied position.
    pub(crate) fn open(parts: StateParts) -> Result<Self, Error> {
        let group = parts.state.id();
        let mut position = read_position(&parts.state, &parts.corruption)?;
        if is_planted(Bug::ApplyTwiceAfterRestart) {
            position.last = position.before();
        }
        let applied = watch::Sender::new(position.index());
        let member_at = watch::Sender::new(position.member_at(parts.node));
        Ok(Self {
            group,
            node: parts.node,
            splits: parts.splits,
            member_at,
            state: parts.state,
            machine: parts.machine,
            snapshots: parts.snapshots,
            flush: parts.flush,
            applies: parts.applies,
            activity: parts.activity,
            stops: parts.stops,
            position,
            applied,
            pinned: parts.pinned,
            corruption: parts.corruption,
            config: parts.config,
            metrics: parts.metrics,
        })
    }

    /// The last entry applied.
    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.position.last
    }

    /// A watch of the index of the last entry applied.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// A watch of the index of the state's membership, if this node is a member in it.
    pub(crate) fn member_at(&self) -> watch::Receiver<Option<u64>> {
        self.member_at.subscribe()
    }

    /// Records the new position of the state.
    fn advance_to(&mut self, position: Position) {
        self.position = position;
        self.member_at.send_replace(self.position.member_at(self.node));
        self.applied.send_replace(self.position.index());
        self.activity.record(self.group);
    }

    /// Takes entries from the stream, up to the limits of a batch. A mark ends the batch, so that the state after it is the state
    /// at the mark.
    async fn next_batch<S>(&self, entries: &mut S) -> io::Result<Batch>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
    {
        let mut batch = Batch::default();
        while batch.entries.len() < self.config.apply_entries_max && batch.bytes < self.config.apply_bytes_max
        {
            let Some(next) = entries.next().await else { break };
            let (entry, responder) = next?;
            let marked = matches!(&entry.payload, EntryPayload::Normal(Request::Mark));
            if let EntryPayload::Normal(request) = &entry.payload {
                batch.bytes += request.bytes();
                batch.entry_bytes_max = batch.entry_bytes_max.max(request.bytes());
            }
            batch.entries.push(entry);
            batch.responders.push(responder);
            if marked {
                break;
            }
        }
        Ok(batch)
    }

    async fn apply_batch(&mut self, batch: Batch) -> io::Result<()> {
        let work = ApplyTask {
            node: self.node,
            splits: self.splits.clone(),
            group: self.group,
            state: self.state.clone(),
            machine: Arc::clone(&self.machine),
            position: self.position.clone(),
        };
        let corruption = self.corruption.clone();
        let is_small = batch.entries.len() <= SMALL_BATCH_ENTRIES && batch.bytes <= SMALL_BATCH_BYTES;
        // Every request depends on the control group.
        let is_bulk = batch.entry_bytes_max > SMALL_BATCH_BYTES && self.group != GroupId::CONTROL;
        let bulk = if is_bulk { self.config.bulk.as_ref() } else { None };
        let entries = batch.entries;
        let apply = move || work.apply(&entries).map_err(|error| corruption.io_error(&error));
        let applied = if is_small {
            self.applies.run(apply).await?
        } else {
            blocking_in_bulk(bulk, apply).await.map_err(io::Error::other)??
        };
        if let Some((position, view)) = applied.mark {
            self.pinned.pin(position, view, Instant::now());
        }
        self.metrics
            .entries_applied
            .inc_by(applied.responses.len() as u64);
        self.metrics.batches_applied.inc();
        self.advance_to(applied.position);
        for (responder, response) in batch.responders.into_iter().zip(applied.responses) {
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        match applied.stop {
            Some((index, cause)) => Err(self.stops.record(self.group, index, &cause)),
            None => Ok(()),
        }
    }
}

/// Entries that are applied together, and their responders.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    responders: Vec<Option<ApplyResponder<TypeConfig>>>,
    bytes: usize,
    entry_bytes_max: usize,
}

/// Applies a batch on a blocking thread.
struct ApplyTask {
    node: NodeId,
    splits: SplitWatch,
    group: GroupId,
    state: GroupState,
    machine: Arc<dyn StateMachine>,
    position: Position,
}

struct AppliedBatch {
    position: Position,
    responses: Vec<Bytes>,
    /// The state at the mark that was the last entry.
    mark: Option<(LogPosition, GroupView)>,
    /// The index of the entry that has ended the batch early, and why.
    stop: Option<(u64, StopCause)>,
}

impl ApplyTask {
    fn commit(&self, batch: GroupBatch) -> Result<(), StorageError> {
        let applied = codec::store_applied(self.position.last.as_ref(), &self.position.membership);
        let is_member = self.position.member_at(self.node).is_some();
        self.splits.commit(batch, applied, is_member)
    }

    fn apply(mut self, entries: &[Entry]) -> Result<AppliedBatch, StorageError> {
        let mut batch = self.state.batch();
        let mut responses = Vec::with_capacity(entries.len());
        let mut written = 0;
        let mut stop = None;
        for (offset, entry) in entries.iter().enumerate() {
            let staged = match &entry.payload {
                EntryPayload::Normal(Request::Held(_)) => Err(StopCause::Held),
                _ => catch_unwind(AssertUnwindSafe(|| self.stage(entry, &mut batch)))
                    .map_err(|panic| StopCause::Panic(panic_message(&*panic))),
            };
            match staged {
                Ok(response) => responses.push(response?),
                Err(cause) => {
                    stop = Some((entry.log_id.index, cause));
                    // The batch may hold some changes of this entry, so the earlier ones are staged in a new batch.
                    batch = self.state.batch();
                    for earlier in &entries[written..offset] {
                        self.stage(earlier, &mut batch)?;
                    }
                    break;
                }
            }
            // The child of a split starts with the state and the membership at the cut.
            if batch.cut().is_some() {
                self.commit(batch)?;
                batch = self.state.batch();
                written = offset + 1;
            }
        }
        self.commit(batch)?;
        let last = entries[..responses.len()].last();
        let marked = last.filter(|entry| matches!(entry.payload, EntryPayload::Normal(Request::Mark)));
        // No other task writes to this group, so a view taken now shows its state at the last entry.
        let mark = marked.map(|entry| (self.position_of(entry), self.state.read()));
        Ok(AppliedBatch {
            position: self.position,
            responses,
            mark,
            stop,
        })
    }

    /// Stages an entry that is not held, and returns its response.
    fn stage(&mut self, entry: &Entry, batch: &mut GroupBatch) -> Result<Bytes, StorageError> {
        let position = self.position_of(entry);
        let response = match &entry.payload {
            EntryPayload::Blank | EntryPayload::Normal(Request::Mark) => Bytes::new(),
            EntryPayload::Normal(Request::Entry(bytes)) => self.machine.apply(position, bytes, batch)?,
            EntryPayload::Normal(Request::Skipped(bytes)) => self.machine.skip(position, bytes, batch)?,
            EntryPayload::Normal(Request::Held(_)) => unreachable!("a held entry ends the batch"),
            EntryPayload::Membership(membership) => {
                self.position.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                Bytes::new()
            }
        };
        self.position.last = Some(entry.log_id);
        Ok(response)
    }

    const fn position_of(&self, entry: &Entry) -> LogPosition {
        LogPosition {
            group: self.group,
            term: entry.log_id.leader_id.term,
            index: entry.log_id.index,
        }
    }
}

impl Position {
    /// The entry before the last; see [`Bug::ApplyTwiceAfterRestart`].
    fn before(&self) -> Option<LogId> {
        let last = self.last?;
        Some(LogId::new(last.leader_id, last.index.checked_sub(1)?))
    }

    fn index(&self) -> u64 {
        self.last.map_or(0, |last| last.index)
    }

    /// The metadata of a snapshot at this position.
    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
        }
    }

    /// The index of the membership at this position, if the node is a member in it.
    fn member_at(&self, node: NodeId) -> Option<u64> {
        self.membership.membership().get_node(&node.get())?;
        Some(self.membership.log_id().as_ref().map_or(0, |id| id.index))
    }
}

fn read_position(state: &GroupState, corruption: &CorruptionTracker) -> Result<Position, Error> {
    let stored = state
        .applied()
        .inspect_err(|error| corruption.record(error))
        .map_err(Error::storage("read the position", state.id()))?;
    let (last, membership) = codec::load_applied(stored.as_ref())?;
    Ok(Position { last, membership })
}

impl RaftStateMachine<TypeConfig> for StateStore {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.position.last, self.position.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        // The library's stream panics when it is polled after its end.
        let mut entries = entries.fuse();
        loop {
            let batch = self.next_batch(&mut entries).await?;
            if batch.entries.is_empty() {
                return Ok(());
            }
            self.apply_batch(batch).await?;
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            snapshot: GroupSnapshot {
                meta: self.position.meta(),
                data: self.snapshots.capture(&self.state),
            },
            flush: self.flush.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let files = snapshot
            .files(
                self.config.snapshot_bytes_per_second,
                self.config.bulk.as_ref(),
                |_| {},
            )
            .await?;
        let (last_applied, _) = codec::load_applied(files.manifest.applied.as_ref())?;
        if last_applied != meta.last_log_id {
            let reason = format!("it ends at {last_applied:?} instead of {:?}", meta.last_log_id);
            return Err(Error::decode("snapshot", reason).into());
        }
        let state = self.state.clone();
        let corruption = self.corruption.clone();
        let installed = on_disk(move || {
            state
                .install(&files.manifest, files.path())
                .map_err(|error| corruption.io_error(&error))?;
            Ok(read_position(&state, &corruption)?)
        })
        .await?;
        self.snapshots.discard_outdated(installed.last);
        self.advance_to(installed);
        self.splits.notify();
        Ok(())
    }

    /// Called when a member needs a snapshot, and at startup, when the library queries the state's last entry. The
    /// sender writes the files, so the group does not wait for them.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let saved = self.snapshots.saved();
        if saved.is_some() || self.position.last.is_none() {
            return Ok(saved.map(into_raft));
        }
        let state = self.state.clone();
        let snapshots = Arc::clone(&self.snapshots);
        let meta = self.position.meta();
        let snapshot = on_disk(move || Ok(snapshots.for_transfer(meta, &state)?)).await?;
        Ok(Some(into_raft(snapshot)))
    }
}

/// Takes a snapshot. Its purpose is to make the state durable, so that the log may be purged up to there.
pub(crate) struct SnapshotBuilder {
    snapshot: GroupSnapshot,
    flush: StateFlush,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        // Each purge flushes once more, while the group waits. After this flush, little is left for that one.
        self.flush.flush().await?;
        Ok(into_raft(self.snapshot.clone()))
    }
}

fn into_raft(snapshot: GroupSnapshot) -> RaftSnapshot {
    Snapshot {
        meta: snapshot.meta,
        snapshot: snapshot.data,
    }
}

/// Runs work on a thread that may block; a panic in it becomes an error, which stops the group.
async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    blocking(work).await.map_err(io::Error::other)?
}
