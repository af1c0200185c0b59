//! The inputs of predictions with an id, for the prediction log.

use covey_drift::Ingredients;
use covey_ml::frame::{ColumnValues, Frame};
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::served::ServedColumn;
use covey_state::{DataType, Value};

/// The inputs of a model's predictions. For a model with a feature service, these are the features that were read for the rows
/// `asked`; otherwise the inputs of the request.
pub(super) fn of(
    plan: Option<&ServicePlan>,
    asked: &TableRows,
    features: &TableRows,
    inputs: &Frame,
) -> Ingredients {
    match plan {
        Some(plan) => of_service(plan, asked, features),
        None => of_inputs(inputs),
    }
}

/// The request keys and feature vectors of a feature service, with the types of their views. Omits features that no model reads,
/// such as embeddings.
fn of_service(plan: &ServicePlan, asked: &TableRows, features: &TableRows) -> Ingredients {
    let mut keys: Vec<ServedColumn> = Vec::new();
    for key in plan.views.iter().flat_map(|view| &view.keys) {
        let is_known =
            features.column(&key.name).is_some() || keys.iter().any(|known| known.name == key.name);
        if let Some(values) = asked.column(&key.name).filter(|_| !is_known) {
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
    Ingredients {
        keys,
        features: columns.map(column).collect(),
    }
}

/// The inputs from the request, as the model reads them.
fn of_inputs(inputs: &Frame) -> Ingredients {
    let number = |number: &f64| match number.is_nan() {
        true => Value::Null,
        false => Value::Float64(*number),
    };
    let text = |text: Option<&str>| text.map(str::to_owned).map_or(Value::Null, Value::String);
    let columns = inputs.columns().iter().map(|column| {
        let (data_type, values) = match &column.values {
            ColumnValues::Float(numbers) => (DataType::Float64, numbers.iter().map(number).collect()),
            ColumnValues::Text(texts) => (DataType::String, texts.iter().map(text).collect()),
        };
        ServedColumn {
            name: column.name.clone(),
            data_type,
            values,
        }
    });
    Ingredients {
        keys: Vec::new(),
        features: columns.collect(),
    }
}

#[cfg(test)]
mod tests {
    use covey_ml::frame::Column;

    use super::*;

    #[test]
    fn inputs_are_kept_as_the_model_reads_them() {
        let columns = vec![
            Column::float("wind", vec![0.1, f64::NAN]),
            Column::text("origin", vec![None, Some("JFK".to_owned())]),
        ];
        let kept = of_inputs(&Frame::new(columns).unwrap());
        assert_eq!(kept.features[0].values, [Value::Float64(0.1), Value::Null]);
        assert_eq!(
            kept.features[1].values,
            [Value::Null, Value::String("JFK".to_owned())]
        );
    }
}
