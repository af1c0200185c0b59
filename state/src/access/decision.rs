//! Authorization decisions and their reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::ControlFlow;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::built_in::is_allowed_for_jobs;
use super::ownership::{Ownership, Permission, reaches};
use super::{Action, Limits, Object, ObjectKind, Role, RoleBinding, Subject, built_in};
use crate::access::project::{DEFAULT_PROJECT, Project, Share};
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::Record;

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
    /// The project that this role is limited to.
    pub project: Option<String>,
}

/// A role that a principal has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldRole<'a> {
    pub role: &'a str,
    /// The binding that assigns it; `None` if it comes with the token or certificate.
    pub binding: Option<&'a str>,
    /// The project that it is limited to; `None` for the whole cluster.
    pub project: Option<&'a str>,
}

/// A binding of one subject.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Assignment {
    project: Option<String>,
    role: String,
    binding: String,
    /// Whether the project's admin has added the subject.
    is_delegated: bool,
}

/// A cluster's roles, bindings, projects and shares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    roles: BTreeMap<String, Role>,
    /// The bindings of each user, sorted.
    users: BTreeMap<String, Vec<Assignment>>,
    /// The bindings of each group, sorted.
    groups: BTreeMap<String, Vec<Assignment>>,
    ownership: Ownership,
    /// Whether any role has limits.
    has_limits: bool,
}

/// An authorization decision and its reason. Displays as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// A role allows it.
    Allowed {
        role: String,
        /// The binding that assigns the role; `None` if it comes with the token or certificate.
        binding: Option<String>,
        /// The project that the role is limited to.
        project: Option<String>,
    },
    /// No role of the principal allows it.
    Denied {
        /// The roles that the principal has, each with the project that it is limited to.
        assigned_roles: BTreeSet<(String, Option<String>)>,
        /// The roles that would allow it if they were held cluster-wide.
        sufficient_roles: BTreeSet<String>,
        /// The project in which holding one of these roles is enough, for a principal with roles in projects.
        project: Option<String>,
    },
    /// Job tokens never have this permission, regardless of role.
    NotForJobs,
}

