//! Converts named columns to rows with a view's schema. Pure.
//!
//! The group of an entity validates each row, so that an invalid row becomes a dead letter and the valid ones are written. Errors
//! that are independent of the schema are found here, and sent along with their row. The request as a whole is rejected only for
//! errors that concern all rows, such as a missing or an unknown column, and before anything is written.

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::catalog::{Column, InstalledView};
use covey_state::row::{DELETED, IncomingRow};
use covey_state::rows::checks::VALUE_BYTES_MAX;
use covey_state::{DataType, Timestamp, Value};

/// The column with the time at which a fact was true.
pub const EVENT_TIME: &str = "event_time";
/// The column with the time at which the producer created the row.
pub const CREATED_TIME: &str = "created_time";
/// The number of characters of a rejected value that are kept.
const PREVIEW_CHARS_MAX: usize = 100;

/// The converted rows, and the errors that do not depend on the schema.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct MappedRows {
    /// The rows, with their values in the positions of the view's schema.
    pub rows: Vec<IncomingRow>,
    /// The error of each invalid row, by row number.
    pub faults: BTreeMap<usize, String>,
    /// The numbers of the rows that delete their event.
    pub deleted: BTreeSet<usize>,
}

/// The columns of a request, in the order of a view's schema.
pub(super) struct InputColumns<'a> {
    pub(super) keys: Vec<((&'a str, DataType), &'a [Value])>,
    pub(super) event_times: &'a [Value],
    pub(super) created_times: Option<&'a [Value]>,
    pub(super) columns: SchemaColumns<'a>,
    deletions: Option<&'a [Value]>,
}

impl<'a> InputColumns<'a> {
    /// Fails if a column is missing.
    pub(super) fn of(view: &'a InstalledView, table: &'a TableRows) -> Result<Self, Failure> {
        let mut keys = Vec::with_capacity(view.join_keys.len());
        for join_key in &view.join_keys {
            let expected_type = (join_key.name.as_str(), join_key.data_type);
            keys.push((expected_type, require_column(view, table, &join_key.name)?));
        }
        Ok(Self {
            keys,
            event_times: require_column(view, table, EVENT_TIME)?,
            created_times: table.column(CREATED_TIME),
            columns: schema_columns(view, table)?,
            deletions: if supports_deletions(view) { table.column(DELETED) } else { None },
        })
    }

    /// Whether [`incoming_rows`] would copy every value unchanged, and find no error and no deletion.
    pub(super) fn is_plain(&self) -> bool {
        let mut times = self
            .event_times
            .iter()
            .chain(self.created_times.unwrap_or_default());
        let columns = self
            .columns
            .iter()
            .map(|(declared, values)| (*declared, values.unwrap_or_default()));
        let is_plain = |value: &Value, data_type: DataType| match value {
            Value::Null | Value::Bool(_) | Value::Int64(_) | Value::Timestamp(_) => true,
            Value::Float64(number) => number.is_finite(),
            Value::String(text) => text.len() <= VALUE_BYTES_MAX,
            _ => !data_type.is_legacy(),
        };
        let mut all = columns.chain(self.keys.iter().copied());
        self.deletions.is_none()
            && times.all(|time| matches!(time, Value::Timestamp(_)))
            && all.all(|((_, data_type), values)| values.iter().all(|value| is_plain(value, data_type)))
    }
}

/// Converts the rows of `table`.
pub(crate) fn incoming_rows(view: &InstalledView, table: &TableRows) -> Result<MappedRows, Failure> {
    let InputColumns {
        keys,
        event_times,
        created_times,
        columns,
        deletions,
    } = InputColumns::of(view, table)?;
    let mut faults = BTreeMap::new();
    let mut deleted = BTreeSet::new();
    let mut rows = Vec::with_capacity(table.len());
    for (number, event_time) in event_times.iter().enumerate() {
        let mut validator = RowValidator::default();
        let event_time = validator.timestamp(EVENT_TIME, event_time);
        let created_time = match created_times {
            Some(column) => validator.timestamp(CREATED_TIME, &column[number]),
            None => event_time,
        };
        let mut key = Vec::with_capacity(keys.len());
        for (expected_type, column) in &keys {
            key.push(validator.value(*expected_type, &column[number]));
        }
        let mut values = Vec::with_capacity(columns.len());
        for (expected_type, column) in &columns {
            values.push(column.map_or(Value::Null, |column| {
                validator.value(*expected_type, &column[number])
            }));
        }
        rows.push(IncomingRow {
            key,
            event_time,
            created_time,
            values,
        });
        match deletions.map(|column| &column[number]) {
            None | Some(Value::Null | Value::Bool(false)) => {}
            Some(Value::Bool(true)) => drop(deleted.insert(number)),
            Some(other) => validator.reject(|| format!("`{DELETED}` must be true or false and is `{other}`")),
        }
        if let Some(fault) = validator.fault {
            faults.insert(number, fault);
        }
    }
    Ok(MappedRows {
        rows,
        faults,
        deleted,
    })
}

