//! Skips a log entry that has stopped its group; [`crate::skip`] has the rules.
//!
//! A stopped group cannot commit an order, so each replica rewrites the entry in its own log, first as held and then as skipped.
//! The entry keeps its term, index and bytes. New replicas, mirrors and backups get the skipped form like any other entry.
//!
//! Invariant: an entry is rewritten only while its replica is stopped and has not applied it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::survey_entry_reply::State as WireState;
use covey_state::topology::skip::summarize;
use covey_state::{GroupId, Key, NodeId, StateReader as _};
use covey_storage::LogEntry;
use futures::future::{BoxFuture, join_all};
use openraft::EntryPayload;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::split::stopped;
use super::{Host, Inner, groups};
use crate::blocking::blocking;
use crate::codec;
use crate::consensus::{Entry, LogId, Request, StoredMembership};
use crate::error::Error;
use crate::recovery::skip::{EntryState, EntrySurvey, ReplicaEntry};
use crate::replica::Replica;

/// How long a node may take to describe an entry.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may take to hold an entry, and a replica to finish its last batch.
const HOLD_TIMEOUT: Duration = Duration::from_secs(20);

/// The form that an entry is rewritten to.
#[derive(Debug, Clone, Copy)]
enum Rewrite {
    /// Held, if it has this term.
    Hold(u64),
    Skip,
    /// The original, if it is held.
    Release,
}

/// A replica's progress relative to an entry.
enum Progress {
    /// The state includes the entry.
    Past { is_skipped: bool },
    Before {
        /// The request at that index, if the log has one.
        entry: Option<(LogId, Request)>,
        /// The membership of the state, if that ends just before the entry.
        membership: Option<StoredMembership>,
    },
}

impl Host {
    /// The index of the entry at which the replica here has stopped, if an entry has stopped it. Its state ends just before.
    pub fn stopped_at(&self, group: GroupId) -> Option<u64> {
        self.inner.stops.get(group)
    }

    /// The encoded request of an entry that the replica here has in its log, but has not applied.
    pub fn unapplied_entry(&self, group: GroupId, index: u64) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            groups::status(&self.inner, group)?;
            match progress(&self.inner, group, index).await.ok()? {
                Progress::Before {
                    entry: Some((_, Request::Entry(bytes) | Request::Held(bytes))),
                    ..
                } => Some(bytes),
                Progress::Before { .. } | Progress::Past { .. } => None,
            }
        })
    }

    /// Asks all nodes what their replicas have done with an entry.
    pub fn survey_entry(&self, group: GroupId, index: u64) -> BoxFuture<'_, EntrySurvey> {
        let request = wire::SurveyEntryRequest {
            group: group.get(),
            index,
            hold_term: None,
        };
        Box::pin(gather(&self.inner, self.inner.all_nodes(), request))
    }

    /// Makes these nodes hold an entry, which [`EntrySurvey::check`] must have allowed, and returns their reports afterwards. `term` is
    /// that of the survey's witness.
    pub fn hold_entry(
        &self,
        group: GroupId,
        index: u64,
        term: u64,
        nodes: Vec<NodeId>,
    ) -> BoxFuture<'_, EntrySurvey> {
        let request = wire::SurveyEntryRequest {
            group: group.get(),
            index,
            hold_term: Some(term),
        };
        Box::pin(gather(&self.inner, nodes, request))
    }

    /// The groups whose replica here has stopped at an entry.
    pub fn stopped_groups(&self) -> Vec<GroupId> {
        self.inner.stops.all().into_keys().collect()
    }

    /// Restarts a replica that has stopped at an entry, if a skip of that entry is decided or abandoned. Returns the entry's index if
    /// the replica skips it. The application calls this periodically.
    ///
    /// # Errors
    /// When the log cannot be read or written.
    pub fn resume(&self, group: GroupId) -> BoxFuture<'_, Result<Option<u64>, Error>> {
        Box::pin(async move {
            let Some(index) = self.stopped_at(group) else {
                return Ok(None);
            };
            let survey = self.survey_entry(group, index).await;
            if survey.is_decided() {
                rewrite(&self.inner, group, index, Rewrite::Skip).await?;
                return Ok(Some(index));
            }
            if survey.is_abandoned() {
                rewrite(&self.inner, group, index, Rewrite::Release).await?;
            }
            Ok(None)
        })
    }
}

