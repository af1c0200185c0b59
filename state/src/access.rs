//! Role-based access control (RBAC): roles, grants and role bindings.
//!
//! A role is a list of grants, each with actions, object kinds and name patterns. Access is denied by default, and there are no
//! deny rules. [`Rules::decide`] makes every authorization decision.
//!
//! Actions mean the same for every kind: `describe` shows definitions and status, `read` and `write` access data, and `alter`
//! creates, updates and deletes. Any permission on an object implies `describe`. A role is held cluster-wide or in one project.
//!
//! A *binding* assigns a role to users and groups. For example, if `alice` is bound only to a role that grants `read` on the views
//! `card_*`, she may read and describe `card_payments`, but may neither push to it nor read `merchants`.

mod built_in;
mod command;
mod decision;
mod limits;
mod ownership;
pub mod project;
mod secret;
mod token;
pub mod usage;
mod work_owner;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::SEPARATOR;
use crate::machine::validation::is_label;

pub use self::built_in::{ADMIN, NODE, built_in};
pub use self::built_in::{is_built_in, is_reserved};
pub use self::command::{AUDIT_RETENTION_MICROS, AccessCommand, AccessSettings};
pub use self::decision::{HeldRole, Method, Principal, Rules, Verdict};
pub use self::limits::Limits;
pub use self::secret::Secret;
pub use self::token::{ApiToken, TokenEndReason, TokenSpec};
pub use self::work_owner::{OwnerCommand, WorkOwner};

macro_rules! named_enum {
    ($(#[$doc:meta])* $name:ident, $what:literal { $($(#[$each:meta])* $variant:ident = $number:tt $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
        )]
        #[cbor(index_only)]
        pub enum $name {
            $($(#[$each])* #[n($number)] $variant,)*
        }

        impl $name {
            /// All variants, in numeric order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The user-facing name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                Self::ALL.iter().find(|one| one.name() == text).copied().ok_or_else(|| {
                    let names: Vec<_> = Self::ALL.iter().map(|one| one.name()).collect();
                    format!(concat!("`{}` is not ", $what, "; one of {}"), text.escape_debug(), names.join(", "))
                })
            }
        }
    };
}

named_enum! {
    /// The kind of object that a permission applies to.
    ObjectKind, "a kind of object" {
        /// The cluster: nodes, groups, placement, upgrades. There is one.
        Cluster = 0 "cluster",
        /// Roles, bindings, tokens and their settings. Altering them allows granting any permission.
        Access = 1 "access",
        /// The audit trail.
        Audit = 2 "audit",
        /// A namespace; `write` allows declaring entities in it.
        Namespace = 3 "namespace",
        /// An entity.
        Entity = 4 "entity",
        /// A feature view with its rows and dead letters.
        View = 5 "view",
        /// A PII column, identified by its feature name: `view__column`.
        Column = 6 "column",
        /// A feature service; `read` allows reading features.
        Service = 7 "service",
        /// A training set.
        Dataset = 8 "dataset",
        /// Unnamed, content-addressed files: models, training sets and results.
        Artifact = 9 "artifact",
        /// A model; `write` allows registering versions, and `alter` moving aliases.
        Model = 10 "model",
        /// A deployment with its monitors, drift data, labels and prediction log.
        Deployment = 11 "deployment",
        /// A training, batch prediction or custom job; `read` allows reading a custom job's log.
        Job = 12 "job",
        /// A pipeline; `write` allows starting a run.
        Pipeline = 13 "pipeline",
        /// An experiment with its runs and their files; `write` allows logging runs.
        Experiment = 14 "experiment",
        /// A project; `alter` allows creating, changing and deleting it. Since cluster version 3.
        Project = 15 "project",
    }
}

impl ObjectKind {
    /// The kinds that an erasure changes. It needs `alter` on all of them, or `erase` on entities.
    pub const ERASED: [Self; 5] = [
        Self::Entity,
        Self::View,
        Self::Deployment,
        Self::Dataset,
        Self::Job,
    ];

    /// Whether objects of this kind belong to a project.
    pub const fn is_owned(self) -> bool {
        match self {
            Self::Cluster | Self::Access | Self::Audit | Self::Namespace | Self::Artifact | Self::Project => {
                false
            }
            Self::Entity
            | Self::View
            | Self::Column
            | Self::Service
            | Self::Dataset
            | Self::Model
            | Self::Deployment
            | Self::Job
            | Self::Pipeline
            | Self::Experiment => true,
        }
    }
}

