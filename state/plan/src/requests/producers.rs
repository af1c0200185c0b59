//! Producer sequence numbers, and the floor up to which cached responses have expired.
//!
//! Invariant: a sequence number whose response has expired is at or below the floor, so its request is rejected.

use std::collections::BTreeMap;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::expiry::{
    Expiry, PRODUCER_RETENTION_MICROS, RESPONSE_BUCKET_MICROS, response_bucket,
};
use covey_state::machine::request::{Producer, RETENTION_MICROS};
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::record::{Record, WrongKind};

use crate::draft::Draft;

/// The sequence number up to which a producer's responses have expired at `now`, if any.
pub(super) fn floor(view: &dyn StateReader, producer: &str, now: Timestamp) -> Result<Option<u64>, Fault> {
    let stored = view.get(&Key::ProducerFloor(producer.to_owned()))?;
    let stored = stored.map(|record| read(record, now)).transpose()?;
    Ok(stored.and_then(|producer| producer.floor))
}

/// Decodes a producer's record, advancing the floor past all responses expired by `now`.
fn read(record: Record, now: Timestamp) -> Result<Producer, Fault> {
    let mut producer = match record {
        Record::Producer(producer) => producer,
        // The format of cluster version 1.
        Record::Number(floor) => Producer {
            floor: Some(floor),
            recent: Vec::new(),
            responded_at: now,
        },
        _ => return Err(Fault(Box::new(WrongKind { expected: "Producer" }))),
    };
    let cutoff = now.plus_micros(-RESPONSE_BUCKET_MICROS - RETENTION_MICROS);
    let expired = producer.recent.iter().take_while(|(bucket, _)| *bucket <= cutoff);
    let expired = expired.count();
    for (_, sequence) in producer.recent.drain(..expired) {
        producer.floor = producer.floor.max(Some(sequence));
    }
    Ok(producer)
}

/// The producers that a decision changes; each is written once, at its end.
pub(crate) struct Producers {
    now: Timestamp,
    by_name: BTreeMap<String, Producer>,
}

impl Producers {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            now,
            by_name: BTreeMap::new(),
        }
    }

    /// Loads a producer's record, scheduling expiry if it is new.
    fn get_or_insert(&mut self, draft: &mut Draft<'_>, name: &str) -> Result<&mut Producer, Fault> {
        if !self.by_name.contains_key(name) {
            let record = draft.view().get(&Key::ProducerFloor(name.to_owned()))?;
            if !matches!(record, Some(Record::Producer(_))) {
                draft.schedule_deletion(PRODUCER_RETENTION_MICROS, Expiry::Producer(name.to_owned()));
            }
            let initial = Producer {
                floor: None,
                recent: Vec::new(),
                responded_at: self.now,
            };
            let producer = record.map_or(Ok(initial), |record| read(record, self.now))?;
            self.by_name.insert(name.to_owned(), producer);
        }
        Ok(self.by_name.get_mut(name).expect("inserted above if missing"))
    }

    /// Records a response to this sequence number.
    pub(super) fn record_response(
        &mut self,
        draft: &mut Draft<'_>,
        name: &str,
        sequence: u64,
    ) -> Result<(), Fault> {
        let now = self.now;
        let bucket = response_bucket(self.now);
        let producer = self.get_or_insert(draft, name)?;
        producer.responded_at = now;
        match producer.recent.last_mut() {
            Some((newest, largest)) if *newest == bucket => *largest = sequence.max(*largest),
            _ => producer.recent.push((bucket, sequence)),
        }
        Ok(())
    }

    /// Records that the response to this sequence number was deleted.
    pub(super) fn advance_floor(
        &mut self,
        draft: &mut Draft<'_>,
        name: &str,
        sequence: u64,
    ) -> Result<(), Fault> {
        let producer = self.get_or_insert(draft, name)?;
        producer.floor = producer.floor.max(Some(sequence));
        Ok(())
    }

    /// Deletes a producer that has been idle for [`PRODUCER_RETENTION_MICROS`]; otherwise schedules the next check.
    pub(crate) fn expire_if_idle(&mut self, draft: &mut Draft<'_>, name: &str) -> Result<(), Fault> {
        let now = self.now;
        let expires_at = self
            .get_or_insert(draft, name)?
            .responded_at
            .plus_micros(PRODUCER_RETENTION_MICROS);
        if expires_at <= now {
            self.by_name.remove(name);
            draft.delete(Key::ProducerFloor(name.to_owned()));
        } else {
            draft.schedule_deletion(
                expires_at.micros() - now.micros(),
                Expiry::Producer(name.to_owned()),
            );
        }
        Ok(())
    }

    /// Writes the changed records.
    pub(super) fn put(self, draft: &mut Draft<'_>) {
        for (name, producer) in self.by_name {
            draft.put(Key::ProducerFloor(name), producer);
        }
    }
}
