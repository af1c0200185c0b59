//! Items with one writer each, whose values only increase.

use std::time::Duration;

use covey_proto::v1;
use parking_lot::{Mutex, MutexGuard};

use super::catalog::CELLS;
use crate::client::{CallError, Client, SequencedPush, rows};
use crate::history::{Call, OpResponse, Outcome};
use crate::waiting::pause;

/// Maximum attempts after all faults have been repaired.
pub(super) const TRIES_MAX: usize = 60;
/// The pause between two attempts.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The state of an item, as known to its writer.
#[derive(Debug, Clone, Default)]
pub(super) struct WriterState {
    value: u64,
    /// The time of the first attempt to write `value`, if that write may still take effect.
    ///
    /// Until it is resolved, the client writes no other value; otherwise a late write could legally decrease the value.
    pending_since: Option<u64>,
    /// The log positions of the last acknowledged write.
    pub(super) positions: Vec<v1::LogPosition>,
}

/// The items of a workload, one for each client.
pub(super) struct MonotonicItems {
    workload: &'static str,
    items: Vec<Mutex<WriterState>>,
}

impl MonotonicItems {
    /// Creates an item for each of `clients` clients.
    pub(super) fn new(workload: &'static str, clients: usize) -> Self {
        let items = (0..clients).map(|_| Mutex::default()).collect();
        Self { workload, items }
    }

    /// The number of items.
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// The name of a client's item.
    pub(super) fn item(&self, number: usize) -> String {
        format!("{}-{number}", self.workload)
    }

    /// Locks the writer's state of an item.
    pub(super) fn writer(&self, number: usize) -> MutexGuard<'_, WriterState> {
        self.items[number].lock()
    }

    /// Writes the next value, or retries the last one if its outcome is unknown. Returns whether the write was acknowledged.
    pub(super) async fn write(&self, client: &mut Client) -> bool {
        let number = client.number();
        let now = client.now_us();
        let (value, called_us) = {
            let mut state = self.writer(number);
            if state.pending_since.is_none() {
                state.value += 1;
            }
            (state.value, *state.pending_since.get_or_insert(now))
        };
        let item = self.item(number);
        let push = SequencedPush {
            view: CELLS,
            rows: rows(
                std::slice::from_ref(&item),
                &[("value", vec![value.cast_signed()])],
            ),
            producer: item.clone(),
            sequence: value,
        };
        let (positions, outcome) = match client.push_until_known(&push).await {
            Ok(positions) => (
                Some(positions),
                Outcome::Ok {
                    answer: OpResponse::Done,
                },
            ),
            // The write can no longer take effect, so the next value may follow, whether this one took effect or not.
            Err(expired @ CallError::Forgotten(_)) => (None, expired.into_write_outcome()),
            Err(_) => return false,
        };
        let acknowledged = positions.is_some();
        {
            let mut state = self.writer(number);
            state.positions = positions.unwrap_or_else(|| state.positions.clone());
            state.pending_since = None;
        }
        client.record(self.workload, &item, Call::Write { value }, called_us, outcome);
        acknowledged
    }

    /// Resolves a client's pending write, after all faults have been repaired.
    pub(super) async fn resolve_pending(&self, client: &mut Client) {
        for _ in 0..TRIES_MAX {
            client.switch_node();
            if self.writer(client.number()).pending_since.is_none() || self.write(client).await {
                return;
            }
            pause(RETRY_INTERVAL).await;
        }
    }
}
