//! Converts rows to the input frame of a model, and checks each column against the model's signature.

use covey_ml::frame::{Column, Frame};
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::registry::{FeatureKind, SignatureField};
use covey_state::value::Content;

/// The inputs of a model in the order of its signature. The error for a missing column or a wrong type names the column and what
/// is expected.
pub(super) fn frame(signature: &[SignatureField], rows: &TableRows) -> Result<Frame, Failure> {
    build_frame(signature, |index, field| {
        column((index, &field.name), field.kind, rows)
    })
}

/// Builds the input frame from columns that are in signature order, ignoring their names.
pub(super) fn frame_in_order(signature: &[SignatureField], rows: &TableRows) -> Result<Frame, Failure> {
    build_frame(signature, |index, _| Ok(&rows.columns()[index]))
}

fn build_frame<'a>(
    signature: &[SignatureField],
    column: impl Fn(usize, &SignatureField) -> Result<&'a [Value], Failure>,
) -> Result<Frame, Failure> {
    let mut columns = Vec::with_capacity(signature.len());
    for (index, field) in signature.iter().enumerate() {
        let (values, SignatureField { name, kind }) = (column(index, field)?, field);
        columns.push(match kind {
            FeatureKind::Numeric => Column::float(
                name,
                convert_all(values, |row, value| to_number(name, row, value))?,
            ),
            FeatureKind::Categorical => Column::text(
                name,
                convert_all(values, |row, value| to_category(name, row, value))?,
            ),
        });
    }
    Frame::new(columns).map_err(|error| Failure::invalid("rows", error.to_string()))
}

/// The values of an input, which is usually at the same index among the columns.
fn column<'a>(
    (index, name): (usize, &str),
    kind: FeatureKind,
    rows: &'a TableRows,
) -> Result<&'a [Value], Failure> {
    rows.column_with_hint(name, index).ok_or_else(|| {
        let reason = format!(
            "column `{name}` ({}) is missing; given: {}",
            expected(kind),
            rows.quoted_names()
        );
        Failure::invalid("rows", reason)
    })
}

/// The validation error of each row, if any. A missing column fails the whole request.
pub(super) fn row_errors(
    signature: &[SignatureField],
    rows: &TableRows,
) -> Result<Vec<Option<Failure>>, Failure> {
    let columns = signature
        .iter()
        .enumerate()
        .map(|(index, SignatureField { name, kind })| {
            let values = column((index, name), *kind, rows)?;
            Ok((name, *kind, values))
        });
    let columns: Vec<(&String, FeatureKind, &[Value])> = columns.collect::<Result<_, Failure>>()?;
    let fault = |row: usize, (name, kind, values): &(&String, FeatureKind, &[Value])| match kind {
        FeatureKind::Numeric => to_number(name, row, &values[row]).err(),
        FeatureKind::Categorical => to_category(name, row, &values[row]).err(),
    };
    let rows = 0..rows.len();
    Ok(rows
        .map(|row| columns.iter().find_map(|column| fault(row, column)))
        .collect())
}

fn convert_all<T>(
    values: &[Value],
    read: impl Fn(usize, &Value) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let mut converted = Vec::with_capacity(values.len());
    for (row, value) in values.iter().enumerate() {
        converted.push(read(row, value)?);
    }
    Ok(converted)
}

/// A number as the model sees it; missing values become NaN, as in training.
fn to_number(name: &str, row: usize, value: &Value) -> Result<f64, Failure> {
    if value.is_null() {
        return Ok(f64::NAN);
    }
    value
        .as_input()
        .ok_or_else(|| type_error(name, row, FeatureKind::Numeric, value))
}

fn to_category(name: &str, row: usize, value: &Value) -> Result<Option<String>, Failure> {
    match value.content() {
        Content::Null => Ok(None),
        Content::Text(text) => Ok(Some(text.to_owned())),
        Content::Bits(_) | Content::Bytes(_) => Err(type_error(name, row, FeatureKind::Categorical, value)),
    }
}

fn type_error(name: &str, row: usize, kind: FeatureKind, value: &Value) -> Failure {
    let found = value
        .data_type()
        .map_or_else(|| "null".to_owned(), |found| found.to_string());
    Failure::invalid(
        "rows",
        format!(
            "column `{name}` of row {row} must be {} and is {found}",
            expected(kind)
        ),
    )
}

fn expected(kind: FeatureKind) -> &'static str {
    match kind {
        FeatureKind::Numeric => "a number",
        FeatureKind::Categorical => "a string",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signature() -> Vec<SignatureField> {
        let field = |name: &str, kind| SignatureField {
            name: name.to_owned(),
            kind,
        };
        vec![
            field("wind", FeatureKind::Numeric),
            field("origin", FeatureKind::Categorical),
        ]
    }

    fn rows(names: &[&str], columns: Vec<Vec<Value>>) -> TableRows {
        TableRows::new(
            "rows",
            names.iter().map(|name| (*name).to_owned()).collect(),
            columns,
        )
        .unwrap()
    }

    #[test]
    fn columns_are_found_by_name_and_put_in_signature_order() {
        let origin = vec![Value::String("JFK".to_owned()), Value::Null];
        let table = rows(
            &["origin", "extra", "wind"],
            vec![origin, vec![Value::Null; 2], vec![Value::Int64(3), Value::Null]],
        );
        let frame = frame(&signature(), &table).unwrap();
        assert_eq!(frame.floats("wind").unwrap()[0], 3.0);
        assert!(frame.floats("wind").unwrap()[1].is_nan());
        assert_eq!(frame.texts("origin").unwrap(), [Some("JFK".to_owned()), None]);
        assert_eq!(frame.columns().len(), 2);
        let table = rows(
            &["input[0]", "input[1]"],
            vec![vec![Value::Int64(3)], vec![Value::String("JFK".to_owned())]],
        );
        let frame = frame_in_order(&signature(), &table).unwrap();
        assert_eq!(frame.floats("wind").unwrap(), [3.0]);
        assert_eq!(frame.texts("origin").unwrap(), [Some("JFK".to_owned())]);
    }

    #[test]
    fn a_missing_column_is_named_with_its_type() {
        let error = frame(&signature(), &rows(&["origin"], vec![vec![Value::Null]])).unwrap_err();
        assert_eq!(
            error.to_string(),
            "rows is invalid: column `wind` (a number) is missing; given: `origin`"
        );
    }

    #[test]
    fn a_column_of_the_wrong_type_is_named_with_both_types() {
        let table = rows(
            &["wind", "origin"],
            vec![vec![Value::Float64(1.0)], vec![Value::Float64(2.0)]],
        );
        let error = frame(&signature(), &table).unwrap_err().to_string();
        assert!(
            error.contains("column `origin` of row 0 must be a string and is"),
            "{error}"
        );
    }
}
