//! Which request starts next, and which are shed. Pure: the time is an argument.
//!
//! A request starts if a turn is free and its object's [`Window`] is open. Otherwise it waits in the [`Lane`] of its caller and object.
//! Lanes share the CPU time by start-time fair queuing, so a quiet one goes ahead of a flooding one.
//!
//! Invariants: a request that has started is never shed. One that can still meet its deadline is shed only while its lane is overloaded.

mod lane;
mod window;

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use lane::Lane;
use window::{Sample, Window};

/// If no request has started for this long, a lane without a turn may exceed the limit. Long requests then do not block short ones.
const STALL: Duration = Duration::from_millis(5);
/// How many times the limit may be reached in that way.
const STALL_TURNS_FACTOR: u32 = 4;
/// Lanes and windows that have been idle for this long are forgotten.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// With more lanes than this, all idle ones are forgotten.
const LANES_MAX: usize = 16_384;

/// The hashes of a request's caller and of its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct LaneId {
    pub(super) caller: u64,
    pub(super) object: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) lane: LaneId,
    pub(super) arrived: Instant,
    pub(super) deadline: Instant,
    /// How many times its CPU time counts.
    pub(super) cost_factor: u32,
    /// Whether it counts in its object's window.
    pub(super) is_measured: bool,
}

#[derive(Debug)]
pub(super) enum Decision {
    Start(Started),
    Shed(Shed),
}

/// A request that holds a turn. It must be [released](Policy::release) and [finished](Policy::finish).
#[derive(Debug)]
pub(super) struct Started {
    pub(super) lane: LaneId,
    /// The average CPU time of its lane's requests, without that in the compute pool.
    pub(super) usual_cost: Duration,
    /// `None` if it does not count in a window, or has handed its place to work that may outlive it.
    pub(super) place: Option<Place>,
}

/// A started request's place in the window of its object.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    object: u64,
    since: Instant,
    deadline: Instant,
    /// The number of requests in the window at that time, including itself.
    concurrency: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shed {
    pub(super) retry_after: Duration,
}

/// The waiting requests for one object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    pub requests: u32,
    /// The expected wait in the longest of their queues.
    pub delay: Duration,
}

/// The state of all queues. `W` notifies a waiting request.
#[derive(Debug)]
pub(super) struct Policy<W> {
    turns_max: u32,
    turns: u32,
    lanes: HashMap<LaneId, Lane<W>>,
    windows: HashMap<u64, Window>,
    /// The lanes that have waiting requests.
    backlogged: Vec<LaneId>,
    /// The latest virtual time at which a request has started.
    clock: Duration,
    last_start: Instant,
    swept_at: Instant,
}

impl Request {
    fn budget(&self) -> Duration {
        self.deadline.saturating_duration_since(self.arrived)
    }
}

impl<W> Policy<W> {
    pub(super) fn new(turns_max: u32, now: Instant) -> Self {
        Self {
            turns_max,
            turns: 0,
            lanes: HashMap::new(),
            windows: HashMap::new(),
            backlogged: Vec::new(),
            clock: Duration::ZERO,
            last_start: now,
            swept_at: now,
        }
    }

    /// Decides on a new request; `None` if it must be [enqueued](Self::enqueue).
    pub(super) fn arrive(&mut self, now: Instant, request: &Request) -> Option<Decision> {
        self.sweep(now);
        let window = self.windows.entry(request.lane.object).or_default();
        window.observe(now, request.budget());
        let is_open = !request.is_measured || window.is_open(now);
        let lane = self.lanes.entry(request.lane).or_insert_with(|| Lane::new(now));
        // A free turn means that all waiting requests wait for their windows.
        if self.turns < self.turns_max && is_open && lane.is_empty() {
            return Some(Decision::Start(self.start(now, request)));
        }
        lane.rejects(now, request).then(|| Decision::Shed(lane.shed()))
    }

    /// Makes a request wait that has just arrived.
    pub(super) fn enqueue(&mut self, now: Instant, request: Request, waiter: W) {
        let latency = self.windows.entry(request.lane.object).or_default().latency();
        let budget = request.budget();
        // The last quarter of the slack is for variance, and for the response's way to the client.
        let wait_max = (budget.saturating_sub(latency) * 3 / 4).max(budget / 10);
        let lane = self.lanes.entry(request.lane).or_insert_with(|| Lane::new(now));
        if lane.is_empty() {
            lane.virtual_time = lane.virtual_time.max(self.clock);
            self.backlogged.push(request.lane);
        }
        lane.push(now, request, request.arrived + wait_max, waiter);
    }

    /// The next waiting request that starts or is shed. Cancelled ones are dropped.
    pub(super) fn next(&mut self, now: Instant, is_cancelled: impl Fn(&W) -> bool) -> Option<(W, Decision)> {
        loop {
            let id = self.next_lane(now)?;
            let lane = self.lanes.get_mut(&id)?;
            let waiting = lane.pop()?;
            if lane.is_empty() {
                self.backlogged.retain(|it| *it != id);
            }
            if is_cancelled(&waiting.waiter) {
                continue;
            }
            if now > waiting.start_by {
                lane.record_miss(now);
                return Some((waiting.waiter, Decision::Shed(lane.shed())));
            }
            lane.record_start(now, waiting.queued_at);
            let started = self.start(now, &waiting.request);
            return Some((waiting.waiter, Decision::Start(started)));
        }
    }

