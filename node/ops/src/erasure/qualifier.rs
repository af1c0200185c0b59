//! Tells apart entities whose join keys have the same names.
//!
//! Join keys of the same name are normally the same key. The IDs of stored streams are not: payment 7 and click 7 are unrelated. So a
//! request writes `payment.id` for one entity, or `*.id` for every column of that name.

use std::collections::BTreeSet;

use covey_features::stream::stored;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::ClusterFeature;
use covey_state::access::project::{local_name, project_of};
use covey_state::catalog::InstalledView;
use covey_state::rows::suppression::QUALIFIER_END;

use super::Target;

/// The qualifier for every column with the name.
pub(super) const ALL: &str = "*";

/// The qualifier of a request's columns, and the request without it; `None` unless all have the same. A join key with a dot
/// in its name takes precedence.
pub(super) fn split(
    catalog: &ControlState,
    table: &TableRows,
    project: Option<&str>,
) -> Result<Option<(String, TableRows)>, Failure> {
    const ENDS: [char; 2] = ['.', QUALIFIER_END];
    let Some((qualifier, _)) = table.names().first().and_then(|it| it.split_once(ENDS)) else {
        return Ok(None);
    };
    let entities = catalog
        .entities
        .values()
        .filter(|it| project.is_none_or(|own| project_of(&it.name) == own));
    if entities
        .flat_map(|it| &it.join_keys)
        .any(|key| table.names().contains(&key.name))
    {
        return Ok(None);
    }
    let names = table
        .names()
        .iter()
        .map(|it| it.strip_prefix(qualifier)?.strip_prefix(ENDS).map(str::to_owned));
    let Some(names) = names.collect::<Option<Vec<String>>>() else {
        return Ok(None);
    };
    if catalog.version().lacks(ClusterFeature::StoredStreams) {
        let reason =
            format!("the prefix `{qualifier}.` needs cluster version 4; run `covey upgrade finalize`");
        return Err(Failure::invalid("entities", reason));
    }
    let plain = TableRows::new("entities", names, table.columns().to_vec())?;
    Ok(Some((qualifier.to_owned(), plain)))
}

/// Whether a stream or one of its views belongs to one of the entities.
pub(super) fn refers(target: &Target, stream: &InstalledView) -> bool {
    let mut views = target.views.iter();
    views.any(|(view, _)| view.definition.is_fed_by(&stream.definition.name))
}

/// Rejects a stored stream's ID without a qualifier, if it would also erase rows that no definition relates to that stream.
pub(super) fn check_unambiguous(catalog: &ControlState, target: &Target) -> Result<(), Failure> {
    for stream in stored(catalog).filter(|it| target.qualifier.is_none() && target.owns(it)) {
        let entity = &stream.definition.entity;
        let mut others = BTreeSet::new();
        for view in catalog.views.values() {
            let name = &view.definition.name;
            let owner = &view.definition.entity;
            if owner == entity || project_of(owner) != project_of(entity) {
                continue;
            }
            if target.owns(view) && !view.definition.is_fed_by(&stream.definition.name) {
                others.insert(format!("entity `{}`", local_name(owner)));
            } else if view.definition.stores_stream()
                && view.key_fields(&target.names).is_some()
                && !refers(target, view)
            {
                others.insert(format!("stream `{}`", local_name(name)));
            }
        }
        if !others.is_empty() {
            let example = |prefix: &str| {
                let names: Vec<String> = target
                    .names
                    .iter()
                    .map(|name| format!("{prefix}.{name}"))
                    .collect();
                quoted(&names)
            };
            let reason = format!(
                "{} is the ID of stream `{}`, and also a column of {}; name one entity, as in {}, or erase from all with {}",
                quoted(&target.names),
                local_name(&stream.definition.name),
                Vec::from_iter(others).join(", "),
                example(local_name(entity)),
                example(ALL),
            );
            return Err(Failure::invalid("entities", reason));
        }
    }
    Ok(())
}
