//! API clients for the nodes of a cluster. The gRPC clients connect lazily, and have no timeout and no retries.

use covey_client::Client;
use covey_proto::v1::alerting_client::AlertingClient;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::monitoring_client::MonitoringClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_proto::v1::serving_client::ServingClient;
use covey_proto::v1::training_client::TrainingClient;
use tonic::transport::{Channel, Endpoint};

use crate::nodes::Nodes;

impl Nodes {
    /// A client for `user` that starts with the first node and fails over to the others.
    pub async fn client(&self, user: &str) -> Client {
        let mut builder = Client::builder(&self.node(0).endpoint());
        for node in &self.nodes[1..] {
            builder = builder.endpoint(&node.endpoint());
        }
        builder.user(user).connect().await.unwrap()
    }

    /// A channel to the node at a position. Unlike that of `Node::channel`, it has no timeout.
    pub fn channel_without_timeout(&self, position: usize) -> Channel {
        let endpoint = Endpoint::from_shared(self.node(position).endpoint()).unwrap();
        endpoint.connect_lazy()
    }

    /// The `Alerting` service of the node at a position.
    pub fn alerting(&self, position: usize) -> AlertingClient<Channel> {
        AlertingClient::new(self.channel_without_timeout(position))
    }

    /// The `Features` service of the node at a position.
    pub fn features(&self, position: usize) -> FeaturesClient<Channel> {
        FeaturesClient::new(self.channel_without_timeout(position))
    }

    /// The `Monitoring` service of the node at a position.
    pub fn monitoring(&self, position: usize) -> MonitoringClient<Channel> {
        MonitoringClient::new(self.channel_without_timeout(position))
    }

    /// The `Registry` service of the node at a position.
    pub fn registry(&self, position: usize) -> RegistryClient<Channel> {
        RegistryClient::new(self.channel_without_timeout(position))
    }

    /// The `Serving` service of the node at a position.
    pub fn serving(&self, position: usize) -> ServingClient<Channel> {
        ServingClient::new(self.channel_without_timeout(position))
    }

    /// The `Training` service of the node at a position.
    pub fn training(&self, position: usize) -> TrainingClient<Channel> {
        TrainingClient::new(self.channel_without_timeout(position))
    }
}
