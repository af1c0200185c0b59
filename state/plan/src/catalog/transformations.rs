//! Validates the transformations of feature services.
//!
//! Invariants: every transformation type-checks against the newest schemas; lineage is never deleted, because training sets and
//! prediction logs retain derived values and may have to mask them.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::transformation::{Float32Features, Formula, TRANSFORMATIONS_MAX};
use covey_state::catalog::{FeatureService, FeatureView, InstalledView};
use covey_state::key::Key;
use covey_state::machine::validation::{check_column_name, check_limit, check_text, ensure, invalid};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::value::DataType;

use crate::draft::{Draft, PlanError};

/// The types of features by their names in vectors.
type Types = BTreeMap<String, DataType>;

/// The types of the join keys that each name supplies.
type KeyTypes = BTreeMap<String, Vec<DataType>>;

/// The service as it is stored: since cluster version 3, it compares float32 features with constants at float32 precision.
pub(super) fn round_constants(
    draft: &Draft<'_>,
    service: &FeatureService,
) -> Result<FeatureService, PlanError> {
    let mut resolved = service.clone();
    if draft.version.lacks(ClusterFeature::Float32Comparisons) || service.transformations.is_empty() {
        return Ok(resolved);
    }
    let mut features = Float32Features::default();
    for selection in &service.views {
        let name = &selection.view;
        let installed: InstalledView = draft.require(&Key::View(name.clone()), "feature view", name)?;
        features.add_view(&installed, selection);
    }
    for transformation in &mut resolved.transformations {
        features.resolve(transformation);
    }
    Ok(resolved)
}

/// Validates the transformations of an otherwise valid service, and records their lineage.
pub(super) fn declare(draft: &mut Draft<'_>, service: &FeatureService) -> Result<(), PlanError> {
    let declared = &service.transformations;
    if declared.is_empty() {
        return Ok(());
    }
    check_limit(
        declared.len(),
        TRANSFORMATIONS_MAX,
        "transformations of a service",
    )?;
    let (mut types, keys) = resolve_inputs(draft, service, None)?;
    let mut origins: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (position, transformation) in declared.iter().enumerate() {
        let field = format!("transformations[{position}]");
        let name = &transformation.name;
        check_column_name(draft.version, &format!("{field}.name"), name)?;
        let key_types = keys.get(name);
        let may_be_key = draft.version.supports(ClusterFeature::ComputedFeatures);
        let is_new = !types.contains_key(name) && (may_be_key || key_types.is_none());
        ensure(is_new, &format!("{field}.name"), || {
            format!("`{name}` is there twice")
        })?;
        let field = format!("{field}.expression");
        check_text(&field, &transformation.text)?;
        let formula = Formula::new(transformation, &|name| types.get(name).copied());
        let formula = formula.map_err(|reason| invalid(&field, reason))?;
        if let Some(key_types) = key_types {
            check_key(service, &formula, key_types).map_err(|reason| invalid(field, reason))?;
        }
        types.insert(formula.name, formula.data_type);
        let inputs = transformation.expression.features().into_iter();
        let inputs = inputs.flat_map(|input| origins.get(input).cloned().unwrap_or_else(|| [input].into()));
        origins.insert(name, inputs.collect());
    }
    for (name, inputs) in origins {
        for input in inputs {
            let key = Key::Derived(name.to_owned(), input.to_owned());
            if draft.view().get(&key)?.is_none() {
                draft.put(key, Record::Marker);
            }
        }
    }
    Ok(())
}

/// Checks a transformation that supplies join keys of these types. It is computed before any view is read.
fn check_key(service: &FeatureService, formula: &Formula, key_types: &[DataType]) -> Result<(), String> {
    let name = &formula.name;
    let is_requested = |input: &&String| service.request.iter().any(|it| it.name == **input);
    if let Some(input) = formula.inputs.iter().find(|it| !is_requested(it)) {
        return Err(format!(
            "`{name}` supplies a join key, so it can read only request features, and `{input}` is not one"
        ));
    }
    match key_types.iter().find(|it| **it != formula.data_type) {
        Some(expected) => Err(format!(
            "it is {}, but the join key `{name}` is {expected}",
            formula.data_type
        )),
        None => Ok(()),
    }
}

/// Rejects a new view version that would break a transformation of the services that read it.
pub(super) fn check_view_change(
    draft: &Draft<'_>,
    next: &FeatureView,
    services: &[FeatureService],
) -> Result<(), PlanError> {
    for service in services.iter().filter(|it| !it.transformations.is_empty()) {
        let (mut types, _) = resolve_inputs(draft, service, Some(next))?;
        for transformation in &service.transformations {
            let formula = Formula::new(transformation, &|name| types.get(name).copied());
            let formula = formula.map_err(|reason| {
                let name = &transformation.name;
                let service = &service.name;
                let reason =
                    format!("transformation `{name}` of feature service `{service}` would break: {reason}");
                super::breaks_service(draft, reason)
            })?;
            types.insert(formula.name, formula.data_type);
        }
    }
    Ok(())
}

/// A service's input feature types and join keys, with `next` replacing the view of the same name.
fn resolve_inputs(
    draft: &Draft<'_>,
    service: &FeatureService,
    next: Option<&FeatureView>,
) -> Result<(Types, KeyTypes), PlanError> {
    let request = service.request.iter();
    let mut types: Types = request
        .map(|feature| (feature.name.clone(), feature.data_type))
        .collect();
    let mut keys = KeyTypes::new();
    for selection in &service.views {
        let name = &selection.view;
        let installed: InstalledView = draft.require(&Key::View(name.clone()), "feature view", name)?;
        let view = next
            .filter(|next| next.name == *name)
            .unwrap_or(&installed.definition);
        for (position, feature) in view.feature_names().iter().enumerate() {
            if selection.features.is_empty() || selection.features.contains(feature) {
                types.insert(selection.name_of(feature), view.feature_type(position));
            }
        }
        for key in &installed.join_keys {
            let name = selection.key_name(&key.name).to_owned();
            keys.entry(name).or_default().push(key.data_type);
        }
    }
    Ok((types, keys))
}
