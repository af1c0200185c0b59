//! A memory budget that requests share, and the leases by which they reserve parts of it.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::byte_count::ByteCount;
use crate::error::Failure;

/// How long a client should wait before retrying a request that was rejected for lack of memory.
const ROOM_AFTER: Duration = Duration::from_millis(200);
/// How often a waiting request checks for free memory.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The purpose of a reservation, for error messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Purpose {
    /// What needs the memory, for instance "reading these features".
    pub what: &'static str,
    /// What the caller can do if the reservation can never fit.
    pub hint: &'static str,
}

/// The owner of a reservation: a request of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder<'a> {
    /// The name of the caller, who may have several requests.
    pub caller: &'a str,
    /// The id of the request, which may have several leases.
    pub request: u128,
}

impl<'a> Holder<'a> {
    /// A request with a new id, which no other lease shares.
    pub fn unnamed(caller: &'a str) -> Self {
        let request = Uuid::new_v4().as_u128();
        Self { caller, request }
    }
}

/// A memory budget. Clones are the same budget.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The purpose of the budget, for error messages.
    name: &'static str,
    total: u64,
    /// The limit for each caller.
    share: u64,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    all: u64,
    /// The reserved bytes of each caller and of each request; those without any have no entry.
    callers: HashMap<Arc<str>, u64>,
    requests: HashMap<u128, u64>,
}

/// A reservation in a budget, which is released when the lease is dropped.
#[derive(Debug)]
pub struct Lease {
    budget: Budget,
    caller: Arc<str>,
    request: u128,
    bytes: AtomicU64,
}

impl Budget {
    /// A budget of `total` bytes, of which each caller can reserve at most `share`.
    pub fn new(name: &'static str, total: u64, share: u64) -> Self {
        let taken = Mutex::default();
        Self(Arc::new(Shared {
            name,
            total,
            share: share.min(total),
            taken,
        }))
    }

    /// The limit for each caller.
    pub fn share(&self) -> u64 {
        self.0.share
    }

    /// The reserved bytes.
    pub fn used(&self) -> u64 {
        self.taken().all
    }

    /// Reserves `bytes`, or fails at once: with [`Failure::TooLarge`] if the request would exceed the limit for a caller,
    /// otherwise with [`Failure::Busy`].
    pub fn take(&self, holder: Holder<'_>, purpose: Purpose, bytes: u64) -> Result<Lease, Failure> {
        let mut taken = self.taken();
        let Holder { caller, request } = holder;
        let known = taken
            .callers
            .get_key_value(caller)
            .map(|(name, _)| Arc::clone(name));
        let lease = Lease {
            budget: self.clone(),
            caller: known.unwrap_or_else(|| caller.into()),
            request,
            bytes: AtomicU64::new(0),
        };
        // If the reservation fails, the lease holds nothing; it is dropped after the lock has been released.
        let added = self.add(&mut taken, &lease, (purpose, bytes));
        drop(taken);
        added.map(|()| lease)
    }

