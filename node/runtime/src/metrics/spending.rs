//! What models and views have taken of this node since it was started. It is not among the metrics for Prometheus, whose readers need no
//! right to know the names of views.
//!
//! Invariant: counting takes no lock and no memory; finding an account that exists takes a lock for reading.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use covey_proto::v1;
use covey_state::Value;
use covey_state::value::Content;

/// The most accounts of one kind; further names are not counted.
const ACCOUNTS_MAX: usize = 100_000;

/// The accounts of a node.
#[derive(Debug)]
pub struct Spending {
    /// When counting began.
    pub since: Instant,
    /// Predictions, by model.
    pub models: Accounts,
    /// Reads, by view.
    pub reads: Accounts,
    /// Pushes, by view.
    pub pushes: Accounts,
}

/// Accounts by name.
#[derive(Debug, Default)]
pub struct Accounts(RwLock<BTreeMap<String, Arc<Account>>>);

/// What one object has taken.
#[derive(Debug, Default)]
pub struct Account {
    nanos: AtomicU64,
    requests: AtomicU64,
    bytes: AtomicU64,
}

impl Spending {
    pub(super) fn new() -> Self {
        Self {
            since: Instant::now(),
            models: Accounts::default(),
            reads: Accounts::default(),
            pushes: Accounts::default(),
        }
    }
}

impl Accounts {
    /// The account of an object, which begins with nothing.
    pub fn of(&self, name: &str) -> Arc<Account> {
        let accounts = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = accounts.get(name) {
            return Arc::clone(known);
        }
        drop(accounts);
        let mut accounts = self.0.write().unwrap_or_else(PoisonError::into_inner);
        match accounts.len() < ACCOUNTS_MAX {
            true => Arc::clone(accounts.entry(name.to_owned()).or_default()),
            false => Arc::default(),
        }
    }

    /// What all of them have counted.
    pub fn spent(&self) -> BTreeMap<String, v1::Spent> {
        let spent = |account: &Account| v1::Spent {
            processor_seconds: Duration::from_nanos(account.nanos.load(Ordering::Relaxed)).as_secs_f64(),
            requests: account.requests.load(Ordering::Relaxed),
            moved_bytes: account.bytes.load(Ordering::Relaxed),
        };
        let accounts = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let named = accounts.iter();
        named
            .map(|(name, account)| (name.clone(), spent(account)))
            .collect()
    }
}

impl Account {
    /// What a number counts as among moved bytes.
    pub const NUMBER_BYTES: u64 = 8;

    /// Counts a request.
    pub fn asked(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the time of a thread.
    pub fn worked(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// The time of threads that was counted, in microseconds.
    pub fn worked_micros(&self) -> u64 {
        self.nanos.load(Ordering::Relaxed) / 1_000
    }

    /// Counts bytes that went in or out.
    pub fn moved(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts values that went in or out.
    pub fn moved_values<'a>(&self, values: impl Iterator<Item = &'a Value>) {
        let bytes = |value: &Value| match value.content() {
            Content::Nothing => 0,
            Content::Bits(_) => Self::NUMBER_BYTES,
            Content::Text(text) => text.len() as u64,
            Content::Bytes(bytes) => bytes.len() as u64,
        };
        self.moved(values.map(bytes).sum());
    }
}
