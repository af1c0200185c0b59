//! The outputs that a deployment computes with expressions, as tensors with one element per row.
//!
//! Numbers and booleans are FP64, with NaN for null. Other values are BYTES: a list is a JSON array, and null is empty.

use covey_state::outputs::VERSION_COLUMN;
use covey_state::{DataType, Value};

use super::datatype::Datatype;
use super::outputs::{Output, OutputData};
use crate::convert::table;
use crate::v1;

/// The element type of an output's tensor.
pub fn datatype(data_type: DataType) -> Datatype {
    match is_numeric(data_type.into()) {
        true => Datatype::Fp64,
        false => Datatype::Bytes,
    }
}

/// The outputs that are not masked, followed by their version.
pub(super) fn tensors(reply: &v1::PredictReply) -> Vec<Output> {
    let Some(computed) = &reply.output_values else {
        return Vec::new();
    };
    let rows = reply.predictions.len();
    let tensor = |name: String, data: OutputData| Output {
        name,
        shape: vec![rows],
        data,
        binary: None,
    };
    let (names, columns) = table::from_wire_unchecked(computed.table.clone().unwrap_or_default());
    let mut tensors = Vec::with_capacity(names.len() + 1);
    for ((name, values), column) in names.into_iter().zip(columns).zip(&computed.columns) {
        let number = |value: &Value| value.as_input().unwrap_or(f64::NAN);
        let data = match is_numeric(column.data_type()) {
            _ if column.masked => continue,
            true => OutputData::Numbers(values.iter().map(number).collect()),
            false => OutputData::Strings(values.iter().map(text).collect()),
        };
        tensors.push(tensor(name, data));
    }
    let versions = OutputData::Strings(vec![computed.version.clone(); rows]);
    tensors.push(tensor(VERSION_COLUMN.to_owned(), versions));
    tensors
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
            let texts: Vec<String> = list.values().map(|value| text(&value)).collect();
            serde_json::json!(texts).to_string()
        }
        other => other.to_string(),
    }
}
