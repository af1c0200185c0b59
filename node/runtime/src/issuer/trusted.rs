//! One trusted identity provider: its current keys, the tokens verified with them, and key refresh.
//!
//! One task loads the keys, periodically and on demand. A request with an unknown key waits for a load that starts after it
//! arrived, so it sees every key that was published before its token was issued.
//!
//! Invariant: however many requests wait, the provider receives at most one JWKS request per [`FETCH_COOLDOWN`].

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use covey_oidc::{Client, Provider, Registration};
use covey_proto::retry::RetryPolicy;
use covey_state::Digest;
use futures::future::BoxFuture;
use futures::stream;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

use super::keys::{Keys, LEEWAY, TokenError};
use super::source::Source;
use super::{Issuers, Settings, UserClaims, claims};
use crate::error::Failure;
use crate::periodic::{NextPass, TaskHealth};

/// How often a file is checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How often keys are fetched, how often after a failure, and the minimum delay between fetches.
const FETCH_INTERVAL: Duration = Duration::from_secs(600);
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(10));
const FETCH_COOLDOWN: Duration = Duration::from_secs(1);
/// How many requests may wait for keys, and for how long.
const WAITING_MAX: usize = 2_048;
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of concurrent web UI login requests, which are unauthenticated.
const LOGINS_MAX: usize = 16;
/// The maximum number and total length of cached tokens. Verifying one costs as much as a small request.
const CACHED_TOKENS_MAX: usize = 10_000;
const CACHED_BYTES_MAX: usize = 16 << 20;

/// A trusted identity provider.
pub struct Issuer {
    settings: Settings,
    /// The name prefixes of the other providers.
    reserved: Vec<String>,
    source: Source,
    client: Option<Client>,
    logins: Semaphore,
    state: Mutex<State>,
    /// Notified when a request waits for keys.
    wanted: Notify,
    waiting: Semaphore,
    /// The numbers of the last load that has started, and of the last that has ended.
    started: AtomicU64,
    ended: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    /// `None` until the first successful load.
    keys: Option<Arc<Keys>>,
    /// Why the last load failed, if it did.
    failure: Option<String>,
    /// Tokens verified with these keys, by digest.
    verified: HashMap<Digest, Arc<UserClaims>>,
    verified_bytes: usize,
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.settings, f)
    }
}

/// Issuers are equal if they have the same settings.
impl PartialEq for Issuer {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl Eq for Issuer {}

impl Issuer {
    pub(super) fn open(settings: Settings, reserved: Vec<String>) -> Result<Self, Failure> {
        // With explicit keys and no login, the issuer need not be a URL.
        let provider = Provider::new(&settings.issuer, settings.ca.clone());
        let provider = || {
            let provider = provider.as_ref().cloned();
            provider.map_err(|error| settings.invalid("issuer", error.to_string()))
        };
        let source = match &settings.keys {
            Some(keys) => Source::explicit(keys, &settings)?,
            None => Source::Discovery(provider()?),
        };
        let registration = settings.client_id.clone().map(|client_id| Registration {
            client_id,
            audience: settings.audience().to_owned(),
            scopes: settings.scopes.clone(),
        });
        let client = match registration {
            Some(registration) => Some(Client::new(provider()?, registration)),
            None => None,
        };
        let keys = match &source {
            Source::File(path) => Some(Keys::open(path).map_err(|reason| settings.invalid("keys", reason))?),
            Source::Web(_) | Source::Discovery(_) => None,
        };
        Ok(Self {
            settings,
            reserved,
            source,
            client,
            logins: Semaphore::new(LOGINS_MAX),
            state: Mutex::new(State {
                keys: keys.map(Arc::new),
                ..State::default()
            }),
            wanted: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
            started: AtomicU64::new(0),
            ended: watch::channel(0).0,
        })
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The client for one request of a web UI login, which must hold the permit while it runs.
    ///
    /// # Errors
    /// If the provider has no client ID, or too many such requests are running.
    pub fn login_client(&self) -> Result<(&Client, SemaphorePermit<'_>), Failure> {
        let no_client =
            || Failure::invalid("issuer", format!("`{}` has no `client-id`", self.settings.issuer));
        let client = self.client.as_ref().ok_or_else(no_client)?;
        let permit = self.logins.try_acquire().map_err(|_| Failure::Busy {
            what: "single sign-on".to_owned(),
            retry_after: FETCH_COOLDOWN,
        })?;
        Ok((client, permit))
    }

    /// Refreshes the keys until the node stops. The previous keys stay in use while that fails.
    pub fn run_key_refresh(self: Arc<Self>, all: Issuers, tasks: &TaskHealth) -> BoxFuture<'static, ()> {
        let requests = stream::unfold(Arc::clone(&self), |issuer| async move {
            issuer.wanted.notified().await;
            Some(((), issuer))
        });
        let task = tasks.periodic("keys of the identity provider", FETCH_INTERVAL);
        let refresh = KeyRefresh {
            issuer: self,
            all,
            not_before: Instant::now(),
        };
        task.on_wakeup(requests)
            .run_paced(refresh, |refresh, next| Box::pin(refresh.pass(next)))
    }

