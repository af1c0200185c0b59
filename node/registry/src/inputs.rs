//! Converts rows to the input frame of a model, and checks each column against the model's signature. Requests and
//! verification both use it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use covey_ml::frame::{Column, Frame};
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::registry::{SignatureField, VersionSpec, component};
use covey_state::value::{Content, FeatureKind};
use covey_state::{DataType, Value};

use crate::python;

const DAY_MICROS: i64 = 86_400_000_000;

/// Where the rows have an input.
enum Source<'a> {
    /// A column with the input's name.
    Column(&'a [Value]),
    /// The component at this index of a column of vectors.
    Component(&'a [Value], usize),
    /// An optional input that this many rows omit.
    Omitted(usize),
    /// A numeric input that has the same value in this many rows.
    Constant(&'a Value, usize),
}

/// The inputs of a model in the order of its signature. The error for a missing column or a wrong type names the column and what
/// is expected.
pub fn frame(spec: &VersionSpec, rows: &TableRows) -> Result<Frame, Failure> {
    build_frame(spec, |index, field| source(spec, index, field, rows))
}

/// Like [`frame`], for `count` rows. `constants` has an entry for each input: the value of a numeric one that is the same in all rows.
pub fn frame_with_constants(
    spec: &VersionSpec,
    rows: &TableRows,
    count: usize,
    constants: &[Option<&Value>],
) -> Result<Frame, Failure> {
    build_frame(spec, |index, field| {
        Ok(match constants[index] {
            Some(value) => Source::Constant(value, count),
            None => match source(spec, index, field, rows)? {
                Source::Omitted(_) => Source::Omitted(count),
                found => found,
            },
        })
    })
}

/// Builds the input frame from columns that are in signature order, ignoring their names.
pub fn frame_in_order(spec: &VersionSpec, rows: &TableRows) -> Result<Frame, Failure> {
    build_frame(spec, |index, _| Ok(Source::Column(&rows.columns()[index])))
}

fn build_frame<'a>(
    spec: &VersionSpec,
    source: impl Fn(usize, &SignatureField) -> Result<Source<'a>, Failure>,
) -> Result<Frame, Failure> {
    let mut columns = Vec::with_capacity(spec.signature.len());
    let mut vectors: BTreeMap<&str, Vec<Vec<f64>>> = BTreeMap::new();
    for (index, field) in spec.signature.iter().enumerate() {
        let input @ (name, _) = (field.name.as_str(), spec.input_type(field));
        columns.push(match (source(index, field)?, field.kind) {
            (Source::Column(values), FeatureKind::Numeric) => Column::float(name, to_numbers(input, values)?),
            (Source::Column(values), FeatureKind::Categorical) => Column::text(
                name,
                convert_all(values, |row, value| to_category(input, row, value))?,
            ),
            (Source::Constant(value, rows), _) => {
                Column::float(name, vec![to_number(input, 0, value)?; rows])
            }
            (Source::Omitted(rows), FeatureKind::Numeric) => Column::float(name, vec![f64::NAN; rows]),
            (Source::Omitted(rows), FeatureKind::Categorical) => Column::text(
                name,
                convert_all(&vec![Value::Null; rows], |row, value| {
                    to_category(input, row, value)
                })?,
            ),
            (Source::Component(values, position), _) => {
                let vector = field.feature();
                let components = match vectors.entry(vector) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        entry.insert(to_components(VectorInput::of(spec, vector), values)?)
                    }
                };
                Column::float(name, std::mem::take(&mut components[position]))
            }
        });
    }
    Frame::new(columns).map_err(|error| Failure::invalid("rows", error.to_string()))
}

/// Finds an input, which is usually at the same index among the columns.
fn source<'a>(
    spec: &VersionSpec,
    index: usize,
    field: &SignatureField,
    rows: &'a TableRows,
) -> Result<Source<'a>, Failure> {
    let SignatureField { name, kind } = field;
    if let Some(values) = rows.column_with_hint(name, index) {
        return Ok(Source::Column(values));
    }
    if spec.typed.iter().any(|it| it.optional_inputs.contains(name)) {
        return Ok(Source::Omitted(rows.len()));
    }
    let component = if *kind == FeatureKind::Numeric { component::split(name) } else { None };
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
pub fn row_errors(spec: &VersionSpec, rows: &TableRows) -> Result<Vec<Option<Failure>>, Failure> {
    let mut faults: Vec<Option<Failure>> = (0..rows.len()).map(|_| None).collect();
    let mut vectors: Vec<&str> = Vec::new();
    for (index, field) in spec.signature.iter().enumerate() {
        let input = (field.name.as_str(), spec.input_type(field));
        let vector = field.feature();
        let (values, components) = match source(spec, index, field, rows)? {
            Source::Omitted(_) | Source::Constant(..) => continue,
            Source::Column(values) => (values, None),
            Source::Component(..) if vectors.contains(&vector) => continue,
            Source::Component(values, _) => {
                vectors.push(vector);
                (values, Some(VectorInput::of(spec, vector)))
            }
        };
        for (row, (fault, value)) in faults.iter_mut().zip(values).enumerate() {
            if fault.is_none() {
                *fault = match (components, field.kind) {
                    (Some(vector), _) => vector.numbers(row, value).err(),
                    (None, FeatureKind::Numeric) => to_number(input, row, value).err(),
                    (None, FeatureKind::Categorical) => to_category(input, row, value).err(),
                };
            }
        }
    }
    Ok(faults)
}

