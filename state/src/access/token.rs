//! API tokens, identified by the digest of their secret.
//!
//! A secret is 32 random bytes, so its SHA-256 reveals nothing and cannot be brute-forced; a slow password hash would only add
//! latency to every request. The secret stays with the token's creator and appears in no request or log.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::Method;
use crate::id::{Digest, Timestamp};

/// A token to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct TokenSpec {
    /// Unique name, which its requests are attributed to.
    #[n(0)]
    pub name: String,
    /// The bearer's role.
    #[n(1)]
    pub role: String,
    /// SHA-256 of the secret.
    #[n(2)]
    pub secret: Digest,
    #[n(3)]
    pub expires_at: Timestamp,
    /// Whether it is single-use.
    #[n(4)]
    pub once: bool,
    /// A new node's certificate and key, encrypted for the bearer. The cluster cannot decrypt them.
    #[n(5)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(skip)]
    pub parcel: Option<Vec<u8>>,
    /// The custom job that holds it. A job token has only the permissions of its role that training needs.
    #[n(6)]
    #[serde(skip)]
    pub job: Option<String>,
    /// The project that the role is limited to; `None` for the whole cluster. Since cluster version 3.
    #[n(7)]
    #[serde(skip)]
    pub project: Option<String>,
}

/// A stored token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ApiToken {
    #[n(0)]
    pub spec: TokenSpec,
    #[n(1)]
    pub created_at: Timestamp,
    #[n(2)]
    pub created_by: String,
    #[n(3)]
    pub revoked_at: Option<Timestamp>,
    /// Its last use, to within the interval at which nodes report uses.
    #[n(4)]
    pub used_at: Option<Timestamp>,
    /// For a job token, the job's owner, who also owns what is created with it. Since cluster version 4.
    #[n(5)]
    #[serde(skip)]
    pub owner: Option<super::WorkOwner>,
}

/// Why a token is no longer valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenEndReason {
    Revoked,
    /// It was single-use and has been used.
    Spent,
    Expired,
}

impl TokenEndReason {
    /// The status name, such as `expired`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Revoked => "revoked",
            Self::Spent => "used up",
            Self::Expired => "expired",
        }
    }
}

impl ApiToken {
    /// The bearer's authentication method.
    pub const fn method(&self) -> Method {
        match self.spec.job {
            Some(_) => Method::Job,
            None => Method::Token,
        }
    }

    /// When and why it became invalid; `None` while it is valid.
    pub fn ended(&self, now: Timestamp) -> Option<(Timestamp, TokenEndReason)> {
        let revoked = self.revoked_at.map(|at| (at, TokenEndReason::Revoked));
        let spent = if self.spec.once { self.used_at } else { None };
        let expired =
            (self.spec.expires_at <= now).then_some((self.spec.expires_at, TokenEndReason::Expired));
        let ends = [revoked, spent.map(|at| (at, TokenEndReason::Spent)), expired];
        ends.into_iter().flatten().min_by_key(|(at, _)| *at)
    }
}
