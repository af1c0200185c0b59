//! Authorization decisions and their reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::ControlFlow;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::built_in::is_allowed_for_jobs;
use super::{Action, Limits, Object, Role, RoleBinding, Subject, built_in};
use crate::key::Key;
use crate::record::Record;
use crate::state_reader::{Fault, StateReader};

/// How a request was authenticated.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(index_only)]
pub enum Method {
    /// Unauthenticated: the name is taken from the request.
    #[n(0)]
    Claimed,
    /// By a client certificate.
    #[n(1)]
    Certificate,
    /// By an API token.
    #[n(2)]
    Token,
    /// By a JWT from an identity provider.
    #[n(3)]
    Jwt,
    /// By the certificate of a node acting on its own behalf.
    #[n(4)]
    Node,
    /// By a token that a node issued to a custom job.
    #[n(5)]
    Job,
}

impl Method {
    /// The account that a caller's rows are charged to, `token:NAME` or `user:NAME`; `None` for other callers.
    pub fn account(self, name: &str) -> Option<String> {
        match self {
            Self::Token | Self::Job => Some(format!("token:{name}")),
            Self::Certificate | Self::Jwt => Some(format!("user:{name}")),
            Self::Claimed | Self::Node => None,
        }
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Claimed => "claimed",
            Self::Certificate => "certificate",
            Self::Token => "token",
            Self::Jwt => "jwt",
            Self::Node => "node",
            Self::Job => "job",
        })
    }
}

/// A caller's identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The name of the user, the token or the node.
    pub name: String,
    /// The authentication method.
    pub method: Method,
    /// Groups from the certificate or identity provider.
    pub groups: BTreeSet<String>,
    /// The role attached to the credential, such as a token's role.
    pub role: Option<String>,
}

/// A cluster's roles and bindings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    roles: BTreeMap<String, Role>,
    /// Role and binding, for each subject.
    bindings_by_subject: BTreeMap<Subject, BTreeSet<(String, String)>>,
    /// Whether any role has limits.
    has_limits: bool,
}

/// An authorization decision and its reason. Displays as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// A role allows it.
    Allowed {
        /// The role.
        role: String,
        /// The binding that assigns the role; `None` if it comes with the token or certificate.
        binding: Option<String>,
    },
    /// No role of the principal allows it.
    Denied {
        /// The roles that the principal has.
        assigned_roles: BTreeSet<String>,
        /// The roles that would allow it.
        sufficient_roles: BTreeSet<String>,
    },
    /// Job tokens never have this permission, regardless of role.
    NotForJobs,
}

impl Verdict {
    /// Whether it is allowed.
    pub const fn is_allowed(&self) -> bool {
        matches!(self, Self::Allowed { .. })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |roles: &BTreeSet<String>| {
            let names: Vec<_> = roles.iter().map(|role| format!("`{role}`")).collect();
            names.join(", ")
        };
        match self {
            Self::Allowed { role, binding: None } => write!(f, "its role `{role}` allows it"),
            Self::Allowed {
                role,
                binding: Some(binding),
            } => {
                write!(f, "role `{role}` allows it, through binding `{binding}`")
            }
            Self::NotForJobs => f.write_str("a job token never allows it"),
            Self::Denied {
                assigned_roles,
                sufficient_roles,
            } => {
                match assigned_roles.is_empty() {
                    true => f.write_str("no role is bound to it")?,
                    false => write!(f, "its roles do not allow it: {}", list(assigned_roles))?,
                }
                write!(f, "; these would: {}", list(sufficient_roles))
            }
        }
    }
}

/// Only the built-in roles, with no bindings.
impl Default for Rules {
    fn default() -> Self {
        Self::new([], [])
    }
}

impl Rules {
    /// Combines the built-in roles with the declared roles and bindings.
    pub fn new(
        declared: impl IntoIterator<Item = Role>,
        bindings: impl IntoIterator<Item = RoleBinding>,
    ) -> Self {
        let roles = declared.into_iter().chain(built_in().iter().cloned());
        let roles: BTreeMap<String, Role> = roles.map(|role| (role.name.clone(), role)).collect();
        let mut rules = Self {
            has_limits: roles.values().any(|role| !role.limits.is_none()),
            roles,
            bindings_by_subject: BTreeMap::new(),
        };
        for binding in bindings {
            for subject in binding.subjects {
                let roles = rules.bindings_by_subject.entry(subject).or_default();
                roles.insert((binding.role.clone(), binding.name.clone()));
            }
        }
        rules
    }

    /// Reads the rules from the control group's state.
    pub fn read(view: &dyn StateReader) -> Result<Self, Fault> {
        let (mut roles, mut bindings) = (Vec::new(), Vec::new());
        view.scan(&Key::Role(String::new()), &mut |_, record| {
            match record {
                Record::Role(role) => roles.push(role),
                Record::RoleBinding(binding) => bindings.push(binding),
                _ => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        Ok(Self::new(roles, bindings))
    }

    /// Authorizes an action. It is denied unless a role allows it.
    pub fn decide(&self, principal: &Principal, action: Action, object: &Object) -> Verdict {
        if principal.method == Method::Job && !is_allowed_for_jobs(action, object) {
            return Verdict::NotForJobs;
        }
        let allows = |role: &Role| role.grants.iter().any(|grant| grant.permits(action, object));
        let assigned_roles = self.roles_of(principal);
        let granted = assigned_roles
            .iter()
            .find(|(role, _)| self.roles.get(*role).is_some_and(allows));
        if let Some((role, binding)) = granted {
            return Verdict::Allowed {
                role: (*role).to_owned(),
                binding: binding.map(str::to_owned),
            };
        }
        let sufficient_roles = self.roles.values().filter(|role| allows(role));
        Verdict::Denied {
            assigned_roles: assigned_roles
                .iter()
                .map(|(role, _)| (*role).to_owned())
                .collect(),
            sufficient_roles: sufficient_roles.map(|role| role.name.clone()).collect(),
        }
    }

    /// A principal's limits: the most permissive among its roles.
    pub fn limits(&self, principal: &Principal) -> Limits {
        if !self.has_limits {
            return Limits::default();
        }
        let roles = self.roles_of(principal).into_iter();
        let limits = roles.filter_map(|(role, _)| Some(self.roles.get(role)?.limits));
        limits.reduce(Limits::most_permissive).unwrap_or_default()
    }

    /// A principal's roles, each with its binding. A token has only its own role, since its name is not a user name.
    pub fn roles_of<'a>(&'a self, principal: &'a Principal) -> Vec<(&'a str, Option<&'a str>)> {
        let own = principal.role.as_deref().map(|role| (role, None));
        let subjects: Vec<Subject> = match principal.method {
            Method::Certificate | Method::Jwt => {
                let groups = principal.groups.iter().cloned().map(Subject::Group);
                groups.chain([Subject::User(principal.name.clone())]).collect()
            }
            Method::Claimed | Method::Token | Method::Node | Method::Job => Vec::new(),
        };
        let bound = subjects
            .iter()
            .filter_map(|subject| self.bindings_by_subject.get(subject))
            .flatten();
        let bound = bound.map(|(role, binding)| (role.as_str(), Some(binding.as_str())));
        own.into_iter().chain(bound).collect()
    }
}
