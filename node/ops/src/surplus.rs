//! Deletes the artifact chunks that this node holds for groups of which it is not a member: uploads that it received, copies that
//! it fetched to read them, and the files of groups that it has left.
//!
//! Invariant: a chunk is deleted only if it was unused for a whole pass or is outside its regions, and every placed member of every group that references it
//! has verified its own copy. Such a check counts as a use on that member, so two nodes never delete in reliance on each other.

mod eviction;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use covey_cluster::Consistency;
use covey_membership::durability::placed_members;
use covey_proto::retry::RetryPolicy;
use covey_runtime::artifacts::{BatchCheckpoint, Check};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_runtime::periodic::NextPass;
use covey_state::governance::erasure::files;
use covey_state::{ClusterFeature, Digest, GroupId, NodeId, Record};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::garbage::PASSES_PER_GRACE;

/// The longest pause between passes.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The pause between attempts to vacate a restricted namespace.
const EVICTION_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1));
const CALLER: &str = "surplus artifacts";

/// Local chunks with their last write times.
type Chunks = BTreeMap<Digest, SystemTime>;

/// Which surplus chunks a pass deletes.
#[derive(Clone, Copy)]
enum Pass {
    /// Those that were unused for this long.
    Idle(Duration),
    /// Those of namespaces that exclude this node's region, at once.
    Excluded,
}

/// The result of a pass.
#[derive(Default)]
struct Trimmed {
    deleted: usize,
    /// The groups that may still have surplus chunks here, of those that the pass covers.
    remaining: BTreeSet<GroupId>,
    /// Why a member could not verify its copies. Those chunks were kept.
    failure: Option<Failure>,
}

/// Periodically deletes surplus chunks, and vacates the namespaces that exclude this node. Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let interval = match ctx.config.artifact_grace / PASSES_PER_GRACE {
        interval if interval.is_zero() => INTERVAL_MAX,
        interval => interval.min(INTERVAL_MAX),
    };
    let task = ctx
        .periodic("restricted namespaces", interval)
        .on_change(&ctx.control);
    let trimmer = Trimmer {
        ctx,
        interval,
        due: Instant::now() + interval,
    };
    task.run_paced(trimmer, |trimmer, next| Box::pin(trimmer.pass(next)))
}

/// Eviction and the deletion of idle chunks mark the same candidates, so they take turns in one task.
struct Trimmer {
    ctx: Context,
    /// Also the time for which an unused copy stays cached.
    interval: Duration,
    /// When idle chunks are deleted next.
    due: Instant,
}

impl Trimmer {
    /// Returns the result of the eviction. Idle chunks have their own schedule, and so their own task name.
    async fn pass(&mut self, next: &mut NextPass) -> Result<(), Failure> {
        let vacated = eviction::advance(&self.ctx).await;
        if self.due <= Instant::now() {
            let trimmed = self.trim_idle().await;
            self.ctx.tasks.record(CALLER, trimmed);
            self.due = Instant::now() + self.interval;
        }
        if matches!(vacated, Ok(true)) {
            next.after(self.due.saturating_duration_since(Instant::now()));
        } else {
            // No event reports that a replica was deleted, or that other nodes have their copies.
            next.after(EVICTION_RETRY.backoff().next_delay());
        }
        vacated.map(drop)
    }

    async fn trim_idle(&self) -> Result<(), Failure> {
        let trimmed = trim(&self.ctx, Pass::Idle(self.interval)).await?;
        if trimmed.deleted > 0 {
            tracing::debug!(chunks = trimmed.deleted, "deleted surplus artifact chunks");
        }
        trimmed.failure.map_or(Ok(()), Err)
    }
}

/// Whether this node is outside a group's regions.
fn is_excluded(ctx: &Context, group: GroupId) -> bool {
    let catalog = ctx.control.current();
    !catalog.is_inside(ctx.groups.node(), catalog.regions_of_group(group))
}

async fn trim(ctx: &Context, pass: Pass) -> Result<Trimmed, Failure> {
    let node = ctx.groups.node();
    let is_member = |group: &GroupId| {
        let placed = placed_members(ctx, *group);
        // Without a placement, nothing is known about other copies.
        placed.is_empty() || placed.contains(&node) || ctx.groups.members(*group).contains(&node)
    };
    let (own, others): (BTreeSet<GroupId>, BTreeSet<GroupId>) = ctx.groups.data_groups().partition(is_member);
    let (idle, covered): (Duration, BTreeSet<GroupId>) = match pass {
        Pass::Idle(idle) => (idle, others.clone()),
        Pass::Excluded => (
            Duration::ZERO,
            others
                .iter()
                .copied()
                .filter(|it| is_excluded(ctx, *it))
                .collect(),
        ),
    };
    if ctx
        .control
        .current()
        .version()
        .lacks(ClusterFeature::ArtifactCopies)
        || covered.is_empty()
    {
        return Ok(Trimmed::default());
    }
    let mut surplus = ctx.artifacts.list_local().await?;
    let mut owners: BTreeMap<Digest, BTreeSet<GroupId>> = BTreeMap::new();
    for group in &own | &others {
        for digest in referenced(ctx, group, &mut surplus).await? {
            owners.entry(digest).or_default().insert(group);
        }
    }
    // Unreferenced chunks are left to garbage collection.
    let is_surplus = |groups: &BTreeSet<GroupId>| groups.is_disjoint(&own) && !groups.is_disjoint(&covered);
    surplus.retain(|digest, _| owners.get(digest).is_some_and(is_surplus));
    let mut removable: BTreeSet<Digest> = ctx.artifacts.idle_surplus(&surplus, idle).into_iter().collect();
    let mut expected: BTreeMap<NodeId, BTreeSet<Digest>> = BTreeMap::new();
    for (digest, groups) in owners.iter().filter(|(digest, _)| removable.contains(*digest)) {
        for member in groups.iter().flat_map(|group| placed_members(ctx, *group)) {
            expected.entry(member).or_default().insert(*digest);
        }
    }
    let mut failure = None;
    for (member, chunks) in expected {
        let listed: Vec<Digest> = chunks.iter().copied().collect();
        let missing = ctx.artifacts.missing_on(member, &listed, Check::Checksum).await;
        let unconfirmed = match missing {
            Ok(missing) => missing,
            Err(error) => {
                failure = failure.or(Some(error));
                chunks
            }
        };
        removable.retain(|digest| !unconfirmed.contains(digest));
    }
    let deleted = ctx
        .artifacts
        .remove_surplus(removable.into_iter().collect())
        .await?;
    let kept = ctx.artifacts.stored_here(surplus.into_keys().collect()).await?;
    let remaining = kept
        .iter()
        .flat_map(|(digest, _)| &owners[digest])
        .copied()
        .collect();
    Ok(Trimmed {
        deleted,
        remaining,
        failure,
    })
}

/// The `local` chunks that a group's records reference.
///
/// A serving-only node is a member of no group but must start its models without the rest of the cluster, so their chunks are
/// removed from `local` instead, if it is in their regions.
async fn referenced(ctx: &Context, group: GroupId, local: &mut Chunks) -> Result<BTreeSet<Digest>, Failure> {
    let catalog = ctx.control.current();
    let serves_only = catalog
        .nodes
        .get(&ctx.groups.node())
        .is_some_and(|node| node.serves_only && !is_excluded(ctx, group));
    let mut found = BTreeSet::new();
    for start in files::scan_start_keys() {
        let caller = Caller::internal(CALLER);
        let mut pages = ctx
            .groups
            .pages(&caller, group, start, same_kind, Consistency::Linearizable);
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
