//! Starts the replication rounds of a node's groups in batches, so that they share frames, syncs and wake-ups.
//!
//! Invariants: a round starts immediately if no batch is in progress. Otherwise it starts when that batch finishes, or
//! [`PATIENCE`] after that batch started.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// How long a slow round, for instance one with a distant quorum, may delay those of other groups.
const PATIENCE: Duration = Duration::from_millis(10);

/// A node's scheduler, which runs one batch at a time.
#[derive(Debug, Default)]
pub(crate) struct RoundScheduler {
    /// Number of active groups: those that have rounds to run.
    at_work: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Counts the batches.
    number: u64,
    /// Unfinished rounds in this batch.
    under_way: usize,
    /// Deadline for starting the next batch; `None` before the first.
    until: Option<Instant>,
    /// Rounds queued for the next batch.
    waiting: Vec<oneshot::Sender<Place>>,
}

/// A group that has rounds to run. It counts as active until this is dropped.
#[derive(Debug)]
pub(crate) struct Member(Arc<RoundScheduler>);

/// A slot in a batch. Its round counts as done when it is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    scheduler: Arc<RoundScheduler>,
    number: u64,
}

impl RoundScheduler {
    /// Counts a group as active until the returned value is dropped.
    pub(crate) fn enter(self: &Arc<Self>) -> Member {
        self.at_work.fetch_add(1, Ordering::Relaxed);
        Member(Arc::clone(self))
    }

    /// Waits for the next batch.
    async fn join(self: &Arc<Self>) -> Place {
        let (offered, mut place) = oneshot::channel();
        let (number, until) = {
            let mut state = self.lock();
            state.waiting.push(offered);
            (state.number, state.until.filter(|_| state.under_way > 0))
        };
        if let Some(until) = until
            && let Ok(Ok(place)) = timeout_at(until, &mut place).await
        {
            return place;
        }
        self.begin_after(number);
        place
            .await
            .expect("starting a batch gives every waiter a slot")
    }

    /// Begins the batch after `number` with all waiting rounds, unless it has begun already.
    fn begin_after(self: &Arc<Self>, number: u64) {
        let mut state = self.lock();
        if state.number != number {
            return;
        }
        state.number += 1;
        state.until = Some(Instant::now() + PATIENCE);
        let number = state.number;
        let waiting = std::mem::take(&mut state.waiting);
        state.under_way = waiting.len();
        drop(state);
        for offered in waiting {
            let scheduler = Arc::clone(self);
            // A canceled round's slot is dropped immediately.
            let _ = offered.send(Place { scheduler, number });
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Member {
    /// Whether no other group of the node is active.
    pub(crate) fn is_alone(&self) -> bool {
        self.0.at_work.load(Ordering::Relaxed) <= 1
    }

    /// Waits for the next batch. A group has at most one slot in a batch, so it must drop the previous one first.
    pub(crate) async fn next(&self) -> Place {
        self.0.join().await
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.0.at_work.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let all_done = {
            let mut state = self.scheduler.lock();
            if state.number != self.number {
                return;
            }
            state.under_way -= 1;
            state.under_way == 0 && !state.waiting.is_empty()
        };
        if all_done {
            self.scheduler.begin_after(self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, poll};

    use super::*;

    fn members<const N: usize>() -> [Member; N] {
        let rounds = Arc::default();
        std::array::from_fn(|_| RoundScheduler::enter(&rounds))
    }

    #[tokio::test]
    async fn a_round_that_finds_no_other_begins_at_once() {
        let [member] = members();
        for _ in 0..3 {
            let place = member.next().now_or_never();
            assert!(place.is_some());
        }
        assert!(member.is_alone());
    }

    #[tokio::test]
    async fn rounds_that_come_while_another_is_under_way_begin_together_when_it_is_done() {
        let [first, second, third] = members();
        let place = first.next().await;
        let (mut second, mut third) = (Box::pin(second.next()), Box::pin(third.next()));
        assert!(poll!(&mut second).is_pending());
        assert!(poll!(&mut third).is_pending());
        assert!(!first.is_alone());
        drop(place);
        let (second, third) = (second.now_or_never().unwrap(), third.now_or_never().unwrap());
        assert_eq!(second.number, third.number);

        // The next one waits for both of them.
        let mut place = Box::pin(first.next());
        assert!(poll!(&mut place).is_pending());
        drop(second);
        assert!(poll!(&mut place).is_pending());
        drop(third);
        assert!(poll!(&mut place).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_round_keeps_others_waiting_only_so_long_and_ends_without_ending_their_cohort() {
        let [slow, second, third] = members();
        let began = Instant::now();
        let slow = slow.next().await;
        let _second = second.next().await;
        let waited = began.elapsed();
        assert!(waited >= PATIENCE && waited < 2 * PATIENCE, "{waited:?}");
        drop(slow);
        let mut third = Box::pin(third.next());
        assert!(poll!(&mut third).is_pending(), "the second round is in progress");
    }

    #[tokio::test]
    async fn who_gives_up_keeps_nobody_waiting() {
        let [first, second, third] = members();
        let place = first.next().await;
        {
            let mut second = Box::pin(second.next());
            assert!(poll!(&mut second).is_pending());
        }
        let mut third = Box::pin(third.next());
        assert!(poll!(&mut third).is_pending());
        drop(place);
        drop(third.now_or_never().unwrap());
        assert!(first.next().now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_place_that_nobody_took_is_left_at_once() {
        let [first, second] = members();
        let place = first.next().await;
        let mut untaken = Box::pin(second.next());
        assert!(poll!(&mut untaken).is_pending());
        drop(place);
        drop(untaken);
        assert!(first.next().now_or_never().is_some());
    }
}