/// Whether rows of the view may delete events.
fn supports_deletions(view: &InstalledView) -> bool {
    !view.definition.event_key.is_empty()
}

/// Finds values that no schema accepts, and replaces them with values that can be stored in the dead letter.
#[derive(Default)]
struct RowValidator {
    /// The first error in the row.
    fault: Option<String>,
}

impl RowValidator {
    fn timestamp(&mut self, name: &str, value: &Value) -> Timestamp {
        if let Value::Timestamp(at) = value {
            return *at;
        }
        let found = match value.data_type() {
            Some(data_type) => format!("{data_type} `{}`", truncate(&value.to_string())),
            None => "null".to_owned(),
        };
        self.reject(|| format!("`{name}` must be a timestamp and is {found}"));
        Timestamp::default()
    }

    fn value(&mut self, (name, expected_type): (&str, DataType), value: &Value) -> Value {
        let is_newer_type = |data_type: DataType| !data_type.is_legacy();
        match value {
            Value::Float64(number) if !number.is_finite() => {
                self.reject(|| {
                    format!("`{name}` is {number}, which is no finite number; leave it out for null")
                });
                Value::Null
            }
            Value::String(text) if text.len() > VALUE_BYTES_MAX => {
                let bytes = text.len();
                self.reject(|| format!("`{name}` has {bytes} bytes, at most {VALUE_BYTES_MAX} are taken"));
                Value::String(truncate(text))
            }
            // Release 0.1 cannot read newer value types. Views with such columns exist only once no 0.1 node remains.
            newer if expected_type.is_legacy() && newer.data_type().is_some_and(is_newer_type) => {
                newer.stored_as(expected_type).unwrap_or_else(|| {
                    let found = truncate(&newer.to_string());
                    self.reject(|| format!("`{name}` must be {expected_type} and is `{found}`"));
                    Value::Null
                })
            }
            valid => valid.clone(),
        }
    }

    fn reject(&mut self, reason: impl FnOnce() -> String) {
        if self.fault.is_none() {
            self.fault = Some(reason());
        }
    }
}

/// Truncates a string for display.
fn truncate(text: &str) -> String {
    text.chars().take(PREVIEW_CHARS_MAX).collect()
}

/// Fails if the table has a column that the view does not.
pub(super) fn reject_unknown_columns(view: &InstalledView, table: &TableRows) -> Result<(), Failure> {
    let known = known_columns(view);
    let is_former = |name: &str| {
        view.definition
            .columns
            .iter()
            .any(|column| pushed_name(view, table, column) == name)
    };
    match table
        .names()
        .iter()
        .find(|name| !known.contains(&name.as_str()) && !is_former(name))
    {
        None => Ok(()),
        Some(name) => {
            let view = &view.definition.name;
            let reason = format!(
                "column `{name}` is not known to view `{view}`; known: {}",
                quoted(&known)
            );
            Err(Failure::invalid("rows", reason))
        }
    }
}

/// The name that a column has in the table: its own, or its previous one.
pub(super) fn pushed_name<'a>(view: &InstalledView, table: &TableRows, column: &'a Column) -> &'a str {
    let former = view.definition.former_name(column);
    former
        .filter(|name| table.column(name).is_some() && table.column(&column.name).is_none())
        .unwrap_or(&column.name)
}

fn known_columns(view: &InstalledView) -> Vec<&str> {
    let mut known: Vec<&str> = view.join_keys.iter().map(|key| key.name.as_str()).collect();
    known.extend([EVENT_TIME, CREATED_TIME]);
    known.extend(view.definition.columns.iter().map(|column| column.name.as_str()));
    if supports_deletions(view) {
        known.push(DELETED);
    }
    known
}

fn require_column<'a>(
    view: &InstalledView,
    table: &'a TableRows,
    name: &str,
) -> Result<&'a [Value], Failure> {
    table.column(name).ok_or_else(|| {
        let view = &view.definition.name;
        let given = table.quoted_names();
        Failure::invalid(
            "rows",
            format!("column `{name}` of view `{view}` is missing; given: {given}"),
        )
    })
}

/// For each column of the schema its name, its type and its values; `None` if the request omits an optional column.
type SchemaColumns<'a> = Vec<((&'a str, DataType), Option<&'a [Value]>)>;

