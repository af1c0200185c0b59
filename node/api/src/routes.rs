//! The routes of the gRPC services.
//!
//! A generated server and its handlers are compiled in the crate that adds it to a router, so that happens only here.

use axum::Router;
use covey_http::AdmissionControl;
use covey_membership::Membership;
use covey_proto::v1::access_server::AccessServer;
use covey_proto::v1::alerting_server::AlertingServer;
use covey_proto::v1::audit_server::AuditServer;
use covey_proto::v1::definitions_server::DefinitionsServer;
use covey_proto::v1::monitoring_server::MonitoringServer;
use covey_proto::v1::projects_server::ProjectsServer;
use covey_proto::v1::registry_server::RegistryServer;
use covey_proto::v1::serving_server::ServingServer;
use covey_proto::v1::sources_server::SourcesServer;
use covey_proto::v1::tracking_server::TrackingServer;
use covey_proto::v1::training_server::TrainingServer;
use covey_runtime::context::Context;
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use tonic::service::Routes;

use crate::access::AccessApi;
use crate::alerting::AlertingApi;
use crate::cluster::ClusterApi;
use crate::definitions::DefinitionsApi;
use crate::features::FeaturesApi;
use crate::flight::FlightApi;
use crate::monitoring::MonitoringApi;
use crate::node_peer::NodePeerApi;
use crate::projects::ProjectsApi;
use crate::registry::RegistryApi;
use crate::serving::ServingApi;
use crate::sources::SourcesApi;
use crate::tracking::TrackingApi;
use crate::training::TrainingApi;

/// Sets the common size limit for the messages of a service. A macro, because the generated types share no trait for it.
macro_rules! sized {
    ($service:expr) => {
        $service
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    };
}

/// The routes of the peer port: consensus, calls between nodes, and the service through which new nodes join.
pub fn peer(context: &Context, membership: &Membership, gate: AdmissionControl) -> Routes {
    let node_peer = NodePeerApi::server(context.clone(), membership.clone());
    let cluster = ClusterApi::new(context.clone(), membership.clone()).cluster();
    let rpc_routes =
        covey_http::with_admission(Routes::new(node_peer).add_service(cluster), gate.for_peers());
    let consensus = Routes::new(context.groups.host().peer_service()).into_axum_router();
    // Consensus streams have no caller and no deadline, so they bypass the admission middleware.
    Routes::from(rpc_routes.into_axum_router().merge(consensus.reset_fallback()))
}

/// Adds the services of the client port to `routes`. The caller must put them behind admission control.
pub fn add_public(
    routes: Routes,
    context: &Context,
    membership: &Membership,
    gate: &AdmissionControl,
) -> Routes {
    let cluster = ClusterApi::new(context.clone(), membership.clone());
    let access = AccessApi::new(context.clone(), gate.authorizer().clone());
    let services = routes
        .add_service(AccessServer::new(access.clone()))
        .add_service(AuditServer::new(access))
        .add_service(cluster.cluster())
        .add_service(cluster.admin())
        .add_service(AlertingServer::new(AlertingApi::new(context.clone())))
        .add_service(FeaturesApi::server(context.clone()))
        .add_service(FlightApi::server(context.clone()))
        .add_service(ProjectsServer::new(ProjectsApi::new(context.clone())))
        .add_service(SourcesServer::new(SourcesApi::new(context.clone())))
        .add_service(sized!(RegistryServer::new(RegistryApi::new(context.clone()))))
        .add_service(sized!(TrainingServer::new(TrainingApi::new(context.clone()))))
        .add_service(sized!(ServingServer::new(ServingApi::new(context.clone()))))
        .add_service(sized!(MonitoringServer::new(MonitoringApi::new(context.clone()))))
        .add_service(sized!(TrackingServer::new(TrackingApi::new(context.clone()))));
    let with_definitions = |api| {
        services
            .clone()
            .add_service(sized!(DefinitionsServer::new(DefinitionsApi::new(
                context.clone(),
                api
            ))))
    };
    // `Apply` calls a copy of the services, which avoids a reference cycle.
    let api = covey_http::with_admission(with_definitions(Router::new()), gate.clone());
    with_definitions(api.into_axum_router())
}
