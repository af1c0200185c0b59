//! The registry calls that store and retrieve model versions and their files. Each sends one request, without retries.

use covey_proto::v1;
use covey_proto::v1::registry_client::RegistryClient;
use futures::stream;
use tonic::Response;

use super::{CallError, Client};

/// The size of one message of an upload.
const MESSAGE_BYTES: usize = 256 << 10;

impl Client {
    /// Creates a model unless it exists.
    pub(crate) async fn create_model(&mut self, name: &str) -> Result<v1::Model, CallError> {
        let request = Self::request(v1::CreateModelRequest {
            name: name.to_owned(),
            description: String::new(),
        });
        self.call(async |channel| RegistryClient::new(channel).create_model(request).await)
            .await
    }

    /// Registers the next version of a model.
    pub(crate) async fn create_version(
        &mut self,
        model: &str,
        spec: v1::VersionSpec,
    ) -> Result<v1::ModelVersion, CallError> {
        let request = Self::request(v1::CreateVersionRequest {
            model: model.to_owned(),
            spec: Some(spec),
        });
        self.call(async |channel| RegistryClient::new(channel).create_version(request).await)
            .await
    }

    /// Reads a version by its number.
    pub(crate) async fn get_version(
        &mut self,
        model: &str,
        number: u64,
    ) -> Result<v1::ModelVersion, CallError> {
        let request = Self::request(v1::GetVersionRequest {
            model: model.to_owned(),
            which: Some(v1::get_version_request::Which::Number(number)),
        });
        self.call(async |channel| RegistryClient::new(channel).get_version(request).await)
            .await
    }

    /// Uploads a file and returns its manifest.
    pub(crate) async fn upload(&mut self, name: &str, content: &[u8]) -> Result<v1::Artifact, CallError> {
        let mut name = name.to_owned();
        let messages: Vec<_> = content
            .chunks(MESSAGE_BYTES)
            .map(|data| v1::UploadArtifactRequest {
                name: std::mem::take(&mut name),
                data: data.to_vec().into(),
            })
            .collect();
        let request = Self::request(stream::iter(messages));
        self.call(async |channel| RegistryClient::new(channel).upload_artifact(request).await)
            .await
    }

    /// Downloads a whole file.
    pub(crate) async fn download(&mut self, artifact: &v1::Artifact) -> Result<Vec<u8>, CallError> {
        let request = Self::request(v1::DownloadArtifactRequest {
            artifact: Some(artifact.clone()),
        });
        self.call(async |channel| {
            let mut messages = RegistryClient::new(channel)
                .download_artifact(request)
                .await?
                .into_inner();
            let mut content = Vec::new();
            while let Some(message) = messages.message().await? {
                content.extend_from_slice(&message.data);
            }
            Ok(Response::new(content))
        })
        .await
    }
}
