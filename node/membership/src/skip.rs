//! Skips a log entry that has stopped its group, and manages the skipped entries (`docs/internals/design/recovery.md`).
//!
//! The node that receives the order only makes the replicas hold the entry. Each node then resumes its own replica, also one that
//! was down. Finally a confirmation goes through the group's log, which audits the order.
//!
//! Invariants: no step needs the control group's quorum; each may be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::catch_unwind;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_cluster::skip::{EntryState, EntrySurvey, Obstacle};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_state::catalog::InstalledView;
use covey_state::governance::erasure::Erasure;
use covey_state::machine::combined::Combined;
use covey_state::machine::validation::wrong_state;
use covey_state::rows::derivation::StreamCommand;
use covey_state::topology::skip::{SKIPPER, SkipCommand, SkippedEntry, entry_name, summarize};
use covey_state::{ClusterFeature, Command, GroupId, Key, NodeId, Record, Rejection, Request};
use futures::future::{BoxFuture, try_join_all};
use tokio::time::{Instant, sleep};

/// How often a node checks whether its stopped replicas can resume.
const RESUME_INTERVAL: Duration = Duration::from_millis(500);
/// How long one attempt of a node to confirm a skip may take.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// A skipped entry with its group and index.
pub type Kept = (GroupId, u64, SkippedEntry);

/// Skips an entry, or only checks that this is allowed.
pub fn skip<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: v1::SkipEntryRequest,
) -> BoxFuture<'a, Result<v1::SkipEntryReply, Failure>> {
    Box::pin(async move {
        let group = GroupId::new(request.group);
        let index = request.index;
        check_version(context)?;
        let host = context.groups.host();
        let survey = host.survey_entry(group, index).await;
        let name = entry_name(group, index);
        survey.check().map_err(|obstacle| reject(&name, &obstacle))?;
        let mut reply = describe(&survey);
        if let Some(contents) = host.unapplied_entry(group, index).await {
            reply.summary = summary(&context.control.current(), &contents);
        }
        if request.dry_run {
            return Ok(reply);
        }
        if let Some(witness) = survey.witness()
            && !survey.is_decided()
        {
            let nodes = survey.0.keys().copied().collect();
            let held = host.hold_entry(group, index, witness.term, nodes).await;
            if !held.is_decided() {
                return Err(Failure::unavailable(format!(
                    "a majority of the voters of {group}"
                )));
            }
        }
        let confirmed = tokio::select! {
            result = confirm(context, caller, group, index) => Some(result),
            () = stopped_after(context, group, index) => None,
        };
        if !matches!(confirmed, Some(Ok(()))) {
            tokio::spawn(confirm_later(
                context.clone(),
                caller.restart(caller.deadline),
                group,
                index,
            ));
        }
        confirmed.transpose()?;
        Ok(reply)
    })
}

/// Lists the skipped entries of all groups.
pub async fn list(context: &Context, caller: &Caller) -> Result<v1::ListSkippedEntriesReply, Failure> {
    let catalog = context.groups.fresh_catalog(caller).await?;
    let kept = read_all(context, caller, catalog.created_groups().collect()).await?;
    let entries = kept.iter().map(|kept| to_wire(&catalog, kept)).collect();
    Ok(v1::ListSkippedEntriesReply { entries })
}

/// The skipped entries of these groups.
pub fn read_all<'a>(
    context: &'a Context,
    caller: &'a Caller,
    groups: Vec<GroupId>,
) -> BoxFuture<'a, Result<Vec<Kept>, Failure>> {
    Box::pin(async move {
        if context
            .control
            .current()
            .version()
            .lacks(ClusterFeature::SkippedEntries)
        {
            return Ok(Vec::new());
        }
        let fresh = Consistency::Linearizable;
        let scan = |group: &GroupId| {
            context
                .groups
                .scan_all(caller, *group, Key::Skipped(0), same_kind, fresh)
        };
        let records = try_join_all(groups.iter().map(scan)).await?;
        let mut kept = Vec::new();
        for (group, records) in groups.into_iter().zip(records) {
            for record in records {
                if let (Key::Skipped(index), Record::Skipped(entry)) = record {
                    kept.push((group, index, *entry));
                }
            }
        }
        Ok(kept)
    })
}

