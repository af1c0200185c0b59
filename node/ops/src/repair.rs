//! Gives a recovered group what it has missed: schemas, backfills, deletions, erasures and the fence (`docs/internals/design/recovery.md`). Runs on the leader
//! of the control group.
//!
//! Invariant: a group stays listed until all steps have succeeded in one pass. Each may be repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_features::{backfill, load, stream};
use covey_membership::recovery::has_quorum;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_state::catalog::InstalledView;
use covey_state::governance::erasure::ERASURE_MICROS_MAX;
use covey_state::rows::suppression::ListFile;
use covey_state::topology::recovery::RecoveryCommand;
use covey_state::{Command, GroupId, Timestamp};
use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use crate::erasure::suppression;
use crate::erasure::suppression::confirmation::Confirmer;

/// How often to check for groups to repair, and how long one may take to respond.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the erasures may take.
const ERASURE_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("recovered groups", POLL_INTERVAL);
    task.run((ctx, Confirmer::default()), |(ctx, confirmer)| {
        Box::pin(async {
            repair_all(ctx).await?;
            confirmer.confirm_after_recovery(ctx).await
        })
    })
}

async fn repair_all(ctx: &Context) -> Result<(), Failure> {
    if !ctx.groups.leads(GroupId::CONTROL) {
        return Ok(());
    }
    let catalog = ctx.control.current();
    let Some(cluster) = &catalog.cluster else {
        return Ok(());
    };
    let repairs = &cluster.recoveries.repairs;
    let responses = join_all(repairs.keys().map(|it| has_quorum(ctx, *it, POLL_INTERVAL))).await;
    let mut result = Ok(());
    for ((group, as_of), responds) in repairs.iter().zip(responses) {
        if !responds {
            result = result.and(Err(Failure::unavailable(format!("recovered group {group}"))));
            continue;
        }
        match repair(ctx, *group, *as_of).await {
            Ok(()) => tracing::info!(%group, "repaired a recovered group"),
            Err(failure) => {
                tracing::warn!(%group, reason = chain(&failure), "failed to repair a recovered group; retrying");
                result = result.and(Err(failure));
            }
        }
    }
    result
}

async fn repair(ctx: &Context, group: GroupId, as_of: Timestamp) -> Result<(), Failure> {
    let propose = async |group, command| {
        ctx.groups
            .propose_unique(&caller(), group, command)
            .await
            .map(drop)
    };
    let catalog = ctx.groups.sync_catalog(&caller()).await?;
    let Some(cluster) = catalog
        .cluster
        .as_ref()
        .filter(|it| it.recoveries.repairs.get(&group) == Some(&as_of))
    else {
        return Ok(());
    };
    propose(group, Command::Fence(catalog.is_fenced)).await?;
    let is_own = |view: &&InstalledView| catalog.slots.groups(view.span).contains(&group);
    let views: Vec<&InstalledView> = catalog.views.values().filter(is_own).collect();
    for view in &views {
        // The group may have lost some of its rows.
        if let Some((open, _)) = view.loads.open {
            load::abandon(ctx, &caller(), &view.definition.name, open).await?;
        }
        for schema in schemas(&catalog, view) {
            propose(group, Command::InstallSchema(schema.clone())).await?;
        }
    }
    let erasing = caller().restart(Instant::now() + ERASURE_TIMEOUT);
    // In the other groups, a repetition would erase the predictions and training sets that came after the erasure.
    let others = catalog
        .placements
        .keys()
        .copied()
        .filter(|it| ![GroupId::CONTROL, group].contains(it));
    let since = as_of.plus_micros(-ERASURE_MICROS_MAX);
    suppression::repeat_since(ctx, &erasing.clone().skipping(others.collect()), group, since).await?;
    for view in &views {
        stream::erase_tombstoned(ctx, &catalog, view, group, as_of).await?;
    }
    load::cleanup::clear_unknown_ids(ctx, group).await?;
    for view in views {
        backfill::finish(ctx, group, view.id).await?;
    }
    if cluster.recoveries.repairs.len() == 1 {
        suppression::import(ctx, &erasing, ListFile::default()).await?;
    }
    // A child that was split off meanwhile may lack the same. It is listed when its cut is published, if its parent still is.
    ctx.groups.cuts(&caller(), group).await?;
    // After another recovery from the same backup, the group is listed with the same time, but lacks this repair.
    let current = ctx.groups.sync_catalog(&caller()).await?;
    if current.cluster.as_ref().map(|it| it.history()) != Some(cluster.history()) {
        return Ok(());
    }
    propose(
        GroupId::CONTROL,
        Command::Recover(RecoveryCommand::Repaired(group, as_of).into()),
    )
    .await
}

/// The schema versions of a view that can be read, oldest first.
fn schemas<'a>(catalog: &'a ControlState, view: &'a InstalledView) -> Vec<&'a InstalledView> {
    let revisions = catalog.revisions.values().flat_map(BTreeMap::values);
    let pinned = revisions.filter_map(|it| it.views.get(&view.definition.name));
    let all = pinned.filter(|it| it.id == view.id).chain([view]);
    BTreeMap::from_iter(all.map(|it| (it.schema_version, it)))
        .into_values()
        .collect()
}

fn caller() -> Caller {
    Caller::internal("recovery")
}