    /// Waits until a load that starts after this call has ended, or an earlier one makes `is_resolved` true.
    pub(super) async fn await_refresh(&self, is_resolved: impl Fn() -> bool) -> Result<(), Failure> {
        let unavailable =
            || Failure::unavailable(format!("the identity provider `{}`", self.settings.issuer));
        let _permit = self.waiting.try_acquire().map_err(|_| unavailable())?;
        let mut ended = self.ended.subscribe();
        let needed = self.started.load(Ordering::SeqCst) + 1;
        self.wanted.notify_one();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let last = *ended.borrow_and_update();
            if last >= needed || is_resolved() {
                break;
            }
            if !matches!(
                tokio::time::timeout_at(deadline, ended.changed()).await,
                Ok(Ok(()))
            ) {
                return Err(unavailable());
            }
        }
        let has_keys = self.state().keys.is_some();
        if has_keys { Ok(()) } else { Err(unavailable()) }
    }

    /// The claims of a token that was verified with the current keys and has not expired.
    pub(super) fn cached(&self, digest: &Digest) -> Option<Arc<UserClaims>> {
        let claims = Arc::clone(self.state().verified.get(digest)?);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (now.as_secs() < claims.expires_at.saturating_add(LEEWAY.as_secs())).then_some(claims)
    }

    /// Verifies a token with the current keys, and caches the result under its digest.
    pub(super) fn verify(&self, token: &str, digest: Digest) -> Result<Arc<UserClaims>, TokenError> {
        let keys = self.state().keys.clone().ok_or(TokenError::UnknownKey)?;
        let verified = keys.verify(token, &self.settings)?;
        let parsed = claims::parse(&verified, &self.settings, &self.reserved);
        let claims = Arc::new(parsed.map_err(TokenError::Invalid)?);
        if claims.has_group_overage {
            tracing::warn!(
                user = claims.user.as_str(),
                "the identity provider omitted this user's groups (group overage); use app roles or fewer groups"
            );
        }
        let mut state = self.state();
        // The keys may have been replaced in the meantime.
        if state
            .keys
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, &keys))
        {
            if state.verified.len() >= CACHED_TOKENS_MAX || state.verified_bytes >= CACHED_BYTES_MAX {
                state.clear_cache();
            }
            if state.verified.insert(digest, Arc::clone(&claims)).is_none() {
                state.verified_bytes += token.len();
            }
        }
        Ok(claims)
    }

    /// The reason for rejecting a token that no known key has signed.
    pub(super) fn unknown_key_reason(&self) -> &'static str {
        let state = self.state();
        match (&state.keys, &state.failure) {
            (None, _) => "the identity provider's keys have not been fetched yet",
            (Some(_), None) => "none of the identity provider's keys has signed it",
            (Some(_), Some(_)) => {
                "none of the identity provider's keys has signed it, and the node cannot refresh them; see its log"
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The task that loads one provider's keys.
struct KeyRefresh {
    issuer: Arc<Issuer>,
    /// Their tasks share a name, so each returns the failures of all.
    all: Issuers,
    not_before: Instant,
}

impl KeyRefresh {
    async fn pass(&mut self, next: &mut NextPass) -> Result<(), Failure> {
        let issuer = &self.issuer;
        let (cooldown, interval) = match issuer.source {
            Source::File(_) => (Duration::ZERO, RELOAD_INTERVAL),
            Source::Web(_) | Source::Discovery(_) => (FETCH_COOLDOWN, FETCH_INTERVAL),
        };
        // sleep: rate-limits requests to the provider, regardless of incoming tokens.
        sleep_until(self.not_before).await;
        let number = issuer.started.fetch_add(1, Ordering::SeqCst) + 1;
        let loaded = issuer.source.load().await;
        let pause = if loaded.is_ok() { interval } else { interval.min(RETRY.delay(0)) };
        issuer.state().update(loaded, &issuer.settings.issuer);
        issuer.ended.send_replace(number);
        self.not_before = Instant::now() + cooldown;
        next.after(cooldown + pause);
        for issuer in self.all.all() {
            if let Some(reason) = issuer.state().failure.clone() {
                let what = format!("loading the keys of `{}`", issuer.settings.issuer);
                return Err(Failure::internal(what, reason));
            }
        }
        Ok(())
    }
}

impl State {
    /// Applies the result of a load. A failure that repeats is logged once.
    fn update(&mut self, loaded: Result<Keys, String>, issuer: &str) {
        match loaded {
            Ok(keys) => {
                self.failure = None;
                if self
                    .keys
                    .as_ref()
                    .is_none_or(|current| current.digest != keys.digest)
                {
                    tracing::info!(issuer, "loaded new identity provider keys");
                    self.keys = Some(Arc::new(keys));
                    self.clear_cache();
                }
            }
            Err(reason) => {
                if self.failure.as_ref() != Some(&reason) {
                    tracing::warn!(
                        issuer,
                        reason,
                        "cannot load the identity provider's keys; keeping the previous ones"
                    );
                }
                self.failure = Some(reason);
            }
        }
    }

    fn clear_cache(&mut self) {
        self.verified.clear();
        self.verified_bytes = 0;
    }
}
