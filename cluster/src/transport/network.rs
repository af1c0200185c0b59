//! The transport for the consensus library: one client per group, member and purpose, all on the same links.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use covey_proto::peer::v1::envelope::Body;
use covey_state::{GroupId, NodeId};
use futures::Stream;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{SnapshotResponse, StreamAppendError, StreamAppendResult};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, RPCTypes};
use tokio::sync::watch;

use super::lane::Lane;
use super::outbox::{CallError, OutboundMessage, Priority, ResponseHandle};
use super::pipeline::Pipeline;
use super::{Link, Transport};
use crate::codec;
use crate::confirmation::freshness::Freshness;
use crate::confirmation::quorum_acks::QuorumAcks;
use crate::consensus::{
    Address, AppendReply, AppendRequest, TransferReply, TransferRequest, TypeConfig, Vote, VoteReply,
    VoteRequest,
};
use crate::error::{Error, chain};
use crate::replication::quiescence::Quiescence;
use crate::snapshot::SnapshotData;

pub(super) type CallResult<T> = Result<T, RPCError<TypeConfig>>;

/// Creates the clients of one group.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) transport: Arc<Transport>,
    pub(crate) group: GroupId,
    pub(crate) freshness: Arc<Freshness>,
    pub(crate) acks: Arc<QuorumAcks>,
    pub(crate) quiescence: Arc<Quiescence>,
    /// Whether readers are waiting for a heartbeat to confirm leadership.
    pub(crate) confirming: Arc<AtomicBool>,
    /// The index that readers at followers wait for: the followers must learn promptly that it is committed.
    pub(crate) awaited: Arc<watch::Sender<u64>>,
    /// The log is to be purged up to this entry even if a member still reads it: a member that lacks the entry gets a snapshot.
    pub(crate) cut_off: Arc<AtomicU64>,
}

impl NetworkFactory {
    /// The factory of a replica that is being opened.
    pub(crate) fn new(transport: Arc<Transport>, group: GroupId) -> Self {
        let acks = Arc::new(QuorumAcks::default());
        Self {
            group,
            freshness: Arc::new(Freshness::new(Arc::clone(&acks))),
            quiescence: Arc::new(Quiescence::new(&transport.config, Arc::clone(&acks))),
            acks,
            confirming: Arc::default(),
            awaited: Arc::new(watch::Sender::new(0)),
            cut_off: Arc::default(),
            transport,
        }
    }

    fn client(&self, target: u64, address: &Address, priority: Priority) -> Network {
        self.transport.add_peer_if_unknown(&address.to_peer(target));
        Network {
            factory: self.clone(),
            target: NodeId::new(target),
            priority,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, address: &Address) -> Network {
        self.client(target, address, Priority::Data)
    }

    async fn new_heartbeat_client(&mut self, target: u64, address: &Address) -> Network {
        self.client(target, address, Priority::Heartbeat)
    }
}

/// A client for one member of one group. It holds no connection, but looks up the link for every message.
#[derive(Clone)]
pub(crate) struct Network {
    pub(super) factory: NetworkFactory,
    pub(super) target: NodeId,
    /// For appends; votes and hand-overs are always urgent.
    pub(super) priority: Priority,
}

impl Network {
    pub(super) fn transport(&self) -> &Transport {
        &self.factory.transport
    }

    fn link(&self) -> CallResult<Arc<Link>> {
        let link = self.transport().link(self.target);
        link.map_err(|error| unreachable(&error))
    }

    /// Queues a message, or fails if the queue is full.
    pub(super) fn push(
        &self,
        lane: Lane,
        priority: Priority,
        message: OutboundMessage,
    ) -> CallResult<ResponseHandle> {
        let pushed = self.link()?.outbox(lane).push(priority, message);
        pushed.map_err(|error| {
            if matches!(error, CallError::Full { .. }) {
                let to = self.target.to_string();
                let rejected = &self.transport().metrics.messages_rejected;
                rejected.with_label_values(&[&to]).inc();
            }
            unreachable(&error)
        })
    }

    /// Queues entries, waiting for capacity if necessary.
    pub(super) async fn push_data(&self, lane: Lane, message: OutboundMessage) -> CallResult<ResponseHandle> {
        // The outbox is cloned because the link may be replaced in the meantime.
        let outbox = self.link()?.outbox(lane).clone();
        let pushed = outbox.push_data(message).await;
        pushed.map_err(|error| unreachable(&error))
    }

