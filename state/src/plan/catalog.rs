//! Handles catalog commands: entities, feature views, feature services and schema installation.
//!
//! Invariants: a view's columns are only ever appended to, so a row written under any schema version can be read under
//! every later one; tiles stored under one version remain valid under every later one.

mod feature_view;
mod transformations;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::answer::Answer;
use crate::catalog::{
    Annotations, Entity, FeatureService, FeatureView, InstalledView, JoinKey, Phase, ViewSelection,
};
use crate::id::ViewId;
use crate::key::Key;
use crate::plan::draft::{Decided, Draft, Stop};
use crate::plan::field::{
    check_column_name, check_label, check_name, check_text, conflict, ensure, invalid, within,
};
use crate::plan::{namespace, topology};
use crate::record::Record;
use crate::rejection::Rejection;

/// Maximum number of join keys per entity.
pub const JOIN_KEYS_MAX: usize = 8;
/// Maximum number of columns per view, and of request features per service.
pub const COLUMNS_MAX: usize = 1_000;
/// Maximum number of aggregates per view.
pub const AGGREGATES_MAX: usize = 200;
/// Maximum number of values in a one-of rule.
pub const ONE_OF_MAX: usize = 1_000;

/// Maximum number of tags per object.
const TAGS_MAX: usize = 50;

fn check_annotations(annotations: &Annotations) -> Result<(), Rejection> {
    check_label("owner", &annotations.owner)?;
    within(annotations.tags.len(), TAGS_MAX, "tags of an object")?;
    let mut tags = annotations.tags.iter().enumerate();
    tags.try_for_each(|(position, tag)| check_label(&format!("tags[{position}]"), tag))
}

/// Declares an entity, or changes its description.
pub(super) fn put_entity(draft: &mut Draft<'_>, entity: &Entity) -> Decided {
    topology::cluster(draft)?;
    check_name("name", &entity.name)?;
    check_text("description", &entity.description)?;
    check_annotations(&entity.annotations)?;
    ensure(!entity.join_keys.is_empty(), "join_keys", || {
        "an entity needs at least one join key".to_owned()
    })?;
    within(entity.join_keys.len(), JOIN_KEYS_MAX, "join keys of an entity")?;
    let mut names = BTreeSet::new();
    for (position, key) in entity.join_keys.iter().enumerate() {
        let field = format!("join_keys[{position}]");
        check_column_name(&format!("{field}.name"), &key.name)?;
        ensure(names.insert(&key.name), &format!("{field}.name"), || {
            format!("`{}` is there twice", key.name)
        })?;
        ensure(key.data_type.can_be_key(), &format!("{field}.data_type"), || {
            format!(
                "`{}` is {}, a join key must be int64 or string",
                key.name, key.data_type
            )
        })?;
    }
    let place = Key::Entity(entity.name.clone());
    let known = draft.get::<Entity>(&place)?;
    if let Some(known) = known.as_ref().filter(|known| known.join_keys != entity.join_keys) {
        let reason = format!(
            "entity `{}` has join keys {}, which cannot change",
            known.name,
            keys_text(&known.join_keys)
        );
        return Err(invalid("join_keys", reason).into());
    }
    match &known {
        Some(known) if known.namespace != entity.namespace => {
            let reason = format!(
                "entity `{}` is in namespace `{}`, which cannot change",
                known.name, known.namespace
            );
            return Err(invalid("namespace", reason).into());
        }
        Some(_) => {}
        None => drop(namespace::usable(draft, &entity.namespace)?),
    }
    if known.as_ref() != Some(entity) {
        draft.put(place, entity.clone());
    }
    Ok(Answer::Done)
}

