//! The tokens that a project's admin manages without the cluster-wide permission.
//!
//! Invariants: such a token is limited to the project and allows nothing that its creator may not do; its name is qualified, so that
//! it can neither collide with another project's token nor reveal one.

use covey_proto::v1;
use covey_runtime::error::Failure;
use covey_state::access::project::{DEFAULT_NAMESPACE, SEPARATOR};
use covey_state::access::{
    Action, ApiToken, Method, Object, ObjectKind, Principal, Role, TokenSpec, built_in,
};

use super::Visibility;

impl Visibility {
    /// Authorizes the creation of a token, and returns it as it is to be stored.
    pub fn admit_token(&self, mut spec: TokenSpec) -> Result<TokenSpec, Failure> {
        let Some(creator) = self.limited_admin() else {
            return Ok(spec);
        };
        let project = spec
            .project
            .clone()
            .unwrap_or_else(|| self.scope().project().to_owned());
        self.require_admin(&project)?;
        let role = self.rules().role(&spec.role);
        let role = role.ok_or_else(|| Failure::not_found("role", &spec.role))?;
        if let Some(excess) = self.excess(creator, role, &project) {
            let creator = &creator.name;
            let role = &role.name;
            let reason = format!("`{creator}` may not create a token with role `{role}`, which {excess}");
            return Err(Failure::Denied { reason });
        }
        spec.name = qualified(&project, &spec.name);
        spec.project = Some(project);
        Ok(spec)
    }

    /// Authorizes giving work to the token with this name: the caller could create an equal one. Another project's token is denied
    /// whether or not it exists.
    pub fn delegable_token<'a>(
        &self,
        name: &str,
        token: Option<&'a ApiToken>,
    ) -> Result<&'a ApiToken, Failure> {
        let is_managed = |token: &&ApiToken| {
            let project = token.spec.project.as_deref();
            project.is_some()
                && self.principal().is_none_or(|it| {
                    self.rules()
                        .lists_in(it, project, Action::Alter, ObjectKind::Access)
                })
        };
        if let Some(token) = token.filter(is_managed) {
            return self.admit_token(token.spec.clone()).map(|_| token);
        }
        match self.require(Action::Alter, Object::all(ObjectKind::Access)) {
            Ok(()) => token.ok_or_else(|| Failure::not_found("token", name)),
            Err(Failure::Denied { reason }) => Err(Failure::Denied {
                reason: format!(
                    "the new owner is not a token of a project that the caller administers, and {reason}"
                ),
            }),
            Err(failure) => Err(failure),
        }
    }

    /// The tokens that a list shows. In a project other than the default one, those are the tokens that are limited to it.
    pub fn listed_tokens(&self, mut tokens: Vec<v1::Token>) -> Result<Vec<v1::Token>, Failure> {
        let project = self.scope().project();
        if !self.manages_all(Action::Describe) {
            self.require_admin(project)?;
        } else if self.scope().is_default() {
            return Ok(tokens);
        }
        tokens.retain(|token| token.project == project);
        Ok(tokens)
    }

    /// Authorizes the revocation of one of these tokens, and returns its stored name.
    pub fn revocable_token(&self, tokens: &[v1::Token], name: &str) -> Result<String, Failure> {
        let project = self.scope().project();
        let manages_all = self.manages_all(Action::Alter);
        self.require_admin(project)?;
        let mut candidates = [qualified(project, name), name.to_owned()];
        if manages_all && self.scope().is_default() {
            candidates.reverse();
        }
        let exists = |name: &String| {
            let mut named = tokens.iter().filter(|token| token.name == *name);
            named.any(|token| manages_all || token.project == project)
        };
        candidates
            .into_iter()
            .find(exists)
            .ok_or_else(|| Failure::not_found("token", name))
    }

    pub(super) fn manages_all(&self, action: Action) -> bool {
        self.allows(action, &Object::all(ObjectKind::Access))
    }

    /// The caller, unless it may alter the access rules of the whole cluster.
    pub(super) fn limited_admin(&self) -> Option<&Principal> {
        if self.manages_all(Action::Alter) { None } else { self.principal() }
    }

    /// How a role that is held in a project exceeds the creator's own permissions and limits, if it does.
    pub(super) fn excess(&self, creator: &Principal, role: &Role, project: &str) -> Option<String> {
        let rules = self.rules();
        let own_limits = rules.limits(creator);
        if own_limits.most_permissive(role.limits) != own_limits {
            return Some("has higher limits".to_owned());
        }
        let holder = Principal {
            name: String::new(),
            method: Method::Token,
            groups: [].into(),
            role: Some(role.name.clone()),
            project: Some(project.to_owned()),
        };
        let reads_audit =
            |principal: &Principal| rules.lists_in(principal, Some(project), Action::Read, ObjectKind::Audit);
        if reads_audit(&holder) && !reads_audit(creator) {
            return Some("allows `read audit`".to_owned());
        }
        // `erase` applies only to entities, and adds nothing to `alter` on all that an erasure changes.
        let erases = ObjectKind::ERASED
            .iter()
            .all(|kind| self.allows(Action::Alter, &Object::in_project(*kind, project)));
        // The patterns of a custom role can match some objects without matching all.
        let is_custom = !built_in().contains(role);
        let allows_some = |action: Action, object: &Object| {
            rules.allows(&holder, action, object)
                || is_custom && object.kind.is_owned() && rules.allows_some(&holder, action, object.kind)
        };
        let namespace = rules
            .project(project)
            .map_or(DEFAULT_NAMESPACE, |it| it.namespace.as_str());
        let objects = ObjectKind::ALL
            .iter()
            .map(|kind| Object::in_project(*kind, project));
        for object in objects.chain([Object::named(ObjectKind::Namespace, namespace)]) {
            let mut actions = Action::ALL
                .iter()
                .copied()
                .filter(|it| *it != Action::Erase || object.kind == ObjectKind::Entity && !erases);
            if let Some(action) = actions.find(|it| allows_some(*it, &object) && !self.allows(*it, &object)) {
                return Some(format!("allows `{action} {object}`"));
            }
        }
        None
    }
}

/// The name of a token or binding with the qualifier of a project, also of the default one.
pub(super) fn qualified(project: &str, name: &str) -> String {
    let qualifier = format!("{project}{SEPARATOR}");
    format!("{qualifier}{}", name.strip_prefix(&qualifier).unwrap_or(name))
}
