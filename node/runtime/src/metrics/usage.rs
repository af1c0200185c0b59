//! Resource usage per model and view since this node started. It is not exported to Prometheus, because scrapers need not have
//! permission to see view names.
//!
//! Invariant: recording neither locks nor allocates; looking up an existing account takes a read lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use covey_proto::v1;
use covey_state::access::usage::{Counters, UsageFlush};
use covey_state::value::Content;
use covey_state::{GroupId, RequestId, Value};
use parking_lot::{Mutex, MutexGuard, RwLock};

/// The maximum number of accounts of one kind; further names are not counted.
const ACCOUNTS_MAX: usize = 100_000;

/// The accounts of a node.
#[derive(Debug)]
pub struct UsageAccounts {
    /// When counting began.
    pub since: Instant,
    /// Predictions, by model.
    pub models: Accounts,
    /// Reads, by view.
    pub reads: Accounts,
    /// Pushes, by view.
    pub pushes: Accounts,
    /// The usage that was taken from the accounts, and that its group has not confirmed yet.
    pub unconfirmed: tokio::sync::Mutex<Vec<(GroupId, RequestId, UsageFlush)>>,
}

/// Accounts by name.
#[derive(Debug, Default)]
pub struct Accounts(RwLock<BTreeMap<String, Arc<Account>>>);

/// The resource usage of one object.
#[derive(Debug, Default)]
pub struct Account {
    nanos: AtomicU64,
    requests: AtomicU64,
    bytes: AtomicU64,
    /// The view id or model version that is being used. It distinguishes an object from a deleted one of the same name.
    generation: AtomicU64,
    ledger: Mutex<Ledger>,
}

/// Attributes an account's counters to generations.
#[derive(Debug, Default)]
struct Ledger {
    /// The part of the counters that has been attributed.
    settled: Counters,
    /// The part of that which has not been taken, by generation.
    untaken: BTreeMap<u64, Counters>,
}

impl UsageAccounts {
    pub(super) fn new() -> Self {
        Self {
            since: Instant::now(),
            models: Accounts::default(),
            reads: Accounts::default(),
            pushes: Accounts::default(),
            unconfirmed: tokio::sync::Mutex::default(),
        }
    }
}

impl Accounts {
    /// The account of an object, created empty on first use. `generation` is the view id or model version to be charged.
    pub fn open(&self, name: &str, generation: u64) -> Arc<Account> {
        let account = self.get_or_create(name);
        if account.generation.load(Ordering::Relaxed) != generation {
            let _ledger = account.settle();
            account.generation.store(generation, Ordering::Relaxed);
        }
        account
    }

    /// Takes the usage of the wanted objects that has not been taken before, each with its name and generation.
    pub fn take(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<(String, u64, Counters)> {
        let mut taken = Vec::new();
        let accounts = self.0.read();
        for (name, account) in accounts.iter().filter(|(name, _)| is_wanted(name)) {
            let untaken = std::mem::take(&mut account.settle().untaken);
            taken.extend(
                untaken
                    .into_iter()
                    .map(|(generation, counters)| (name.clone(), generation, counters)),
            );
        }
        taken
    }

    fn get_or_create(&self, name: &str) -> Arc<Account> {
        let accounts = self.0.read();
        if let Some(account) = accounts.get(name) {
            return Arc::clone(account);
        }
        drop(accounts);
        let mut accounts = self.0.write();
        if accounts.len() < ACCOUNTS_MAX {
            Arc::clone(accounts.entry(name.to_owned()).or_default())
        } else {
            Arc::default()
        }
    }

    pub fn totals(&self) -> BTreeMap<String, v1::Spent> {
        let spent = |account: &Account| v1::Spent {
            processor_seconds: Duration::from_nanos(account.nanos.load(Ordering::Relaxed)).as_secs_f64(),
            requests: account.requests.load(Ordering::Relaxed),
            moved_bytes: account.bytes.load(Ordering::Relaxed),
        };
        let accounts = self.0.read();
        let named = accounts.iter();
        named
            .map(|(name, account)| (name.clone(), spent(account)))
            .collect()
    }
}

impl Account {
    /// The transferred bytes counted per number.
    pub const NUMBER_BYTES: u64 = 8;

    /// Counts a request.
    pub fn record_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Records thread time.
    pub fn record_time(&self, elapsed: Duration) {
        let nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// The recorded thread time, in microseconds.
    pub fn time_micros(&self) -> u64 {
        self.nanos.load(Ordering::Relaxed) / 1_000
    }

    /// Records bytes received or sent.
    pub fn record_bytes(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records values received or sent.
    pub fn record_values<'a>(&self, values: impl Iterator<Item = &'a Value>) {
        self.record_bytes(Self::value_bytes(values));
    }

    /// The bytes that values are charged as.
    pub fn value_bytes<'a>(values: impl Iterator<Item = &'a Value>) -> u64 {
        let bytes = |value: &Value| match value.content() {
            Content::Null => 0,
            Content::Bits(_) => Self::NUMBER_BYTES,
            Content::Text(text) => text.len() as u64,
            Content::Bytes(bytes) => bytes.len() as u64,
        };
        values.map(bytes).sum()
    }

    /// Attributes the latest usage to the current generation.
    fn settle(&self) -> MutexGuard<'_, Ledger> {
        let mut ledger = self.ledger.lock();
        let current = Counters {
            micros: self.time_micros(),
            requests: self.requests.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        };
        let latest = current.minus(std::mem::replace(&mut ledger.settled, current));
        if latest != Counters::default() {
            let generation = self.generation.load(Ordering::Relaxed);
            let sum = ledger.untaken.entry(generation).or_default();
            *sum = sum.plus(latest);
        }
        ledger
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_taken_once_under_the_generation_that_caused_it() {
        let accounts = Accounts::default();
        accounts.open("cards", 1).record_bytes(5);
        accounts.open("cards", 2).record_bytes(7);
        assert!(accounts.take(|_| false).is_empty());
        let taken = accounts.take(|_| true).into_iter();
        let bytes: Vec<_> = taken
            .map(|(_, generation, counters)| (generation, counters.bytes))
            .collect();
        assert_eq!(bytes, [(1, 5), (2, 7)]);
        assert!(accounts.take(|_| true).is_empty());
        assert_eq!(accounts.totals()["cards"].moved_bytes, 12);
    }
}