/// Declares a view, or a new schema version of it.
pub(super) fn put_view(draft: &mut Draft<'_>, definition: &FeatureView) -> Decided {
    let mut cluster = topology::cluster(draft)?;
    check_name("name", &definition.name)?;
    let entity: Entity = draft.need(
        &Key::Entity(definition.entity.clone()),
        "entity",
        &definition.entity,
    )?;
    feature_view::check(definition, &entity.join_keys)?;
    check_annotations(&definition.annotations)?;
    let place = Key::View(definition.name.clone());
    let known = draft.get::<InstalledView>(&place)?;
    let kept_since = known.as_ref().and_then(|known| known.kept_since(draft.now));
    let mut loads = known
        .as_ref()
        .map(|known| known.loads.clone())
        .unwrap_or_default();
    // An open load's rows follow the previous declaration.
    loads.abandon(draft.now);
    let (id, schema_version) = match known {
        Some(known) if known.definition == *definition => {
            return Ok(Answer::View(known.id, known.schema_version));
        }
        Some(known) => {
            feature_view::check_succession(&known.definition, definition)?;
            check_services_keep_their_features(draft, definition)?;
            transformations::check_they_still_fit(draft, definition)?;
            (known.id, known.schema_version + 1)
        }
        None => {
            let id = ViewId::new(cluster.next_view);
            cluster.next_view += 1;
            draft.put(Key::Cluster, cluster);
            (id, 1)
        }
    };
    let view = InstalledView {
        id,
        schema_version,
        phase: Phase::Installing,
        join_keys: entity.join_keys,
        span: namespace::usable(draft, &entity.namespace)?.span,
        definition: definition.clone(),
        changed_at: draft.now,
        kept_since,
        loads,
    };
    draft.put(place, view);
    Ok(Answer::View(id, schema_version))
}

/// Marks a view as active once every data group has installed the schema version.
pub(super) fn activate_view(draft: &mut Draft<'_>, name: &str, schema_version: u32) -> Decided {
    let place = Key::View(name.to_owned());
    let mut view: InstalledView = draft.need(&place, "feature view", name)?;
    if view.schema_version != schema_version {
        let (expected, found) = (schema_version.to_string(), view.schema_version.to_string());
        return Err(conflict("schema version of feature view", name, expected, found).into());
    }
    if view.phase != Phase::Active {
        view.phase = Phase::Active;
        draft.put(place, view);
    }
    Ok(Answer::Done)
}

/// Declares or changes a feature service.
pub(super) fn put_service(draft: &mut Draft<'_>, service: &FeatureService) -> Decided {
    topology::cluster(draft)?;
    check_name("name", &service.name)?;
    check_text("description", &service.description)?;
    check_annotations(&service.annotations)?;
    within(service.views.len(), COLUMNS_MAX, "views of a service")?;
    within(
        service.request.len(),
        COLUMNS_MAX,
        "request features of a service",
    )?;
    let mut features = BTreeSet::new();
    for (position, selection) in service.views.iter().enumerate() {
        check_selection(draft, &format!("views[{position}]"), selection, &mut features)?;
    }
    for (position, feature) in service.request.iter().enumerate() {
        let field = format!("request[{position}].name");
        check_name(&field, &feature.name)?;
        let is_new = features.insert(feature.name.clone());
        ensure(is_new, &field, || format!("`{}` is there twice", feature.name))?;
        ensure(
            feature.data_type.is_early(),
            &format!("request[{position}].data_type"),
            || {
                let (name, data_type) = (&feature.name, feature.data_type);
                format!(
                    "`{name}` is {data_type}; what comes with requests is int64, float64, string, timestamp or bool"
                )
            },
        )?;
    }
    ensure(!features.is_empty(), "views", || {
        "a feature service needs at least one feature".to_owned()
    })?;
    transformations::declare(draft, service)?;
    let place = Key::Service(service.name.clone());
    if draft.get::<FeatureService>(&place)?.as_ref() != Some(service) {
        draft.put(place, service.clone());
    }
    Ok(Answer::Done)
}

/// Removes a feature service.
pub(super) fn remove_service(draft: &mut Draft<'_>, name: &str) -> Decided {
    let place = Key::Service(name.to_owned());
    draft.need::<FeatureService>(&place, "feature service", name)?;
    draft.delete(place);
    Ok(Answer::Done)
}

