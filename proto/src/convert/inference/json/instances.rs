//! The KServe V1 protocol, which uses rows instead of tensors.

use covey_state::Value;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::params::{JsonParameters, to_grpc_parameters, to_json_texts};
use super::scalars::{Instance, read};
use crate::convert::inference::error::InferError;
use crate::convert::inference::outputs::Output;
use crate::convert::inference::parameters::Options;
use crate::convert::inference::request::{Columns, InferRequest, TENSORS_MAX};
use crate::convert::inference::response::{IGNORED, InferResponse};

/// The request body, with rows in `instances` or `inputs`.
#[derive(Deserialize)]
struct Body {
    #[serde(alias = "inputs")]
    instances: Vec<Instance>,
    #[serde(default)]
    parameters: Option<JsonParameters>,
}

/// Parses a V1 request body for `model`.
pub fn predict_request(model: &str, body: &[u8]) -> Result<InferRequest, InferError> {
    let body: Body = read(body)?;
    Ok(InferRequest {
        model: model.to_owned(),
        version: None,
        id: String::new(),
        parameters: to_json_texts(body.parameters.as_ref()),
        options: Options::from_parameters(&to_grpc_parameters(body.parameters))?,
        columns: columns(body.instances)?,
        outputs: Vec::new(),
        binary: false,
    })
}

/// Builds the response: one number per row, or one object if the model has several outputs.
pub fn predict_response(response: &InferResponse) -> Json {
    let rows = response.outputs.first().map_or(0, |output| output.shape[0]);
    let cells = |output: &Output| match json!(output.data) {
        Json::Array(elements) => nested(elements, &output.shape[1..]).into_iter(),
        _ => Vec::new().into_iter(),
    };
    let mut columns: Vec<_> = response.outputs.iter().map(|it| (&it.name, cells(it))).collect();
    let prediction = |_| match columns.as_mut_slice() {
        [(_, only)] => only.next().unwrap_or_default(),
        columns => {
            let fields = columns.iter_mut();
            let fields = fields.map(|(name, cells)| ((*name).clone(), cells.next().unwrap_or_default()));
            Json::Object(fields.collect())
        }
    };
    let mut body = json!({ "predictions": (0..rows).map(prediction).collect::<Vec<Json>>() });
    if !response.ignored.is_empty() {
        body[IGNORED] = response.ignored.join(",").into();
    }
    body
}

/// Groups row-major elements into one value of this shape per row.
fn nested(elements: Vec<Json>, shape: &[usize]) -> Vec<Json> {
    let group = |items: Vec<Json>, size: &usize| items.chunks((*size).max(1)).map(Json::from).collect();
    shape.iter().rev().fold(elements, group)
}

/// Transposes rows into columns. All rows must have the same shape as the first.
fn columns(instances: Vec<Instance>) -> Result<Columns, InferError> {
    let names: Vec<String> = match instances.first() {
        None => return Err(InferError::Json("`instances` is empty".to_owned())),
        Some(Instance::Positional(values)) => (0..values.len())
            .map(|position| format!("input[{position}]"))
            .collect(),
        Some(Instance::Named(fields)) => fields.iter().map(|(name, _)| name.clone()).collect(),
    };
    if names.is_empty() || names.len() > TENSORS_MAX {
        let reason = format!("a row has {} values, expected 1 to {TENSORS_MAX}", names.len());
        return Err(InferError::Json(reason));
    }
    let in_order = matches!(instances.first(), Some(Instance::Positional(_)));
    let mut values: Vec<Vec<Value>> = names
        .iter()
        .map(|_| Vec::with_capacity(instances.len()))
        .collect();
    for (row, instance) in instances.into_iter().enumerate() {
        let cells = match instance {
            Instance::Positional(cells) if in_order && cells.len() == names.len() => cells,
            Instance::Named(fields) if !in_order && fields.len() == names.len() => {
                ordered(&names, fields).ok_or_else(|| row_mismatch(row))?
            }
            Instance::Positional(_) | Instance::Named(_) => return Err(row_mismatch(row)),
        };
        for (column, value) in values.iter_mut().zip(cells) {
            column.push(finite(value, row)?);
        }
    }
    Ok(Columns {
        names,
        values,
        in_order,
        shapes: Vec::new(),
    })
}

