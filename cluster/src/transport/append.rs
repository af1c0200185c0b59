//! Encodes and sends append messages, and interprets their responses.

use std::sync::atomic::Ordering;

use covey_proto::peer::v1::envelope::Body;
use openraft::RPCTypes;
use openraft::raft::{StreamAppendError, StreamAppendResult};
use tokio::time::Instant;

use super::lane::Lane;
use super::network::{CallResult, Network, broken, receive, unexpected};
use super::outbox::{Answer, Letter, Priority};
use crate::codec;
use crate::consensus::{AppendReply, AppendRequest, LeaderId, LogId, TypeConfig};

/// The outcome of an append message.
pub(super) type Appended = CallResult<StreamAppendResult<TypeConfig>>;

/// The context needed to interpret an append response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Written {
    leader: LeaderId,
    /// A time before the message was sent.
    at: Instant,
    previous: Option<LogId>,
    last: Option<LogId>,
}

impl Network {
    /// Encodes an append message.
    pub(super) fn write(&self, request: AppendRequest) -> (Written, Letter) {
        let previous = request.prev_log_id;
        let written = Written {
            leader: request.vote.leader_id,
            at: Instant::now(),
            previous,
            last: request.entries.last().map(|entry| entry.log_id).or(previous),
        };
        let age = self.factory.freshness.quorum_age_with(request.leader_commit);
        // Rounded up. The link adds the time in its queue.
        let age_ms = age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX - 1) + 1);
        let body = Body::Append(codec::append(request, age_ms));
        (written, Letter::new(self.factory.group, body))
    }

    /// Sends a message that need not stay in order with others, and waits for its response.
    pub(super) async fn append(&self, request: AppendRequest) -> Appended {
        let unsent = self.check_not_cut_off(&request);
        let (written, letter) = self.write(request);
        let lane = Lane::of(letter.bytes, &self.transport().config);
        let priority = match self.priority {
            // Readers wait for this heartbeat.
            Priority::Beat if self.factory.confirming.load(Ordering::Relaxed) => Priority::Urgent,
            priority => priority,
        };
        let sent = unsent.and_then(|()| self.push(lane, priority, letter));
        if self.priority == Priority::Beat {
            self.transport().gathering.arrived();
        }
        self.appended(written, lane, sent).await
    }

    /// Waits for the response to a message and interprets it.
    ///
    /// Invariant: the time recorded for a member's ack precedes the send.
    pub(super) async fn appended(&self, written: Written, lane: Lane, sent: CallResult<Answer>) -> Appended {
        let within = lane.answer_within(&self.transport().config);
        let patience = self.patience(RPCTypes::AppendEntries, within);
        let Body::AppendReply(reply) = receive(sent?, patience).await? else {
            return Err(unexpected());
        };
        let reply = codec::append_reply_from(reply).map_err(|error| broken(&error))?;
        if !matches!(reply, AppendReply::HigherVote(_)) {
            let acks = &self.factory.acks;
            acks.accepted(self.target.get(), written.leader, written.at);
        }
        written.meaning(reply)
    }
}

impl Written {
    /// What a reply means for the entries of the message.
    fn meaning(self, reply: AppendReply) -> Appended {
        match (reply, self.previous) {
            (AppendReply::Success, _) => Ok(Ok(self.last)),
            (AppendReply::PartialSuccess(matching), _) => Ok(Ok(matching)),
            (AppendReply::HigherVote(vote), _) => Ok(Err(StreamAppendError::HigherVote(vote))),
            (AppendReply::Conflict, Some(previous)) => Ok(Err(StreamAppendError::Conflict(previous))),
            (AppendReply::Conflict, None) => Err(unexpected()),
        }
    }
}
