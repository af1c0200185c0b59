//! The columns that a deployment's model expects: their names, types and roles.

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_files::{Batch, ColumnTypes};
use covey_proto::convert::declared_type;
use covey_proto::v1;
use covey_proto::v1::deployment_spec::Target;
use covey_proto::v1::ensemble::{self, Choice, Member};
use covey_proto::v1::get_version_request::Which;
use covey_proto::v1::value::Kind;
use covey_state::registry::component;
use covey_state::value::FeatureKind;
use covey_state::{DataType, Value};

use crate::commands::deploy;
use crate::commands::feature::{catalog, key_names, request_types};
use crate::commands::model::version_of;

/// The default as-of timestamp column.
const EVENT_TIME: &str = "event_time";

/// The columns of a deployment's rows.
pub(super) struct Inputs {
    /// The types by name of join keys and request features, or of the model's own inputs; of the ids; and of the event time.
    pub(super) types: ColumnTypes,
    /// The join keys. A row in which all of them are empty is skipped.
    pub(super) keys: Vec<String>,
    /// The column with the time of a row, unless it is only an input of the model.
    pub(super) time: Option<String>,
    /// Whether that column is also an input of the model.
    pub(super) time_is_input: bool,
    /// The model's numeric inputs, if the rows hold the model's inputs themselves.
    numeric: Vec<String>,
    id_column: Option<String>,
    /// Whether the column of ids is also an input of the model.
    pub(super) id_is_input: bool,
    /// Whether the model declares any inputs.
    is_declared: bool,
}

impl Inputs {
    /// The inputs that the version served by the deployment declares.
    pub(super) async fn for_deployment(
        client: &Client,
        deployment: &str,
        raw: bool,
        id_column: Option<&str>,
        time_column: Option<&str>,
    ) -> Result<Self, CliError> {
        let deployment = deploy::find(client, deployment).await?;
        let signature = deployment.signature.clone();
        let version = served_version(client, deployment).await?;
        let mut inputs = Self {
            types: ColumnTypes::new(),
            keys: Vec::new(),
            time: None,
            time_is_input: false,
            numeric: Vec::new(),
            id_column: id_column.map(str::to_owned),
            id_is_input: false,
            is_declared: false,
        };
        if raw {
            let vectors = component::vectors(version.signature.iter().map(|field| field.name.as_str()));
            let vectors = vectors
                .into_iter()
                .map(|(name, dimension)| (name, DataType::Vector(dimension)));
            inputs.types.extend(vectors);
            for field in version.signature {
                let is_text = field.kind() == v1::FeatureKind::Categorical;
                if !is_text {
                    inputs.numeric.push(field.name.clone());
                }
                let data_type = if is_text { DataType::String } else { DataType::Float64 };
                inputs.types.insert(field.name, data_type);
            }
        } else if signature.is_none() {
            let catalog = catalog(client).await?;
            inputs.types = request_types(&catalog, &version.service);
            inputs.keys = key_names(&catalog, &version.service);
        }
        let signature = signature
            .filter(|signature| signature.raw == raw)
            .unwrap_or_default();
        for input in signature.inputs.into_iter().chain(signature.candidate_inputs) {
            let data_type = declared_type(input.data_type, input.element, input.dimension).ok();
            if input.join_key {
                inputs.keys.push(input.name.clone());
            }
            inputs
                .types
                .extend(data_type.map(|data_type| (input.name, data_type)));
        }
        inputs.is_declared = !inputs.types.is_empty();
        if let Some(ids) = id_column {
            inputs.id_is_input = inputs.types.contains_key(ids);
            // IDs are strings, even if they look like numbers.
            inputs.types.entry(ids.to_owned()).or_insert(DataType::String);
        }
        let time = time_column.unwrap_or(EVENT_TIME);
        inputs.time_is_input = inputs.types.contains_key(time);
        if time_column.is_some() || !inputs.time_is_input {
            inputs.types.entry(time.to_owned()).or_insert(DataType::Timestamp);
            inputs.time = Some(time.to_owned());
        }
        Ok(inputs)
    }

    /// Adds the columns of the stream or view that the rows are recorded in. Their types take precedence.
    pub(super) fn add_event_columns(&mut self, types: ColumnTypes) {
        self.id_is_input |= self.id_column.as_ref().is_some_and(|it| types.contains_key(it));
        self.types.extend(types);
    }

    /// Converts booleans and timestamps to numbers for numeric inputs, and marks rows with an empty event time as invalid if
    /// `is_timed`.
    pub(super) fn finish(&self, batch: &mut Batch, is_timed: bool) {
        // The model sees true as 1 and a timestamp as a number, as in training.
        let is_read_as_number = |data_type: &DataType| {
            data_type.feature_kind() == Some(FeatureKind::Numeric) && !data_type.is_number()
        };
        for data_type in DataType::SCALARS.into_iter().filter(is_read_as_number) {
            for name in &self.numeric {
                batch.reparse(name, data_type);
            }
        }
        if let Some(ids) = &self.id_column
            && !self.id_is_input
        {
            batch.reparse(ids, DataType::String);
        }
        let Some(time) = &self.time else {
            return;
        };
        if !is_timed {
            batch.clear_errors(time);
            return;
        }
        for row in 0..batch.rows() {
            if batch
                .column(time)
                .is_some_and(|column| column[row] == Value::Null)
            {
                let reason = "it is empty; provide a timestamp, or omit the column to use the current time";
                batch.mark_invalid(row, time, reason);
            }
        }
    }