named_enum! {
    /// An operation on an object.
    Action, "an action" {
        /// Views definitions, status and reports.
        Describe = 0 "describe",
        /// Reads data.
        Read = 1 "read",
        /// Writes data, or starts work.
        Write = 2 "write",
        /// Requests predictions.
        Predict = 3 "predict",
        /// Declares, changes or removes it.
        Alter = 4 "alter",
        /// Joins the cluster as a node.
        Join = 5 "join",
        /// Runs arbitrary code on nodes as a custom job or a Python model.
        Run = 6 "run",
        /// Erases entities, without permission to alter the objects that hold them. Since cluster version 4.
        Erase = 7 "erase",
    }
}

named_enum! {
    /// A kind of object that has a [`WorkOwner`].
    WorkKind, "a kind of object with an owner" {
        /// A pipeline.
        Pipeline = 0 "pipeline",
        /// A backup schedule.
        BackupSchedule = 1 "backup-schedule",
        /// A source.
        Source = 2 "source",
        /// A job.
        Job = 3 "job",
        /// A deployment.
        Deployment = 4 "deployment",
    }
}

/// An object, or all objects of a kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub struct Object {
    #[n(0)]
    pub kind: ObjectKind,
    /// Its name; `None` for all objects of the kind, or for a singleton.
    #[n(1)]
    pub name: Option<String>,
}

impl Object {
    /// All objects of a kind, or the only one.
    pub const fn all(kind: ObjectKind) -> Self {
        Self { kind, name: None }
    }

    /// One object.
    pub fn named(kind: ObjectKind, name: impl Into<String>) -> Self {
        let name = Some(name.into());
        Self { kind, name }
    }

    /// All objects of a kind in a project, written `KIND/PROJECT.*`. For a kind that projects do not own, all of them.
    pub fn in_project(kind: ObjectKind, project: &str) -> Self {
        let name = kind.is_owned().then(|| format!("{project}{SEPARATOR}*"));
        Self { kind, name }
    }

    /// Sanitizes the object for an audit record by dropping an invalid name.
    #[must_use]
    pub fn recordable(mut self) -> Self {
        self.name = self.name.filter(|name| is_label(name));
        self
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.name, self.kind) {
            (Some(name), kind) => write!(f, "{kind}/{name}"),
            (None, kind @ (ObjectKind::Cluster | ObjectKind::Access | ObjectKind::Audit)) => kind.fmt(f),
            (None, kind) => write!(f, "{kind}/*"),
        }
    }
}

impl FromStr for Object {
    type Err = String;

    /// Parses `deployment/fraud`; `deployment` and `deployment/*` are all deployments.
    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, name) = text.split_once('/').unwrap_or((text, "*"));
        let kind = kind.parse()?;
        match name {
            "" => Err(format!("`{text}` has no name after the `/`")),
            "*" => Ok(Self::all(kind)),
            name => Ok(Self::named(kind, name)),
        }
    }
}

/// Permits the listed actions on objects of the listed kinds whose names match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Grant {
    /// The permitted actions.
    #[n(0)]
    pub actions: BTreeSet<Action>,
    /// The object kinds they apply to.
    #[n(1)]
    pub kinds: BTreeSet<ObjectKind>,
    /// Name patterns, where `*` matches zero or more characters.
    #[n(2)]
    pub names: Vec<String>,
}

impl Grant {
    /// Whether it lists `action` and `object`. Ignores projects, which [`Rules::decide`] takes into account.
    pub fn permits(&self, action: Action, object: &Object) -> bool {
        let matches_name = |pattern: &String| match &object.name {
            Some(name) => matches(pattern, name),
            None => is_wildcard(pattern),
        };
        self.covers(action, object.kind) && self.names.iter().any(matches_name)
    }

    fn covers(&self, action: Action, kind: ObjectKind) -> bool {
        (self.actions.contains(&action) || action == Action::Describe) && self.kinds.contains(&kind)
    }
}

/// Whether a pattern matches every name.
fn is_wildcard(pattern: &str) -> bool {
    pattern.bytes().all(|byte| byte == b'*')
}

/// Whether `name` matches `pattern`, where `*` matches zero or more characters.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(start).and_then(|inner| inner.strip_suffix(end));
    // Taking the earliest match leaves the most input for the remaining parts.
    let remaining = inner.and_then(|inner| {
        middle.split('*').try_fold(inner, |remaining, part| {
            remaining.find(part).map(|at| &remaining[at + part.len()..])
        })
    });
    remaining.is_some()
}

