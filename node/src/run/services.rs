//! A node's background services and the routes of its client port.

use covey_api::features::FeaturesApi;
use covey_auth::{AuditBuffer, Authorizer, run_audit_flusher};
use covey_drift::Tallies;
use covey_http::{AdmissionControl, Health, PortRoutes};
use covey_inference::InferenceApi;
use covey_membership::{Membership, durability, upgrade, verify};
use covey_ops::{alerts, erasure};
use covey_runtime::artifacts;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::supervisor::RootSupervisor;
use covey_training::{JobRunner, pipelines};
use futures::future::BoxFuture;
use tonic::service::Routes;

/// A background loop. It is restarted after a panic, and dropped when the node stops.
type Loop = fn(Context) -> BoxFuture<'static, ()>;

const LOOPS: [(&str, Loop); 15] = [
    ("alertmanager refresh", alerts::run_alertmanager_refresh),
    ("alerts", alerts::run_alerting),
    ("cluster metrics", covey_ops::signals::run_exporter),
    ("custom jobs", covey_training::custom_jobs::run_jobs),
    ("outage alerts", alerts::run_outage_alerts),
    ("pipeline schedules", pipelines::run_schedules),
    ("recovered groups", covey_ops::repair::run),
    ("rollouts", covey_serving::run_rollouts),
    ("runs of jobs", covey_tracking::work::sync_runs),
    ("schema installer", covey_features::installer::run),
    ("stream outboxes", covey_features::stream::run_outboxes),
    ("surplus artifacts", covey_ops::surplus::run),
    ("traffic history", covey_membership::activity::history::run),
    ("upgrade", upgrade::auto_finalize),
    ("usage", covey_ops::cost::run_flusher),
];

/// The loops whose work grows with the stored data. They run on low-priority threads.
const BULK_LOOPS: [(&str, Loop); 19] = [
    ("artifact repair", durability::run_replication_monitor),
    ("artifact scrub", artifacts::run_scrubber),
    ("backfill", covey_features::backfill::run),
    ("backups", covey_membership::backup::scheduler::run),
    ("erasure", erasure::run_purger),
    ("erasure jobs", erasure::run_resumer),
    ("free memory", super::allocator::run_trimmer),
    ("garbage collection", covey_ops::garbage::run),
    ("input lag", covey_ingest::sources::measure_input_lags),
    ("pipeline retests", pipelines::run_retests),
    ("replaced rows", covey_features::load::cleanup::run),
    ("replay views", covey_batch::replay::run_cleanup),
    ("retention", covey_features::retention::run),
    ("runs of deleted experiments", covey_tracking::sweep::run),
    ("sources", |it| Box::pin(covey_ingest::sources::run_readers(it))),
    ("stream backfill", covey_features::stream::run_backfill),
    ("stream expiry", covey_features::stream::run_expiry),
    ("vector indexes", |it| it.vector_indexes.maintain(it.clone())),
    ("verify", verify::run_periodic),
];

/// Starts the actors, and then the loops, which use them.
pub(super) async fn spawn(
    context: &Context,
    root: &RootSupervisor,
    observed: AuditBuffer,
    authorizer: Authorizer,
) -> Result<(), Failure> {
    let ctx = context.clone();
    // An actor runs on the threads that have started it.
    context
        .bulk
        .run(async move { covey_training::spawn(&ctx).await })
        .await?;
    let tallies = Tallies::default();
    covey_serving::spawn(context, tallies.clone()).await?;
    covey_drift::spawn(context, tallies).await?;
    let ctx = context.clone();
    context
        .bulk
        .run(async move { covey_batch::spawn(&ctx).await })
        .await?;
    for (name, run) in LOOPS {
        let context = context.clone();
        root.run(name, move || run(context.clone()));
    }
    let ctx = context.clone();
    root.run("audit", move || run_audit_flusher(ctx.clone(), observed.clone()));
    for issuer in context.config.issuers.all() {
        let issuer = issuer.clone();
        let ctx = context.clone();
        root.run("keys of the identity provider", move || {
            issuer
                .clone()
                .run_key_refresh(ctx.config.issuers.clone(), &ctx.tasks)
        });
    }
    let jobs = JobRunner {
        context: context.clone(),
        predict: covey_batch::pipeline_step(context.clone(), authorizer.clone()),
        partitioned: covey_batch::coordinate,
        authorizer,
    };
    let _in_bulk = context.bulk.handle().enter();
    root.run("jobs", move || jobs.clone().run());
    for (name, run) in BULK_LOOPS {
        let context = context.clone();
        root.run(name, move || run(context.clone()));
    }
    Ok(())
}

/// The routes of the client port, and its health service.
pub(super) async fn public_routes(
    context: &Context,
    membership: &Membership,
    gate: AdmissionControl,
) -> anyhow::Result<(Health, PortRoutes)> {
    let (health, services) = Health::serving().await;
    let services = covey_api::routes::add_public(services, context, membership, &gate);
    let services = InferenceApi::new(context.clone())
        .add_to(services)
        .into_axum_router()
        .merge(covey_mlflow::routes(context.clone()))
        .merge(covey_feast::routes(context.clone()));
    let services = Routes::from(services);
    Ok((
        health,
        covey_http::public_routes(services, FeaturesApi::READ, gate)?,
    ))
}
