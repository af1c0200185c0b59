//! Handles commands for roles, bindings, tokens and authentication settings.
//!
//! Invariants: bindings and tokens reference existing roles; token secrets are unique; while authentication is enabled, at least
//! one principal has the admin role cluster-wide.

pub(crate) mod owner;
pub(crate) mod project;
pub(crate) mod usage;

use std::ops::ControlFlow;

use covey_state::access::{
    ADMIN, AccessCommand, AccessSettings, ApiToken, Grant, NODE, Role, RoleBinding, Subject, TokenSpec,
    is_built_in, is_reserved,
};
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::expiry::{Expiry, INVALID_TOKEN_RETENTION_MICROS};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{
    check_label, check_limit, check_name, check_text, ensure, wrong_state,
};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::{Record, WrongKind};
use covey_state::time_span::{DAY, HOUR, format_time_span};

use crate::draft::{Draft, PlanError, PlanResult};

/// Maximum number of declared roles, and of bindings.
pub const ROLES_MAX: usize = 1_000;
/// Maximum number of bindings in a project whose admin creates another, so that one project cannot use up those of the cluster.
const PROJECT_BINDINGS_MAX: usize = 100;
/// Maximum number of grants per role.
pub const GRANTS_MAX: usize = 100;
/// Maximum number of patterns per grant.
pub const PATTERNS_MAX: usize = 100;
/// Maximum number of subjects per binding.
pub const SUBJECTS_MAX: usize = 1_000;
/// Maximum number of tokens, including invalid ones that are still listed.
pub const TOKENS_MAX: usize = 10_000;
/// Maximum token lifetime, in microseconds.
pub const TOKEN_LIFETIME_MICROS_MAX: i64 = 3_650 * DAY;
/// How long a revoked job token stays listed, in microseconds. Short, so that jobs do not exhaust the token limit.
const JOB_TOKEN_RETENTION_MICROS: i64 = HOUR;
/// Maximum size of a token's `parcel`, in bytes.
const PARCEL_BYTES_MAX: usize = 4_096;
/// Bounds on audit log retention, in microseconds.
const AUDIT_RETENTION_MICROS_MAX: i64 = 36_500 * DAY;
const AUDIT_RETENTION_MICROS_MIN: i64 = DAY;

/// Handles an access control command.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &AccessCommand) -> PlanResult {
    draft.cluster()?;
    match command {
        AccessCommand::PutRole(role) => put_role(draft, role),
        AccessCommand::RemoveRole(name) => remove_role(draft, name),
        AccessCommand::PutBinding(binding) => put_binding(draft, binding, Granter::ClusterAdmin),
        AccessCommand::PutProjectBinding(binding) => put_project_binding(draft, binding),
        AccessCommand::RemoveProjectBinding(project, name) => remove_project_binding(draft, project, name),
        AccessCommand::RemoveBinding(name) => remove_binding(draft, name),
        AccessCommand::CreateToken(spec) => create_token(draft, spec),
        AccessCommand::RevokeToken(name) => revoke_token(draft, name),
        AccessCommand::SpendToken(name) => spend_token(draft, name),
        AccessCommand::NoteUses(uses) => record_uses(draft, uses),
        AccessCommand::Configure(settings) => configure(draft, *settings),
    }
}

fn put_role(draft: &mut Draft<'_>, role: &Role) -> PlanResult {
    check_name("name", &role.name)?;
    check_text("description", &role.description)?;
    ensure(!is_reserved(&role.name), "name", || {
        format!(
            "`{}` is a built-in role, which every cluster has as it is",
            role.name
        )
    })?;
    check_limit(role.grants.len(), GRANTS_MAX, "grants of a role")?;
    for (position, grant) in role.grants.iter().enumerate() {
        check_grant(&format!("grants[{position}]"), grant)?;
    }
    for (limit, max) in role.limits.named() {
        ensure(max != Some(0), &format!("limits.{limit}"), || {
            "0 would let nothing in; leave it out for no limit".to_owned()
        })?;
    }
    let key = Key::Role(role.name.clone());
    match draft.get::<Role>(&key)? {
        Some(existing) if existing == *role => return Ok(CommandOutput::Done),
        Some(_) => {}
        None => check_limit(roles(draft)?.len() + 1, ROLES_MAX, "roles")?,
    }
    draft.put(key, role.clone());
    Ok(CommandOutput::Done)
}

