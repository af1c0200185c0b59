//! Validation of a view's vector indexes.

use covey_state::catalog::FeatureView;
use covey_state::catalog::vector_index::{
    CONNECTIVITY_MAX, CONNECTIVITY_MIN, EFFORT_MAX, INDEXES_MAX, VectorIndex,
};
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{abbreviate, check_limit, ensure, invalid};
use covey_state::value::DataType;

/// Checks that each index has its own vector column, and settings within their limits.
pub(super) fn check(view: &FeatureView) -> Result<(), Rejection> {
    check_limit(view.indexes.len(), INDEXES_MAX, "indexes of a feature view")?;
    for (position, index) in view.indexes.iter().enumerate() {
        let field = format!("indexes[{position}]");
        let column = format!("{field}.column");
        let name = &index.column;
        let data_type = type_of(view, &column, name)?;
        ensure(matches!(data_type, DataType::Vector(_)), &column, || {
            format!("`{name}` is {data_type}; only a vector column can be indexed")
        })?;
        let is_first = view.indexes[..position].iter().all(|other| other.column != *name);
        ensure(is_first, &column, || format!("`{name}` already has an index"))?;
        let filters = format!("{field}.filter_columns");
        for (number, name) in index.filter_columns.iter().enumerate() {
            type_of(view, &filters, name)?;
            ensure(!index.filter_columns[..number].contains(name), &filters, || {
                format!("`{name}` is given twice")
            })?;
        }
        check_settings(&field, index)?;
    }
    Ok(())
}

fn type_of(view: &FeatureView, field: &str, name: &str) -> Result<DataType, Rejection> {
    match view.column_position(name) {
        Some(position) => Ok(view.columns[position].data_type),
        None => Err(invalid(
            field,
            format!("there is no column `{}`", abbreviate(name)),
        )),
    }
}

fn check_settings(field: &str, index: &VectorIndex) -> Result<(), Rejection> {
    for (name, value, min, max) in [
        (
            "connectivity",
            index.connectivity,
            CONNECTIVITY_MIN,
            CONNECTIVITY_MAX,
        ),
        ("build_effort", index.build_effort, 1, EFFORT_MAX),
        ("search_effort", index.search_effort, 1, EFFORT_MAX),
    ] {
        let value = value.unwrap_or(min);
        ensure((min..=max).contains(&value), &format!("{field}.{name}"), || {
            format!("{value} is not between {min} and {max}")
        })?;
    }
    Ok(())
}