    /// Reserves `bytes`, and waits until the deadline if they may fit later. The caller must not hold other memory, or requests
    /// could block each other.
    pub async fn take_in_turn(
        &self,
        holder: Holder<'_>,
        purpose: Purpose,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Lease, Failure> {
        loop {
            match self.take(holder, purpose, bytes) {
                Err(Failure::Busy { .. }) if Instant::now() + LOOK_EVERY < deadline => {
                    // sleep: released leases send no event. Without a queue, a large request cannot block the smaller ones behind
                    // it.
                    sleep(LOOK_EVERY).await;
                }
                answer => return answer,
            }
        }
    }

    /// Adds `more` bytes to a lease.
    fn add(&self, taken: &mut Taken, lease: &Lease, (purpose, more): (Purpose, u64)) -> Result<(), Failure> {
        if more == 0 {
            return Ok(());
        }
        let Shared {
            name, total, share, ..
        } = &*self.0;
        let of_request = taken.requests.get(&lease.request).copied().unwrap_or(0);
        let needed = of_request.saturating_add(more);
        if needed > *share {
            let Purpose { what, hint } = purpose;
            return Err(Failure::TooLarge {
                what,
                needed: ByteCount(needed),
                limit: ByteCount(*share),
                hint,
            });
        }
        let of_caller = taken.callers.get(&lease.caller).copied().unwrap_or(0);
        let (full, limit) = match taken.all + more > *total {
            true => (format!("the memory for {name} of this node"), *total),
            false if of_caller + more > *share => (format!("the memory for {name} of one caller"), *share),
            false => {
                taken.all += more;
                *taken.callers.entry(Arc::clone(&lease.caller)).or_default() += more;
                *taken.requests.entry(lease.request).or_default() += more;
                lease.bytes.fetch_add(more, Ordering::Relaxed);
                return Ok(());
            }
        };
        let (limit, needed) = (ByteCount(limit), ByteCount(more));
        Err(Failure::Busy {
            what: format!("{full}, {limit}, of which {} needs {needed},", purpose.what),
            retry_after: ROOM_AFTER,
        })
    }

    fn give_back(&self, lease: &Lease, bytes: u64) {
        let mut taken = self.taken();
        taken.all -= bytes;
        subtract(&mut taken.callers, &lease.caller, bytes);
        subtract(&mut taken.requests, &lease.request, bytes);
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.0.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Subtracts bytes from an entry, and removes the entry if nothing is left.
fn subtract<K: Eq + Hash>(held: &mut HashMap<K, u64>, holder: &K, bytes: u64) {
    if let Some(left) = held.get_mut(holder) {
        *left -= bytes;
        if *left == 0 {
            held.remove(holder);
        }
    }
}

impl Lease {
    /// Reserves more bytes. On failure the lease is unchanged.
    pub fn grow(&self, purpose: Purpose, more: u64) -> Result<(), Failure> {
        let mut taken = self.budget.taken();
        self.budget.add(&mut taken, self, (purpose, more))
    }

    /// Changes the lease to exactly `bytes`. On failure it is unchanged.
    pub fn settle(&self, purpose: Purpose, bytes: u64) -> Result<(), Failure> {
        match bytes.checked_sub(self.bytes()) {
            Some(more) => self.grow(purpose, more),
            None => {
                self.shrink_to(bytes);
                Ok(())
            }
        }
    }

    /// Releases the bytes beyond `bytes`.
    pub fn shrink_to(&self, bytes: u64) {
        let surplus = self
            .bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |held| Some(held.min(bytes)))
            .map_or(0, |held| held.saturating_sub(bytes));
        if surplus > 0 {
            self.budget.give_back(self, surplus);
        }
    }

    /// Takes over the bytes of another lease of the same request and budget.
    pub fn absorb(&self, other: &Self) {
        debug_assert!(Arc::ptr_eq(&self.budget.0, &other.budget.0) && self.request == other.request);
        self.bytes
            .fetch_add(other.bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The reserved bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READING: Purpose = Purpose {
        what: "reading these features",
        hint: "ask for fewer rows",
    };

    fn busy(answer: &Result<Lease, Failure>) -> bool {
        matches!(answer, Err(Failure::Busy { .. }))
    }

    #[test]
    fn one_caller_cannot_take_all_and_what_is_dropped_comes_back() {
        let budget = Budget::new("requests", 100, 50);
        let first = budget.take(Holder::unnamed("ann"), READING, 30).unwrap();
        assert!(
            busy(&budget.take(Holder::unnamed("ann"), READING, 30)),
            "60 of 50 for one caller"
        );
        let second = budget.take(Holder::unnamed("bob"), READING, 50).unwrap();
        assert!(
            busy(&budget.take(Holder::unnamed("eve"), READING, 30)),
            "110 of 100 for all"
        );
        assert_eq!(budget.used(), 80);
        drop(second);
        assert_eq!(budget.used(), 30);
        drop(first);
        assert_eq!(budget.used(), 0);
        let taken = budget.taken();
        assert!(
            taken.callers.is_empty() && taken.requests.is_empty(),
            "no entries remain"
        );
    }

    #[test]
    fn what_can_never_fit_is_refused_with_the_limit_and_what_to_do() {
        let budget = Budget::new("requests", 4 << 20, 2 << 20);
        let refused = budget.take(Holder::unnamed("ann"), READING, 3 << 20).unwrap_err();
        assert!(!refused.may_pass());
        assert_eq!(
            refused.to_string(),
            "reading these features needs 3MiB of memory, more than the 2MiB that one caller may take here: \
             ask for fewer rows, or give the node more with --memory"
        );
        let _other = budget.take(Holder::unnamed("bob"), READING, 2 << 20).unwrap();
        let _more = budget.take(Holder::unnamed("eve"), READING, 1 << 20).unwrap();
        let refused = budget.take(Holder::unnamed("ann"), READING, 2 << 20).unwrap_err();
        assert!(refused.may_pass());
        for part in [
            "memory for requests of this node",
            "4MiB",
            "needs 2MiB",
            "try again in 200 ms",
        ] {
            assert!(refused.to_string().contains(part), "no `{part}` in {refused}");
        }
    }

    #[test]
    fn all_leases_of_a_request_count_when_it_is_judged_whether_it_can_ever_fit() {
        let budget = Budget::new("requests", 100, 50);
        let request = Holder::unnamed("ann");
        let first = budget.take(request, READING, 30).unwrap();
        let alone = budget.take(request, READING, 30).unwrap_err();
        assert!(matches!(alone, Failure::TooLarge { .. }), "{alone}");
        let second = budget.take(request, READING, 10).unwrap();
        first.absorb(&second);
        drop(second);
        assert_eq!((first.bytes(), budget.used()), (40, 40));
    }

    #[test]
    fn a_lease_grows_within_the_same_limits_and_keeps_what_it_has_when_refused() {
        let budget = Budget::new("requests", 100, 50);
        let lease = budget.take(Holder::unnamed("ann"), READING, 10).unwrap();
        lease.grow(READING, 40).unwrap();
        assert!(matches!(lease.grow(READING, 1), Err(Failure::TooLarge { .. })));
        assert_eq!((lease.bytes(), budget.used()), (50, 50));
        lease.shrink_to(20);
        lease.shrink_to(30);
        assert_eq!((lease.bytes(), budget.used()), (20, 20));
        lease.settle(READING, 25).unwrap();
        assert_eq!(budget.used(), 25);
    }

    #[tokio::test]
    async fn whoever_waits_gets_room_when_there_is_some_and_is_refused_in_time() {
        let budget = Budget::new("requests", 100, 100);
        let held = budget.take(Holder::unnamed("ann"), READING, 80).unwrap();
        let soon = Instant::now() + 2 * LOOK_EVERY;
        assert!(busy(
            &budget
                .take_in_turn(Holder::unnamed("bob"), READING, 30, soon)
                .await
        ));
        let later = Instant::now() + Duration::from_secs(60);
        let (found, ()) = tokio::join!(
            budget.take_in_turn(Holder::unnamed("bob"), READING, 30, later),
            async {
                drop(held);
            }
        );
        assert_eq!(found.unwrap().bytes(), 30);
    }
}
