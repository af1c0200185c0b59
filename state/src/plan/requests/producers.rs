//! Producer sequence numbers, and the floor up to which cached responses have expired.
//!
//! Invariant: a sequence number whose response has expired is at or below the floor, so its request is rejected.

use std::collections::BTreeMap;

use crate::due::{ANSWERS_SPAN_MICROS, Due, PRODUCERS_KEPT_MICROS, answers_span};
use crate::id::Timestamp;
use crate::key::Key;
use crate::plan::draft::Draft;
use crate::record::{Record, WrongKind};
use crate::request::{Producer, RETENTION_MICROS};
use crate::state_reader::{Fault, StateReader};

/// The sequence number up to which a producer's responses have expired at `now`, if any.
pub(super) fn floor(view: &dyn StateReader, producer: &str, now: Timestamp) -> Result<Option<u64>, Fault> {
    let known = view.get(&Key::ProducerFloor(producer.to_owned()))?;
    let known = known.map(|record| read(record, now)).transpose()?;
    Ok(known.and_then(|producer| producer.floor))
}

/// Decodes a producer's record, advancing the floor past all responses expired by `now`.
fn read(record: Record, now: Timestamp) -> Result<Producer, Fault> {
    let mut producer = match record {
        Record::Producer(producer) => producer,
        // The format of cluster version 1.
        Record::Number(floor) => Producer {
            floor: Some(floor),
            recent: Vec::new(),
            answered_at: now,
        },
        _ => return Err(Fault(Box::new(WrongKind { expected: "Producer" }))),
    };
    let forgotten = now.plus_micros(-ANSWERS_SPAN_MICROS - RETENTION_MICROS);
    let passed = producer.recent.iter().take_while(|(span, _)| *span <= forgotten);
    let passed = passed.count();
    for (_, sequence) in producer.recent.drain(..passed) {
        producer.floor = producer.floor.max(Some(sequence));
    }
    Ok(producer)
}

/// The producers that a decision changes; each is written once, at its end.
pub(in crate::plan) struct Producers {
    now: Timestamp,
    known: BTreeMap<String, Producer>,
}

impl Producers {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            now,
            known: BTreeMap::new(),
        }
    }

    /// Loads a producer's record, scheduling expiry if it is new.
    fn of(&mut self, draft: &mut Draft<'_>, name: &str) -> Result<&mut Producer, Fault> {
        if !self.known.contains_key(name) {
            let record = draft.view().get(&Key::ProducerFloor(name.to_owned()))?;
            if !matches!(record, Some(Record::Producer(_))) {
                draft.let_go_after(PRODUCERS_KEPT_MICROS, Due::Producer(name.to_owned()));
            }
            let unknown = Producer {
                floor: None,
                recent: Vec::new(),
                answered_at: self.now,
            };
            let producer = record.map_or(Ok(unknown), |record| read(record, self.now))?;
            self.known.insert(name.to_owned(), producer);
        }
        Ok(self
            .known
            .get_mut(name)
            .expect("inserted above if missing"))
    }

    /// Records a response to this sequence number.
    pub(super) fn answered(&mut self, draft: &mut Draft<'_>, name: &str, sequence: u64) -> Result<(), Fault> {
        let (now, span) = (self.now, answers_span(self.now));
        let producer = self.of(draft, name)?;
        producer.answered_at = now;
        match producer.recent.last_mut() {
            Some((newest, largest)) if *newest == span => *largest = sequence.max(*largest),
            _ => producer.recent.push((span, sequence)),
        }
        Ok(())
    }

    /// Records that the response to this sequence number was deleted.
    pub(super) fn forgotten(
        &mut self,
        draft: &mut Draft<'_>,
        name: &str,
        sequence: u64,
    ) -> Result<(), Fault> {
        let producer = self.of(draft, name)?;
        producer.floor = producer.floor.max(Some(sequence));
        Ok(())
    }

    /// Deletes a producer that has been idle for [`PRODUCERS_KEPT_MICROS`]; otherwise schedules the next check.
    pub(in crate::plan) fn forget_if_silent(
        &mut self,
        draft: &mut Draft<'_>,
        name: &str,
    ) -> Result<(), Fault> {
        let now = self.now;
        let goes_at = self
            .of(draft, name)?
            .answered_at
            .plus_micros(PRODUCERS_KEPT_MICROS);
        if goes_at <= now {
            self.known.remove(name);
            draft.delete(Key::ProducerFloor(name.to_owned()));
        } else {
            draft.let_go_after(goes_at.micros() - now.micros(), Due::Producer(name.to_owned()));
        }
        Ok(())
    }

    /// Writes the changed records.
    pub(super) fn put(self, draft: &mut Draft<'_>) {
        for (name, producer) in self.known {
            draft.put(Key::ProducerFloor(name), producer);
        }
    }
}