fn check_grant(field: &str, grant: &Grant) -> Result<(), Rejection> {
    let require_non_empty = |is_empty: bool, part: &str, what: &str| {
        ensure(!is_empty, &format!("{field}.{part}"), || {
            format!("a grant names at least one {what}")
        })
    };
    require_non_empty(grant.actions.is_empty(), "actions", "action")?;
    require_non_empty(grant.kinds.is_empty(), "kinds", "kind of object")?;
    require_non_empty(
        grant.names.is_empty(),
        "names",
        "pattern; `*` stands for all names",
    )?;
    check_limit(grant.names.len(), PATTERNS_MAX, "patterns of a grant")?;
    for (position, name) in grant.names.iter().enumerate() {
        let field = format!("{field}.names[{position}]");
        check_label(&field, name)?;
        ensure(!name.is_empty(), &field, || "no name is empty".to_owned())?;
    }
    Ok(())
}

/// Removes a role, unless it is in use.
fn remove_role(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Role(name.to_owned());
    draft.require::<Role>(&key, "role", name)?;
    let binding = bindings(draft)?.into_iter().find(|binding| binding.role == name);
    let holder = match binding {
        Some(binding) => Some(format!("binding `{}`", binding.name)),
        None => {
            let mut tokens = tokens(draft)?.into_iter();
            let valid = tokens.find(|token| token.spec.role == name && token.ended(draft.now).is_none());
            valid.map(|token| format!("token `{}`", token.spec.name))
        }
    };
    if let Some(holder) = holder {
        let state = format!("given by {holder}");
        return Err(wrong_state("role", name, state, "remove that first").into());
    }
    draft.delete(key);
    Ok(CommandOutput::Done)
}

/// The kind of admin that applies a binding.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Granter {
    ClusterAdmin,
    ProjectAdmin,
}

/// Applies a binding, unless its name belongs to one outside its project.
fn put_project_binding(draft: &mut Draft<'_>, binding: &RoleBinding) -> PlanResult {
    ensure(binding.project.is_some(), "project", || {
        "a project's admin must name the project".to_owned()
    })?;
    match draft.get::<RoleBinding>(&Key::RoleBinding(binding.name.clone()))? {
        Some(existing) if existing.project == binding.project => {}
        Some(existing) => {
            return Err(Rejection::Exists {
                kind: "binding".to_owned(),
                name: existing.name,
            }
            .into());
        }
        None => {
            let count = bindings(draft)?
                .iter()
                .filter(|it| it.project == binding.project)
                .count();
            check_limit(count + 1, PROJECT_BINDINGS_MAX, "bindings of a project")?;
        }
    }
    put_binding(draft, binding, Granter::ProjectAdmin)
}

fn remove_project_binding(draft: &mut Draft<'_>, project: &str, name: &str) -> PlanResult {
    match draft.get::<RoleBinding>(&Key::RoleBinding(name.to_owned()))? {
        Some(existing) if existing.project.as_deref() == Some(project) => remove_binding(draft, name),
        Some(_) | None => Err(Rejection::NotFound {
            kind: "binding".to_owned(),
            name: name.to_owned(),
        }
        .into()),
    }
}

/// Validates the name of a token or binding. Those that a project's admin creates are qualified, so that they collide with no others.
fn check_qualified_name(name: &str, project: Option<&str>) -> Result<(), Rejection> {
    let qualified = name.split_once(covey_state::access::project::SEPARATOR);
    let own = qualified.filter(|(qualifier, _)| project == Some(*qualifier));
    check_name("name", own.map_or(name, |(_, local)| local))
}

fn put_binding(draft: &mut Draft<'_>, binding: &RoleBinding, granter: Granter) -> PlanResult {
    let qualifier = if draft.version.supports(ClusterFeature::ProjectRoles) {
        binding.project.as_deref()
    } else {
        None
    };
    check_qualified_name(&binding.name, qualifier)?;
    check_role(draft, &binding.role)?;
    check_project(draft, &binding.role, binding.project.as_deref())?;
    ensure(binding.role != NODE, "role", || {
        format!("`{NODE}` is the role of nodes, not of users")
    })?;
    ensure(!binding.subjects.is_empty(), "subjects", || {
        "a binding names at least one user or group".to_owned()
    })?;
    check_limit(binding.subjects.len(), SUBJECTS_MAX, "subjects of a binding")?;
    for subject in &binding.subjects {
        let (Subject::User(name) | Subject::Group(name)) = subject;
        check_label("subjects", name)?;
        ensure(!name.is_empty(), "subjects", || "no name is empty".to_owned())?;
    }
    let others = bindings(draft)?
        .into_iter()
        .filter(|existing| existing.name != binding.name);
    let mut all: Vec<RoleBinding> = others.collect();
    check_limit(all.len() + 1, ROLES_MAX, "bindings")?;
    all.push(binding.clone());
    check_admin_remains(draft, &all, &tokens(draft)?)?;
    let key = Key::RoleBinding(binding.name.clone());
    let existing = draft.get::<RoleBinding>(&key)?;
    let same_role = existing
        .as_ref()
        .filter(|it| it.role == binding.role && it.project == binding.project);
    let is_delegated = |subject: &&Subject| match same_role.filter(|it| it.subjects.contains(*subject)) {
        Some(earlier) => earlier.delegated.contains(*subject),
        None => granter == Granter::ProjectAdmin,
    };
    let delegated = binding.subjects.iter().filter(is_delegated).cloned().collect();
    let binding = RoleBinding {
        delegated,
        ..binding.clone()
    };
    if existing.as_ref() != Some(&binding) {
        draft.put(key, binding);
    }
    Ok(CommandOutput::Done)
}

