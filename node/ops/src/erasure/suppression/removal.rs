//! Removes entries from the list, including those that a restored project inherited.

use std::collections::BTreeSet;

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_features::suppression::header;
use covey_membership::admin::fresh_catalog;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::access::project::Project;
use covey_state::rows::suppression::{
    SuppressionCommand, SuppressionLevel, SuppressionList, SuppressionScope,
};
use covey_state::{Digest, GroupId, Rejection, StateReader as _, Value};

use super::{ALTERED_KINDS, ENTITIES_MAX, ProjectHashes, all_projects, propose, set, update_groups};
use crate::erasure::{Target, authorized_project};

/// Removes the entries of the request's projects with these join keys, one entity in each row. Returns their number.
pub async fn remove(
    ctx: &Context,
    caller: &Caller,
    entities: &TableRows,
    visibility: &Visibility,
) -> Result<u64, Failure> {
    let project = authorized_project(caller, visibility, &ALTERED_KINDS)?;
    check_size(entities)?;
    let Some(stored) = header(ctx, caller, GroupId::CONTROL).await? else {
        return Ok(0);
    };
    let catalog = fresh_catalog(ctx, caller).await?;
    let projects: BTreeSet<&str> = project.map_or_else(|| all_projects(&catalog).collect(), |it| [it].into());
    let mut hashes = ProjectHashes::new();
    let row = |row: usize| {
        entities
            .columns()
            .iter()
            .map(|column| column[row].clone())
            .collect()
    };
    let mut keys: Vec<Vec<Value>> = (0..entities.len()).map(row).collect();
    let mut names = entities.names().to_vec();
    // An erasure has listed the keys as each entity stores them. An entry can outlive its entity.
    if let Ok(target) = Target::resolve(&catalog, entities, project) {
        names = target.listed_names(&target.names);
        let as_values = |key: &Vec<String>| key.iter().cloned().map(Value::String).collect();
        keys.extend(target.keys.iter().map(as_values));
    }
    for values in &keys {
        for &project in &projects {
            let own = stored.keys.iter().map(|key| key.hash(project, &names, values));
            hashes.entry(project).or_default().extend(own);
        }
    }
    let mut removed = set(ctx, caller, &hashes, SuppressionLevel::Removed).await?;
    for project in projects
        .iter()
        .filter_map(|name| catalog.access.rules.project(name))
    {
        if !project.origins.is_empty() {
            let inherited = inherited(ctx, caller, &stored, project, &names, &keys).await?;
            if !inherited.is_empty() {
                removed += propose(ctx, caller, SuppressionCommand::Override(inherited)).await?;
                update_groups(ctx, caller, &hashes).await?;
            }
        }
    }
    Ok(removed)
}

/// For each of these entities that an origin of the project still suppresses, its hash in the project.
async fn inherited(
    ctx: &Context,
    caller: &Caller,
    list: &SuppressionList,
    project: &Project,
    names: &[String],
    entities: &[Vec<Value>],
) -> Result<BTreeSet<Digest>, Failure> {
    let fresh = ctx
        .groups
        .view(GroupId::CONTROL, Consistency::Linearizable, caller.deadline);
    let (control, _) = fresh.await?;
    let scope = SuppressionScope::new(&project.name, project.suppression_floor, &project.origins);
    let mut found = BTreeSet::new();
    for values in entities {
        let records = control.get_many(&scope.entry_keys(list, names, values));
        let entries = records.and_then(|records| scope.active_entries(&records));
        let entries = entries.map_err(|fault| Failure::internal("reading the suppression list", fault))?;
        let hash = list
            .keys
            .first()
            .map(|key| key.hash(&project.name, names, values));
        if !entries.is_empty() {
            found.extend(hash);
        }
    }
    Ok(found)
}

fn check_size(entities: &TableRows) -> Result<(), Failure> {
    if entities.is_empty() {
        return Err(Failure::invalid("entities", "it names no entity"));
    }
    if entities.len() > ENTITIES_MAX {
        let what = "entities in one request".to_owned();
        let limit = ENTITIES_MAX as u64;
        return Err(Failure::Rejected(Rejection::Limit { what, limit }));
    }
    Ok(())
}
