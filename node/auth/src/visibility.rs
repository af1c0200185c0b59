//! The objects that a request may see, for services that filter a list or authorize an object that they have looked up.
//!
//! All names are stored names. While authentication is off, every action is allowed, but lists still cover only the request's project.

use std::sync::Arc;

use covey_proto::access::names::kind_of;
use covey_runtime::caller::Caller;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::RequestId;
use covey_state::access::project::{SEPARATOR, Scope};
use covey_state::access::{Action, Object, ObjectKind, Principal, Rules, Verdict};
use covey_state::catalog::stream;
use covey_state::governance::graph::Dependent;

use super::authorizer::hide_foreign_roles;
use super::{Authorizer, OwnerCharge, Requester};

/// Replaces the name of another project's object in a message.
const HIDDEN: &str = "(hidden)";

/// One request's project and permissions, by the rules at the time of its creation.
#[derive(Clone)]
pub struct Visibility {
    authorizer: Authorizer,
    control: Arc<ControlState>,
    requester: Requester,
    scope: Scope,
    lists_all_projects: bool,
    request_id: u128,
    charge: Option<OwnerCharge>,
}

impl Visibility {
    /// The visibility of a request whose project has been determined.
    pub fn new(authorizer: &Authorizer, requester: &Requester, caller: &Caller) -> Self {
        Self {
            authorizer: authorizer.clone(),
            control: authorizer.control_state(),
            requester: requester.clone(),
            scope: caller.scope().clone(),
            lists_all_projects: caller.lists_all_projects(),
            request_id: caller.request_id,
            charge: None,
        }
    }

    /// Makes [`Self::require`] also charge the project of its object.
    #[must_use]
    pub fn charging(self, charge: Option<OwnerCharge>) -> Self {
        Self { charge, ..self }
    }

    /// The request's project, which translates between its names and stored names.
    pub const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The rules, projects and shares.
    pub fn rules(&self) -> &Rules {
        &self.control.access.rules
    }

    /// Whether a list includes an object: it is in the request's project, and the caller may describe it.
    pub fn lists(&self, kind: ObjectKind, stored: &str) -> bool {
        self.covers(kind, stored) && self.describes(kind, stored)
    }

    /// Whether an object is in a project that the request's lists cover, or belongs to none.
    pub fn covers(&self, kind: ObjectKind, stored: &str) -> bool {
        self.lists_all_projects
            || !kind.is_owned()
            || self.rules().project_of(kind, stored) == self.scope.project()
    }

    /// Whether the caller may describe an object, in whichever project it is.
    pub fn describes(&self, kind: ObjectKind, stored: &str) -> bool {
        self.allows(Action::Describe, &Object::named(kind, stored))
    }

    /// Whether the caller may describe a view, or all views of a stream.
    pub fn describes_destination(&self, stored: &str) -> bool {
        let mut members = stream::members(self.control.views.values(), stored).peekable();
        self.describes(ObjectKind::View, stored)
            || members.peek().is_some()
                && members.all(|view| self.describes(ObjectKind::View, &view.definition.name))
    }

    /// Whether the caller may perform an action. A denial is not audited.
    pub fn allows(&self, action: Action, object: &Object) -> bool {
        self.principal()
            .is_none_or(|principal| self.rules().allows(principal, action, object))
    }

    /// Checks a permission that the table leaves to the service. A denial is audited.
    pub fn require(&self, action: Action, object: Object) -> Result<(), Failure> {
        self.require_each(&[(action, object)])
    }

    /// Checks the permissions for a definition's edges in the dependency graph. A denial is audited.
    pub fn require_uses(&self, definition: &impl Dependent) -> Result<(), Failure> {
        self.require_each(&definition.permissions())
    }

    /// Audits the objects that a build or job of the caller reads.
    pub fn audit_reads(&self, work: &impl Dependent) {
        self.audit_inputs(work.permissions());
    }

    /// Audits the reads among these permissions.
    pub(super) fn audit_inputs(&self, permissions: Vec<(Action, Object)>) {
        if self.requester.is_authenticated() {
            let buffer = self.authorizer.audit_buffer();
            let request = RequestId::Unique(self.request_id, 0);
            buffer.record_inputs(&self.requester, permissions, &request);
        }
    }

    /// Checks several permissions. A denial is audited, and names only the roles that have them all.
    pub fn require_each(&self, needed: &[(Action, Object)]) -> Result<(), Failure> {
        self.authorizer
            .authorize(&self.requester, self.request_id, needed)?;
        if let Some(charge) = &self.charge {
            for (_, object) in needed {
                self.authorizer
                    .charge_owner(charge, &self.requester, &self.scope, object)?;
            }
        }
        Ok(())
    }

    /// Checks that the caller may alter access rules in a project, or cluster-wide.
    pub fn require_admin(&self, project: &str) -> Result<(), Failure> {
        let access = Object::all(ObjectKind::Access);
        self.require_held(project, Action::Alter, ObjectKind::Access, access)
    }

