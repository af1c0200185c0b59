//! Roles, bindings, tokens and audit records.

use std::collections::BTreeSet;
use std::str::FromStr;

use covey_state::access::{
    AUDIT_RETENTION_MICROS, AccessSettings, ApiToken, Grant, Limits, Principal, Role, RoleBinding, Rules,
    TokenSpec, Verdict, built_in,
};
use covey_state::governance::audit::{AuditBounds, AuditIntegrity, AuditRecord, DefinitionChange, Outcome};
use covey_state::{Digest, GroupId, Timestamp};

use super::{InvalidField, digest, non_empty, required, try_convert_all};
use crate::v1;

/// The maximum size of the paths and values in the changes of one audit record, in bytes.
const CHANGES_BYTES_MAX: usize = 64 << 10;

/// Parses the action, object or subject in `field`.
pub fn parse_field<T: FromStr<Err = String>>(text: &str, field: &str) -> Result<T, InvalidField> {
    text.parse().map_err(|reason| InvalidField::new(field, reason))
}

/// Parses a repeated string field into a set.
fn parse_set<T: FromStr<Err = String> + Ord>(
    strings: &[String],
    field: &str,
) -> Result<BTreeSet<T>, InvalidField> {
    let strings = strings.iter().enumerate();
    let parse = |(position, text): (usize, &String)| parse_field(text, &format!("{field}[{position}]"));
    strings.map(parse).collect()
}

fn to_strings<T: ToString>(set: BTreeSet<T>) -> Vec<String> {
    set.iter().map(T::to_string).collect()
}

impl TryFrom<v1::Grant> for Grant {
    type Error = InvalidField;

    fn try_from(grant: v1::Grant) -> Result<Self, InvalidField> {
        Ok(Self {
            actions: parse_set(&grant.actions, "actions")?,
            kinds: parse_set(&grant.kinds, "kinds")?,
            names: grant.names,
        })
    }
}

impl From<Grant> for v1::Grant {
    fn from(grant: Grant) -> Self {
        Self {
            actions: to_strings(grant.actions),
            kinds: to_strings(grant.kinds),
            names: grant.names,
        }
    }
}

/// Ignores `built_in`, which is output only.
impl TryFrom<v1::Role> for Role {
    type Error = InvalidField;

    fn try_from(role: v1::Role) -> Result<Self, InvalidField> {
        Ok(Self {
            name: role.name,
            description: role.description,
            grants: try_convert_all(role.grants, "grants")?,
            limits: role.limits.unwrap_or_default().into(),
        })
    }
}

impl From<Role> for v1::Role {
    fn from(role: Role) -> Self {
        Self {
            built_in: built_in().contains(&role),
            name: role.name,
            description: role.description,
            grants: super::convert_all(role.grants),
            limits: Some(role.limits)
                .filter(|limits| !limits.is_none())
                .map(Into::into),
        }
    }
}

impl From<v1::Limits> for Limits {
    fn from(limits: v1::Limits) -> Self {
        let some = |limit: u64| (limit > 0).then_some(limit);
        Self {
            requests_per_second: some(limits.requests_per_second),
            bytes_per_second: some(limits.bytes_per_second),
            in_flight: some(limits.in_flight),
            stored_rows: some(limits.stored_rows),
        }
    }
}

impl From<Limits> for v1::Limits {
    fn from(limits: Limits) -> Self {
        Self {
            requests_per_second: limits.requests_per_second.unwrap_or(0),
            bytes_per_second: limits.bytes_per_second.unwrap_or(0),
            in_flight: limits.in_flight.unwrap_or(0),
            stored_rows: limits.stored_rows.unwrap_or(0),
        }
    }
}

impl TryFrom<v1::RoleBinding> for RoleBinding {
    type Error = InvalidField;

    fn try_from(binding: v1::RoleBinding) -> Result<Self, InvalidField> {
        Ok(Self {
            name: binding.name,
            role: binding.role,
            subjects: parse_set(&binding.subjects, "subjects")?,
            project: non_empty(binding.project),
            delegated: BTreeSet::new(),
        })
    }
}

impl From<RoleBinding> for v1::RoleBinding {
    fn from(binding: RoleBinding) -> Self {
        Self {
            name: binding.name,
            role: binding.role,
            subjects: to_strings(binding.subjects),
            project: binding.project.unwrap_or_default(),
        }
    }
}

impl TryFrom<v1::ApplyRoleRequest> for Role {
    type Error = InvalidField;

    fn try_from(request: v1::ApplyRoleRequest) -> Result<Self, InvalidField> {
        let role = required(request.role, "role")?;
        role.try_into()
            .map_err(|error: InvalidField| error.within("role"))
    }
}

