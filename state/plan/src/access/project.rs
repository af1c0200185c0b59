//! Handles projects and the sharing of views between them.
//!
//! Invariants: the project of every definition, binding, valid token and share in this group exists; a definition that reads another
//! project's view is accepted only while it is shared.

mod succession;

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::ops::ControlFlow;

use covey_state::access::project::{
    DEFAULT_PROJECT, LOCATIONS_MAX, ORIGINS_MAX, PROJECTS_MAX, Project, ProjectCommand, ProjectOrigin,
    SEPARATOR, Share, Succession, project_of, qualify,
};
use covey_state::access::{ObjectKind, Rules};
use covey_state::catalog::InstalledView;
use covey_state::command::{Command, Stores};
use covey_state::governance::graph::{Graph, Kind, used_by};
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{abbreviate, check_limit, check_name, check_text, ensure, invalid};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::registry::tracking::Experiment;
use covey_state::rows::suppression::{SNAPSHOTS_MAX, SuppressionList};

use crate::access;
use crate::access::usage;
use crate::draft::{Draft, PlanError, PlanResult};

/// The first key of a kind for a name.
type KeyOf = fn(String) -> Key;

/// The definitions that a project must not have when it is deleted.
const DEFINITIONS: [(&str, KeyOf); 7] = [
    ("entity", Key::Entity),
    ("view", Key::View),
    ("service", Key::Service),
    ("deployment", Key::Deployment),
    ("monitor", Key::Monitor),
    ("pipeline", Key::Pipeline),
    ("alert rule", Key::AlertRule),
];

/// Handles a project command.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &ProjectCommand) -> PlanResult {
    if !matches!(command, ProjectCommand::RecordUsage(_)) {
        draft.cluster()?;
    }
    match command {
        ProjectCommand::RecordUsage(flush) => return usage::record(draft, flush),
        ProjectCommand::Put(project) => put(draft, project)?,
        ProjectCommand::Delete(name) => delete(draft, name)?,
        ProjectCommand::Share(view, projects) => {
            let removed = share(draft, view, projects)?;
            if !removed.is_empty() {
                withdraw(draft, view, &|project| removed.contains(project))?;
            }
        }
        ProjectCommand::Revoke(view, projects) => drop(share(draft, view, projects)?),
    }
    Ok(CommandOutput::Done)
}

/// Rejects the name of a project that does not exist.
pub(crate) fn require(draft: &Draft<'_>, name: &str) -> Result<(), PlanError> {
    if name != DEFAULT_PROJECT {
        draft.require::<Project>(&Key::Project(name.to_owned()), "project", &abbreviate(name))?;
    }
    Ok(())
}

/// What a view that is declared now records about its project.
pub(crate) fn ancestry_of(
    draft: &Draft<'_>,
    view: &str,
) -> Result<(Option<Succession>, Vec<ProjectOrigin>), Fault> {
    let project = draft.get::<Project>(&Key::Project(project_of(view).to_owned()))?;
    Ok(project.map_or_else(Default::default, |it| {
        (it.suppression_floor.map(Succession::Successor), it.origins)
    }))
}

/// Rejects a definition in this group whose project does not exist, or that refers to an object that its project may not use.
pub(crate) fn check_references(draft: &Draft<'_>, command: &Command) -> Result<(), PlanError> {
    let stores = command.stores();
    if !matches!(stores, Stores::Definitions(_)) || draft.version.lacks(ClusterFeature::Projects) {
        return Ok(());
    }
    let definitions = stores.qualified_definitions();
    if !definitions.is_empty() {
        let rules = Rules::read(draft.view())?;
        definitions.iter().try_for_each(|it| it.check(&rules))?;
    }
    Ok(())
}

/// Rejects an experiment name in a deleted project, or in another project than the experiment's current name.
pub(crate) fn check_experiment(draft: &Draft<'_>, current: &str, name: &str) -> Result<(), PlanError> {
    if draft.version.lacks(ClusterFeature::Projects)
        || !(current.contains(SEPARATOR) || name.contains(SEPARATOR))
    {
        return Ok(());
    }
    let rules = Rules::read(draft.view())?;
    let [before, after] = [current, name].map(|it| rules.project_of(ObjectKind::Experiment, it));
    ensure(before == after, "name", || {
        let name = abbreviate(name);
        format!("`{name}` would move the experiment from project `{before}` to `{after}`")
    })?;
    require(draft, after)
}

