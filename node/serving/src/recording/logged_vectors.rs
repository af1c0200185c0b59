//! Keeps the vectors that a model has read whole in the prediction log, instead of as one column per component.

use covey_drift::LoggedColumns;
use covey_ml::Frame;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::monitoring::prediction_log::ServedColumn;
use covey_state::registry::component;
use covey_state::{DataType, Value};

/// Adds to `logged` the vectors among `features` that `inputs` has components of, and the vectors and lists of the request.
pub(crate) fn add(
    mut logged: LoggedColumns,
    plan: Option<&ServicePlan>,
    features: &TableRows,
    inputs: &Frame,
) -> LoggedColumns {
    let read = component::vectors(inputs.columns().iter().map(|column| column.name.as_str()));
    let read = read
        .iter()
        .map(|(name, dimension)| (name, DataType::Vector(*dimension)));
    let requested = plan.into_iter().flat_map(|plan| &plan.request);
    let requested = requested.map(|feature| (&feature.name, feature.data_type));
    for (name, data_type) in read.chain(requested.filter(|(_, it)| it.feature_kind().is_none())) {
        let is_logged = logged.features.iter().any(|column| column.name == *name);
        let is_split = features.column(&component::name(name, 0)).is_some();
        if is_logged || is_split {
            continue;
        }
        let is_scalar = |value: &Value| value.data_type().is_some_and(|found| !found.is_sequence());
        let values = features.column(name);
        let Some(values) = values.filter(|values| !values.iter().any(is_scalar)) else {
            continue;
        };
        // A row whose value does not fit has no prediction, and is not logged.
        let convert = |value: &Value| value.provided_as(data_type).unwrap_or(Value::Null);
        logged
            .features
            .retain(|column| component::feature(&column.name) != name.as_str());
        logged.features.push(ServedColumn {
            name: name.clone(),
            data_type,
            values: values.iter().map(convert).collect(),
        });
    }
    logged
}