impl TryFrom<v1::ApplyRoleBindingRequest> for RoleBinding {
    type Error = InvalidField;

    fn try_from(request: v1::ApplyRoleBindingRequest) -> Result<Self, InvalidField> {
        let binding = required(request.binding, "binding")?;
        binding
            .try_into()
            .map_err(|error: InvalidField| error.within("binding"))
    }
}

impl TryFrom<v1::CreateTokenRequest> for TokenSpec {
    type Error = InvalidField;

    fn try_from(request: v1::CreateTokenRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            secret: digest(&request.secret_sha256, "secret_sha256")?,
            name: request.name,
            role: request.role,
            expires_at: Timestamp::from_micros(request.expires_at_micros),
            once: request.once,
            parcel: (!request.parcel.is_empty()).then(|| request.parcel.to_vec()),
            job: None,
            project: non_empty(request.project),
        })
    }
}

/// Converts a token with its state at `now`. Omits the secret's digest.
pub fn token(token: ApiToken, now: Timestamp) -> v1::Token {
    let state = token.ended(now).map_or("good", |(_, end)| end.name());
    v1::Token {
        name: token.spec.name,
        role: token.spec.role,
        project: token.spec.project.unwrap_or_default(),
        created_at_micros: token.created_at.micros(),
        created_by: token.created_by,
        expires_at_micros: token.spec.expires_at.micros(),
        once: token.spec.once,
        state: state.to_owned(),
        used_at_micros: token.used_at.map(Timestamp::micros),
    }
}

impl From<v1::AccessSettings> for AccessSettings {
    fn from(settings: v1::AccessSettings) -> Self {
        Self {
            authentication: settings.authentication,
            audit_kept_micros: match settings.audit_kept_micros {
                0 => AUDIT_RETENTION_MICROS,
                micros => micros,
            },
        }
    }
}

impl From<AccessSettings> for v1::AccessSettings {
    fn from(settings: AccessSettings) -> Self {
        Self {
            authentication: settings.authentication,
            audit_kept_micros: settings.audit_kept_micros,
        }
    }
}

/// Converts a principal, with all roles that `rules` grant it.
pub fn identity(principal: Principal, rules: &Rules) -> v1::Identity {
    let roles = rules.roles_of(&principal).map(|held| v1::GivenRole {
        role: held.role.to_owned(),
        binding: held.binding.unwrap_or_default().to_owned(),
        project: held.project.unwrap_or_default().to_owned(),
    });
    let roles = roles.collect();
    v1::Identity {
        roles,
        project: rules.implicit_project(&principal).unwrap_or_default().to_owned(),
        name: principal.name,
        method: principal.method.to_string(),
        groups: principal.groups.into_iter().collect(),
        role: principal.role.unwrap_or_default(),
    }
}

impl From<Verdict> for v1::CanIReply {
    fn from(verdict: Verdict) -> Self {
        Self {
            allowed: verdict.is_allowed(),
            reason: verdict.to_string(),
        }
    }
}

/// Converts an audit record. A record that is still being aggregated has no number or seal.
pub fn audit_record(group: GroupId, record: AuditRecord, sealed: Option<(u64, Digest)>) -> v1::AuditRecord {
    let text = |digest: Option<Digest>| digest.map(|digest| digest.to_string()).unwrap_or_default();
    let outcome = match record.outcome {
        Outcome::Done => "done",
        Outcome::Denied => "denied",
    };
    let operation = record.operation_or_permission();
    let (changes, changes_truncated) = record.change.as_ref().map(field_changes).unwrap_or_default();
    // Programs match the recorded detail. It is extended only if it is missing or cut off, or if it names a model whose results the
    // changed outputs replace.
    let needs_summary = operation.detail.is_empty()
        || operation.is_detail_full()
        || changes.iter().any(|it| it.field.starts_with("outputs["));
    let mut converted = v1::AuditRecord {
        changes,
        changes_truncated,
        operation: operation.name,
        detail: operation.detail,
        group: group.get(),
        number: sealed.map_or(0, |(number, _)| number),
        at_micros: record.at.micros(),
        by: record.by,
        method: record.method.to_string(),
        source: record.source,
        action: record.action.to_string(),
        object: record.object.to_string(),
        outcome: outcome.to_owned(),
        request_id: record.request.to_string(),
        times: record.times,
        before_sha256: text(record.before),
        after_sha256: text(record.after),
        seal_sha256: text(sealed.map(|(_, seal)| seal)),
    };
    if needs_summary {
        crate::diff::add_summary(&mut converted);
    }
    converted
}

