//! Lets the writers of a topic's partitions propose their batches at the same time, so that each group can merge them.
//!
//! A writer joins the current round when it begins to prepare a batch. The round ends when all its writers are ready, or have given up.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// How long a writer waits for the others. Merging only saves work, so one slow partition must not hold up the rest.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The rounds of one poll.
#[derive(Default)]
pub(super) struct Rounds(watch::Sender<Round>);

#[derive(Default)]
struct Round {
    number: u64,
    /// The writers that are still preparing.
    preparing: usize,
}

/// A writer's place in a round. Dropping it leaves the round.
pub(in crate::sources) struct Seat<'a> {
    rounds: &'a Rounds,
    round: u64,
}

impl Rounds {
    pub(super) fn join(&self) -> Seat<'_> {
        self.0.send_modify(|round| round.preparing += 1);
        let round = self.0.borrow().number;
        Seat { rounds: self, round }
    }
}

impl Seat<'_> {
    /// Waits until the other writers of the round are ready too.
    pub(in crate::sources) async fn wait(self) {
        let mut current = self.rounds.0.subscribe();
        let own = self.round;
        drop(self);
        drop(timeout(WAIT_MAX, current.wait_for(|round| round.number > own)).await);
    }
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        self.rounds.0.send_modify(|round| {
            round.preparing -= 1;
            if round.preparing == 0 {
                round.number += 1;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_round_ends_when_its_last_writer_is_ready_or_gives_up() {
        let rounds = Rounds::default();
        let [first, second, third] = [(); 3].map(|()| rounds.join());
        let mut first = pin!(first.wait());
        drop(second);
        assert!(first.as_mut().now_or_never().is_none());
        assert!(third.wait().now_or_never().is_some());
        let _next_round = rounds.join();
        assert!(first.now_or_never().is_some());
    }
}
