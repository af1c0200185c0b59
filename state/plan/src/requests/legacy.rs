//! The response cache of cluster version 1. Each response has a second record that indexes it by age, and every new request
//! deletes two old ones.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::request::{EVICTIONS_PER_REQUEST, LegacyResponse, RETENTION_MICROS, RequestId};
use covey_state::machine::state_reader::Fault;
use covey_state::record::Record;

use super::{Outcome, Producers};
use crate::draft::Draft;

/// Stores the outcome and deletes a few old ones.
pub(super) fn record_outcome(draft: &mut Draft<'_>, id: &RequestId, outcome: &Outcome) -> Result<(), Fault> {
    let now = draft.now;
    draft.put(
        Key::Request(id.clone()),
        LegacyResponse {
            at: now,
            outcome: outcome.clone(),
        },
    );
    draft.put(Key::RequestAge(now, id.clone()), Record::Marker);
    let mut floors: BTreeMap<String, u64> = BTreeMap::new();
    for (producer, sequence) in delete(draft, EVICTIONS_PER_REQUEST)?.0 {
        let floor = floors.entry(producer).or_insert(sequence);
        *floor = (*floor).max(sequence);
    }
    for (producer, sequence) in floors {
        let key = Key::ProducerFloor(producer);
        let floor = draft
            .get::<u64>(&key)?
            .map_or(sequence, |stored| stored.max(sequence));
        draft.put(key, floor);
    }
    Ok(())
}

/// Deletes at most `limit` old responses after an upgrade from version 1; returns whether there may be more.
pub(crate) fn forget(draft: &mut Draft<'_>, producers: &mut Producers, limit: usize) -> Result<bool, Fault> {
    let (sequences, deleted) = delete(draft, limit)?;
    for (producer, sequence) in sequences {
        producers.advance_floor(draft, &producer, sequence)?;
    }
    Ok(deleted == limit)
}

/// Producers with the sequence numbers of their responses.
type ProducerSequences = Vec<(String, u64)>;

/// Deletes at most `limit` expired responses. Returns their producer sequence numbers and the total count.
fn delete(draft: &mut Draft<'_>, limit: usize) -> Result<(ProducerSequences, usize), Fault> {
    let horizon = draft.now.plus_micros(-RETENTION_MICROS);
    let mut old: Vec<(Timestamp, RequestId)> = Vec::new();
    let oldest = Key::RequestAge(Timestamp::MIN, RequestId::Unique(0, 0));
    draft.scan(&oldest, &mut |key, _| {
        let Key::RequestAge(at, id) = key else {
            return ControlFlow::Break(());
        };
        if at >= horizon || old.len() >= limit {
            return ControlFlow::Break(());
        }
        old.push((at, id));
        ControlFlow::Continue(())
    })?;
    let deleted = old.len();
    let mut sequences = Vec::new();
    for (at, id) in old {
        if let RequestId::Producer(producer, sequence, _) = &id {
            sequences.push((producer.clone(), *sequence));
        }
        draft.delete(Key::RequestAge(at, id.clone()));
        draft.delete(Key::Request(id));
    }
    Ok((sequences, deleted))
}
