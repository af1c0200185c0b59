//! Checks the joined columns and join keys of a view; see [`covey_state::catalog::joined`].

use std::collections::BTreeSet;

use covey_state::catalog::joined::JoinedColumn;
use covey_state::catalog::stream::common_type;
use covey_state::catalog::transformation::TRANSFORMATIONS_MAX;
use covey_state::catalog::{Column, FeatureView, InstalledView};
use covey_state::entity::JoinKey;
use covey_state::key::Key;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, ensure, invalid};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;

use super::computed::{check_key_input, check_target, column, type_of};
use crate::draft::{Draft, PlanError};

/// Checks what does not depend on the other views.
pub(super) fn check(view: &FeatureView, keys: &[JoinKey]) -> Result<(), Rejection> {
    check_limit(view.joined.len(), TRANSFORMATIONS_MAX, "joined columns of a view")?;
    let mut names: BTreeSet<&String> = view.computed.iter().map(|it| &it.name).collect();
    for (position, join) in view.joined.iter().enumerate() {
        let name = &join.name;
        let field = format!("joined[{position}].name");
        ensure(names.insert(name), &field, || format!("`{name}` is there twice"))?;
        check_target(view, keys, name).map_err(|reason| invalid(field, reason))?;
        check_tolerance(
            &format!("joined[{position}].tolerance_micros"),
            join.tolerance_micros,
        )?;
        for input in join.keys.values() {
            let field = format!("joined[{position}].keys");
            ensure(
                type_of(view, keys, input).is_some() && !view.derives(input),
                &field,
                || {
                    format!(
                        "`{input}` is not a column that the view takes from its stream; declare it there too"
                    )
                },
            )?;
            if let Some(key) = keys_from(view, keys, name).next() {
                check_key_input(view, key, input).map_err(|reason| invalid(field, reason))?;
            }
        }
    }
    Ok(())
}

pub(super) fn check_tolerance(field: &str, micros: Option<i64>) -> Result<(), Rejection> {
    let micros = micros.unwrap_or(1);
    ensure(micros > 0, field, || {
        format!("{micros} is not a positive length of time")
    })
}

/// The join keys that are a joined field, or are computed from it.
fn keys_from<'a>(view: &'a FeatureView, keys: &'a [JoinKey], name: &'a str) -> impl Iterator<Item = &'a str> {
    let names = keys.iter().map(|it| it.name.as_str());
    names.filter(move |key| *key == name || view.computes_from(key, name))
}

/// Checks a view against those that it joins, and against those that join it.
pub(crate) fn check_agreement(draft: &Draft<'_>, view: &InstalledView) -> Result<(), PlanError> {
    if draft.version.lacks(ClusterFeature::ComputedFeatures) {
        return Ok(());
    }
    for join in &view.definition.joined {
        let other = draft.require(&Key::View(join.view.clone()), "feature view", &join.view)?;
        check_pair(view, join, &other)?;
    }
    let name = view.definition.name.as_str();
    let mut readers = Vec::new();
    draft
        .view()
        .scan_mentions(&Key::View(String::new()), &[name], &mut |record| {
            if let Record::View(reader) = record {
                readers.push(reader);
            }
        })?;
    for reader in &readers {
        for join in reader.definition.joined.iter().filter(|it| it.view == name) {
            check_pair(reader, join, view)?;
        }
    }
    Ok(())
}

fn check_pair(view: &InstalledView, join: &JoinedColumn, other: &InstalledView) -> Result<(), Rejection> {
    find_problem(view, join, other).map_or(Ok(()), |problem| {
        let JoinedColumn {
            name,
            view: other,
            column,
            ..
        } = join;
        let view = &view.definition.name;
        Err(invalid(
            "joined",
            format!("`{name}` of view `{view}` joins `{column}` of view `{other}`, {problem}"),
        ))
    })
}

fn find_problem(view: &InstalledView, join: &JoinedColumn, other: &InstalledView) -> Option<String> {
    let declared = &view.definition;
    let type_of = |name: &str| type_of(declared, &view.join_keys, name);
    if other.is_derived() || other.definition.stores_stream() {
        return Some("which belongs to a stored stream; join a table".to_owned());
    }
    let Some((_, source)) = other.column(&join.column) else {
        return Some("which has no such column".to_owned());
    };
    let found = source.data_type;
    let expected = type_of(&join.name)?;
    let is_key = column(declared, &join.name).is_none();
    if found != expected && (is_key || common_type(found, expected) != Some(expected)) {
        return Some(format!("which is {found}, not {expected}"));
    }
    if source.pii
        && let Some(key) = keys_from(declared, &view.join_keys, &join.name).next()
    {
        return Some(format!(
            "which is PII, but the join key `{key}` reads it, and join keys are never masked"
        ));
    }
    let is_supplied =
        |key: &JoinKey| join.keys.get(&key.name).and_then(|it| type_of(it)) == Some(key.data_type);
    if join.keys.len() != other.join_keys.len() || !other.join_keys.iter().all(is_supplied) {
        let keys = super::format_keys(&other.join_keys);
        return Some(format!("so `keys` must map {keys} to columns of those types"));
    }
    None
}

/// Like [`super::computed::evolve`], for lookups.
pub(super) fn evolve(
    before: &FeatureView,
    after: &mut FeatureView,
    keys: &[JoinKey],
) -> Result<(), Rejection> {
    let current_name = |name: &str| match before.column_position(name) {
        Some(position) => after.columns[position].name.clone(),
        None => name.to_owned(),
    };
    let mut dropped = Vec::new();
    let columns = before.columns.iter().map(|it| &it.name);
    for former in columns.chain(keys.iter().map(|it| &it.name)) {
        let name = current_name(former);
        let earlier = before.join(former).map(|it| JoinedColumn {
            name: name.clone(),
            keys: it
                .keys
                .iter()
                .map(|(key, input)| (key.clone(), current_name(input)))
                .collect(),
            ..it.clone()
        });
        if column(after, &name).is_some_and(Column::is_dropped) {
            dropped.extend(earlier);
            continue;
        }
        ensure(earlier.as_ref() == after.join(&name), "joined", || {
            let source = earlier.as_ref().map_or("no other view".to_owned(), |it| {
                format!("`{}` of view `{}`", it.column, it.view)
            });
            format!(
                "the stored values of `{name}` come from {source}, and its lookup cannot change; use a new name"
            )
        })?;
    }
    after.joined.extend(dropped);
    Ok(())
}
