//! The owners of pipelines, backup schedules, sources, jobs and deployments, whose permissions apply to their work.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{ApiToken, Method, Principal, WorkKind};
use crate::id::Digest;
use crate::key::Key;

/// A stored [`Principal`]. Displays as `token:NAME` or `user:NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct WorkOwner(#[n(0)] Box<Identity>);

/// A change of ownership. Requires cluster version 4.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum OwnerCommand {
    /// Replaces the owner of an object, in the group that stores it.
    #[n(0)]
    Transfer {
        /// The object's kind.
        #[n(0)]
        kind: WorkKind,
        #[n(1)]
        name: String,
        /// The owner that it must still have.
        #[n(2)]
        from: Option<WorkOwner>,
        /// The new owner.
        #[n(3)]
        to: WorkOwner,
    },
    /// Control: replaces the owner of a custom job's valid tokens.
    #[n(1)]
    TransferTokens(#[n(0)] String, #[n(1)] WorkOwner),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
struct Identity {
    #[n(0)]
    name: String,
    #[n(1)]
    method: Method,
    #[n(2)]
    groups: Vec<String>,
    #[n(3)]
    role: Option<String>,
    #[n(4)]
    project: Option<String>,
    /// See [`WorkOwner::secret`].
    #[n(5)]
    secret: Option<Digest>,
}

impl WorkOwner {
    /// The stored form of a principal; `None` if it is not authenticated.
    pub fn of(principal: &Principal) -> Option<Self> {
        (principal.method != Method::Claimed).then(|| {
            Self(Box::new(Identity {
                name: principal.name.clone(),
                method: principal.method,
                groups: principal.groups.iter().cloned().collect(),
                role: principal.role.clone(),
                project: principal.project.clone(),
                secret: None,
            }))
        })
    }

    /// The bearer of this token, and not of a later one with its name. Storing it requires cluster version 4.
    pub fn of_token(token: &ApiToken) -> Self {
        Self(Box::new(Identity {
            name: token.spec.name.clone(),
            method: token.method(),
            groups: Vec::new(),
            role: Some(token.spec.role.clone()),
            project: token.spec.project.clone(),
            secret: Some(token.spec.secret),
        }))
    }

    /// The principal to authorize.
    pub fn principal(&self) -> Principal {
        Principal {
            name: self.0.name.clone(),
            method: self.0.method,
            groups: self.0.groups.iter().cloned().collect(),
            role: self.0.role.clone(),
            project: self.0.project.clone(),
        }
    }

    /// The name of the user or token.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// An owner as the API shows it; empty if there is none.
    pub fn label(owner: Option<&Self>) -> String {
        owner.map(ToString::to_string).unwrap_or_default()
    }

    /// Whether it is an API token.
    pub fn is_token(&self) -> bool {
        matches!(self.0.method, Method::Token | Method::Job)
    }

    /// The digest of its token's secret; `None` for a user, and for a token that was recorded below cluster version 4.
    pub fn secret(&self) -> Option<&Digest> {
        self.0.secret.as_ref()
    }

    /// Whether it stands for this token.
    pub fn is_bearer_of(&self, token: &ApiToken) -> bool {
        let own = &self.0;
        let spec = &token.spec;
        self.is_token()
            && own.name == spec.name
            && own.role.as_ref() == Some(&spec.role)
            && own.project == spec.project
            && own.secret.is_none_or(|secret| secret == spec.secret)
    }
}

impl fmt::Display for WorkOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_token() { "token" } else { "user" };
        write!(f, "{kind}:{}", self.0.name)
    }
}

impl WorkKind {
    /// The key of the record that holds the object with this name.
    pub fn key(self, name: &str) -> Key {
        let name = name.to_owned();
        match self {
            Self::Pipeline => Key::Pipeline(name),
            Self::BackupSchedule => Key::Cluster,
            Self::Source => Key::Source(name),
            Self::Job => Key::Job(name),
            Self::Deployment => Key::Deployment(name),
        }
    }
}

impl OwnerCommand {
    /// The key of the record that it changes; `None` if there may be several.
    pub(crate) fn key(&self) -> Option<Key> {
        match self {
            Self::Transfer { kind, name, .. } => Some(kind.key(name)),
            Self::TransferTokens(..) => None,
        }
    }
}
