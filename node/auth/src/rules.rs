//! Manages roles, bindings, tokens and access settings. They are stored in the control group, and a change returns once it has
//! propagated to the nodes.

use covey_cluster::Consistency;
use covey_proto::convert::access::{self as convert, parse_field, token};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::wait_for_propagation;
use covey_runtime::context::Context;
use covey_runtime::control::{AccessState, ControlState};
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::project::Scope;
use covey_state::access::{
    ADMIN, AccessCommand, AccessSettings, Method, Object, Principal, Role, RoleBinding, TokenSpec, built_in,
    is_built_in,
};
use covey_state::{Command, GroupId, Key, Record, Rejection};

use super::authorizer::hide_foreign_roles;
use super::{Authorizer, Visibility};

/// The prefix of `as` that selects a token instead of a user.
const TOKEN_PREFIX: &str = "token:";

/// Creates or updates a role.
pub async fn apply_role(context: &Context, caller: &Caller, role: Role) -> Result<Role, Failure> {
    change(context, caller, AccessCommand::PutRole(role.clone())).await?;
    Ok(role)
}

/// Removes an unused role.
pub async fn remove_role(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    change(context, caller, AccessCommand::RemoveRole(name))
        .await
        .map(drop)
}

/// The built-in and custom roles.
pub async fn roles(context: &Context, caller: &Caller) -> Result<Vec<Role>, Failure> {
    let found = scan(context, caller, Key::Role(String::new())).await?;
    let declared = found.into_iter().filter_map(|record| match record {
        Record::Role(role) => Some(role),
        _ => None,
    });
    let declared: Vec<Role> = declared.collect();
    let version = context.control.current().version();
    let mut roles = built_in().to_vec();
    roles.retain(|role| is_built_in(&role.name, version) && declared.iter().all(|it| it.name != role.name));
    roles.extend(declared);
    Ok(roles)
}

/// Grants a role to users and groups.
pub async fn apply_binding(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    mut binding: RoleBinding,
) -> Result<RoleBinding, Failure> {
    let stored = bindings(context, caller).await?;
    change(context, caller, visibility.admit_binding(&stored, &mut binding)?).await?;
    Ok(binding)
}

/// Removes a role binding.
pub async fn remove_binding(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    name: String,
) -> Result<(), Failure> {
    let stored = bindings(context, caller).await?;
    change(context, caller, visibility.admit_binding_removal(&stored, name)?).await
}

pub async fn bindings(context: &Context, caller: &Caller) -> Result<Vec<RoleBinding>, Failure> {
    let found = scan(context, caller, Key::RoleBinding(String::new())).await?;
    let bindings = found.into_iter().filter_map(|record| match record {
        Record::RoleBinding(binding) => Some(binding),
        _ => None,
    });
    Ok(bindings.collect())
}

/// Creates a token from the digest of its secret.
pub async fn create_token(context: &Context, caller: &Caller, spec: TokenSpec) -> Result<v1::Token, Failure> {
    let name = spec.name.clone();
    change(context, caller, AccessCommand::CreateToken(spec)).await?;
    token_named(context, caller, &name).await
}

pub async fn revoke_token(context: &Context, caller: &Caller, name: String) -> Result<v1::Token, Failure> {
    if settings(context, caller).await?.authentication {
        check_admin_lockout(context, caller, Some(&name)).await?;
    }
    change(context, caller, AccessCommand::RevokeToken(name.clone())).await?;
    token_named(context, caller, &name).await
}

/// All tokens, without their secrets.
pub async fn tokens(context: &Context, caller: &Caller) -> Result<Vec<v1::Token>, Failure> {
    let found = scan(context, caller, Key::Token(String::new())).await?;
    let now = context.clock.now();
    let tokens = found.into_iter().filter_map(|record| match record {
        Record::Token(stored) => Some(token(*stored, now)),
        _ => None,
    });
    Ok(tokens.collect())
}

async fn token_named(context: &Context, caller: &Caller, name: &str) -> Result<v1::Token, Failure> {
    let groups = &context.groups;
    let key = Key::Token(name.to_owned());
    let found = groups
        .get(caller, GroupId::CONTROL, key, Consistency::Linearizable)
        .await?;
    match found {
        Some(Record::Token(stored)) => Ok(token(*stored, context.clock.now())),
        _ => Err(Failure::not_found("token", name)),
    }
}

/// The authentication and audit settings.
pub async fn settings(context: &Context, caller: &Caller) -> Result<AccessSettings, Failure> {
    let groups = &context.groups;
    let key = Key::AccessSettings;
    let found = groups
        .get(caller, GroupId::CONTROL, key, Consistency::Linearizable)
        .await?;
    Ok(match found {
        Some(Record::AccessSettings(settings)) => settings,
        _ => AccessSettings::default(),
    })
}

/// Updates the access settings. Enabling authentication fails if no admin could authenticate.
pub async fn configure(
    context: &Context,
    caller: &Caller,
    settings: AccessSettings,
) -> Result<AccessSettings, Failure> {
    if settings.authentication {
        check_admin_lockout(context, caller, None).await?;
    }
    change(context, caller, AccessCommand::Configure(settings)).await?;
    Ok(settings)
}

