//! Pipelines one group's appends to one member, with small and large messages on separate lanes.
//!
//! Invariant: messages arrive in log order. Each lane is ordered, and the lane changes only when nothing is in flight. Switching
//! lanes therefore costs a group one round trip, but no group waits behind another's large entries.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use covey_state::GroupId;
use futures::future::BoxFuture;
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::append::AppendResult;
use super::lane::Lane;
use super::network::Network;
use super::outbox::Priority;
use crate::consensus::AppendRequest;

/// Consecutive small messages after which a group returns to the small lane, even if it must wait to do so.
const SMALL_IN_A_ROW: u32 = 16;

/// The largest multiple of `commit_delay` by which a commit-only message is delayed.
const COMMIT_DELAYS_MAX: u32 = 8;

/// The future outcome of a message; `None` if it was not sent because a later one replaced it.
type Outcome = BoxFuture<'static, Option<AppendResult>>;

/// The append messages of one group to one member.
pub(super) struct Pipeline<S> {
    network: Network,
    requests: S,
    lane: Lane,
    /// Small messages since the last large one.
    small_in_a_row: u32,
    /// One permit per in-flight byte.
    window: Arc<Semaphore>,
    window_bytes: u32,
    /// The commit index in the last message that was certainly sent.
    sent_commit: Option<u64>,
    /// Dropping this cancels the delayed commit-only message.
    pending_commit: Option<oneshot::Sender<()>>,
}

impl<S> Pipeline<S>
where
    S: Stream<Item = AppendRequest> + Unpin + Send + 'static,
{
    pub(super) fn new(network: Network, requests: S) -> Self {
        let window_bytes = network.transport().config.append_window_bytes;
        Self {
            network,
            requests,
            lane: Lane::Small,
            small_in_a_row: 0,
            window: Arc::new(Semaphore::new(window_bytes as usize)),
            window_bytes,
            sent_commit: None,
            pending_commit: None,
        }
    }

    /// The outcomes of the messages, in their order, up to the first failure: the library needs none after that.
    pub(super) fn outcomes(self) -> impl Stream<Item = AppendResult> + Send {
        let messages = self.network.transport().config.append_window;
        let sent = futures::stream::unfold(self, Self::next);
        let outcomes = sent.buffered(messages).filter_map(ready);
        futures::stream::unfold(Some(Box::pin(outcomes)), |outcomes| async move {
            let mut outcomes = outcomes?;
            let outcome = outcomes.next().await?;
            let should_continue = matches!(outcome, Ok(Ok(_)));
            Some((outcome, should_continue.then_some(outcomes)))
        })
    }

    /// Sends the next message as soon as the window allows.
    async fn next(mut self) -> Option<(Outcome, Self)> {
        let request = self.requests.next().await?;
        if self.network.priority == Priority::Heartbeat {
            // Heartbeats are unordered, and are coalesced with those of other groups.
            let network = self.network.clone();
            return Some((async move { Some(network.append(request).await) }.boxed(), self));
        }
        // The new request supersedes the delayed one, so the library needs only the new response.
        drop(self.pending_commit.take());
        let outcome = match self.sent_commit {
            Some(sent_commit) if request.entries.is_empty() => {
                let (cancel, canceled) = oneshot::channel();
                self.pending_commit = Some(cancel);
                let network = self.network.clone();
                network
                    .append_commit(self.lane, request, sent_commit, canceled)
                    .boxed()
            }
            _ => {
                self.sent_commit = Some(request.leader_commit.map_or(0, |commit| commit.index));
                self.send(request).await
            }
        };
        Some((outcome, self))
    }

    async fn send(&mut self, request: AppendRequest) -> Outcome {
        if let Err(cut_off) = self.network.check_not_cut_off(&request) {
            return ready(Some(Err(cut_off))).boxed();
        }
        let (context, message) = self.network.encode_append(request);
        let permit = self.reserve(message.bytes).await;
        let network = self.network.clone();
        let lane = self.lane;
        let sent = network.push_data(lane, message).await;
        async move {
            let appended = network.await_append(context, lane, sent).await;
            drop(permit);
            Some(appended)
        }
        .boxed()
    }

    /// Reserves window capacity for a message and chooses its lane.
    async fn reserve(&mut self, bytes: usize) -> OwnedSemaphorePermit {
        // A message larger than the whole window is sent when all others have been acknowledged.
        let cost = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .clamp(1, self.window_bytes);
        let preferred = Lane::for_size(bytes, &self.network.transport().config);
        self.small_in_a_row = match preferred {
            Lane::Small => self.small_in_a_row.saturating_add(1),
            Lane::Large => 0,
        };
        let window = Arc::clone(&self.window);
        let all = match (self.lane, preferred) {
            (Lane::Small, Lane::Small) | (Lane::Large, Lane::Large) => None,
            (Lane::Large, Lane::Small) if self.small_in_a_row < SMALL_IN_A_ROW => {
                window.try_acquire_many_owned(self.window_bytes).ok()
            }
            (Lane::Large, Lane::Small) | (Lane::Small, Lane::Large) => {
                window.acquire_many_owned(self.window_bytes).await.ok()
            }
        };
        if let Some(permit) = all.and_then(|mut all| all.split(cost as usize)) {
            self.lane = preferred;
            return permit;
        }
        let permit = Arc::clone(&self.window).acquire_many_owned(cost).await;
        permit.expect("the semaphore is never closed")
    }
}

impl Network {
    /// The more groups share a node's writes, the longer each waits for its next append, which makes a commit-only message
    /// unnecessary. Catalog changes are not delayed further, because every node watches them.
    fn commit_delay(&self) -> Duration {
        let transport = self.transport();
        let factor = if self.factory.group == GroupId::CONTROL {
            1
        } else {
            transport.rounds.active().clamp(1, COMMIT_DELAYS_MAX)
        };
        transport.config.commit_delay * factor
    }

    /// Sends a commit-only message after a delay, or as soon as a reader at the member needs an index above `sent_commit`. Sends nothing
    /// if a later message supersedes it.
    async fn append_commit(
        self,
        lane: Lane,
        request: AppendRequest,
        sent_commit: u64,
        canceled: oneshot::Receiver<()>,
    ) -> Option<AppendResult> {
        let mut awaited = self.factory.awaited.subscribe();
        tokio::select! {
            biased;
            _ = canceled => return None,
            _ = async { awaited.wait_for(|awaited| *awaited > sent_commit).await.map(drop) } => {}
            // sleep: if more entries follow within this time, they carry the commit index too.
            () = tokio::time::sleep(self.commit_delay()) => {}
        }
        let (context, message) = self.encode_append(request);
        let sent = self.push(lane, Priority::Data, message);
        Some(self.await_append(context, lane, sent).await)
    }
}
