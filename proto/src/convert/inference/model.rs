//! Client-facing deployment metadata: inputs, outputs and versions.

use covey_state::registry::typed::OutputField;

use super::computed::column_datatype;
use super::datatype::Datatype;
use super::outputs::{LABEL, PREDICTION, PROBABILITIES, VALUES};
use crate::inference::infer_parameter::ParameterChoice;
use crate::inference::model_metadata_response::TensorMetadata;
use crate::inference::model_version_policy::{PolicyChoice, Specific};
use crate::inference::{
    DataType, InferParameter, ModelConfig, ModelInput, ModelInstanceGroup, ModelMetadataResponse,
    ModelOutput, ModelParameter, ModelResponseCache, ModelTransactionPolicy, ModelVersionPolicy,
    model_instance_group,
};

/// Marks a variable dimension: the number of rows.
const ANY: i64 = -1;

/// A deployment that is ready to serve.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ServedModel {
    /// The name of the deployment.
    pub name: String,
    /// The versions currently served, in ascending order. The other fields describe the last one.
    pub versions: Vec<u64>,
    /// The algorithm, or the format of an imported model.
    pub algorithm: String,
    /// The registered model.
    pub model: String,
    /// The feature service that yields the model's inputs.
    pub service: Option<String>,
    /// The names and types of the inputs that a request must have.
    pub inputs: Vec<(String, Datatype)>,
    /// The model's raw input names, which a request may use instead.
    pub raw_inputs: Vec<String>,
    /// The output names, if there are several per row.
    pub output_names: Vec<String>,
    /// Whether the outputs are class probabilities.
    pub classes: bool,
    /// The names and types of the outputs that the deployment computes with expressions.
    pub computed: Vec<(String, Datatype)>,
    /// The model's typed columns.
    pub columns: Vec<OutputField>,
    pub replicas: u32,
    /// Maximum rows per request.
    pub rows_max: usize,
}

impl ServedModel {
    /// The framework and the format, as the protocol requires.
    fn platform(&self) -> String {
        format!("covey_{}", self.algorithm)
    }

    /// The name, type and per-row dimensions of each output, in order.
    fn outputs(&self) -> Vec<(&str, Datatype, Vec<i64>)> {
        let width = vec![i64::try_from(self.output_names.len()).unwrap_or(i64::MAX)];
        let mut outputs = vec![(PREDICTION, Datatype::Fp64, Vec::new())];
        match (self.output_names.is_empty(), self.classes) {
            (true, _) => {}
            (false, false) => outputs.push((VALUES, Datatype::Fp64, width)),
            (false, true) => outputs.extend([
                (PROBABILITIES, Datatype::Fp64, width),
                (LABEL, Datatype::Bytes, Vec::new()),
            ]),
        }
        outputs.retain(|(name, ..)| self.columns.iter().all(|column| column.name != *name));
        for column in &self.columns {
            let dims = column.shape.iter().map(|size| size.cast_signed()).collect();
            outputs.push((&column.name, column_datatype(column), dims));
        }
        let computed = self.computed.iter();
        outputs.extend(computed.map(|(name, datatype)| (name.as_str(), *datatype, Vec::new())));
        outputs
    }
}

/// Names as a JSON array.
fn array(names: &[String]) -> String {
    serde_json::json!(names).to_string()
}

impl From<&ServedModel> for ModelMetadataResponse {
    fn from(model: &ServedModel) -> Self {
        let input = |(name, datatype): &(String, Datatype)| TensorMetadata {
            name: name.clone(),
            datatype: datatype.name().to_owned(),
            shape: vec![ANY, 1],
            ..TensorMetadata::default()
        };
        let output = |(name, datatype, dims): (&str, Datatype, Vec<i64>)| {
            let mut tensor = TensorMetadata {
                name: name.to_owned(),
                datatype: datatype.name().to_owned(),
                shape: [vec![ANY], dims].concat(),
                ..TensorMetadata::default()
            };
            if [VALUES, PROBABILITIES].contains(&name) && !model.output_names.is_empty() {
                let names = InferParameter {
                    parameter_choice: Some(ParameterChoice::StringParam(array(&model.output_names))),
                };
                tensor.parameters.insert("names".to_owned(), names);
            }
            tensor
        };
        Self {
            name: model.name.clone(),
            versions: model.versions.iter().map(u64::to_string).collect(),
            platform: model.platform(),
            inputs: model.inputs.iter().map(input).collect(),
            outputs: model.outputs().into_iter().map(output).collect(),
        }
    }
}

