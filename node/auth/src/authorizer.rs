//! Request authentication and authorization.

mod authentication;
mod single_use;

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_runtime::caller::Sender;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::owners::expand_streams;
use covey_state::access::project::Scope;
use covey_state::access::{
    Action, ApiToken, Limits, Method, Object, ObjectKind, Principal, Rules, Verdict, WorkOwner,
};
use covey_state::{Digest, RequestId};
use covey_tls::Subject;

use super::files::OwnerCache;
use super::owner_charge::rates_of;
use super::{AuditBuffer, FreeSlots, RateLimiter, RatePermit};

/// Authenticates and authorizes a node's requests. Clones share state.
#[derive(Clone)]
pub struct Authorizer(Arc<Inner>);

struct Inner {
    context: Context,
    audit_buffer: AuditBuffer,
    rate_limiter: RateLimiter,
    /// Counts the open read streams of each caller.
    stream_limiter: RateLimiter,
    project_limiter: RateLimiter,
    owner_cache: OwnerCache,
    /// The cluster's last known authentication setting.
    was_auth_enabled: bool,
}

/// The connection that a request arrived on.
#[derive(Debug, Clone, Default)]
pub struct ConnectionInfo {
    /// The source address without the port, or empty if unknown.
    pub source: String,
    /// The subject of the client certificate.
    pub certificate: Option<Arc<Subject>>,
}

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requester {
    /// The identity and its authentication method.
    pub principal: Principal,
    /// The source address, or empty if unknown.
    pub source: String,
    /// The digest of the presented token.
    secret: Option<Digest>,
    /// Whether the request consumes the token.
    is_single_use: bool,
    /// Whether the identity provider omitted the user's groups from the token.
    has_group_overage: bool,
}

impl Requester {
    /// A requester with no API token to revalidate.
    pub(super) fn from_principal(principal: Principal) -> Self {
        Self {
            principal,
            source: String::new(),
            secret: None,
            is_single_use: false,
            has_group_overage: false,
        }
    }

    /// A likely cause of a denial, to append to its reason; usually empty.
    pub fn denial_hint(&self) -> &'static str {
        if self.has_group_overage {
            "; the identity provider omitted this user's groups because there are too many (group overage): \
                 use app roles with the `roles` claim, or emit only the groups assigned to the application"
        } else {
            ""
        }
    }

    /// Whether the requester is authenticated. If not, authentication is off and all requests are allowed.
    pub fn is_authenticated(&self) -> bool {
        self.principal.method != Method::Claimed
    }
}

impl Authorizer {
    /// Creates a node's authorizer. `was_auth_enabled` applies until the node's copy of the rules has caught up.
    pub fn new(context: Context, audit_buffer: AuditBuffer, was_auth_enabled: bool) -> Self {
        Self(Arc::new(Inner {
            context,
            audit_buffer,
            rate_limiter: RateLimiter::default(),
            stream_limiter: RateLimiter::default(),
            project_limiter: RateLimiter::default(),
            owner_cache: OwnerCache::default(),
            was_auth_enabled,
        }))
    }

    /// Whether requests must be authenticated.
    pub fn is_auth_enabled(&self) -> bool {
        let control = &self.0.context.control;
        // After a power failure or a rebuild, the copy may be from before authentication was enabled.
        let was_on = self.0.was_auth_enabled && !control.is_caught_up();
        let is_on = was_on || control.current().access.settings.authentication;
        is_on && !self.0.context.config.without_authentication
    }

