//! The host's split tasks (`docs/internals/design/placement.md`). One starts the children of cuts, and the other copies and purges data, so that a long copy
//! delays no child.
//!
//! Invariant: a child runs only after its state, its log and the parent's settled index are durable, in this order.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use covey_proto::peer::v1 as wire;
use covey_proto::retry::RetryPolicy;
use covey_state::GroupId;
use covey_state::topology::split::Cut;
use covey_storage::{Error as StorageError, GroupState};
use futures::future::BoxFuture;
use openraft::storage::RaftLogStorage as _;

use super::{Host, Inner, groups};
use crate::blocking::blocking;
use crate::codec;
use crate::error::{Error, chain};
use crate::replica::Replica;
use crate::stores::corruption::{CorruptionTracker, is_replica_corruption};
use crate::stores::log_store::LogStore;
use crate::stores::split_watch::{GroupQueue, horizon};
use crate::throttle::ByteThrottle;

/// The first pause between a child's campaigns. The other members may need a few to apply the cut.
const CAMPAIGN_PAUSE: Duration = Duration::from_millis(25);
/// The pause before a failed step is repeated.
const STEP_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(5));

impl Host {
    /// The child of a pending split for which the local replica has copied all data. Blocks on disk I/O.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn copied_child(&self, parent: GroupId) -> Result<Option<GroupId>, Error> {
        let copied = self.inner.stores.statedb.group(parent).copied_child();
        copied.map_err(Error::storage("read the split progress", parent))
    }

    /// Whether the local replica of a cut's parent may still start the child. Blocks on disk I/O.
    pub fn awaits_cut(&self, cut: &Cut) -> bool {
        let stores = &self.inner.stores;
        let state = stores.statedb.group(cut.parent);
        let log = stores.raftdb.group(cut.parent);
        self.inner.hosted(cut.parent).is_ok()
            && horizon(&state, &log).is_ok_and(|horizon| horizon < cut.index)
    }

    /// The cuts that the local replica has applied.
    pub(crate) fn cuts(&self, group: GroupId) -> BoxFuture<'_, Result<Vec<Cut>, Error>> {
        Box::pin(async move {
            let state = on_state(&self.inner, group, |state| state.shard_state()).await?;
            Ok(state.map(|state| state.children).unwrap_or_default())
        })
    }

    /// Whether the group has a replica here, after any that is being opened.
    pub(crate) fn has_replica(&self, group: GroupId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let _guard = self.inner.lifecycle_lock.lock().await;
            !is_absent(&self.inner, group)
        })
    }
}

/// Gives the children of cuts that were applied just before a crash their logs, so that they are opened like all other groups.
/// Returns the children that this failed for. They must be neither opened nor erased until their parent has tried again.
pub(super) async fn recover(inner: &Inner) -> Result<BTreeSet<GroupId>, Error> {
    let parents = inner.stores.raftdb.groups();
    let mut failed = BTreeSet::new();
    for parent in parents.map_err(Error::storage("list the logs", GroupId::CONTROL))? {
        if let Err(error) = settle(inner, parent).await {
            tracing::warn!(group = %parent, reason = chain(&error), "failed to recover the splits of this group");
            failed.insert(parent);
        }
    }
    if failed.is_empty() {
        return Ok(BTreeSet::new());
    }
    unprepared_children(inner, &failed).await
}

