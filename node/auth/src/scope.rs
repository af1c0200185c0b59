//! Determines the project of a request.
//!
//! Invariant: a caller that may not know of a project gets the same denial whether or not it exists.

use axum::http::HeaderMap;
use covey_proto::metadata::{ALL_PROJECTS, PROJECT};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::access::project::{DEFAULT_PROJECT, Scope};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::machine::validation::check_name;

use super::{Authorizer, Requester};

impl Authorizer {
    /// Sets the scope of `caller`: the project in the header, or else the requester's implicit one, or else the default one.
    ///
    /// Returns whether the request is confined to that project, because it is not the default one or the requester has a role that
    /// is limited to a project. The request ID of a confined request cannot collide with another tenant's.
    pub fn enter_project(
        &self,
        requester: &Requester,
        headers: &HeaderMap,
        caller: &mut Caller,
    ) -> Result<bool, Failure> {
        let header = headers.get(PROJECT).filter(|value| !value.is_empty());
        if header.is_none() && !requester.is_authenticated() {
            return Ok(false);
        }
        let control = self.control_state();
        let principal = &requester.principal;
        let rules = &control.access.rules;
        let header = header.map(|value| String::from_utf8_lossy(value.as_bytes()));
        let project = match header.as_deref() {
            None => rules.implicit_project(principal).unwrap_or(DEFAULT_PROJECT),
            Some(DEFAULT_PROJECT) => DEFAULT_PROJECT,
            Some(ALL_PROJECTS) => {
                caller.list_all_projects();
                DEFAULT_PROJECT
            }
            Some(name) => {
                check_name(PROJECT, name)?;
                if requester.is_authenticated() && !rules.is_member(principal, name) {
                    let needed = [(Action::Describe, Object::named(ObjectKind::Project, name))];
                    self.authorize(requester, caller.request_id, &needed)?;
                }
                if rules.project(name).is_none() {
                    return Err(self.context().control.missing("project", name));
                }
                name
            }
        };
        if project != DEFAULT_PROJECT {
            caller.set_scope(Scope::new(project));
            caller.isolate(project);
            return Ok(true);
        }
        // Members of every project can use the default scope, with qualified names.
        let is_limited = rules.is_limited(principal);
        if is_limited {
            caller.isolate(&principal.method.account(&principal.name).unwrap_or_default());
        }
        Ok(is_limited)
    }

    /// Whether the cluster has a project other than the default one.
    pub fn has_projects(&self) -> bool {
        self.control_state().access.rules.projects().next().is_some()
    }
}
