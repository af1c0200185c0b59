//! Authorizes the views that are derived from a stored stream. They receive its past events, so declaring one reads them.

use covey_auth::{PiiPolicy, Visibility};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::{Column, Entity, FeatureView};
use covey_state::governance::lifecycle::Declarations;

/// Rejects a view that begins to take a field which the caller may not read in the stream.
pub(super) fn check(
    catalog: &ControlState,
    declared: &Declarations,
    visibility: &Visibility,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    catalog.check_event_roles(declared)?;
    for entity in &declared.entities {
        check_key_parts(catalog, entity, pii_policy)?;
    }
    for stream in declared.views.iter().filter(|it| it.stores_stream()) {
        check_renames(catalog, stream, pii_policy)?;
    }
    for view in declared.views.iter().filter(|it| !it.stores_stream()) {
        let stream = view.stream.as_ref().and_then(|name| catalog.views.get(name));
        // The same request may turn a view with rows into the stream.
        let is_declared = declared
            .views
            .iter()
            .any(|it| it.stores_stream() && it.stream == view.stream);
        let Some(stream) = stream.filter(|it| is_declared || it.definition.stores_stream()) else {
            continue;
        };
        let name = &stream.definition.name;
        let stored = catalog.views.get(&view.name);
        let mut fields: Vec<&str> = Vec::new();
        for column in &view.columns {
            let taken = stored.and_then(|it| {
                Some((
                    it,
                    it.column(&column.name)
                        .or_else(|| it.column(view.former_name(column)?))?
                        .1,
                ))
            });
            let source = |view, column| stream.source_of(view, column).map(|(field, _)| field);
            if taken.is_none_or(|(stored, taken)| source(&stored.definition, taken) != source(view, column)) {
                fields.extend([column.name.as_str()].into_iter().chain(view.former_name(column)));
            }
        }
        if stored.is_none() || !fields.is_empty() {
            visibility.require(Action::Read, Object::named(ObjectKind::View, name.clone()))?;
        }
        let mut columns = fields.into_iter().filter_map(|field| stream.column(field));
        if let Some((_, column)) = columns.find(|(_, it)| pii_policy.hides_in_view(name, &it.name)) {
            let reason = format!(
                "it would receive the PII column `{0}`: only users who may read column/{name}__{0} may declare it",
                column.name
            );
            return Err(pii_policy.deny_change(ObjectKind::View, &view.name, reason));
        }
    }
    Ok(())
}

/// An entity's `events` say which columns a generated key is made of, and so which marks it inherits.
fn check_key_parts(catalog: &ControlState, entity: &Entity, pii_policy: &PiiPolicy) -> Result<(), Failure> {
    for stream in catalog.streams_losing_key_parts(entity) {
        let name = &stream.definition.name;
        let mut keys = stream.join_keys.iter();
        if let Some(key) = keys.find(|key| pii_policy.hides_in_view(name, &key.name)) {
            let reason = format!(
                "it declares that `{}` is made of a PII column of `{name}`: only users who may read that column may \
                 change the declaration",
                key.name
            );
            return Err(pii_policy.deny_change(ObjectKind::Entity, &entity.name, reason));
        }
    }
    Ok(())
}

/// Views take a stream's columns by name, so a rename can give them other values.
fn check_renames(
    catalog: &ControlState,
    stream: &FeatureView,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    let name = &stream.name;
    let stored = catalog.views.get(&stream.name).map(|it| &it.definition);
    let is_new = |column: &&Column| {
        stored.is_some_and(|it| {
            it.columns
                .iter()
                .all(|it| (&it.name, &it.renamed_from) != (&column.name, &column.renamed_from))
        })
    };
    let mut renamed = stream
        .columns
        .iter()
        .filter(is_new)
        .filter_map(|it| it.renamed_from.as_deref());
    match renamed.find(|former| pii_policy.hides_in_view(name, former)) {
        Some(column) => {
            let reason = format!(
                "it renames the PII column `{column}`: only users who may read column/{name}__{column} may do so"
            );
            Err(pii_policy.deny_change(ObjectKind::View, name, reason))
        }
        None => Ok(()),
    }
}
