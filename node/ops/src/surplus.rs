//! Deletes the artifact chunks that this node holds for groups of which it is not a member: uploads that it received, copies that
//! it fetched to read them, and the files of groups that it has left.
//!
//! Invariant: a chunk is deleted only if it was unused for a whole pass, and every placed member of every group that references it
//! has verified its own copy. Such a check counts as a use on that member, so two nodes never delete in reliance on each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use covey_cluster::Consistency;
use covey_membership::durability::placed_members;
use covey_runtime::artifacts::{BatchCheckpoint, Check};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::erasure::files;
use covey_state::{ClusterVersion, Digest, GroupId, NodeId, Record};

use crate::garbage::PASSES_PER_GRACE;

/// The longest pause between passes.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
const CALLER: &str = "surplus artifacts";

/// Local chunks with their last write times.
type Chunks = BTreeMap<Digest, SystemTime>;

/// Periodically deletes surplus chunks. Runs as long as the node does.
pub async fn run(ctx: Context) {
    let interval = match ctx.config.artifact_grace / PASSES_PER_GRACE {
        interval if interval.is_zero() => INTERVAL_MAX,
        interval => interval.min(INTERVAL_MAX),
    };
    loop {
        // sleep: the pause is also the time for which an unused copy stays cached.
        tokio::time::sleep(interval).await;
        match trim(&ctx, interval).await {
            Ok(0) => {}
            Ok(chunks) => tracing::debug!(chunks, "deleted surplus artifact chunks"),
            Err(failure) => tracing::debug!(%failure, "surplus artifact chunks not deleted"),
        }
    }
}

async fn trim(ctx: &Context, idle: Duration) -> Result<usize, Failure> {
    let node = ctx.groups.node();
    let is_member = |group: GroupId| {
        let placed = placed_members(ctx, group);
        // Without a placement, nothing is known about other copies.
        placed.is_empty() || placed.contains(&node) || ctx.groups.members(group).contains(&node)
    };
    if ctx.control.current().version() < ClusterVersion::V3 || ctx.groups.data_groups().all(is_member) {
        return Ok(0);
    }
    let mut surplus = ctx.artifacts.list_local().await?;
    let mut owners: BTreeMap<Digest, BTreeSet<GroupId>> = BTreeMap::new();
    for group in ctx.groups.data_groups() {
        for digest in referenced(ctx, group, &mut surplus).await? {
            owners.entry(digest).or_default().insert(group);
        }
    }
    let own: BTreeSet<GroupId> = ctx
        .groups
        .data_groups()
        .filter(|group| is_member(*group))
        .collect();
    // Unreferenced chunks are left to garbage collection.
    surplus.retain(|digest, _| owners.get(digest).is_some_and(|groups| groups.is_disjoint(&own)));
    let mut removable: BTreeSet<Digest> = ctx.artifacts.idle_surplus(&surplus, idle).into_iter().collect();
    let mut expected: BTreeMap<NodeId, BTreeSet<Digest>> = BTreeMap::new();
    for (digest, groups) in owners.iter().filter(|(digest, _)| removable.contains(*digest)) {
        for member in groups.iter().flat_map(|group| placed_members(ctx, *group)) {
            expected.entry(member).or_default().insert(*digest);
        }
    }
    for (member, chunks) in expected {
        let listed: Vec<Digest> = chunks.iter().copied().collect();
        let missing = ctx.artifacts.missing_on(member, &listed, Check::Checksum).await;
        let unconfirmed = missing.unwrap_or(chunks);
        removable.retain(|digest| !unconfirmed.contains(digest));
    }
    ctx.artifacts
        .remove_surplus(removable.into_iter().collect())
        .await
}

/// The `local` chunks that a group's records reference.
///
/// A serving-only node is a member of no group but must start its models without the rest of the cluster, so their chunks are
/// removed from `local` instead.
async fn referenced(ctx: &Context, group: GroupId, local: &mut Chunks) -> Result<BTreeSet<Digest>, Failure> {
    let catalog = ctx.control.current();
    let serves_only = catalog
        .nodes
        .get(&ctx.groups.node())
        .is_some_and(|node| node.serves_only);
    let mut found = BTreeSet::new();
    for start in files::scan_start_keys() {
        let caller = Caller::internal(CALLER);
        let mut pages = ctx
            .groups
            .pages(&caller, group, (start, same_kind), Consistency::Linearizable);
        while let Some(page) = pages.next_as(&Caller::internal(CALLER)).await? {
            for (_, record) in &page {
                let mut chunks = chunks_of(record)?;
                chunks.retain(|digest| local.contains_key(digest));
                if serves_only && matches!(record, Record::ModelVersion(_)) {
                    for digest in &chunks {
                        local.remove(digest);
                    }
                } else {
                    found.extend(chunks);
                }
            }
        }
    }
    Ok(found)
}

/// The chunks that a record needs, including those in the checkpoint of a running job.
fn chunks_of(record: &Record) -> Result<Vec<Digest>, Failure> {
    let needed = files::referenced_by(record).into_iter();
    let mut chunks: Vec<Digest> = needed.flat_map(|file| &file.chunks).copied().collect();
    if let Record::Job(job) = record
        && !job.state.is_final()
    {
        let finished = BatchCheckpoint::partition_files(job)?;
        chunks.extend(finished.into_iter().flat_map(|file| file.chunks));
    }
    Ok(chunks)
}