/// The values in the order of the names; `None` if one is missing.
fn ordered(names: &[String], mut fields: Vec<(String, Value)>) -> Option<Vec<Value>> {
    let in_place = |(name, (actual, _)): (&String, &(String, Value))| name == actual;
    if !names.iter().zip(&fields).all(in_place) {
        let position = |name: &str| names.iter().position(|known| known == name);
        if fields.iter().any(|(name, _)| position(name).is_none()) {
            return None;
        }
        fields.sort_by_key(|(name, _)| position(name));
        fields.dedup_by(|one, other| one.0 == other.0);
    }
    (fields.len() == names.len()).then(|| fields.into_iter().map(|(_, value)| value).collect())
}

fn row_mismatch(row: usize) -> InferError {
    InferError::Json(format!("row {row} has different fields than the first row"))
}

fn finite(value: Value, row: usize) -> Result<Value, InferError> {
    match value {
        Value::Float64(number) if !number.is_finite() => {
            Err(InferError::Json(format!("row {row} has an infinite number")))
        }
        value => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::inference::outputs::OutputData;

    #[test]
    fn rows_are_positional_lists_or_named_objects() {
        let listed = predict_request("m", br#"{"instances": [[1, "JFK"], [2, null]]}"#).unwrap();
        let jfk = Value::String("JFK".to_owned());
        let columns = [
            vec![Value::Int64(1), Value::Int64(2)],
            vec![jfk.clone(), Value::Null],
        ];
        assert!(listed.columns.in_order);
        assert_eq!(listed.columns.values, columns);
        let named = br#"{"inputs": [{"hour": 1, "origin": "JFK"}, {"origin": null, "hour": 2}]}"#;
        let named = predict_request("m", named).unwrap();
        assert_eq!(named.columns.names, ["hour", "origin"]);
        assert_eq!(named.columns.values, columns);
        let one = predict_request("m", br#"{"instances": ["JFK"], "parameters": {"raw": true}}"#).unwrap();
        assert_eq!((one.columns.values, one.options.raw), (vec![vec![jfk]], true));
    }

    #[test]
    fn mismatched_row_is_reported() {
        for rows in [
            "[[1, 2], [1]]",
            r#"[{"a": 1}, {"b": 1}]"#,
            r#"[{"a": 1}, [1]]"#,
            r#"[{"a": 1, "b": 2}, {"a": 1, "a": 2}]"#,
        ] {
            let error = predict_request("m", format!("{{\"instances\": {rows}}}").as_bytes());
            let error = error.unwrap_err().to_string();
            assert!(error.contains("row 1 has different fields"), "{rows}: {error}");
        }
        assert!(predict_request("m", br#"{"instances": []}"#).is_err());
        assert!(predict_request("m", br#"{"instances": [[]]}"#).is_err());
    }

    #[test]
    fn response_has_a_number_or_object_per_row() {
        let output = |name: &str, shape: &[usize], data| Output {
            name: name.to_owned(),
            shape: shape.to_vec(),
            data,
            binary: None,
        };
        let mut response = InferResponse {
            model: "m".to_owned(),
            version: 1,
            id: String::new(),
            outputs: vec![output("prediction", &[2], OutputData::Numbers(vec![0.5, 1.0]))],
            binary: false,
            ignored: Vec::new(),
        };
        assert_eq!(predict_response(&response), json!({"predictions": [0.5, 1.0]}));
        let all = OutputData::Numbers(vec![0.1, 0.9, 0.8, 0.2]);
        response.outputs.push(output("values", &[2, 2], all));
        let rows = json!([
            {"prediction": 0.5, "values": [0.1, 0.9]},
            {"prediction": 1.0, "values": [0.8, 0.2]}
        ]);
        assert_eq!(predict_response(&response), json!({"predictions": rows}));
    }
}
