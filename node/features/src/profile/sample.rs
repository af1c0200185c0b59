//! A bounded, uniform sample of a view's events, and the newest of them. Pure.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};

use covey_state::{Timestamp, Value};

/// The number of newest events that are kept.
const NEWEST_EVENTS: usize = 10;
/// The maximum size of the sampled values.
const SAMPLE_BYTES_MAX: usize = 16 << 20;

/// An event time, and a value for each column of the scan.
pub(super) type Event = (Timestamp, Vec<Value>);

/// Gives each event a pseudorandom rank, and keeps those with the lowest.
#[derive(Default)]
pub(super) struct Sample {
    /// The number of events that were offered.
    pub(super) events: u64,
    pub(super) oldest: Option<Timestamp>,
    /// The size of the sampled values.
    pub(super) bytes: usize,
    events_max: usize,
    /// The lowest rank that was evicted.
    evicted: Option<u64>,
    by_rank: BTreeMap<u64, Event>,
    by_time: BTreeMap<(Timestamp, u64), Event>,
}

impl Sample {
    pub(super) fn new(events_max: usize) -> Self {
        Self {
            events_max,
            ..Self::default()
        }
    }

    /// Counts an event. Its values are only built if it is kept.
    pub(super) fn offer(&mut self, at: Timestamp, values: impl Fn() -> Vec<Value>) {
        self.events += 1;
        self.oldest = Some(self.oldest.map_or(at, |oldest| oldest.min(at)));
        if self.by_time.len() == NEWEST_EVENTS
            && self.by_time.keys().next().is_some_and(|first| first.0 <= at)
        {
            self.by_time.pop_first();
        }
        if self.by_time.len() < NEWEST_EVENTS {
            self.by_time.insert((at, self.events), (at, values()));
        }
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.events);
        let rank = hasher.finish();
        if self.evicted.is_some_and(|evicted| rank >= evicted) {
            return;
        }
        let kept = values();
        self.bytes += bytes(&kept);
        self.by_rank.insert(rank, (at, kept));
        while (self.by_rank.len() > self.events_max || self.bytes > SAMPLE_BYTES_MAX)
            && let Some((highest, (_, dropped))) = self.by_rank.pop_last()
        {
            self.bytes -= bytes(&dropped);
            self.evicted = Some(highest);
        }
    }

    /// The sampled events, and the newest ones in descending order of time.
    pub(super) fn into_events(self) -> (Vec<Event>, Vec<Event>) {
        (
            self.by_rank.into_values().collect(),
            self.by_time.into_values().rev().collect(),
        )
    }
}

fn bytes(values: &[Value]) -> usize {
    size_of_val(values) + values.iter().map(Value::content_bytes).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_covers_all_events_evenly_and_keeps_the_newest() {
        let mut sample = Sample::new(1_000);
        for micros in 0..20_000 {
            sample.offer(Timestamp::from_micros(micros), Vec::new);
        }
        assert_eq!(sample.events, 20_000);
        let (sampled, newest) = sample.into_events();
        assert_eq!(sampled.len(), 1_000);
        for quarter in 0..4 {
            let found = sampled.iter().filter(|(at, _)| at.micros() / 5_000 == quarter);
            assert!((190..310).contains(&found.count()));
        }
        assert!(
            newest
                .iter()
                .map(|(at, _)| at.micros())
                .eq((19_990..20_000).rev())
        );
    }

    #[test]
    fn large_events_shrink_the_sample() {
        let mut sample = Sample::new(1_000);
        for _ in 0..40 {
            sample.offer(Timestamp::default(), || vec![Value::String("x".repeat(1 << 20))]);
        }
        assert_eq!(sample.into_events().0.len(), 15);
    }
}
