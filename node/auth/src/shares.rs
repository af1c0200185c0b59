//! Per-caller rate limiting. Tracks in-flight requests, requests per second and bytes per second, so no caller starves the
//! others.
//!
//! A caller may hold a multiple of the free slots. A lone caller thus gets nearly the whole node, several get equal shares, and
//! there is always capacity for a new one. Roles can set lower limits. Limits are per node.
//! Invariant: a permit is released on drop, whatever the outcome of its request.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_runtime::error::Failure;
use covey_state::access::{Limits, Method};
use tokio::time::Instant;

use super::Visitor;

/// A caller's in-flight limit, as a multiple of the free slots.
const TIMES_FREE: u64 = 8;
/// The retry delay when the in-flight limit is reached.
const PLACE_AFTER: Duration = Duration::from_millis(100);
/// The maximum number of idle callers tracked.
const REMEMBERED_MAX: usize = 10_000;
/// Burst sizes in seconds. Streams leave one second of the byte budget to other requests.
const REQUESTS_SAVED: f64 = 1.0;
const BYTES_SAVED: f64 = 2.0;

/// The rate limit key: the principal, or the source address if unauthenticated.
type Holder = (Method, String);

/// A node's per-caller rate limiter. Clones share state.
#[derive(Debug, Clone, Default)]
pub struct Shares(Arc<Mutex<HashMap<Holder, Account>>>);

#[derive(Debug, Default)]
struct Account {
    in_flight: u64,
    requests: Savings,
    bytes: Savings,
}

/// A token bucket that refills up to its burst size. The balance may be negative.
#[derive(Debug, Default)]
struct Savings {
    left: f64,
    /// `None` before the first use, when the bucket is full.
    at: Option<Instant>,
}

/// Counts a request against its caller's in-flight limit until dropped.
#[derive(Debug)]
pub struct Share {
    shares: Shares,
    holder: Holder,
    bytes_per_second: Option<u64>,
}

/// Charges a request's bytes to its caller.
#[derive(Debug, Clone)]
pub struct Meter {
    shares: Shares,
    holder: Holder,
    bytes_per_second: u64,
}

impl Savings {
    #[allow(clippy::cast_precision_loss, reason = "a rate needs no more than 53 bits")]
    fn refill(&mut self, per_second: u64, (saved, now): (f64, Instant)) -> f64 {
        let (rate, most) = (per_second as f64, (per_second as f64 * saved).max(1.0));
        let grown = self
            .at
            .map(|at| self.left + rate * now.duration_since(at).as_secs_f64());
        self.left = grown.unwrap_or(most).min(most);
        self.at = Some(now);
        rate
    }

    /// The time until `wanted` tokens are available.
    fn until(&self, wanted: f64, rate: f64) -> Duration {
        let seconds = (wanted - self.left) / rate;
        Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
    }
}

impl Shares {
    /// Admits a request if its caller is within its limits. `free` is the node's number of free request slots.
    pub fn take(&self, who: &Visitor, limits: Limits, free: usize) -> Result<Share, Failure> {
        self.take_at(who, limits, (free, Instant::now()))
    }

