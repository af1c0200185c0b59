//! The idempotency key of a push, and the request IDs that are derived from it.
//!
//! Invariant: derived IDs never change, so that a retry is recognized after an upgrade.

use std::fmt;

use covey_state::RequestId;
use covey_state::catalog::InstalledView;
use covey_state::producer::{PROJECT_PREFIX, SOURCE_PREFIX};
use covey_state::rows::event::uploads::short_hash;

/// The idempotency key of a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushId {
    /// A random id for this request.
    Unique(u128),
    /// The name of a producer and its sequence number.
    Producer(String, u64),
}

impl fmt::Display for PushId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unique(id) => write!(f, "request_id {id:032x}"),
            Self::Producer(producer, sequence) => write!(f, "producer `{producer}` and sequence {sequence}"),
        }
    }
}

impl PushId {
    /// The request id under which a group caches its response to one part.
    pub(super) fn part(&self, view: &InstalledView, number: u32) -> RequestId {
        match self {
            Self::Unique(id) => RequestId::Unique(*id, number),
            Self::Producer(producer, sequence) => {
                // The view's first ID gives each view its own sequence numbers. The `#` cannot be mistaken for a project's name.
                // A source needs no prefix, because its producer name contains the source's ID.
                let name = match view.first_id {
                    Some(id) if !producer.starts_with(SOURCE_PREFIX) => {
                        format!("{PROJECT_PREFIX}#{}:{producer}", id.get())
                    }
                    _ => producer.clone(),
                };
                RequestId::Producer(name, *sequence, number)
            }
        }
    }

    /// The number that links [deferred deletions](super::deferral) to this push. It is never 0, which means "no token" in the API.
    pub(super) fn token(&self) -> u64 {
        let hash = match self {
            Self::Unique(id) => short_hash(&id.to_be_bytes()),
            Self::Producer(name, sequence) => short_hash(format!("{name}:{sequence}").as_bytes()),
        };
        hash.max(1)
    }
}