fn put(draft: &mut Draft<'_>, project: &Project) -> Result<(), PlanError> {
    let name = &project.name;
    check_own_name(name)?;
    check_text("description", &project.description)?;
    check_limit(project.locations.len(), LOCATIONS_MAX, "locations of a project")?;
    for (position, location) in project.locations.iter().enumerate() {
        let field = format!("locations[{position}]");
        check_text(&field, location)?;
        let is_valid = !location.is_empty() && !location.chars().any(char::is_control);
        ensure(is_valid, &field, || {
            format!("`{}` is not a path or URL", abbreviate(location).escape_debug())
        })?;
    }
    for (limit, max) in project.quota.named() {
        ensure(max != Some(0), &format!("quota.{limit}"), || {
            "0 would let nothing in; leave it out for no limit".to_owned()
        })?;
    }
    check_limit(project.origins.len(), ORIGINS_MAX, "origins of a project")?;
    for (position, origin) in project.origins.iter().enumerate() {
        check_name(&format!("origins[{position}].project"), &origin.project)?;
    }
    let key = Key::Project(name.clone());
    let existing = draft.get::<Project>(&key)?;
    let suppression_floor = match &existing {
        Some(existing) => {
            ensure(existing.namespace == project.namespace, "namespace", || {
                let namespace = &existing.namespace;
                format!("project `{name}` is in namespace `{namespace}`, which cannot change")
            })?;
            existing.suppression_floor
        }
        None => reserve_name(draft, project)?,
    };
    if existing.is_none() && !project.origins.is_empty() {
        add_snapshots(draft, &project.origins)?;
    }
    let project = Project {
        suppression_floor,
        origins: existing.as_ref().unwrap_or(project).origins.clone(),
        created_at: existing.as_ref().map_or(draft.now, |it| it.created_at),
        ..project.clone()
    };
    if existing.as_ref() != Some(&project) {
        draft.put(key, project);
    }
    Ok(())
}

/// Records the snapshots that a new project reads.
fn add_snapshots(draft: &mut Draft<'_>, origins: &[ProjectOrigin]) -> Result<(), PlanError> {
    let mut list = SuppressionList::read(draft.view())?.unwrap_or_default();
    list.snapshots
        .extend(origins.iter().map(|origin| origin.restored_at));
    check_limit(list.snapshots.len(), SNAPSHOTS_MAX, "restores of projects")?;
    draft.put(Key::SuppressionList, list);
    Ok(())
}

fn check_own_name(name: &str) -> Result<(), PlanError> {
    check_name("name", name)?;
    Ok(ensure(name != DEFAULT_PROJECT, "name", || {
        format!("`{name}` is the project that every cluster has, which cannot be changed or deleted")
    })?)
}

/// Checks that a new project can have its name and namespace, and returns its suppression floor. The proposing node checks the
/// records in the other groups.
fn reserve_name(draft: &mut Draft<'_>, project: &Project) -> Result<Option<Timestamp>, PlanError> {
    let name = &project.name;
    draft.ready_namespace(&project.namespace)?;
    let experiments = owned(draft, name, Key::ExperimentName)?;
    if let Some(experiment) = experiments.first().and_then(|(key, _)| key.name()) {
        let reason = format!(
            "experiment `{}` would pass to a project named `{name}`; choose another name",
            abbreviate(experiment)
        );
        return Err(invalid("name", reason).into());
    }
    let tombstone = Key::DeletedProject(name.clone());
    if draft.view().get(&tombstone)?.is_some() {
        draft.delete(tombstone);
        return if draft.version.supports(ClusterFeature::ProjectSuccession) {
            succession::separate(draft, name).map(Some)
        } else {
            Ok(None)
        };
    }
    let live = draft.list(&Key::Project(String::new()))?.len();
    let deleted = draft.list(&Key::DeletedProject(String::new()))?.len();
    check_limit(live + deleted + 1, PROJECTS_MAX, "projects")?;
    Ok(None)
}

fn delete(draft: &mut Draft<'_>, name: &str) -> Result<(), PlanError> {
    check_own_name(name)?;
    let project: Project = draft.require(&Key::Project(name.to_owned()), "project", &abbreviate(name))?;
    let contents = contents(draft, name)?;
    if !contents.is_empty() {
        return Err(used_by("project", name, contents, "delete those first").into());
    }
    for (key, _) in owned(draft, name, |service| Key::Revision(service, 0))? {
        draft.delete(key);
    }
    draft.delete(Key::Project(name.to_owned()));
    // The namespace can be deleted and its name reused, but its groups remain.
    let home = draft.ready_namespace(&project.namespace)?.span;
    draft.put(Key::DeletedProject(name.to_owned()), Record::Number(home.first));
    Ok(())
}