    fn take_at(
        &self,
        who: &Visitor,
        limits: Limits,
        (free, now): (usize, Instant),
    ) -> Result<Share, Failure> {
        let holder = match who.is_proved() {
            true => (who.principal.method, who.principal.name.clone()),
            false => (Method::Claimed, who.source.clone()),
        };
        let refused = |limit: &'static str, most: u64, retry_after: Duration| Failure::Busy {
            what: format!("`{}`, whose limit `{limit}` is {most},", holder.1),
            retry_after,
        };
        let mut accounts = self.accounts();
        if accounts.len() >= REMEMBERED_MAX && !accounts.contains_key(&holder) {
            accounts.retain(|_, account| account.in_flight > 0);
        }
        let account = accounts.entry(holder.clone()).or_default();
        // A caller without a slot may take the last one.
        let fair = TIMES_FREE.saturating_mul(free as u64).max(1);
        let most = limits.in_flight.unwrap_or(u64::MAX).min(fair);
        if account.in_flight >= most {
            return Err(refused("in_flight", most, PLACE_AFTER));
        }
        if let Some(most) = limits.bytes_per_second {
            let rate = account.bytes.refill(most, (BYTES_SAVED, now));
            if account.bytes.left <= 0.0 {
                let retry_after = account.bytes.until(1.0, rate);
                return Err(refused("bytes_per_second", most, retry_after));
            }
        }
        if let Some(most) = limits.requests_per_second {
            let rate = account.requests.refill(most, (REQUESTS_SAVED, now));
            if account.requests.left < 1.0 {
                let retry_after = account.requests.until(1.0, rate);
                return Err(refused("requests_per_second", most, retry_after));
            }
            account.requests.left -= 1.0;
        }
        account.in_flight += 1;
        drop(accounts);
        Ok(Share {
            shares: self.clone(),
            holder,
            bytes_per_second: limits.bytes_per_second,
        })
    }

    fn accounts(&self) -> MutexGuard<'_, HashMap<Holder, Account>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Share {
    /// The byte meter for this request, or `None` if the caller has no byte limit.
    pub fn meter(&self) -> Option<Meter> {
        Some(Meter {
            shares: self.shares.clone(),
            holder: self.holder.clone(),
            bytes_per_second: self.bytes_per_second?,
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut accounts = self.shares.accounts();
        if let Some(account) = accounts.get_mut(&self.holder) {
            account.in_flight -= 1;
            // A caller without rate limits has no state to retain.
            if account.in_flight == 0 && account.requests.at.is_none() && account.bytes.at.is_none() {
                accounts.remove(&self.holder);
            }
        }
    }
}

impl Meter {
    /// Charges bytes received or sent. Returns how long a stream must pause.
    pub fn count(&self, bytes: usize) -> Duration {
        self.count_at(bytes, Instant::now())
    }

    #[allow(
        clippy::cast_precision_loss,
        reason = "a message has far less than 2^53 bytes"
    )]
    fn count_at(&self, bytes: usize, now: Instant) -> Duration {
        let mut accounts = self.shares.accounts();
        let account = accounts.entry(self.holder.clone()).or_default();
        let rate = account.bytes.refill(self.bytes_per_second, (BYTES_SAVED, now));
        account.bytes.left -= bytes as f64;
        account.bytes.until(rate, rate)
    }
}

#[cfg(test)]
mod tests {
    use covey_state::access::Principal;

    use super::*;

    fn sender(name: &str) -> Visitor {
        Visitor::known(Principal {
            name: name.to_owned(),
            method: Method::Token,
            groups: [].into(),
            role: None,
        })
    }

    fn told(refused: Result<Share, Failure>) -> String {
        refused.expect_err("the limit is exceeded").to_string()
    }

    #[test]
    fn one_sender_gets_nearly_all_the_room_and_leaves_some_to_the_next() {
        let shares = Shares::default();
        let take = |name, free| shares.take(&sender(name), Limits::default(), free);
        let mut held = Vec::new();
        let mut free = 900;
        while let Ok(share) = take("greedy", free - 1) {
            held.push(share);
            free -= 1;
        }
        assert_eq!((held.len(), free), (800, 100));
        assert_eq!(
            told(take("greedy", free - 1)),
            "`greedy`, whose limit `in_flight` is 792, is busy; try again in 100 ms"
        );
        assert!(take("modest", free - 1).is_ok());
        drop(held);
        assert!(shares.accounts().is_empty(), "idle callers are removed");
    }

    #[test]
    fn requests_a_second_are_refused_until_the_next_one_is_due() {
        let (shares, now) = (Shares::default(), Instant::now());
        let limits = Limits {
            requests_per_second: Some(4),
            ..Limits::default()
        };
        let take = |after: u64| {
            let at = now + Duration::from_millis(after);
            shares.take_at(&sender("till"), limits, (100, at))
        };
        for _ in 0..4 {
            take(0).unwrap();
        }
        assert_eq!(
            told(take(0)),
            "`till`, whose limit `requests_per_second` is 4, is busy; try again in 250 ms"
        );
        take(250).unwrap();
        take(250).unwrap_err();
    }

    #[test]
    fn bytes_are_counted_afterwards_and_paid_before_the_next_request() {
        let (shares, now) = (Shares::default(), Instant::now());
        let limits = Limits {
            bytes_per_second: Some(1_000),
            ..Limits::default()
        };
        let take = |after: u64| {
            let at = now + Duration::from_secs(after);
            shares.take_at(&sender("till"), limits, (100, at))
        };
        let meter = take(0).unwrap().meter().unwrap();
        assert_eq!(meter.count_at(1_000, now), Duration::ZERO);
        assert_eq!(
            meter.count_at(3_000, now),
            Duration::from_secs(3),
            "a stream waits"
        );
        assert!(told(take(1)).contains("`bytes_per_second` is 1000"));
        take(3).unwrap();
    }
}