    /// Removes columns that the model does not declare, and returns their names. Fails if no columns remain.
    pub(super) fn keep_declared(&self, rows: &mut Batch) -> Result<Vec<String>, CliError> {
        let is_undeclared = |name: &&String| self.is_declared && !self.types.contains_key(*name);
        let others: Vec<String> = rows.names.iter().filter(is_undeclared).cloned().collect();
        for name in &others {
            rows.take(name);
        }
        if others.is_empty() || !rows.names.is_empty() {
            return Ok(others);
        }
        let time = if self.time_is_input { None } else { self.time.as_ref() };
        let ids = if self.id_is_input { None } else { self.id_column.as_ref() };
        let is_read = |name: &&String| Some(*name) != time && Some(*name) != ids;
        let read: Vec<&str> = self.types.keys().filter(is_read).map(String::as_str).collect();
        Err(CliError::rejected(
            format!(
                "the rows have only `{}`, which the model does not use",
                others.join("`, `")
            ),
            format!("provide `{}`", read.join("`, `")),
        ))
    }
}

/// The version that a deployment serves, or else its target.
pub(super) async fn served_version(
    client: &Client,
    deployment: v1::Deployment,
) -> Result<v1::VersionSpec, CliError> {
    let spec = deployment.spec.unwrap_or_default();
    let which = match &spec.target {
        Some(Target::Alias(alias)) => Which::Alias(alias.clone()),
        Some(Target::Version(version)) => Which::Number(*version),
        None => return Ok(v1::VersionSpec::default()),
    };
    let serving = deployment
        .replicas
        .iter()
        .find(|replica| replica.model == spec.model && replica.version > 0);
    let serving = deployment
        .signature
        .map(|signature| signature.version)
        .or(serving.map(|replica| replica.version));
    let version = version_of(client, &spec.model, serving.map_or(which, Which::Number)).await?;
    let version = version.spec.unwrap_or_default();
    match spec.ensemble {
        Some(ensemble) => with_ensemble_inputs(client, &ensemble, version).await,
        None => Ok(version),
    }
}

/// Extends the primary model's spec with the inputs of the other ensemble members.
async fn with_ensemble_inputs(
    client: &Client,
    ensemble: &v1::Ensemble,
    mut primary: v1::VersionSpec,
) -> Result<v1::VersionSpec, CliError> {
    let has_members = !ensemble.steps.is_empty() || ensemble.choice.is_some();
    if !ensemble.service.is_empty() && (has_members || primary.service.is_empty()) {
        primary.service.clone_from(&ensemble.service);
    }
    let mut members: Vec<&Option<Member>> = ensemble.steps.iter().map(|step| &step.member).collect();
    let mut router = None;
    match &ensemble.choice {
        None => {}
        Some(Choice::Average(average)) => members.extend(average.others.iter().map(|other| &other.member)),
        Some(Choice::Switch(switch)) => {
            members.extend(switch.cases.iter().map(|case| &case.member));
            router = Some(switch);
        }
    }
    for member in members.into_iter().flatten() {
        let which = match member.target.clone() {
            Some(ensemble::member::Target::Alias(alias)) => Which::Alias(alias),
            Some(ensemble::member::Target::Version(version)) => Which::Number(version),
            None => continue,
        };
        let version = version_of(client, &member.model, which).await?;
        primary
            .signature
            .extend(version.spec.unwrap_or_default().signature);
    }
    if let Some(switch) =
        router.filter(|switch| primary.signature.iter().all(|field| field.name != switch.feature))
    {
        let value = switch.cases.first().and_then(|case| case.value.clone());
        let is_text = matches!(value.and_then(|value| value.kind), Some(Kind::StringValue(_)));
        let kind = if is_text { v1::FeatureKind::Categorical } else { v1::FeatureKind::Numeric };
        primary.signature.push(v1::SignatureField {
            name: switch.feature.clone(),
            kind: kind.into(),
        });
    }
    let is_step_output = |name: &str| ensemble.steps.iter().any(|step| step.input == name);
    primary
        .signature
        .retain(|field| !is_step_output(component::feature(&field.name)));
    Ok(primary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_without_any_model_input_are_rejected_with_the_expected_columns() {
        let types = [
            ("origin", DataType::String),
            (EVENT_TIME, DataType::Timestamp),
            ("id", DataType::String),
        ];
        let inputs = Inputs {
            types: types.map(|(name, kind)| (name.to_owned(), kind)).into(),
            keys: vec!["origin".to_owned()],
            time: Some(EVENT_TIME.to_owned()),
            time_is_input: false,
            numeric: Vec::new(),
            id_column: Some("id".to_owned()),
            id_is_input: false,
            is_declared: true,
        };
        let rows = |names: &[&str]| Batch {
            names: names.iter().map(|&name| name.to_owned()).collect(),
            columns: vec![Vec::new(); names.len()],
            ..Batch::default()
        };
        let mut more = rows(&["origin", "weather"]);
        inputs.keep_declared(&mut more).unwrap();
        assert_eq!(more.names, ["origin"]);
        let error = inputs
            .keep_declared(&mut rows(&["orgin"]))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("`orgin`") && error.contains("provide `origin`"),
            "{error}"
        );
    }
}