/// The changed fields, and whether any part is omitted. Updated and removed fields have priority over added ones.
fn field_changes(change: &DefinitionChange) -> (Vec<v1::audit_record::Change>, bool) {
    let Some(versions) = change.versions() else {
        return (Vec::new(), true);
    };
    let mut all = crate::diff::changes(versions);
    all.sort_by_key(|it| it.before.is_empty());
    let mut kept = Vec::new();
    let mut bytes = 0;
    for v1::FieldChange { field, before, after } in all {
        bytes += field.len() + before.len() + after.len();
        if bytes <= CHANGES_BYTES_MAX {
            kept.push(v1::audit_record::Change { field, before, after });
        }
    }
    kept.sort_by(|a, b| a.field.cmp(&b.field));
    (kept, change.is_truncated || bytes > CHANGES_BYTES_MAX)
}

/// Converts the result of verifying a group's audit trail. `book` holds the trail's bounds.
pub fn trail(group: GroupId, book: &AuditBounds, checked: &AuditIntegrity) -> v1::verify_audit_reply::Trail {
    let (broken, reason) = match checked {
        AuditIntegrity::Intact => (0, ""),
        AuditIntegrity::Broken { number, reason } => (*number, *reason),
    };
    v1::verify_audit_reply::Trail {
        group: group.get(),
        first: book.first,
        last: book.next.saturating_sub(1),
        seal_sha256: book.seal.to_string(),
        broken,
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use covey_state::access::{Action, Method, ObjectKind};

    use super::*;

    #[test]
    fn roles_and_bindings_round_trip() {
        for role in built_in() {
            let wire = v1::Role::from(role.clone());
            assert!(wire.built_in);
            assert_eq!(Role::try_from(wire).as_ref(), Ok(role));
        }
        let subjects = ["user:ada", "group:data:eu"];
        let binding = v1::RoleBinding {
            name: "data-team".to_owned(),
            role: "scientist".to_owned(),
            subjects: subjects.map(str::to_owned).to_vec(),
            project: "risk".to_owned(),
        };
        let converted = RoleBinding::try_from(binding.clone()).unwrap();
        assert_eq!(v1::RoleBinding::from(converted), binding);
    }

    #[test]
    fn identity_lists_roles_granted_by_bindings() {
        let binding = RoleBinding {
            name: "data-team".to_owned(),
            role: "scientist".to_owned(),
            subjects: ["user:ada".parse().unwrap()].into(),
            project: Some("risk".to_owned()),
            delegated: BTreeSet::new(),
        };
        let ada = Principal {
            name: "ada".to_owned(),
            method: Method::Certificate,
            groups: BTreeSet::new(),
            role: None,
            project: None,
        };
        let granted = v1::GivenRole {
            role: "scientist".to_owned(),
            binding: "data-team".to_owned(),
            project: "risk".to_owned(),
        };
        assert_eq!(identity(ada, &Rules::new([], [binding])).roles, [granted]);
    }

    #[test]
    fn unknown_action_error_has_the_path_and_lists_valid_actions() {
        let mut role = v1::Role::from(built_in()[1].clone());
        role.grants[1].actions.push("destroy".to_owned());
        let request = v1::ApplyRoleRequest { role: Some(role) };
        let error = Role::try_from(request).unwrap_err();
        assert_eq!(error.field, "role.grants[1].actions[1]");
        assert!(
            error.reason.contains("`destroy`") && error.reason.contains("predict"),
            "{error}"
        );
        assert_eq!(parse_field::<Action>("alter", "action"), Ok(Action::Alter));
        assert!(parse_field::<ObjectKind>("", "kind").is_err());
    }

    #[test]
    fn token_reports_expiry_and_omits_its_secret() {
        let secret = Digest::of(b"secret");
        let request = v1::CreateTokenRequest {
            name: "ci".to_owned(),
            role: "service".to_owned(),
            secret_sha256: secret.to_string(),
            expires_at_micros: 100,
            ..v1::CreateTokenRequest::default()
        };
        let spec = TokenSpec::try_from(request.clone()).unwrap();
        assert_eq!(spec.secret, secret);
        let stored = ApiToken {
            spec,
            created_at: Timestamp::from_micros(1),
            created_by: "ada".to_owned(),
            revoked_at: None,
            owner: None,
            used_at: None,
        };
        let state = |micros| token(stored.clone(), Timestamp::from_micros(micros)).state;
        assert_eq!((state(99).as_str(), state(100).as_str()), ("good", "expired"));
        assert!(!format!("{:?}", token(stored.clone(), Timestamp::MIN)).contains(&secret.to_string()));
        let short = v1::CreateTokenRequest {
            secret_sha256: "abc".to_owned(),
            ..request
        };
        assert_eq!(TokenSpec::try_from(short).unwrap_err().field, "secret_sha256");
    }
}
