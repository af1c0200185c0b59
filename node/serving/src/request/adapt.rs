//! Adapts a request to the serving version: rejects it if it specifies another version, and assigns names and types to tensor
//! columns where needed.

use std::borrow::Cow;

use covey_features::online;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_state::registry::{ModelVersion, SignatureField, VersionSpec};
use covey_state::value::FeatureKind;
use covey_state::{DataType, Timestamp, Value};

use crate::request::preparation::PREDICTING;
use crate::request::query::PredictQuery;
use crate::request::vector_tensors;

/// Rejects a request for a version other than the one being served.
pub(crate) fn check_version(query: &PredictQuery, version: &ModelVersion) -> Result<(), Failure> {
    match query.version().filter(|requested| *requested != version.number) {
        None => Ok(()),
        Some(requested) => {
            let name = format!("{} version {requested}", query.deployment);
            Err(Failure::not_found("deployment", name))
        }
    }
}

/// Adapts the request to this version's inputs.
pub(crate) async fn adapt_query<'a>(
    context: &Context,
    caller: &Caller,
    query: &'a PredictQuery,
    version: &ModelVersion,
) -> Result<Cow<'a, PredictQuery>, Failure> {
    check_version(query, version)?;
    check_shapes(query, &version.spec)?;
    let Some(tensors) = query.tensors() else {
        return Ok(Cow::Borrowed(query));
    };
    if query.has_inputs(version) {
        if tensors.in_order {
            check_count(query, version.spec.signature.len())?;
        }
        return Ok(Cow::Borrowed(query));
    }
    let inputs = inputs(context, caller, version).await?;
    let needs_conversion = inputs
        .iter()
        .any(|(_, data_type)| matches!(data_type, DataType::Timestamp | DataType::Vector(_)));
    if !tensors.in_order && !needs_conversion {
        return Ok(Cow::Borrowed(query));
    }
    reserve_copy(context, caller, query)?;
    let rows = if tensors.in_order {
        name_columns(query, &inputs)?
    } else {
        query.rows.clone()
    };
    let vectors = inputs.iter().filter(|(_, it)| matches!(it, DataType::Vector(_)));
    let rows = vectors.fold(rows, |rows, (name, _)| {
        rows.map_column(name, vector_tensors::parse)
    });
    Ok(Cow::Owned(query.with_rows(with_timestamps(rows, &inputs))))
}

/// Rejects a flattened tensor that had another shape than the model's. A model's only tensor may have any name.
fn check_shapes(query: &PredictQuery, spec: &VersionSpec) -> Result<(), Failure> {
    let tensors = spec.typed.as_ref().map_or(&[][..], |it| &it.tensors);
    for given in query.shapes() {
        let expected = tensors
            .iter()
            .find(|it| tensors.len() == 1 || it.name == given.name);
        let is_flat = |shape: &[u64]| given.shape == [shape.iter().product::<u64>()];
        if expected.is_some_and(|it| it.shape == given.shape || is_flat(&it.shape)) {
            continue;
        }
        let text = |shape: &[u64]| shape.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
        // Matches the wording of other servers, which clients recognize.
        let reason = format!(
            "unexpected shape for input '{}' for model '{}'. Expected [-1,{}], got [{},{}]",
            given.name,
            query.deployment,
            text(expected.map_or(&[1], |it| &it.shape)),
            query.rows.len(),
            text(&given.shape)
        );
        return Err(Failure::invalid("inputs", reason));
    }
    Ok(())
}

/// Adapts the request for an ensemble, whose models look up their inputs by name.
pub(crate) async fn adapt_query_by_name<'a>(
    context: &Context,
    caller: &Caller,
    query: &'a PredictQuery,
    version: &ModelVersion,
) -> Result<Cow<'a, PredictQuery>, Failure> {
    let adapted = adapt_query(context, caller, query, version).await?;
    if !query.is_in_order(version) {
        return Ok(adapted);
    }
    reserve_copy(context, caller, query)?;
    Ok(Cow::Owned(
        query.with_rows(name_columns(query, &model_inputs(version))?),
    ))
}

/// Reserves the memory for a copy of the rows.
fn reserve_copy(context: &Context, caller: &Caller, query: &PredictQuery) -> Result<(), Failure> {
    let copy = memory::estimate_table(query.rows.len(), query.rows.columns().len());
    caller.reserve(&context.memory.requests, PREDICTING, copy)
}