impl From<&ServedModel> for ModelConfig {
    fn from(model: &ServedModel) -> Self {
        let input = |(name, datatype): &(String, Datatype)| ModelInput {
            name: name.clone(),
            data_type: DataType::from(*datatype).into(),
            dims: vec![1],
        };
        let output = |(name, datatype, dims): (&str, Datatype, Vec<i64>)| ModelOutput {
            name: name.to_owned(),
            data_type: DataType::from(datatype).into(),
            dims,
        };
        let versions = model.versions.iter().copied().map(i64::try_from);
        let specific = Specific {
            versions: versions.filter_map(Result::ok).collect(),
        };
        let replicas = ModelInstanceGroup {
            name: model.name.clone(),
            count: i32::try_from(model.replicas).unwrap_or(i32::MAX),
            kind: model_instance_group::Kind::Cpu.into(),
        };
        let parameters = [
            ("model", Some(model.model.clone())),
            ("service", model.service.clone()),
            ("raw_inputs", Some(array(&model.raw_inputs))),
            (
                "names",
                (!model.output_names.is_empty()).then(|| array(&model.output_names)),
            ),
        ];
        let parameter = |(name, text): (&str, Option<String>)| {
            let string_value = text?;
            Some((name.to_owned(), ModelParameter { string_value }))
        };
        Self {
            name: model.name.clone(),
            platform: model.platform(),
            version_policy: Some(ModelVersionPolicy {
                policy_choice: Some(PolicyChoice::Specific(specific)),
            }),
            max_batch_size: i32::try_from(model.rows_max).unwrap_or(i32::MAX),
            input: model.inputs.iter().map(input).collect(),
            output: model.outputs().into_iter().map(output).collect(),
            instance_group: vec![replicas],
            parameters: parameters.into_iter().filter_map(parameter).collect(),
            backend: "covey".to_owned(),
            model_transaction_policy: Some(ModelTransactionPolicy { decoupled: false }),
            // Multi-output models are never cached.
            response_cache: Some(ModelResponseCache {
                enable: model.output_names.is_empty(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn model(classes: bool) -> ServedModel {
        ServedModel {
            name: "delays".to_owned(),
            versions: vec![3],
            algorithm: "xgboost".to_owned(),
            inputs: vec![("origin".to_owned(), Datatype::Bytes)],
            output_names: ["early", "late"].map(str::to_owned).to_vec(),
            classes,
            rows_max: 10_000,
            ..ServedModel::default()
        }
    }

    #[test]
    fn metadata_includes_output_names() {
        let metadata = ModelMetadataResponse::from(&model(true));
        assert_eq!(
            (metadata.platform.as_str(), &metadata.versions[..]),
            ("covey_xgboost", &["3".to_owned()][..])
        );
        assert_eq!(metadata.inputs[0].shape, [-1, 1]);
        let outputs: Vec<(&str, &[i64])> = metadata
            .outputs
            .iter()
            .map(|output| (output.name.as_str(), output.shape.as_slice()))
            .collect();
        assert_eq!(
            outputs,
            [
                ("prediction", &[-1][..]),
                ("probabilities", &[-1, 2]),
                ("label", &[-1])
            ]
        );
        let names = metadata.outputs[1].parameters["names"].parameter_choice.clone();
        assert_eq!(
            names,
            Some(ParameterChoice::StringParam("[\"early\",\"late\"]".to_owned()))
        );
    }

    #[test]
    fn the_configuration_has_the_shape_of_one_row() {
        let config = ModelConfig::from(&model(false));
        assert_eq!(
            (config.max_batch_size, &config.input[0].dims[..]),
            (10_000, &[1][..])
        );
        assert_eq!(
            (config.output[1].name.as_str(), &config.output[1].dims[..]),
            ("values", &[2][..])
        );
        assert_eq!(config.input[0].data_type(), DataType::TypeString);
    }
}