fn remove_binding(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::RoleBinding(name.to_owned());
    draft.require::<RoleBinding>(&key, "binding", name)?;
    let others = bindings(draft)?
        .into_iter()
        .filter(|existing| existing.name != name);
    let others: Vec<RoleBinding> = others.collect();
    check_admin_remains(draft, &others, &tokens(draft)?)?;
    draft.delete(key);
    Ok(CommandOutput::Done)
}

fn create_token(draft: &mut Draft<'_>, spec: &TokenSpec) -> PlanResult {
    check_qualified_name(&spec.name, spec.project.as_deref())?;
    check_role(draft, &spec.role)?;
    check_project(draft, &spec.role, spec.project.as_deref())?;
    let lifetime = spec.expires_at.micros().saturating_sub(draft.now.micros());
    ensure(
        (1..=TOKEN_LIFETIME_MICROS_MAX).contains(&lifetime),
        "expires_at",
        || {
            let longest = format_time_span(TOKEN_LIFETIME_MICROS_MAX);
            format!("a token ends after the moment at which it is made, and within {longest}")
        },
    )?;
    if let Some(parcel) = &spec.parcel {
        check_limit(parcel.len(), PARCEL_BYTES_MAX, "bytes of a parcel")?;
        ensure(spec.once && spec.role == NODE, "parcel", || {
            format!("a certificate comes with a token for one use that has the role `{NODE}`")
        })?;
    }
    let existing = tokens(draft)?;
    check_limit(existing.len() + 1, TOKENS_MAX, "tokens")?;
    if existing.iter().any(|token| token.spec.name == spec.name) {
        return Err(Rejection::Exists {
            kind: "token".to_owned(),
            name: spec.name.clone(),
        }
        .into());
    }
    ensure(
        existing.iter().all(|token| token.spec.secret != spec.secret),
        "secret",
        || "another token has this secret; make a new one".to_owned(),
    )?;
    let token = ApiToken {
        spec: spec.clone(),
        created_at: draft.now,
        created_by: draft.by.to_owned(),
        revoked_at: None,
        used_at: None,
        owner: spec.job.as_ref().and(draft.owner).cloned(),
    };
    draft.put(Key::Token(spec.name.clone()), token);
    let retention = lifetime.saturating_add(INVALID_TOKEN_RETENTION_MICROS);
    draft.schedule_deletion(retention, Expiry::Token(spec.name.clone()));
    Ok(CommandOutput::Done)
}

fn revoke_token(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let mut token: ApiToken = draft.require(&Key::Token(name.to_owned()), "token", name)?;
    if token.ended(draft.now).is_some() {
        return Ok(CommandOutput::Done);
    }
    let mut others = tokens(draft)?;
    others.retain(|other| other.spec.name != name);
    check_admin_remains(draft, &bindings(draft)?, &others)?;
    token.revoked_at = Some(draft.now);
    store_invalidated(draft, token);
    Ok(CommandOutput::Done)
}

/// Consumes a token. Any later request to consume it is rejected.
fn spend_token(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let mut token: ApiToken = draft.require(&Key::Token(name.to_owned()), "token", name)?;
    if let Some((_, end)) = token.ended(draft.now) {
        let hint = "make a new one";
        return Err(wrong_state("token", name, end.name(), hint).into());
    }
    ensure(token.spec.once, "name", || {
        format!("`{name}` is not a token for one use")
    })?;
    token.used_at = Some(draft.now);
    store_invalidated(draft, token);
    Ok(CommandOutput::Done)
}

/// Stores a token that just became invalid, and reschedules its deletion relative to now instead of its expiry.
fn store_invalidated(draft: &mut Draft<'_>, token: ApiToken) {
    let name = token.spec.name.clone();
    let planned = token.spec.expires_at.plus_micros(INVALID_TOKEN_RETENTION_MICROS);
    draft.delete(Key::Due(planned, Expiry::Token(name.clone())));
    let retention = token
        .spec
        .job
        .as_ref()
        .map_or(INVALID_TOKEN_RETENTION_MICROS, |_| JOB_TOKEN_RETENTION_MICROS);
    draft.schedule_deletion(retention, Expiry::Token(name.clone()));
    draft.put(Key::Token(name), token);
}