/// Rejects a change that leaves no valid cluster-wide `admin` token, ignoring the token `without`. The state machine also counts
/// admin users, but they cannot authenticate without TLS or an identity provider.
async fn check_admin_lockout(
    context: &Context,
    caller: &Caller,
    without: Option<&str>,
) -> Result<(), Failure> {
    if context.config.tls.is_some() || !context.config.issuers.all().is_empty() {
        // Users can authenticate, and the state machine counts them.
        return Ok(());
    }
    let found = scan(context, caller, Key::Token(String::new())).await?;
    let now = context.clock.now();
    let grants_admin = |record: &Record| match record {
        Record::Token(token) => {
            let is_valid = token.ended(now).is_none() && !token.spec.once && token.spec.job.is_none();
            let is_admin = token.spec.role == ADMIN && token.spec.project.is_none();
            is_valid && is_admin && without != Some(token.spec.name.as_str())
        }
        _ => false,
    };
    if found.iter().any(grants_admin) {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "role".to_owned(),
        name: ADMIN.to_owned(),
        state: "granted by no other token".to_owned(),
        hint: format!(
            "create one first, so that you are not locked out: covey token create NAME --role {ADMIN}"
        ),
    }))
}

/// A principal's identity and roles.
pub fn identity(context: &Context, principal: Principal) -> v1::Identity {
    convert::identity(principal, &context.control.current().access.rules)
}

/// Whether a principal may perform an action, and why. In a project, an object without a name stands for all in the project.
pub fn can_i(
    authorizer: &Authorizer,
    context: &Context,
    (caller, scope): (&Principal, &Scope),
    request: v1::CanIRequest,
) -> Result<v1::CanIReply, Failure> {
    let action = parse_field(&request.action, "action")?;
    let mut object: Object = parse_field(&request.object, "object")?;
    let control = context.control.current();
    if request.r#as.is_empty() && !authorizer.is_auth_enabled() {
        return Ok(v1::CanIReply {
            allowed: true,
            reason: "authentication is off, so all requests are allowed".to_owned(),
        });
    }
    let principal = match request.r#as.as_str() {
        "" => caller.clone(),
        name => resolve_principal(&control.access, name, request.groups)?,
    };
    let rules = &control.access.rules;
    if object.name.is_none()
        && (!scope.is_default() || rules.implicit_project(&principal) == Some(scope.project()))
    {
        object = Object::in_project(object.kind, scope.project());
    }
    let mut verdict = rules.decide(&principal, action, &object);
    hide_foreign_roles(rules, caller, &mut verdict);
    Ok(verdict.into())
}

/// Resolves `name` to a token or to a user with `groups`.
fn resolve_principal(access: &AccessState, name: &str, groups: Vec<String>) -> Result<Principal, Failure> {
    let Some(token) = name.strip_prefix(TOKEN_PREFIX) else {
        return Ok(Principal {
            name: name.to_owned(),
            method: Method::Certificate,
            groups: groups.into_iter().collect(),
            role: None,
            project: None,
        });
    };
    let stored = access.token_named(token);
    let stored = stored.ok_or_else(|| Failure::not_found("token", token))?;
    Ok(Principal {
        name: token.to_owned(),
        method: stored.method(),
        groups: [].into(),
        role: Some(stored.spec.role.clone()),
        project: stored.spec.project.clone(),
    })
}

/// Commits a change and waits for it to propagate to the nodes.
async fn change(context: &Context, caller: &Caller, command: AccessCommand) -> Result<(), Failure> {
    let command = Command::Access(command);
    let response = context
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await?;
    let is_applied = |control: &ControlState| control.index >= response.position.index;
    wait_for_propagation(context, caller, is_applied).await.map(drop)
}

async fn scan(context: &Context, caller: &Caller, from: Key) -> Result<Vec<Record>, Failure> {
    let consistency = Consistency::Linearizable;
    let found = context
        .groups
        .scan_all(caller, GroupId::CONTROL, from, same_kind, consistency)
        .await?;
    Ok(found.into_iter().map(|(_, record)| record).collect())
}

#[cfg(test)]
mod tests {
    use covey_state::access::{Action, ApiToken};
    use covey_state::{Digest, Timestamp};

    use super::*;

    #[test]
    fn tokens_are_authorized_by_role_and_users_by_bindings() {
        let spec = TokenSpec {
            name: "ci".to_owned(),
            role: "viewer".to_owned(),
            secret: Digest::of(b"ci"),
            expires_at: Timestamp::from_micros(9),
            once: false,
            parcel: None,
            job: None,
            project: None,
        };
        let stored = ApiToken {
            spec,
            created_at: Timestamp::MIN,
            created_by: "ada".to_owned(),
            revoked_at: None,
            owner: None,
            used_at: None,
        };
        let access = AccessState {
            tokens: [(Digest::of(b"ci"), stored)].into(),
            ..AccessState::default()
        };
        let may = |name: &str, action| {
            let principal = resolve_principal(&access, name, Vec::new()).unwrap();
            let object: Object = "model/fraud".parse().unwrap();
            access.rules.decide(&principal, action, &object).is_allowed()
        };
        assert!(may("token:ci", Action::Describe) && !may("token:ci", Action::Alter));
        assert!(
            !may("ci", Action::Describe),
            "a user does not inherit a token's role"
        );
        let unknown = resolve_principal(&access, "token:cd", Vec::new()).unwrap_err();
        assert_eq!(unknown.to_string(), "token `cd` does not exist");
    }
}
