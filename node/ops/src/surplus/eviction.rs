//! Removes the data of restricted namespaces from a node outside their regions, once its replicas have moved.
//!
//! Invariant: a namespace counts as vacated only if this node has no replica of its groups, has rewritten the files that held one, and
//! has no chunk that only groups in other regions reference.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::GroupId;
use covey_state::topology::namespace::Namespace;
use tokio::time::Instant;

use super::{Pass, trim};

/// The time limit for rewriting the files of former replicas.
const REWRITE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Does what is possible now. Returns whether this node has vacated all namespaces that exclude it.
pub(super) async fn advance(ctx: &Context) -> Result<bool, Failure> {
    let catalog = ctx.control.current();
    let node = ctx.groups.node();
    let excluding: Vec<&Namespace> = catalog
        .restricted()
        .filter(|it| !catalog.is_inside(node, &it.regions))
        .collect();
    let mut vacated = ctx.vacated.get();
    vacated.retain(|name| {
        excluding
            .iter()
            .any(|it| it.name == *name && !is_placed_here(ctx, &catalog, it))
    });
    ctx.vacated.set(vacated.clone());
    if vacated.len() == excluding.len() {
        return Ok(true);
    }
    let statedb = ctx.groups.statedb().clone();
    let stored = ctx.compute.run_now(move || statedb.groups()).await?;
    let has_replica = |group: &GroupId| stored.contains(group) || ctx.groups.host().group(*group).is_some();
    let mut left = BTreeSet::new();
    for namespace in &excluding {
        if !is_placed_here(ctx, &catalog, namespace)
            && !catalog.slots.groups(namespace.span).iter().any(has_replica)
        {
            left.insert(namespace.name.clone());
        }
    }
    if left == vacated {
        return Ok(false);
    }
    ctx.groups
        .host()
        .compact_erased(Instant::now() + REWRITE_TIMEOUT)
        .await?;
    let trimmed = trim(ctx, Pass::Excluded).await?;
    left.retain(|name| {
        !catalog.namespaces[name]
            .span
            .roots()
            .any(|group| trimmed.remaining.contains(&group))
    });
    let is_done = left.len() == excluding.len();
    ctx.vacated.set(left);
    trimmed.failure.map_or(Ok(is_done), Err)
}

/// Whether this node should still run a Raft replica or a model replica of a namespace.
fn is_placed_here(ctx: &Context, catalog: &ControlState, namespace: &Namespace) -> bool {
    let node = ctx.groups.node();
    let is_member = |group: &GroupId| catalog.placements.get(group).is_some_and(|it| it.contains(node));
    let mut served = catalog
        .deployments
        .iter()
        .filter(|(_, it)| it.placement.contains(&node));
    catalog.slots.groups(namespace.span).iter().any(is_member)
        || served.any(|(name, _)| ctx.groups.home(name) == namespace.span)
}
