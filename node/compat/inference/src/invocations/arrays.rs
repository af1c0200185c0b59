//! Recognizes a request that is a single row with an array in it.
//!
//! If a signature has an array column, MLflow reads `{"inputs": {"embedding": [1, 2, 3], "age": 5}}` as one row. Otherwise, each list
//! has one value per row. A version does not record that signature, so the shape decides: a list of rows is nested one level deeper.

use covey_serving::RequestSchema;
use covey_state::DataType;
use serde_json::{Map, Value as Json};

/// Whether an object holds the values of one row, rather than columns.
pub(super) fn is_one_row(named: &Map<String, Json>, schema: &RequestSchema) -> bool {
    named.iter().any(|(name, value)| {
        value
            .as_array()
            .is_some_and(|items| is_one_array(name, items, schema))
    })
}

/// The name of the model's only input, if that is an array and `items` are its value in one row.
pub(super) fn only_input(items: &[Json], schema: &RequestSchema) -> Option<String> {
    let spec = schema.spec();
    let name = &spec.typed.as_ref()?.tensors.first()?.name;
    let is_only = spec.signature.len() > 1 && spec.signature.iter().all(|field| field.feature() == name);
    (is_only && is_one_array(name, items, schema)).then(|| name.clone())
}

/// Whether `name` is an array input, and `items` are its value in one row.
fn is_one_array(name: &str, items: &[Json], schema: &RequestSchema) -> bool {
    let mut service_inputs = schema.service_inputs.iter().flatten();
    if let Some((_, data_type)) = service_inputs.find(|(input, _)| input == name) {
        // Strings and nulls may be whole vectors.
        return matches!(data_type, DataType::Vector(_)) && items.iter().any(Json::is_number);
    }
    let spec = schema.spec();
    let is_scalar = spec.signature.iter().any(|field| field.name == name);
    if is_scalar || !spec.signature.iter().any(|field| field.feature() == name) {
        return false;
    }
    if !items.iter().any(Json::is_array) {
        return !items.is_empty();
    }
    let levels = std::iter::successors(Some(items), |level| level.first()?.as_array().map(Vec::as_slice));
    let shape: Vec<u64> = levels.map(|level| level.len() as u64).collect();
    let mut tensors = spec.typed.iter().flat_map(|typed| &typed.tensors);
    tensors.any(|tensor| tensor.name == name && tensor.shape == shape)
}