    /// Like [`Self::require_admin`], for the project of an object. A denial is audited under that object.
    pub fn require_admin_of(&self, kind: ObjectKind, stored: &str) -> Result<(), Failure> {
        let project = self.rules().project_of(kind, stored);
        let object = Object::named(kind, stored);
        self.require_held(project, Action::Alter, ObjectKind::Access, object)
    }

    /// Checks a permission on a kind that projects do not own, for which a role in `project` is enough. A denial is audited under
    /// `audited`, and names the project only to its members.
    pub(super) fn require_held(
        &self,
        project: &str,
        action: Action,
        kind: ObjectKind,
        audited: Object,
    ) -> Result<(), Failure> {
        if self.holds(Some(project), action, kind) {
            return Ok(());
        }
        let Some(principal) = self.principal() else {
            return Ok(());
        };
        let rules = self.rules();
        let object = Object::all(kind);
        let mut verdict = rules.decide(principal, action, &object);
        match &mut verdict {
            Verdict::Allowed { .. } => return Ok(()),
            Verdict::Denied { project: place, .. } => {
                *place = rules.is_member(principal, project).then(|| project.to_owned());
            }
            Verdict::NotForJobs => {}
        }
        hide_foreign_roles(rules, principal, &mut verdict);
        let request = RequestId::Unique(self.request_id, 0);
        self.authorizer
            .audit_buffer()
            .record_denial(&self.requester, (action, audited), request);
        let name = &principal.name;
        let hint = self.requester.denial_hint();
        let reason = format!("`{name}` may not {action} {object}: {verdict}{hint}");
        Err(Failure::Denied { reason })
    }

    /// Whether the caller may describe the cluster by a cluster-wide role. A role in a project shows only the cluster's health.
    pub fn sees_cluster(&self) -> bool {
        self.holds(None, Action::Describe, ObjectKind::Cluster)
    }

    /// Whether the caller has a role in a project, or a cluster-wide role that reaches it.
    pub fn is_member(&self, project: &str) -> bool {
        self.principal()
            .is_none_or(|principal| self.rules().is_member(principal, project))
    }

    /// Whether the caller may learn that an object exists: it is a member of the object's project, or may describe the object.
    pub fn knows(&self, kind: ObjectKind, stored: &str) -> bool {
        let rules = self.rules();
        let is_member = |principal: &Principal| rules.is_member(principal, rules.project_of(kind, stored));
        self.principal().is_none_or(is_member) || self.describes(kind, stored)
    }

    /// Hides the objects that the caller may not know of in an error message, which names them as ``KIND `NAME` ``. A rejection can
    /// name the dependents of a shared view.
    pub fn conceal(&self, message: &str) -> String {
        conceal(message, |kind, stored| self.knows(kind, stored))
    }

    /// Like [`Self::conceal`], for a message in which a name without a qualifier is a local name or an ID.
    pub fn conceal_qualified(&self, message: &str) -> String {
        conceal(message, |kind, name| {
            !name.contains(SEPARATOR) || self.knows(kind, name)
        })
    }

    /// The caller; `None` while authentication is off.
    pub(super) fn principal(&self) -> Option<&Principal> {
        self.requester
            .is_authenticated()
            .then_some(&self.requester.principal)
    }

    pub(super) fn holds(&self, project: Option<&str>, action: Action, kind: ObjectKind) -> bool {
        self.principal()
            .is_none_or(|principal| self.rules().lists_in(principal, project, action, kind))
    }
}

fn conceal(message: &str, is_known: impl Fn(ObjectKind, &str) -> bool) -> String {
    let mut parts: Vec<&str> = message.split('`').collect();
    for quoted in (1..parts.len()).step_by(2) {
        let word = parts[quoted - 1]
            .trim_end()
            .rsplit(' ')
            .next()
            .unwrap_or_default();
        let name = parts[quoted];
        let is_hidden = kind_of(word).is_some_and(|kind| {
            // Without a qualifier or a version, these words also precede aliases, keys and local names.
            let is_object = name.contains([SEPARATOR, '@'])
                || !matches!(kind, ObjectKind::Entity | ObjectKind::View | ObjectKind::Model);
            let stored = name.split('@').next().unwrap_or_default();
            kind != ObjectKind::Column && is_object && !is_known(kind, stored)
        });
        if is_hidden {
            parts[quoted] = HIDDEN;
        }
    }
    parts.join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_unknown_objects_are_hidden() {
        let message = "view `risk.cards` is used by service `ads.offers`, deployment `legacy`, model `ads.rank@2`, \
                       service `risk.fraud`; see column `amount` and alias `champion`";
        let expected = "view `risk.cards` is used by service `(hidden)`, deployment `(hidden)`, model `(hidden)`, \
                        service `risk.fraud`; see column `amount` and alias `champion`";
        assert_eq!(conceal(message, |_, name| name.starts_with("risk.")), expected);
    }
}
