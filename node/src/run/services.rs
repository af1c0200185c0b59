//! A node's background services and the routes of its two ports.

use covey_api::access::AccessApi;
use covey_api::alerting::AlertingApi;
use covey_api::cluster::ClusterApi;
use covey_api::definitions::DefinitionsApi;
use covey_api::features::FeaturesApi;
use covey_api::flight::FlightApi;
use covey_api::monitoring::MonitoringApi;
use covey_api::node_peer::NodePeerApi;
use covey_api::projects::ProjectsApi;
use covey_api::registry::RegistryApi;
use covey_api::serving::ServingApi;
use covey_api::sources::SourcesApi;
use covey_api::tracking::TrackingApi;
use covey_api::training::TrainingApi;
use covey_auth::{AuditBuffer, Authorizer, run_audit_flusher};
use covey_drift::Tallies;
use covey_http::{AdmissionControl, Health};
use covey_inference::InferenceApi;
use covey_membership::Membership;
use covey_membership::{durability, upgrade, verify};
use covey_ops::{alerts, erasure};
use covey_proto::inference::grpc_inference_service_server::GrpcInferenceServiceServer;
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
use covey_runtime::artifacts;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use covey_runtime::supervisor::RootSupervisor;
use covey_training::pipelines;
use tonic::service::Routes;

/// Sets the common size limit for the messages of a service. A macro, because the generated types share no trait for it.
macro_rules! sized {
    ($service:expr) => {
        $service
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    };
}

/// Starts the background services.
pub(super) async fn spawn(
    context: &Context,
    root: &RootSupervisor,
    observed: AuditBuffer,
    authorizer: Authorizer,
) -> Result<(), Failure> {
    let ctx = context.clone();
    root.run("access", move || run_audit_flusher(ctx.clone(), observed.clone()));
    for issuer in context.config.issuers.all() {
        let issuer = issuer.clone();
        root.run("keys of the identity provider", move || {
            issuer.clone().run_key_refresh()
        });
    }
    spawn_maintenance(context, root);
    let ctx = context.clone();
    root.run("alerts", move || alerts::run_alerting(ctx.clone()));
    let ctx = context.clone();
    root.run("outage alerts", move || alerts::run_outage_alerts(ctx.clone()));
    let ctx = context.clone();
    root.run("alertmanager refresh", move || {
        alerts::run_alertmanager_refresh(ctx.clone())
    });
    let ctx = context.clone();
    root.run("cluster metrics", move || {
        covey_ops::signals::run_exporter(ctx.clone())
    });
    let ctx = context.clone();
    root.run("sources", move || {
        covey_features::sources::run_readers(ctx.clone())
    });
    covey_training::spawn(context).await?;
    let tallies = Tallies::default();
    covey_serving::spawn(context, tallies.clone()).await?;
    covey_drift::spawn(context, tallies).await?;
    covey_batch::spawn(context).await?;
    let ctx = context.clone();
    root.run("batch predictions", move || {
        covey_batch::run_coordinators(ctx.clone())
    });
    let ctx = context.clone();
    root.run("programs", move || {
        covey_training::custom_jobs::run_jobs(ctx.clone())
    });
    pipelines::spawn(context, covey_batch::pipeline_step(context.clone(), authorizer)).await
}

