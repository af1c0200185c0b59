//! Model metadata, configuration and statistics as JSON, using the protobuf field names.

use serde_json::{Map, Value as Json, json};

use crate::inference::infer_parameter::ParameterChoice;
use crate::inference::model_metadata_response::TensorMetadata;
use crate::inference::model_version_policy::PolicyChoice;
use crate::inference::{
    DataType, InferStatistics, ModelConfig, ModelInstanceGroup, ModelMetadataResponse, ModelStatistics,
    ModelStatisticsResponse, RepositoryIndexResponse, StatisticDuration, model_instance_group,
};

/// The inputs and outputs of a model.
pub fn metadata(message: &ModelMetadataResponse) -> Json {
    let tensors = |tensors: &[TensorMetadata]| tensors.iter().map(tensor).collect::<Vec<Json>>();
    json!({
        "name": message.name,
        "versions": message.versions,
        "platform": message.platform,
        "inputs": tensors(&message.inputs),
        "outputs": tensors(&message.outputs),
    })
}

fn tensor(tensor: &TensorMetadata) -> Json {
    let mut json = json!({"name": tensor.name, "datatype": tensor.datatype, "shape": tensor.shape});
    if !tensor.parameters.is_empty() {
        let parameter = |choice: Option<&ParameterChoice>| match choice {
            None => Json::Null,
            Some(ParameterChoice::BoolParam(flag)) => json!(flag),
            Some(ParameterChoice::Int64Param(number)) => json!(number),
            Some(ParameterChoice::Uint64Param(number)) => json!(number),
            Some(ParameterChoice::DoubleParam(number)) => json!(number),
            Some(ParameterChoice::StringParam(text)) => json!(text),
        };
        let parameters = tensor.parameters.iter();
        let parameters =
            parameters.map(|(name, value)| (name.clone(), parameter(value.parameter_choice.as_ref())));
        json["parameters"] = Json::Object(parameters.collect());
    }
    json
}

/// The configuration of a model.
pub fn config(message: &ModelConfig) -> Json {
    let tensor = |name: &str, data_type: i32, dims: &[i64]| {
        let data_type = DataType::try_from(data_type).unwrap_or_default();
        json!({"name": name, "data_type": data_type.as_str_name(), "dims": dims})
    };
    let inputs = message.input.iter();
    let inputs = inputs.map(|input| tensor(&input.name, input.data_type, &input.dims));
    let outputs = message.output.iter();
    let outputs = outputs.map(|output| tensor(&output.name, output.data_type, &output.dims));
    let group = |group: &ModelInstanceGroup| {
        let kind = model_instance_group::Kind::try_from(group.kind).unwrap_or_default();
        json!({"name": group.name, "kind": kind.as_str_name(), "count": group.count})
    };
    let versions = message.version_policy.as_ref();
    let versions = versions.and_then(|policy| policy.policy_choice.as_ref());
    let versions = versions.map(|PolicyChoice::Specific(specific)| &specific.versions);
    let parameters = message.parameters.iter();
    let parameters: Map<String, Json> = parameters
        .map(|(name, value)| (name.clone(), json!({"string_value": value.string_value})))
        .collect();
    let decoupled = message
        .model_transaction_policy
        .is_some_and(|policy| policy.decoupled);
    json!({
        "name": message.name,
        "platform": message.platform,
        "backend": message.backend,
        "version_policy": {"specific": {"versions": versions}},
        "max_batch_size": message.max_batch_size,
        "input": inputs.collect::<Vec<Json>>(),
        "output": outputs.collect::<Vec<Json>>(),
        "instance_group": message.instance_group.iter().map(group).collect::<Vec<Json>>(),
        "parameters": parameters,
        "model_transaction_policy": {"decoupled": decoupled},
        "response_cache": {"enable": message.response_cache.is_some_and(|cache| cache.enable)},
    })
}

/// A node's inference statistics.
pub fn statistics(message: &ModelStatisticsResponse) -> Json {
    let models = message.model_stats.iter().map(model_statistics);
    json!({ "model_stats": models.collect::<Vec<Json>>() })
}

fn model_statistics(model: &ModelStatistics) -> Json {
    let duration = |duration: &Option<StatisticDuration>| {
        let StatisticDuration { count, ns } = duration.unwrap_or_default();
        json!({"count": count, "ns": ns})
    };
    let stats = model.inference_stats.unwrap_or_default();
    let InferStatistics {
        success,
        fail,
        queue,
        compute_input,
        compute_infer,
        compute_output,
        cache_hit,
        cache_miss,
    } = &stats;
    json!({
        "name": model.name,
        "version": model.version,
        "last_inference": model.last_inference,
        "inference_count": model.inference_count,
        "execution_count": model.execution_count,
        "inference_stats": {
            "success": duration(success),
            "fail": duration(fail),
            "queue": duration(queue),
            "compute_input": duration(compute_input),
            "compute_infer": duration(compute_infer),
            "compute_output": duration(compute_output),
            "cache_hit": duration(cache_hit),
            "cache_miss": duration(cache_miss),
        },
        "response_stats": {},
        "batch_stats": [],
        "memory_usage": [],
    })
}

/// The deployments with their states.
pub fn index(message: &RepositoryIndexResponse) -> Json {
    let models = message.models.iter().map(|model| {
        json!({
            "name": model.name,
            "version": model.version,
            "state": model.state,
            "reason": model.reason,
        })
    });
    models.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::inference::datatype::Datatype;
    use crate::convert::inference::model::ServedModel;

    #[test]
    fn model_json_uses_protobuf_field_names() {
        let model = ServedModel {
            name: "delays".to_owned(),
            versions: vec![3],
            algorithm: "lightgbm".to_owned(),
            model: "delay".to_owned(),
            inputs: vec![("wind".to_owned(), Datatype::Fp64)],
            raw_inputs: vec!["wind".to_owned()],
            output_names: vec!["a".to_owned(), "b".to_owned()],
            classes: true,
            columns: Vec::new(),
            computed: Vec::new(),
            replicas: 2,
            rows_max: 10_000,
            service: None,
        };
        let metadata = metadata(&ModelMetadataResponse::from(&model));
        let wind = json!({"name": "wind", "datatype": "FP64", "shape": [-1, 1]});
        assert_eq!(metadata["inputs"], json!([wind]));
        assert_eq!(metadata["outputs"][1]["parameters"]["names"], "[\"a\",\"b\"]");
        let config = config(&ModelConfig::from(&model));
        assert_eq!(
            config["input"][0],
            json!({"name": "wind", "data_type": "TYPE_FP64", "dims": [1]})
        );
        assert_eq!(config["instance_group"][0]["kind"], "KIND_CPU");
        assert_eq!(config["version_policy"]["specific"]["versions"], json!([3]));
        assert_eq!(config["parameters"]["model"]["string_value"], "delay");
    }

    #[test]
    fn statistics_without_values_are_zero() {
        let message = ModelStatisticsResponse {
            model_stats: vec![ModelStatistics::default()],
        };
        let stats = statistics(&message);
        let zero = json!({"count": 0, "ns": 0});
        assert_eq!(stats["model_stats"][0]["inference_stats"]["queue"], zero);
    }
}
