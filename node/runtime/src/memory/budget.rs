//! A memory budget that requests share, and the leases by which they reserve parts of it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::byte_count::ByteCount;
use crate::error::Failure;

/// How long a client should wait before retrying a request that was rejected for lack of memory.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How often a waiting request checks for free memory.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
pub struct LeaseOwner<'a> {
    /// The name of the caller, who may have several requests.
    pub caller: &'a str,
    /// The id of the request, which may have several leases.
    pub request: u128,
    /// Whether it is a prediction or an online read, which may use the budget's reserve.
    pub is_read: bool,
}

impl<'a> LeaseOwner<'a> {
    /// A request with a new id, which no other lease shares.
    pub fn unique(caller: &'a str) -> Self {
        let request = Uuid::new_v4().as_u128();
        Self {
            caller,
            request,
            is_read: false,
        }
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
    caller_limit: u64,
    /// The part of the total that only reads may use. Their caller may exceed its limit by as much.
    reserve: u64,
    reservations: Mutex<Reservations>,
}

#[derive(Debug, Default)]
struct Reservations {
    total: u64,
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
    is_read: bool,
    bytes: AtomicU64,
}

impl Budget {
    /// A budget of `total` bytes, of which each caller can reserve at most `caller_limit`.
    pub fn new(name: &'static str, total: u64, caller_limit: u64) -> Self {
        Self::with_reserve(name, total, caller_limit, 0)
    }

    /// Like [`Self::new`], but other work cannot take the last `reserve` bytes from reads.
    pub fn with_reserve(name: &'static str, total: u64, caller_limit: u64, reserve: u64) -> Self {
        let reservations = Mutex::default();
        Self(Arc::new(Shared {
            name,
            total,
            caller_limit: caller_limit.min(total),
            reserve,
            reservations,
        }))
    }

    pub fn caller_limit(&self) -> u64 {
        self.0.caller_limit
    }

    /// The reserved bytes.
    pub fn used(&self) -> u64 {
        self.lock_reservations().total
    }

    /// Reserves `bytes`, or fails at once: with [`Failure::TooLarge`] if the request would exceed the limit for a caller,
    /// otherwise with [`Failure::Busy`].
    pub fn reserve(&self, owner: LeaseOwner<'_>, purpose: Purpose, bytes: u64) -> Result<Lease, Failure> {
        let mut reservations = self.lock_reservations();
        let LeaseOwner {
            caller,
            request,
            is_read,
        } = owner;
        let interned = reservations
            .callers
            .get_key_value(caller)
            .map(|(name, _)| Arc::clone(name));
        let lease = Lease {
            budget: self.clone(),
            caller: interned.unwrap_or_else(|| caller.into()),
            request,
            is_read,
            bytes: AtomicU64::new(0),
        };
        // If the reservation fails, the lease holds nothing; it is dropped after the lock has been released.
        let added = self.add(&mut reservations, &lease, purpose, bytes);
        drop(reservations);
        added.map(|()| lease)
    }

