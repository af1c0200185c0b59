//! A model's typed columns, and the outputs that a deployment computes with expressions, as tensors.
//!
//! A model's column has its own type and shape. For an expression, numbers and booleans are FP64, unless that would round an integer.
//! Other values are BYTES, and a list without a shape is a JSON array. The protocol has no null: it is NaN in a float and empty in a
//! string, and an error otherwise.

use covey_state::registry::typed::OutputField;
use covey_state::serving::outputs::{NO_EXPRESSIONS, VERSION_COLUMN};
use covey_state::value::Content;
use covey_state::{DataType, Value};

use super::datatype::Datatype;
use super::error::InferError;
use super::outputs::{Output, OutputData};
use super::request::RequestedOutput;
use crate::convert::table;
use crate::v1;

/// The largest magnitude up to which FP64 holds every integer.
const EXACT_MAX: u64 = 1 << 53;

/// The element type of an output's tensor.
pub fn datatype(data_type: DataType) -> Datatype {
    if is_numeric(data_type.into()) { Datatype::Fp64 } else { Datatype::Bytes }
}

/// The element type of a model's column.
pub fn column_datatype(column: &OutputField) -> Datatype {
    match column.data_type {
        DataType::List(element) if !column.shape.is_empty() => element_datatype(element.data_type().into()),
        other => element_datatype(other.into()),
    }
}

fn element_datatype(data_type: v1::DataType) -> Datatype {
    match crate::convert::data_type(data_type.into(), "").ok() {
        Some(DataType::Int32 | DataType::Date) => Datatype::Int64,
        scalar => scalar.map_or(Datatype::Bytes, Datatype::from),
    }
}

/// Whether the model returns a typed column with this name.
pub(super) fn is_from_model(reply: &v1::PredictReply, name: &str) -> bool {
    reply.output_values.iter().any(|computed| {
        let names = computed.table.iter().flat_map(|table| &table.columns);
        let mut columns = names.zip(&computed.columns);
        columns.any(|(values, column)| column.from_model && values.name == name)
    })
}

/// The requested columns and outputs that are not masked, or all of them, followed by the version of the outputs.
pub(super) fn tensors(
    reply: &v1::PredictReply,
    requested: &[RequestedOutput],
) -> Result<Vec<Output>, InferError> {
    let Some(computed) = &reply.output_values else {
        return Ok(Vec::new());
    };
    let rows = reply.predictions.len();
    let tensor = |name: String, shape: &[u64], data: OutputData| {
        let sizes = shape
            .iter()
            .map(|size| usize::try_from(*size).unwrap_or(usize::MAX));
        Output {
            name,
            shape: std::iter::once(rows).chain(sizes).collect(),
            data,
            binary: None,
        }
    };
    let (names, columns) = table::from_wire_unchecked(computed.table.clone().unwrap_or_default());
    let mut tensors = Vec::with_capacity(names.len() + 1);
    for ((name, values), column) in names.into_iter().zip(columns).zip(&computed.columns) {
        if column.masked || !requested.is_empty() && requested.iter().all(|it| it.name != name) {
            continue;
        }
        let data = column_data(column, values).ok_or_else(|| InferError::NullOutput(name.clone()))?;
        tensors.push(tensor(name, &column.shape, data));
    }
    if computed.version != NO_EXPRESSIONS {
        let versions = OutputData::Strings(vec![computed.version.clone(); rows]);
        tensors.push(tensor(VERSION_COLUMN.to_owned(), &[], versions));
    }
    Ok(tensors)
}

/// The elements of a column; `None` if it has a null that its type cannot hold.
fn column_data(column: &v1::output_values::Column, values: Vec<Value>) -> Option<OutputData> {
    if !column.from_model {
        let is_rounded = |value: &Value| matches!(value, Value::Int64(it) if it.unsigned_abs() > EXACT_MAX);
        return match is_numeric(column.data_type()) {
            true if values.iter().any(is_rounded) => elements(Datatype::Int64, &values),
            true => elements(Datatype::Fp64, &values),
            false => elements(Datatype::Bytes, &values),
        };
    }
    if column.shape.is_empty() {
        return elements(element_datatype(column.data_type()), &values);
    }
    let mut datatype = Datatype::Bytes;
    let mut items = Vec::new();
    for value in &values {
        let Value::List(list) = value else { return None };
        datatype = element_datatype(list.element().data_type().into());
        items.extend(list.values());
    }
    elements(datatype, &items)
}

fn elements(datatype: Datatype, values: &[Value]) -> Option<OutputData> {
    let number = |value: &Value| value.as_input().unwrap_or(f64::NAN);
    let integer = |value: &Value| match (value, value.content()) {
        (Value::Int32(number) | Value::Date(number), _) => Some(i64::from(*number)),
        (_, Content::Bits(bits)) => Some(bits.cast_signed()),
        _ => None,
    };
    let values = values.iter();
    Some(match datatype {
        Datatype::Fp64 => OutputData::Numbers(values.map(number).collect()),
        #[allow(clippy::cast_possible_truncation, reason = "the values are 32-bit floats")]
        Datatype::Fp32 => OutputData::Floats(values.map(|value| number(value) as f32).collect()),
        Datatype::Int64 => OutputData::Integers(values.map(integer).collect::<Option<_>>()?),
        Datatype::Bool => OutputData::Flags(values.map(|it| Some(integer(it)? != 0)).collect::<Option<_>>()?),
        _ => OutputData::Strings(values.map(text).collect()),
    })
}

fn is_numeric(data_type: v1::DataType) -> bool {
    [DataType::Bool, DataType::Int64, DataType::Float64]
        .map(v1::DataType::from)
        .contains(&data_type)
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::List(list) => {
            let item = |value: Value| match value {
                Value::Bool(flag) => flag.into(),
                Value::Int64(number) => number.into(),
                Value::Float32(_) | Value::Float64(_) => value.as_number().into(),
                other => text(&other).into(),
            };
            serde_json::Value::Array(list.values().map(item).collect()).to_string()
        }
        other => other.to_string(),
    }
}
