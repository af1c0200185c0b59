//! The client: one shared transport, and a generated gRPC client for each service on top of it.

use std::time::Duration;

use arrow_flight::flight_service_client::FlightServiceClient;
use covey_proto::v1::access_client::AccessClient;
use covey_proto::v1::admin_client::AdminClient;
use covey_proto::v1::alerting_client::AlertingClient;
use covey_proto::v1::audit_client::AuditClient;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::definitions_client::DefinitionsClient;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::monitoring_client::MonitoringClient;
use covey_proto::v1::projects_client::ProjectsClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_proto::v1::serving_client::ServingClient;
use covey_proto::v1::sources_client::SourcesClient;
use covey_proto::v1::tracking_client::TrackingClient;
use covey_proto::v1::training_client::TrainingClient;

use crate::builder::{Builder, ConnectError};
use crate::transport::Transport;

/// The largest message that the client sends or accepts.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// A client for a cluster. Clones share its connections.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) transport: Transport,
}

macro_rules! service {
    ($(#[$doc:meta])* $name:ident, $client:ident) => {
        $(#[$doc])*
        pub fn $name(&self) -> $client<Transport> {
            $client::new(self.transport.clone())
                .max_decoding_message_size(ANSWER_BYTES_MAX)
                .max_encoding_message_size(ANSWER_BYTES_MAX)
        }
    };
}

impl Client {
    /// Connects to the node at `endpoint`, such as `http://127.0.0.1:7400`, with the default settings.
    pub async fn connect(endpoint: &str) -> Result<Self, ConnectError> {
        Self::builder(endpoint).connect().await
    }

    /// A builder for a client of the node at `endpoint`, to add endpoints or change the default settings.
    pub fn builder(endpoint: &str) -> Builder {
        Builder::new(endpoint)
    }

    /// The timeout of requests that set no deadline of their own.
    pub fn timeout(&self) -> Duration {
        self.transport.timeout()
    }

    /// The project that requests name, if any.
    pub fn project(&self) -> Option<&str> {
        self.transport.project()
    }

    /// A client for another project, on the same connections. See [`Builder::project`].
    #[must_use]
    pub fn in_project(&self, project: &str) -> Self {
        Self {
            transport: self.transport.in_project(project),
        }
    }

    service!(
        /// Nodes, groups and namespaces.
        cluster, ClusterClient
    );
    service!(
        /// The node that receives the request: its version, identity and configuration, and its snapshots.
        admin, AdminClient
    );
    service!(
        /// Projects, and the views that they share.
        projects, ProjectsClient
    );
    service!(
        /// Planning, applying and deleting definitions.
        definitions, DefinitionsClient
    );
    service!(
        /// Alert rules and their alerts.
        alerting, AlertingClient
    );
    service!(
        /// External data sources.
        sources, SourcesClient
    );
    service!(
        /// Arrow Flight access to view rows.
        flight, FlightServiceClient
    );
    service!(
        /// Roles, tokens and permissions.
        access, AccessClient
    );
    service!(
        /// The audit trail.
        audit, AuditClient
    );
    service!(
        /// The feature store: definitions, pushes, online reads, training sets.
        features, FeaturesClient
    );
    service!(
        /// Models, versions, aliases and artifacts.
        registry, RegistryClient
    );
    service!(
        /// Training jobs.
        training, TrainingClient
    );
    service!(
        /// Deployments and predictions.
        serving, ServingClient
    );
    service!(
        /// Drift, labels and pipelines.
        monitoring, MonitoringClient
    );
    service!(
        /// Experiments and runs.
        tracking, TrackingClient
    );
}