    /// Reserves `bytes`, and waits until the deadline if they may fit later. The caller must not hold other memory, or requests
    /// could block each other.
    pub async fn reserve_or_wait(
        &self,
        owner: LeaseOwner<'_>,
        purpose: Purpose,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Lease, Failure> {
        loop {
            match self.reserve(owner, purpose, bytes) {
                Err(Failure::Busy { .. }) if Instant::now() + POLL_INTERVAL < deadline => {
                    // sleep: released leases send no event. Without a queue, a large request cannot block the smaller ones behind
                    // it.
                    sleep(POLL_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// Adds `additional` bytes to a lease.
    fn add(
        &self,
        reservations: &mut Reservations,
        lease: &Lease,
        purpose: Purpose,
        additional: u64,
    ) -> Result<(), Failure> {
        if additional == 0 {
            return Ok(());
        }
        let Shared {
            name,
            total,
            caller_limit,
            reserve,
            ..
        } = &*self.0;
        let request = reservations.requests.entry(lease.request);
        let needed = reserved(&request).saturating_add(additional);
        if needed > *caller_limit {
            let Purpose { what, hint } = purpose;
            return Err(Failure::TooLarge {
                what,
                needed: ByteCount(needed),
                limit: ByteCount(*caller_limit),
                hint,
            });
        }
        let caller = reservations.callers.entry(Arc::clone(&lease.caller));
        let total_max = if lease.is_read { *total } else { total - reserve };
        let caller_max = if lease.is_read { caller_limit + reserve } else { *caller_limit };
        let (full, limit) = match reservations.total + additional > total_max {
            true => (format!("the memory for {name} of this node"), *total),
            false if reserved(&caller) + additional > caller_max => {
                (format!("the memory for {name} of one caller"), *caller_limit)
            }
            false => {
                reservations.total += additional;
                *caller.or_default() += additional;
                *request.or_default() += additional;
                lease.bytes.fetch_add(additional, Ordering::Relaxed);
                return Ok(());
            }
        };
        let limit = ByteCount(limit);
        let needed = ByteCount(additional);
        Err(Failure::Busy {
            what: format!("{full}, {limit}, of which {} needs {needed},", purpose.what),
            retry_after: RETRY_AFTER,
        })
    }

    fn release(&self, lease: &Lease, bytes: u64) {
        let mut reservations = self.lock_reservations();
        reservations.total -= bytes;
        subtract(&mut reservations.callers, Arc::clone(&lease.caller), bytes);
        subtract(&mut reservations.requests, lease.request, bytes);
    }

    fn lock_reservations(&self) -> MutexGuard<'_, Reservations> {
        self.0.reservations.lock()
    }
}

/// The bytes of an entry.
fn reserved<K>(entry: &Entry<'_, K, u64>) -> u64 {
    match entry {
        Entry::Occupied(held) => *held.get(),
        Entry::Vacant(_) => 0,
    }
}

/// Subtracts bytes from an entry, and removes the entry if nothing is left.
fn subtract<K: Eq + Hash>(held: &mut HashMap<K, u64>, owner: K, bytes: u64) {
    if let Entry::Occupied(mut remaining) = held.entry(owner) {
        *remaining.get_mut() -= bytes;
        if *remaining.get() == 0 {
            remaining.remove();
        }
    }
}

impl Lease {
    /// Reserves more bytes. On failure the lease is unchanged.
    pub fn grow(&self, purpose: Purpose, additional: u64) -> Result<(), Failure> {
        let mut reservations = self.budget.lock_reservations();
        self.budget.add(&mut reservations, self, purpose, additional)
    }

    /// Changes the lease to exactly `bytes`. On failure it is unchanged.
    pub fn resize(&self, purpose: Purpose, bytes: u64) -> Result<(), Failure> {
        match bytes.checked_sub(self.bytes()) {
            Some(additional) => self.grow(purpose, additional),
            None => {
                self.shrink_to(bytes);
                Ok(())
            }
        }
    }

    /// Releases the bytes beyond `bytes`.
    pub fn shrink_to(&self, bytes: u64) {
        let excess = self
            .bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |held| Some(held.min(bytes)))
            .map_or(0, |held| held.saturating_sub(bytes));
        if excess > 0 {
            self.budget.release(self, excess);
        }
    }

    /// Takes over the bytes of another lease of the same budget. Its owner may differ, because a request's ID and caller change when it is
    /// authenticated.
    pub fn absorb(&self, other: &Self) {
        debug_assert!(Arc::ptr_eq(&self.budget.0, &other.budget.0));
        let bytes = other.bytes.swap(0, Ordering::Relaxed);
        if bytes > 0 && (self.request != other.request || self.caller != other.caller) {
            let mut reservations = self.budget.lock_reservations();
            subtract(&mut reservations.callers, Arc::clone(&other.caller), bytes);
            subtract(&mut reservations.requests, other.request, bytes);
            *reservations.callers.entry(Arc::clone(&self.caller)).or_default() += bytes;
            *reservations.requests.entry(self.request).or_default() += bytes;
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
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

    #[test]
    fn a_lease_of_another_owner_is_released_with_the_one_that_absorbs_it() {
        let budget = Budget::new("requests", 100, 100);
        let [first, second] =
            ["a", "b"].map(|it| budget.reserve(LeaseOwner::unique(it), READING, 10).unwrap());
        first.absorb(&second);
        drop(second);
        assert_eq!(budget.used(), 20);
        drop(first);
        let left = budget.lock_reservations();
        assert_eq!((left.total, left.callers.len(), left.requests.len()), (0, 0, 0));
    }

    fn is_busy(result: &Result<Lease, Failure>) -> bool {
        matches!(result, Err(Failure::Busy { .. }))
    }

    #[test]
    fn callers_are_limited_and_dropped_leases_release_memory() {
        let budget = Budget::new("requests", 100, 50);
        let first = budget.reserve(LeaseOwner::unique("ann"), READING, 30).unwrap();
        assert!(
            is_busy(&budget.reserve(LeaseOwner::unique("ann"), READING, 30)),
            "60 of 50 for one caller"
        );
        let second = budget.reserve(LeaseOwner::unique("bob"), READING, 50).unwrap();
        assert!(
            is_busy(&budget.reserve(LeaseOwner::unique("eve"), READING, 30)),
            "110 of 100 for all"
        );
        assert_eq!(budget.used(), 80);
        drop(second);
        assert_eq!(budget.used(), 30);
        drop(first);
        assert_eq!(budget.used(), 0);
        let reservations = budget.lock_reservations();
        assert!(
            reservations.callers.is_empty() && reservations.requests.is_empty(),
            "no entries remain"
        );
    }

    #[test]
    fn oversized_request_is_rejected_with_limit_and_hint() {
        let budget = Budget::new("requests", 4 << 20, 2 << 20);
        let error = budget
            .reserve(LeaseOwner::unique("ann"), READING, 3 << 20)
            .unwrap_err();
        assert!(!error.is_transient());
        assert_eq!(
            error.to_string(),
            "reading these features needs 3MiB of memory, more than the 2MiB that one caller may take here: \
             ask for fewer rows, or give the node more with --memory"
        );
        let _other = budget
            .reserve(LeaseOwner::unique("bob"), READING, 2 << 20)
            .unwrap();
        let _more = budget
            .reserve(LeaseOwner::unique("eve"), READING, 1 << 20)
            .unwrap();
        let error = budget
            .reserve(LeaseOwner::unique("ann"), READING, 2 << 20)
            .unwrap_err();
        assert!(error.is_transient());
        for part in [
            "memory for requests of this node",
            "4MiB",
            "needs 2MiB",
            "try again in 200 ms",
        ] {
            assert!(error.to_string().contains(part), "no `{part}` in {error}");
        }
    }

    #[test]
    fn all_leases_of_a_request_count_toward_the_size_limit() {
        let budget = Budget::new("requests", 100, 50);
        let request = LeaseOwner::unique("ann");
        let first = budget.reserve(request, READING, 30).unwrap();
        let alone = budget.reserve(request, READING, 30).unwrap_err();
        assert!(matches!(alone, Failure::TooLarge { .. }), "{alone}");
        let second = budget.reserve(request, READING, 10).unwrap();
        first.absorb(&second);
        drop(second);
        assert_eq!((first.bytes(), budget.used()), (40, 40));
    }

    #[test]
    fn lease_grows_within_limits_and_is_unchanged_on_rejection() {
        let budget = Budget::new("requests", 100, 50);
        let lease = budget.reserve(LeaseOwner::unique("ann"), READING, 10).unwrap();
        lease.grow(READING, 40).unwrap();
        assert!(matches!(lease.grow(READING, 1), Err(Failure::TooLarge { .. })));
        assert_eq!((lease.bytes(), budget.used()), (50, 50));
        lease.shrink_to(20);
        lease.shrink_to(30);
        assert_eq!((lease.bytes(), budget.used()), (20, 20));
        lease.resize(READING, 25).unwrap();
        assert_eq!(budget.used(), 25);
    }

    #[tokio::test]
    async fn waiter_gets_released_memory_or_times_out() {
        let budget = Budget::new("requests", 100, 100);
        let held = budget.reserve(LeaseOwner::unique("ann"), READING, 80).unwrap();
        let soon = Instant::now() + 2 * POLL_INTERVAL;
        assert!(is_busy(
            &budget
                .reserve_or_wait(LeaseOwner::unique("bob"), READING, 30, soon)
                .await
        ));
        let later = Instant::now() + Duration::from_secs(60);
        let (found, ()) = tokio::join!(
            budget.reserve_or_wait(LeaseOwner::unique("bob"), READING, 30, later),
            async {
                drop(held);
            }
        );
        assert_eq!(found.unwrap().bytes(), 30);
    }

    #[test]
    fn only_reads_get_the_reserve() {
        let budget = Budget::with_reserve("requests", 80, 40, 10);
        let purpose = Purpose { what: "", hint: "" };
        let reserve = |caller, is_read, bytes| {
            let owner = LeaseOwner::unique(caller);
            budget.reserve(LeaseOwner { is_read, ..owner }, purpose, bytes)
        };
        let _pushes = [reserve("a", false, 40).unwrap(), reserve("b", false, 30).unwrap()];
        assert!(reserve("c", false, 1).is_err());
        let _read = reserve("a", true, 10).unwrap();
        assert!(reserve("c", true, 1).is_err());
    }
}
