//! The wall clock of this node, and whether it can be trusted. The state machine never reads a clock: requests carry their time,
//! and the clock of a group follows the latest request. So a node with a wrong clock must not write.
//!
//! The time of another node's clock is stored together with this node's monotonic clock. So a change of this node's clock shows
//! at once, and a change of another one after the next exchange, which the membership module does.
//!
//! Invariant: a node with a suspect clock provides no time for writes; see [`ClockAssessment`] for the criteria.

mod admission;
mod assessment;
mod skew;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_cluster::ClockAhead;
use covey_state::{NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub use admission::TimedMachine;
pub use assessment::{ClockAssessment, Offset};
pub use skew::Skew;

/// How long a peer's clock sample stays valid. This spans several exchanges.
const SAMPLE_TTL: Duration = Duration::from_secs(10);
/// After a start, writes wait for the first exchange, but at most this long.
const FIRST_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Provides the time and checks it against other nodes. Clones share the samples.
#[derive(Debug, Clone)]
pub struct Clock {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    node: NodeId,
    limit: Duration,
    started: Instant,
    samples: Mutex<BTreeMap<NodeId, ClockSample>>,
    /// Whether the other clocks were read since the start, or there are none.
    compared: watch::Sender<bool>,
}

/// A reading of a peer's clock.
#[derive(Debug, Clone, Copy)]
struct ClockSample {
    reading: Timestamp,
    /// The middle of the round trip.
    at: Instant,
    /// Half of the round trip, which is the largest error.
    uncertainty: Duration,
}

impl Clock {
    /// The clock of `node`, which may differ from others by `limit`.
    pub fn new(node: NodeId, limit: Duration) -> Self {
        let shared = Shared {
            node,
            limit,
            started: Instant::now(),
            samples: Mutex::default(),
            compared: watch::Sender::new(false),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// The current time of this machine, for reads.
    pub fn now(&self) -> Timestamp {
        wall()
    }

    /// The current time for a write. Shortly after the start it waits until the other clocks have been read.
    ///
    /// # Errors
    ///
    /// [`Skew::Suspect`] if the clocks of other nodes differ too much.
    pub async fn stamp(&self) -> Result<Timestamp, Skew> {
        let mut compared = self.shared.compared.subscribe();
        if !*compared.borrow_and_update() {
            // The other nodes may be unreachable. In this case the leaders still check the time against their own clocks.
            let first_exchange = compared.wait_for(|compared| *compared);
            let _ = timeout_at(self.shared.started + FIRST_EXCHANGE_TIMEOUT, first_exchange).await;
        }
        let (now, assessment) = self.assess();
        if assessment.is_suspect() {
            let node = self.shared.node;
            let limit = self.shared.limit;
            return Err(Skew::Suspect {
                node,
                judgement: assessment,
                limit,
            });
        }
        Ok(now)
    }

    /// Checks whether a leader on this node may accept an entry with this time, according to the median of all known clocks.
    pub fn admit(&self, at: Timestamp) -> Result<(), ClockAhead> {
        let (now, assessment) = self.assess();
        let median = now.plus_micros(assessment.ahead_micros.saturating_neg());
        let ahead = at.micros().saturating_sub(median.micros());
        let by = Duration::from_micros(u64::try_from(ahead).unwrap_or(0));
        let limit = self.shared.limit;
        if by > limit {
            return Err(ClockAhead { by, limit });
        }
        Ok(())
    }

    /// The current assessment of this node's clock.
    pub fn assessment(&self) -> ClockAssessment {
        self.assess().1
    }

    /// The offsets of this clock from each recently sampled peer.
    pub fn offsets(&self) -> BTreeMap<NodeId, Offset> {
        self.offsets_at(wall(), Instant::now())
    }

    /// Records a peer's clock reading for a request sent at `sent_at`.
    pub fn record_sample(&self, node: NodeId, reading: Timestamp, sent_at: Instant) {
        let uncertainty = sent_at.elapsed() / 2;
        let sample = ClockSample {
            reading,
            at: sent_at + uncertainty,
            uncertainty,
        };
        self.lock().insert(node, sample);
    }

    /// Records that all other clocks were read, or that there are none.
    pub fn mark_compared(&self) {
        self.shared.compared.send_replace(true);
    }

    fn assess(&self) -> (Timestamp, ClockAssessment) {
        let now = wall();
        let offsets: Vec<Offset> = self.offsets_at(now, Instant::now()).into_values().collect();
        let limit = i64::try_from(self.shared.limit.as_micros()).unwrap_or(i64::MAX);
        (now, ClockAssessment::from_offsets(&offsets, limit))
    }

    fn offsets_at(&self, wall: Timestamp, now: Instant) -> BTreeMap<NodeId, Offset> {
        let mut sampled = self.lock();
        sampled.retain(|_, sampled| now.saturating_duration_since(sampled.at) < SAMPLE_TTL);
        sampled
            .iter()
            .map(|(node, sampled)| (*node, sampled.offset(wall, now)))
            .collect()
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<NodeId, ClockSample>> {
        self.shared.samples.lock()
    }
}

impl ClockSample {
    /// The offset of a clock that reads `wall` at the time `now`.
    fn offset(&self, wall: Timestamp, now: Instant) -> Offset {
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let other = self
            .reading
            .plus_micros(micros(now.saturating_duration_since(self.at)));
        Offset {
            ahead_micros: wall.micros().saturating_sub(other.micros()),
            uncertainty_micros: micros(self.uncertainty),
        }
    }
}

/// The time of this machine's clock.
fn wall() -> Timestamp {
    let micros = match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => i64::try_from(since.as_micros()).unwrap_or(i64::MAX),
        Err(before) => -i64::try_from(before.duration().as_micros()).unwrap_or(i64::MAX),
    };
    let now = Timestamp::from_micros(micros);
    fail::fail_point!("clock::wall", |seconds| {
        let ahead: i64 = seconds.and_then(|text| text.parse().ok()).unwrap_or(0);
        now.plus_micros(ahead * 1_000_000)
    });
    now
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);
    const DAY_MICROS: i64 = 86_400_000_000;

    fn clock() -> Clock {
        let clock = Clock::new(NodeId::new(1), LIMIT);
        clock.mark_compared();
        clock
    }

    /// Two other nodes report a time that is later by this much.
    fn report_peer_offset(clock: &Clock, later_micros: i64) {
        for node in [2, 3].map(NodeId::new) {
            clock.record_sample(node, clock.now().plus_micros(later_micros), Instant::now());
        }
    }

    #[tokio::test]
    async fn skewed_clock_rejects_writes_with_a_reason() {
        let clock = clock();
        assert!(clock.stamp().await.is_ok(), "no peer has been sampled");
        report_peer_offset(&clock, -DAY_MICROS);
        let message = clock.stamp().await.unwrap_err().to_string();
        for part in ["node n1", "86400.0 s ahead", "2 of the 2", "10.0 s", "NTP"] {
            assert!(message.contains(part), "{message}");
        }
        report_peer_offset(&clock, 1_000_000);
        assert!(clock.stamp().await.is_ok(), "the others differ by a second only");
    }

    #[tokio::test]
    async fn leader_checks_entries_against_the_median_clock() {
        let clock = clock();
        let tomorrow = clock.now().plus_micros(DAY_MICROS);
        assert!(clock.admit(clock.now()).is_ok());
        let ahead = clock.admit(tomorrow).unwrap_err();
        assert!(ahead.by > Duration::from_secs(86_000), "{ahead}");
        // This node's clock is a day behind, and it knows that from the others.
        report_peer_offset(&clock, DAY_MICROS);
        assert!(clock.admit(tomorrow).is_ok());
    }

    #[tokio::test]
    async fn first_write_waits_for_the_first_exchange_with_a_timeout() {
        let clock = Clock::new(NodeId::new(1), LIMIT);
        let mut waiting = Box::pin(clock.stamp());
        assert!(futures::poll!(&mut waiting).is_pending());
        report_peer_offset(&clock, DAY_MICROS);
        clock.mark_compared();
        assert!(waiting.await.is_err(), "the peers have been sampled");

        let isolated = Clock::new(NodeId::new(1), LIMIT);
        let late = isolated.shared.started + FIRST_EXCHANGE_TIMEOUT;
        assert!(isolated.stamp().await.is_ok());
        assert!(Instant::now() >= late);
    }

    #[tokio::test]
    async fn peer_samples_expire() {
        let clock = clock();
        report_peer_offset(&clock, 0);
        let soon = Instant::now() + SAMPLE_TTL / 2;
        assert_eq!(clock.offsets_at(clock.now(), soon).len(), 2);
        assert_eq!(clock.offsets_at(clock.now(), soon + SAMPLE_TTL).len(), 0);
    }
}