/// The names and types of the columns that a request must have: join keys and request features, or the inputs of the model if it has
/// no feature service.
pub(crate) async fn inputs(
    context: &Context,
    caller: &Caller,
    version: &ModelVersion,
) -> Result<Vec<(String, DataType)>, Failure> {
    let Some(service) = version.spec.pinned_service() else {
        return Ok(model_inputs(version));
    };
    let empty = TableRows::default();
    let requested = (Some(version.spec.signature.as_slice()), &empty);
    let plan = online::plan(context, caller, service, requested).await?;
    let inputs = plan.typed_inputs().into_iter();
    Ok(inputs
        .map(|(name, data_type)| (name.to_owned(), data_type))
        .collect())
}

/// The inputs of the model itself, with the types that were recorded for them.
pub(crate) fn typed_inputs(spec: &VersionSpec) -> Vec<(String, DataType)> {
    let input = |field: &SignatureField| (field.name.clone(), spec.input_type(field));
    spec.signature.iter().map(input).collect()
}

/// The inputs of the model itself, as numbers and strings.
pub(crate) fn model_inputs(version: &ModelVersion) -> Vec<(String, DataType)> {
    let signature = version.spec.signature.iter();
    let data_type = |kind| match kind {
        FeatureKind::Numeric => DataType::Float64,
        FeatureKind::Categorical => DataType::String,
    };
    signature
        .map(|field| (field.name.clone(), data_type(field.kind)))
        .collect()
}

/// The columns under the names of the inputs.
fn name_columns(query: &PredictQuery, inputs: &[(String, DataType)]) -> Result<TableRows, Failure> {
    if query.rows.columns().len() != inputs.len() {
        let widths = inputs.iter().map(|(_, it)| vector_tensors::width(*it));
        check_count(query, widths.sum())?;
        return vector_tensors::join(&query.rows, inputs);
    }
    let names = inputs.iter().map(|(name, _)| name.clone());
    TableRows::new("inputs", names.collect(), query.rows.columns().to_vec())
}

/// Rejects a request with the wrong number of columns.
fn check_count(query: &PredictQuery, expected: usize) -> Result<(), Failure> {
    let rows = query.rows.len();
    let actual = query.rows.columns().len();
    if actual == expected {
        return Ok(());
    }
    // Matches the wording of other servers, which clients recognize.
    let reason = format!(
        "unexpected shape for input 'input' for model '{}'. Expected [-1,{expected}], got [{rows},{actual}]",
        query.deployment
    );
    Err(Failure::invalid("inputs", reason))
}

/// The same rows with timestamps where the inputs have them: the protocol has only integers.
fn with_timestamps(rows: TableRows, inputs: &[(String, DataType)]) -> TableRows {
    let timestamps = inputs
        .iter()
        .filter(|(_, data_type)| *data_type == DataType::Timestamp);
    timestamps.fold(rows, |rows, (name, _)| {
        rows.map_column(name, |value| match value {
            Value::Int64(micros) => Value::Timestamp(Timestamp::from_micros(micros)),
            value => value,
        })
    })
}

#[cfg(test)]
mod tests {
    use covey_features::consistency::Freshness;

    use super::*;

    fn inputs() -> Vec<(String, DataType)> {
        vec![
            ("wind".to_owned(), DataType::Float64),
            ("leaves".to_owned(), DataType::Timestamp),
        ]
    }

    fn rows(names: &[&str]) -> TableRows {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let columns = vec![vec![Value::Int64(7)]; names.len()];
        TableRows::new("inputs", names, columns).unwrap()
    }

    fn query(names: &[&str]) -> PredictQuery {
        let rows = (rows(names), false);
        PredictQuery::from_rows("m", rows, Vec::new(), Freshness::Local)
    }

    #[test]
    fn columns_in_order_get_the_names_of_the_inputs() {
        let actual = name_columns(&query(&["input[0]", "input[1]"]), &inputs()).unwrap();
        assert_eq!(actual.names(), ["wind", "leaves"]);
        let error = name_columns(&query(&["input"]), &inputs())
            .unwrap_err()
            .to_string();
        assert!(error.ends_with("Expected [-1,2], got [1,1]"), "{error}");
    }

    #[test]
    fn integers_become_timestamps_only_where_a_timestamp_is_declared() {
        let actual = with_timestamps(rows(&["leaves", "wind"]), &inputs());
        let at = Timestamp::from_micros(7);
        assert_eq!(actual.column("leaves").unwrap(), [Value::Timestamp(at)]);
        assert_eq!(actual.column("wind").unwrap(), [Value::Int64(7)]);
    }
}