/// Records uses reported by nodes. A token may be invalid or deleted by the time its last use is reported.
fn record_uses(draft: &mut Draft<'_>, uses: &[(String, Timestamp)]) -> PlanResult {
    check_limit(uses.len(), TOKENS_MAX, "reported uses")?;
    let mut sorted: Vec<_> = uses.iter().collect();
    // The last use of each token comes first.
    sorted.sort_by(|(a, at), (b, later)| (a, later).cmp(&(b, at)));
    sorted.dedup_by(|(a, _), (b, _)| a == b);
    for (name, at) in sorted {
        let key = Key::Token(name.clone());
        let used_at = Some((*at).min(draft.now));
        if let Some(token) = draft.get::<ApiToken>(&key)?
            && token.used_at < used_at
            && !token.spec.once
            && token.spec.job.is_none()
            && is_listed(&token, draft.now)
        {
            draft.put(key, ApiToken { used_at, ..token });
        }
    }
    Ok(CommandOutput::Done)
}

/// Whether a token is not about to be deleted.
fn is_listed(token: &ApiToken, now: Timestamp) -> bool {
    let ended = token.ended(now);
    ended.is_none_or(|(at, _)| at.plus_micros(INVALID_TOKEN_RETENTION_MICROS) > now)
}

fn configure(draft: &mut Draft<'_>, settings: AccessSettings) -> PlanResult {
    let retention = settings.audit_kept_micros;
    let range = AUDIT_RETENTION_MICROS_MIN..=AUDIT_RETENTION_MICROS_MAX;
    ensure(range.contains(&retention), "audit_kept_micros", || {
        let min = format_time_span(*range.start());
        let max = format_time_span(*range.end());
        format!(
            "{} is not a time from {min} to {max}",
            format_time_span(retention)
        )
    })?;
    if settings.authentication && !has_admin(draft.now, &bindings(draft)?, &tokens(draft)?) {
        let hint = "bind it to a user or a group, or make a token with it, so that you are not locked out";
        return Err(wrong_state("role", ADMIN, "given to nobody", hint).into());
    }
    draft.put(Key::AccessSettings, settings);
    Ok(CommandOutput::Done)
}

/// Rejects a change that would remove the last admin.
fn check_admin_remains(
    draft: &Draft<'_>,
    bindings: &[RoleBinding],
    tokens: &[ApiToken],
) -> Result<(), PlanError> {
    let settings: AccessSettings = draft.get(&Key::AccessSettings)?.unwrap_or_default();
    if !settings.authentication || has_admin(draft.now, bindings, tokens) {
        return Ok(());
    }
    let hint = "give it to somebody else first";
    Err(wrong_state("role", ADMIN, "given to nobody else", hint).into())
}

fn has_admin(now: Timestamp, bindings: &[RoleBinding], tokens: &[ApiToken]) -> bool {
    let is_bound = bindings
        .iter()
        .any(|binding| binding.role == ADMIN && binding.project.is_none());
    let is_valid_admin = |token: &ApiToken| {
        let spec = &token.spec;
        spec.role == ADMIN && spec.project.is_none() && spec.job.is_none() && token.ended(now).is_none()
    };
    is_bound || tokens.iter().any(is_valid_admin)
}

/// Validates the project that a binding or token limits a role to.
fn check_project(draft: &Draft<'_>, role: &str, limit: Option<&str>) -> Result<(), PlanError> {
    let Some(name) = limit else { return Ok(()) };
    ensure(role != NODE, "project", || {
        format!("`{NODE}` is the role of nodes, and cannot be limited to a project")
    })?;
    project::require(draft, name)
}

fn check_role(draft: &Draft<'_>, name: &str) -> Result<(), PlanError> {
    if !is_built_in(name, draft.version) {
        draft.require::<Role>(&Key::Role(name.to_owned()), "role", name)?;
    }
    Ok(())
}

fn roles(draft: &Draft<'_>) -> Result<Vec<Role>, Fault> {
    scan_kind(draft, &Key::Role(String::new()))
}

pub(crate) fn bindings(draft: &Draft<'_>) -> Result<Vec<RoleBinding>, Fault> {
    scan_kind(draft, &Key::RoleBinding(String::new()))
}

pub(crate) fn tokens(draft: &Draft<'_>) -> Result<Vec<ApiToken>, Fault> {
    scan_kind(draft, &Key::Token(String::new()))
}

/// The records starting at `first`, up to the first of another kind.
fn scan_kind<T: TryFrom<Record, Error = WrongKind>>(draft: &Draft<'_>, first: &Key) -> Result<Vec<T>, Fault> {
    let mut found = Vec::new();
    draft.scan(first, &mut |_, record| match T::try_from(record) {
        Ok(item) => {
            found.push(item);
            ControlFlow::Continue(())
        }
        Err(_) => ControlFlow::Break(()),
    })?;
    Ok(found)
}
