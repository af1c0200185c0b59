//! Invariants for projects and shares.

use covey_state::access::Rules;
use covey_state::access::project::DEFAULT_PROJECT;
use covey_state::command::Command;
use covey_state::key::Key;
use covey_state::machine::state_reader::{MemoryState, StateReader as _};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;

use crate::invariants::ensure;

/// The control group's definitions belong to existing projects, and refer only to objects that those may use. Since cluster
/// version 4, they may read a view whose share was revoked.
pub(super) fn references_stay_in_their_project(view: &MemoryState) -> Result<(), String> {
    let rules = Rules::read(view).map_err(|fault| fault.to_string())?;
    let may_revoke = matches!(view.get(&Key::Cluster), Ok(Some(Record::Cluster(it))) if it.version.supports(ClusterFeature::ColumnGrants));
    for (key, record) in view.entries() {
        let command = match (key, record) {
            (Key::Entity(_), Record::Entity(it)) => Command::PutEntity(it.clone()),
            (Key::View(_), Record::View(it)) => Command::PutView(it.definition.clone()),
            (_, Record::Service(it)) => Command::PutService(it.clone()),
            (_, Record::Revision(it)) => Command::PutService(it.service.clone()),
            (_, Record::Monitor(it)) => Command::PutMonitor((**it).clone()),
            (_, Record::Pipeline(it)) => Command::PutPipeline((**it).clone()),
            _ => continue,
        };
        for definition in command.stores().qualified_definitions() {
            let checked = if may_revoke {
                definition.without_inputs().check(&rules)
            } else {
                definition.check(&rules)
            };
            checked.map_err(|rejection| format!("{key:?}: {rejection}"))?;
        }
    }
    Ok(())
}

/// Shares name existing views, and shares and bindings name existing projects.
pub(super) fn grants_name_existing_projects(view: &MemoryState) -> Result<(), String> {
    let exists = |key: Key| matches!(view.get(&key), Ok(Some(_)));
    for (key, record) in view.entries() {
        let projects: Vec<&String> = match record {
            Record::RoleBinding(binding) => binding.project.iter().collect(),
            Record::Share(share) => {
                ensure(exists(Key::View(share.view.clone())), || {
                    format!("{key:?} has no view")
                })?;
                share.projects.iter().collect()
            }
            _ => continue,
        };
        for project in projects {
            ensure(
                project == DEFAULT_PROJECT || exists(Key::Project(project.clone())),
                || format!("{key:?} names project {project}, which does not exist"),
            )?;
        }
    }
    Ok(())
}
