//! Handles catalog commands: entities, feature views, feature services and schema installation.
//!
//! Invariants: stored columns are only ever appended to, so a row written under any schema version can be read under
//! every later one; tiles stored under one version remain valid under every later one.

pub(crate) mod backfill;
mod computed;
mod dependents;
mod event_roles;
mod evolution;
mod feature_view;
pub(crate) mod joined;
pub(crate) mod lineage;
mod lookups;
pub(crate) mod revisions;
pub(crate) mod stored_stream;
mod stream;
mod transformations;
mod vector_index;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::access::project::local_name;
use covey_state::catalog::load::NO_ROWS;
use covey_state::catalog::{
    Annotations, Entity, FeatureService, FeatureView, InstalledView, Phase, RequestFeature, ViewSelection,
};
use covey_state::entity::JoinKey;
use covey_state::id::ViewId;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    check_field_name, check_key_name, check_label, check_limit, check_name, check_object_name, check_text,
    conflict, ensure, invalid,
};
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::record::Record;
use covey_state::value::DataType;
use covey_state::value::vector::DIMENSION_MAX;

use crate::draft::{Draft, PlanError, PlanResult};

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
    check_limit(annotations.tags.len(), TAGS_MAX, "tags of an object")?;
    let mut tags = annotations.tags.iter().enumerate();
    tags.try_for_each(|(position, tag)| check_label(&format!("tags[{position}]"), tag))
}

