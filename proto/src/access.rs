//! The permissions that each public API call requires, and the objects that a request names.
//!
//! A node's API layer consults this module before dispatching a request. An RPC declares its rules as options in its `.proto` file.
//! Object names are read from the encoded message, so a service checks only the objects that a definition uses, and those that it looks up.
//!
//! Invariants: a call without a row is denied; permission is required for every name that the decoder could read from the
//! message, including duplicate fields; a request that names no object requires permission on all of them in the
//! cluster, unless its row has another [`Extent`].

mod fields;
pub mod names;
mod table;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use covey_state::access::project::Scope;
use covey_state::access::{Action, Object, ObjectKind};

pub use fields::Malformed;
pub use table::PII_HANDLING;

use fields::Messages;
use names::NameFields;
use table::{Row, rows};

/// A permission that a call requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequiredPermission {
    pub action: Action,
    pub kind: ObjectKind,
    /// Where the request names the object: the path of a field such as `spec.name`, or the parameter of a route; empty if it names
    /// none.
    pub name: &'static str,
    /// If not empty, the permission is required only when this field is set.
    pub when: &'static str,
    /// The objects that it is required on if the request names none.
    pub extent: Extent,
}

/// The objects on which a request that names none needs a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Cluster,
    /// All in the request's project. The service must not reach beyond it.
    Project,
    /// At least one. The service filters its response, or checks the object once it has found it.
    Some,
    /// None. The service accepts this permission or an alternative.
    ByService,
}

/// A property of an RPC. `RpcRule.Trait` in `options.proto` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trait {
    Erasure,
    ReadOnly,
    Display,
    DataPath,
    Delegates,
    Verbatim,
}

/// How PII columns are handled in a call's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PiiHandling {
    /// The node omits values that the caller may not see.
    Masked,
    /// The values come from the given source instead of stored rows.
    Elsewhere(&'static str),
}

impl RequiredPermission {
    /// Whether the permission applies only to the objects that the request names, if any.
    fn is_for_each(&self) -> bool {
        !self.name.is_empty() && self.when == self.name
    }

    fn object(&self, scope: Option<&Scope>, name: &str) -> Object {
        match (name, scope) {
            ("", Some(scope)) if self.extent == Extent::Project => {
                Object::in_project(self.kind, scope.project())
            }
            ("", _) => Object::all(self.kind),
            (name, _) => Object::named(self.kind, name),
        }
    }
}

/// The access requirement of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessRequirement {
    /// No authentication: health probes and API descriptions.
    Public,
    /// An authenticated caller.
    Authenticated,
    /// An authenticated caller with all of these permissions.
    Permissions(&'static [RequiredPermission]),
}

/// A call of the public API.
#[derive(Debug, Clone)]
pub struct Call {
    pub requirement: AccessRequirement,
    /// A permission that replaces the required ones, if it is held on all objects of the kind in the request's project.
    pub alternative: Option<(Action, ObjectKind)>,
    /// The fields of its request that name objects.
    pub request_names: NameFields,
    /// The fields of its response that name objects.
    pub response_names: NameFields,
    traits: &'static [Trait],
    /// The field numbers of name and condition, for each permission.
    paths: Vec<[Vec<u32>; 2]>,
}

static CALLS: LazyLock<BTreeMap<&'static str, Call>> = LazyLock::new(|| {
    let messages = Messages::load();
    rows()
        .map(|row| (row.call, Call::from_row(row, &messages)))
        .collect()
});

/// The call with this name: the method of a gRPC call as `covey.v1.Serving/Predict`, or the route of an HTTP request as
/// `v2/models/{model}/infer`. `None` if there is no such call, which is then denied.
pub fn call(name: &str) -> Option<&'static Call> {
    match name.split_once("/versions/{version}") {
        None => CALLS.get(name),
        // Every model route also has a per-version form.
        Some((model, rest)) => CALLS.get(format!("{model}{rest}").as_str()),
    }
}

/// Every call, with its name.
pub fn calls() -> impl Iterator<Item = (&'static str, &'static Call)> {
    CALLS.iter().map(|(name, call)| (*name, call))
}

