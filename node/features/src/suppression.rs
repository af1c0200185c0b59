//! Reads the suppression list, and copies it to the data groups that enforce it (`docs/internals/design/privacy.md`).
//!
//! Invariant: a group has every entry of a project before it stores that project's rows. An erasure updates the groups of the
//! project's views, and the schema installer those of each view that is accepted later.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{GroupWalk, same_kind};
use covey_state::rows::suppression::events::is_tombstone;
use covey_state::rows::suppression::{
    FIRST_ENTRY, ListFile, SUPPRESSION_BATCH_MAX, Suppression, SuppressionCommand, SuppressionList,
};
use covey_state::time_span::{DAY, MINUTE};
use covey_state::{ClusterFeature, Command, Digest, GroupId, Key, Record, Timestamp};
use futures::future::try_join_all;
use tokio::sync::Mutex;

use crate::group::{Search, TraceMatches, run_search};

/// A copy that is further behind than this is updated from the whole list, because the index is searched by minute.
const INDEXED_CHANGES_MICROS: i64 = 7 * DAY;

/// A group's list without its entries; `None` if it has none.
pub async fn header(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
) -> Result<Option<SuppressionList>, Failure> {
    if ctx.control.current().version().lacks(ClusterFeature::Suppression) {
        return Ok(None);
    }
    let read = ctx
        .groups
        .get(caller, group, Key::SuppressionList, Consistency::Linearizable);
    Ok(read
        .await?
        .and_then(|record| SuppressionList::try_from(record).ok()))
}

/// The whole list, with every change that was acknowledged before the call.
pub async fn list(ctx: &Context, caller: &Caller) -> Result<ListFile, Failure> {
    if header(ctx, caller, GroupId::CONTROL).await?.is_none() {
        return Ok(ListFile::default());
    }
    let mut entries = BTreeMap::new();
    let fresh = Consistency::Linearizable;
    let mut pages = ctx
        .groups
        .pages(caller, GroupId::CONTROL, FIRST_ENTRY, same_kind, fresh);
    while let Some(page) = pages.next().await? {
        for (key, record) in page {
            if let (Key::Suppression(hash), Record::Suppression(entry)) = (key, record) {
                entries.insert(hash, entry);
            }
        }
    }
    // Read last, so that they include the key of every entry.
    let keys = header(ctx, caller, GroupId::CONTROL)
        .await?
        .unwrap_or_default()
        .keys;
    Ok(ListFile { keys, entries })
}

/// Brings the copies of these groups and their descendants up to date. `caller` must have a new request id.
pub async fn replicate(ctx: &Context, caller: &Caller, roots: Vec<GroupId>) -> Result<(), Failure> {
    let Some(SuppressionList { revision, .. }) = header(ctx, caller, GroupId::CONTROL).await? else {
        return Ok(());
    };
    let loaded = Mutex::default();
    let mut updates = Vec::with_capacity(roots.len());
    for root in roots {
        updates.push(update_family(ctx, caller, root, revision, &loaded));
    }
    try_join_all(updates).await.map(drop)
}

/// `loaded` has the changes since each revision that a group was found at. Usually all groups are at the same.
async fn update_family(
    ctx: &Context,
    caller: &Caller,
    root: GroupId,
    revision: Timestamp,
    loaded: &Mutex<BTreeMap<Timestamp, ListFile>>,
) -> Result<(), Failure> {
    let mut walk = GroupWalk::new(root);
    while let Some(group) = walk.current() {
        let known = if caller.skips(group) {
            revision
        } else {
            header(ctx, caller, group).await?.unwrap_or_default().revision
        };
        if known < revision {
            let mut loaded = loaded.lock().await;
            let updates = match loaded.range(..=known).next() {
                Some((_, changes)) => updates(changes, known, revision),
                None => {
                    let changes = changes_since(ctx, caller, known).await?;
                    updates(loaded.entry(known).or_insert(changes), known, revision)
                }
            };
            drop(loaded);
            for update in updates {
                let command = Command::Suppress(update);
                ctx.groups.propose_unique(caller, group, command).await?;
            }
        }
        walk.advance(&ctx.groups, caller).await?;
    }
    Ok(())
}

