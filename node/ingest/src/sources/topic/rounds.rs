//! Lets the writers of a topic's partitions propose their batches at the same time, so that each group can merge them.
//!
//! A batch takes a seat in the current round once it has its memory and nothing else to wait for. The round ends when all its batches
//! are ready, or have been given up. They then finish together, so the next ones meet again.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long a batch waits for the others. Merging only saves work, so a slow partition must not hold up the rest.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The rounds of one reader. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Rounds(Arc<watch::Sender<Round>>);

#[derive(Default)]
struct Round {
    number: u64,
    /// The batches that are not ready yet.
    preparing: usize,
}

/// A batch's place in a round. Dropping it leaves the round.
pub(in crate::sources) struct Seat {
    rounds: Rounds,
    round: u64,
    /// Ends the wait early.
    interruption: CancellationToken,
}

impl Rounds {
    pub(super) fn join(&self) -> Seat {
        let mut own = 0;
        self.0.send_modify(|round| {
            round.preparing += 1;
            own = round.number;
        });
        Seat {
            rounds: self.clone(),
            round: own,
            interruption: CancellationToken::new(),
        }
    }

    /// Changes a round unless it has ended, and ends it if no batch is preparing.
    fn update(&self, number: u64, change: fn(&mut Round)) {
        self.0.send_modify(|round| {
            if round.number != number {
                return;
            }
            change(round);
            if round.preparing == 0 {
                round.number += 1;
            }
        });
    }
}

impl Seat {
    /// Stops waiting when a poll ends, because the other writers then take no more batches.
    pub(super) fn until(mut self, end: &CancellationToken) -> Self {
        self.interruption = end.clone();
        self
    }

    /// Waits until the other batches of the round are ready too. If they are late, the round ends without them.
    pub(in crate::sources) async fn wait(self) {
        let rounds = self.rounds.clone();
        let own = self.round;
        let interruption = self.interruption.clone();
        drop(self);
        let mut current = rounds.0.subscribe();
        let ended = timeout(WAIT_MAX, current.wait_for(|round| round.number > own));
        drop(interruption.run_until_cancelled(ended).await);
        rounds.update(own, |round| round.preparing = 0);
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.rounds.update(self.round, |round| round.preparing -= 1);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_round_ends_when_its_last_batch_is_ready_or_given_up() {
        let rounds = Rounds::default();
        let [first, second, third] = [(); 3].map(|()| rounds.join());
        let mut first = pin!(first.wait());
        drop(second);
        assert!(first.as_mut().now_or_never().is_none());
        assert!(third.wait().now_or_never().is_some());
        let _next_round = rounds.join();
        assert!(first.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_partition_delays_only_one_round() {
        let rounds = Rounds::default();
        let stalled = rounds.join();
        rounds.join().wait().await;
        assert!(rounds.join().wait().now_or_never().is_some());
        assert!(stalled.wait().now_or_never().is_some());
    }
}
