//! Adapts a request to the serving version: rejects it if it specifies another version, and assigns names and types to tensor
//! columns where needed.

use std::borrow::Cow;

use covey_features::online;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_state::registry::{FeatureKind, ModelVersion};
use covey_state::{DataType, Timestamp, Value};

use super::prepared::PREDICTING;
use super::query::PredictQuery;

/// Rejects a request for a version other than the one being served.
pub(super) fn check_version(query: &PredictQuery, version: &ModelVersion) -> Result<(), Failure> {
    match query.version().filter(|wanted| *wanted != version.number) {
        None => Ok(()),
        Some(wanted) => {
            let name = format!("{} version {wanted}", query.deployment);
            Err(Failure::not_found("deployment", name))
        }
    }
}

/// Adapts the request to this version's inputs.
pub(super) async fn fit<'a>(
    context: &Context,
    caller: &Caller,
    query: &'a PredictQuery,
    version: &ModelVersion,
) -> Result<Cow<'a, PredictQuery>, Failure> {
    check_version(query, version)?;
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
    let has_moments = inputs.iter().any(|(_, of)| *of == DataType::Timestamp);
    if !tensors.in_order && !has_moments {
        return Ok(Cow::Borrowed(query));
    }
    take_copy(context, caller, query)?;
    let rows = match tensors.in_order {
        true => named(query, &inputs)?,
        false => query.rows.clone(),
    };
    Ok(Cow::Owned(query.with_rows(with_timestamps(rows, &inputs))))
}

/// Adapts the request for an ensemble, whose models look up their inputs by name.
pub(super) async fn fit_by_name<'a>(
    context: &Context,
    caller: &Caller,
    query: &'a PredictQuery,
    version: &ModelVersion,
) -> Result<Cow<'a, PredictQuery>, Failure> {
    let fitted = fit(context, caller, query, version).await?;
    if !query.is_in_order(version) {
        return Ok(fitted);
    }
    take_copy(context, caller, query)?;
    Ok(Cow::Owned(query.with_rows(named(query, &own_inputs(version))?)))
}

/// Reserves the memory for a copy of the rows.
fn take_copy(context: &Context, caller: &Caller, query: &PredictQuery) -> Result<(), Failure> {
    let copy = memory::of_table(query.rows.len(), query.rows.columns().len());
    caller.take(&context.memory.requests, PREDICTING, copy)
}

/// The names and types of the columns that a request must have: join keys and request features, or the inputs of the model if it has
/// no feature service.
pub(super) async fn inputs(
    context: &Context,
    caller: &Caller,
    version: &ModelVersion,
) -> Result<Vec<(String, DataType)>, Failure> {
    let Some(service) = &version.spec.service else {
        return Ok(own_inputs(version));
    };
    let nothing = TableRows::default();
    let wanted = (Some(version.spec.signature.as_slice()), &nothing);
    let plan = online::plan(context, caller, service, wanted).await?;
    let inputs = plan.typed_inputs().into_iter();
    Ok(inputs
        .map(|(name, data_type)| (name.to_owned(), data_type))
        .collect())
}

/// The inputs of the model itself.
fn own_inputs(version: &ModelVersion) -> Vec<(String, DataType)> {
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
fn named(query: &PredictQuery, inputs: &[(String, DataType)]) -> Result<TableRows, Failure> {
    check_count(query, inputs.len())?;
    let names = inputs.iter().map(|(name, _)| name.clone());
    TableRows::new("inputs", names.collect(), query.rows.columns().to_vec())
}

/// Rejects a request with the wrong number of columns.
fn check_count(query: &PredictQuery, expected: usize) -> Result<(), Failure> {
    let (rows, given) = (query.rows.len(), query.rows.columns().len());
    if given == expected {
        return Ok(());
    }
    // Matches the wording of other servers, which clients recognize.
    let reason = format!(
        "unexpected shape for input 'input' for model '{}'. Expected [-1,{expected}], got [{rows},{given}]",
        query.deployment
    );
    Err(Failure::invalid("inputs", reason))
}

/// The same rows with timestamps where the inputs have them: the protocol has only integers.
fn with_timestamps(rows: TableRows, inputs: &[(String, DataType)]) -> TableRows {
    let moments = inputs
        .iter()
        .filter(|(_, data_type)| *data_type == DataType::Timestamp);
    moments.fold(rows, |rows, (name, _)| {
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
        PredictQuery::of_rows("m", rows, Vec::new(), Freshness::Local)
    }

    #[test]
    fn columns_in_order_get_the_names_of_the_inputs() {
        let given = named(&query(&["input[0]", "input[1]"]), &inputs()).unwrap();
        assert_eq!(given.names(), ["wind", "leaves"]);
        let refused = named(&query(&["input"]), &inputs()).unwrap_err().to_string();
        assert!(refused.ends_with("Expected [-1,2], got [1,1]"), "{refused}");
    }

    #[test]
    fn integers_become_timestamps_only_where_a_timestamp_is_declared() {
        let given = with_timestamps(rows(&["leaves", "wind"]), &inputs());
        let at = Timestamp::from_micros(7);
        assert_eq!(given.column("leaves").unwrap(), [Value::Timestamp(at)]);
        assert_eq!(given.column("wind").unwrap(), [Value::Int64(7)]);
    }
}