impl Verdict {
    pub const fn is_allowed(&self) -> bool {
        matches!(self, Self::Allowed { .. })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let held = |role: &String, project: &Option<String>| match project {
            Some(project) => format!("`{role}` in project `{project}`"),
            None => format!("`{role}`"),
        };
        match self {
            Self::Allowed {
                role,
                binding,
                project,
            } => match binding {
                Some(binding) => write!(
                    f,
                    "role {} allows it, through binding `{binding}`",
                    held(role, project)
                ),
                None => write!(f, "its role {} allows it", held(role, project)),
            },
            Self::NotForJobs => f.write_str("a job token never allows it"),
            Self::Denied {
                assigned_roles,
                sufficient_roles,
                project,
            } => {
                let assigned = assigned_roles.iter().map(|(role, project)| held(role, project));
                let assigned: Vec<_> = assigned.collect();
                if assigned.is_empty() {
                    f.write_str("no role is bound to it")?;
                } else {
                    write!(f, "its roles do not allow it: {}", assigned.join(", "))?;
                }
                let sufficient: Vec<_> = sufficient_roles.iter().map(|role| held(role, &None)).collect();
                let is_limited = assigned_roles.iter().any(|(_, project)| project.is_some());
                let place = match project {
                    _ if !is_limited => String::new(),
                    Some(project) => format!(", if held in project `{project}`"),
                    None => ", if held cluster-wide".to_owned(),
                };
                write!(f, "; these would{place}: {}", sufficient.join(", "))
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
    /// Combines the built-in roles with the declared roles and bindings, in a cluster without projects.
    pub fn new(
        declared: impl IntoIterator<Item = Role>,
        bindings: impl IntoIterator<Item = RoleBinding>,
    ) -> Self {
        let roles = built_in().iter().cloned().chain(declared);
        let roles: BTreeMap<String, Role> = roles.map(|role| (role.name.clone(), role)).collect();
        let mut rules = Self {
            has_limits: roles.values().any(|role| !role.limits.is_none()),
            roles,
            users: BTreeMap::new(),
            groups: BTreeMap::new(),
            ownership: Ownership::default(),
        };
        for binding in bindings {
            for subject in binding.subjects {
                let is_delegated = binding.delegated.contains(&subject);
                let assignments = match subject {
                    Subject::User(name) => rules.users.entry(name),
                    Subject::Group(name) => rules.groups.entry(name),
                };
                assignments.or_default().push(Assignment {
                    project: binding.project.clone(),
                    role: binding.role.clone(),
                    binding: binding.name.clone(),
                    is_delegated,
                });
            }
        }
        for assignments in rules.users.values_mut().chain(rules.groups.values_mut()) {
            assignments.sort_unstable();
        }
        rules
    }

    /// Reads the rules from the control group's state.
    pub fn read(view: &dyn StateReader) -> Result<Self, Fault> {
        let mut roles = Vec::new();
        let mut bindings = Vec::new();
        view.scan(&Key::Role(String::new()), &mut |_, record| {
            match record {
                Record::Role(role) => roles.push(role),
                Record::RoleBinding(binding) => bindings.push(binding),
                _ => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        Ok(Self {
            ownership: Ownership::read(view)?,
            ..Self::new(roles, bindings)
        })
    }

    /// Authorizes an action, and explains the decision. It is denied unless a role allows it.
    pub fn decide(&self, principal: &Principal, action: Action, object: &Object) -> Verdict {
        if principal.method == Method::Job && !is_allowed_for_jobs(action, object) {
            return Verdict::NotForJobs;
        }
        let permission = self.ownership.permission(action, object);
        if let Some(held) = self.allowing_role(principal, &permission) {
            return Verdict::Allowed {
                role: held.role.to_owned(),
                binding: held.binding.map(str::to_owned),
                project: held.project.map(str::to_owned),
            };
        }
        let assigned = self.roles_of(principal);
        let suffices = |role: &Role, project: Option<&str>| {
            self.ownership.allows(role, None, &permission)
                && self.ownership.allows(role, project, &permission)
        };
        let project = permission.project().filter(|project| {
            self.is_limited(principal) && self.roles.values().any(|role| suffices(role, Some(*project)))
        });
        let sufficient = self.roles.values().filter(|role| suffices(role, project));
        Verdict::Denied {
            assigned_roles: assigned
                .map(|held| (held.role.to_owned(), held.project.map(str::to_owned)))
                .collect(),
            sufficient_roles: sufficient.map(|role| role.name.clone()).collect(),
            project: project.map(str::to_owned),
        }
    }

    /// Whether [`Self::decide`] allows an action. Cheaper, because it gives no reason.
    pub fn allows(&self, principal: &Principal, action: Action, object: &Object) -> bool {
        let permission = self.ownership.permission(action, object);
        (principal.method != Method::Job || is_allowed_for_jobs(action, object))
            && self.allowing_role(principal, &permission).is_some()
    }

    /// Whether a principal's roles list an action on a kind, for any names and in any project.
    pub fn allows_some(&self, principal: &Principal, action: Action, kind: ObjectKind) -> bool {
        let roles = self.roles_of(principal).filter_map(|held| self.role(held.role));
        let mut grants = roles.flat_map(|role| &role.grants);
        (principal.method != Method::Job || is_allowed_for_jobs(action, &Object::all(kind)))
            && grants.any(|grant| grant.covers(action, kind))
    }

    /// Whether a principal has a role that is limited to a project.
    pub fn is_limited(&self, principal: &Principal) -> bool {
        self.roles_of(principal).any(|held| held.project.is_some())
    }

    /// Whether a principal has a role, held cluster-wide or in `project`, that lists an action on a kind that projects do not own.
    /// With `alter access`, it is an admin of the project.
    pub fn lists_in(
        &self,
        principal: &Principal,
        project: Option<&str>,
        action: Action,
        kind: ObjectKind,
    ) -> bool {
        let object = Object::all(kind);
        let held = self
            .roles_in(principal, None)
            .chain(self.roles_in(principal, project));
        let mut grants = held
            .filter_map(|held| self.role(held.role))
            .flat_map(|role| &role.grants);
        (principal.method != Method::Job || is_allowed_for_jobs(action, &object))
            && grants.any(|grant| grant.permits(action, &object))
    }

    /// A principal's limits: the most permissive among its roles. They apply in all projects, so roles from a project's admin count
    /// only if it has no others.
    pub fn limits(&self, principal: &Principal) -> Limits {
        if !self.has_limits {
            return Limits::default();
        }
        let among = |is_delegated: bool| {
            let bound = self
                .assignments(principal)
                .flatten()
                .filter(|it| it.is_delegated == is_delegated);
            let roles = principal.role.iter().chain(bound.map(|it| &it.role));
            roles
                .filter_map(|name| Some(self.role(name)?.limits))
                .reduce(Limits::most_permissive)
        };
        among(false).or_else(|| among(true)).unwrap_or_default()
    }

    /// The built-in or custom role with this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    /// A principal's roles. A token has only its own role, since its name is not a user name.
    pub fn roles_of<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = HeldRole<'a>> {
        let bound = self.assignments(principal).flatten().map(Assignment::held);
        principal.own_role().into_iter().chain(bound)
    }

    /// The project with this name; `None` for the default project, which has no record.
    pub fn project(&self, name: &str) -> Option<&Project> {
        self.ownership.projects.get(name)
    }

    /// All projects but the default one, by name.
    pub fn projects(&self) -> impl Iterator<Item = &Project> {
        self.ownership.projects.values()
    }

    /// Whether a project with this name was deleted, and not created again.
    pub fn is_deleted_project(&self, name: &str) -> bool {
        self.ownership.deleted.contains_key(name)
    }

    /// The deleted projects by name, each with the number of the first group of its home, which keeps its remaining records.
    pub fn former_homes(&self) -> &BTreeMap<String, u64> {
        &self.ownership.deleted
    }

    /// The project that owns an object. The prefix of a job ID or experiment name counts only if such a project exists or was
    /// deleted. A project belongs to itself, and the other kinds that projects do not own to the default project.
    pub fn project_of<'a>(&self, kind: ObjectKind, stored: &'a str) -> &'a str {
        match kind {
            ObjectKind::Project => stored,
            _ if kind.is_owned() => self.ownership.split(kind, stored).0,
            _ => DEFAULT_PROJECT,
        }
    }

    /// The project that all roles of a principal are limited to, if it has roles and there is one.
    pub fn only_project<'a>(&'a self, principal: &'a Principal) -> Option<&'a str> {
        let mut projects = self.roles_of(principal).map(|held| held.project);
        let first = projects.next()??;
        projects.all(|project| project == Some(first)).then_some(first)
    }

    /// The project of a principal's requests that name none. Like [`Self::only_project`], but roles from a project's admin count only
    /// if it has no others, so that one team cannot redirect the requests of another.
    pub fn implicit_project<'a>(&'a self, principal: &'a Principal) -> Option<&'a str> {
        let assignments = self.assignments(principal).flatten();
        let bound = assignments.filter(|it| !it.is_delegated).map(Assignment::held);
        let mut roles = principal.own_role().into_iter().chain(bound);
        let Some(first) = roles.next() else {
            return self.only_project(principal);
        };
        let project = first.project?;
        roles.all(|held| held.project == Some(project)).then_some(project)
    }

    /// Whether a principal has a role in a project, or a cluster-wide role whose patterns reach it. Every cluster-wide role reaches
    /// the default project. An unauthenticated principal has no roles.
    pub fn is_member(&self, principal: &Principal, project: &str) -> bool {
        let applies = |held: HeldRole<'_>| {
            project == DEFAULT_PROJECT || self.role(held.role).is_some_and(|role| reaches(role, project))
        };
        self.roles_in(principal, Some(project)).next().is_some()
            || self.roles_in(principal, None).any(applies)
    }

    /// All shares, by view.
    pub fn shares(&self) -> impl Iterator<Item = &Share> {
        self.ownership.shares.values()
    }

    /// Whether a project's definitions may read a view: it owns the view, or the view is shared with it.
    pub fn is_view_available(&self, view: &str, project: &str) -> bool {
        let share = self.ownership.shares.get(view);
        crate::access::project::project_of(view) == project
            || share.is_some_and(|it| it.projects.contains(project))
    }

    /// The first role that allows it. Roles in other projects are only searched if one of them could.
    fn allowing_role<'a>(
        &'a self,
        principal: &'a Principal,
        permission: &Permission<'_>,
    ) -> Option<HeldRole<'a>> {
        let allows = |held: &HeldRole<'_>| {
            let role = self.role(held.role);
            role.is_some_and(|role| self.ownership.allows(role, held.project, permission))
        };
        if let Some(held) = self.roles_in(principal, None).find(allows) {
            return Some(held);
        }
        if self.ownership.crosses_projects(permission) {
            self.roles_of(principal).find(allows)
        } else {
            self.roles_in(principal, Some(permission.project()?)).find(allows)
        }
    }

    /// The roles that a principal holds in one project, or cluster-wide.
    fn roles_in<'a>(
        &'a self,
        principal: &'a Principal,
        project: Option<&str>,
    ) -> impl Iterator<Item = HeldRole<'a>> {
        let own = principal.own_role().filter(|held| held.project == project);
        let bound = self.assignments(principal).flat_map(move |sorted| {
            let first = sorted.partition_point(|it| it.project.as_deref() < project);
            let end = sorted.partition_point(|it| it.project.as_deref() <= project);
            &sorted[first..end]
        });
        own.into_iter().chain(bound.map(Assignment::held))
    }

    /// The bindings of each of a principal's subjects.
    fn assignments<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = &'a [Assignment]> {
        let user = match principal.method {
            Method::Certificate | Method::Jwt => Some(principal),
            Method::Claimed | Method::Token | Method::Node | Method::Job => None,
        };
        user.into_iter().flat_map(move |user| {
            let groups = user.groups.iter().filter_map(move |group| self.groups.get(group));
            groups.chain(self.users.get(&user.name)).map(Vec::as_slice)
        })
    }
}

impl Principal {
    fn own_role(&self) -> Option<HeldRole<'_>> {
        Some(HeldRole {
            role: self.role.as_deref()?,
            binding: None,
            project: self.project.as_deref(),
        })
    }
}

impl Assignment {
    fn held(&self) -> HeldRole<'_> {
        HeldRole {
            role: &self.role,
            binding: Some(&self.binding),
            project: self.project.as_deref(),
        }
    }
}
