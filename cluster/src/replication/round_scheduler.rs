//! Starts the replication rounds of a node's groups in batches, so that they share frames, syncs and wake-ups.
//!
//! Invariants: a round starts immediately if no batch is in progress. Otherwise it starts when that batch finishes or times out.
//! A batch that starts on an idle node also admits groups for [`OPEN_DURATION`], so that a request that writes to several groups
//! takes one batch instead of two.
//!
//! A round costs about as much CPU time as several entries. A batch of many groups is therefore followed by a pause of its own
//! duration, in which the next rounds collect more entries. The busier the node, the longer the pause.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// How long slow rounds, for instance those with a distant quorum, may delay those of other groups: per active group, since each
/// makes a batch take longer, and within these bounds.
const TIMEOUT_PER_GROUP: Duration = Duration::from_millis(3);
const TIMEOUT_MIN: Duration = Duration::from_millis(10);
const TIMEOUT_MAX: Duration = Duration::from_millis(75);

/// A batch with this many rounds is followed by a pause. It also counts as finished without one in this many of its rounds.
const LARGE_BATCH: usize = 8;

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// How long a batch that starts on an idle node admits further groups.
const OPEN_DURATION: Duration = Duration::from_micros(500);

/// A node's scheduler, which runs one batch at a time.
#[derive(Debug, Default)]
pub(crate) struct RoundScheduler {
    /// Number of active groups: those that have rounds to run.
    active: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Counts the batches.
    number: u64,
    /// When its rounds start; `None` before the first.
    start: Option<Instant>,
    /// Rounds in this batch.
    size: usize,
    /// Unfinished rounds in this batch.
    in_flight: usize,
    /// Deadline for starting the next batch; `None` before the first.
    until: Option<Instant>,
    /// Until when this batch admits further groups; `None` if it began with queued rounds and without a pause.
    open_until: Option<Instant>,
    /// Rounds queued for the next batch.
    waiting: Vec<oneshot::Sender<BatchSlot>>,
}

/// A group that has rounds to run. It counts as active until this is dropped.
#[derive(Debug)]
pub(crate) struct ActiveGroup(Arc<RoundScheduler>);

/// A slot in a batch. Its round counts as done when it is dropped.
#[derive(Debug)]
pub(crate) struct BatchSlot {
    scheduler: Arc<RoundScheduler>,
    number: u64,
    /// The end of the pause before the batch, if there is one.
    paused_until: Option<Instant>,
}

impl RoundScheduler {
    /// Counts a group as active until the returned value is dropped.
    pub(crate) fn enter(self: &Arc<Self>) -> ActiveGroup {
        self.active.fetch_add(1, Ordering::Relaxed);
        ActiveGroup(Arc::clone(self))
    }

    /// The number of groups that have rounds to run.
    pub(crate) fn active(&self) -> u32 {
        u32::try_from(self.active.load(Ordering::Relaxed)).unwrap_or(u32::MAX)
    }

    /// How long a batch may delay the next one.
    pub(crate) fn timeout(&self) -> Duration {
        (TIMEOUT_PER_GROUP * self.active()).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }

    /// Starts a batch if there is none, or enters one that is still open.
    fn try_join(self: &Arc<Self>) -> Option<BatchSlot> {
        let now = Instant::now();
        let mut state = self.lock();
        if state.is_finished() && state.waiting.is_empty() {
            state.begin(now, self.timeout(), 0);
            state.open_until = Some(now + OPEN_DURATION);
        } else if state.is_finished() || state.open_until.is_none_or(|until| now >= until) {
            return None;
        }
        Some(self.add_round(&mut state, now))
    }

    fn add_round(self: &Arc<Self>, state: &mut State, now: Instant) -> BatchSlot {
        state.size += 1;
        state.in_flight += 1;
        BatchSlot {
            scheduler: Arc::clone(self),
            number: state.number,
            paused_until: state.start.filter(|start| *start > now),
        }
    }

    /// Waits for the next batch that has not started.
    async fn join(self: &Arc<Self>) -> BatchSlot {
        let (sender, mut slot) = oneshot::channel();
        let (number, until) = {
            let mut state = self.lock();
            let now = Instant::now();
            if state.start.is_some_and(|start| start > now) {
                return self.add_round(&mut state, now);
            }
            state.waiting.push(sender);
            let until = if state.is_finished() { None } else { state.until };
            (state.number, until)
        };
        if let Some(until) = until
            && let Ok(Ok(slot)) = timeout_at(until, &mut slot).await
        {
            return slot;
        }
        self.begin_after(number, Duration::ZERO);
        slot.await.expect("starting a batch gives every waiter a slot")
    }

    /// Begins the batch after `number` with all waiting rounds, unless it has begun already.
    fn begin_after(self: &Arc<Self>, number: u64, pause: Duration) {
        let mut state = self.lock();
        if state.number != number {
            return;
        }
        let waiting = std::mem::take(&mut state.waiting);
        let start = Instant::now() + pause;
        state.begin(start, self.timeout(), waiting.len());
        let paused_until = (!pause.is_zero()).then_some(start);
        state.open_until = paused_until;
        drop(state);
        for sender in waiting {
            // A canceled round's slot is dropped immediately.
            let _ = sender.send(BatchSlot {
                scheduler: Arc::clone(self),
                number: number + 1,
                paused_until,
            });
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn begin(&mut self, start: Instant, timeout: Duration, rounds: usize) {
        self.number += 1;
        self.start = Some(start);
        self.until = Some(start + timeout);
        self.size = rounds;
        self.in_flight = rounds;
    }

    const fn is_finished(&self) -> bool {
        self.in_flight <= self.size / LARGE_BATCH
    }

    /// The pause after this batch, which has just finished.
    fn pause(&self) -> Duration {
        match self.start {
            Some(start) if self.size >= LARGE_BATCH => start.elapsed().min(PAUSE_MAX),
            _ => Duration::ZERO,
        }
    }
}

impl BatchSlot {
    /// When the round may start, if not immediately.
    pub(crate) const fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }
}

impl ActiveGroup {
    /// Whether no other group of the node is active.
    pub(crate) fn is_alone(&self) -> bool {
        self.0.active.load(Ordering::Relaxed) <= 1
    }