fn schema_columns<'a>(view: &'a InstalledView, table: &'a TableRows) -> Result<SchemaColumns<'a>, Failure> {
    let mut columns = Vec::with_capacity(view.stored().columns.len());
    for column in &view.stored().columns {
        // A deletion needs only the columns that identify its event.
        let is_optional = column.nullable || supports_deletions(view) && table.column(DELETED).is_some();
        let values = if is_optional {
            table.column(pushed_name(view, table, column))
        } else {
            Some(require_column(view, table, pushed_name(view, table, column))?)
        };
        columns.push(((column.name.as_str(), column.data_type), values));
    }
    Ok(columns)
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;

    use super::*;

    fn table(columns: &[(&str, Value)]) -> TableRows {
        let names = columns.iter().map(|(name, _)| (*name).to_owned()).collect();
        TableRows::new(
            "rows",
            names,
            columns.iter().map(|(_, value)| vec![value.clone()]).collect(),
        )
        .unwrap()
    }

    fn at(micros: i64) -> Value {
        Value::Timestamp(Timestamp::from_micros(micros))
    }

    #[test]
    fn named_columns_take_the_positions_of_the_schema() {
        let rows = table(&[
            ("gust", Value::Float64(2.5)),
            ("event_time", at(7)),
            ("origin", Value::String("JFK".into())),
            ("wind", Value::Int64(3)),
        ]);
        let expected = IncomingRow {
            key: vec![Value::String("JFK".into())],
            event_time: Timestamp::from_micros(7),
            created_time: Timestamp::from_micros(7),
            values: vec![Value::Int64(3), Value::Float64(2.5)],
        };
        assert_eq!(incoming_rows(&sample::weather(), &rows).unwrap().rows, [expected]);
    }

    #[test]
    fn only_nullable_columns_may_be_omitted() {
        let view = sample::weather();
        let without_gust = table(&[
            ("event_time", at(7)),
            ("origin", Value::Null),
            ("wind", Value::Float64(1.0)),
        ]);
        assert_eq!(
            incoming_rows(&view, &without_gust).unwrap().rows[0].values[1],
            Value::Null
        );
        let without_wind = table(&[("event_time", at(7)), ("origin", Value::Null)]);
        assert_eq!(
            incoming_rows(&view, &without_wind).unwrap_err().to_string(),
            "rows is invalid: column `wind` of view `weather` is missing; given: `event_time`, `origin`"
        );
    }

    #[test]
    fn unknown_column_error_lists_known_columns() {
        let rows = table(&[
            ("event_time", at(7)),
            ("origin", Value::Null),
            ("windy", Value::Float64(1.0)),
        ]);
        assert_eq!(
            reject_unknown_columns(&sample::weather(), &rows)
                .unwrap_err()
                .to_string(),
            "rows is invalid: column `windy` is not known to view `weather`; \
             known: `origin`, `event_time`, `created_time`, `wind`, `gust`"
        );
    }

    #[test]
    fn a_row_needs_its_join_key_and_its_time() {
        let view = sample::weather();
        let no_key = table(&[("event_time", at(7)), ("wind", Value::Float64(1.0))]);
        assert!(
            incoming_rows(&view, &no_key)
                .unwrap_err()
                .to_string()
                .contains("column `origin`")
        );
        let no_time = table(&[("origin", Value::Null), ("wind", Value::Float64(1.0))]);
        assert!(
            incoming_rows(&view, &no_time)
                .unwrap_err()
                .to_string()
                .contains("column `event_time`")
        );
    }

    #[test]
    fn value_of_newer_type_is_converted_to_column_type() {
        let row = |wind: Value| {
            let columns = [("event_time", at(7)), ("origin", Value::Null), ("wind", wind)];
            incoming_rows(&sample::weather(), &table(&columns)).unwrap()
        };
        assert_eq!(row(Value::Float32(0.5)).rows[0].values[0], Value::Float64(0.5));
        let rejected = row(Value::Date(3));
        assert_eq!(rejected.rows[0].values[0], Value::Null);
        assert_eq!(rejected.faults[&0], "`wind` must be float64 and is `3 days`");
    }

    #[test]
    fn invalid_row_does_not_affect_other_rows() {
        let column = |good: Value, bad: Value| vec![good.clone(), bad, good];
        let faults = |event_time: Value, wind: Value| {
            let names = ["origin", "event_time", "wind"].map(str::to_owned).to_vec();
            let columns = vec![
                vec![Value::String("JFK".into()); 3],
                column(at(7), event_time),
                column(Value::Float64(1.0), wind),
            ];
            let table = TableRows::new("rows", names, columns).unwrap();
            let mapped = incoming_rows(&sample::weather(), &table).unwrap();
            assert_eq!(mapped.rows.len(), 3);
            mapped.faults
        };
        let soon = faults(Value::String("soon".into()), Value::Float64(f64::NAN));
        assert_eq!(
            soon,
            BTreeMap::from([(
                1,
                "`event_time` must be a timestamp and is string `\"soon\"`".to_owned()
            )])
        );
        let reason = |wind| faults(at(7), wind).remove(&1).unwrap();
        assert_eq!(
            reason(Value::Float64(f64::NAN)),
            "`wind` is NaN, which is no finite number; leave it out for null"
        );
        let long = Value::String("x".repeat(VALUE_BYTES_MAX + 1));
        assert_eq!(reason(long), "`wind` has 65537 bytes, at most 65536 are taken");
    }
}
