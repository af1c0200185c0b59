//! Converts rows to the input frame of a model, and checks each column against the model's signature.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use covey_ml::frame::{Column, Frame};
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::registry::{FeatureKind, SignatureField, component};
use covey_state::value::Content;
use covey_state::{DataType, Value};

/// Where the rows have an input.
enum Source<'a> {
    /// A column with the input's name.
    Column(&'a [Value]),
    /// The component at this index of a column of vectors.
    Component(&'a [Value], usize),
}

/// The inputs of a model in the order of its signature. The error for a missing column or a wrong type names the column and what
/// is expected.
pub(super) fn frame(signature: &[SignatureField], rows: &TableRows) -> Result<Frame, Failure> {
    build_frame(signature, |index, field| source((index, field), rows))
}

/// Builds the input frame from columns that are in signature order, ignoring their names.
pub(super) fn frame_in_order(signature: &[SignatureField], rows: &TableRows) -> Result<Frame, Failure> {
    build_frame(signature, |index, _| Ok(Source::Column(&rows.columns()[index])))
}

fn build_frame<'a>(
    signature: &[SignatureField],
    source: impl Fn(usize, &SignatureField) -> Result<Source<'a>, Failure>,
) -> Result<Frame, Failure> {
    let mut columns = Vec::with_capacity(signature.len());
    let mut vectors: BTreeMap<&str, Vec<Vec<f64>>> = BTreeMap::new();
    for (index, field) in signature.iter().enumerate() {
        let name = &field.name;
        columns.push(match (source(index, field)?, field.kind) {
            (Source::Column(values), FeatureKind::Numeric) => Column::float(
                name,
                convert_all(values, |row, value| to_number(name, row, value))?,
            ),
            (Source::Column(values), FeatureKind::Categorical) => Column::text(
                name,
                convert_all(values, |row, value| to_category(name, row, value))?,
            ),
            (Source::Component(values, position), _) => {
                let vector = field.feature();
                let components = match vectors.entry(vector) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        entry.insert(to_components(vector, dimension(signature, vector), values)?)
                    }
                };
                Column::float(name, std::mem::take(&mut components[position]))
            }
        });
    }
    Frame::new(columns).map_err(|error| Failure::invalid("rows", error.to_string()))
}

/// Finds an input, which is usually at the same index among the columns.
fn source<'a>((index, field): (usize, &SignatureField), rows: &'a TableRows) -> Result<Source<'a>, Failure> {
    let SignatureField { name, kind } = field;
    if let Some(values) = rows.column_with_hint(name, index) {
        return Ok(Source::Column(values));
    }
    let component = component::split(name).filter(|_| *kind == FeatureKind::Numeric);
    let found =
        component.and_then(|(vector, position)| Some(Source::Component(rows.column(vector)?, position)));
    found.ok_or_else(|| {
        let alternative = component.map_or_else(String::new, |(vector, _)| {
            format!(", and so is the vector `{vector}`")
        });
        let reason = format!(
            "column `{name}` ({}) is missing{alternative}; given: {}",
            expected(*kind),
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
    let mut faults: Vec<Option<Failure>> = (0..rows.len()).map(|_| None).collect();
    let mut vectors: Vec<&str> = Vec::new();
    for (index, field) in signature.iter().enumerate() {
        let (name, vector) = (&field.name, field.feature());
        let (values, dimension) = match source((index, field), rows)? {
            Source::Column(values) => (values, None),
            Source::Component(..) if vectors.contains(&vector) => continue,
            Source::Component(values, _) => {
                vectors.push(vector);
                (values, Some(dimension(signature, vector)))
            }
        };
        for (row, (fault, value)) in faults.iter_mut().zip(values).enumerate() {
            if fault.is_none() {
                *fault = match (dimension, field.kind) {
                    (Some(dimension), _) => to_vector((vector, dimension), row, value).err(),
                    (None, FeatureKind::Numeric) => to_number(name, row, value).err(),
                    (None, FeatureKind::Categorical) => to_category(name, row, value).err(),
                };
            }
        }
    }
    Ok(faults)
}

/// The length of a vector whose components the model reads.
fn dimension(signature: &[SignatureField], vector: &str) -> u16 {
    component::vectors_of(signature).get(vector).copied().unwrap_or(0)
}

/// One column per component. All components of a null vector are NaN, as in training.
fn to_components(name: &str, dimension: u16, values: &[Value]) -> Result<Vec<Vec<f64>>, Failure> {
    let mut components = vec![vec![f64::NAN; values.len()]; usize::from(dimension)];
    for (row, value) in values.iter().enumerate() {
        if let Value::Vector(vector) = to_vector((name, dimension), row, value)? {
            for (column, number) in components.iter_mut().zip(vector.numbers()) {
                column[row] = f64::from(number);
            }
        }
    }
    Ok(components)
}

/// A vector of this dimension, or null.
fn to_vector((name, dimension): (&str, u16), row: usize, value: &Value) -> Result<Value, Failure> {
    let data_type = DataType::Vector(dimension);
    value.provided_as(data_type).map_err(|found| {
        let reason = format!("column `{name}` of row {row} must be {data_type} and is {found}");
        Failure::invalid("rows", reason)
    })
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
    use covey_state::value::list::{Element, List};
    use covey_state::value::vector::Vector;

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

    fn vector(numbers: &[f32]) -> Value {
        Value::Vector(Vector::new(numbers).unwrap())
    }

    #[test]
    fn vectors_and_lists_are_read_as_32_bit_components() {
        let list = List::new(
            Element::new(DataType::Float64).unwrap(),
            &[0.1, 2.0].map(Value::Float64),
        );
        let values = vec![vector(&[0.1, -1.0]), Value::List(list.unwrap()), Value::Null];
        let signature = component::fields("taste", DataType::Vector(2));
        let frame = frame(&signature, &rows(&["taste"], vec![values])).unwrap();
        assert_eq!(frame.floats("taste[0]").unwrap()[..2], [f64::from(0.1_f32); 2]);
        assert_eq!(frame.floats("taste[1]").unwrap()[..2], [-1.0, 2.0]);
        assert!(frame.columns().iter().all(|it| it.floats().unwrap()[2].is_nan()));
    }

    #[test]
    fn a_vector_of_another_length_fails_only_its_row() {
        let signature = component::fields("taste", DataType::Vector(2));
        let table = rows(
            &["taste"],
            vec![vec![vector(&[1.0, 2.0]), vector(&[1.0, 2.0, 3.0])]],
        );
        let expected = "rows is invalid: column `taste` of row 1 must be vector(2) and is vector(3)";
        assert_eq!(frame(&signature, &table).unwrap_err().to_string(), expected);
        let faults = row_errors(&signature, &table).unwrap();
        assert!(faults[0].is_none());
        assert_eq!(faults[1].as_ref().unwrap().to_string(), expected);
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