/// A named set of permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Role {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub description: String,
    /// Its permissions.
    #[n(2)]
    pub grants: Vec<Grant>,
    /// Limits for callers with this role.
    #[n(3)]
    #[cbor(skip_if = "Limits::is_none")]
    #[serde(skip)]
    pub limits: Limits,
}

impl Role {
    /// Whether all its patterns match every name. Such a role allows no more in one project than it does cluster-wide.
    pub fn has_only_wildcards(&self) -> bool {
        let mut patterns = self.grants.iter().flat_map(|grant| &grant.names);
        patterns.all(|pattern| is_wildcard(pattern))
    }
}

/// The subject of a role binding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub enum Subject {
    /// A user, as named by a certificate or identity provider.
    #[n(0)]
    User(#[n(0)] String),
    /// All members of a group, according to a certificate or identity provider.
    #[n(1)]
    Group(#[n(0)] String),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user:{name}"),
            Self::Group(name) => write!(f, "group:{name}"),
        }
    }
}

impl FromStr for Subject {
    type Err = String;

    /// Parses `user:NAME` and `group:NAME`.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            Some(("user", name)) => Ok(Self::User(name.to_owned())),
            Some(("group", name)) => Ok(Self::Group(name.to_owned())),
            Some(_) | None => Err(format!(
                "`{}` is neither `user:NAME` nor `group:NAME`",
                text.escape_debug()
            )),
        }
    }
}

/// Assigns a role to users and groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct RoleBinding {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub role: String,
    /// The users and groups.
    #[n(2)]
    pub subjects: BTreeSet<Subject>,
    /// The project that the role is limited to; `None` for the whole cluster. Since cluster version 3.
    #[n(3)]
    #[serde(skip)]
    pub project: Option<String>,
    /// The subjects that the project's admin has added. The state machine maintains them, since cluster version 4.
    #[cbor(n(4), skip_if = "BTreeSet::is_empty")]
    #[serde(skip)]
    pub delegated: BTreeSet<Subject>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_any_characters_at_any_position() {
        for (pattern, matching, non_matching) in [
            ("fraud", vec!["fraud"], vec!["fraud-live", "", "frau"]),
            ("*", vec!["", "fraud"], vec![]),
            (
                "fraud-*",
                vec!["fraud-", "fraud-live"],
                vec!["fraud", "a-fraud-live"],
            ),
            (
                "*__iban",
                vec!["cards__iban", "__iban"],
                vec!["iban", "cards__iban2"],
            ),
            ("a*b*c", vec!["abc", "axbxc", "abbc"], vec!["ac", "acb", "ab"]),
            ("a*a", vec!["aa", "aba"], vec!["a"]),
            ("a*b*b*a", vec!["abba", "axbybza"], vec!["aba"]),
        ] {
            let mismatch = |names: Vec<&'static str>, expected: bool| {
                names.into_iter().find(|name| matches(pattern, name) != expected)
            };
            assert_eq!(
                (mismatch(matching, true), mismatch(non_matching, false)),
                (None, None),
                "{pattern}"
            );
        }
    }

    #[test]
    fn permission_on_some_objects_does_not_cover_all() {
        let grant = |pattern: &str| Grant {
            actions: [Action::Predict].into(),
            kinds: [ObjectKind::Deployment].into(),
            names: vec![pattern.to_owned()],
        };
        let all = Object::all(ObjectKind::Deployment);
        assert!(grant("*").permits(Action::Predict, &all));
        assert!(!grant("fraud-*").permits(Action::Predict, &all));
        assert!(!grant("*").permits(Action::Predict, &Object::all(ObjectKind::Model)));
    }

    #[test]
    fn objects_round_trip_and_unknown_kind_error_lists_valid_kinds() {
        for text in ["deployment/fraud", "deployment/*", "cluster", "audit"] {
            assert_eq!(
                text.parse::<Object>().map(|object| object.to_string()),
                Ok(text.to_owned())
            );
        }
        let error = "deploy/fraud".parse::<Object>().unwrap_err();
        assert!(
            error.starts_with("`deploy` is not a kind of object; one of cluster, access"),
            "{error}"
        );
        assert!("model/".parse::<Object>().is_err());
    }
}
