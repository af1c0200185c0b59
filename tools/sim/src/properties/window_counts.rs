//! The counts of a state equal a recount of the requests that were applied to it: every row of an acknowledged push and every
//! acknowledged drift counter is counted once, and nothing that was not requested.
//!
//! A state is compared with the recount up to its own position: whenever a node starts, whenever a client reads, and on every
//! node at the end. A repeated request counts only at its first entry. A flush counts unless an earlier entry has a flush of the
//! same node with the same or a greater mark.

use std::collections::BTreeMap;

use covey_cluster::Consistency;

use super::{HighWaterMarks, Property, StepView};
use crate::event::{Applied, Counted, Event, Recounted};
use crate::ledger::{Counts, Flush, Ledger};

/// Compares the counts of states with a recount of the requests.
#[derive(Default)]
pub(super) struct WindowCountConsistency {
    /// The payload of each request.
    requested: BTreeMap<String, Counts>,
    /// The payload of each entry.
    entries: BTreeMap<u64, Counts>,
    /// The log index at which each request was first applied.
    request_indices: BTreeMap<String, u64>,
    /// The last entry that was acknowledged as counted, over time.
    acknowledged: HighWaterMarks,
}

/// The only key in [`HighWaterMarks`], because all entries are in one log.
const LOG: &str = "log";

impl Property for WindowCountConsistency {
    fn name(&self) -> &'static str {
        "windows equal a recount"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for event in step.events {
            match event {
                Event::Requested { request, counts } => {
                    self.requested.insert(request.clone(), counts.clone());
                }
                Event::Applied(applied) => self.record_applied(applied)?,
                Event::Counted(counted) => self.acknowledge(counted)?,
                Event::Started { node, durable, .. } => {
                    self.compare(durable.applied, &durable.ledger)
                        .map_err(|details| format!("{node} starts with incorrect counts: {details}"))?;
                }
                Event::Recounted(read) => self.check_read(read)?,
                Event::Stopped { .. }
                | Event::VotersRequested { .. }
                | Event::Placed { .. }
                | Event::LetGo { .. }
                | Event::Forgot { .. }
                | Event::Granted { .. }
                | Event::Appended(_)
                | Event::Read(_) => {}
            }
        }
        Ok(())
    }
}

impl WindowCountConsistency {
    fn record_applied(&mut self, applied: &Applied) -> Result<(), String> {
        let Some(counts) = &applied.counts else {
            return Ok(());
        };
        if self.requested.get(&applied.request) != Some(counts) {
            return Err(format!("{applied:?} does not match any request"));
        }
        if !self.request_indices.contains_key(&applied.request) {
            self.request_indices
                .insert(applied.request.clone(), applied.index);
            self.entries.insert(applied.index, counts.clone());
        }
        Ok(())
    }

    fn acknowledge(&mut self, counted: &Counted) -> Result<(), String> {
        let Some(index) = self.request_indices.get(&counted.request) else {
            return Err(format!("{counted:?} was never applied"));
        };
        let is_counted = match self.entries.get(index) {
            Some(Counts::Rows(rows)) => counted.accepted == Some(rows.len() as u64),
            Some(Counts::Flush(flush)) => self.is_counted(flush),
            None => false,
        };
        if !is_counted {
            return Err(format!("{counted:?} is not counted"));
        }
        self.acknowledged.record(LOG, counted.answered, *index);
        Ok(())
    }

    /// Whether some entry counts this flush.
    fn is_counted(&self, flush: &Flush) -> bool {
        self.flushes(u64::MAX)
            .any(|counted| (counted.node, counted.mark) == (flush.node, flush.mark))
    }

    /// The flushes that count, up to an entry.
    fn flushes(&self, through: u64) -> impl Iterator<Item = &Flush> {
        let mut marks: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        self.entries
            .range(..=through)
            .filter_map(move |(_, counts)| match counts {
                Counts::Flush(flush) if marks.get(&flush.node) < Some(&flush.mark) => {
                    marks.insert(flush.node, flush.mark);
                    Some(flush)
                }
                Counts::Flush(_) | Counts::Rows(_) => None,
            })
    }

