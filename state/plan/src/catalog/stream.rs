//! Checks that a view agrees with the other views of its stream.

use covey_state::catalog::stream::{STREAM_VIEWS_MAX, common_type, members};
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::JoinKey;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_object_name, ensure};
use covey_state::machine::version::ClusterFeature;

use super::{dependents, stored_stream};
use crate::draft::{Draft, PlanError};

/// Checks the declaration of a view with these join keys. `previous` is its current declaration.
pub(super) fn check(
    draft: &Draft<'_>,
    keys: &[JoinKey],
    view: &FeatureView,
    previous: Option<&FeatureView>,
) -> Result<(), PlanError> {
    if draft.version.supports(ClusterFeature::StoredStreams)
        && stored_stream::concerns(draft, view, previous)?
    {
        return stored_stream::check_declaration(draft, keys, view);
    }
    if draft.version.lacks(ClusterFeature::Streams) || view.stream.is_none() && previous.is_some() {
        return Ok(());
    }
    let mut others = dependents::views(draft, view)?;
    others.retain(|other| other.definition.name != view.name);
    ensure(members(&others, &view.name).next().is_none(), "name", || {
        format!("`{}` is the name of a stream; choose another name", view.name)
    })?;
    let Some(stream) = &view.stream else {
        return Ok(());
    };
    check_object_name(draft.version, "stream", stream)?;
    let is_taken = *stream == view.name || others.iter().any(|other| other.definition.name == *stream);
    ensure(!is_taken, "stream", || {
        format!("`{stream}` is the name of a view; choose another name")
    })?;
    let count = members(&others, stream).count() + 1;
    check_limit(count, STREAM_VIEWS_MAX, "views of a stream")?;
    let previous = previous.filter(|previous| previous.stream == view.stream);
    for other in members(&others, stream) {
        check_fields(keys, view, other)?;
        check_pii(view, previous, &other.definition)?;
    }
    Ok(())
}

/// An event is decoded once, and a correction or deletion must mean the same to every view.
fn check_fields(keys: &[JoinKey], view: &FeatureView, other: &InstalledView) -> Result<(), Rejection> {
    let name = &other.definition.name;
    let theirs = &other.definition.event_key;
    ensure(view.event_key == *theirs, "event_key", || {
        format!(
            "it is [{}], but [{}] in view `{name}`; the views of a stream need the same one",
            view.event_key.join(", "),
            theirs.join(", ")
        )
    })?;
    let theirs = other.definition.event_fields(&other.join_keys);
    for (field, data_type) in view.event_fields(keys) {
        if let Some((_, known)) = theirs.iter().find(|(known, _)| *known == field) {
            ensure(common_type(data_type, *known).is_some(), "columns", || {
                format!("`{field}` is {data_type}, but {known} in view `{name}` of the same stream")
            })?;
        }
    }
    Ok(())
}

/// A column that the view begins to take from the stream must not expose what another view masks.
fn check_pii(
    view: &FeatureView,
    previous: Option<&FeatureView>,
    other: &FeatureView,
) -> Result<(), Rejection> {
    let taken = previous.map_or_else(Vec::new, |previous| previous.event_field_names(&[]));
    let is_masked = |name: &str| {
        let mut marked = other.columns.iter().filter(|column| column.pii);
        marked.any(|column| column.name == name || other.former_name(column) == Some(name))
    };
    for column in view.columns.iter().filter(|column| !column.pii) {
        for name in view.former_name(column).into_iter().chain([column.name.as_str()]) {
            ensure(taken.contains(&name) || !is_masked(name), "columns", || {
                let other = &other.name;
                format!("`{name}` is PII in view `{other}` of the same stream; add `pii: true`")
            })?;
        }
    }
    Ok(())
}