    /// Looks up a valid token by digest. A retry may present a single-use token again, so the state machine validates those.
    fn token<'a>(&self, control: &'a ControlState, secret: &Digest) -> Result<&'a ApiToken, Failure> {
        let token = control.access.tokens.get(secret);
        let token = token.ok_or_else(|| {
            let reason = "the token is unknown to this cluster".to_owned();
            if self.0.context.control.is_caught_up() {
                Failure::Unauthenticated { reason }
            } else {
                // It may have been created while this node was down.
                Failure::unavailable("the list of tokens")
            }
        })?;
        match token.ended(self.0.context.clock.now()) {
            Some((_, end)) if !token.spec.once => Err(Failure::Unauthenticated {
                reason: format!("token `{}` is {}", token.spec.name, end.name()),
            }),
            _ => Ok(token),
        }
    }

    /// The requester for the work of an owner. Fails if the owner is a token that is no longer valid.
    pub fn stored_requester(&self, owner: &WorkOwner) -> Result<Requester, Failure> {
        let checked = self.0.context.owner_principal(Some(owner))?;
        let unchecked = || principal(owner.name(), Method::Claimed, None);
        Ok(Requester::from_principal(checked.unwrap_or_else(unchecked)))
    }

    /// Checks that a requester has all these permissions. Looks up the token again, because it may have been revoked mid-stream.
    pub fn authorize(
        &self,
        requester: &Requester,
        id: u128,
        permissions: &[(Action, Object)],
    ) -> Result<(), Failure> {
        if !requester.is_authenticated() {
            return Ok(());
        }
        let control = self.0.context.control.current();
        let token = requester
            .secret
            .as_ref()
            .map(|secret| self.token(&control, secret))
            .transpose()?;
        let rules = &control.access.rules;
        let permissions = expand_streams(&control, permissions);
        for (action, object) in permissions.iter() {
            // The reason for a decision costs allocations, and only a denial needs it.
            if rules.allows(&requester.principal, *action, object) {
                continue;
            }
            let mut verdict = rules.decide(&requester.principal, *action, object);
            if let Verdict::Denied { sufficient_roles, .. } = &mut verdict {
                sufficient_roles.retain(|role| allows_all(rules, role, &permissions));
            }
            hide_foreign_roles(rules, &requester.principal, &mut verdict);
            if !verdict.is_allowed() {
                let name = &requester.principal.name;
                self.0.audit_buffer.record_denial(
                    requester,
                    (*action, object.clone()),
                    RequestId::Unique(id, 0),
                );
                let reason = format!(
                    "`{name}` may not {action} {object}: {verdict}{}",
                    requester.denial_hint()
                );
                return Err(Failure::Denied { reason });
            }
        }
        if let Some(token) = token {
            self.0
                .audit_buffer
                .record_token_use(&token.spec.name, self.0.context.clock.now());
        }
        Ok(())
    }

    /// Whether a requester may perform an action on at least one object of a kind.
    pub fn allows_some(&self, requester: &Requester, action: Action, kind: ObjectKind) -> bool {
        !requester.is_authenticated()
            || self
                .control_state()
                .access
                .rules
                .allows_some(&requester.principal, action, kind)
    }

    /// Admits a request if its sender is within its rate limits. `free` is the node's number of free request slots.
    pub fn acquire_permit(&self, requester: &Requester, free: FreeSlots) -> Result<RatePermit, Failure> {
        self.0
            .rate_limiter
            .acquire(requester, self.limits(requester), free)
    }

    /// Admits a request within the quota of its project. A member of one project cannot avoid that by selecting `default`.
    pub fn charge_project(
        &self,
        permit: RatePermit,
        requester: &Requester,
        scope: &Scope,
    ) -> Result<RatePermit, Failure> {
        if scope.is_default() && !requester.is_authenticated() {
            return Ok(permit);
        }
        let control = self.control_state();
        let rules = &control.access.rules;
        let name = if scope.is_default() {
            rules.only_project(&requester.principal)
        } else {
            Some(scope.project())
        };
        let Some(project) = name.and_then(|name| rules.project(name)) else {
            return Ok(permit);
        };
        match rates_of(project) {
            None => Ok(permit),
            Some(limits) => self
                .0
                .project_limiter
                .acquire_for_project(permit, &project.name, limits),
        }
    }

    /// Admits a read stream if its sender is within its fair share of the `free` stream slots. Role limits apply to the requests
    /// on the stream instead.
    pub fn acquire_stream_permit(&self, requester: &Requester, free: usize) -> Result<RatePermit, Failure> {
        self.0.stream_limiter.acquire(requester, Limits::default(), free)
    }

    /// The sender details that services receive in addition to its name.
    pub fn sender(&self, requester: &Requester) -> Sender {
        Sender {
            method: requester.principal.method,
            source: requester.source.clone(),
            stored_rows_max: self.limits(requester).stored_rows,
            token: requester.secret,
            groups: requester.principal.groups.clone(),
        }
    }

    fn limits(&self, requester: &Requester) -> Limits {
        if requester.is_authenticated() {
            self.control_state().access.rules.limits(&requester.principal)
        } else {
            Limits::default()
        }
    }

    /// This node's current copy of the control state, which includes the rules.
    pub(super) fn control_state(&self) -> Arc<ControlState> {
        self.0.context.control.current()
    }

    pub(super) fn context(&self) -> &Context {
        &self.0.context
    }

    pub(super) fn audit_buffer(&self) -> &AuditBuffer {
        &self.0.audit_buffer
    }

    pub(super) fn project_limiter(&self) -> &RateLimiter {
        &self.0.project_limiter
    }

    pub(super) fn owner_cache(&self) -> &OwnerCache {
        &self.0.owner_cache
    }

    /// Audits a read of a PII column, or of a file of this object.
    pub(super) fn audit_read(&self, requester: &Requester, object: Object, request: RequestId) {
        self.0.audit_buffer.record_read(requester, object, request);
    }

    /// Audits a denied read of a file of this object.
    pub(super) fn audit_denied_read(&self, requester: &Requester, object: Object, request: RequestId) {
        self.0
            .audit_buffer
            .record_denial(requester, (Action::Read, object), request);
    }
}

/// Removes the custom roles from a denial for a project's member. Their names and patterns may belong to other projects.
pub(super) fn hide_foreign_roles(rules: &Rules, principal: &Principal, verdict: &mut Verdict) {
    if let Verdict::Denied { sufficient_roles, .. } = verdict
        && rules.is_limited(principal)
        && !rules.allows(principal, Action::Describe, &Object::all(ObjectKind::Access))
    {
        let is_built_in = |name: &String| {
            covey_state::access::built_in()
                .iter()
                .any(|role| rules.role(name) == Some(role))
        };
        sufficient_roles.retain(is_built_in);
    }
}

/// Whether a role by itself grants all these permissions.
fn allows_all(rules: &Rules, role: &str, permissions: &[(Action, Object)]) -> bool {
    let holder = principal(role, Method::Token, Some(&role.to_owned()));
    permissions
        .iter()
        .all(|(action, object)| rules.allows(&holder, *action, object))
}

fn principal(name: &str, method: Method, role: Option<&String>) -> Principal {
    Principal {
        name: name.to_owned(),
        method,
        groups: BTreeSet::new(),
        role: role.cloned(),
        project: None,
    }
}