    /// Compares the counts of a state with the recount up to its position.
    fn compare(&self, through: u64, actual: &Ledger) -> Result<(), String> {
        let mut expected = Ledger::default();
        for (_, counts) in self.entries.range(..=through) {
            if let Counts::Rows(rows) = counts {
                rows.iter().for_each(|row| expected.add_row(row));
            }
        }
        self.flushes(through)
            .for_each(|flush| expected.add_counters(&flush.counters));
        expected.count_windows();
        let difference = actual.difference(&expected);
        difference.map_or(Ok(()), |details| Err(format!("at entry {through} {details}")))
    }

    fn check_read(&self, read: &Recounted) -> Result<(), String> {
        let floor = self.acknowledged.before(LOG, read.invoked);
        if read.consistency == Consistency::Linearizable && read.index < floor {
            return Err(format!("{read:?} although entry {floor} was acknowledged before"));
        }
        self.compare(read.index, &read.ledger)
            .map_err(|details| format!("{} returns incorrect counts: {details}", read.node))
    }
}

#[cfg(test)]
mod tests {
    use covey_state::NodeId;

    use super::*;
    use crate::event::Durable;
    use crate::ledger::{Counters, Fact, KEYS};
    use crate::sim_time::SimTime;

    /// The property under test, and the log whose entries are reported to it.
    #[derive(Default)]
    struct Fixture {
        property: WindowCountConsistency,
        /// The counts of a correct state.
        state: Ledger,
        entries: u64,
    }

    impl Fixture {
        fn emit(&mut self, event: Event) -> Result<(), String> {
            let step = StepView {
                now: SimTime::START,
                events: &[event],
                nodes: &[],
                skew: 0.0,
                replication: 3,
            };
            self.property.check(&step)
        }

        fn submit(&mut self, request: &str, counts: &Counts) {
            let request = request.to_owned();
            let counts = counts.clone();
            self.emit(Event::Requested { request, counts }).unwrap();
        }

        fn apply(&mut self, request: &str, counts: &Counts) -> Result<(), String> {
            self.entries += 1;
            self.emit(Event::Applied(Applied {
                node: NodeId::new(1),
                index: self.entries,
                term: 1,
                entry: 0,
                answer: 0,
                request: request.to_owned(),
                made: None,
                counts: Some(counts.clone()),
            }))
        }

        fn acknowledge(&mut self, request: &str, accepted: Option<u64>) -> Result<(), String> {
            self.emit(Event::Counted(Counted {
                request: request.to_owned(),
                accepted,
                answered: SimTime::from_ms(1),
            }))
        }

        /// Reports that a node has started with this state.
        fn start(&mut self, applied: u64, ledger: Ledger) -> Result<(), String> {
            self.emit(Event::Started {
                node: NodeId::new(2),
                incarnation: 1,
                durable: Durable {
                    applied,
                    ledger,
                    ..Durable::default()
                },
            })
        }

        fn read(&mut self, index: u64, ledger: Ledger) -> Result<(), String> {
            self.emit(Event::Recounted(Recounted {
                node: NodeId::new(1),
                consistency: Consistency::Linearizable,
                index,
                ledger,
                invoked: SimTime::from_ms(2),
            }))
        }
    }

    fn push(amounts: [i64; 2]) -> (Vec<Fact>, Counts) {
        let facts = amounts.map(|amount| Fact {
            key: KEYS[0].clone(),
            at: amount,
            amount,
        });
        (facts.to_vec(), Counts::Rows(facts.to_vec()))
    }

    fn flush(sequence: u64) -> Counts {
        Counts::Flush(Flush {
            node: 7,
            mark: (1, sequence),
            counters: Counters::from([("rows".to_owned(), sequence)]),
        })
    }