/// Stores a view's schema in this group.
pub(super) fn install_schema(draft: &mut Draft<'_>, schema: &InstalledView) -> Decided {
    let place = Key::Schema(schema.id, schema.schema_version);
    let name = format!("{} version {}", schema.id, schema.schema_version);
    feature_view::check(&schema.definition, &schema.join_keys)?;
    if let Some(known) = draft.get::<InstalledView>(&place)? {
        if known.definition == schema.definition && known.join_keys == schema.join_keys {
            return Ok(Answer::Done);
        }
        return Err(Rejection::Exists {
            kind: "schema".to_owned(),
            name,
        }
        .into());
    }
    let head = Key::SchemaHead(schema.id);
    let newest = draft.get::<u64>(&head)?;
    let version = u64::from(schema.schema_version);
    if newest.is_none_or(|newest| newest < version) {
        if let Some(known) = newest_schema(draft, schema.id, newest)? {
            feature_view::check_succession(&known.definition, &schema.definition)?;
        }
        draft.put(head, version);
    }
    draft.put(place, schema.clone());
    Ok(Answer::Done)
}

fn check_selection(
    draft: &Draft<'_>,
    field: &str,
    selection: &ViewSelection,
    features: &mut BTreeSet<String>,
) -> Result<(), Stop> {
    let name = &selection.view;
    let view: InstalledView = draft.need(&Key::View(name.clone()), "feature view", name)?;
    if let Some(role) = &selection.role {
        check_name(&format!("{field}.role"), role)?;
    }
    for (join_key, given) in &selection.keys {
        let field = format!("{field}.keys");
        let is_there = view.join_keys.iter().any(|key| key.name == *join_key);
        ensure(is_there, &field, || {
            let known = keys_text(&view.join_keys);
            format!("`{join_key}` is no join key of view `{name}`, which has {known}")
        })?;
        check_column_name(&field, given)?;
    }
    let offered = view.definition.feature_names();
    let wanted = if selection.features.is_empty() {
        &offered
    } else {
        &selection.features
    };
    for feature in wanted {
        if !offered.contains(feature) {
            return Err(Rejection::NotFound {
                kind: format!("feature of view `{name}`"),
                name: feature.clone(),
            }
            .into());
        }
        if !features.insert(selection.name_of(feature)) {
            return Err(invalid(
                field,
                format!("feature `{feature}` of view `{name}` is there twice"),
            )
            .into());
        }
    }
    Ok(())
}

/// Rejects a view that drops a feature which a service lists by name.
fn check_services_keep_their_features(draft: &Draft<'_>, next: &FeatureView) -> Result<(), Stop> {
    let offered = next.feature_names();
    let mut lost = None;
    draft.scan(&Key::Service(String::new()), &mut |_, record| {
        let Record::Service(service) = record else {
            return ControlFlow::Break(());
        };
        let ours = service
            .views
            .iter()
            .filter(|selection| selection.view == next.name);
        let feature = ours
            .flat_map(|selection| &selection.features)
            .find(|feature| !offered.contains(feature));
        lost = feature.map(|feature| (service.name.clone(), feature.clone()));
        if lost.is_some() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })?;
    lost.map_or(Ok(()), |(service, feature)| {
        let reason = format!("feature `{feature}` is missing, which feature service `{service}` lists");
        Err(invalid("aggregates", reason).into())
    })
}

/// A view's newest installed schema, if `newest` is set.
fn newest_schema(
    draft: &Draft<'_>,
    view: ViewId,
    newest: Option<u64>,
) -> Result<Option<InstalledView>, Stop> {
    match newest.map(u32::try_from) {
        Some(Ok(version)) => Ok(draft.get(&Key::Schema(view, version))?),
        Some(Err(_)) | None => Ok(None),
    }
}

fn keys_text(keys: &[JoinKey]) -> String {
    let keys: Vec<String> = keys
        .iter()
        .map(|key| format!("`{}` ({})", key.name, key.data_type))
        .collect();
    keys.join(", ")
}
