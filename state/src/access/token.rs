//! API tokens, as the cluster knows them: by the digest of their secret.
//!
//! A secret is 32 random bytes, so its SHA-256 tells nothing about it and cannot be searched for; the slow hashes that protect
//! passwords would only cost time with every request. Whoever makes a token keeps the secret: it is in no request and in no log.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::Method;
use crate::id::{Digest, Timestamp};

/// A token that is to be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct TokenSpec {
    /// Unique name, under which its requests are known.
    #[n(0)]
    pub name: String,
    /// The role of whoever shows it.
    #[n(1)]
    pub role: String,
    /// SHA-256 of the secret.
    #[n(2)]
    pub secret: Digest,
    /// The moment from which on it is worth nothing.
    #[n(3)]
    pub expires_at: Timestamp,
    /// Whether it is worth nothing after its first use.
    #[n(4)]
    pub once: bool,
    /// The certificate of a new node with its key, sealed, for whoever uses the token. The cluster cannot open it.
    #[n(5)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(skip)]
    pub parcel: Option<Vec<u8>>,
    /// The job whose program has it. Such a token has only those rights of its role that a training needs.
    #[n(6)]
    #[serde(skip)]
    pub job: Option<String>,
}

/// A token as the cluster holds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ApiToken {
    /// As it was made.
    #[n(0)]
    pub spec: TokenSpec,
    /// When it was made.
    #[n(1)]
    pub created_at: Timestamp,
    /// Who made it.
    #[n(2)]
    pub created_by: String,
    /// When it was revoked.
    #[n(3)]
    pub revoked_at: Option<Timestamp>,
    /// Its last use, to within the interval at which nodes report uses.
    #[n(4)]
    pub used_at: Option<Timestamp>,
}

/// Why a token is worth nothing any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenEnd {
    /// Somebody has revoked it.
    Revoked,
    /// It was good for one use.
    Spent,
    /// Its time is over.
    Expired,
}

impl TokenEnd {
    /// The end as a state, such as `expired`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Revoked => "revoked",
            Self::Spent => "used up",
            Self::Expired => "expired",
        }
    }
}

impl ApiToken {
    /// How whoever shows it has proved who it is.
    pub const fn method(&self) -> Method {
        match self.spec.job {
            Some(_) => Method::Job,
            None => Method::Token,
        }
    }

    /// Since when and why it is worth nothing; `None` while it is good.
    pub fn ended(&self, now: Timestamp) -> Option<(Timestamp, TokenEnd)> {
        let revoked = self.revoked_at.map(|at| (at, TokenEnd::Revoked));
        let spent = self.used_at.filter(|_| self.spec.once);
        let expired = (self.spec.expires_at <= now).then_some((self.spec.expires_at, TokenEnd::Expired));
        let ends = [revoked, spent.map(|at| (at, TokenEnd::Spent)), expired];
        ends.into_iter().flatten().min_by_key(|(at, _)| *at)
    }
}