    /// A slot for the group's first round, if that need not wait for a running batch.
    pub(crate) fn try_first(&self) -> Option<BatchSlot> {
        self.0.try_join()
    }

    /// Waits for the next batch. A group has at most one slot in a batch, so it must drop the previous one first.
    pub(crate) async fn next(&self) -> BatchSlot {
        self.0.join().await
    }
}

impl Drop for ActiveGroup {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for BatchSlot {
    fn drop(&mut self) {
        let pause = {
            let mut state = self.scheduler.lock();
            if state.number != self.number {
                return;
            }
            state.in_flight -= 1;
            (state.is_finished() && !state.waiting.is_empty()).then(|| state.pause())
        };
        if let Some(pause) = pause {
            self.scheduler.begin_after(self.number, pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, poll};

    use super::*;

    fn members<const N: usize>() -> [ActiveGroup; N] {
        let rounds = Arc::default();
        std::array::from_fn(|_| RoundScheduler::enter(&rounds))
    }

    #[tokio::test]
    async fn round_starts_immediately_when_idle() {
        let [member] = members();
        for _ in 0..3 {
            let slot = member.next().now_or_never();
            assert!(slot.is_some());
        }
        assert!(member.is_alone());
    }

    #[tokio::test]
    async fn queued_rounds_start_together_after_current_batch() {
        let [first, second, third] = members();
        let slot = first.next().await;
        let mut second = Box::pin(second.next());
        let mut third = Box::pin(third.next());
        assert!(poll!(&mut second).is_pending());
        assert!(poll!(&mut third).is_pending());
        assert!(!first.is_alone());
        drop(slot);
        let second = second.now_or_never().unwrap();
        let third = third.now_or_never().unwrap();
        assert_eq!(second.number, third.number);

        // The next one waits for both of them.
        let mut slot = Box::pin(first.next());
        assert!(poll!(&mut slot).is_pending());
        drop(second);
        assert!(poll!(&mut slot).is_pending());
        drop(third);
        assert!(poll!(&mut slot).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_round_times_out_and_does_not_end_the_next_batch() {
        let [slow, second, third] = members();
        let start = Instant::now();
        let slow = slow.next().await;
        let _second = second.next().await;
        let waited = start.elapsed();
        assert!(waited >= TIMEOUT_MIN && waited < 2 * TIMEOUT_MIN, "{waited:?}");
        drop(slow);
        let mut third = Box::pin(third.next());
        assert!(poll!(&mut third).is_pending(), "the second round is in progress");
    }

    #[tokio::test]
    async fn canceled_round_does_not_block_others() {
        let [first, second, third] = members();
        let slot = first.next().await;
        {
            let mut second = Box::pin(second.next());
            assert!(poll!(&mut second).is_pending());
        }
        let mut third = Box::pin(third.next());
        assert!(poll!(&mut third).is_pending());
        drop(slot);
        drop(third.now_or_never().unwrap());
        assert!(first.next().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn simultaneous_rounds_share_a_batch_on_an_idle_node() {
        let [first, second, late, later] = members();
        let slots = [first.try_first().unwrap(), second.try_first().unwrap()];
        assert_eq!(slots[0].number, slots[1].number);
        tokio::time::advance(OPEN_DURATION).await;
        assert!(late.try_first().is_none());
        let mut queued = Box::pin(late.next());
        assert!(poll!(&mut queued).is_pending());
        drop(slots);
        let _slot = queued.now_or_never().unwrap();
        assert!(later.try_first().is_none(), "a batch of queued rounds is closed");
    }

    #[tokio::test(start_paused = true)]
    async fn large_batch_ignores_its_slowest_round_and_is_followed_by_an_open_pause() {
        let busy: [_; LARGE_BATCH] = members();
        let [queued, late, later] = std::array::from_fn(|_| busy[0].0.enter());
        let mut slots: Vec<_> = busy.iter().map(|group| group.try_first().unwrap()).collect();
        let duration = Duration::from_millis(4);
        tokio::time::advance(duration).await;
        let mut queued = Box::pin(queued.next());
        slots.truncate(2);
        assert!(poll!(&mut queued).is_pending());
        slots.truncate(1);
        let queued = queued.now_or_never().unwrap();
        assert_eq!(queued.paused_until(), Some(Instant::now() + duration));
        let joined = [late.try_first().unwrap(), busy[1].next().now_or_never().unwrap()];
        for slot in &joined {
            assert_eq!(
                (slot.number, slot.paused_until()),
                (queued.number, queued.paused_until())
            );
        }
        tokio::time::advance(duration).await;
        assert!(later.try_first().is_none(), "the batch has started");
        let mut later = Box::pin(later.next());
        assert!(poll!(&mut later).is_pending());
        drop((queued, joined));
        assert_eq!(later.now_or_never().unwrap().paused_until(), None);
    }

    #[tokio::test]
    async fn unclaimed_slot_is_released() {
        let [first, second] = members();
        let slot = first.next().await;
        let mut unclaimed = Box::pin(second.next());
        assert!(poll!(&mut unclaimed).is_pending());
        drop(slot);
        drop(unclaimed);
        assert!(first.next().now_or_never().is_some());
    }
}
