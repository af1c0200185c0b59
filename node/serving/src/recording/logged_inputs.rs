//! The inputs of predictions with an id, for the prediction log.

use covey_drift::LoggedColumns;
use covey_ml::frame::{ColumnValues, Frame};
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::monitoring::prediction_log::ServedColumn;
use covey_state::{DataType, Value};

/// The inputs of a model's predictions. For a model with a feature service, these are the features that were read for the rows
/// `request_rows`; otherwise the inputs of the request.
pub(crate) fn collect(
    plan: Option<&ServicePlan>,
    request_rows: &TableRows,
    features: &TableRows,
    inputs: &Frame,
) -> LoggedColumns {
    let scalars = match plan {
        Some(plan) => from_service(plan, request_rows, features),
        None => from_inputs(inputs),
    };
    let mut logged = crate::recording::logged_vectors::add(scalars, plan, features, inputs);
    let name = plan.and_then(|plan| plan.fingerprint_column.as_deref());
    logged
        .features
        .extend(name.map(|name| ServedColumn::of_fingerprints(name, request_rows.len())));
    logged
}

/// The request keys and feature vectors of a feature service, with the types of their views. Omits vectors, lists and bytes.
fn from_service(plan: &ServicePlan, request_rows: &TableRows, features: &TableRows) -> LoggedColumns {
    let mut keys: Vec<ServedColumn> = Vec::new();
    for key in plan.request_keys() {
        let is_included =
            features.column(&key.name).is_some() || keys.iter().any(|existing| existing.name == key.name);
        if let Some(values) = request_rows.column(&key.name)
            && !is_included
        {
            keys.push(ServedColumn {
                name: key.name.clone(),
                data_type: key.data_type,
                values: values.to_vec(),
            });
        }
    }
    let types = plan.data_types.iter();
    let columns = features.names().iter().zip(features.columns()).zip(types);
    let columns = columns.filter(|(_, data_type)| data_type.feature_kind().is_some());
    let column = |((name, values), data_type): ((&String, &Vec<Value>), &DataType)| ServedColumn {
        name: name.clone(),
        data_type: *data_type,
        values: values.clone(),
    };
    LoggedColumns {
        keys,
        features: columns.map(column).collect(),
    }
}

/// The inputs from the request, as the model reads them.
fn from_inputs(inputs: &Frame) -> LoggedColumns {
    let number = |number: &f64| if number.is_nan() { Value::Null } else { Value::Float64(*number) };
    let text = |text: Option<&str>| text.map(str::to_owned).map_or(Value::Null, Value::String);
    let columns = inputs.columns().iter().map(|column| {
        let (data_type, values) = match &column.values {
            ColumnValues::Float(numbers) => (DataType::Float64, numbers.iter().map(number).collect()),
            ColumnValues::Text(strings) => (DataType::String, strings.iter().map(text).collect()),
        };
        ServedColumn {
            name: column.name.clone(),
            data_type,
            values,
        }
    });
    LoggedColumns {
        keys: Vec::new(),
        features: columns.collect(),
    }
}

#[cfg(test)]
mod tests {
    use covey_ml::frame::Column;

    use super::*;

    #[test]
    fn inputs_are_logged_as_the_model_reads_them() {
        let columns = vec![
            Column::float("wind", vec![0.1, f64::NAN]),
            Column::text("origin", vec![None, Some("JFK".to_owned())]),
        ];
        let logged = from_inputs(&Frame::new(columns).unwrap());
        assert_eq!(logged.features[0].values, [Value::Float64(0.1), Value::Null]);
        assert_eq!(
            logged.features[1].values,
            [Value::Null, Value::String("JFK".to_owned())]
        );
    }
}