/// One skipped entry, with its contents.
pub async fn show(
    context: &Context,
    caller: &Caller,
    request: v1::SkippedEntryRequest,
) -> Result<v1::GetSkippedEntryReply, Failure> {
    let kept = find(context, caller, request).await?;
    Ok(v1::GetSkippedEntryReply {
        entry: Some(to_wire(&context.control.current(), &kept)),
        contents: kept.2.contents.into(),
    })
}

/// Deletes the contents of a skipped entry. Like after an erasure, each node then removes them from its files.
pub async fn delete(
    context: &Context,
    caller: &Caller,
    request: v1::SkippedEntryRequest,
) -> Result<(), Failure> {
    let (group, index, _) = find(context, caller, request).await?;
    let command = Command::Erase(Erasure::SkippedEntry { group, index });
    context.groups.propose_unique(caller, group, command).await?;
    Ok(())
}

/// The view whose rows an entry writes, if it is a push or a derivation for one view, and the view still exists.
pub fn written_view<'a>(catalog: &'a ControlState, contents: &[u8]) -> Option<&'a InstalledView> {
    // Decoding may be what has stopped the group.
    let request = catch_unwind(|| Request::decode(contents)).ok()?.ok()?;
    catalog.view_by_id(match request.command {
        Command::PushRows { view, .. } => view,
        Command::PushColumns(push) => push.view,
        Command::PushTraced(push) => push.view,
        Command::Combine(Combined::Pushes(pushes)) => pushes.first()?.1.view,
        Command::Stream(StreamCommand::Derive(rows)) => rows.view,
        _ => return None,
    })
}

/// Resumes this node's replicas after a skip, as long as the node runs.
pub(crate) fn run(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("skips", RESUME_INTERVAL);
    task.run((context, BTreeSet::new()), |(context, unconfirmed)| {
        Box::pin(resume(context, unconfirmed))
    })
}

/// Resumes the replicas, and confirms their skips in case the order was interrupted.
async fn resume(context: &Context, unconfirmed: &mut BTreeSet<(GroupId, u64)>) -> Result<(), Failure> {
    let host = context.groups.host();
    let mut result = Ok(());
    for group in host.stopped_groups() {
        match host.resume(group).await {
            Ok(skipped) => unconfirmed.extend(skipped.map(|index| (group, index))),
            Err(error) => result = result.and(Err(error.into())),
        }
    }
    for (group, index) in unconfirmed.clone() {
        let caller = Caller::internal(SKIPPER).restart(Instant::now() + CONFIRM_TIMEOUT);
        match confirm_kept(context, &caller, group, index).await {
            Ok(()) => drop(unconfirmed.remove(&(group, index))),
            Err(failure) => {
                tracing::debug!(%group, index, reason = chain(&failure), "a skip is not confirmed yet")
            }
        }
    }
    result
}

/// Completes once the replica here has stopped at a later entry. It has then skipped this one, and cannot confirm that.
async fn stopped_after(context: &Context, group: GroupId, index: u64) {
    while context
        .groups
        .host()
        .stopped_at(group)
        .is_none_or(|at| at <= index)
    {
        // sleep: no event signals that a replica has stopped.
        sleep(RESUME_INTERVAL).await;
    }
}

/// Confirms a skip in the operator's name once the group runs again, so that the audit log has the order.
async fn confirm_later(context: Context, operator: Caller, group: GroupId, index: u64) {
    let attempt = || operator.restart(Instant::now() + CONFIRM_TIMEOUT);
    while let Err(failure) = confirm_kept(&context, &attempt(), group, index).await {
        if !failure.is_transient() {
            return tracing::warn!(%group, index, reason = chain(&failure), "a skip is not confirmed");
        }
        // sleep: no event signals that the group runs again.
        sleep(RESUME_INTERVAL).await;
    }
}

