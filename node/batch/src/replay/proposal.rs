//! Finds what a replay's proposed rules service needs that the catalog lacks. Pure.

use std::collections::BTreeMap;

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::catalog::revision::ServiceRevision;
use covey_state::jobs::replay::ProposedView;

/// How each view that `rules` adds or changes is read.
pub(super) fn views(
    catalog: &ControlState,
    rules: &ServiceRevision,
) -> Result<BTreeMap<String, ProposedView>, Failure> {
    let mut views = BTreeMap::new();
    for (name, proposed) in &rules.views {
        let current = catalog.views.get(name).filter(|it| it.id == proposed.id);
        let how = match current {
            Some(current) if current.definition == proposed.definition => continue,
            Some(current) if !proposed.is_derived() || has_rows_for(current, proposed) => {
                ProposedView::Extended(current.schema_version)
            }
            Some(_) => ProposedView::Temporary,
            None if has_stored_stream(catalog, proposed) => ProposedView::Temporary,
            None => {
                let reason = format!(
                    "view `{name}` has no rows yet; apply it and load its history, or derive it from a stored stream"
                );
                return Err(Failure::invalid("views", reason));
            }
        };
        views.insert(name.clone(), how);
    }
    Ok(views)
}

/// Whether both have the same rows, so that they differ at most in their aggregates.
pub(super) fn has_rows_for(current: &InstalledView, proposed: &InstalledView) -> bool {
    let columns = |view: &InstalledView| {
        let stored = view.stored().columns.iter();
        stored
            .map(|it| (it.name.clone(), it.data_type))
            .collect::<Vec<_>>()
    };
    columns(current) == columns(proposed)
        && current.definition.computed == proposed.definition.computed
        && current.definition.joined == proposed.definition.joined
}

fn has_stored_stream(catalog: &ControlState, view: &InstalledView) -> bool {
    let stream = view
        .definition
        .stream
        .as_ref()
        .and_then(|name| catalog.views.get(name));
    view.is_derived() && stream.is_some_and(|it| it.definition.stores_stream())
}
