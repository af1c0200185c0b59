//! Applies the [roles](covey_runtime::control::EventRoles) of a stream's columns to a push. Pure.

use std::collections::BTreeSet;

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::ClusterFeature;
use covey_state::catalog::InstalledView;
use covey_state::rows::event_rules::EventRules;

use super::commands::ViewRows;
use super::warnings::{PendingWarnings, masked_nulls};

/// Adds the event times, the time column and the generated join key, if the rows lack them and the view says how they follow from its
/// other columns. Rows that are not `complete` keep the stored time column.
pub(super) fn with_derived_columns(
    catalog: &ControlState,
    view: &InstalledView,
    rows: TableRows,
    complete: bool,
) -> Result<TableRows, Failure> {
    let is_supported = catalog.version().supports(ClusterFeature::EventRules);
    let Some(roles) = (if is_supported { catalog.event_roles(view) } else { None }) else {
        return Ok(rows);
    };
    let (mut names, mut columns) = rows.into_parts();
    if complete {
        roles.columns.add_missing_time(&mut names, &mut columns);
    }
    roles.columns.add_missing(&mut names, &mut columns);
    TableRows::new("rows", names, columns)
}

/// The rules that the groups apply to these rows; `None` if there are none.
pub(super) fn of(
    catalog: &ControlState,
    view: &InstalledView,
    input: &ViewRows<'_>,
) -> Result<Option<EventRules>, Failure> {
    // A restore copies versions, which have their times already.
    let is_copy = input.upload.is_some_and(|it| it.is_restore) && !input.writer.merges();
    let is_supported = catalog.version().supports(ClusterFeature::EventRules);
    let roles = if is_supported && !is_copy { catalog.event_roles(view) } else { None };
    let Some(mut rules) = roles.and_then(|it| it.rules(view, input.writer, input.partial)) else {
        if !input.writer.merges() {
            return Ok(None);
        }
        let reason = if is_supported {
            format!(
                "`{}` was not created by `client.events`; push its rows instead",
                view.definition.name
            )
        } else {
            "it needs cluster version 5; run `covey upgrade finalize`".to_owned()
        };
        return Err(Failure::invalid("merge", reason));
    };
    let masked = input.masked.iter().filter_map(|name| view.column(name));
    rules.masked = masked.map(|(position, _)| position).collect();
    Ok(Some(rules))
}

/// Warns of the nulls that change nothing, because the writer may have read them from a masked column.
pub(super) fn warn_about_masked(warnings: &mut PendingWarnings, rows: &TableRows, masked: &BTreeSet<String>) {
    for name in masked {
        let values = rows.column(name).unwrap_or_default().iter().enumerate();
        warnings.add(
            masked_nulls(name),
            values.filter(|(_, it)| it.is_null()).map(|(row, _)| row),
        );
    }
}
