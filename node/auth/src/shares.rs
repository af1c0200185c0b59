//! Sees to it that no sender takes the room of all: counts for each one its requests without an answer, its requests and its bytes a
//! second.
//!
//! Everybody may take a multiple of what is left free, so one sender alone gets nearly all of a node, several get the same, and there is
//! always room for the next. Roles may hold their senders to less. Each node counts for itself.
//! Invariant: a share is given back when it is dropped, whatever the outcome of its request.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_runtime::error::Failure;
use covey_state::access::{Limits, Method};
use tokio::time::Instant;

use super::Visitor;

/// How many times the places that are left free somebody may have.
const TIMES_FREE: u64 = 8;
/// When to try again if others, or one's own requests, have to end first.
const PLACE_AFTER: Duration = Duration::from_millis(100);
/// The most senders that are remembered without a request in progress.
const REMEMBERED_MAX: usize = 10_000;
/// How many seconds' worth somebody may save up: of requests one; of bytes two, of which streams leave one to other requests.
const REQUESTS_SAVED: f64 = 1.0;
const BYTES_SAVED: f64 = 2.0;

/// Who is counted: the principal, or the address if the name is not proved.
type Holder = (Method, String);

/// The shares of all senders of a node. Clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Shares(Arc<Mutex<HashMap<Holder, Account>>>);

#[derive(Debug, Default)]
struct Account {
    in_flight: u64,
    requests: Savings,
    bytes: Savings,
}

/// What is left of a limit by the second. It grows with time, up to some seconds' worth; below zero it is a debt.
#[derive(Debug, Default)]
struct Savings {
    left: f64,
    /// `None` before the first use, when all is there.
    at: Option<Instant>,
}

/// A request that counts as one of its sender until this is dropped.
#[derive(Debug)]
pub struct Share {
    shares: Shares,
    holder: Holder,
    bytes_per_second: Option<u64>,
}

/// Counts the bytes of a request for its sender.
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

    /// How long it takes until this much is there.
    fn until(&self, wanted: f64, rate: f64) -> Duration {
        let seconds = (wanted - self.left) / rate;
        Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
    }
}

impl Shares {
    /// Counts a request, if its sender has not had enough. `free` is the number of places that are left for everybody.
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
        // Who has no place yet gets the last one.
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
    /// Counts the bytes of this request; `None` if nobody asks for them.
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
            // Without limits of its own there is nothing to remember.
            if account.in_flight == 0 && account.requests.at.is_none() && account.bytes.at.is_none() {
                accounts.remove(&self.holder);
            }
        }
    }
}

impl Meter {
    /// Counts bytes that were received or sent. Returns how long a stream has to wait before it goes on.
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
        refused.expect_err("it has had enough").to_string()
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
        assert!(shares.accounts().is_empty(), "nothing is left of them");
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