/// A part of the list that has all entries whose revision is after `known`.
async fn changes_since(ctx: &Context, caller: &Caller, known: Timestamp) -> Result<ListFile, Failure> {
    let has_index = ctx
        .control
        .current()
        .version()
        .supports(ClusterFeature::TargetedErasure);
    let before = header(ctx, caller, GroupId::CONTROL).await?.unwrap_or_default();
    if !has_index || known.plus_micros(INDEXED_CHANGES_MICROS) < before.revision {
        return list(ctx, caller).await;
    }
    let mut entries = BTreeMap::new();
    let mut page = Some(Digest::new([0; 32]));
    while let Some(from) = page {
        let search = Search::SuppressionChanges {
            after: known,
            until: before.revision,
            from,
        };
        let reply = run_search(ctx, caller, GroupId::CONTROL, search).await?;
        let TraceMatches::SuppressionChanges { found, next } = reply else {
            return Err(Failure::internal(
                "reading the suppression list",
                "unexpected response type",
            ));
        };
        entries.extend(found);
        page = next;
    }
    let after = header(ctx, caller, GroupId::CONTROL).await?.unwrap_or_default();
    // An entry that has changed again meanwhile may be listed under a minute that was not searched.
    if after.revision.floor_to(MINUTE) != before.revision.floor_to(MINUTE) {
        return list(ctx, caller).await;
    }
    let keys = after.keys;
    Ok(ListFile { keys, entries })
}

/// The commands that take a copy from revision `known` to `revision`. The oldest changes come first, so an interrupted update
/// keeps its progress.
fn updates(all: &ListFile, known: Timestamp, revision: Timestamp) -> Vec<SuppressionCommand> {
    let entries = all.entries.iter().filter(|(_, entry)| entry.revision > known);
    // The group may have missed an erasure that has ended in the others.
    let copy = |(hash, entry): (&Digest, &Suppression)| {
        let is_pending = !is_tombstone(hash);
        (*hash, Suppression { is_pending, ..*entry })
    };
    let mut changed: Vec<(Digest, Suppression)> = entries.map(copy).collect();
    changed.sort_by_key(|(_, entry)| entry.revision);
    let mut commands = Vec::new();
    let mut rest = changed.as_slice();
    loop {
        let (batch, later) = rest.split_at(rest.len().min(SUPPRESSION_BATCH_MAX));
        let reached = later
            .first()
            .map_or(revision, |(_, next)| revision.min(next.revision.plus_micros(-1)));
        let entries = batch.iter().copied().collect();
        commands.push(SuppressionCommand::Replicate(all.keys.clone(), entries, reached));
        if later.is_empty() {
            return commands;
        }
        rest = later;
    }
}

#[cfg(test)]
mod tests {
    use covey_state::rows::suppression::SuppressionLevel;

    use super::*;

    #[test]
    fn copy_reaches_a_revision_only_with_all_its_entries() {
        let at = Timestamp::from_micros;
        let entry = |number: usize| {
            let entry = Suppression {
                at: at(1),
                level: SuppressionLevel::Sources,
                is_pending: false,
                revision: at(if number == 0 { 10 } else { 20 }),
            };
            (Digest::of(&number.to_be_bytes()), entry)
        };
        let all = ListFile {
            keys: Vec::new(),
            entries: (0..SUPPRESSION_BATCH_MAX + 2).map(entry).collect(),
        };
        let shape = |known: i64| -> Vec<(usize, i64)> {
            let shape = |command: SuppressionCommand| match command {
                SuppressionCommand::Replicate(_, entries, reached) => (entries.len(), reached.micros()),
                other => panic!("{other:?}"),
            };
            updates(&all, at(known), at(30)).into_iter().map(shape).collect()
        };
        assert_eq!(shape(10), [(SUPPRESSION_BATCH_MAX, 19), (1, 30)]);
        assert_eq!(shape(20), [(0, 30)]);
    }
}