    /// Removes the requests that can no longer meet their deadlines.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<(W, Shed)> {
        let mut expired = Vec::new();
        self.backlogged.retain(|id| {
            self.lanes.get_mut(id).is_some_and(|lane| {
                let waiters = lane.expire(now);
                expired.extend(waiters.into_iter().map(|it| (it, lane.shed())));
                !lane.is_empty()
            })
        });
        expired
    }

    /// Takes a turn without waiting, for a request that has started.
    pub(super) fn occupy(&mut self, now: Instant, id: LaneId) {
        self.turns += 1;
        self.lanes.entry(id).or_insert_with(|| Lane::new(now)).turns += 1;
    }

    /// Frees a turn that has used this much CPU time.
    pub(super) fn release(&mut self, id: LaneId, cost: Duration) {
        self.turns -= 1;
        if let Some(lane) = self.lanes.get_mut(&id) {
            lane.turns -= 1;
        }
        self.charge(id, cost);
    }

    /// Charges CPU time to a lane. A caller with many lanes, or an object with many callers, gets no more than one with a single lane.
    pub(super) fn charge(&mut self, id: LaneId, cost: Duration) {
        let mut of_caller = 0;
        let mut of_object = 0;
        for other in &self.backlogged {
            of_caller += u32::from(other.caller == id.caller);
            of_object += u32::from(other.object == id.object);
        }
        if let Some(lane) = self.lanes.get_mut(&id) {
            lane.virtual_time += cost * lane.cost_factor * of_caller.max(of_object).max(1);
        }
    }

    /// Ends a request, whose polls have used this much CPU time.
    pub(super) fn finish(&mut self, now: Instant, started: &Started, cost: Duration) {
        if let Some(lane) = self.lanes.get_mut(&started.lane) {
            lane.record_cost(cost);
        }
        if let Some(place) = started.place {
            self.leave(now, place);
        }
    }

    /// Frees a place, and records how long it was held.
    pub(super) fn leave(&mut self, now: Instant, place: Place) {
        if let Some(window) = self.windows.get_mut(&place.object) {
            let sample = Sample {
                latency: now.saturating_duration_since(place.since),
                concurrency: place.concurrency,
                is_late: now >= place.deadline,
            };
            window.finish(now, sample);
        }
    }

    /// Frees a place whose duration says nothing about load.
    pub(super) fn leave_unmeasured(&mut self, place: Place) {
        if let Some(window) = self.windows.get_mut(&place.object) {
            window.finish_unmeasured();
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.backlogged.is_empty()
    }

    pub(super) fn backlog(&self, object: u64) -> Backlog {
        let mut backlog = Backlog::default();
        for id in self.backlogged.iter().filter(|it| it.object == object) {
            let lane = &self.lanes[id];
            backlog.requests += lane.len();
            backlog.delay = backlog.delay.max(lane.expected_wait());
        }
        backlog
    }

    /// Of the lanes whose first request may start, the one that has had the least CPU time.
    fn next_lane(&self, now: Instant) -> Option<LaneId> {
        let has_turn = self.turns < self.turns_max;
        let is_stalled = now >= self.last_start + STALL && self.turns < STALL_TURNS_FACTOR * self.turns_max;
        if !has_turn && !is_stalled {
            return None;
        }
        let may_start = |id: &&LaneId| {
            let lane = &self.lanes[*id];
            let window = if lane.is_measured() { self.windows.get(&id.object) } else { None };
            (has_turn || lane.turns == 0) && window.is_none_or(|it| it.is_open(now))
        };
        let ready = self.backlogged.iter().filter(may_start);
        ready.min_by_key(|id| self.lanes[*id].virtual_time).copied()
    }

    fn start(&mut self, now: Instant, request: &Request) -> Started {
        let lane = self.lanes.entry(request.lane).or_insert_with(|| Lane::new(now));
        // A lane cannot save up the time in which it was idle.
        self.clock = self.clock.max(lane.virtual_time);
        lane.virtual_time = self.clock;
        lane.cost_factor = request.cost_factor;
        lane.used_at = now;
        lane.turns += 1;
        self.turns += 1;
        self.last_start = now;
        let window = self.windows.entry(request.lane.object).or_default();
        Started {
            lane: request.lane,
            usual_cost: lane.usual_cost(),
            place: request.is_measured.then(|| Place {
                object: request.lane.object,
                since: now,
                deadline: request.deadline,
                concurrency: window.start(),
            }),
        }
    }

    /// Forgets idle lanes and windows, because callers choose their names.
    fn sweep(&mut self, now: Instant) {
        let is_full = self.lanes.len() > LANES_MAX;
        if !is_full && now < self.swept_at + IDLE_MAX {
            return;
        }
        self.swept_at = now;
        let is_recent = |at: Instant| !is_full && now < at + IDLE_MAX;
        self.lanes
            .retain(|_, lane| lane.turns > 0 || !lane.is_empty() || is_recent(lane.used_at));
        self.windows
            .retain(|_, window| window.is_in_use() || window.used_at().is_some_and(is_recent));
    }
}

/// Moves an average toward a sample, by one part in `parts`. The first sample replaces it.
fn average(mean: Duration, sample: Duration, parts: u32) -> Duration {
    if mean.is_zero() {
        return sample;
    }
    (mean * (parts - 1) + sample) / parts
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
