//! The models whose aliases serve as registers and lists, with enough versions that each value is written only once.
//!
//! The model is linear: it predicts `1 + 2 x` from the value x of the service `cell`, so that the checker can recompute its
//! predictions.

use std::time::Duration;

use anyhow::{Result, bail};
use covey_proto::v1;
use covey_proto::v1::registry_client::RegistryClient;
use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::json;

use super::catalog::{CELL_VALUE, CELLS};
use crate::fleet::Fleet;
use crate::waiting::retry_request;

/// The names of the models, which determine their groups.
pub(super) const MODELS: [&str; 3] = ["north", "east", "south"];
/// The number of versions of each model; they are numbered from 1.
pub(super) const VERSIONS: u64 = 24;
/// The number of versions that are created concurrently.
const CREATE_CONCURRENCY: usize = 4;
/// Time limit for creating a version.
const CREATE_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates the models and their versions.
pub(super) async fn create(fleet: &Fleet) -> Result<()> {
    let artifact = upload(fleet).await?;
    stream::iter(MODELS)
        .map(|model| create_with_versions(fleet, model, &artifact))
        .buffer_unordered(CREATE_CONCURRENCY)
        .try_collect::<Vec<()>>()
        .await
        .map(|_| ())
}

async fn create_with_versions(fleet: &Fleet, model: &'static str, artifact: &v1::Artifact) -> Result<()> {
    let condition = format!("model `{model}` is created");
    retry_request(&condition, CREATE_TIMEOUT, async || {
        let request = v1::CreateModelRequest {
            name: model.to_owned(),
            description: String::new(),
        };
        Ok(RegistryClient::new(fleet.channel(1)?)
            .create_model(request)
            .await?)
    })
    .await?;
    for expected in 1..=VERSIONS {
        let condition = format!("version {expected} of `{model}` is created");
        let created = retry_request(&condition, CREATE_TIMEOUT, async || {
            let request = v1::CreateVersionRequest {
                model: model.to_owned(),
                spec: Some(spec(artifact)),
            };
            Ok(RegistryClient::new(fleet.channel(1)?)
                .create_version(request)
                .await?)
        })
        .await?;
        if created.number < expected {
            bail!(
                "version {expected} of `{model}` was given the number {}",
                created.number
            );
        }
    }
    Ok(())
}

/// A version of the linear model with this file.
pub(super) fn spec(artifact: &v1::Artifact) -> v1::VersionSpec {
    v1::VersionSpec {
        artifacts: vec![artifact.clone()],
        algorithm: "linear_regression".to_owned(),
        signature: vec![v1::SignatureField {
            name: CELL_VALUE.to_owned(),
            kind: v1::FeatureKind::Numeric.into(),
        }],
        service: CELLS.to_owned(),
        ..v1::VersionSpec::default()
    }
}

async fn upload(fleet: &Fleet) -> Result<v1::Artifact> {
    let bytes = linear_model().to_string();
    retry_request("the model's file is stored", CREATE_TIMEOUT, async || {
        let part = v1::UploadArtifactRequest {
            name: "model.json".to_owned(),
            data: bytes.clone().into(),
        };
        let mut registry = RegistryClient::new(fleet.channel(1)?);
        Ok(registry.upload_artifact(stream::iter([part])).await?)
    })
    .await
}

/// The linear model in the format of a model file.
pub(super) fn linear_model() -> serde_json::Value {
    json!({
        "format_version": 1,
        "algorithm": {"LinearRegression": {"l2": 0.0}},
        "features": [{"name": CELL_VALUE, "kind": "Numeric"}],
        "label": null,
        "output": "Number",
        "preprocessor": {
            "features": [{"Numeric": {"name": CELL_VALUE, "mean": 0.0, "scale": 1.0, "missing": false}}]
        },
        "parameters": {"Linear": {"intercept": 1.0, "weights": [2.0]}},
        "metrics": {}
    })
}
