//! Limits the started requests of one object if they queue where turns do not show it: at a model replica, a Python worker, a peer or a log.
//!
//! As in TCP Vegas, queueing is the latency above that without load. For example, a model takes 10 ms, and requests have 250 ms. Once they
//! queue for half of the difference, only as many start as queue for a third of it. The others wait in their lanes, where they are ordered
//! fairly and are cheap to shed. Latency that does not grow with concurrency, such as the distance to a quorum, limits nothing.

use std::time::Duration;

use tokio::time::Instant;

use super::average;

/// The smallest limit. At this concurrency, latency counts as that without load.
const LIMIT_MIN: u32 = 2;
/// A limit lapses if no request finishes for this long, and a timeout if no request has it.
const MEMORY: Duration = Duration::from_secs(2);
/// The slack is divided by these to get the queueing that starts a limit, that it aims at, and that ends it.
const START_DIVISOR: u32 = 2;
const TARGET_DIVISOR: u32 = 3;
const END_DIVISOR: u32 = 12;
/// A plateau ends when the average latency exceeds it by one part in this.
const PLATEAU_DIVISOR: u32 = 8;
/// The least slack, so that one caller's very short timeout does not throttle all others.
const SLACK_MIN: Duration = Duration::from_millis(30);
/// The weight of the newest sample in an average is one in this.
const SAMPLES: u32 = 8;
/// If a larger share of the requests is late, the latency without load is in doubt.
const LATE_SHARE_MAX: f64 = 0.5;
/// It is then assumed to be at most the average latency divided by this.
const DOUBTED_BASE_DIVISOR: u32 = 4;

/// A finished request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) latency: Duration,
    /// The number of requests that were running at its start, including itself.
    pub(super) concurrency: u32,
    pub(super) is_late: bool,
}

#[derive(Debug, Default)]
pub(super) struct Window {
    running: u32,
    /// The averages of the finished requests' latency, and of the number that was running at their start.
    latency: Duration,
    concurrency: f64,
    /// The recent share of requests that missed their deadlines.
    late_share: f64,
    /// The number of finished requests, up to `SAMPLES`.
    samples: u32,
    /// The latency without load.
    base: Duration,
    /// The latency of the last request that ran without load, as long as later ones have taken about as long. It shows at once that the
    /// object has become slower, such as after a failover.
    plateau: Duration,
    /// The shortest recent timeout that can be met, and when a request last had it.
    budget: Option<(Duration, Instant)>,
    limit: Option<Limit>,
    used_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
struct Limit {
    requests: u32,
    /// The latency that it aims at.
    target: Duration,
    set_at: Instant,
}

impl Window {
    pub(super) fn is_open(&self, now: Instant) -> bool {
        self.limit
            .is_none_or(|it| self.running < it.requests || now >= it.set_at + MEMORY)
    }

    pub(super) const fn is_in_use(&self) -> bool {
        self.running > 0
    }

    /// When a request last arrived.
    pub(super) const fn used_at(&self) -> Option<Instant> {
        self.used_at
    }

    /// The expected time from a request's start to its end.
    pub(super) fn latency(&self) -> Duration {
        self.limit.map_or(self.latency, |it| it.target.min(self.latency))
    }

    /// Records the timeout of a new request.
    pub(super) fn observe(&mut self, now: Instant, budget: Duration) {
        self.used_at = Some(now);
        let is_shortest = self.budget(now).is_none_or(|shortest| budget <= shortest);
        if is_shortest && can_meet(budget, self.base) {
            self.budget = Some((budget, now));
        }
    }

    /// Counts a request, and returns how many are running.
    pub(super) const fn start(&mut self) -> u32 {
        self.running += 1;
        self.running
    }

    pub(super) const fn finish_unmeasured(&mut self) {
        self.running -= 1;
    }

