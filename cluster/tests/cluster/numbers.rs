//! The state machine of these tests: names and numbers.

use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{ClockAhead, LogPosition, StateMachine};
use covey_state::{Change, Key, NodeId, Record, StateReader as _};
use covey_storage as storage;
use covey_storage::GroupBatch;

/// How far entries named `tomorrow` are ahead of the leader's clock.
pub(crate) const TOMORROW: Duration = Duration::from_secs(86_400);

/// While a test holds this lock, no state machine gets past an entry named `held`.
pub(crate) static HOLD: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Entries are `name=number`; the state is a map from names to numbers, and the response is the old number. `held` waits for
/// [`HOLD`], `count` adds to `count at INDEX`, and `panic on n1 n2` panics on those nodes after it has staged its change.
pub(crate) struct Numbers {
    pub(crate) node: NodeId,
}

impl StateMachine for Numbers {
    fn apply(&self, at: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, storage::Error> {
        // Encoded requests, which the split tests send, begin with a format byte.
        if entry.first().is_some_and(u8::is_ascii_control) {
            return covey_cluster::PlanMachine::new(covey_plan::plan).apply(at, entry, batch);
        }
        let entry = std::str::from_utf8(entry).unwrap();
        let (name, number) = entry.split_once('=').unwrap();
        if name == format!("fault on {}", self.node) {
            return Err(storage::Error::Injected("a test's fault"));
        }
        let number: u64 = number.parse().unwrap();
        if name == "held" {
            drop(HOLD.blocking_lock());
        }
        if name == "count" {
            let key = Key::ProducerFloor(format!("count at {}", at.index));
            let count = batch
                .get(&key)
                .unwrap()
                .map_or(0, |it| u64::try_from(it).unwrap());
            batch.stage(Change::Put(key, Record::Number(count + number)));
            return Ok(Bytes::new());
        }
        let key = Key::ProducerFloor(name.to_owned());
        let before = match batch.get(&key).unwrap() {
            Some(Record::Number(before)) => before.to_string(),
            _ => "none".to_owned(),
        };
        batch.stage(Change::Put(key, Record::Number(number)));
        let panics = name.starts_with("panic on") && name.contains(&self.node.to_string());
        assert!(!panics, "a test's panic");
        Ok(Bytes::from(before))
    }

    fn skip(&self, at: LogPosition, _: &[u8], batch: &mut GroupBatch) -> Result<Bytes, storage::Error> {
        batch.stage(Change::Put(Key::Skipped(at.index), Record::Marker));
        Ok(Bytes::new())
    }

    fn admit(&self, entry: &[u8]) -> Result<(), ClockAhead> {
        let by = TOMORROW;
        let limit = Duration::from_secs(10);
        if entry.starts_with(b"tomorrow=") {
            Err(ClockAhead { by, limit })
        } else {
            Ok(())
        }
    }
}
