//! The role bindings that a project's admin manages without the cluster-wide permission.
//!
//! Invariants: such a binding is limited to the project before and after a change, and gives nothing that the admin may not do; a
//! new one has a qualified name, so that it can neither collide with another project's binding nor reveal one.

use covey_runtime::error::Failure;
use covey_state::access::{AccessCommand, Action, Object, ObjectKind, RoleBinding};

use super::Visibility;
use super::project_tokens::qualified;

impl Visibility {
    /// Checks that the caller may perform an action on the bindings of the cluster, or of at least one project.
    pub fn require_some_bindings(&self, action: Action) -> Result<(), Failure> {
        let mut held = self
            .principal()
            .into_iter()
            .flat_map(|it| self.rules().roles_of(it));
        if held.any(|it| self.holds(it.project, action, ObjectKind::Access)) {
            Ok(())
        } else {
            self.require(action, Object::all(ObjectKind::Access))
        }
    }

    /// Whether the caller may perform an action on a binding.
    pub fn manages_binding(&self, action: Action, binding: &RoleBinding) -> bool {
        self.holds(binding.project.as_deref(), action, ObjectKind::Access)
    }

    /// The command that a dry run decides for a binding. Describing all bindings is enough for that.
    pub fn plan_binding(
        &self,
        stored: &[RoleBinding],
        mut binding: RoleBinding,
    ) -> Result<AccessCommand, Failure> {
        if self.manages_all(Action::Describe) && !self.manages_binding(Action::Alter, &binding) {
            Ok(put_cluster_wide(stored, &mut binding))
        } else {
            self.admit_binding(stored, &mut binding)
        }
    }

    /// Authorizes a binding, gives it its stored name, and returns the command that applies it.
    pub(super) fn admit_binding(
        &self,
        stored: &[RoleBinding],
        binding: &mut RoleBinding,
    ) -> Result<AccessCommand, Failure> {
        let Some(admin) = self.limited_admin() else {
            return Ok(put_cluster_wide(stored, binding));
        };
        let denied = |what: String| Failure::Denied {
            reason: format!("`{}` may not {what}", admin.name),
        };
        let Some(project) = binding.project.clone() else {
            return Err(denied(format!(
                "alter access cluster-wide: set `project` in binding `{}`",
                binding.name
            )));
        };
        self.require_admin(&project)?;
        let own = |name: &str| {
            stored
                .iter()
                .find(|it| it.name == name && it.project.as_ref() == Some(&project))
        };
        if own(&binding.name).is_none() {
            binding.name = qualified(&project, &binding.name);
        }
        let only_removes = own(&binding.name)
            .is_some_and(|it| it.role == binding.role && binding.subjects.is_subset(&it.subjects));
        let role = self.rules().role(&binding.role);
        let role = role.ok_or_else(|| Failure::not_found("role", &binding.role))?;
        if !only_removes && let Some(excess) = self.excess(admin, role, &project) {
            return Err(denied(format!("grant role `{}`, which {excess}", role.name)));
        }
        Ok(AccessCommand::PutProjectBinding(binding.clone()))
    }

    /// Authorizes the removal of one of these bindings, and returns the command.
    pub(super) fn admit_binding_removal(
        &self,
        stored: &[RoleBinding],
        name: String,
    ) -> Result<AccessCommand, Failure> {
        let Some(admin) = self.limited_admin() else {
            return Ok(AccessCommand::RemoveBinding(name));
        };
        let managed = stored.iter().filter(|it| self.manages_binding(Action::Alter, it));
        let mut found: Vec<(&str, &str)> = managed
            .filter_map(|it| Some((it.project.as_deref()?, it.name.as_str())))
            .filter(|(project, _)| self.scope().is_default() || self.scope().project() == *project)
            .filter(|(project, stored)| *stored == name || *stored == qualified(project, &name))
            .collect();
        if found.iter().any(|(_, stored)| *stored == name) {
            found.retain(|(_, stored)| *stored == name);
        }
        match found[..] {
            [(project, stored)] => Ok(AccessCommand::RemoveProjectBinding(
                project.to_owned(),
                stored.to_owned(),
            )),
            [] => Err(Failure::Denied {
                reason: format!(
                    "`{}` may not alter access outside its project, which has no binding `{name}`",
                    admin.name
                ),
            }),
            _ => Err(Failure::invalid(
                "name",
                format!("several projects have a binding `{name}`; use `PROJECT.{name}`"),
            )),
        }
    }
}

/// The command of a cluster-wide admin. It updates the binding that a project's admin has created from the same definition.
fn put_cluster_wide(stored: &[RoleBinding], binding: &mut RoleBinding) -> AccessCommand {
    let exists = |name: &String| stored.iter().any(|it| it.name == *name);
    let delegated = binding
        .project
        .as_deref()
        .map(|project| qualified(project, &binding.name));
    if let Some(name) = delegated.filter(|name| exists(name) && !exists(&binding.name)) {
        binding.name = name;
    }
    AccessCommand::PutBinding(binding.clone())
}
