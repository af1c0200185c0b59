//! Invariants for roles, tokens and the audit log.

use std::collections::BTreeSet;

use covey_state::access::built_in;
use covey_state::governance::audit::{AuditIntegrity, verify};
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::state_reader::{MemoryState, StateReader as _};
use covey_state::record::Record;

use crate::invariants::ensure;

/// Bindings and valid tokens reference existing roles.
pub(super) fn assigned_roles_exist(view: &MemoryState) -> Result<(), String> {
    let declared = view.entries().filter_map(|(key, _)| match key {
        Key::Role(name) => Some(name.as_str()),
        _ => None,
    });
    let roles: BTreeSet<&str> = declared
        .chain(built_in().iter().map(|role| role.name.as_str()))
        .collect();
    let now = match view.get(&Key::Clock) {
        Ok(Some(Record::Clock(clock))) => clock.now,
        _ => Timestamp::MIN,
    };
    for (key, record) in view.entries() {
        let role = match record {
            Record::RoleBinding(binding) => &binding.role,
            Record::Token(token) if token.ended(now).is_none() => &token.spec.role,
            _ => continue,
        };
        ensure(roles.contains(role.as_str()), || {
            format!("{key:?} assigns role {role}, which does not exist")
        })?;
    }
    Ok(())
}

/// No two tokens share a secret.
pub(super) fn secrets_are_unique(view: &MemoryState) -> Result<(), String> {
    let mut secrets = BTreeSet::new();
    for (key, record) in view.entries() {
        if let Record::Token(token) = record {
            ensure(secrets.insert(token.spec.secret), || {
                format!("{key:?} has the secret of another token")
            })?;
        }
    }
    Ok(())
}

/// Every audit record matches its seal, and none is missing.
pub(super) fn audit_log_is_intact(view: &MemoryState) -> Result<(), String> {
    match verify(view) {
        Ok((_, AuditIntegrity::Intact)) => Ok(()),
        Ok((_, AuditIntegrity::Broken { number, reason })) => Err(format!("audit record {number}: {reason}")),
        Err(fault) => Err(fault.to_string()),
    }
}