/// Sends a request to these nodes, and omits those that fail.
async fn gather(inner: &Arc<Inner>, nodes: Vec<NodeId>, request: wire::SurveyEntryRequest) -> EntrySurvey {
    let limit = if request.hold_term.is_some() { HOLD_TIMEOUT } else { SURVEY_TIMEOUT };
    let call = async |node: NodeId| {
        if node == inner.identity.node {
            return respond(inner, request).await.ok();
        }
        let mut client = inner.transport.client(node).ok()?;
        Some(client.survey_entry(request).await.ok()?.into_inner())
    };
    let reports = nodes.into_iter().map(async |node| {
        let reply = timeout(limit, call(node)).await.ok()??;
        Some((node, report_from(reply)))
    });
    EntrySurvey(join_all(reports).await.into_iter().flatten().collect())
}

/// Handles a request on this node.
pub(crate) async fn respond(
    inner: &Arc<Inner>,
    request: wire::SurveyEntryRequest,
) -> Result<wire::SurveyEntryReply, Error> {
    let group = GroupId::new(request.group);
    let index = request.index;
    let mut reply = wire::SurveyEntryReply::default();
    if groups::status(inner, group).is_none() {
        return Ok(reply);
    }
    if let Some(term) = request.hold_term {
        rewrite(inner, group, index, Rewrite::Hold(term)).await?;
    }
    match progress(inner, group, index).await? {
        Progress::Past { is_skipped: true } => reply.set_state(WireState::Skipped),
        Progress::Past { is_skipped: false } => reply.set_state(WireState::Applied),
        Progress::Before { entry, membership } => {
            reply.membership = membership.as_ref().map(codec::stored_membership);
            let Some((id, request)) = entry else {
                return Ok(reply);
            };
            let is_stopped = inner.stops.get(group) == Some(index);
            let (state, bytes) = match request {
                Request::Entry(bytes) if is_stopped => (WireState::Stopped, bytes),
                Request::Entry(bytes) => (WireState::Pending, bytes),
                Request::Held(bytes) => (WireState::Held, bytes),
                Request::Skipped(bytes) => (WireState::Skipped, bytes),
                Request::Mark => (WireState::Pending, Bytes::new()),
            };
            reply.set_state(state);
            reply.term = id.leader_id.term;
            reply.summary = blocking(move || summarize(&bytes)).await.unwrap_or_default();
        }
    }
    Ok(reply)
}

fn report_from(reply: wire::SurveyEntryReply) -> ReplicaEntry {
    let state = match reply.state() {
        WireState::Absent => EntryState::Absent,
        WireState::Pending => EntryState::Pending,
        WireState::Stopped => EntryState::Stopped,
        WireState::Held => EntryState::Held,
        WireState::Skipped => EntryState::Skipped,
        WireState::Applied => EntryState::Applied,
    };
    let stored = reply.membership.map(codec::stored_membership_from);
    let stored = stored.and_then(Result::ok).unwrap_or_default();
    let sets = stored.membership().get_joint_config().iter();
    ReplicaEntry {
        state,
        term: reply.term,
        voters: sets
            .map(|ids| ids.iter().copied().map(NodeId::new).collect())
            .collect(),
        summary: reply.summary,
    }
}

