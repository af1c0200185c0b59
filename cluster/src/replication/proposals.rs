//! Batches a group's proposals into log writes.
//!
//! A replication round costs nearly the same for one entry as for a hundred: messages, wake-ups and a sync on every node.
//! Proposals that arrive during a round are therefore batched into the next one. That starts when the current round finishes or
//! after a short delay, so a distant quorum cannot hold up new proposals for long. If this is the only active group, overlapping
//! rounds use otherwise idle CPUs. With several active groups, fewer and larger rounds save CPU time, and all groups start their
//! rounds together (`round_scheduler.rs`). If no round is in progress, a proposal starts one immediately.
//!
//! Invariant: proposals enter the log in arrival order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use covey_state::GroupId;
use covey_storage::GroupLog;
use futures::StreamExt as _;
use openraft::errors::RaftError;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::consensus::{Raft, Request};
use crate::forward::Outcome;
use crate::host::Inner;
use crate::machine::{Committed, LogPosition, StateMachine};
use crate::replication::round_scheduler::{ActiveGroup, BatchSlot, RoundScheduler};

/// How long a round may delay the next one: if the group is the only active one on the node.
const SOLO_DELAY_MAX: Duration = Duration::from_millis(5);
/// The same if others are active too: as long as a batch may, but at least this.
const SHARED_DELAY_MIN: Duration = Duration::from_millis(25);

/// The proposals of one group.
pub(crate) struct Proposals {
    group: GroupId,
    raft: Raft,
    log: GroupLog,
    machine: Arc<dyn StateMachine>,
    /// Entries in one round.
    entries_max: usize,
    /// Bytes in one round, unless a single entry is larger.
    bytes_max: usize,
    queue: Mutex<Queue>,
    rounds: Arc<RoundScheduler>,
    /// The host's runtime. A round serves all proposers, so it must not have the priority of the first.
    runtime: tokio::runtime::Handle,
}

#[derive(Default)]
struct Queue {
    running: bool,
    waiting: VecDeque<Proposal>,
}

struct Proposal {
    request: Request,
    reply: oneshot::Sender<Outcome<Committed>>,
}

impl Proposals {
    pub(crate) fn new(inner: &Inner, log: GroupLog, raft: Raft) -> Arc<Self> {
        Arc::new(Self {
            group: log.id(),
            raft,
            log,
            machine: Arc::clone(&inner.machine),
            entries_max: inner.config.apply_entries_max,
            bytes_max: inner.config.append_bytes_max,
            queue: Mutex::default(),
            rounds: Arc::clone(&inner.transport.rounds),
            runtime: tokio::runtime::Handle::current(),
        })
    }

    /// Commits and applies a request, if this replica leads the group.
    pub(crate) async fn propose(self: &Arc<Self>, request: Request) -> Outcome<Committed> {
        if let Request::Entry(entry) = &request
            && let Err(ahead) = self.machine.admit(entry)
        {
            // Only a leader may reject the entry because of its own clock.
            let leads = self.raft.as_leader().map(drop);
            return leads.map_or_else(Outcome::not_leader, |()| Outcome::Ahead(ahead));
        }
        let (reply, receiver) = oneshot::channel();
        let first = {
            let mut queue = self.lock();
            queue.waiting.push_back(Proposal { request, reply });
            !std::mem::replace(&mut queue.running, true)
        };
        if first {
            self.start_rounds();
        }
        receiver
            .await
            .unwrap_or_else(|_| Outcome::Unavailable("the proposal round was aborted".to_owned()))
    }