/// Confirms a skip, unless the group has been recovered from a state before it.
async fn confirm_kept(context: &Context, caller: &Caller, group: GroupId, index: u64) -> Result<(), Failure> {
    let fresh = Consistency::Linearizable;
    match context
        .groups
        .get(caller, group, Key::Skipped(index), fresh)
        .await?
    {
        Some(_) => confirm(context, caller, group, index).await,
        None => Ok(()),
    }
}

async fn confirm(context: &Context, caller: &Caller, group: GroupId, index: u64) -> Result<(), Failure> {
    let command = Command::Skip(SkipCommand::Confirm { group, index });
    context.groups.propose_unique(caller, group, command).await?;
    Ok(())
}

async fn find(context: &Context, caller: &Caller, request: v1::SkippedEntryRequest) -> Result<Kept, Failure> {
    let group = GroupId::new(request.group);
    let catalog = context.groups.fresh_catalog(caller).await?;
    let groups = catalog.created_groups().filter(|it| *it == group).collect();
    let mut kept = read_all(context, caller, groups).await?.into_iter();
    let found = kept.find(|(_, index, _)| *index == request.index);
    found.ok_or_else(|| Failure::not_found("skipped entry", entry_name(group, request.index)))
}

fn check_version(context: &Context) -> Result<(), Failure> {
    let catalog = context.control.current();
    let Some(cluster) = &catalog.cluster else {
        return Err(Failure::unavailable("the catalog of this node"));
    };
    if cluster.version.supports(ClusterFeature::SkippedEntries) {
        return Ok(());
    }
    let version = cluster.version.to_string();
    let hint = "run `covey upgrade finalize` first, or restore a backup if the control group has stopped";
    Err(wrong_state("cluster version", &version, "too old to skip log entries", hint).into())
}

fn reject(name: &str, obstacle: &Obstacle) -> Rejection {
    let (state, hint) = match obstacle {
        Obstacle::Applied(node) => (
            format!("applied on {node}"),
            format!(
                "only an entry that no replica can apply is skipped; restart the nodes of the stopped replicas with the release and \
                 options of {node}"
            ),
        ),
        Obstacle::NotStopped => (
            "not where a reachable replica has stopped".to_owned(),
            "`covey status` names the entries that have stopped a group".to_owned(),
        ),
        Obstacle::NoMajority(missing) => {
            let names: Vec<String> = missing.iter().map(NodeId::to_string).collect();
            (
                "not on a majority of reachable voters".to_owned(),
                format!(
                    "it is missing or unreachable on {}; start the nodes that are down",
                    names.join(", ")
                ),
            )
        }
    };
    wrong_state("log entry", name, &state, &hint)
}

/// The voters and the other nodes that have the entry.
fn describe(survey: &EntrySurvey) -> v1::SkipEntryReply {
    let voters = survey.voters().iter().flatten();
    let mut states: BTreeMap<NodeId, String> = voters.map(|node| (*node, "unreachable".to_owned())).collect();
    for (node, report) in &survey.0 {
        if report.state != EntryState::Absent || states.contains_key(node) {
            states.insert(*node, report.state.to_string());
        }
    }
    let replica = |(node, state): (NodeId, String)| v1::skip_entry_reply::Replica {
        node: node.to_string(),
        state,
    };
    v1::SkipEntryReply {
        summary: survey.witness().map(|it| it.summary.clone()).unwrap_or_default(),
        replicas: states.into_iter().map(replica).collect(),
    }
}

/// What an entry does, and the view that it writes.
fn summary(catalog: &ControlState, contents: &[u8]) -> String {
    let operation = summarize(contents);
    match written_view(catalog, contents) {
        Some(view) => format!("{operation}, for view {}", view.definition.name),
        None => operation,
    }
}

fn to_wire(catalog: &ControlState, (group, index, entry): &Kept) -> v1::SkippedEntry {
    let deleted = entry.contents.is_empty();
    let summary = if deleted { String::new() } else { summary(catalog, &entry.contents) };
    v1::SkippedEntry {
        group: group.get(),
        index: *index,
        proposed_at_micros: entry.at.micros(),
        skipped_by: entry.skipped_by.clone().unwrap_or_default(),
        summary,
        deleted,
    }
}
