//! Which project owns an object, and how far a role reaches when it is held cluster-wide or in one project (`docs/internals/design/security.md`).
//!
//! Invariant: a role held in a project allows nothing on another project's objects, except to read a view that is shared with it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::{Action, Object, ObjectKind, Role, is_reserved, is_wildcard, matches};
use crate::access::project::{DEFAULT_NAMESPACE, DEFAULT_PROJECT, Project, SEPARATOR, Share, split};
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::Record;

/// A cluster's projects and shares.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ownership {
    pub(super) projects: BTreeMap<String, Project>,
    /// The number of the first group in the home of each deleted project.
    pub(super) deleted: BTreeMap<String, u64>,
    /// Shares by view.
    pub(super) shares: BTreeMap<String, Share>,
    /// The shared views of each entity.
    shared_views: BTreeMap<String, Vec<String>>,
}

/// A permission to decide.
pub(super) struct Permission<'a> {
    action: Action,
    object: &'a Object,
    /// The object's project and local name; `None` unless it is owned and named.
    owner: Option<(&'a str, &'a str)>,
}

impl<'a> Permission<'a> {
    /// The project that owns the object.
    pub(super) fn project(&self) -> Option<&'a str> {
        self.owner.map(|(project, _)| project)
    }
}

impl Ownership {
    pub(super) fn read(view: &dyn StateReader) -> Result<Self, Fault> {
        let mut found = Self::default();
        view.scan(&Key::Project(String::new()), &mut |key, record| {
            match (key, record) {
                (Key::Project(name), Record::Project(project)) => drop(found.projects.insert(name, *project)),
                (Key::Share(name), Record::Share(share)) => {
                    let views = found.shared_views.entry(share.entity.clone()).or_default();
                    views.push(name.clone());
                    found.shares.insert(name, *share);
                }
                (Key::DeletedProject(name), Record::Number(first)) => {
                    found.deleted.insert(name, first);
                }
                _ => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// The project and the local name of an owned object.
    pub(super) fn split<'a>(&self, kind: ObjectKind, stored: &'a str) -> (&'a str, &'a str) {
        let (prefix, local) = split(stored);
        let is_qualifier = match kind {
            _ if prefix == DEFAULT_PROJECT && local == "*" => true,
            ObjectKind::Job | ObjectKind::Experiment => {
                self.projects.contains_key(prefix) || self.deleted.contains_key(prefix)
            }
            ObjectKind::Column => !prefix.contains("__"),
            _ => true,
        };
        if is_qualifier { (prefix, local) } else { (DEFAULT_PROJECT, stored) }
    }

    pub(super) fn permission<'a>(&self, action: Action, object: &'a Object) -> Permission<'a> {
        let name = if object.kind.is_owned() { object.name.as_deref() } else { None };
        Permission {
            action,
            object,
            owner: name.map(|name| self.split(object.kind, name)),
        }
    }

    /// Whether a role that is held in a project other than the object's may allow it.
    pub(super) fn crosses_projects(&self, permission: &Permission<'_>) -> bool {
        !permission.object.kind.is_owned() || self.shares_for(permission).next().is_some()
    }

    /// Whether a role allows it when it is held in the project `limit`, or cluster-wide.
    pub(super) fn allows(&self, role: &Role, limit: Option<&str>, permission: &Permission<'_>) -> bool {
        let action = permission.action;
        let object = permission.object;
        let stored = object.name.as_deref().unwrap_or_default();
        let mut patterns = patterns_for(role, action, object.kind);
        match (limit, permission.owner) {
            (None, None) => is_listed(role, action, object),
            (None, Some((DEFAULT_PROJECT, local))) => patterns.any(|pattern| matches(pattern, local)),
            (None, Some(_)) => patterns.any(|pattern| matches_qualified(pattern, stored)),
            (Some(_), _) if action == Action::Run && is_reserved(&role.name) => false,
            (Some(limit), Some((project, local))) if limit == project => {
                patterns.any(|pattern| matches(pattern, local))
            }
            (Some(limit), Some(_)) => self
                .shares_for(permission)
                .any(|share| share.projects.contains(limit) && allows_shared(role, action, &share.view)),
            (Some(limit), None) => match object.kind {
                ObjectKind::Project => action == Action::Describe && stored == limit,
                ObjectKind::Artifact => is_listed(role, action, object),
                ObjectKind::Cluster => action == Action::Describe && is_listed(role, action, object),
                ObjectKind::Namespace => {
                    matches!(action, Action::Describe | Action::Write)
                        && self.namespace_of(limit) == Some(stored)
                        && is_listed(role, action, object)
                }
                _ => false,
            },
        }
    }

    fn namespace_of(&self, project: &str) -> Option<&str> {
        match project {
            DEFAULT_PROJECT => Some(DEFAULT_NAMESPACE),
            name => self.projects.get(name).map(|it| it.namespace.as_str()),
        }
    }

    /// The shares that can give this permission to another project.
    fn shares_for(&self, permission: &Permission<'_>) -> impl Iterator<Item = &Share> {
        let name = permission.object.name.as_deref().unwrap_or_default();
        let (direct, by_entity) = match (permission.action, permission.object.kind) {
            (Action::Describe | Action::Read, ObjectKind::View) => (self.shares.get(name), None),
            (Action::Describe, ObjectKind::Entity) => (None, self.shared_views.get(name)),
            _ => (None, None),
        };
        let views = by_entity.into_iter().flatten();
        direct
            .into_iter()
            .chain(views.filter_map(move |view| self.shares.get(view)))
    }
}

/// Whether a role that is held cluster-wide can allow anything on the objects of a project other than the default one.
pub(super) fn reaches(role: &Role, project: &str) -> bool {
    let grants = role.grants.iter();
    let owned = grants.filter(|grant| grant.kinds.iter().any(|kind| kind.is_owned()));
    owned
        .flat_map(|grant| &grant.names)
        .any(|pattern| match pattern.split_once(SEPARATOR) {
            Some((qualifier, _)) => matches(qualifier, project),
            None => is_wildcard(pattern),
        })
}

fn is_listed(role: &Role, action: Action, object: &Object) -> bool {
    role.grants.iter().any(|grant| grant.permits(action, object))
}

fn patterns_for(role: &Role, action: Action, kind: ObjectKind) -> impl Iterator<Item = &String> {
    let grants = role.grants.iter();
    grants
        .filter(move |grant| grant.covers(action, kind))
        .flat_map(|grant| &grant.names)
}

/// Whether a pattern matches another project's object. One without a dot does not, unless it matches everything.
fn matches_qualified(pattern: &str, qualified: &str) -> bool {
    is_wildcard(pattern) || (pattern.contains(SEPARATOR) && matches(pattern, qualified))
}

/// Whether a role allows an action on a view that is shared with the project in which it is held.
fn allows_shared(role: &Role, action: Action, view: &str) -> bool {
    let (project, local) = split(view);
    patterns_for(role, action, ObjectKind::View).any(|pattern| {
        is_wildcard(pattern) || matches_qualified(pattern, &format!("{project}{SEPARATOR}{local}"))
    })
}
