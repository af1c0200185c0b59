//! The model repository API, backed by deployments.

use tonic::Status;

use crate::inference::repository_index_response::ModelIndex;
use crate::inference::{RepositoryIndexResponse, RepositoryModelLoadRequest, RepositoryModelUnloadRequest};
use crate::v1;

/// The deployments with their states; if `ready`, only those that can predict.
pub fn index(deployments: &[v1::Deployment], ready: bool) -> RepositoryIndexResponse {
    const READY: &str = "READY";
    let models = deployments.iter().map(entry);
    RepositoryIndexResponse {
        models: models.filter(|model| !ready || model.state == READY).collect(),
    }
}

fn entry(deployment: &v1::Deployment) -> ModelIndex {
    let replicas = || deployment.replicas.iter();
    let version = replicas()
        .filter(|replica| replica.state == "ready")
        .map(|replica| replica.version)
        .max();
    let reason = replicas().map(|replica| replica.error.as_str());
    let reason = reason
        .filter(|reason| !reason.is_empty())
        .max()
        .unwrap_or_default();
    let state = match (version, reason) {
        (Some(_), _) => "READY",
        (None, "") => "LOADING",
        (None, _) => "UNAVAILABLE",
    };
    ModelIndex {
        name: deployment
            .spec
            .as_ref()
            .map_or_else(String::new, |spec| spec.name.clone()),
        version: version.map_or_else(String::new, |version| version.to_string()),
        state: state.to_owned(),
        reason: reason.to_owned(),
    }
}

/// Returns the name of the model to load. Rejects a model embedded in the request.
pub fn to_load(request: RepositoryModelLoadRequest) -> Result<String, Status> {
    if let Some(parameter) = request.parameters.keys().next() {
        let reason = format!(
            "load parameter '{parameter}' is not supported: register the model with `covey model import` and load it by its name"
        );
        return Err(Status::unimplemented(reason));
    }
    pick_model_name(request.repository_name, request.model_name)
}

/// The name of the model to unload. No model depends on another one, so parameters are ignored.
pub fn to_unload(request: RepositoryModelUnloadRequest) -> Result<String, Status> {
    pick_model_name(request.repository_name, request.model_name)
}

/// KServe clients send the model name in the first field; all others use the second.
fn pick_model_name(first: String, second: String) -> Result<String, Status> {
    match (first.is_empty(), second.is_empty()) {
        (true, false) => Ok(second),
        (false, true) => Ok(first),
        (true, true) => Err(Status::invalid_argument("the request names no model")),
        (false, false) => Err(Status::unimplemented(
            "'repository_name' specification is not supported",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(name: &str, replicas: &[(&str, u64, &str)]) -> v1::Deployment {
        let replica = |(state, version, error): &(&str, u64, &str)| v1::Replica {
            state: (*state).to_owned(),
            version: *version,
            error: (*error).to_owned(),
            ..v1::Replica::default()
        };
        v1::Deployment {
            spec: Some(v1::DeploymentSpec {
                name: name.to_owned(),
                ..v1::DeploymentSpec::default()
            }),
            replicas: replicas.iter().map(replica).collect(),
            ..v1::Deployment::default()
        }
    }

    #[test]
    fn a_model_is_ready_as_soon_as_one_replica_is() {
        let deployments = [
            deployment(
                "a",
                &[("starting", 0, ""), ("ready", 3, "version 4 cannot be read")],
            ),
            deployment("b", &[("starting", 0, "")]),
            deployment("c", &[("starting", 0, "no such alias")]),
        ];
        let all = index(&deployments, false).models;
        let states: Vec<(&str, &str)> = all
            .iter()
            .map(|model| (model.state.as_str(), model.version.as_str()))
            .collect();
        assert_eq!(states, [("READY", "3"), ("LOADING", ""), ("UNAVAILABLE", "")]);
        assert_eq!(all[2].reason, "no such alias");
        assert_eq!(index(&deployments, true).models, all[..1]);
    }

    #[test]
    fn model_name_is_accepted_in_either_field() {
        let name = |first: &str, second: &str| pick_model_name(first.to_owned(), second.to_owned());
        assert_eq!(name("", "m").unwrap(), "m");
        assert_eq!(name("m", "").unwrap(), "m");
        assert_eq!(name("r", "m").unwrap_err().code(), tonic::Code::Unimplemented);
        assert_eq!(name("", "").unwrap_err().code(), tonic::Code::InvalidArgument);
    }
}
