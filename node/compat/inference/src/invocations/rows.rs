//! Converts a request's JSON values to the inputs of a deployment.

use std::collections::BTreeMap;

use covey_proto::v1::TensorShape;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_serving::RequestSchema;
use covey_state::registry::component;
use covey_state::{DataType, Value};
use serde_json::Value as Json;

use super::request::Table;

/// The field that errors name.
const FIELD: &str = "inputs";

type Columns = Vec<(String, Vec<Json>)>;

/// The rows of a prediction request.
pub(super) struct Rows {
    pub(super) values: TableRows,
    /// Whether they are the model's own inputs.
    pub(super) is_raw: bool,
    /// The tensors that were flattened.
    pub(super) shapes: Vec<TensorShape>,
    /// The columns that are not inputs.
    pub(super) ignored: Vec<String>,
}

/// Rows with all of the model's inputs are scored as they are, as MLflow does. Others go to the feature service.
pub(super) fn convert(table: Table, schema: &RequestSchema) -> Result<Rows, Failure> {
    let inputs = schema.model_inputs();
    let mut shapes = Vec::new();
    let columns = match table {
        Table::Named(columns) => columns,
        Table::Tensor(rows) => {
            let (shape, elements) = flatten("input", rows)?;
            if shape.shape.len() > 1 {
                shapes.push(shape);
            }
            return typed(by_position(elements, &inputs)?, inputs, true, shapes);
        }
    };
    let is_given = |name: &str| {
        columns
            .iter()
            .any(|(it, _)| it == name || it == component::feature(name))
    };
    if let Some(service) = &schema.service_inputs
        && !inputs.iter().all(|(name, _)| is_given(name))
    {
        return typed(columns, service.clone(), false, shapes);
    }
    let tensors = schema.spec().typed.as_ref().map_or(&[][..], |it| &it.tensors);
    if tensors.iter().any(|it| it.name.is_empty()) && !inputs.iter().any(|(name, _)| is_given(name)) {
        let columns = columns.into_iter().map(|(_, values)| values).collect();
        return typed(by_position(columns, &inputs)?, inputs, true, shapes);
    }
    let mut flat = Vec::with_capacity(columns.len());
    for (name, values) in columns {
        let is_read = |(input, _): &(String, DataType)| component::feature(input) == name;
        if !values.first().is_some_and(Json::is_array) || !inputs.iter().any(is_read) {
            flat.push((name, values));
            continue;
        }
        let (shape, elements) = flatten(&name, values)?;
        if shape.shape.len() > 1 {
            shapes.push(shape);
        }
        let own: Vec<(String, DataType)> = inputs.iter().filter(|it| is_read(it)).cloned().collect();
        flat.extend(by_position(elements, &own)?);
    }
    typed(flat, inputs, true, shapes)
}

/// Splits rows of nested lists into one column per element, in row-major order.
fn flatten(name: &str, rows: Vec<Json>) -> Result<(TensorShape, Vec<Vec<Json>>), Failure> {
    let levels = std::iter::successors(rows.first().and_then(Json::as_array), |it| it.first()?.as_array());
    let shape: Vec<u64> = levels.map(|level| level.len() as u64).collect();
    let mut columns: Vec<Vec<Json>> = Vec::new();
    for (number, row) in rows.into_iter().enumerate() {
        let mut elements = Vec::new();
        if !collect(row, &shape, &mut elements) {
            let reason = format!("row {number} of `{name}` does not have the shape {shape:?}");
            return Err(Failure::invalid(FIELD, reason));
        }
        columns.resize_with(elements.len(), Vec::new);
        columns
            .iter_mut()
            .zip(elements)
            .for_each(|(column, element)| column.push(element));
    }
    let name = name.to_owned();
    Ok((TensorShape { name, shape }, columns))
}

/// Appends the elements of a value, and returns whether it has this shape.
fn collect(value: Json, shape: &[u64], elements: &mut Vec<Json>) -> bool {
    match (value, shape) {
        (Json::Array(items), [size, rest @ ..]) => {
            items.len() as u64 == *size && items.into_iter().all(|item| collect(item, rest, elements))
        }
        (Json::Array(_), []) | (_, [_, ..]) => false,
        (scalar, []) => {
            elements.push(scalar);
            true
        }
    }
}

fn by_position(columns: Vec<Vec<Json>>, inputs: &[(String, DataType)]) -> Result<Columns, Failure> {
    if columns.len() != inputs.len() {
        let reason = format!(
            "a row has {} values, but the model reads {}",
            columns.len(),
            inputs.len()
        );
        return Err(Failure::invalid(FIELD, reason));
    }
    Ok(inputs.iter().map(|(name, _)| name.clone()).zip(columns).collect())
}

/// Converts the columns that are inputs. Serving reports those that are missing.
fn typed(
    columns: Columns,
    inputs: Vec<(String, DataType)>,
    is_raw: bool,
    shapes: Vec<TensorShape>,
) -> Result<Rows, Failure> {
    let types: BTreeMap<String, DataType> = inputs.into_iter().collect();
    let mut names = Vec::new();
    let mut values = Vec::new();
    let mut ignored = Vec::new();
    let is_unrelated = columns.iter().all(|(name, _)| !types.contains_key(name));
    for (name, cells) in columns {
        match types.get(&name) {
            Some(data_type) => values.push(column(&name, cells, *data_type)?),
            // Without any column, the error would be about the number of rows.
            None if is_unrelated => values.push(vec![Value::Null; cells.len()]),
            None => {
                ignored.push(name);
                continue;
            }
        }
        names.push(name);
    }
    Ok(Rows {
        values: TableRows::new(FIELD, names, values)?,
        is_raw,
        shapes,
        ignored,
    })
}

fn column(name: &str, mut cells: Vec<Json>, data_type: DataType) -> Result<Vec<Value>, Failure> {
    if data_type == DataType::Float64 {
        // This is how pandas writes booleans to CSV.
        for cell in cells
            .iter_mut()
            .filter(|it| matches!(it.as_str(), Some("True" | "False")))
        {
            *cell = Json::Bool(cell == "True");
        }
    }
    let values = covey_files::column_from_json(name, &cells, Some(data_type), None)
        .into_iter()
        .enumerate();
    let invalid = |row, reason| Failure::invalid(FIELD, format!("column `{name}` of row {row}: {reason}"));
    values
        .map(|(row, value)| value.map_err(|reason| invalid(row, reason)))
        .collect()
}
