//! Per-caller rate limiting. Tracks in-flight requests, requests per second and bytes per second, so no caller starves the
//! others.
//!
//! A caller may hold a multiple of the free slots. A lone caller thus gets nearly the whole node, several get equal shares, and
//! there is always capacity for a new one. Roles can set lower limits, and the callers of a project share its quota. Limits are
//! per node.
//! Invariant: a permit is released on drop, whatever the outcome of its request.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::error::Failure;
use covey_state::access::{Limits, Method};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::Requester;

/// A caller's in-flight limit, as a multiple of the free slots.
const FREE_SLOT_MULTIPLIER: u64 = 8;
/// The retry delay when the in-flight limit is reached.
const IN_FLIGHT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The maximum number of idle callers tracked.
const IDLE_CALLERS_MAX: usize = 10_000;
/// Burst sizes in seconds. Streams leave one second of the byte budget to other requests.
const REQUEST_BURST_SECONDS: f64 = 1.0;
const BYTE_BURST_SECONDS: f64 = 2.0;

/// The rate limit key: the principal, or the source address if unauthenticated.
type CallerKey = (Method, String);
/// Describes who has reached which limit, from the name, the limit and its value.
type Describe = fn(&str, &str, u64) -> String;

/// A node's per-caller rate limiter. Clones share state.
#[derive(Debug, Clone, Default)]
pub struct RateLimiter(Arc<Mutex<HashMap<CallerKey, Account>>>);

#[derive(Debug, Default)]
struct Account {
    in_flight: u64,
    /// How many of those are reads.
    reads: u64,
    requests: TokenBucket,
    bytes: TokenBucket,
}

/// The free slots of the pool that a request has its slot from. A caller's share of one pool does not depend on its use of the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeSlots {
    pub count: usize,
    /// Whether it is the pool of predictions and online reads.
    pub are_for_reads: bool,
}

impl From<usize> for FreeSlots {
    fn from(count: usize) -> Self {
        Self {
            count,
            are_for_reads: false,
        }
    }
}

/// A token bucket that refills up to its burst size. The balance may be negative.
#[derive(Debug, Default)]
struct TokenBucket {
    tokens: f64,
    /// `None` before the first use, when the bucket is full.
    refilled_at: Option<Instant>,
}

/// Counts a request against its caller's in-flight limit until dropped.
#[derive(Debug)]
pub struct RatePermit {
    limiter: RateLimiter,
    key: CallerKey,
    is_read: bool,
    bytes_per_second: Option<u64>,
    /// The permit of the request's project, if that has a quota.
    project: Option<Box<Self>>,
}

/// Charges a request's bytes to its caller.
#[derive(Debug, Clone)]
pub struct ByteMeter {
    limiter: RateLimiter,
    key: CallerKey,
    bytes_per_second: u64,
    /// A second meter that is charged the same bytes.
    project: Option<Box<Self>>,
}

impl TokenBucket {
    #[allow(clippy::cast_precision_loss, reason = "a rate needs no more than 53 bits")]
    fn refill(&mut self, per_second: u64, burst_seconds: f64, now: Instant) -> f64 {
        let rate = per_second as f64;
        let max = (per_second as f64 * burst_seconds).max(1.0);
        let refilled = self
            .refilled_at
            .map(|at| self.tokens + rate * now.duration_since(at).as_secs_f64());
        self.tokens = refilled.unwrap_or(max).min(max);
        self.refilled_at = Some(now);
        rate
    }

    /// The time until `wanted` tokens are available.
    fn time_until(&self, wanted: f64, rate: f64) -> Duration {
        let seconds = (wanted - self.tokens) / rate;
        Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
    }
}

impl RateLimiter {
    /// Admits a request if its caller is within its limits. `free` is the node's number of free request slots.
    pub fn acquire(
        &self,
        requester: &Requester,
        limits: Limits,
        free: impl Into<FreeSlots>,
    ) -> Result<RatePermit, Failure> {
        self.acquire_at(requester, limits, free, Instant::now())
    }

    fn acquire_at(
        &self,
        requester: &Requester,
        limits: Limits,
        free: impl Into<FreeSlots>,
        now: Instant,
    ) -> Result<RatePermit, Failure> {
        let key = if requester.is_authenticated() {
            (requester.principal.method, requester.principal.name.clone())
        } else {
            (Method::Claimed, requester.source.clone())
        };
        self.admit(key, describe_caller, limits, free.into(), now)
    }

    /// Also admits the request of `permit` within its project's quota. A limiter serves either callers or projects.
    pub fn acquire_for_project(
        &self,
        mut permit: RatePermit,
        project: &str,
        limits: Limits,
    ) -> Result<RatePermit, Failure> {
        permit.project = Some(Box::new(self.acquire_project(project, limits)?));
        Ok(permit)
    }

    /// Admits a request within a project's quota.
    pub(super) fn acquire_project(&self, project: &str, limits: Limits) -> Result<RatePermit, Failure> {
        let key = (Method::Claimed, project.to_owned());
        let describe: Describe =
            |name, limit, max| format!("project `{name}`, which uses all of its quota `{limit}` of {max},");
        self.admit(key, describe, limits, usize::MAX.into(), Instant::now())
    }

