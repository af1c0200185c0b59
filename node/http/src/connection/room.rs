//! How many connections clients may have at one time, all together and from one address.
//!
//! Everybody may have a multiple of what is left free, as with requests: one address alone gets nearly all, and there is always room for
//! the next. Invariant: a place is given back when it is dropped.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_runtime::memory::open_files_of_this_process;
use tokio::time::Instant;

/// The most connections, if the process may open enough files.
const CONNECTIONS_MAX: usize = 10_000;
/// The part of the files that connections may take: the stores have theirs.
const FILES_PART: usize = 2;
/// How many times the places that are left free one address may have.
const TIMES_FREE: usize = 8;
/// How often it is logged at most that connections are refused.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// The places for connections to a port. Clones share them.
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
    /// The connections that were refused since that was last told.
    refused: u64,
    told: Option<Instant>,
}

/// The place of one connection.
#[derive(Debug)]
pub struct Place {
    room: Room,
    from: String,
}

impl Room {
    /// The places that this process has.
    pub(crate) fn of_this_process() -> Self {
        let files = usize::try_from(open_files_of_this_process()).unwrap_or(usize::MAX);
        Self::new((files / FILES_PART).min(CONNECTIONS_MAX))
    }

    /// So many places.
    pub fn new(most: usize) -> Self {
        let taken = Mutex::default();
        Self(Arc::new(Places { most, taken }))
    }

    /// A place for a connection from this address, unless it or all together have enough.
    pub fn take(&self, from: String) -> Option<Place> {
        let mut taken = self.taken();
        let free = self.0.most.saturating_sub(taken.all);
        let own = taken.from.get(&from).copied().unwrap_or(0);
        // Who has no place yet gets the last one.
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
                "connections of clients are refused: there are too many"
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
        assert_eq!(others.len(), 12, "each of them gets one, to the last");
        drop((greedy, others));
        assert!(room.taken().from.is_empty(), "nobody is remembered");
        assert!(take("10.0.0.1").is_some());
    }
}
