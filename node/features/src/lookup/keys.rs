//! The join keys of a view in the columns of a table.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{ComputedKey, ViewPlan};
use covey_state::Value;
use covey_state::catalog::is_lookup_key;
use covey_state::entity::EntityKey;

use super::{ReadTimes, request_column};
use crate::push::entity_key;

/// The columns of a table with the join keys of a view.
pub(super) struct KeyColumns<'a> {
    plan: &'a ViewPlan,
    columns: Vec<Cow<'a, [Value]>>,
}

/// The names and columns of the features that earlier stages have read.
pub(super) type LookedUp<'a> = (&'a [String], &'a [Vec<Value>]);

/// The rows for which keys are computed, with the times of all rows.
pub(super) type ComputedRows<'a> = (Range<usize>, &'a ReadTimes);

/// Finds the join key columns, or returns an error naming the missing one. A request cannot replace a looked-up or computed key.
/// A computed key is null outside of `computed`.
pub(super) fn key_columns<'a>(
    plan: &'a ViewPlan,
    table: &'a TableRows,
    (names, features): LookedUp<'a>,
    computed: Option<&ComputedRows<'_>>,
) -> Result<KeyColumns<'a>, Failure> {
    let mut columns = Vec::with_capacity(plan.keys.len());
    for (position, key) in plan.keys.iter().enumerate() {
        if let Some(key) = plan.computed_key(position) {
            let mut column = vec![Value::Null; table.len()];
            if let Some(rows) = computed {
                compute(key, table, rows, &mut column)?;
            }
            columns.push(Cow::Owned(column));
            continue;
        }
        let column = if plan.stage > 0 && is_lookup_key(&key.name) {
            let found = names.iter().zip(features).find(|(name, _)| **name == key.name);
            found.map(|(_, column)| column.as_slice())
        } else {
            table.column(&key.name)
        };
        let column = column.ok_or_else(|| {
            let view = &plan.view.definition.name;
            let given = table.quoted_names();
            let name = &key.name;
            let data_type = key.data_type;
            let reason =
                format!("join key `{name}` ({data_type}) of view `{view}` is missing; given: {given}");
            Failure::invalid("entities", reason)
        })?;
        columns.push(plan.listed_keys(column).map_or(Cow::Borrowed(column), Cow::Owned));
    }
    Ok(KeyColumns { plan, columns })
}

fn compute(
    key: &ComputedKey,
    table: &TableRows,
    (rows, times): &ComputedRows<'_>,
    column: &mut [Value],
) -> Result<(), Failure> {
    let inputs = key
        .inputs
        .iter()
        .map(|it| request_column(it, table, rows.clone()));
    let inputs: Vec<Vec<Value>> = inputs.collect::<Result<_, _>>()?;
    let inputs: Vec<&[Value]> = inputs.iter().map(Vec::as_slice).collect();
    for row in rows.clone() {
        column[row] = key.formula.compute(&inputs, row - rows.start, times.at(row));
    }
    Ok(())
}

impl KeyColumns<'_> {
    /// A borrowed key for grouping rows by entity without building an entity key.
    pub(super) fn key(&self, row: usize) -> RowKey<'_> {
        let columns = &self.columns;
        RowKey { columns, row }
    }

    /// The entity of a row; `None` if a part of its key is null, because no entity can have such a key.
    pub(super) fn entity(&self, row: usize) -> Result<Option<EntityKey>, Failure> {
        let values = || self.columns.iter().map(|column| &column[row]);
        let join_keys = &self.plan.keys;
        if let Some(entity) = entity_key(values(), join_keys.iter().map(|key| key.data_type)) {
            return Ok(Some(entity));
        }
        for (value, key) in values().zip(join_keys) {
            if let Some(found) = value.data_type().filter(|found| *found != key.data_type) {
                let reason = format!(
                    "join key `{}` of row {row} must be {} and is {found}",
                    key.name, key.data_type
                );
                return Err(Failure::invalid("entities", reason));
            }
        }
        Ok(None)
    }
}

/// A row's join key values, borrowed from the table.
pub(super) struct RowKey<'a> {
    columns: &'a [Cow<'a, [Value]>],
    row: usize,
}

impl RowKey<'_> {
    fn values(&self) -> impl Iterator<Item = &Value> {
        self.columns.iter().map(|column| &column[self.row])
    }
}

impl Hash for RowKey<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for value in self.values() {
            match value {
                Value::Int64(number) => number.hash(hasher),
                Value::String(text) => text.hash(hasher),
                _ => {}
            }
        }
    }
}

impl PartialEq for RowKey<'_> {
    fn eq(&self, other: &Self) -> bool {
        let mut pairs = self.values().zip(other.values());
        pairs.all(|(one, other)| one.same_bits(other))
    }
}

impl Eq for RowKey<'_> {}