/// Starts the services that maintain stored data.
fn spawn_maintenance(context: &Context, root: &RootSupervisor) {
    let ctx = context.clone();
    root.run("backfill", move || covey_features::backfill::run(ctx.clone()));
    let ctx = context.clone();
    root.run("vector indexes", move || {
        covey_features::vector_index::run(ctx.clone())
    });
    let ctx = context.clone();
    root.run("garbage collection", move || covey_ops::garbage::run(ctx.clone()));
    let ctx = context.clone();
    root.run("backups", move || {
        covey_membership::backup::scheduler::run(ctx.clone())
    });
    let ctx = context.clone();
    root.run("surplus artifacts", move || covey_ops::surplus::run(ctx.clone()));
    let ctx = context.clone();
    root.run("usage", move || covey_ops::cost::run_flusher(ctx.clone()));
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("schema installer", move || {
        covey_features::installer::run(ctx.clone(), stop.clone())
    });
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("clearing of replaced rows", move || {
        covey_features::load::cleanup::run(ctx.clone(), stop.clone())
    });
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("retention", move || {
        covey_features::retention::run(ctx.clone(), stop.clone())
    });
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("artifact repair", move || {
        durability::run_replication_monitor(ctx.clone(), stop.clone())
    });
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("artifact scrub", move || {
        artifacts::run_scrubber(ctx.artifacts.clone(), stop.clone())
    });
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("erasure", move || erasure::run_purger(ctx.clone(), stop.clone()));
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("runs of jobs", move || {
        covey_tracking::work::sync_runs(ctx.clone(), stop.clone())
    });
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("runs of deleted experiments", move || {
        covey_tracking::sweep::run(ctx.clone(), stop.clone())
    });
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("verify", move || verify::run_periodic(ctx.clone(), stop.clone()));
    let (ctx, stop) = (context.clone(), root.stopping());
    root.run("upgrade", move || {
        upgrade::auto_finalize(ctx.clone(), stop.clone())
    });
}

/// The routes of the peer port: consensus, calls between nodes, and the service through which new nodes join.
pub(super) fn peer_routes(context: &Context, membership: &Membership, gate: AdmissionControl) -> Routes {
    let node_peer = NodePeerApi::server(context.clone(), membership.clone());
    let cluster = ClusterApi::new(context.clone()).cluster();
    let rpc_routes =
        covey_http::with_admission(Routes::new(node_peer).add_service(cluster), gate.for_peers());
    let consensus = Routes::new(context.groups.host().peer_service()).into_axum_router();
    // Consensus streams have no caller and no deadline, so they bypass the request middleware (`api/front.rs`).
    Routes::from(rpc_routes.into_axum_router().merge(consensus.reset_fallback()))
}

/// The routes of the client port, and its health service.
pub(super) async fn public_routes(
    context: &Context,
    gate: AdmissionControl,
) -> anyhow::Result<(Health, Routes)> {
    let cluster = ClusterApi::new(context.clone());
    let inference = InferenceApi::new(context.clone());
    let (health, health_service) = Health::serving().await;
    let access = AccessApi::new(context.clone(), gate.authorizer().clone());
    let services = Routes::new(health_service)
        .add_service(AccessServer::new(access.clone()))
        .add_service(AuditServer::new(access))
        .add_service(cluster.cluster())
        .add_service(cluster.admin())
        .add_service(AlertingServer::new(AlertingApi::new(context.clone())))
        .add_service(FeaturesApi::server(context.clone()))
        .add_service(FlightApi::server(context.clone()))
        .add_service(ProjectsServer::new(ProjectsApi::new(context.clone())))
        .add_service(SourcesServer::new(SourcesApi::new(context.clone())))
        .add_service(sized!(DefinitionsServer::new(DefinitionsApi::new(
            context.clone()
        ))))
        .add_service(sized!(RegistryServer::new(RegistryApi::new(context.clone()))))
        .add_service(sized!(TrainingServer::new(TrainingApi::new(context.clone()))))
        .add_service(sized!(ServingServer::new(ServingApi::new(context.clone()))))
        .add_service(sized!(MonitoringServer::new(MonitoringApi::new(context.clone()))))
        .add_service(sized!(TrackingServer::new(TrackingApi::new(context.clone()))))
        .add_service(sized!(GrpcInferenceServiceServer::new(inference.clone())));
    let services = services
        .into_axum_router()
        .merge(FeaturesApi::online_routes(context.clone()))
        .merge(inference.routes())
        .merge(covey_mlflow::routes(context.clone()))
        .merge(covey_feast::routes(context.clone()));
    let services = Routes::from(services);
    Ok((health, covey_http::public_routes(services, gate)?))
}
