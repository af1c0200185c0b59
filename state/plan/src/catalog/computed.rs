//! Checks the computed columns and join keys of a view; see [`covey_state::catalog::computed`].

use std::collections::BTreeSet;

use covey_state::catalog::transformation::{Expression, Formula, TRANSFORMATIONS_MAX, Transformation};
use covey_state::catalog::{Column, FeatureView};
use covey_state::entity::JoinKey;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_text, ensure, invalid};
use covey_state::value::DataType;

/// Checks the expressions against the view's own columns.
pub(super) fn check(view: &FeatureView, keys: &[JoinKey]) -> Result<(), Rejection> {
    check_limit(
        view.computed.len(),
        TRANSFORMATIONS_MAX,
        "computed columns of a view",
    )?;
    let mut names = BTreeSet::new();
    for (position, computed) in view.computed.iter().enumerate() {
        let name = &computed.name;
        let field = format!("computed[{position}].name");
        ensure(names.insert(name), &field, || format!("`{name}` is there twice"))?;
        let declared = check_target(view, keys, name).map_err(|reason| invalid(field, reason))?;
        let field = format!("computed[{position}].expression");
        check_text(&field, &computed.text)?;
        check_expression(view, keys, computed, declared).map_err(|reason| invalid(field, reason))?;
    }
    Ok(())
}

/// Returns the type of the column or join key that is computed or joined.
pub(super) fn check_target(view: &FeatureView, keys: &[JoinKey], name: &String) -> Result<DataType, String> {
    if view.event_key.contains(name) {
        return Err(format!(
            "`{name}` identifies the event, so it cannot be computed or joined"
        ));
    }
    if column(view, name).is_some_and(|it| !it.rules.is_empty()) {
        return Err(format!(
            "`{name}` is computed or joined, so it cannot have rules; use `case` in an expression"
        ));
    }
    if column(view, name).is_some_and(|it| !it.nullable) {
        return Err(format!(
            "`{name}` is null where its expression or lookup has no result; add `nullable: true`"
        ));
    }
    type_of(view, keys, name)
        .ok_or_else(|| format!("`{name}` is neither a column nor a join key of the view; declare it"))
}

fn check_expression(
    view: &FeatureView,
    keys: &[JoinKey],
    computed: &Transformation,
    declared: DataType,
) -> Result<(), String> {
    let name = &computed.name;
    let is_key = column(view, name).is_none();
    for input in computed.expression.features() {
        if type_of(view, keys, input).is_none() {
            return Err(format!(
                "`{input}` is not a column of the view; declare it there too, or write `now()` for the event's time"
            ));
        }
        if view.computation(input).is_some() {
            return Err(format!("`{input}` is computed itself; repeat its expression"));
        }
        if is_key {
            check_key_input(view, name, input)?;
        }
    }
    let found = Formula::new(computed, &|input| type_of(view, keys, input))?.data_type;
    if found != declared {
        return Err(format!(
            "`{}` is {found}, but `{name}` is declared as {declared}",
            computed.text
        ));
    }
    Ok(())
}

/// Checks that the join key `name` may depend on a field.
pub(super) fn check_key_input(view: &FeatureView, name: &str, input: &str) -> Result<(), String> {
    if column(view, input).is_some_and(|it| it.pii) {
        return Err(format!(
            "`{input}` is PII, but the join key `{name}` reads it, and join keys are never masked"
        ));
    }
    // An ID may be generated from PII columns.
    if view.event_key.iter().any(|it| it == input) {
        return Err(format!(
            "`{input}` identifies the event, so the join key `{name}` cannot read it; use other columns"
        ));
    }
    Ok(())
}

pub(super) fn column<'a>(view: &'a FeatureView, name: &str) -> Option<&'a Column> {
    view.columns.iter().find(|it| it.name == name)
}

pub(super) fn type_of(view: &FeatureView, keys: &[JoinKey], name: &str) -> Option<DataType> {
    let key = keys.iter().find(|it| it.name == name).map(|it| it.data_type);
    key.or_else(|| column(view, name).map(|it| it.data_type))
}

/// Rejects a storage schema in which a stored column or a join key has another meaning than `before`. Adds the expressions of the dropped
/// columns to it, because such a column may be declared again.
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
        let earlier = before.computation(former).map(|it| Transformation {
            name: name.clone(),
            expression: it.expression.renamed(&current_name),
            ..it.clone()
        });
        if column(after, &name).is_some_and(Column::is_dropped) {
            dropped.extend(earlier);
            continue;
        }
        let declared: Option<&Expression> = after.computation(&name).map(|it| &it.expression);
        ensure(
            earlier.as_ref().map(|it| &it.expression) == declared,
            "computed",
            || {
                let source = earlier
                    .as_ref()
                    .map_or("the stream".to_owned(), |it| format!("`{}`", it.text));
                format!(
                    "the stored values of `{name}` come from {source}, which cannot change; use a new name"
                )
            },
        )?;
    }
    after.computed.extend(dropped);
    Ok(())
}