    fn admit(
        &self,
        key: CallerKey,
        describe: Describe,
        limits: Limits,
        free: FreeSlots,
        now: Instant,
    ) -> Result<RatePermit, Failure> {
        let reject = |limit: &'static str, max: u64, retry_after: Duration| Failure::Busy {
            what: describe(&key.1, limit, max),
            retry_after,
        };
        let mut accounts = self.accounts();
        if accounts.len() >= IDLE_CALLERS_MAX && !accounts.contains_key(&key) {
            accounts.retain(|_, account| account.in_flight > 0);
        }
        let account = accounts.entry(key.clone()).or_default();
        let fair = fair_share(free.count);
        let is_read = free.are_for_reads;
        let in_pool = if is_read { account.reads } else { account.in_flight - account.reads };
        let max = limits.in_flight.unwrap_or(u64::MAX);
        if account.in_flight >= max || in_pool >= fair {
            return Err(reject("in_flight", max.min(fair), IN_FLIGHT_RETRY_DELAY));
        }
        if let Some(max) = limits.bytes_per_second {
            let rate = account.bytes.refill(max, BYTE_BURST_SECONDS, now);
            if account.bytes.tokens <= 0.0 {
                let retry_after = account.bytes.time_until(1.0, rate);
                return Err(reject("bytes_per_second", max, retry_after));
            }
        }
        if let Some(max) = limits.requests_per_second {
            let rate = account.requests.refill(max, REQUEST_BURST_SECONDS, now);
            if account.requests.tokens < 1.0 {
                let retry_after = account.requests.time_until(1.0, rate);
                return Err(reject("requests_per_second", max, retry_after));
            }
            account.requests.tokens -= 1.0;
        }
        account.in_flight += 1;
        account.reads += u64::from(is_read);
        drop(accounts);
        Ok(RatePermit {
            limiter: self.clone(),
            key,
            is_read,
            bytes_per_second: limits.bytes_per_second,
            project: None,
        })
    }

    fn accounts(&self) -> MutexGuard<'_, HashMap<CallerKey, Account>> {
        self.0.lock()
    }
}

fn describe_caller(name: &str, limit: &str, max: u64) -> String {
    format!("`{name}`, whose limit `{limit}` is {max},")
}

/// How many slots of a pool one caller may hold. A caller without a slot may take the last one.
fn fair_share(free: usize) -> u64 {
    FREE_SLOT_MULTIPLIER.saturating_mul(free as u64).max(1)
}

impl RatePermit {
    /// Counts a read against its caller's share of the other pool instead, which has this many free slots.
    pub fn leave_reads(&mut self, free: usize) -> Result<(), Failure> {
        if !self.is_read {
            return Ok(());
        }
        let mut accounts = self.limiter.accounts();
        let Some(account) = accounts.get_mut(&self.key) else {
            return Ok(());
        };
        let fair = fair_share(free);
        if account.in_flight - account.reads >= fair {
            return Err(Failure::Busy {
                what: describe_caller(&self.key.1, "in_flight", fair),
                retry_after: IN_FLIGHT_RETRY_DELAY,
            });
        }
        account.reads -= 1;
        drop(accounts);
        self.is_read = false;
        Ok(())
    }

    /// The byte meter for this request, or `None` if neither the caller nor the project has a byte limit.
    pub fn meter(&self) -> Option<ByteMeter> {
        let project = self.project.as_ref().and_then(|permit| permit.meter());
        let Some(bytes_per_second) = self.bytes_per_second else {
            return project;
        };
        Some(ByteMeter {
            limiter: self.limiter.clone(),
            key: self.key.clone(),
            bytes_per_second,
            project: project.map(Box::new),
        })
    }
}

impl Drop for RatePermit {
    fn drop(&mut self) {
        let mut accounts = self.limiter.accounts();
        if let Some(account) = accounts.get_mut(&self.key) {
            account.in_flight -= 1;
            account.reads -= u64::from(self.is_read);
            // A caller without rate limits has no state to retain.
            if account.in_flight == 0
                && account.requests.refilled_at.is_none()
                && account.bytes.refilled_at.is_none()
            {
                accounts.remove(&self.key);
            }
        }
    }
}

impl ByteMeter {
    /// Charges bytes received or sent. Returns how long a stream must pause.
    pub fn count(&self, bytes: usize) -> Duration {
        let shared = self.project.as_ref().map(|meter| meter.count(bytes));
        self.count_at(bytes, Instant::now())
            .max(shared.unwrap_or_default())
    }

    #[allow(
        clippy::cast_precision_loss,
        reason = "a message has far less than 2^53 bytes"
    )]
    fn count_at(&self, bytes: usize, now: Instant) -> Duration {
        let mut accounts = self.limiter.accounts();
        let account = accounts.entry(self.key.clone()).or_default();
        let rate = account
            .bytes
            .refill(self.bytes_per_second, BYTE_BURST_SECONDS, now);
        account.bytes.tokens -= bytes as f64;
        account.bytes.time_until(rate, rate)
    }
}

