//! The ordered trace of a run. Every line is hashed, and optionally printed.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use covey_proto::peer::v1::Frame;
use covey_proto::peer::v1::envelope::Body;
use covey_state::{GroupId, NodeId};
use parking_lot::{Mutex, MutexGuard};

use crate::event::Event;
use crate::network::Direction;
use crate::node::GROUP;
use crate::sim_time::SimTime;
use crate::splits::SplitEvent;

/// The trace of a run. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Trace(Arc<Mutex<TraceState>>);

#[derive(Debug)]
struct TraceState {
    now: SimTime,
    hash: u64,
    /// Whether lines are printed.
    verbose: bool,
    events: Vec<(GroupId, Event)>,
    split_events: Vec<SplitEvent>,
    /// Outstanding vote requests, by link, group and correlation ID.
    pending_votes: BTreeSet<((NodeId, NodeId), GroupId, u64)>,
}

/// The offset basis and prime of 64-bit FNV-1a.
const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

impl Trace {
    /// Creates an empty trace. `verbose` prints each line as it is added.
    pub(crate) fn new(verbose: bool) -> Self {
        Self(Arc::new(Mutex::new(TraceState {
            now: SimTime::START,
            hash: FNV_BASIS,
            verbose,
            events: Vec::new(),
            split_events: Vec::new(),
            pending_votes: BTreeSet::new(),
        })))
    }

    /// The hash of the trace so far. It is the same for every run of a seed.
    pub(crate) fn hash(&self) -> u64 {
        self.lock().hash
    }

    pub(crate) fn set_now(&self, now: SimTime) {
        self.lock().now = now;
    }

    /// Adds a line.
    pub(crate) fn line(&self, line: impl Display) {
        self.lock().add(&line.to_string());
    }

    /// Adds an event of the first group.
    pub(crate) fn event(&self, event: Event) {
        self.event_in(GROUP, event);
    }

    /// Adds an event, which the group's properties see after the step.
    pub(crate) fn event_in(&self, group: GroupId, event: Event) {
        let mut state = self.lock();
        state.add(&format!("{group} {event}"));
        state.events.push((group, event));
    }

    /// Adds an event for the split invariants.
    pub(crate) fn split_event(&self, event: SplitEvent) {
        let mut state = self.lock();
        state.add(&format!("{event:?}"));
        state.split_events.push(event);
    }

    /// The events since the last call.
    pub(crate) fn take_events(&self) -> Vec<(GroupId, Event)> {
        std::mem::take(&mut self.lock().events)
    }

    /// The split events since the last call.
    pub(crate) fn take_split_events(&self) -> Vec<SplitEvent> {
        std::mem::take(&mut self.lock().split_events)
    }

    /// Adds the messages of a stream between hosts; `link` is the (client, server) pair.
    pub(crate) fn frame(&self, link: (NodeId, NodeId), direction: Direction, frame: &Frame) {
        for envelope in &frame.envelopes {
            if let Some(body) = &envelope.body {
                let group = GroupId::new(envelope.group);
                self.message(link, direction, group, envelope.correlation, body);
            }
        }
    }

    fn message(
        &self,
        link: (NodeId, NodeId),
        direction: Direction,
        group: GroupId,
        correlation: u64,
        body: &Body,
    ) {
        let (from, to) = match direction {
            Direction::Request => link,
            Direction::Reply => (link.1, link.0),
        };
        let mut state = self.lock();
        state.add(&format!("{from}->{to} {group} {correlation} {}", describe(body)));
        let request_key = (link, group, correlation);
        match (direction, body) {
            (Direction::Request, Body::Vote(_)) => drop(state.pending_votes.insert(request_key)),
            // A pre-vote response looks the same, but is not a vote.
            (Direction::Request, Body::PreVote(_)) => drop(state.pending_votes.remove(&request_key)),
            (Direction::Reply, Body::VoteReply(reply)) => {
                let was_pending = state.pending_votes.remove(&request_key);
                drop(state);
                if let Some(vote) = reply.vote
                    && was_pending
                    && reply.granted
                {
                    self.event_in(
                        group,
                        Event::Granted {
                            node: from,
                            term: vote.term,
                            candidate: NodeId::new(vote.node),
                        },
                    );
                }
            }
            _ => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, TraceState> {
        self.0.lock()
    }
}

impl TraceState {
    fn add(&mut self, line: &str) {
        for byte in line.bytes().chain(self.now.micros().to_le_bytes()) {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
        }
        if self.verbose {
            eprintln!("{} {line}", self.now);
        }
    }
}

fn describe(body: &Body) -> String {
    match body {
        Body::Append(request) => {
            let vote = request.vote.as_ref();
            let previous = request.previous.as_ref();
            let term = vote.map_or(0, |vote| vote.term);
            let previous = previous.map_or_else(|| "-".to_owned(), |id| format!("{}.{}", id.term, id.index));
            let count = request.entries.len();
            let commit = request.commit.as_ref().map_or(0, |id| id.index);
            format!("append term {term} after {previous} entries {count} commit {commit}")
        }
        Body::AppendReply(reply) => format!("append reply {reply:?}"),
        Body::Vote(request) => format!("vote {:?}", request.vote),
        Body::PreVote(request) => format!("pre-vote {:?}", request.vote),
        Body::VoteReply(reply) => format!("vote reply {:?} granted {}", reply.vote, reply.granted),
        Body::Propose(request) => format!("propose {} bytes", request.entry.len()),
        Body::ProposeReply(reply) => match &reply.outcome {
            Some(outcome) => format!("propose reply {outcome:?}"),
            None => "propose reply".to_owned(),
        },
        Body::IdleHeartbeat(request) => format!("idle heartbeat of {} groups", request.groups.len()),
        Body::IdleHeartbeatReply(reply) => format!("idle heartbeat reply, rejected {:?}", reply.rejected),
        Body::Transfer(_) => "transfer".to_owned(),
        Body::TransferReply(_) => "transfer reply".to_owned(),
        Body::ReadIndex(_) => "read index".to_owned(),
        Body::ReadIndexReply(reply) => format!("read index reply {:?}", reply.outcome),
        Body::Refusal(refusal) => format!("refusal: {}", refusal.reason),
    }
}
