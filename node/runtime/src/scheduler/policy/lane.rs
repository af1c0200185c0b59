//! The queue of one caller's requests for one object, and whether it is overloaded.
//!
//! A lane accepts every request until it has evidence of overload: a request has waited too long to meet its deadline, or the queue has grown
//! for seconds. It then rejects on arrival the requests that would wait long. Without new evidence, that ends. A fixed number of clients that
//! each wait for their response is therefore served, however long its queue is.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::{Request, Shed, average};

/// How long a miss counts as overload. Each end lets the queue fill again, so the period doubles if the next miss follows soon.
const MISS_PERIOD_MIN: Duration = Duration::from_secs(2);
const MISS_PERIOD_MAX: Duration = Duration::from_secs(16);
/// An overloaded lane accepts a request that will wait for at most its timeout divided by this.
const WAIT_DIVISOR: u32 = 4;
/// A short queue stays in the CPU's caches. So a wait above `SHORT_WAIT` must also be within the timeout divided by this.
const LONG_WAIT_DIVISOR: u32 = 16;
const SHORT_WAIT: Duration = Duration::from_millis(15);

/// Overload is sustained if the queue has grown in this many consecutive checks, and its first request has waited for `SUSTAINED_WAIT_MIN`.
const GROWTH_CHECKS: u32 = 3;
const GROWTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const SUSTAINED_WAIT_MIN: Duration = Duration::from_secs(1);
/// Smaller changes of a queue's length are noise.
const GROWTH_MIN: u32 = 8;
/// How long sustained overload counts, and the longest wait that is accepted meanwhile.
const SUSTAINED_PERIOD: Duration = Duration::from_secs(30);
const SUSTAINED_WAIT_MAX: Duration = Duration::from_millis(500);
/// Any overload is over once no request has had to wait for this long. That after a miss also ends if none has been shed.
const CALM: Duration = Duration::from_secs(1);

/// The bounds of the delay that a rejection asks for.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(1);
/// The weight of the newest sample in an average is one in this.
const SAMPLES: u32 = 16;

#[derive(Debug)]
pub(super) struct Lane<W> {
    /// The CPU time that it has been charged, on the policy's clock.
    pub(super) virtual_time: Duration,
    pub(super) cost_factor: u32,
    /// The turns that its requests hold.
    pub(super) turns: u32,
    /// When a request last started.
    pub(super) used_at: Instant,
    queue: VecDeque<Waiting<W>>,
    /// When a request last had to wait.
    queued_at: Instant,
    /// The average time between two starts while requests wait.
    pace: Duration,
    cost: Duration,
    growth: Growth,
    missed_until: Instant,
    miss_period: Duration,
    /// When a request was last shed.
    shed_at: Instant,
    sustained_until: Instant,
}

#[derive(Debug)]
pub(super) struct Waiting<W> {
    pub(super) request: Request,
    pub(super) queued_at: Instant,
    /// If it starts later, it would probably miss its deadline.
    pub(super) start_by: Instant,
    pub(super) waiter: W,
}

/// The last check of a queue's length.
#[derive(Debug)]
struct Growth {
    checked_at: Instant,
    length: u32,
    /// The number of consecutive checks that have found it longer.
    checks: u32,
}

impl Growth {
    const fn new(now: Instant) -> Self {
        Self {
            checked_at: now,
            length: 0,
            checks: 0,
        }
    }
}

impl<W> Lane<W> {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            virtual_time: Duration::ZERO,
            cost_factor: 1,
            turns: 0,
            used_at: now,
            queue: VecDeque::new(),
            queued_at: now,
            pace: Duration::ZERO,
            cost: Duration::ZERO,
            growth: Growth::new(now),
            missed_until: now,
            miss_period: Duration::ZERO,
            shed_at: now,
            sustained_until: now,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn len(&self) -> u32 {
        u32::try_from(self.queue.len()).unwrap_or(u32::MAX)
    }

    /// Whether its first request counts in a window.
    pub(super) fn is_measured(&self) -> bool {
        self.queue.front().is_some_and(|it| it.request.is_measured)
    }

    pub(super) const fn usual_cost(&self) -> Duration {
        self.cost
    }

    /// How long a new request would wait.
    pub(super) fn expected_wait(&self) -> Duration {
        self.pace * self.len()
    }

    /// Decides whether a request that cannot start is shed without waiting.
    pub(super) fn rejects(&mut self, now: Instant, request: &Request) -> bool {
        let wait_max = request.budget() / WAIT_DIVISOR;
        if now < self.sustained_until {
            return self.expected_wait() > wait_max.min(SUSTAINED_WAIT_MAX);
        }
        let wait_max = wait_max.min(SHORT_WAIT.max(request.budget() / LONG_WAIT_DIVISOR));
        let is_overloaded = now < self.missed_until.min(self.shed_at + CALM);
        let rejects = is_overloaded && self.expected_wait() > wait_max;
        if rejects {
            self.shed_at = now;
        }
        rejects
    }

    pub(super) fn shed(&self) -> Shed {
        let retry_after = self.expected_wait().clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX);
        Shed { retry_after }
    }

    pub(super) fn push(&mut self, now: Instant, request: Request, start_by: Instant, waiter: W) {
        if self.is_empty() {
            self.growth = Growth::new(now);
            if now >= self.queued_at + CALM {
                self.missed_until = now;
                self.miss_period = Duration::ZERO;
                self.sustained_until = now;
            }
        }
        self.queued_at = now;
        self.queue.push_back(Waiting {
            request,
            queued_at: now,
            start_by,
            waiter,
        });
        self.check_growth(now);
    }

    pub(super) fn pop(&mut self) -> Option<Waiting<W>> {
        self.queue.pop_front()
    }

    /// Removes the requests that should have started.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<W> {
        let is_late = |waiting: &Waiting<W>| now > waiting.start_by;
        if !self.queue.iter().any(is_late) {
            return Vec::new();
        }
        let (late, rest): (VecDeque<_>, _) = self.queue.drain(..).partition(is_late);
        self.queue = rest;
        self.record_miss(now);
        late.into_iter().map(|it| it.waiter).collect()
    }

    pub(super) fn record_miss(&mut self, now: Instant) {
        if now >= self.missed_until + MISS_PERIOD_MIN {
            self.miss_period = MISS_PERIOD_MIN;
        } else if now >= self.missed_until {
            self.miss_period = (2 * self.miss_period).clamp(MISS_PERIOD_MIN, MISS_PERIOD_MAX);
        }
        self.missed_until = now + self.miss_period;
        self.shed_at = now;
    }

    /// Records the start of a request that had to wait.
    pub(super) fn record_start(&mut self, now: Instant, queued_at: Instant) {
        let interval = now.saturating_duration_since(self.used_at.max(queued_at));
        self.pace = average(self.pace, interval, SAMPLES);
    }

    pub(super) fn record_cost(&mut self, cost: Duration) {
        self.cost = average(self.cost, cost, SAMPLES);
    }

    fn check_growth(&mut self, now: Instant) {
        if now < self.growth.checked_at + GROWTH_CHECK_INTERVAL {
            return;
        }
        let length = self.len();
        let has_grown = length >= self.growth.length + GROWTH_MIN;
        self.growth = Growth {
            checked_at: now,
            length,
            checks: if has_grown { self.growth.checks + 1 } else { 0 },
        };
        let first = self.queue.front();
        let is_slow = first.is_some_and(|it| now >= it.queued_at + SUSTAINED_WAIT_MIN);
        if is_slow && self.growth.checks >= GROWTH_CHECKS {
            self.sustained_until = now + SUSTAINED_PERIOD;
        }
    }
}
