//! Repeats the interrupted [erasures](super::job) whose records are in the groups that this node leads.

use std::time::Duration;

use covey_cluster::Consistency;
use covey_membership::recovery;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::metrics::Maintenance;
use covey_runtime::rows::TableRows;
use covey_state::access::project::Scope;
use covey_state::governance::erasure::job::ErasureJob;
use covey_state::{ClusterFeature, GroupId, Key, Record, Value};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::target::Target;
use super::{Options, PROBE_TIMEOUT, Request, Run, erase_resumably, job};

/// How often to look for interrupted erasures.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);

/// Runs as long as the node does.
pub fn run_resumer(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("erasure jobs", POLL_INTERVAL).delayed();
    task.run(ctx, |ctx| Box::pin(pass(ctx)))
}

async fn pass(ctx: &Context) -> Result<(), Failure> {
    let catalog = ctx.control.current();
    // The repair of a recovered group repeats the pending erasures.
    let is_recovering = catalog
        .cluster
        .as_ref()
        .is_some_and(|it| !it.recoveries.repairs.is_empty());
    if catalog.version().lacks(ClusterFeature::TargetedErasure) || catalog.is_fenced || is_recovering {
        return Ok(());
    }
    drop(catalog);
    let mut result = Ok(());
    for group in ctx.groups.host().led_groups() {
        let caller = &Caller::internal("erasure");
        for (_, record) in job::stored_in(ctx, caller, group, Consistency::Local).await? {
            if !job::is_interrupted(ctx, &record) {
                continue;
            }
            let id = record.id.clone();
            if let Err(failure) = resume(ctx, group, record).await {
                tracing::warn!(
                    erasure = id,
                    error = chain(&failure),
                    "cannot finish an interrupted erasure yet"
                );
                result = Err(failure);
            }
        }
    }
    result
}

async fn resume(ctx: &Context, group: GroupId, record: ErasureJob) -> Result<(), Failure> {
    let caller = &caller_of(&record);
    if !is_pending(ctx, &record).await? {
        return job::end(ctx, group, &record.id).await.map(drop);
    }
    // Each partial attempt would withdraw the running builds.
    if let Some(lost) = recovery::lost_groups(ctx, PROBE_TIMEOUT).await.first() {
        return Err(Failure::unavailable(format!(
            "group {lost}, which an interrupted erasure needs,"
        )));
    }
    let catalog = ctx.groups.sync_catalog(caller).await?;
    let entities = entities_of(&record)?;
    let target = match Target::resolve(&catalog, &entities, record.project.as_deref()) {
        Ok(target) => target,
        // The error may quote a join key.
        Err(_) => {
            tracing::warn!(
                erasure = record.id,
                "abandoning an interrupted erasure, because its entity was deleted or changed"
            );
            return job::end(ctx, group, &record.id).await.map(drop);
        }
    };
    tracing::info!(erasure = record.id, "resuming an interrupted erasure");
    let options = Options {
        dry_run: false,
        rewrite_datasets: record.rewrite_datasets,
        defer_purge: record.defer_purge,
    };
    let run = Run {
        options,
        ..Run::new(ctx, caller, &catalog, &target).await?
    };
    let id = record.id.clone();
    let reply = erase_resumably(run, Request::Resumed(group, Box::new(record))).await?;
    tracing::info!(
        erasure = id,
        not_erased = reply.left.len(),
        "finished an interrupted erasure"
    );
    Ok(())
}

/// A caller whose commands are audited under the user who requested the erasure.
fn caller_of(record: &ErasureJob) -> Caller {
    let mut caller = Caller::internal("erasure")
        .restart(Instant::now() + ATTEMPT_TIMEOUT)
        .on_behalf_of(&record.requested_by, format!("erasure {}", record.id))
        .for_maintenance(Maintenance::Erasure);
    match &record.project {
        Some(project) => caller.set_scope(Scope::new(project)),
        None => caller.list_all_projects(),
    }
    caller
}

/// Whether no other request, import or repair has finished the erasure. Repeating it would then erase rows that were pushed since.
async fn is_pending(ctx: &Context, record: &ErasureJob) -> Result<bool, Failure> {
    let keys = record.hashes.iter().copied().map(Key::Suppression).collect();
    let caller = &Caller::internal("erasure");
    let entries = ctx
        .groups
        .get_many(caller, GroupId::CONTROL, keys, Consistency::Linearizable);
    // A restored control group may lack the entries.
    let has_ended = |entry: &Option<Record>| matches!(entry, Some(Record::Suppression(it)) if !it.is_pending);
    Ok(!entries.await?.iter().all(has_ended))
}

fn entities_of(record: &ErasureJob) -> Result<TableRows, Failure> {
    let mut columns = vec![Vec::new(); record.names.len()];
    for key in &record.keys {
        for (column, part) in columns.iter_mut().zip(key) {
            column.push(Value::String(part.clone()));
        }
    }
    TableRows::new("entities", record.names.clone(), columns)
}
