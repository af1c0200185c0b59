//! Checks a [partial push](covey_state::partial) against its views, and warns about omitted columns in other pushes. Pure.

use std::collections::BTreeSet;

use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::catalog::InstalledView;
use covey_state::row::DELETED;
use covey_state::{ClusterFeature, ClusterVersion, Rejection};

use super::mapping;
use crate::schema::Destination;

/// The maximum number of columns that a warning names.
const NAMED_COLUMNS_MAX: usize = 10;

/// The stored columns that the rows do not have.
pub(super) fn omitted(view: &InstalledView, rows: &TableRows) -> BTreeSet<usize> {
    let columns = view.stored().columns.iter().enumerate();
    let omitted = columns.filter(|(_, it)| rows.column(mapping::pushed_name(view, rows, it)).is_none());
    omitted.map(|(position, _)| position).collect()
}

/// Whether partial rows change anything in a view: they delete events, or have a column besides the event key.
pub(super) fn concerns(view: &InstalledView, rows: &TableRows) -> bool {
    let omitted = omitted(view, rows);
    let event_key = &view.definition.event_key;
    let mut written = view.columns().filter(|(position, _)| !omitted.contains(position));
    written.any(|(_, column)| !event_key.contains(&column.name))
        || !event_key.is_empty() && rows.column(DELETED).is_some()
}

/// Rejects a partial push that its views cannot store exactly.
pub(super) fn check(
    destination: &Destination,
    rows: &TableRows,
    version: ClusterVersion,
) -> Result<(), Failure> {
    if version.lacks(ClusterFeature::PartialUpdates) {
        return Err(Failure::Rejected(Rejection::WrongState {
            kind: "cluster version".to_owned(),
            name: version.to_string(),
            state: "too old for partial updates, which need version 4".to_owned(),
            hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
        }));
    }
    if !destination.views().any(|view| concerns(view, rows)) {
        let view = &destination.schema.definition.name;
        let given = rows.quoted_names();
        let reason = format!("a partial push needs a column of `{view}` to update; given: {given}");
        return Err(Failure::invalid("rows", reason));
    }
    destination.views().try_for_each(|view| check_filters(view, rows))
}

/// Rejects rows that have an aggregate's column but not the column of its filter. Without an event key, the filter sees only the row's
/// own values. For example, a sum of `amount` where `status = 'paid'` would silently skip a row that has only `amount`.
fn check_filters(view: &InstalledView, rows: &TableRows) -> Result<(), Failure> {
    let definition = &view.definition;
    if !definition.event_key.is_empty() {
        return Ok(());
    }
    let omitted = omitted(view, rows);
    let is_omitted = |name: &str| {
        view.stored()
            .column_position(name)
            .is_some_and(|it| omitted.contains(&it))
    };
    for aggregate in &definition.aggregates {
        // A count of rows has only the columns of its filter.
        let sent = if aggregate.counts_rows() {
            aggregate
                .conditions
                .iter()
                .map(|it| &it.column)
                .find(|it| !is_omitted(it))
        } else {
            Some(&aggregate.column).filter(|it| !is_omitted(it))
        };
        let Some(sent) = sent else { continue };
        if let Some(condition) = aggregate.conditions.iter().find(|it| is_omitted(&it.column)) {
            let reason = format!(
                "aggregate `{}` of view `{}` filters `{sent}` by `{}`, so a partial push must send both columns or neither",
                aggregate.name(),
                definition.name,
                condition.column
            );
            return Err(Failure::invalid("rows", reason));
        }
    }
    Ok(())
}

/// The warning for a complete push that omits nullable columns, if it does.
pub(super) fn omission_warning(view: &InstalledView, rows: &TableRows) -> Option<String> {
    let omitted = omitted(view, rows);
    let columns = view
        .columns()
        .filter(|(position, column)| column.nullable && omitted.contains(position));
    let names: Vec<&str> = columns.map(|(_, column)| column.name.as_str()).collect();
    let (named, others) = names.split_at(names.len().min(NAMED_COLUMNS_MAX));
    let columns = match (named, others.len()) {
        ([], _) => return None,
        ([name], _) => format!("column `{name}`"),
        (named, 0) => format!("columns {}", quoted(named)),
        (named, more) => format!("columns {} and {more} more", quoted(named)),
    };
    Some(format!(
        "the rows omit {columns} of view `{}`, so null is stored; send nulls to confirm that, or push with `partial` to keep \
         the earlier values",
        view.definition.name
    ))
}
