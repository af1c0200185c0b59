//! Finds the groups of a prediction log, and the records of prediction ids in them.

use std::collections::BTreeMap;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::monitoring::monitor::PredictionRecord;
use covey_state::monitoring::prediction_log::LogLayout;
use covey_state::{GroupId, Key};
use futures::future::try_join_all;

use super::freshness::Freshness;

/// The number of ids that are looked up in a group at once.
const LOOKUP_BATCH_SIZE: usize = 1_000;

/// The groups of a deployment's prediction log. Below cluster version 3 only the home group has records, but readers include the
/// others, because the local catalog may not know of the finalization yet.
pub fn layout(ctx: &Context, deployment: &str) -> LogLayout {
    let home = ctx.groups.home(deployment);
    LogLayout::new(deployment, home, &ctx.control.current().slots)
}

/// Like [`layout`], including every group that has acknowledged a write. A parent accepts reads of ids that its child holds, so
/// a reader cannot detect an outdated layout later.
pub async fn fresh_layout(ctx: &Context, caller: &Caller, deployment: &str) -> Result<LogLayout, Failure> {
    ctx.groups.fresh_catalog(caller).await?;
    Ok(layout(ctx, deployment))
}

/// A log index for each group of a deployment's prediction log, which includes every acknowledged write.
pub async fn pin(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<BTreeMap<GroupId, u64>, Failure> {
    let groups = layout(ctx, deployment).all();
    crate::snapshot::pin(ctx, caller, groups).await
}

/// The records of these prediction ids, in the same order. An id that its slot's owner lacks is looked up in the former owners,
/// and then in the home group.
pub async fn prediction_records(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
    ids: &[String],
) -> Result<Vec<Option<PredictionRecord>>, Failure> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let layout = fresh_layout(ctx, caller, deployment).await?;
    let mut found: Vec<Option<PredictionRecord>> = vec![None; ids.len()];
    let mut round = 0;
    loop {
        let mut rows: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
        for (row, id) in ids.iter().enumerate() {
            let owners = layout.owners(id);
            let home = Some(layout.home()).filter(|home| !owners.contains(home));
            let group = owners.iter().copied().chain(home).nth(round);
            if let (Some(group), None) = (group, &found[row]) {
                rows.entry(group).or_default().push(row);
            }
        }
        if rows.is_empty() {
            return Ok(found);
        }
        read_groups(
            ctx,
            caller,
            deployment,
            ids,
            &rows,
            &mut found,
            &Freshness::default(),
        )
        .await?;
        round += 1;
    }
}

/// The records of these prediction ids, in the same order, given the group of each.
pub async fn records_in(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
    ids: &[String],
    groups: &[GroupId],
) -> Result<Vec<Option<PredictionRecord>>, Failure> {
    read_located(ctx, caller, deployment, ids, groups, &Freshness::default()).await
}

/// Like [`records_in`], as one of a series of reads.
pub(super) async fn read_located(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
    ids: &[String],
    groups: &[GroupId],
    freshness: &Freshness,
) -> Result<Vec<Option<PredictionRecord>>, Failure> {
    let mut rows: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
    for (row, group) in groups.iter().enumerate() {
        rows.entry(*group).or_default().push(row);
    }
    let mut found: Vec<Option<PredictionRecord>> = vec![None; ids.len()];
    read_groups(ctx, caller, deployment, ids, &rows, &mut found, freshness).await?;
    Ok(found)
}

/// Reads the ids at these rows from their groups concurrently, into the same rows of `found`.
async fn read_groups(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
    ids: &[String],
    rows: &BTreeMap<GroupId, Vec<usize>>,
    found: &mut [Option<PredictionRecord>],
    freshness: &Freshness,
) -> Result<(), Failure> {
    let mut reads = Vec::new();
    for (group, rows) in rows {
        reads.push(read_group(ctx, caller, deployment, *group, ids, rows, freshness));
    }
    let records = try_join_all(reads).await?;
    for (row, record) in rows.values().flatten().zip(records.into_iter().flatten()) {
        found[*row] = record;
    }
    Ok(())
}

/// The records of the ids at these rows.
async fn read_group(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
    group: GroupId,
    ids: &[String],
    rows: &[usize],
    freshness: &Freshness,
) -> Result<Vec<Option<PredictionRecord>>, Failure> {
    let mut found = Vec::with_capacity(rows.len());
    for rows in rows.chunks(LOOKUP_BATCH_SIZE) {
        let keys: Vec<Key> = rows
            .iter()
            .map(|row| Key::Prediction(deployment.to_owned(), ids[*row].clone()))
            .collect();
        let records = ctx
            .groups
            .get_many(caller, group, keys, freshness.next(caller, group))
            .await?;
        found.extend(
            records
                .into_iter()
                .map(|record| PredictionRecord::try_from(record?).ok()),
        );
    }
    Ok(found)
}