impl Call {
    fn from_row(row: &Row, messages: &Messages) -> Self {
        let permissions: &[RequiredPermission] = match row.requirement {
            AccessRequirement::Permissions(permissions) => permissions,
            AccessRequirement::Public | AccessRequirement::Authenticated => &[],
        };
        let [request_names, response_names] = NameFields::of_call(messages, row);
        let numbers = |path| messages.numbers(row.call, path).unwrap_or_default();
        Self {
            requirement: row.requirement,
            alternative: row
                .traits
                .contains(&Trait::Erasure)
                .then_some((Action::Erase, ObjectKind::Entity)),
            traits: row.traits,
            request_names,
            response_names,
            paths: permissions
                .iter()
                .map(|permission| [permission.name, permission.when].map(numbers))
                .collect(),
        }
    }

    /// Whether its `.proto` definition declares this trait.
    pub fn is(&self, property: Trait) -> bool {
        self.traits.contains(&property)
    }

    /// Whether it requires only predict permissions.
    pub fn only_predicts(&self) -> bool {
        let mut permissions = self.declared_permissions().iter();
        !self.declared_permissions().is_empty()
            && permissions.all(|permission| permission.action == Action::Predict)
    }

    /// Whether its permissions depend on names in its messages.
    pub fn reads_messages(&self) -> bool {
        self.paths.iter().flatten().any(|path| !path.is_empty())
    }

    /// The permissions that a gRPC request needs, given one of its messages.
    ///
    /// # Errors
    /// When the message is malformed, in which case the decoder also rejects it.
    pub fn permissions(&self, message: &[u8]) -> Result<Vec<(Action, Object)>, Malformed> {
        self.permissions_in(None, message)
    }

    /// Like [`Self::permissions`], for a request that is confined to a project. The message must have stored names.
    ///
    /// # Errors
    /// When the message is malformed.
    pub fn permissions_in(
        &self,
        scope: Option<&Scope>,
        message: &[u8],
    ) -> Result<Vec<(Action, Object)>, Malformed> {
        let mut required = Vec::new();
        for (permission, [name, when]) in self.declared_permissions().iter().zip(&self.paths) {
            if !permission.when.is_empty() && fields::values_at(message, when)?.is_empty() {
                continue;
            }
            let mut names = match name.as_slice() {
                [] => Vec::new(),
                path => fields::values_at(message, path)?,
            };
            names.sort_unstable();
            names.dedup();
            if permission.is_for_each() {
                names.retain(|name| !name.is_empty());
            } else if names.is_empty() {
                names.push(&[]);
            }
            let objects = names
                .into_iter()
                .map(|name| permission.object(scope, &String::from_utf8_lossy(name)));
            required.extend(objects.map(|object| (permission.action, object)));
        }
        Ok(required)
    }

    /// The permissions that an HTTP request needs, given the parameters of its route. The handler must resolve them in the same
    /// scope.
    pub fn route_permissions<'p>(
        &self,
        scope: Option<&Scope>,
        parameter: impl Fn(&str) -> Option<&'p str>,
    ) -> Vec<(Action, Object)> {
        let default = Scope::default();
        let required = |permission: &RequiredPermission| {
            let name = parameter(permission.name).unwrap_or_default();
            // KServe V1 appends the method to the name.
            let name = name.split_once(':').map_or(name, |(name, _)| name);
            let stored = scope.unwrap_or(&default).resolve(name);
            (permission.action, permission.object(scope, &stored))
        };
        self.declared_permissions().iter().map(required).collect()
    }

    /// Removes the permissions that are left to the service. `holds_some` is whether the caller may perform an action on at least
    /// one object of a kind.
    pub fn enforced<'p>(
        &self,
        permissions: &'p [(Action, Object)],
        holds_some: impl Fn(Action, ObjectKind) -> bool,
    ) -> Cow<'p, [(Action, Object)]> {
        let is_deferred = |(action, object): &(Action, Object)| {
            let mut declared = self.declared_permissions().iter();
            object.name.is_none()
                && declared.any(|it| {
                    (it.action, it.kind) == (*action, object.kind)
                        && (it.extent == Extent::ByService
                            || it.extent == Extent::Some && holds_some(it.action, it.kind))
                })
        };
        if permissions.iter().any(is_deferred) {
            permissions
                .iter()
                .filter(|it| !is_deferred(it))
                .cloned()
                .collect()
        } else {
            Cow::Borrowed(permissions)
        }
    }

    const fn declared_permissions(&self) -> &'static [RequiredPermission] {
        match self.requirement {
            AccessRequirement::Permissions(permissions) => permissions,
            AccessRequirement::Public | AccessRequirement::Authenticated => &[],
        }
    }
}

#[cfg(test)]
mod tests;
