//! Tables: rows of named columns.

use covey_state::{Timestamp, Value};

use super::InvalidField;
use crate::v1;
use crate::v1::value::Kind;

/// Returns a table's column names and values. Does not check for equal lengths or unique names.
pub fn from_wire(table: v1::Table) -> Result<(Vec<String>, Vec<Vec<Value>>), InvalidField> {
    let mut names = Vec::with_capacity(table.columns.len());
    let mut columns = Vec::with_capacity(table.columns.len());
    for column in table.columns {
        columns.push(values(column.values, &column.name)?);
        names.push(column.name);
    }
    Ok((names, columns))
}

/// Like [`from_wire`], but keeps non-finite numbers, for callers that validate each value themselves.
pub fn from_wire_unchecked(table: v1::Table) -> (Vec<String>, Vec<Vec<Value>>) {
    let column = |column: v1::TableColumn| {
        let mut values = Vec::with_capacity(column.values.len());
        // Pushing each common kind separately builds the value at its destination.
        for value in column.values {
            match value.kind {
                Some(Kind::Int64Value(number)) => values.push(Value::Int64(number)),
                Some(Kind::Float64Value(number)) => values.push(Value::Float64(number)),
                Some(Kind::BoolValue(flag)) => values.push(Value::Bool(flag)),
                Some(Kind::TimestampMicros(micros)) => {
                    values.push(Value::Timestamp(Timestamp::from_micros(micros)))
                }
                kind => values.push(super::value_unchecked(v1::Value { kind })),
            }
        }
        (column.name, values)
    };
    table.columns.into_iter().map(column).unzip()
}

/// Builds a wire table from columns and their names.
pub fn to_wire(names: Vec<String>, columns: Vec<Vec<Value>>) -> v1::Table {
    let column = |(name, values): (String, Vec<Value>)| {
        let values = values.into_iter().map(v1::Value::from).collect();
        v1::TableColumn { name, values }
    };
    v1::Table {
        columns: names.into_iter().zip(columns).map(column).collect(),
        ..v1::Table::default()
    }
}

fn values(values: Vec<v1::Value>, name: &str) -> Result<Vec<Value>, InvalidField> {
    let value = |(row, value)| {
        Value::try_from(value).map_err(|error: InvalidField| error.within(&format!("{name}[{row}]")))
    };
    values.into_iter().enumerate().map(value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_round_trip() {
        let names = vec!["origin".to_owned(), "wind".to_owned()];
        let columns = vec![
            vec![Value::String("JFK".to_owned()), Value::Null],
            vec![Value::Float64(0.5), Value::Int64(2)],
        ];
        assert_eq!(
            from_wire(to_wire(names.clone(), columns.clone())),
            Ok((names, columns))
        );
    }

    #[test]
    fn invalid_value_is_reported_with_column_and_row() {
        let not_finite = v1::Value {
            kind: Some(v1::value::Kind::Float64Value(f64::NAN)),
        };
        let column = v1::TableColumn {
            name: "wind".to_owned(),
            values: vec![v1::Value::default(), not_finite],
        };
        assert_eq!(
            from_wire(v1::Table {
                columns: vec![column],
                ..v1::Table::default()
            })
            .unwrap_err()
            .field,
            "wind[1]"
        );
    }
}
