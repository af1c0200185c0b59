//! Entity erasure: removes all of an entity's data, first through the log and then from every node's files.
//!
//! The groups are searched for matching records, which are erased by commands (`state/src/erasure.rs`). A node that was down
//! learns of the erasure from the log, and purges its files when it returns.
//!
//! Invariants: nothing is reported as erased before it is committed; a request can be repeated at any time, and covers data added
//! since; anything that may still hold the entities' data is reported.

mod batches;
mod builds;
mod columns;
mod datasets;
mod examples;
mod exports;
mod models;
mod purge;
mod records;
pub mod suppression;
mod target;

use std::collections::BTreeMap;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::Key;
use covey_state::access::{Object, ObjectKind};
use covey_state::erasure::Erasure;
use covey_state::output::CommandOutput;
use covey_state::source::{Source, SourceRecord};
use covey_state::suppression::SuppressionLevel;
use covey_state::{ClusterVersion, Command, GroupId, Rejection, RequestId};
use uuid::Uuid;

use target::Target;

pub use purge::{purge_local, run_purger};

/// Whether a file contains one of the entities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ContainsEntity {
    /// At least one row matches.
    Yes,
    /// No row matches.
    No,
    /// It can no longer be determined.
    Unknown,
}

/// What was erased so far.
#[derive(Default)]
struct Report {
    /// The erased counts by kind and owning object.
    erased: BTreeMap<(&'static str, String), u64>,
    /// The last entry of each group that has erased something.
    positions: BTreeMap<GroupId, u64>,
    /// Objects that may still hold the entities' data.
    remaining: Vec<String>,
}

/// Describes the sources that could ingest the entities' rows again.
async fn describe_sources(ctx: &Context, caller: &Caller, target: &Target) -> Result<Vec<String>, Failure> {
    let records = ctx.groups.list(caller, Key::Source(String::new())).await?;
    let sources = records
        .into_iter()
        .filter_map(|(_, record)| SourceRecord::try_from(record).ok());
    let feeds_target = |source: &Source| {
        target
            .views
            .iter()
            .any(|(view, _)| view.definition.is_fed_by(&source.view))
    };
    let describe = |Source { name, from, .. }| {
        format!("`{from}`, from which source `{name}` reads: delete their rows there")
    };
    Ok(sources
        .map(|stored| stored.source)
        .filter(feeds_target)
        .map(describe)
        .collect())
}

/// Erases the entities with these join keys, one in each row.
pub async fn erase(
    ctx: &Context,
    caller: &Caller,
    entities: &TableRows,
) -> Result<v1::EraseEntitiesReply, Failure> {
    // An erasure must search the home of every project.
    let catalog = ctx.groups.sync_catalog(caller).await?;
    check_cluster(catalog.version())?;
    let target =
        Target::resolve(&catalog, entities).map_err(|failure| ctx.control.adjust_not_found(failure))?;
    let hashes = match catalog.version() >= ClusterVersion::V3 {
        true => suppression::record(ctx, caller, &target.entities, SuppressionLevel::Sources).await?,
        false => Vec::new(),
    };
    let reply = run(ctx, caller, target).await?;
    suppression::complete(ctx, caller, &hashes).await?;
    Ok(reply)
}

/// Erases entities that are on the suppression list already, and keeps their rows after the cutoffs.
async fn erase_listed(
    ctx: &Context,
    caller: &Caller,
    entities: &TableRows,
    cutoffs: suppression::Cutoffs,
) -> Result<v1::EraseEntitiesReply, Failure> {
    let target = Target::resolve(&ctx.control.current(), entities)?;
    run(ctx, caller, Target { cutoffs, ..target }).await
}

async fn run(ctx: &Context, caller: &Caller, target: Target) -> Result<v1::EraseEntitiesReply, Failure> {
    let mut report = Report {
        remaining: target.related_objects(&ctx.control.current()),
        ..Report::default()
    };
    report
        .remaining
        .extend(describe_sources(ctx, caller, &target).await?);
    // Erase rows first, so that no later prediction or training set uses them.
    records::erase_rows(ctx, caller, &target, &mut report).await?;
    // Nodes buffer their newest predictions for a few seconds.
    covey_drift::flush_cluster(ctx, caller, "").await?;
    records::erase_predictions(ctx, caller, &target, &mut report).await?;
    records::erase_receipts(ctx, caller, &target, &mut report).await?;
    // Listed before the training sets, so that a build that ends in between is found as one or the other.
    let running = builds::describe(ctx, caller, &target).await?;
    report.remaining.extend(running);
    let sets = datasets::erase(ctx, caller, &target, &mut report).await?;
    batches::erase(ctx, caller, (&target, &sets), &mut report).await?;
    let exports = exports::describe(ctx, caller, &sets).await?;
    report.remaining.extend(exports);
    models::report_affected(ctx, caller, (&target, &sets), &mut report).await?;
    let nodes = purge::purge_cluster(ctx, caller, &report.positions).await;
    let erased = report.erased.into_iter();
    Ok(v1::EraseEntitiesReply {
        erased: erased
            .filter(|(_, count)| *count > 0)
            .map(|((kind, name), count)| v1::Erased {
                kind: kind.to_owned(),
                name,
                count,
            })
            .collect(),
        left: report.remaining,
        nodes,
    })
}

fn check_cluster(version: ClusterVersion) -> Result<(), Failure> {
    if version >= ClusterVersion::V2 {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: "too old to erase entities".to_owned(),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    }))
}

impl Report {
    /// Proposes an erasure to a group, and returns the number of erased items.
    ///
    /// Each command gets a fresh id, because a repeated request finds different records and must not get cached responses.
    async fn propose(
        &mut self,
        ctx: &Context,
        caller: &Caller,
        (group, object): (GroupId, (ObjectKind, &str)),
        erasure: Erasure,
    ) -> Result<u64, Failure> {
        let (kind, name) = (object.0, Some(object.1.to_owned()));
        let caller = caller.for_object(Object { kind, name });
        let id = RequestId::Unique(Uuid::new_v4().as_u128(), 0);
        let response = ctx
            .groups
            .propose(&caller, group, id, Command::Erase(erasure))
            .await?;
        self.positions.insert(group, response.position.index);
        match response.response {
            CommandOutput::Number(count) => Ok(count),
            other => Err(Failure::internal("erasing", format!("{other:?} is not a number"))),
        }
    }

    /// Adds to an erased count.
    fn record(&mut self, kind: &'static str, name: &str, count: u64) {
        *self.erased.entry((kind, name.to_owned())).or_default() += count;
    }
}
