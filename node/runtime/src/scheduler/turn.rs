//! A request's turn, and the CPU time that it uses.
//!
//! Invariant: a request holds its turn only while it is ready to use a CPU: until it first waits, and while the compute pool has work of it.
//! One that waits for a quorum, a peer or a Python worker therefore delays no other.

use std::borrow::Cow;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

use super::Scheduler;
use super::policy::{LaneId, Place, Started};
use crate::caller::Caller;

/// After this much work for requests, a thread first serves its sockets and its other tasks. New requests then reach the queues instead of
/// waiting unseen in socket buffers, and heartbeats are not delayed.
const YIELD_AFTER: Duration = Duration::from_micros(500);
/// Cheaper requests never yield, because rejecting them would cost about as much as serving them.
const YIELD_COST_MIN: Duration = Duration::from_micros(50);

thread_local! {
    /// This thread's work for requests since it last yielded.
    static UNYIELDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

tokio::task_local! {
    /// The lane of the request that is being polled.
    static LANE: (Scheduler, LaneId);
}

/// The permission to serve a request. Dropping it ends the request.
pub struct Turn {
    scheduler: Scheduler,
    started: Started,
    holds_cpu: bool,
    /// The CPU time of its polls so far, and the part of it that its lane has been charged.
    cost: Duration,
    charged: Duration,
    is_for_fallback: bool,
    write: Option<Arc<RunningWrite>>,
}

/// A write's place in its window. Work that outlives the request keeps it.
struct RunningWrite {
    scheduler: Scheduler,
    place: Place,
    caller: Caller,
}

impl Drop for RunningWrite {
    fn drop(&mut self) {
        let may_be_outage = self.caller.may_have_met_outage();
        self.scheduler.update(|policy, now| {
            // A lost group must not throttle the writes to the other groups of a view.
            if may_be_outage && now >= self.caller.deadline {
                policy.leave_unmeasured(self.place);
            } else {
                policy.leave(now, self.place);
            }
        });
    }
}

impl Turn {
    pub(super) const fn new(scheduler: Scheduler, started: Started) -> Self {
        Self {
            scheduler,
            started,
            holds_cpu: true,
            cost: Duration::ZERO,
            charged: Duration::ZERO,
            is_for_fallback: false,
            write: None,
        }
    }

    pub(super) const fn for_fallback(mut self) -> Self {
        self.is_for_fallback = true;
        self
    }

    /// Lets work that outlives this caller's request keep its place in the window.
    pub(super) fn for_write(mut self, caller: &Caller) -> Self {
        let running = self.started.place.take().map(|place| RunningWrite {
            scheduler: self.scheduler.clone(),
            place,
            caller: caller.clone(),
        });
        self.write = running.map(Arc::new);
        self
    }

    /// The caller with which the request must be served.
    pub fn caller<'a>(&self, caller: &'a Caller) -> Cow<'a, Caller> {
        let mut caller = Cow::Borrowed(caller);
        if self.is_for_fallback {
            caller = Cow::Owned(caller.for_fallback());
        }
        if let Some(write) = &self.write {
            caller.to_mut().set_place(Arc::<RunningWrite>::downgrade(write));
        }
        caller
    }

    /// Serves the request.
    pub async fn run<F: Future>(mut self, mut work: Pin<&mut F>) -> F::Output {
        if self.started.usual_cost >= YIELD_COST_MIN && UNYIELDED.get() >= YIELD_AFTER {
            tokio::task::yield_now().await;
            UNYIELDED.set(Duration::ZERO);
        }
        let lane = (self.scheduler.clone(), self.started.lane);
        let measured = poll_fn(|context| self.measure(|| work.as_mut().poll(context)));
        LANE.scope(lane, measured).await
    }

    fn measure<T>(&mut self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        let began = Instant::now();
        let polled = poll();
        let elapsed = began.elapsed();
        self.cost += elapsed;
        UNYIELDED.set(UNYIELDED.get().saturating_add(elapsed));
        if polled.is_pending() && self.holds_cpu {
            self.holds_cpu = false;
            self.charged = self.cost;
            self.scheduler
                .update(|policy, _| policy.release(self.started.lane, self.cost));
        }
        polled
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let lane = self.started.lane;
        self.scheduler.update(|policy, now| {
            if self.holds_cpu {
                policy.release(lane, Duration::ZERO);
            }
            policy.charge(lane, self.cost.saturating_sub(self.charged));
            policy.finish(now, &self.started, self.cost);
        });
    }
}

/// A request's work in the compute pool, queued or running. It counts as a turn until it is dropped.
pub(crate) struct CpuUse {
    scheduler: Scheduler,
    lane: LaneId,
    cost: Duration,
}

impl CpuUse {
    /// Begins work for the request that is being polled; `None` if that has no turn.
    pub(crate) fn begin() -> Option<Self> {
        let (scheduler, lane) = LANE.try_with(Clone::clone).ok()?;
        scheduler.update(|policy, now| policy.occupy(now, lane));
        Some(Self {
            scheduler,
            lane,
            cost: Duration::ZERO,
        })
    }

    /// Runs the work, and charges its time to the request's lane.
    pub(crate) fn run<T>(mut self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let output = work();
        self.cost = began.elapsed();
        output
    }
}

impl Drop for CpuUse {
    fn drop(&mut self) {
        self.scheduler
            .update(|policy, _| policy.release(self.lane, self.cost));
    }
}