    pub(super) fn finish(&mut self, now: Instant, sample: Sample) {
        let Sample {
            latency, concurrency, ..
        } = sample;
        self.running -= 1;
        let weight = if self.latency.is_zero() { 1.0 } else { 1.0 / f64::from(SAMPLES) };
        self.concurrency += (f64::from(concurrency) - self.concurrency) * weight;
        self.latency = average(self.latency, latency, SAMPLES);
        self.late_share += (f64::from(sample.is_late) - self.late_share) / f64::from(SAMPLES);
        self.update_base(sample);
        self.plateau = if concurrency <= LIMIT_MIN { latency } else { self.plateau.min(latency) };
        if self.latency > self.plateau + self.plateau / PLATEAU_DIVISOR {
            self.plateau = Duration::ZERO;
        }
        self.limit = self.next_limit(now);
    }

    /// A base that is too low corrects itself, because the limit then falls until requests run without load. One that is too high would
    /// hide all queueing.
    fn update_base(&mut self, sample: Sample) {
        let is_unloaded = sample.concurrency <= LIMIT_MIN;
        if is_unloaded || self.base.is_zero() {
            self.base = average(self.base, sample.latency, SAMPLES);
        }
        self.base = self.base.min(self.latency);
        // The first requests may have waited for a model to load.
        if self.samples < SAMPLES {
            self.samples += 1;
            self.base = self.base.min(sample.latency);
        }
        if !is_unloaded && self.late_share > LATE_SHARE_MAX {
            self.base = self.base.min(self.latency / DOUBTED_BASE_DIVISOR);
        }
    }

    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive number of requests"
    )]
    fn next_limit(&self, now: Instant) -> Option<Limit> {
        let budget = self.budget(now).filter(|it| can_meet(*it, self.base))?;
        // Requests that end at their deadlines also take equally long, but because of load.
        let base = if can_meet(budget, self.plateau) {
            self.base.max(self.plateau)
        } else {
            self.base
        };
        let slack = budget.saturating_sub(base).max(SLACK_MIN);
        let queueing = self.latency.saturating_sub(base);
        let divisor = if self.limit.is_some() { END_DIVISOR } else { START_DIVISOR };
        if queueing < slack / divisor {
            return None;
        }
        let target = base + slack / TARGET_DIVISOR;
        let limit = self.concurrency * target.div_duration_f64(self.latency);
        Some(Limit {
            requests: (limit.ceil() as u32).max(LIMIT_MIN),
            target,
            set_at: now,
        })
    }

    fn budget(&self, now: Instant) -> Option<Duration> {
        let recent = self.budget.filter(|(_, at)| now < *at + MEMORY);
        recent.map(|(budget, _)| budget)
    }
}

/// Whether less load could help a request with this timeout, given the latency without load.
fn can_meet(budget: Duration, base: Duration) -> bool {
    budget > base + base / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Whether a window limits 60 clients after requests with these latencies in milliseconds: first alone, and then under that load.
    fn is_limited(alone: &[u64], loaded: &[u64]) -> bool {
        let now = Instant::now();
        let mut window = Window::default();
        for (latencies, concurrency) in [(alone, 1), (loaded, 60)] {
            for latency in latencies.iter().copied().map(Duration::from_millis) {
                window.observe(now, TIMEOUT);
                window.start();
                let sample = Sample {
                    latency,
                    concurrency,
                    is_late: concurrency > 1 && latency >= TIMEOUT,
                };
                window.finish(now, sample);
            }
        }
        window.limit.is_some_and(|it| it.requests < 40)
    }

    #[test]
    fn a_slow_first_request_does_not_hide_queueing() {
        let loaded = [[100, 300, 600].as_slice(), &[900; 40]].concat();
        assert!(is_limited(&[3_000], &loaded));
    }

    #[test]
    fn a_stall_without_load_does_not_hide_later_timeouts() {
        let alone = [[100; 20].as_slice(), &[30_000]].concat();
        assert!(is_limited(&alone, &[1_000; 60]));
    }

    #[test]
    fn a_distant_object_with_a_few_timeouts_is_not_limited() {
        let loaded = [700, 700, 700, 700, 700, 700, 700, 700, 700, 1_000].repeat(20);
        assert!(!is_limited(&[700; 20], &loaded));
    }
}
