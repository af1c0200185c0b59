//! A short wait before the next batch of a model whose calls have a high fixed cost.
//!
//! Callers that send their next request after each response would otherwise split into two alternating batches, and pay the fixed
//! cost twice. The wait ends as soon as all of them are back, so a single caller never waits. If they do not come back in time, as
//! with independent arrivals, the replica waits less and less often.

use std::time::Duration;

use tokio::time::Instant;

/// The maximum number of batches between two waits.
const BACKOFF_MAX: u32 = 63;

/// The waiting policy of one replica.
#[derive(Debug, Default)]
pub(crate) struct BatchWindow {
    open: Option<OpenWindow>,
    /// The number of batches that follow a timeout without a wait.
    backoff: u32,
    /// How many of those remain.
    skips: u32,
}

#[derive(Debug)]
struct OpenWindow {
    /// The number of requests that end the wait.
    callers: usize,
    end: Instant,
    /// Requests with an earlier deadline do not wait.
    deadline_min: Instant,
    has_waited: bool,
}

/// What a replica does with its queue.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Score,
    /// Sets a timer for this duration, and waits.
    StartWaiting(Duration),
    KeepWaiting,
}

impl BatchWindow {
    /// Opens the window after a call, during which `callers` requests were in flight. It lasts half of the fixed cost: a longer
    /// wait would cost the queued requests more than it saves the others.
    pub(crate) fn open(&mut self, callers: usize, fixed_cost: Duration, now: Instant) {
        if self.skips > 0 {
            self.skips -= 1;
            return;
        }
        self.open = Some(OpenWindow {
            callers,
            end: now + fixed_cost / 2,
            deadline_min: now + fixed_cost * 4,
            has_waited: false,
        });
    }

    /// Decides for a queue of requests with these deadlines.
    pub(crate) fn decide(
        &mut self,
        mut deadlines: impl ExactSizeIterator<Item = Instant>,
        now: Instant,
    ) -> Decision {
        let Some(window) = &mut self.open else {
            return Decision::Score;
        };
        let is_complete = deadlines.len() >= window.callers;
        if !is_complete && now < window.end && deadlines.all(|it| it >= window.deadline_min) {
            return if std::mem::replace(&mut window.has_waited, true) {
                Decision::KeepWaiting
            } else {
                Decision::StartWaiting(window.end - now)
            };
        }
        if window.has_waited {
            self.skips = if is_complete { 0 } else { self.backoff };
            self.backoff = if is_complete { 0 } else { BACKOFF_MAX.min(2 * self.backoff + 1) };
        }
        self.open = None;
        Decision::Score
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    const COST: Duration = Duration::from_millis(10);

    fn decide(window: &mut BatchWindow, queued: usize, now: Instant) -> Decision {
        window.decide(repeat_n(now + Duration::from_secs(1), queued), now)
    }

    #[test]
    fn the_wait_ends_when_all_callers_are_back() {
        let mut window = BatchWindow::default();
        let now = Instant::now();
        window.open(3, COST, now);
        assert_eq!(decide(&mut window, 1, now), Decision::StartWaiting(COST / 2));
        assert_eq!(decide(&mut window, 2, now), Decision::KeepWaiting);
        assert_eq!(decide(&mut window, 3, now), Decision::Score);
    }

    #[test]
    fn a_single_caller_a_late_request_and_a_close_deadline_never_wait() {
        let mut window = BatchWindow::default();
        let now = Instant::now();
        window.open(1, COST, now);
        assert_eq!(decide(&mut window, 1, now), Decision::Score);
        window.open(3, COST, now);
        assert_eq!(decide(&mut window, 1, now + COST / 2), Decision::Score);
        window.open(3, COST, now);
        assert_eq!(window.decide([now + 2 * COST].into_iter(), now), Decision::Score);
    }

    #[test]
    fn waits_that_time_out_become_rare() {
        let mut window = BatchWindow::default();
        let now = Instant::now();
        let mut waited = Vec::new();
        for round in 0..200 {
            window.open(3, COST, now);
            let first = decide(&mut window, 1, now);
            assert_eq!(decide(&mut window, 2, now + COST), Decision::Score);
            if first != Decision::Score {
                waited.push(round);
            }
        }
        assert_eq!(waited, [0, 1, 3, 7, 15, 31, 63, 127, 191]);
    }
}
