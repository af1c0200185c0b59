//! Checks the declarations of a stored stream and of the views that are derived from it.
//!
//! Invariant: a derived view has every event of its stream. So it has no rows of its own, and accepts what the stream accepts.

use covey_state::catalog::stream::{Field, STREAM_VIEWS_MAX, common_type, derived, members};
use covey_state::catalog::{Column, FeatureView, InstalledView, Phase};
use covey_state::entity::JoinKey;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, ensure, invalid, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::time_span::format_time_span;

use super::dependents;
use crate::draft::{Draft, PlanError};

/// The stored stream that a view declares, which may be the view itself.
fn stream_of(draft: &Draft<'_>, view: &FeatureView) -> Result<Option<InstalledView>, PlanError> {
    if !draft.version.supports(ClusterFeature::StoredStreams) {
        return Ok(None);
    }
    let Some(name) = &view.stream else {
        return Ok(None);
    };
    Ok(draft
        .get::<InstalledView>(&Key::View(name.clone()))?
        .filter(|it| it.definition.stores_stream()))
}

/// The [`InstalledView::kept_since`] and [`InstalledView::derived_in`] of a view's next version. A new view has what its stream has.
pub(super) fn origin(
    draft: &Draft<'_>,
    view: &FeatureView,
    existing: Option<&InstalledView>,
) -> Result<(Option<Timestamp>, Option<u128>), PlanError> {
    if let Some(existing) = existing {
        return Ok((existing.retained_since(draft.now), existing.derived_in));
    }
    Ok(match stream_of(draft, view)? {
        Some(stream) if !view.stores_stream() => (stream.kept_since, Some(draft.cluster()?.history())),
        _ => (None, None),
    })
}

/// Whether a view is or becomes a part of a stored stream.
pub(super) fn concerns(
    draft: &Draft<'_>,
    view: &FeatureView,
    previous: Option<&FeatureView>,
) -> Result<bool, PlanError> {
    let was_part = previous
        .map(|it| stream_of(draft, it))
        .transpose()?
        .flatten()
        .is_some();
    Ok(was_part || view.stores_stream() || stream_of(draft, view)?.is_some())
}

/// Checks what does not depend on the columns of the other views.
pub(super) fn check_declaration(
    draft: &Draft<'_>,
    keys: &[JoinKey],
    view: &FeatureView,
) -> Result<(), PlanError> {
    let name = &view.name;
    let all = dependents::views(draft, view)?;
    let existing = all.iter().find(|it| it.definition.name == *name);
    let previous = existing.and_then(|it| it.definition.stream.as_ref());
    if existing.is_some_and(|it| it.is_derived() || it.definition.stores_stream()) {
        ensure(view.stream.as_ref() == previous, "stream", || {
            format!(
                "view `{name}` belongs to the stored stream `{}`, which cannot change; declare a new view",
                previous.unwrap_or(name)
            )
        })?;
    } else if view.stores_stream() {
        let other = members(&all, name).next().map(|it| &it.definition.name);
        ensure(other.is_none(), "stream", || {
            format!(
                "view `{}` of stream `{name}` has rows that the stored stream would lack; give the stored stream a new name",
                other.unwrap_or(name)
            )
        })?;
    } else {
        let stream = view.stream.as_deref().unwrap_or_default();
        ensure(existing.is_none(), "stream", || {
            format!(
                "view `{name}` has rows of its own, and cannot join the stored stream `{stream}`; declare a new view"
            )
        })?;
        ensure(members(&all, name).next().is_none(), "name", || {
            format!("`{name}` is the name of a stream; choose another name")
        })?;
        check_limit(
            derived(&all, stream).count() + 1,
            STREAM_VIEWS_MAX,
            "views of a stream",
        )?;
    }
    if let Some(existing) = existing.filter(|it| it.definition != *view) {
        check_filled(existing)?;
    }
    let is_identified =
        view.event_key.len() == keys.len() && keys.iter().all(|key| view.event_key.contains(&key.name));
    ensure(is_identified || !view.stores_stream(), "event_key", || {
        let keys: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
        format!(
            "it is [{}], but a stored stream's is [{}], the join keys of its entity `{}`",
            view.event_key.join(", "),
            keys.join(", "),
            view.entity
        )
    })?;
    Ok(())
}

/// Rejects a new schema version of a derived view during its backfill. Reads use the previous version meanwhile, which must be complete.
pub(crate) fn check_filled(view: &InstalledView) -> Result<(), Rejection> {
    if view.is_derived() && view.phase != Phase::Active {
        let hint = "change it when `covey feature show` reports it as active";
        return Err(wrong_state(
            "feature view",
            &view.definition.name,
            "being backfilled from its stream",
            hint,
        ));
    }
    Ok(())
}

/// Checks a stored stream against each of its views, or a derived view against its stream. Any other view passes.
pub(crate) fn check_agreement(draft: &Draft<'_>, view: &InstalledView) -> Result<(), PlanError> {
    if view.definition.stores_stream() {
        derived(
            &dependents::views(draft, &view.definition)?,
            &view.definition.name,
        )
        .try_for_each(|it| check_pair(view, it))?;
    } else if let Some(stream) = stream_of(draft, &view.definition)? {
        check_pair(&stream, view)?;
    }
    Ok(())
}