/// Whether a version reads the numbers of a list as they are. Otherwise a list stands for a vector, which has 32-bit floats.
pub fn reads_lists_exactly(spec: &VersionSpec) -> bool {
    spec.typed.is_some() && spec.algorithm == python::ALGORITHM
}

/// A vector whose components the model reads.
#[derive(Clone, Copy)]
struct VectorInput<'a> {
    name: &'a str,
    dimension: u16,
    is_exact: bool,
}

impl<'a> VectorInput<'a> {
    fn of(spec: &VersionSpec, name: &'a str) -> Self {
        Self {
            name,
            dimension: component::vectors_of(&spec.signature)
                .get(name)
                .copied()
                .unwrap_or(0),
            is_exact: reads_lists_exactly(spec),
        }
    }

    /// The components of a value; none for null.
    fn numbers(self, row: usize, value: &Value) -> Result<Vec<f64>, Failure> {
        if let (true, Value::List(list)) = (self.is_exact, value) {
            let numbers: Option<Vec<f64>> = list.values().map(|item| item.as_number()).collect();
            if let Some(numbers) = numbers.filter(|it| it.len() == usize::from(self.dimension)) {
                return Ok(numbers);
            }
        }
        let name = self.name;
        let data_type = DataType::Vector(self.dimension);
        match value.provided_as(data_type) {
            Ok(Value::Vector(vector)) => Ok(vector.numbers().map(f64::from).collect()),
            Ok(_) => Ok(Vec::new()),
            Err(found) => {
                let reason = format!("column `{name}` of row {row} must be {data_type} and is {found}");
                Err(Failure::invalid("rows", reason))
            }
        }
    }
}

/// One column per component. All components of a null vector are NaN, as in training.
fn to_components(vector: VectorInput<'_>, values: &[Value]) -> Result<Vec<Vec<f64>>, Failure> {
    let mut components = vec![vec![f64::NAN; values.len()]; usize::from(vector.dimension)];
    for (row, value) in values.iter().enumerate() {
        for (column, number) in components.iter_mut().zip(vector.numbers(row, value)?) {
            column[row] = number;
        }
    }
    Ok(components)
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

/// Applies [`to_number`] to a column, without a call for each float.
fn to_numbers(input: (&str, DataType), values: &[Value]) -> Result<Vec<f64>, Failure> {
    let mut numbers = Vec::with_capacity(values.len());
    for (row, value) in values.iter().enumerate() {
        numbers.push(match value {
            Value::Float32(number) => f64::from(*number),
            Value::Float64(number) => *number,
            _ => to_number(input, row, value)?,
        });
    }
    Ok(numbers)
}

/// A number as the model sees it; missing values become NaN, as in training. A timestamp input has microseconds, and a date input days.
fn to_number((name, data_type): (&str, DataType), row: usize, value: &Value) -> Result<f64, Failure> {
    let number = match (value, data_type) {
        (Value::Null, _) => Some(f64::NAN),
        (Value::Date(days), DataType::Timestamp) => Some(f64::from(*days) * DAY_MICROS as f64),
        (Value::Timestamp(at), DataType::Date) if at.micros() % DAY_MICROS != 0 => {
            let reason = format!("column `{name}` of row {row} must be a date and has a time of day");
            return Err(Failure::invalid("rows", reason));
        }
        (Value::Timestamp(at), DataType::Date) => Some((at.micros() / DAY_MICROS) as f64),
        (Value::String(text), DataType::Timestamp | DataType::Date) => {
            let time = covey_files::value_from_json(&text.as_str().into(), Some(data_type));
            let invalid =
                |reason| Failure::invalid("rows", format!("column `{name}` of row {row}: {reason}"));
            Some(time.map_err(invalid)?.as_input().unwrap_or(f64::NAN))
        }
        (value, _) => value.as_input(),
    };
    number.ok_or_else(|| type_error(name, row, FeatureKind::Numeric, value))
}

/// A string as the model sees it. A 64-bit integer input has its digits, because a float would round it.
fn to_category(
    (name, data_type): (&str, DataType),
    row: usize,
    value: &Value,
) -> Result<Option<String>, Failure> {
    match (value.content(), value) {
        (Content::Null, _) => Ok(None),
        (Content::Text(text), _) => Ok(Some(text.to_owned())),
        (_, Value::Int64(_) | Value::Int32(_)) if data_type == DataType::Int64 => Ok(Some(value.to_string())),
        (Content::Bits(_) | Content::Bytes(_), _) => {
            Err(type_error(name, row, FeatureKind::Categorical, value))
        }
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

    fn spec(signature: Vec<SignatureField>) -> VersionSpec {
        VersionSpec {
            signature,
            ..VersionSpec::default()
        }
    }

    fn signature() -> VersionSpec {
        let field = |name: &str, kind| SignatureField {
            name: name.to_owned(),
            kind,
        };
        spec(vec![
            field("wind", FeatureKind::Numeric),
            field("origin", FeatureKind::Categorical),
        ])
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
        let signature = spec(component::fields("taste", DataType::Vector(2)));
        let frame = frame(&signature, &rows(&["taste"], vec![values])).unwrap();
        assert_eq!(frame.floats("taste[0]").unwrap()[..2], [f64::from(0.1_f32); 2]);
        assert_eq!(frame.floats("taste[1]").unwrap()[..2], [-1.0, 2.0]);
        assert!(frame.columns().iter().all(|it| it.floats().unwrap()[2].is_nan()));
    }

    #[test]
    fn a_vector_of_another_length_fails_only_its_row() {
        let signature = spec(component::fields("taste", DataType::Vector(2)));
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