/// Declares an entity, or changes its description.
pub(crate) fn put_entity(draft: &mut Draft<'_>, entity: &Entity) -> PlanResult {
    draft.cluster()?;
    check_object_name(draft.version, "name", &entity.name)?;
    check_text("description", &entity.description)?;
    check_annotations(&entity.annotations)?;
    ensure(!entity.join_keys.is_empty(), "join_keys", || {
        "an entity needs at least one join key".to_owned()
    })?;
    check_limit(entity.join_keys.len(), JOIN_KEYS_MAX, "join keys of an entity")?;
    let mut names = BTreeSet::new();
    for (position, key) in entity.join_keys.iter().enumerate() {
        let field = format!("join_keys[{position}]");
        check_key_name(draft.version, &format!("{field}.name"), &key.name)?;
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
    let entity_key = Key::Entity(entity.name.clone());
    let existing = draft.get::<Entity>(&entity_key)?;
    if let Some(existing) = existing
        .as_ref()
        .filter(|existing| existing.join_keys != entity.join_keys)
    {
        let reason = format!(
            "entity `{}` has join keys {}, which cannot change",
            existing.name,
            format_keys(&existing.join_keys)
        );
        return Err(invalid("join_keys", reason).into());
    }
    match &existing {
        Some(existing) if existing.namespace != entity.namespace => {
            let reason = format!(
                "entity `{}` is in namespace `{}`, which cannot change",
                existing.name, existing.namespace
            );
            return Err(invalid("namespace", reason).into());
        }
        Some(_) => {}
        None => drop(draft.ready_namespace(&entity.namespace)?),
    }
    let mut entity = entity.clone();
    if draft.version.supports(ClusterFeature::EventRules) {
        entity.events = event_roles::resolve(&entity, existing.as_ref())?.map(Box::new);
    }
    if existing.as_ref() != Some(&entity) {
        draft.put(entity_key, entity);
    }
    Ok(CommandOutput::Done)
}

/// Declares a view, or a new schema version of it.
pub(crate) fn put_view(draft: &mut Draft<'_>, definition: &FeatureView) -> PlanResult {
    let view = declare_view(draft, definition)?;
    stored_stream::check_agreement(draft, &view)?;
    joined::check_agreement(draft, &view)?;
    Ok(CommandOutput::View(view.id, view.schema_version))
}

/// Like [`put_view`], without [`stored_stream::check_agreement`]. Returns the stored view.
pub(crate) fn declare_view(
    draft: &mut Draft<'_>,
    definition: &FeatureView,
) -> Result<InstalledView, PlanError> {
    let mut cluster = draft.cluster()?;
    check_object_name(draft.version, "name", &definition.name)?;
    let entity: Entity = draft.require(
        &Key::Entity(definition.entity.clone()),
        "entity",
        &definition.entity,
    )?;
    feature_view::check(definition, &entity.join_keys, draft.version)?;
    let definition = &evolution::with_dimensions(definition);
    check_annotations(&definition.annotations)?;
    vector_index::check(definition)?;
    check_grants(draft, definition)?;
    let key = Key::View(definition.name.clone());
    let existing = draft.get::<InstalledView>(&key)?;
    let previous = existing.as_ref().map(|view| &view.definition);
    stream::check(draft, &entity.join_keys, definition, previous)?;
    let definition = &if draft.version.supports(ClusterFeature::Float32Comparisons) {
        evolution::round_constants(existing.as_ref(), definition)
    } else {
        definition.clone()
    };
    let (kept_since, derived_in) = stored_stream::origin(draft, definition, existing.as_ref())?;
    ensure(
        (definition.computed.is_empty() && definition.joined.is_empty()) || derived_in.is_some(),
        if definition.computed.is_empty() { "joined" } else { "computed" },
        || {
            format!(
                "view `{}` is not derived from a stored stream; declare it with the `stream` that stores its events",
                definition.name
            )
        },
    )?;
    let mut loads = existing.as_ref().map(|it| it.loads.clone()).unwrap_or_default();
    // An open load's rows follow the previous declaration.
    loads.abandon(draft.now);
    let mut storage = None;
    let (id, schema_version, first_id) = match existing {
        Some(existing) if existing.definition == *definition => return Ok(existing),
        Some(existing) => {
            if draft.version.supports(ClusterFeature::Revisions) {
                storage = Some(Box::new(evolution::evolve(&existing, definition)?));
            } else {
                feature_view::check_compatible(&existing.definition, definition)?;
            }
            check_services(draft, definition)?;
            (existing.id, existing.schema_version + 1, existing.first_id)
        }
        None => {
            let id = ViewId::new(cluster.next_view);
            cluster.next_view += 1;
            draft.put(Key::Cluster, cluster);
            let has_first_id = draft.version.supports(ClusterFeature::ProjectSuccession);
            (id, 1, has_first_id.then_some(id))
        }
    };
    let (succession, origins) = crate::access::project::ancestry_of(draft, &definition.name)?;
    let view = InstalledView {
        id,
        schema_version,
        phase: Phase::Installing,
        join_keys: entity.join_keys,
        span: draft.ready_namespace(&entity.namespace)?.span,
        definition: definition.clone(),
        changed_at: draft.now,
        kept_since,
        loads,
        storage,
        succession,
        first_id,
        origins,
        derived_in,
    };
    stored_stream::check_sources(draft, &view)?;
    draft.put(key, view.clone());
    Ok(view)
}

/// Checks that only PII columns are granted to models, and only to those of existing projects.
fn check_grants(draft: &Draft<'_>, view: &FeatureView) -> Result<(), PlanError> {
    for (position, column) in view.columns.iter().enumerate() {
        let mut seen = BTreeSet::new();
        for project in &column.model_readers {
            let field = format!("columns[{position}].model_readers");
            ensure(column.pii, &field, || {
                format!("`{}` is not marked `pii`, so it needs no grant", column.name)
            })?;
            check_name(&field, project)?;
            ensure(seen.insert(project), &field, || {
                format!("`{project}` is there twice")
            })?;
            crate::access::project::require(draft, project)?;
        }
    }
    Ok(())
}

/// Marks a view as active once every data group has installed the schema version.
pub(crate) fn activate_view(draft: &mut Draft<'_>, name: &str, schema_version: u32) -> PlanResult {
    let key = Key::View(name.to_owned());
    let mut view: InstalledView = draft.require(&key, "feature view", name)?;
    if view.schema_version != schema_version {
        let expected = schema_version.to_string();
        let found = view.schema_version.to_string();
        return Err(conflict("schema version of feature view", name, expected, found).into());
    }
    if view.phase != Phase::Active {
        view.phase = Phase::Active;
        draft.put(key, view);
    }
    Ok(CommandOutput::Done)
}

/// Checks the type of the request feature at `field`.
fn check_request_type(
    version: ClusterVersion,
    field: &str,
    feature: &RequestFeature,
) -> Result<(), Rejection> {
    let name = &feature.name;
    let data_type = feature.data_type;
    let has_sequences = version.supports(ClusterFeature::Vectors);
    let is_supported = data_type.is_legacy() || (has_sequences && data_type.is_sequence());
    ensure(is_supported, &format!("{field}.data_type"), || {
        if has_sequences {
            format!(
                "`{name}` is {data_type}; a request feature is int64, float64, string, timestamp, bool, a vector or a list"
            )
        } else {
            format!(
                "`{name}` is {data_type}; what comes with requests is int64, float64, string, timestamp or bool"
            )
        }
    })?;
    let DataType::Vector(dimension) = data_type else {
        return Ok(());
    };
    ensure(
        (1..=DIMENSION_MAX).contains(&dimension),
        &format!("{field}.dimension"),
        || format!("{dimension} is not a number of dimensions from 1 to {DIMENSION_MAX}"),
    )
}

/// Declares or changes a feature service.
pub(crate) fn put_service(draft: &mut Draft<'_>, service: &FeatureService) -> PlanResult {
    draft.cluster()?;
    check_object_name(draft.version, "name", &service.name)?;
    check_text("description", &service.description)?;
    check_annotations(&service.annotations)?;
    check_limit(service.views.len(), COLUMNS_MAX, "views of a service")?;
    check_limit(
        service.request.len(),
        COLUMNS_MAX,
        "request features of a service",
    )?;
    if draft.version.supports(ClusterFeature::Projects) {
        check_local_names(&service.views)?;
    }
    let mut features = BTreeSet::new();
    for (position, selection) in service.views.iter().enumerate() {
        check_selection(draft, &format!("views[{position}]"), selection, &mut features)?;
    }
    for (position, feature) in service.request.iter().enumerate() {
        let field = format!("request[{position}].name");
        check_field_name(draft.version, &field, &feature.name)?;
        let is_new = features.insert(feature.name.clone());
        ensure(is_new, &field, || format!("`{}` is there twice", feature.name))?;
        check_request_type(draft.version, &format!("request[{position}]"), feature)?;
    }
    ensure(!features.is_empty(), "views", || {
        "a feature service needs at least one feature".to_owned()
    })?;
    lookups::check_service(draft, service)?;
    let service = &transformations::round_constants(draft, service)?;
    transformations::declare(draft, service)?;
    crate::catalog::lineage::keep_marks(draft, service)?;
    let key = Key::Service(service.name.clone());
    if draft.get::<FeatureService>(&key)?.as_ref() != Some(service) {
        draft.put(key, service.clone());
    }
    Ok(CommandOutput::Done)
}

/// Removes a feature service.
pub(crate) fn remove_service(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Service(name.to_owned());
    draft.require::<FeatureService>(&key, "feature service", name)?;
    draft.delete(key);
    Ok(CommandOutput::Done)
}

/// Stores a view's schema in this group.
pub(crate) fn install_schema(draft: &mut Draft<'_>, schema: &InstalledView) -> PlanResult {
    let key = Key::Schema(schema.id, schema.schema_version);
    let name = format!("{} version {}", schema.id, schema.schema_version);
    feature_view::check(&schema.definition, &schema.join_keys, draft.version)?;
    if let Some(existing) = draft.get::<InstalledView>(&key)? {
        if existing.definition == schema.definition && existing.join_keys == schema.join_keys {
            return Ok(CommandOutput::Done);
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
        let existing = newest_schema(draft, schema.id, newest)?;
        if let Some(existing) = &existing
            && schema.storage.is_none()
        {
            feature_view::check_compatible(&existing.definition, &schema.definition)?;
        }
        match existing {
            _ if draft.version.lacks(ClusterFeature::Revisions) => {}
            Some(existing) => backfill::begin(draft, &existing, schema)?,
            None => draft.put(Key::Columnar(schema.id), first_marker(draft)),
        }
        draft.put(head, version);
    }
    draft.put(key, schema.clone());
    Ok(CommandOutput::Done)
}

/// The record under [`Key::Columnar`] for a new id.
fn first_marker(draft: &Draft<'_>) -> Record {
    if draft.version.supports(ClusterFeature::DroppedRows) {
        NO_ROWS
    } else {
        Record::Marker
    }
}

/// Rejects views of different projects whose features would have the same prefix.
fn check_local_names(selections: &[ViewSelection]) -> Result<(), Rejection> {
    let mut views = BTreeMap::new();
    for (position, selection) in selections.iter().enumerate() {
        let view = &selection.view;
        let local = local_name(&selection.view);
        let first = *views.entry((&selection.role, local)).or_insert(view);
        ensure(first == view, &format!("views[{position}].role"), || {
            format!(
                "the features of views `{first}` and `{view}` both begin with `{local}__`; give one of them a `role`"
            )
        })?;
    }
    Ok(())
}

fn check_selection(
    draft: &Draft<'_>,
    field: &str,
    selection: &ViewSelection,
    features: &mut BTreeSet<String>,
) -> Result<(), PlanError> {
    let name = &selection.view;
    let view: InstalledView = draft.require(&Key::View(name.clone()), "feature view", name)?;
    if let Some(role) = &selection.role {
        check_name(&format!("{field}.role"), role)?;
    }
    joined::check_tolerance(&format!("{field}.tolerance_micros"), selection.tolerance_micros)?;
    if let Some(element) = selection.element {
        let is_looked_up = view.join_keys.len() == 1 && selection.lookup_keys().next().is_some();
        ensure(is_looked_up, &format!("{field}.element"), || {
            format!(
                "{element} is a position in a list; view `{name}` must have one join key, which `keys` maps to a list feature"
            )
        })?;
    }
    for (join_key, alias) in &selection.keys {
        let field = format!("{field}.keys");
        let exists = view.join_keys.iter().any(|key| key.name == *join_key);
        ensure(exists, &field, || {
            let join_keys = format_keys(&view.join_keys);
            format!("`{join_key}` is no join key of view `{name}`, which has {join_keys}")
        })?;
        if draft.version.lacks(ClusterFeature::Streams) || !covey_state::catalog::is_lookup_key(alias) {
            check_key_name(draft.version, &field, alias)?;
        } else {
            check_text(&field, alias)?;
        }
    }
    let available = view.definition.feature_names();
    let requested = if selection.features.is_empty() { &available } else { &selection.features };
    for feature in requested {
        if !available.contains(feature) {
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

/// Rejects a new view version that would break a service.
fn check_services(draft: &Draft<'_>, next: &FeatureView) -> Result<(), PlanError> {
    let services = dependents::services(draft, &next.name)?;
    let available = next.feature_names();
    for service in &services {
        let selections = service
            .views
            .iter()
            .filter(|selection| selection.view == next.name);
        let mut listed = selections.flat_map(|selection| &selection.features);
        if let Some(feature) = listed.find(|feature| !available.contains(feature)) {
            let service = &service.name;
            let reason = format!("feature `{feature}` is missing, which feature service `{service}` lists");
            return Err(breaks_service(draft, reason).into());
        }
    }
    transformations::check_view_change(draft, next, &services)?;
    lookups::check_view_change(draft, next, &services)
}

/// The rejection of a view that no longer fits a service.
fn breaks_service(draft: &Draft<'_>, reason: String) -> Rejection {
    if draft.version.supports(ClusterFeature::Revisions) {
        invalid(
            "features",
            format!("{reason}; change the service first, or both with `covey apply --atomic`"),
        )
    } else {
        invalid("aggregates", reason)
    }
}

/// A view's newest installed schema, if `newest` is set.
pub(crate) fn newest_schema(
    draft: &Draft<'_>,
    view: ViewId,
    newest: Option<u64>,
) -> Result<Option<InstalledView>, PlanError> {
    match newest.map(u32::try_from) {
        Some(Ok(version)) => Ok(draft.get(&Key::Schema(view, version))?),
        Some(Err(_)) | None => Ok(None),
    }
}

fn format_keys(keys: &[JoinKey]) -> String {
    let keys: Vec<String> = keys
        .iter()
        .map(|key| format!("`{}` ({})", key.name, key.data_type))
        .collect();
    keys.join(", ")
}