    /// Fails if the member needs a snapshot instead of entries, which makes the library send one.
    pub(super) fn check_not_cut_off(&self, request: &AppendRequest) -> CallResult<()> {
        let cut_off = self.factory.cut_off.load(Ordering::Relaxed);
        let matched = request.prev_log_id.map_or(0, |previous| previous.index);
        if request.entries.is_empty() || matched >= cut_off {
            return Ok(());
        }
        let reason =
            format!("the log is being purged through entry {cut_off}, and the member is at {matched}");
        Err(RPCError::Unreachable(Unreachable::from_string(reason)))
    }

    pub(super) fn rpc_timeout(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        let id = self.transport().identity.node.get();
        Timeout {
            action,
            id,
            target: self.target.get(),
            timeout,
        }
    }

    /// Sends an urgent message and waits for its response.
    async fn call_urgent(&self, action: RPCTypes, body: Body, option: &RPCOption) -> CallResult<Body> {
        let message = OutboundMessage::new(self.factory.group, body);
        let response = self.push(Lane::Small, Priority::Urgent, message)?;
        receive(response, self.rpc_timeout(action, option.soft_ttl())).await
    }
}

/// Waits up to `limit` for a response.
pub(super) async fn receive(response: ResponseHandle, limit: Timeout<TypeConfig>) -> CallResult<Body> {
    match response.wait_timeout(limit.timeout).await {
        None => Err(RPCError::Timeout(limit)),
        Some(Err(error)) => Err(unreachable(&error)),
        Some(Ok(Body::Refusal(rejection))) => {
            Err(RPCError::Unreachable(Unreachable::from_string(rejection.reason)))
        }
        Some(Ok(body)) => Ok(body),
    }
}

fn unreachable(error: &(dyn std::error::Error + 'static)) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(chain(error)))
}

pub(super) fn network_error(error: &Error) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(error))
}

pub(super) fn unexpected() -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string("unexpected response from peer"))
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, _: RPCOption) -> CallResult<AppendReply> {
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(request.prev_log_id);
        Ok(match self.append(request).await? {
            Ok(matching) if matching == last => AppendReply::Success,
            Ok(matching) => AppendReply::PartialSuccess(matching),
            Err(StreamAppendError::Conflict(_)) => AppendReply::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendReply::HigherVote(vote),
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, CallResult<BoxStream<'s, CallResult<StreamAppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let stream: BoxStream<'s, _> = Box::pin(Pipeline::new(self.clone(), input).outcomes());
        Box::pin(async move { Ok(stream) })
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> CallResult<VoteReply> {
        let ballot = self.factory.quiescence.begin_ballot(request.leadership_transfer);
        // The library has already voted for itself, so it accepts no more appends of the earlier leader.
        drop(ballot.map_err(|held| unreachable(&held))?);
        let body = Body::Vote(codec::vote_request(&request));
        vote_reply(self.call_urgent(RPCTypes::Vote, body, &option).await?)
    }

    async fn pre_vote(&mut self, request: VoteRequest, option: RPCOption) -> CallResult<VoteReply> {
        let allowed = self.factory.quiescence.check_lease_expired();
        allowed.map_err(|held| unreachable(&held))?;
        let body = Body::PreVote(codec::vote_request(&request));
        vote_reply(self.call_urgent(RPCTypes::Vote, body, &option).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = self
            .transport()
            .send_snapshot(self.target, self.factory.group, vote, snapshot);
        tokio::select! {
            biased;
            sent = sending => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::from_string(chain(&error)))),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> CallResult<TransferReply> {
        self.factory.quiescence.resign(request.from_leader().leader_id);
        let body = Body::Transfer(codec::transfer(&request));
        let Body::TransferReply(reply) = self.call_urgent(RPCTypes::TransferLeader, body, &option).await?
        else {
            return Err(unexpected());
        };
        codec::transfer_reply_from(reply).map_err(|error| network_error(&error))
    }
}

fn vote_reply(body: Body) -> CallResult<VoteReply> {
    let Body::VoteReply(reply) = body else {
        return Err(unexpected());
    };
    codec::vote_reply_from(reply).map_err(|error| network_error(&error))
}