    /// One push in entry 1 and, as entry 2, its repeat; the flushes 1 and 2 in entries 3 and 4, and 1 again in entry 5.
    fn setup() -> Fixture {
        let mut fixture = Fixture::default();
        let (rows, pushed) = push([3, 4]);
        for (request, counts) in [
            ("push", &pushed),
            ("push", &pushed),
            ("first", &flush(1)),
            ("second", &flush(2)),
            ("first again", &flush(1)),
        ] {
            fixture.submit(request, counts);
            fixture.apply(request, counts).unwrap();
        }
        fixture.acknowledge("push", Some(2)).unwrap();
        fixture.acknowledge("first again", None).unwrap();
        rows.iter().for_each(|row| fixture.state.add_row(row));
        fixture
            .state
            .add_counters(&Counters::from([("rows".to_owned(), 3)]));
        fixture.state.count_windows();
        fixture
    }

    #[test]
    fn each_request_is_counted_once() {
        let mut fixture = setup();
        let state = fixture.state.clone();
        fixture.read(5, state.clone()).unwrap();
        fixture.start(5, state).unwrap();
        fixture.start(0, Ledger::default()).unwrap();
    }

    #[test]
    fn incorrect_counts_are_detected() {
        let mut fixture = setup();
        let good = fixture.state.clone();
        let mut assert_detected = |fragment: &str, change: fn(&mut Ledger)| {
            let mut corrupted = good.clone();
            change(&mut corrupted);
            let error = fixture.start(5, corrupted.clone()).unwrap_err();
            assert!(error.contains(fragment), "{error}");
            assert!(fixture.read(5, corrupted).is_err());
        };
        assert_detected("row", |state| drop(state.rows.pop_first()));
        assert_detected("row", |state| {
            state.rows.values_mut().for_each(|times| *times += 1);
        });
        assert_detected("window", |state| drop(state.windows.pop_first()));
        assert_detected("window", |state| {
            state.windows.values_mut().for_each(|sum| *sum += 1);
        });
        assert_detected("drift counter", |state| drop(state.counters.pop_first()));
        assert_detected("drift counter", |state| {
            state.counters.values_mut().for_each(|number| *number += 1);
        });
        assert_detected("TILES", |state| state.broken.push("TILES".to_owned()));
    }

    #[test]
    fn state_behind_or_ahead_of_its_index_is_detected() {
        let mut fixture = setup();
        let state = fixture.state.clone();
        assert!(fixture.start(3, state).is_err());
        assert!(fixture.start(5, Ledger::default()).is_err());
    }

    #[test]
    fn unrequested_counts_are_detected() {
        let mut fixture = setup();
        let (_, counts) = push([5, 6]);
        assert!(fixture.apply("stranger", &counts).is_err());
        assert!(fixture.apply("push", &counts).is_err());
    }

    #[test]
    fn acknowledged_requests_must_be_counted() {
        let mut fixture = setup();
        fixture.submit("lost", &push([5, 6]).1);
        assert!(fixture.acknowledge("lost", Some(2)).is_err());
        assert!(fixture.acknowledge("push", Some(1)).is_err());
        fixture.submit("late", &flush(3));
        fixture.apply("late", &flush(3)).unwrap();
        fixture.acknowledge("late", None).unwrap();
        fixture.submit(
            "too late",
            &Counts::Flush(Flush {
                node: 7,
                mark: (0, 9),
                counters: Counters::default(),
            }),
        );
        let early = fixture.property.requested["too late"].clone();
        fixture.apply("too late", &early).unwrap();
        assert!(fixture.acknowledge("too late", None).is_err());
        // The last acknowledged entry is the sixth.
        let behind = fixture.state.clone();
        assert!(
            fixture
                .read(5, behind)
                .unwrap_err()
                .contains("acknowledged before")
        );
    }
}
