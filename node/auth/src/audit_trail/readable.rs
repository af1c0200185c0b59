//! The audit records that a caller may read: all, or those of the projects in which it holds `read audit`.

use covey_runtime::error::Failure;
use covey_state::access::project::{DEFAULT_PROJECT, Scope, project_of};
use covey_state::access::{Action, Object, ObjectKind, Rules};
use covey_state::governance::audit::{AuditRecord, Definition};

use crate::Visibility;

/// The objects under the kind `cluster` that belong to a project, by the prefix of their names.
const OWNED_PARTS: [&str; 2] = ["source:", "alert-rule:"];

/// A caller's permission to read the audit log.
pub struct AuditAccess {
    visibility: Visibility,
    /// The projects that it is limited to, sorted; `None` for the whole cluster.
    projects: Option<Vec<String>>,
}

impl AuditAccess {
    /// Checks that the caller may read at least one project's records.
    pub fn new(visibility: Visibility) -> Result<Self, Failure> {
        let rules = visibility.rules();
        let audit = Object::all(ObjectKind::Audit);
        let limited = if visibility.allows(Action::Read, &audit) {
            None
        } else {
            visibility.principal()
        };
        let projects = limited.map(|principal| {
            let held = rules.roles_of(principal).filter_map(|held| held.project);
            let reads =
                |project: &&str| rules.lists_in(principal, Some(*project), Action::Read, ObjectKind::Audit);
            let mut projects: Vec<String> = held.filter(reads).map(str::to_owned).collect();
            projects.sort_unstable();
            projects.dedup();
            projects
        });
        if projects.as_ref().is_some_and(Vec::is_empty) {
            let held = visibility
                .principal()
                .and_then(|it| rules.roles_of(it).find_map(|held| held.project));
            visibility.require_held(
                held.unwrap_or(DEFAULT_PROJECT),
                Action::Read,
                ObjectKind::Audit,
                audit,
            )?;
        }
        Ok(Self { visibility, projects })
    }

    /// The project in which a filter's names are resolved: the only one whose records the caller may read, or else the request's.
    pub fn scope(&self) -> Scope {
        match self.projects.as_deref() {
            Some([project]) => Scope::new(project),
            Some(_) | None => self.visibility.scope().clone(),
        }
    }

    /// Whether the caller may read every record.
    pub(super) const fn is_unlimited(&self) -> bool {
        self.projects.is_none()
    }

    /// Whether the caller may read a record. A project does not inherit the records of a deleted one with its name.
    pub(super) fn allows(&self, record: &AuditRecord) -> bool {
        let Some(projects) = &self.projects else {
            return true;
        };
        let project = self.project_of(record);
        let Some(owner) = project.as_deref() else {
            return false;
        };
        let is_current = match self.visibility.rules().project(owner) {
            Some(project) => project.created_at <= record.at,
            None => owner == DEFAULT_PROJECT,
        };
        is_current && projects.binary_search_by(|it| it.as_str().cmp(owner)).is_ok()
    }

    /// The project that owns an audited object, if any.
    pub(super) fn project_of(&self, record: &AuditRecord) -> Option<String> {
        match record.object.kind {
            ObjectKind::Access => binding_project(record),
            _ => owner(self.visibility.rules(), &record.object).map(str::to_owned),
        }
    }
}

/// The project that a changed binding is limited to, both before and after the change.
fn binding_project(record: &AuditRecord) -> Option<String> {
    let versions = record.change.as_ref()?.versions()?;
    let mut projects = versions.into_iter().flatten().map(|version| match version {
        Definition::RoleBinding(binding) => binding.project,
        _ => None,
    });
    let first = projects.next()??;
    projects.all(|it| it.as_ref() == Some(&first)).then_some(first)
}

fn owner<'a>(rules: &Rules, object: &'a Object) -> Option<&'a str> {
    let name = object.name.as_deref()?;
    match object.kind {
        ObjectKind::Cluster => OWNED_PARTS
            .iter()
            .find_map(|part| name.strip_prefix(*part))
            .map(project_of),
        kind if kind.is_owned() || kind == ObjectKind::Project => Some(rules.project_of(kind, name)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_named_objects_of_a_project_have_an_owner() {
        for (object, project) in [
            ("model/risk.fraud", Some("risk")),
            ("model/fraud", Some("default")),
            ("column/risk.cards__email", Some("risk")),
            ("project/risk", Some("risk")),
            ("cluster/source:risk.lake", Some("risk")),
            ("cluster/alert-rule:slow", Some("default")),
            ("model/*", None),
            ("cluster/backup-schedule:nightly", None),
            ("access/token:ci", None),
            ("namespace/eu", None),
        ] {
            let object: Object = object.parse().unwrap();
            assert_eq!(owner(&Rules::default(), &object), project, "{object}");
        }
    }
}