/// Names everything in this group that keeps a project from being deleted.
fn contents(draft: &Draft<'_>, project: &str) -> Result<Vec<String>, Fault> {
    let mut found = Vec::new();
    for (kind, key_of) in DEFINITIONS {
        let records = owned(draft, project, key_of)?;
        let names = records.iter().filter_map(|(key, _)| key.name());
        found.extend(names.map(|name| format!("{kind} `{name}`")));
    }
    for (_, record) in owned(draft, project, Key::ExperimentName)? {
        let experiment = draft.get::<Experiment>(&Key::Experiment(u64::try_from(record)?))?;
        let active = experiment.filter(|it| it.deleted_at.is_none());
        found.extend(active.map(|it| format!("experiment `{}`", abbreviate(&it.name))));
    }
    for (_, record) in draft.list(&Key::View(String::new()))? {
        let view = InstalledView::try_from(record)?;
        let columns = view.stored().columns.iter();
        for column in columns.filter(|it| it.model_readers.iter().any(|reader| reader == project)) {
            let column = column.last_name();
            let view = &view.definition.name;
            found.push(format!("the grant of column `{column}` of view `{view}`"));
        }
    }
    for binding in access::bindings(draft)? {
        if binding.project.as_deref() == Some(project) {
            found.push(format!("binding `{}`", binding.name));
        }
    }
    for token in access::tokens(draft)? {
        if token.spec.project.as_deref() == Some(project) && token.ended(draft.now).is_none() {
            found.push(format!("token `{}`", token.spec.name));
        }
    }
    for (_, record) in draft.list(&Key::Share(String::new()))? {
        let share = Share::try_from(record)?;
        if share.projects.contains(project) {
            found.push(format!("the share of view `{}`", share.view));
        }
    }
    Ok(found)
}

/// The records of one kind whose names have a project's qualifier.
fn owned(draft: &Draft<'_>, project: &str, key_of: KeyOf) -> Result<Vec<(Key, Record)>, Fault> {
    let prefix = qualify(project, "");
    let from = key_of(prefix.clone());
    let mut records = Vec::new();
    draft.scan(&from, &mut |key, record| {
        let has_prefix = key.name().is_some_and(|name| name.starts_with(&prefix));
        if discriminant(&key) != discriminant(&from) || !has_prefix {
            return ControlFlow::Break(());
        }
        records.push((key, record));
        ControlFlow::Continue(())
    })?;
    Ok(records)
}

/// Sets the receivers of a view, and returns those that are removed.
fn share(
    draft: &mut Draft<'_>,
    name: &str,
    projects: &BTreeSet<String>,
) -> Result<BTreeSet<String>, PlanError> {
    let view: InstalledView = draft.require(&Key::View(name.to_owned()), "feature view", name)?;
    for project in projects {
        require(draft, project)?;
        ensure(project != project_of(name), "projects", || {
            format!("`{project}` owns view `{name}`, and needs no share")
        })?;
    }
    let key = Key::Share(name.to_owned());
    let before = draft
        .get::<Share>(&key)?
        .map(|it| it.projects)
        .unwrap_or_default();
    let removed = &before - projects;
    if before == *projects {
        return Ok(removed);
    }
    if projects.is_empty() {
        draft.delete(key);
        return Ok(removed);
    }
    let share = Share {
        view: name.to_owned(),
        entity: view.definition.entity,
        projects: projects.clone(),
    };
    draft.put(key, share);
    Ok(removed)
}

/// Takes a view from some projects, unless they use it. Deletes their revisions that read it, so that none can be pinned again.
fn withdraw(draft: &mut Draft<'_>, view: &str, is_removed: &dyn Fn(&str) -> bool) -> Result<(), PlanError> {
    let mut graph = Graph::default();
    for from in Graph::control_keys() {
        for (key, record) in draft.list(&from)? {
            graph.add(&key, &record);
            if let Record::Revision(revision) = record
                && revision.views.contains_key(view)
                && is_removed(project_of(&revision.service.name))
            {
                draft.delete(key);
            }
        }
    }
    Ok(graph.check_unused_in(&Kind::View.named(view), is_removed)?)
}
