//! Chooses the group to which a prediction or label is written, from cluster version 3.
//!
//! A deployment's *home group* is the group of its name, and held its whole prediction log before that version. The first routed write
//! *spreads* the log: from then on, an id hashes to a slot, and a new id goes to the group that owns the slot. Stored ids never move,
//! so each id is first looked up in its *former groups*: those that owned the slot before a split, and the home group if it holds ids
//! from before the spread. For example, group 2 logs the prediction `p1`, and a split then gives its slot to group 5. New ids of that
//! slot go to group 5, but the label for `p1` goes to group 2.
//!
//! Invariant: an id stays in the group that holds it. Groups reject new ids that belong elsewhere, so an id that is not found in its
//! former groups cannot appear there later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_features::prediction_log::layout;
use covey_proto::retry::RetryPolicy;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::prediction_log::{EARLY_LABEL_BUCKET_MICROS, LogCommand, LogSpread};
use covey_state::{Command, GroupId, Key, Record, Rejection};
use futures::future::try_join_all;
use tokio::time::Instant;

/// The number of ids that are looked up in a group at once.
const LOOKUP_BATCH_SIZE: usize = 300;
/// The keys under which a group can hold an id: its prediction, and an early label of today or yesterday.
const KEYS_PER_ID: usize = 3;
/// The pause before ids are routed again after a split.
const SPLIT_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(20));

/// The group of each id.
pub(super) async fn route(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    ids: &[String],
) -> Result<Vec<GroupId>, Failure> {
    let spread = spread(context, caller, deployment).await?;
    let layout = layout(context, deployment);
    let mut groups = Vec::with_capacity(ids.len());
    let mut candidates: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
    for (row, id) in ids.iter().enumerate() {
        let owners = layout.owners(id);
        let home = Some(layout.home()).filter(|home| spread.has_earlier_ids && !owners.contains(home));
        groups.push(owners[0]);
        for former in owners[1..].iter().copied().chain(home) {
            candidates.entry(former).or_default().push(row);
        }
    }
    let mut reads = Vec::new();
    for (group, rows) in &candidates {
        reads.push(held_rows(context, caller, deployment, *group, ids, rows));
    }
    let held = try_join_all(reads).await?;
    for (group, rows) in candidates.keys().zip(held) {
        for row in rows {
            groups[row] = *group;
        }
    }
    Ok(groups)
}

/// Pauses after a group has rejected ids because it was split. Fails if the deadline is too close for another attempt.
pub(super) async fn await_split(caller: &Caller, group: GroupId) -> Result<(), Failure> {
    let delay = SPLIT_RETRY.delay(0);
    if Instant::now() + delay >= caller.deadline {
        return Err(Failure::Rejected(Rejection::Moved(group)));
    }
    // sleep: either the slot table will be published shortly, or an id expired after it was routed, which no event reports.
    tokio::time::sleep(delay).await;
    Ok(())
}

/// Whether the home group has rejected a command because another node has spread the log since the cluster was upgraded.
pub(super) fn is_already_spread(rejection: &Rejection) -> bool {
    matches!(rejection, Rejection::WrongState { kind, .. } if kind == "prediction log")
}

/// Spreads the log unless that has been done. The result never changes, so it is cached.
async fn spread(context: &Context, caller: &Caller, deployment: &str) -> Result<LogSpread, Failure> {
    let cache_key = format!("log-spread/{deployment}");
    if let Some(cached) = context.results.get::<LogSpread>(&cache_key) {
        return Ok(*cached);
    }
    let groups = &context.groups;
    let home = context.groups.group_of_name(deployment);
    let key = Key::DriftSummary(deployment.to_owned());
    let stored = match groups.get(caller, home, key, Consistency::Linearizable).await? {
        Some(Record::DriftSummary(summary)) => summary.spread,
        _ => None,
    };
    let spread = match stored {
        Some(spread) => spread,
        None => {
            let internal = Caller::internal("drift").with_deadline(caller.deadline);
            let command = Command::Log(LogCommand::Spread(deployment.to_owned()));
            let applied = groups.propose_unique(&internal, home, command).await?;
            LogSpread {
                has_earlier_ids: applied.response != CommandOutput::Number(0),
            }
        }
    };
    context
        .results
        .insert(cache_key, Arc::new(spread), size_of::<LogSpread>());
    Ok(spread)
}

/// Those of these rows whose ids have a prediction or an early label in the group.
async fn held_rows(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    group: GroupId,
    ids: &[String],
    rows: &[usize],
) -> Result<Vec<usize>, Failure> {
    let today = context.clock.now().floor_to(EARLY_LABEL_BUCKET_MICROS);
    let mut held = Vec::new();
    for rows in rows.chunks(LOOKUP_BATCH_SIZE) {
        let mut keys = Vec::with_capacity(KEYS_PER_ID * rows.len());
        for row in rows {
            keys.push(Key::Prediction(deployment.to_owned(), ids[*row].clone()));
            for bucket in [today, today.plus_micros(-EARLY_LABEL_BUCKET_MICROS)] {
                keys.push(Key::EarlyLabel(deployment.to_owned(), bucket, ids[*row].clone()));
            }
        }
        let fresh = Consistency::Linearizable;
        let records = context.groups.get_many(caller, group, keys, fresh).await?;
        for (row, records) in rows.iter().zip(records.chunks(KEYS_PER_ID)) {
            if records.iter().any(Option::is_some) {
                held.push(*row);
            }
        }
    }
    Ok(held)
}
