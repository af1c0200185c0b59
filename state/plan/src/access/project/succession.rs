//! Separates a new project from a deleted one with the same name. Applies since cluster version 4.
//!
//! Invariant: the records that still protect the deleted project's data stay, but do not apply to the new project. These are its
//! suppression entries, which a restore needs, and the PII marks of its views, whose values other projects may have logged.

use std::collections::BTreeSet;

use covey_state::access::project::{Succession, project_of, qualify};
use covey_state::access::{Action, Object, ObjectKind, Role};
use covey_state::catalog::InstalledView;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{abbreviate, invalid};
use covey_state::rows::suppression::SuppressionList;

use super::owned;
use crate::access;
use crate::draft::{Draft, PlanError};

/// Removes or detaches the remains of the deleted project. Returns the new project's suppression floor.
pub(super) fn separate(draft: &mut Draft<'_>, project: &str) -> Result<Timestamp, PlanError> {
    check_roles(draft, project)?;
    delete_tokens(draft, project)?;
    for (key, _) in owned(draft, project, |name| Key::Derived(name, String::new()))? {
        draft.delete(key);
    }
    for (key, record) in draft.list(&Key::DeletedView(ViewId::new(0)))? {
        let mut view = InstalledView::try_from(record).map_err(Fault::from)?;
        if project_of(&view.definition.name) == project {
            view.succession = Some(Succession::Predecessor);
            draft.put(key, view);
        }
    }
    Ok(SuppressionList::read(draft.view())?.unwrap_or_default().revision)
}

/// Rejects the name while a role that is held cluster-wide names the project's objects. A role that may also create the project
/// was given the name itself, and keeps it.
fn check_roles(draft: &Draft<'_>, project: &str) -> Result<(), PlanError> {
    let bindings = access::bindings(draft)?.into_iter();
    let tokens = access::tokens(draft)?.into_iter();
    let valid = tokens.filter(|it| it.ended(draft.now).is_none());
    let held: BTreeSet<String> = bindings
        .map(|it| (it.role, it.project))
        .chain(valid.map(|it| (it.spec.role, it.spec.project)))
        .filter_map(|(role, limit)| limit.is_none().then_some(role))
        .collect();
    let prefix = qualify(project, "");
    let object = Object::named(ObjectKind::Project, project);
    for name in held {
        let role = draft.get::<Role>(&Key::Role(name.clone()))?;
        let grants = role.map(|it| it.grants).unwrap_or_default();
        let mut patterns = grants.iter().flat_map(|grant| &grant.names);
        if let Some(pattern) = patterns.find(|it| it.starts_with(&prefix))
            && !grants.iter().any(|grant| grant.permits(Action::Alter, &object))
        {
            let reason = format!(
                "the grant on `{}` in role `{name}` would pass from the deleted project to a new one named `{project}`; remove that \
                 grant first, or choose another name",
                abbreviate(pattern)
            );
            return Err(invalid("name", reason).into());
        }
    }
    Ok(())
}

/// Deletes the project's tokens, which have all ended, and their scheduled deletions, which would hit new tokens of these names.
fn delete_tokens(draft: &mut Draft<'_>, project: &str) -> Result<(), PlanError> {
    let tokens = access::tokens(draft)?.into_iter();
    let own = tokens.filter(|it| it.spec.project.as_deref() == Some(project));
    let names: BTreeSet<String> = own.map(|it| it.spec.name).collect();
    for (key, _) in draft.list(&Key::Due(Timestamp::MIN, Expiry::Token(String::new())))? {
        if matches!(&key, Key::Due(_, Expiry::Token(name)) if names.contains(name)) {
            draft.delete(key);
        }
    }
    for name in names {
        draft.delete(Key::Token(name));
    }
    Ok(())
}
