//! A node's background services and the routes of its client port.

use covey_auth::{AuditBuffer, Authorizer, run_audit_flusher};
use covey_drift::Tallies;
use covey_http::{AdmissionControl, Health};
use covey_inference::InferenceApi;
use covey_membership::{Membership, durability, upgrade, verify};
use covey_ops::{alerts, erasure};
use covey_runtime::artifacts;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::supervisor::RootSupervisor;
use covey_training::pipelines;
use tonic::service::Routes;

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
    root.run("sources", move || covey_ingest::sources::run_readers(ctx.clone()));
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
    let predict = covey_batch::pipeline_step(context.clone(), authorizer.clone());
    pipelines::spawn(context, authorizer, predict).await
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
    root.run("recovered groups", move || covey_ops::repair::run(ctx.clone()));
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

/// The routes of the client port, and its health service.
pub(super) async fn public_routes(
    context: &Context,
    membership: &Membership,
    gate: AdmissionControl,
) -> anyhow::Result<(Health, Routes)> {
    let (health, services) = Health::serving().await;
    let services = covey_api::routes::add_public(services, context, membership, gate.authorizer());
    let services = InferenceApi::new(context.clone())
        .add_to(services)
        .into_axum_router()
        .merge(covey_mlflow::routes(context.clone()))
        .merge(covey_feast::routes(context.clone()));
    let services = Routes::from(services);
    Ok((health, covey_http::public_routes(services, gate)?))
}