fn check_pair(stream: &InstalledView, view: &InstalledView) -> Result<(), Rejection> {
    let source = &stream.definition;
    let declared = &view.definition;
    let stream_name = &source.name;
    let name = &declared.name;
    ensure(declared.event_key == source.event_key, "event_key", || {
        format!(
            "it is [{}] in view `{name}`, but [{}] in its stream `{stream_name}`",
            declared.event_key.join(", "),
            source.event_key.join(", ")
        )
    })?;
    if let Some(retention) = source.retention_micros {
        ensure(
            declared.retention_micros.is_some_and(|it| it <= retention),
            "retention_micros",
            || {
                let retention = format_time_span(retention);
                format!(
                    "view `{name}` keeps its rows longer than its stream `{stream_name}`; give it a `retention` of at most {retention}"
                )
            },
        )?;
    }
    let computed = declared.computed.iter().map(|it| &it.name);
    for field in computed.chain(declared.joined.iter().map(|it| &it.name)) {
        ensure(stream.field(field).is_none(), "computed", || {
            format!(
                "view `{name}` computes or joins `{field}`, which is also a column of its stream `{stream_name}`; rename one"
            )
        })?;
    }
    let is_taken = |field: &str| !declared.derives(field);
    for key in view.join_keys.iter().filter(|it| is_taken(&it.name)) {
        let field = &key.name;
        let data_type = key.data_type;
        ensure(
            stream.field(field).is_some_and(|(_, it)| it == data_type),
            "entity",
            || {
                format!(
                    "view `{name}` has the join key `{field}`, but its stream `{stream_name}` has no such {data_type} column"
                )
            },
        )?;
    }
    check_masked(stream, view)?;
    for column in declared.columns.iter().filter(|it| is_taken(&it.name)) {
        check_column(stream, declared, column)
            .map_err(|reason| invalid("columns", format!("`{}` of view `{name}` {reason}", column.name)))?;
    }
    Ok(())
}

/// Rejects a view that would show a PII column of its stream as a join key, or keeps its values in an unmarked dropped column.
fn check_masked(stream: &InstalledView, view: &InstalledView) -> Result<(), Rejection> {
    let stream_name = &stream.definition.name;
    let name = &view.definition.name;
    let is_pii = |field: &str| stream.column(field).is_some_and(|(_, column)| column.pii);
    if let Some(key) = view.join_keys.iter().find(|key| is_pii(&key.name)) {
        return Err(invalid(
            "entity",
            format!(
                "`{}` is PII in stream `{stream_name}`, but a join key of view `{name}`, and join keys are never masked",
                key.name
            ),
        ));
    }
    let mut dropped = view
        .stored()
        .columns
        .iter()
        .filter(|it| it.is_dropped() && !it.pii)
        .map(Column::last_name);
    dropped.find(|column| is_pii(column)).map_or(Ok(()), |column| {
        Err(invalid("columns", format!("`{column}` is PII in stream `{stream_name}`, and view `{name}` has its values in a dropped column; declare it there again with `pii: true`")))
    })
}

/// Rejects the next version of a stream or derived view if a column or join key would take another field of the stream than before.
pub(super) fn check_sources(draft: &Draft<'_>, next: &InstalledView) -> Result<(), PlanError> {
    if !next.is_derived() && !next.definition.stores_stream() {
        return Ok(());
    }
    let all = dependents::views(draft, &next.definition)?;
    let stream = next.definition.stream.as_deref().unwrap_or_default();
    let Some(stream_before) = all.iter().find(|it| it.definition.name == stream) else {
        return Ok(());
    };
    let stream_after = if next.is_derived() { stream_before } else { next };
    for before in derived(&all, stream).filter(|it| !next.is_derived() || it.id == next.id) {
        let old = sources(stream_before, before);
        let new = sources(stream_after, if next.is_derived() { next } else { before });
        if let Some((_, column, _)) = old
            .iter()
            .find(|(target, _, field)| new.iter().any(|(other, _, now)| other == target && now != field))
        {
            let reason = format!(
                "`{column}` of view `{}` would take another column of stream `{stream}` than its stored rows did; use a new name",
                before.definition.name
            );
            return Err(invalid("columns", reason).into());
        }
    }
    Ok(())
}

/// The fields of a view, each with its name and the field of the stream that it takes.
fn sources<'a>(stream: &InstalledView, view: &'a InstalledView) -> Vec<(Field, &'a str, Field)> {
    let keys = view
        .join_keys
        .iter()
        .enumerate()
        .filter_map(|(at, key)| Some((Field::Key(at), key.name.as_str(), stream.field(&key.name)?.0)));
    let columns = view.columns().filter_map(|(at, it)| {
        Some((
            Field::Column(at),
            it.name.as_str(),
            stream.source_of(&view.definition, it)?.0,
        ))
    });
    keys.chain(columns).collect()
}

fn check_column(stream: &InstalledView, view: &FeatureView, column: &Column) -> Result<(), String> {
    let name = &stream.definition.name;
    let Some((field, data_type)) = stream.source_of(view, column) else {
        return Err(format!(
            "is not a column of its stream `{name}`; change both in one apply"
        ));
    };
    let source = match field {
        Field::Key(_) => None,
        Field::Column(position) => stream
            .columns()
            .find(|(it, _)| *it == position)
            .map(|(_, column)| column),
    };
    if common_type(data_type, column.data_type) != Some(column.data_type) {
        Err(format!(
            "is {}, but {data_type} in its stream `{name}`",
            column.data_type
        ))
    } else if !column.rules.is_empty() {
        Err(format!(
            "has rules; declare them in its stream `{name}`, which validates each event once"
        ))
    } else if !column.nullable && source.is_some_and(|it| it.nullable) {
        Err(format!("is required, but may be null in its stream `{name}`"))
    } else if !column.pii && source.is_some_and(|it| it.pii) {
        Err(format!("is PII in its stream `{name}`; add `pii: true`"))
    } else {
        Ok(())
    }
}
