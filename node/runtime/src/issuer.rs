//! The identity provider whose signed statements this node believes: JSON Web Tokens, as OpenID Connect has them.
//!
//! The provider's keys are in a file, as it publishes them, or at the address where it does. The file is looked at once a second at the most,
//! so new keys need no restart; the address is asked from time to time, and when a token is signed with a key that is not known. Only the
//! operator names it.
//! Invariant: a statement is believed only if one of these keys has signed it, it comes from this issuer and is for this audience, and its
//! time has come and is not over.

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
use keys::{Keys, UNSIGNED};

/// How often the file is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How often keys are fetched from an address, and the shortest pause between two times, whatever tokens come.
const FETCH_EVERY: Duration = Duration::from_secs(600);
const FETCH_PAUSE: Duration = Duration::from_secs(10);
/// How long that may take, and how large the answer may be.
const FETCH_WITHIN: Duration = Duration::from_secs(10);
const FETCHED_BYTES_MAX: usize = 1 << 20;
/// How far the provider's clock may differ from this node's.
const LEEWAY: Duration = Duration::from_secs(60);
/// The most statements that are remembered as checked: each costs some hundred bytes, and to check one costs as much as a small request.
const BELIEVED_MAX: usize = 10_000;

/// Where statements come from, whom they are for, and how they name users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The claim `iss`.
    pub issuer: String,
    /// One of the claim `aud`.
    pub audience: String,
    /// Where the provider's keys are, a JSON Web Key Set.
    pub keys: Source,
    /// The claim with the name of the user.
    pub user_claim: String,
}

/// What the provider says of a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The name of the user.
    pub user: String,
    /// The claim `groups`.
    pub groups: BTreeSet<String>,
    /// When it ends, in seconds since 1970.
    ends_at: u64,
}

/// The provider. Clones share its keys.
#[derive(Clone)]
pub struct Issuer {
    settings: Arc<Settings>,
    state: Arc<Mutex<State>>,
    /// Told when a token was signed with a key that is not known.
    has_new_key: Arc<Notify>,
}

struct State {
    /// `None` until they have come for the first time.
    keys: Option<Arc<Keys>>,
    /// When the file was changed, and its length.
    mark: Option<(SystemTime, u64)>,
    looked_at: Instant,
    /// The statements that were checked with these keys, by their digests.
    believed: HashMap<Digest, Statement>,
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.settings, f)
    }
}

/// Two are equal if they have the same settings.
impl PartialEq for Issuer {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl Eq for Issuer {}

impl Issuer {
    /// Reads the keys from their file. From an address they come with [`Self::keep_fetching`].
    pub fn open(settings: Settings) -> Result<Self, Failure> {
        let mark = mark(&settings);
        let keys = match &settings.keys {
            Source::File(path) => Some(Keys::open(path)),
            Source::Web(_) => None,
        };
        let keys = keys.transpose();
        let keys = keys.map_err(|reason| Failure::invalid("jwt-keys", reason))?;
        let state = State {
            keys: keys.map(Arc::new),
            mark,
            looked_at: Instant::now(),
            believed: HashMap::new(),
        };
        Ok(Self {
            settings: Arc::new(settings),
            state: Arc::new(Mutex::new(state)),
            has_new_key: Arc::default(),
        })
    }

    /// Fetches the keys again and again, if they are at an address, until the node stops. While that fails, the ones before stay.
    pub async fn keep_fetching(self) {
        let Source::Web(website) = &self.settings.keys else {
            return;
        };
        loop {
            let is_fetched = self.fetch(website).await;
            // sleep: the provider is not asked more often, whatever tokens come.
            sleep(FETCH_PAUSE).await;
            if is_fetched {
                // An error means that the time is over.
                let _ = timeout(FETCH_EVERY, self.has_new_key.notified()).await;
            }
        }
    }

    async fn fetch(&self, website: &HttpsResource) -> bool {
        let fetched = website.read(FETCHED_BYTES_MAX, FETCH_WITHIN).await;
        let fetched = fetched.map_err(|error| chain(&error));
        match fetched.and_then(|text| Keys::parse(&text, &website.to_string())) {
            Ok(keys) => {
                self.state().replace(keys, &self.settings.keys);
                true
            }
            Err(reason) => {
                tracing::warn!(
                    reason,
                    "the keys of the identity provider did not come; the former ones stay"
                );
                false
            }
        }
    }

    /// What it was opened with.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// What a token says, or why it is not believed. The reason repeats nothing of it.
    pub fn read(&self, token: &str) -> Result<Statement, String> {
        let digest = Digest::of(token.as_bytes());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let keys = {
            let mut state = self.state();
            state.look(&self.settings);
            if let Some(known) = state.believed.get(&digest)
                && now.as_secs() < known.ends_at + LEEWAY.as_secs()
            {
                return Ok(known.clone());
            }
            let keys = state.keys.clone();
            keys.ok_or("the keys of the identity provider have not come yet")?
        };
        let checked = keys.check(token, &self.settings);
        if checked.as_ref().is_err_and(|reason| reason == UNSIGNED) {
            self.has_new_key.notify_one();
        }
        let statement = checked?;
        let mut state = self.state();
        // Other keys may have come meanwhile.
        if state
            .keys
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, &keys))
        {
            if state.believed.len() >= BELIEVED_MAX {
                state.believed.clear();
            }
            state.believed.insert(digest, statement.clone());
        }
        Ok(statement)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Reads the keys again if their file has changed. If it cannot be read, the ones before stay.
    fn look(&mut self, settings: &Settings) {
        let Source::File(path) = &settings.keys else {
            return;
        };
        if self.looked_at.elapsed() < LOOK_EVERY {
            return;
        }
        self.looked_at = Instant::now();
        let mark = mark(settings);
        if mark == self.mark {
            return;
        }
        self.mark = mark;
        match Keys::open(path) {
            Ok(keys) => self.replace(keys, &settings.keys),
            Err(reason) => {
                tracing::warn!(
                    reason,
                    "changed keys of the identity provider cannot be used; the former ones stay"
                );
            }
        }
    }

    /// Uses these keys from now on. What was signed with others is checked anew.
    fn replace(&mut self, keys: Keys, from: &Source) {
        if self
            .keys
            .as_ref()
            .is_some_and(|current| current.text == keys.text)
        {
            return;
        }
        tracing::info!(%from, "new keys of the identity provider are in use");
        (self.keys, self.believed) = (Some(Arc::new(keys)), HashMap::new());
    }
}

fn mark(settings: &Settings) -> Option<(SystemTime, u64)> {
    let Source::File(path) = &settings.keys else {
        return None;
    };
    let about = fs::metadata(path).ok()?;
    Some((about.modified().ok()?, about.len()))
}

#[cfg(test)]
mod tests;
