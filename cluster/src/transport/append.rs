//! Encodes and sends append messages, and interprets their responses.

use std::sync::atomic::Ordering;

use covey_proto::peer::v1::envelope::Body;
use openraft::RPCTypes;
use openraft::raft::{StreamAppendError, StreamAppendResult};
use tokio::time::Instant;

use super::lane::Lane;
use super::network::{CallResult, Network, network_error, receive, unexpected};
use super::outbox::{OutboundMessage, Priority, ResponseHandle};
use crate::codec;
use crate::consensus::{AppendReply, AppendRequest, LeaderId, LogId, TypeConfig};

/// The outcome of an append message.
pub(super) type AppendResult = CallResult<StreamAppendResult<TypeConfig>>;

/// The context needed to interpret an append response.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppendContext {
    leader: LeaderId,
    /// A time before the message was sent.
    at: Instant,
    previous: Option<LogId>,
    last: Option<LogId>,
}

impl Network {
    pub(super) fn encode_append(&self, request: AppendRequest) -> (AppendContext, OutboundMessage) {
        let previous = request.prev_log_id;
        let context = AppendContext {
            leader: request.vote.leader_id,
            at: Instant::now(),
            previous,
            last: request.entries.last().map(|entry| entry.log_id).or(previous),
        };
        let age = self.factory.freshness.quorum_age_with(request.leader_commit);
        // Rounded up. The link adds the time in its queue.
        let age_ms = age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX - 1) + 1);
        let body = Body::Append(codec::append(request, age_ms));
        (context, OutboundMessage::new(self.factory.group, body))
    }

    /// Sends a message that need not stay in order with others, and waits for its response.
    pub(super) async fn append(&self, request: AppendRequest) -> AppendResult {
        let allowed = self.check_not_cut_off(&request);
        let (context, message) = self.encode_append(request);
        let lane = Lane::for_size(message.bytes, &self.transport().config);
        let priority = match self.priority {
            // Readers wait for this heartbeat.
            Priority::Heartbeat if self.factory.confirming.load(Ordering::Relaxed) => Priority::Urgent,
            priority => priority,
        };
        let sent = allowed.and_then(|()| self.push(lane, priority, message));
        if self.priority == Priority::Heartbeat {
            self.transport().coalescer.record_arrival();
        }
        self.await_append(context, lane, sent).await
    }

    /// Waits for the response to a message and interprets it.
    ///
    /// Invariant: the time recorded for a member's ack precedes the send.
    pub(super) async fn await_append(
        &self,
        context: AppendContext,
        lane: Lane,
        sent: CallResult<ResponseHandle>,
    ) -> AppendResult {
        let timeout = lane.response_timeout(&self.transport().config);
        let limit = self.rpc_timeout(RPCTypes::AppendEntries, timeout);
        let Body::AppendReply(reply) = receive(sent?, limit).await? else {
            return Err(unexpected());
        };
        let reply = codec::append_reply_from(reply).map_err(|error| network_error(&error))?;
        if !matches!(reply, AppendReply::HigherVote(_)) {
            let acks = &self.factory.acks;
            acks.record(self.target.get(), context.leader, context.at);
        }
        context.interpret(reply)
    }
}

impl AppendContext {
    /// What a reply means for the entries of the message.
    fn interpret(self, reply: AppendReply) -> AppendResult {
        match (reply, self.previous) {
            (AppendReply::Success, _) => Ok(Ok(self.last)),
            (AppendReply::PartialSuccess(matching), _) => Ok(Ok(matching)),
            (AppendReply::HigherVote(vote), _) => Ok(Err(StreamAppendError::HigherVote(vote))),
            (AppendReply::Conflict, Some(previous)) => Ok(Err(StreamAppendError::Conflict(previous))),
            (AppendReply::Conflict, None) => Err(unexpected()),
        }
    }
}
