//! Limits concurrent client connections, in total and per address.
//!
//! As with requests, an address may hold a multiple of the free slots, so a lone address gets nearly all of them but leaves
//! capacity for the next. Invariant: a permit is released on drop.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_runtime::memory::open_files_of_this_process;
use tokio::time::Instant;

/// The maximum number of connections, if the open file limit allows.
const CONNECTIONS_MAX: usize = 10_000;
/// Connections may use 1/N of the open file limit. The rest is for storage.
const FILES_PART: usize = 2;
/// The per-address limit, as a multiple of the free slots.
const TIMES_FREE: usize = 8;
/// The minimum interval between warnings about rejected connections.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Limits the connections to a port. Clones share state.
#[derive(Debug, Clone)]
pub struct Room(Arc<Places>);

#[derive(Debug)]
struct Places {
    most: usize,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    all: usize,
    /// The connections of each address that has any.
    from: HashMap<String, usize>,
    /// The connections rejected since the last warning.
    refused: u64,
    told: Option<Instant>,
}

/// A permit for one connection.
#[derive(Debug)]
pub struct Place {
    room: Room,
    from: String,
}

impl Room {
    /// A limiter sized for this process's open file limit.
    pub(crate) fn of_this_process() -> Self {
        let files = usize::try_from(open_files_of_this_process()).unwrap_or(usize::MAX);
        Self::new((files / FILES_PART).min(CONNECTIONS_MAX))
    }

    /// A limiter with the given total limit.
    pub fn new(most: usize) -> Self {
        let taken = Mutex::default();
        Self(Arc::new(Places { most, taken }))
    }

    /// Acquires a permit for this address, unless the per-address or total limit is reached.
    pub fn take(&self, from: String) -> Option<Place> {
        let mut taken = self.taken();
        let free = self.0.most.saturating_sub(taken.all);
        let own = taken.from.get(&from).copied().unwrap_or(0);
        // An address without a connection may take the last slot.
        if free == 0 || own >= (TIMES_FREE * (free - 1)).max(1) {
            taken.refuse((&from, own));
            return None;
        }
        taken.all += 1;
        *taken.from.entry(from.clone()).or_default() += 1;
        drop(taken);
        let room = self.clone();
        Some(Place { room, from })
    }

    /// Ignores poisoning, because no code panics while it holds the lock.
    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.0.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Taken {
    fn refuse(&mut self, (from, own): (&str, usize)) {
        self.refused += 1;
        if self.told.is_none_or(|told| told.elapsed() >= TELL_EVERY) {
            let (refused, all) = (std::mem::take(&mut self.refused), self.all);
            tracing::warn!(
                from,
                own,
                all,
                refused,
                "rejecting client connections: limit reached"
            );
            self.told = Some(Instant::now());
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.room.taken();
        taken.all -= 1;
        if let Some(own) = taken.from.get_mut(&self.from) {
            *own -= 1;
            if *own == 0 {
                taken.from.remove(&self.from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_every_connection_of_a_node() {
        let room = Room::new(100);
        let take = |from: &str| room.take(from.to_owned());
        let greedy: Vec<Place> = std::iter::from_fn(|| take("10.0.0.1")).collect();
        assert_eq!(greedy.len(), 88);
        let others: Vec<Place> = (2..).map_while(|host| take(&format!("10.0.0.{host}"))).collect();
        assert_eq!(others.len(), 12, "each other address gets one until none are left");
        drop((greedy, others));
        assert!(room.taken().from.is_empty(), "no address is still tracked");
        assert!(take("10.0.0.1").is_some());
    }
}
