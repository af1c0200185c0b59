//! Validates JSON Web Tokens (JWTs) from the OIDC identity provider that this node trusts.
//!
//! The provider's JWKS comes from a file or a URL, which only the operator configures. The file is checked at most once a second,
//! so key rotation needs no restart. The URL is fetched periodically, and when a token is signed with an unknown key.
//!
//! Invariant: a token is accepted only if one of these keys signed it, its issuer and audience match, and it is within its
//! validity period.

mod algorithms;
mod keys;
mod source;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::fs;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use covey_state::Digest;
use covey_tls::HttpsResource;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

pub use source::Source;

use crate::error::{Failure, chain};
use keys::{Keys, UNKNOWN_KEY};

/// How often the file is checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How often keys are fetched from a URL, and the minimum delay between fetches regardless of incoming tokens.
const FETCH_INTERVAL: Duration = Duration::from_secs(600);
const FETCH_COOLDOWN: Duration = Duration::from_secs(10);
/// The timeout and response size limit of a fetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const FETCHED_BYTES_MAX: usize = 1 << 20;
/// How far the provider's clock may differ from this node's.
const LEEWAY: Duration = Duration::from_secs(60);
/// The maximum number of cached tokens. Each takes a few hundred bytes, and verifying one costs as much as a small request.
const CACHED_TOKENS_MAX: usize = 10_000;

/// JWT validation settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The expected `iss` claim.
    pub issuer: String,
    /// A value that the `aud` claim must contain.
    pub audience: String,
    /// The location of the provider's JWKS.
    pub keys: Source,
    /// The claim with the name of the user.
    pub user_claim: String,
}

/// The verified claims about a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserClaims {
    /// The name of the user.
    pub user: String,
    /// The `groups` claim.
    pub groups: BTreeSet<String>,
    /// The expiry time, in Unix seconds.
    expires_at: u64,
}

/// The provider. Clones share its keys.
#[derive(Clone)]
pub struct Issuer {
    settings: Arc<Settings>,
    state: Arc<Mutex<State>>,
    /// Notified when a token is signed with an unknown key.
    unknown_key_seen: Arc<Notify>,
}

struct State {
    /// `None` until the first successful fetch.
    keys: Option<Arc<Keys>>,
    /// The file's modification time and length.
    fingerprint: Option<(SystemTime, u64)>,
    checked_at: Instant,
    /// Tokens verified with these keys, by digest.
    verified: HashMap<Digest, UserClaims>,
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
    /// Reads the keys from their file. Keys at a URL are loaded by [`Self::run_key_refresh`].
    pub fn open(settings: Settings) -> Result<Self, Failure> {
        let fingerprint = file_fingerprint(&settings);
        let keys = match &settings.keys {
            Source::File(path) => Some(Keys::open(path)),
            Source::Web(_) => None,
        };
        let keys = keys.transpose();
        let keys = keys.map_err(|reason| Failure::invalid("jwt-keys", reason))?;
        let state = State {
            keys: keys.map(Arc::new),
            fingerprint,
            checked_at: Instant::now(),
            verified: HashMap::new(),
        };
        Ok(Self {
            settings: Arc::new(settings),
            state: Arc::new(Mutex::new(state)),
            unknown_key_seen: Arc::default(),
        })
    }

    /// Refreshes keys from a URL until the node stops. The previous keys stay in use while fetching fails.
    pub async fn run_key_refresh(self) {
        let Source::Web(website) = &self.settings.keys else {
            return;
        };
        loop {
            let is_fetched = self.fetch(website).await;
            // sleep: rate-limits requests to the provider, regardless of incoming tokens.
            sleep(FETCH_COOLDOWN).await;
            if is_fetched {
                // An error means that the interval elapsed.
                let _ = timeout(FETCH_INTERVAL, self.unknown_key_seen.notified()).await;
            }
        }
    }

    async fn fetch(&self, website: &HttpsResource) -> bool {
        let fetched = website.read(FETCHED_BYTES_MAX, FETCH_TIMEOUT).await;
        let fetched = fetched.map_err(|error| chain(&error));
        match fetched.and_then(|text| Keys::parse(&text, &website.to_string())) {
            Ok(keys) => {
                self.state().replace(keys, &self.settings.keys);
                true
            }
            Err(reason) => {
                tracing::warn!(
                    reason,
                    "cannot fetch the identity provider's keys; keeping the previous ones"
                );
                false
            }
        }
    }

    /// The settings of this issuer.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns a token's claims, or the reason for rejecting it. The reason never quotes the token.
    pub fn verify(&self, token: &str) -> Result<UserClaims, String> {
        let digest = Digest::of(token.as_bytes());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let keys = {
            let mut state = self.state();
            state.reload_if_changed(&self.settings);
            if let Some(cached) = state.verified.get(&digest)
                && now.as_secs() < cached.expires_at + LEEWAY.as_secs()
            {
                return Ok(cached.clone());
            }
            let keys = state.keys.clone();
            keys.ok_or("the identity provider's keys have not been fetched yet")?
        };
        let checked = keys.verify(token, &self.settings);
        if checked.as_ref().is_err_and(|reason| reason == UNKNOWN_KEY) {
            self.unknown_key_seen.notify_one();
        }
        let claims = checked?;
        let mut state = self.state();
        // The keys may have been replaced in the meantime.
        if state
            .keys
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, &keys))
        {
            if state.verified.len() >= CACHED_TOKENS_MAX {
                state.verified.clear();
            }
            state.verified.insert(digest, claims.clone());
        }
        Ok(claims)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Reloads the keys if their file has changed. Keeps the previous keys if it cannot be read.
    fn reload_if_changed(&mut self, settings: &Settings) {
        let Source::File(path) = &settings.keys else {
            return;
        };
        if self.checked_at.elapsed() < RELOAD_INTERVAL {
            return;
        }
        self.checked_at = Instant::now();
        let fingerprint = file_fingerprint(settings);
        if fingerprint == self.fingerprint {
            return;
        }
        self.fingerprint = fingerprint;
        match Keys::open(path) {
            Ok(keys) => self.replace(keys, &settings.keys),
            Err(reason) => {
                tracing::warn!(
                    reason,
                    "cannot load the identity provider's changed keys; keeping the previous ones"
                );
            }
        }
    }

    /// Switches to these keys and clears the token cache.
    fn replace(&mut self, keys: Keys, from: &Source) {
        if self
            .keys
            .as_ref()
            .is_some_and(|current| current.digest == keys.digest)
        {
            return;
        }
        tracing::info!(%from, "loaded new identity provider keys");
        (self.keys, self.verified) = (Some(Arc::new(keys)), HashMap::new());
    }
}

fn file_fingerprint(settings: &Settings) -> Option<(SystemTime, u64)> {
    let Source::File(path) = &settings.keys else {
        return None;
    };
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}

#[cfg(test)]
mod tests;