async fn progress(inner: &Inner, group: GroupId, index: u64) -> Result<Progress, Error> {
    let state = inner.stores.statedb.group(group);
    let log = inner.stores.raftdb.group(group);
    let read = blocking(move || {
        let applied = state.applied();
        let applied = applied.map_err(Error::storage("read the position", group))?;
        let (last, membership) = codec::load_applied(applied.as_ref())?;
        let next = last.map_or(0, |last| last.index + 1);
        if next > index {
            let record = state.read().get(&Key::Skipped(index));
            let is_skipped = record.map_err(|fault| stopped(group, &fault))?.is_some();
            return Ok(Progress::Past { is_skipped });
        }
        let stored = log.read(index..index.saturating_add(1), 0);
        let stored = stored.map_err(Error::storage("read the log", group))?;
        let entry = stored
            .first()
            .map(|it| codec::load_entry(&it.bytes))
            .transpose()?;
        Ok(Progress::Before {
            entry: entry.and_then(|entry| match entry.payload {
                EntryPayload::Normal(request) => Some((entry.log_id, request)),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            }),
            membership: (next == index).then_some(membership),
        })
    });
    read.await.map_err(|panic| stopped(group, &panic))?
}

/// Rewrites an entry, if it is unapplied and not in that form yet. That continues if the caller gives up.
async fn rewrite(inner: &Arc<Inner>, group: GroupId, index: u64, form: Rewrite) -> Result<(), Error> {
    let inner = Arc::clone(inner);
    let task = tokio::spawn(async move {
        let _guard = inner.lifecycle_lock.lock().await;
        let is_intact = groups::status(&inner, group).is_some_and(|it| it.corruption.is_none());
        if !is_intact || rewritten(&inner, group, index, form).await?.is_none() {
            return Ok(());
        }
        let stays_stopped = matches!(form, Rewrite::Hold(_)) && inner.stops.get(group) == Some(index);
        if let Some(replica) = inner.replica(group) {
            stop_applying(&replica).await?;
        }
        let replaced = replace(&inner, group, index, form).await;
        if !stays_stopped {
            groups::put(&inner, group, Replica::open(&inner, group).await);
        }
        replaced
    });
    task.await.map_err(|panic| stopped(group, &panic))?
}

/// Stops a replica, and waits for the batch that it may still be applying.
async fn stop_applying(replica: &Replica) -> Result<(), Error> {
    replica.stop().await;
    let mut applied = replica.applied();
    let ended = async { while applied.changed().await.is_ok() {} };
    let ended = timeout(HOLD_TIMEOUT, ended).await;
    ended.map_err(|elapsed| stopped(replica.group, &elapsed))
}

/// Durably rewrites an entry of a stopped replica.
async fn replace(inner: &Inner, group: GroupId, index: u64, form: Rewrite) -> Result<(), Error> {
    let Some(entry) = rewritten(inner, group, index, form).await? else {
        return Ok(());
    };
    tracing::warn!(%group, index, ?form, "rewriting a log entry for a skip");
    let bytes = codec::store_entry(entry);
    let (done, written) = oneshot::channel();
    let done = Box::new(move |outcome| drop(done.send(outcome)));
    let log = inner.stores.raftdb.group(group);
    let submitted = log.replace(LogEntry { index, bytes }, done);
    submitted.map_err(Error::storage("rewrite the log", group))?;
    let outcome = written.await.map_err(|closed| stopped(group, &closed))?;
    outcome.map_err(Error::storage("rewrite the log", group))
}

/// The entry in its new form; `None` if it must stay as it is.
async fn rewritten(inner: &Inner, group: GroupId, index: u64, form: Rewrite) -> Result<Option<Entry>, Error> {
    let Progress::Before {
        entry: Some((log_id, request)),
        ..
    } = progress(inner, group, index).await?
    else {
        return Ok(None);
    };
    let request = match (form, request) {
        (Rewrite::Hold(term), Request::Entry(bytes)) if log_id.leader_id.term == term => Request::Held(bytes),
        (Rewrite::Skip, Request::Entry(bytes) | Request::Held(bytes)) => Request::Skipped(bytes),
        (Rewrite::Release, Request::Held(bytes)) => Request::Entry(bytes),
        _ => return Ok(None),
    };
    let payload = EntryPayload::Normal(request);
    Ok(Some(Entry { log_id, payload }))
}
