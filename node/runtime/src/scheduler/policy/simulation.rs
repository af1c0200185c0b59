//! A node with one CPU in simulated time, for the tests of the policy.
//!
//! A request first uses the CPU. It then waits for its object's backend, which serves one at a time, and for a fixed delay. Work is done
//! even if it is late, and a rejection costs CPU time too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::{Decision, LaneId, Policy, Request, Started};
use crate::scheduler::TICK;

const REJECTION_COST: Duration = Duration::from_micros(20);

/// The requests of one caller for one object.
#[derive(Clone)]
pub(super) struct Traffic {
    pub(super) lane: LaneId,
    pub(super) arrivals: Arrivals,
    pub(super) timeout: Duration,
    pub(super) cpu: Duration,
    pub(super) backend: Duration,
    pub(super) delay: Duration,
}

#[derive(Clone)]
pub(super) enum Arrivals {
    /// This many per second, during these seconds.
    Open(u32, Range<u64>),
    /// This many at once.
    Burst(u32),
    /// This many clients, each of which waits for its response, for this many seconds.
    Closed(u32, u64),
}

/// What has become of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outcome {
    pub(super) sent: Duration,
    pub(super) latency: Duration,
    pub(super) is_shed: bool,
    pub(super) is_in_time: bool,
}

/// The index of a request's traffic, and when it was sent.
type Sent = (usize, Duration);

enum Event {
    Arrive(usize),
    Computed(Sent, Started),
    Done(Sent, Started),
    Tick,
}

struct Node<'a> {
    traffic: &'a [Traffic],
    policy: Policy<Sent>,
    epoch: Instant,
    now: Duration,
    events: BTreeMap<(Duration, usize), Event>,
    scheduled: usize,
    is_ticking: bool,
    cpu_free_at: Duration,
    backends_free_at: BTreeMap<u64, Duration>,
    outcomes: Vec<Vec<Outcome>>,
}

/// The outcomes of each traffic.
pub(super) fn simulate(traffic: &[Traffic]) -> Vec<Vec<Outcome>> {
    let epoch = Instant::now();
    let mut node = Node {
        traffic,
        policy: Policy::new(2, epoch),
        epoch,
        now: Duration::ZERO,
        events: BTreeMap::new(),
        scheduled: 0,
        is_ticking: false,
        cpu_free_at: Duration::ZERO,
        backends_free_at: BTreeMap::new(),
        outcomes: vec![Vec::new(); traffic.len()],
    };
    for (index, each) in traffic.iter().enumerate() {
        for at in each.arrivals.first_times() {
            node.schedule(at, Event::Arrive(index));
        }
    }
    while let Some(((at, _), event)) = node.events.pop_first() {
        node.now = at;
        node.handle(event);
        while let Some((sent, decision)) = node.policy.next(epoch + at, |_| false) {
            node.apply(sent, decision);
        }
        if node.policy.has_waiters() && !node.is_ticking {
            node.is_ticking = true;
            node.schedule(at + TICK, Event::Tick);
        }
    }
    assert_eq!(node.policy.turns, 0);
    assert!(node.policy.windows.values().all(|it| !it.is_in_use()));
    node.outcomes
}

impl Arrivals {
    fn first_times(&self) -> Vec<Duration> {
        match self {
            Self::Open(rate, seconds) => {
                let offsets = |second| {
                    (0..*rate)
                        .map(move |it| Duration::from_secs(second) + Duration::from_secs(1) * it / *rate)
                };
                seconds.clone().flat_map(offsets).collect()
            }
            Self::Burst(count) | Self::Closed(count, _) => vec![Duration::ZERO; *count as usize],
        }
    }
}

impl Node<'_> {
    fn schedule(&mut self, at: Duration, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    fn handle(&mut self, event: Event) {
        let now = self.epoch + self.now;
        match event {
            Event::Arrive(index) => {
                let request = Request {
                    lane: self.traffic[index].lane,
                    arrived: now,
                    deadline: now + self.traffic[index].timeout,
                    cost_factor: 1,
                    is_measured: true,
                };
                match self.policy.arrive(now, &request) {
                    Some(decision) => self.apply((index, self.now), decision),
                    None => self.policy.enqueue(now, request, (index, self.now)),
                }
            }
            Event::Computed(sent, started) => {
                let traffic = &self.traffic[sent.0];
                self.policy.release(traffic.lane, traffic.cpu);
                let free_at = self.backends_free_at.entry(traffic.lane.object).or_default();
                *free_at = self.now.max(*free_at) + traffic.backend;
                let done_at = *free_at + traffic.delay;
                self.schedule(done_at, Event::Done(sent, started));
            }
            Event::Done(sent, started) => {
                self.policy.finish(now, &started, self.traffic[sent.0].cpu);
                self.respond(sent, false);
            }
            Event::Tick => {
                self.is_ticking = false;
                for (sent, shed) in self.policy.expire(now) {
                    self.apply(sent, Decision::Shed(shed));
                }
            }
        }
    }

    fn apply(&mut self, sent: Sent, decision: Decision) {
        self.cpu_free_at = self.cpu_free_at.max(self.now);
        match decision {
            Decision::Start(started) => {
                self.cpu_free_at += self.traffic[sent.0].cpu;
                self.schedule(self.cpu_free_at, Event::Computed(sent, started));
            }
            Decision::Shed(_) => {
                self.cpu_free_at += REJECTION_COST;
                self.respond(sent, true);
            }
        }
    }

    fn respond(&mut self, (index, sent): Sent, is_shed: bool) {
        let traffic = &self.traffic[index];
        let latency = self.now.saturating_sub(sent);
        self.outcomes[index].push(Outcome {
            sent,
            latency,
            is_shed,
            is_in_time: !is_shed && latency <= traffic.timeout,
        });
        if let Arrivals::Closed(_, seconds) = traffic.arrivals
            && self.now.as_secs() < seconds
        {
            self.schedule(self.now + Duration::from_millis(1), Event::Arrive(index));
        }
    }
}