/// The children of these parents that have their state from the cut, but no complete log. The parents may be unreadable, so this
/// relies on the children's own records.
async fn unprepared_children(inner: &Inner, parents: &BTreeSet<GroupId>) -> Result<BTreeSet<GroupId>, Error> {
    let statedb = inner.stores.statedb.clone();
    let with_state = blocking(move || statedb.groups()).await;
    let with_state = with_state
        .map_err(|panic| stopped(GroupId::CONTROL, &panic))?
        .map_err(Error::storage("list the states", GroupId::CONTROL))?;
    let mut children = BTreeSet::new();
    for group in with_state {
        // Opening the group reports an unreadable log.
        if has_log(inner, group).unwrap_or(true) {
            continue;
        }
        match unchanged_since(inner, group).await {
            Ok(cut) => children.extend(
                cut.filter(|cut| parents.contains(&cut.parent))
                    .map(|cut| cut.child),
            ),
            Err(Error::Storage { source, .. })
                if is_replica_corruption(&source)
                    || matches!(source, StorageError::InstallUnfinished { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(children)
}

/// The cut that created a group, if the local state has applied nothing after it.
async fn unchanged_since(inner: &Inner, group: GroupId) -> Result<Option<Cut>, Error> {
    let read = on_state(inner, group, |state| Ok((state.shard_state()?, state.applied()?)));
    let (shard, applied) = read.await?;
    let (last, _) = codec::load_applied(applied.as_ref())?;
    let mut lineage = shard.into_iter().flat_map(|shard| shard.lineage);
    let applied = last.map(|last| last.index);
    Ok(lineage.find(|cut| cut.child == group && Some(cut.index) == applied))
}

/// Whether a group's log has been completely prepared or has been in use.
fn has_log(inner: &Inner, group: GroupId) -> Result<bool, Error> {
    let log = inner.stores.raftdb.group(group);
    let vote = log.vote().map_err(Error::storage("read the vote", group))?;
    let probation = log
        .probation()
        .map_err(Error::storage("read the probation", group))?;
    Ok(vote.is_some() || probation.is_some())
}

/// Starts both tasks, which end when the host shuts down.
pub(super) fn start(inner: &Arc<Inner>) {
    let changed = Arc::clone(&inner.shard_changes);
    let copies = GroupQueue::default();
    let throttle = ByteThrottle::new(inner.config.snapshot_bytes_per_second);
    let mut closing = inner.closing();
    let inner = Arc::downgrade(inner);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => {}
            () = run_starts(&inner, &changed, &copies) => {}
            () = run_copies(&inner, &changed, &copies, throttle) => {}
        }
    });
}

async fn run_starts(inner: &Weak<Inner>, changed: &Arc<GroupQueue>, copies: &GroupQueue) {
    loop {
        let parent = changed.pop().await;
        let Some(inner) = inner.upgrade() else { return };
        if let Err(error) = start_children(&inner, parent).await {
            tracing::warn!(group = %parent, reason = chain(&error), "failed to start the children of this group");
            retry_later(changed, parent);
        }
        copies.push(parent);
    }
}

/// Works on the groups in turn, one chunk at a time. A snapshot install interrupts a group's work, and queues it again at its end.
async fn run_copies(
    inner: &Weak<Inner>,
    changed: &Arc<GroupQueue>,
    copies: &GroupQueue,
    mut throttle: ByteThrottle,
) {
    loop {
        let group = copies.pop().await;
        let Some(inner) = inner.upgrade() else { return };
        let Some(replica) = inner.replica(group) else {
            continue;
        };
        let step = on_state(&inner, group, |state| state.split_step()).await;
        drop(inner);
        match step {
            Ok(None) => {}
            Ok(Some(bytes)) => {
                drop(replica);
                copies.push(group);
                throttle.consume(bytes).await;
            }
            Err(Error::Storage { source, .. }) if is_replica_corruption(&source) => {
                replica.mark_corrupt(&chain(&source));
            }
            Err(error) => {
                tracing::warn!(%group, reason = chain(&error), "a split's copy or purge was interrupted");
                retry_later(changed, group);
            }
        }
    }
}

/// Queues a group again after a failure, such as a full disk. Nothing else would, and its split would never finish.
fn retry_later(changed: &Arc<GroupQueue>, group: GroupId) {
    let changed = Arc::clone(changed);
    tokio::spawn(async move {
        // sleep: no event signals that the cause is gone.
        tokio::time::sleep(STEP_RETRY.delay(0)).await;
        changed.push(group);
    });
}

async fn start_children(inner: &Arc<Inner>, group: GroupId) -> Result<(), Error> {
    let _guard = inner.lifecycle_lock.lock().await;
    let Some(parent) = inner.replica(group) else {
        return Ok(());
    };
    for child in open_children(inner, group).await? {
        if let Some(replica) = inner.replica(child)
            && parent.leader() == Some(inner.identity.node)
        {
            tokio::spawn(campaign(Arc::downgrade(&replica), inner.config.election_min));
        }
    }
    Ok(())
}

/// Opens and returns the children of a group's cuts past its horizon. The caller holds the lifecycle lock.
pub(super) async fn open_children(inner: &Inner, parent: GroupId) -> Result<Vec<GroupId>, Error> {
    let children = settle(inner, parent).await?;
    for &child in &children {
        groups::put(inner, child, Replica::open(inner, child).await);
        tracing::info!(%parent, %child, "started a group after a split");
    }
    Ok(children)
}

/// Prepares the children of a group's cuts past its horizon, and returns those that can be opened.
async fn settle(inner: &Inner, parent: GroupId) -> Result<Vec<GroupId>, Error> {
    let log = inner.stores.raftdb.group(parent);
    let unsettled = on_state(inner, parent, move |state| {
        let mut cuts = state
            .shard_state()?
            .map(|state| state.children)
            .unwrap_or_default();
        if !cuts.is_empty() {
            let horizon = horizon(state, &log)?;
            cuts.retain(|cut| cut.index > horizon);
        }
        Ok(cuts)
    });
    let cuts = unsettled.await?;
    let mut children = Vec::new();
    let Some(last) = cuts.last().map(|cut| cut.index) else {
        return Ok(children);
    };
    for cut in cuts {
        if is_absent(inner, cut.child) && prepare_log(inner, cut).await? {
            children.push(cut.child);
        }
    }
    crash_point!("split::log_prepared");
    on_state(inner, parent, move |state| state.settle_through(last)).await?;
    inner
        .flush
        .flush()
        .await
        .map_err(|error| stopped(parent, &error))?;
    crash_point!("split::settled");
    Ok(children)
}

/// Writes a child's first log, unless it has one. The log continues after the cut, or is empty if this node lacks the child's
/// state. Returns whether the child has a log.
async fn prepare_log(inner: &Inner, cut: Cut) -> Result<bool, Error> {
    let child = cut.child;
    let log = inner.stores.raftdb.group(cut.child);
    if has_log(inner, child)? {
        return Ok(true);
    }
    // The name includes the cluster, because the tests of several clusters share a process.
    fail::fail_point!(&format!("split::prepare_log/{}", inner.identity.cluster), |_| {
        Err(stopped(child, &"injected failure"))
    });
    let applied = on_state(inner, child, |state| state.applied()).await?;
    let (last, _) = codec::load_applied(applied.as_ref())?;
    // Any other state is left over from an interrupted erasure.
    if last.is_some_and(|last| last.index != cut.index) {
        return Ok(false);
    }
    let flush = inner.flush.clone();
    let append_bytes_max = inner.config.append_bytes_max;
    let mut store = LogStore::new(log, flush, CorruptionTracker::default(), append_bytes_max);
    if let Some(last) = last {
        // This flushes the state first.
        store.purge(last).await.map_err(|error| stopped(child, &error))?;
    }
    // Every leader of the child has a higher term than the cut.
    let vote = codec::vote_from(wire::Vote {
        term: last.map_or(0, |last| last.leader_id.term),
        node: last.map_or(0, |last| last.leader_id.node_id),
        committed: false,
    });
    store
        .save_vote(&vote)
        .await
        .map_err(|error| stopped(child, &error))?;
    Ok(true)
}

/// Campaigns until the child has a leader or its election timer takes over.
async fn campaign(child: Weak<Replica>, election_min: Duration) {
    const PRE_VOTE: bool = true;
    let mut pause = CAMPAIGN_PAUSE;
    while pause < election_min {
        let is_needed = |replica: &Arc<Replica>| replica.leader().is_none() && replica.may_vote();
        let Some(replica) = child.upgrade().filter(is_needed) else {
            return;
        };
        if replica.raft.trigger().elect(PRE_VOTE).await.is_err() {
            return;
        }
        drop(replica);
        // sleep: the other members need time to start their replicas and to vote.
        tokio::time::sleep(pause).await;
        pause += pause / 2;
    }
}

fn is_absent(inner: &Inner, group: GroupId) -> bool {
    matches!(inner.hosted(group), Err(Error::NotHosted { .. }))
}

/// Works with a group's state on a thread that may block.
pub(super) async fn on_state<T: Send + 'static>(
    inner: &Inner,
    group: GroupId,
    work: impl FnOnce(&GroupState) -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Error> {
    let state = inner.stores.statedb.group(group);
    let result = blocking(move || work(&state)).await;
    let result = result.map_err(|panic| stopped(group, &panic))?;
    result.map_err(Error::storage("access the state", group))
}

pub(super) fn stopped(group: GroupId, error: &impl ToString) -> Error {
    Error::Stopped {
        group,
        reason: error.to_string(),
    }
}