#[cfg(test)]
mod tests {
    use covey_state::access::Principal;

    use super::*;

    fn sender(name: &str) -> Requester {
        Requester::from_principal(Principal {
            name: name.to_owned(),
            method: Method::Token,
            groups: [].into(),
            role: None,
            project: None,
        })
    }

    fn error_message(result: Result<RatePermit, Failure>) -> String {
        result.expect_err("the limit is exceeded").to_string()
    }

    #[test]
    fn one_caller_gets_most_but_not_all_capacity() {
        let limiter = RateLimiter::default();
        let take = |name, free| limiter.acquire(&sender(name), Limits::default(), free);
        let mut permits = Vec::new();
        let mut free = 900;
        while let Ok(permit) = take("greedy", free - 1) {
            permits.push(permit);
            free -= 1;
        }
        assert_eq!((permits.len(), free), (800, 100));
        assert_eq!(
            error_message(take("greedy", free - 1)),
            "`greedy`, whose limit `in_flight` is 792, is busy; try again in 100 ms"
        );
        assert!(take("modest", free - 1).is_ok());
        drop(permits);
        assert!(limiter.accounts().is_empty(), "idle callers are removed");
    }

    #[test]
    fn waiting_writes_take_nothing_from_their_callers_share_of_reads() {
        let limiter = RateLimiter::default();
        let take = |are_for_reads| {
            let free = FreeSlots {
                count: 1,
                are_for_reads,
            };
            limiter.acquire(&sender("till"), Limits::default(), free).ok()
        };
        let writes: Vec<RatePermit> = std::iter::from_fn(|| take(false)).collect();
        let reads: Vec<RatePermit> = std::iter::from_fn(|| take(true)).collect();
        assert_eq!((writes.len(), reads.len()), (8, 8));
    }

    #[test]
    fn predictions_that_record_events_count_as_writes() {
        let limiter = RateLimiter::default();
        let read = || {
            let free = FreeSlots {
                count: 1,
                are_for_reads: true,
            };
            limiter.acquire(&sender("till"), Limits::default(), free).ok()
        };
        let record = || read().and_then(|mut it| it.leave_reads(1).is_ok().then_some(it));
        let recorded: Vec<RatePermit> = std::iter::from_fn(record).collect();
        let reads: Vec<RatePermit> = std::iter::from_fn(read).collect();
        assert_eq!((recorded.len(), reads.len()), (8, 8));
        drop((recorded, reads));
        assert!(limiter.accounts().is_empty());
    }

    #[test]
    fn requests_over_the_rate_are_rejected_until_refill() {
        let limiter = RateLimiter::default();
        let now = Instant::now();
        let limits = Limits {
            requests_per_second: Some(4),
            ..Limits::default()
        };
        let take = |after: u64| {
            let at = now + Duration::from_millis(after);
            limiter.acquire_at(&sender("till"), limits, 100, at)
        };
        for _ in 0..4 {
            take(0).unwrap();
        }
        assert_eq!(
            error_message(take(0)),
            "`till`, whose limit `requests_per_second` is 4, is busy; try again in 250 ms"
        );
        take(250).unwrap();
        take(250).unwrap_err();
    }

    #[test]
    fn callers_of_a_project_share_its_quota() {
        let callers = RateLimiter::default();
        let projects = RateLimiter::default();
        let quota = Limits {
            in_flight: Some(1),
            bytes_per_second: Some(1),
            ..Limits::default()
        };
        let take = |name: &str, project: &str| {
            let permit = callers.acquire(&sender(name), Limits::default(), 100)?;
            projects.acquire_for_project(permit, project, quota)
        };
        let first = take("ada", "risk").unwrap();
        let error = error_message(take("bob", "risk"));
        assert!(
            error.starts_with("project `risk`, which uses all of its quota `in_flight` of 1,"),
            "{error}"
        );
        first.meter().unwrap().count(1_000_000);
        drop(first);
        assert!(error_message(take("bob", "risk")).contains("`bytes_per_second` of 1,"));
        take("bob", "ads").unwrap();
        assert!(callers.accounts().is_empty());
    }

    #[test]
    fn byte_overdraft_delays_the_next_request() {
        let limiter = RateLimiter::default();
        let now = Instant::now();
        let limits = Limits {
            bytes_per_second: Some(1_000),
            ..Limits::default()
        };
        let take = |after: u64| {
            let at = now + Duration::from_secs(after);
            limiter.acquire_at(&sender("till"), limits, 100, at)
        };
        let meter = take(0).unwrap().meter().unwrap();
        assert_eq!(meter.count_at(1_000, now), Duration::ZERO);
        assert_eq!(
            meter.count_at(3_000, now),
            Duration::from_secs(3),
            "a stream waits"
        );
        assert!(error_message(take(1)).contains("`bytes_per_second` is 1000"));
        take(3).unwrap();
    }
}