    /// Spawns the task that drains the queue. Not async, so that the task is compiled only in this crate.
    fn start_rounds(self: &Arc<Self>) {
        let task = ProposalTask::new(self);
        // Before the task starts, so that all groups of a request are announced before the first of them appends.
        let slot = task.member.try_first();
        if slot.as_ref().is_some_and(|slot| slot.paused_until().is_none()) {
            self.log.announce_append();
        }
        // In a separate task, because the caller may give up while others still wait.
        self.runtime.spawn(task.run(slot));
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Whether any proposals are queued. If not, marks the task as stopped.
    fn has_pending(&self) -> bool {
        let mut queue = self.lock();
        queue.running = !queue.waiting.is_empty();
        queue.running
    }

    /// Takes the proposals of the next round from the queue, and discards those whose callers have given up. If none are left,
    /// the rounds end.
    fn next_round(&self) -> Vec<Proposal> {
        let mut queue = self.lock();
        queue.waiting.retain(|proposal| !proposal.reply.is_closed());
        let mut round = Vec::new();
        let mut bytes = 0;
        while let Some(proposal) = queue.waiting.front()
            && round.len() < self.entries_max
            && (round.is_empty() || bytes + proposal.request.bytes() <= self.bytes_max)
        {
            bytes += proposal.request.bytes();
            round.extend(queue.waiting.pop_front());
        }
        queue.running = !round.is_empty();
        round
    }

    /// Writes one round of proposals to the log and responds to their callers.
    async fn round(self: Arc<Self>, round: Vec<Proposal>) {
        let (requests, callers): (Vec<_>, Vec<_>) = round
            .into_iter()
            .map(|proposal| (proposal.request, proposal.reply))
            .unzip();
        let mut results = match self.raft.client_write_many(requests).await {
            Ok(results) => results,
            Err(fatal) => {
                let fatal = Outcome::from_write_error(RaftError::Fatal(fatal));
                return callers
                    .into_iter()
                    .for_each(|caller| respond(caller, fatal.clone()));
            }
        };
        for caller in callers {
            let outcome = match results.next().await {
                Some(Ok(Ok(written))) => Outcome::Done(Committed {
                    position: LogPosition {
                        group: self.group,
                        term: written.log_id.leader_id.term,
                        index: written.log_id.index,
                    },
                    response: written.response,
                }),
                Some(Ok(Err(error))) => Outcome::from_write_error(RaftError::APIError(error)),
                // The entry may be in the logs of other members by then.
                Some(Err(_)) | None => Outcome::Unavailable("the replica has stopped".to_owned()),
            };
            respond(caller, outcome);
        }
    }
}

fn respond(caller: oneshot::Sender<Outcome<Committed>>, outcome: Outcome<Committed>) {
    // An error means that the caller has given up.
    let _ = caller.send(outcome);
}

/// The task that runs the rounds. If it panics, the waiting callers get an error, and the next proposal starts a new task.
struct ProposalTask {
    proposals: Arc<Proposals>,
    member: ActiveGroup,
}

impl ProposalTask {
    fn new(proposals: &Arc<Proposals>) -> Self {
        Self {
            proposals: Arc::clone(proposals),
            member: proposals.rounds.enter(),
        }
    }

    /// How long the round that begins now may delay the next one.
    fn delay_max(&self) -> Duration {
        if self.member.is_alone() {
            SOLO_DELAY_MAX
        } else {
            self.proposals.rounds.timeout().max(SHARED_DELAY_MIN)
        }
    }

    async fn run(self, mut first: Option<BatchSlot>) {
        while self.proposals.has_pending() {
            let slot = match first.take() {
                Some(slot) => slot,
                None => self.member.next().await,
            };
            if let Some(start) = slot.paused_until() {
                // sleep: the round collects more proposals in the meantime.
                tokio::time::sleep_until(start).await;
            }
            let round = self.proposals.next_round();
            if round.is_empty() {
                return;
            }
            let mut in_flight = Box::pin(Arc::clone(&self.proposals).round(round));
            if tokio::time::timeout(self.delay_max(), &mut in_flight)
                .await
                .is_err()
            {
                tokio::spawn(in_flight);
            }
        }
    }
}

impl Drop for ProposalTask {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let mut queue = self.proposals.lock();
            queue.running = false;
            queue.waiting.clear();
        }
    }
}
