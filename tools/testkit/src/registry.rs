//! Model registry calls that many tests share.

use covey_proto::v1;
use covey_proto::v1::registry_client::RegistryClient;
use tonic::Status;
use tonic::transport::Channel;

use crate::nodes::Node;

/// Creates a model without a description through a node, as a minimal write.
pub fn create_model(node: &Node, name: &str) -> impl Future<Output = Result<(), Status>> + use<> {
    let request = v1::CreateModelRequest {
        name: name.to_owned(),
        description: String::new(),
    };
    let mut registry = RegistryClient::new(node.channel());
    async move { registry.create_model(request).await.map(drop) }
}

/// Downloads the content of an artifact.
pub async fn download(mut registry: RegistryClient<Channel>, artifact: v1::Artifact) -> Vec<u8> {
    let request = v1::DownloadArtifactRequest {
        artifact: Some(artifact),
    };
    let mut parts = registry.download_artifact(request).await.unwrap().into_inner();
    let mut bytes = Vec::new();
    while let Some(part) = parts.message().await.unwrap() {
        bytes.extend_from_slice(&part.data);
    }
    bytes
}
