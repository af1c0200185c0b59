//! Validates chained lookups: join keys that features of other selections supply.
//!
//! Invariant: such a feature is selected earlier in the same service, and has the type of the join key.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::{FeatureService, FeatureView, InstalledView, ViewSelection, is_lookup_key};
use covey_state::key::Key;
use covey_state::machine::validation::invalid;
use covey_state::machine::version::ClusterFeature;
use covey_state::value::DataType;

use crate::draft::{Draft, PlanError};

/// The maximum number of consecutive lookups, each of which adds a read to every request.
const LOOKUP_DEPTH_MAX: usize = 4;

/// The selected features by name, each with the position of its selection and its type.
type Features = BTreeMap<String, (usize, DataType)>;

/// Validates the lookups of an otherwise valid service.
pub(super) fn check_service(draft: &Draft<'_>, service: &FeatureService) -> Result<(), PlanError> {
    match find_problem(draft, service, None)? {
        Some((position, reason)) => Err(invalid(format!("views[{position}].keys"), reason).into()),
        None => Ok(()),
    }
}

/// Rejects a new view version that would break a lookup of the services that read it.
pub(super) fn check_view_change(
    draft: &Draft<'_>,
    next: &FeatureView,
    services: &[FeatureService],
) -> Result<(), PlanError> {
    for service in services {
        if let Some((_, reason)) = find_problem(draft, service, Some(next))? {
            let reason = format!(
                "a lookup of feature service `{}` would break: {reason}",
                service.name
            );
            return Err(super::breaks_service(draft, reason).into());
        }
    }
    Ok(())
}

/// The first selection with an invalid lookup and the reason, with `next` replacing the view of the same name.
fn find_problem(
    draft: &Draft<'_>,
    service: &FeatureService,
    next: Option<&FeatureView>,
) -> Result<Option<(usize, String)>, PlanError> {
    if service.views.iter().all(|it| it.lookup_keys().next().is_none()) {
        return Ok(None);
    }
    let mut features = Features::new();
    let mut join_keys = Vec::new();
    for (position, selection) in service.views.iter().enumerate() {
        let name = &selection.view;
        let installed: InstalledView = draft.require(&Key::View(name.clone()), "feature view", name)?;
        let view = next
            .filter(|next| next.name == *name)
            .unwrap_or(&installed.definition);
        for (index, feature) in view.feature_names().iter().enumerate() {
            if selection.features.is_empty() || selection.features.contains(feature) {
                features.insert(selection.name_of(feature), (position, view.feature_type(index)));
            }
        }
        join_keys.push(installed.join_keys);
    }
    let is_extended = draft.version.supports(ClusterFeature::ComputedFeatures);
    let mut depths = vec![0_usize; service.views.len()];
    for (position, (selection, keys)) in service.views.iter().zip(&join_keys).enumerate() {
        for key in keys
            .iter()
            .filter(|key| is_lookup_key(selection.key_name(&key.name)))
        {
            let name = selection.key_name(&key.name);
            let reason = match features.get(name).copied() {
                None => {
                    format!("`{name}` is not a feature of the service; add it to the `features` of its view")
                }
                Some((supplier, _)) if depends_on(&service.views, &features, supplier, position) => {
                    format!(
                        "the lookup is cyclic: `{name}` itself depends on this read of view `{}`",
                        selection.view
                    )
                }
                Some((supplier, _)) if supplier > position => {
                    format!("`{name}` comes from views[{supplier}]; list that view before this one")
                }
                Some((_, found)) if selection.element.is_some() && found.element() != Some(key.data_type) => {
                    format!(
                        "`{name}` is {found}, but `element` needs a list of {}",
                        key.data_type
                    )
                }
                Some((_, found))
                    if selection.element.is_none()
                        && is_extended
                        && found.element() == Some(key.data_type) =>
                {
                    format!("`{name}` is {found}; select one of its keys with `element`")
                }
                Some((_, found)) if selection.element.is_none() && found != key.data_type => {
                    format!(
                        "`{name}` is {found}, but join key `{}` is {}",
                        key.name, key.data_type
                    )
                }
                Some((supplier, _)) if depths[supplier] == LOOKUP_DEPTH_MAX => {
                    format!(
                        "`{name}` makes a chain of more than {LOOKUP_DEPTH_MAX} lookups; store the key in an earlier view"
                    )
                }
                Some((supplier, _)) => {
                    depths[position] = depths[position].max(depths[supplier] + 1);
                    continue;
                }
            };
            return Ok(Some((position, reason)));
        }
    }
    Ok(None)
}

/// Whether the selection `from` is `target`, or needs one of its features through any number of lookups.
fn depends_on(selections: &[ViewSelection], features: &Features, from: usize, target: usize) -> bool {
    let mut pending = vec![from];
    let mut seen = BTreeSet::new();
    while let Some(position) = pending.pop() {
        if seen.insert(position) {
            let suppliers = selections[position]
                .lookup_keys()
                .filter_map(|name| features.get(name));
            pending.extend(suppliers.map(|(supplier, _)| *supplier));
        }
    }
    seen.contains(&target)
}
