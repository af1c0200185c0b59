//! Finds and erases entities' records in the groups: rows with their windows, dead letters, and receipts.

use std::collections::BTreeSet;

use covey_cluster::Consistency;
use covey_features::group::{self, Search, TraceMatches};
use covey_ingest::dead_letters;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{GroupWalk, same_kind};
use covey_state::access::ObjectKind;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure};
use covey_state::topology::split::SlotTable;
use covey_state::{GroupId, Key, Record, Rejection, RequestId, Timestamp, ViewId};
use futures::future::try_join_all;

use super::concurrency::concurrently;
use super::report::Subject;
use super::streams;
use super::target::{KeyStrings, key_strings};
use super::{Report, Run};

/// Erases all rows of the entities, and their dead letters.
pub(super) async fn erase_rows(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    let mut parts = Vec::new();
    let shared = &*report;
    for (view, keys) in &run.target.views {
        for id in view.ids() {
            for entity in keys {
                parts.push(async move {
                    let rows = erase_entity(run, view, id, entity, shared).await?;
                    if !(view.definition.stores_stream() && streams::covers(run, view)) {
                        shared.record(run, "rows", (ObjectKind::View, &view.definition.name), rows);
                    }
                    Ok(())
                });
            }
        }
    }
    concurrently(parts).await?;
    let mut parts = Vec::new();
    for (view, keys) in &run.target.views {
        parts.push(erase_own_letters(
            run,
            view,
            keys.iter().map(key_strings).collect(),
            shared,
        ));
    }
    let mut unmatched = concurrently(parts).await?;
    unmatched.sort_by_key(|(view, _)| &view.definition.name);
    for (view, count) in unmatched {
        report_unmatched_letters(run, view, count, report);
    }
    erase_raw_events(run, report).await
}

/// Erases the entities' dead letters in a view. Returns the view with the number of those that belong to an unknown entity.
async fn erase_own_letters<'v>(
    run: &Run<'_>,
    view: &'v InstalledView,
    keys: KeyStrings,
    report: &Report,
) -> Result<(&'v InstalledView, u64), Failure> {
    let ids: Vec<ViewId> = view.ids().collect();
    for id in ids {
        let search = Search::DeadLetters {
            view: id,
            keys: keys.clone(),
        };
        erase_dead_letters(run, view, id, &search, report).await?;
    }
    if !run.is_v3() {
        return Ok((view, 0));
    }
    let search = Search::UnmatchedLetters { view: view.id, keys };
    let mut searches = Vec::new();
    for group in dead_letters::groups_of(run.ctx, run.caller, view).await? {
        searches.push(count(run, group, search.clone()));
    }
    Ok((view, try_join_all(searches).await?.into_iter().sum()))
}

/// Erases an entity's rows under one of a view's ids, and returns their number. The entity's former owners come first, because their
/// logs and files may still hold the rows.
async fn erase_entity(
    run: &Run<'_>,
    view: &InstalledView,
    id: ViewId,
    entity: &EntityKey,
    report: &Report,
) -> Result<u64, Failure> {
    if !has_traces(run, view, id, entity).await? {
        // The audit log records the request, and no file gets the join key.
        let nothing = Erasure::FilteredNotice {
            projects: BTreeSet::new(),
        };
        let subject = (ObjectKind::View, view.definition.name.as_str());
        return report
            .propose(run, view.span.root_of_entity(entity), subject, nothing)
            .await;
    }
    let until = run.target.cutoffs.of(&view.join_keys, entity);
    let mut next = Some(view.span.root_of_entity(entity));
    let mut erased = 0;
    while let Some(group) = next {
        let search = Search::Rows {
            view: id,
            entity: entity.clone(),
        };
        let rows = if run.caller.skips(group) { 0 } else { count(run, group, search).await? };
        let erasure = match until {
            None => Erasure::Rows {
                view: id,
                entity: entity.clone(),
            },
            Some(until) => Erasure::RowsUntil {
                view: id,
                entity: entity.clone(),
                until,
            },
        };
        let subject = (ObjectKind::View, view.definition.name.as_str());
        let deleted = match report.propose(run, group, subject, erasure).await {
            // A load may have ended before the group learned of it.
            Err(Failure::Rejected(Rejection::NotFound { .. })) if id != view.id => 0,
            result => result?,
        };
        // Only the group knows how many rows precede a cutoff. During a split, the parent and the child may count the same rows.
        erased = erased.max(if until.is_some() { deleted } else { rows });
        let cuts = run.ctx.groups.cuts(run.caller, group).await?;
        next = cuts
            .iter()
            .find(|cut| cut.shard.owns(entity))
            .map(|cut| cut.child);
    }
    Ok(erased)
}

/// Whether the state, the log or the files of the entity's current or former owners may have its rows.
async fn has_traces(
    run: &Run<'_>,
    view: &InstalledView,
    id: ViewId,
    entity: &EntityKey,
) -> Result<bool, Failure> {
    // The expired events of a stream lose their current rows, and each replica removes their history at another time.
    let expires = view.definition.stores_stream() && view.retained_since(run.ctx.clock.now()).is_some();
    if !run.is_targeted() || run.is_repetition || expires {
        return Ok(true);
    }
    let groups = &run.ctx.groups;
    let fresh = Consistency::Linearizable;
    let mut next = Some(view.span.root_of_entity(entity));
    while let Some(group) = next {
        if run.caller.skips(group) {
            return Ok(true);
        }
        let keys = vec![
            Key::Clock,
            Key::Latest(entity.clone(), id),
            Key::Replacement(entity.clone(), id),
        ];
        let records = match groups.get_many(run.caller, group, keys, fresh).await {
            // The group has given the entity away, so only it knows whether it had any.
            Err(Failure::Rejected(Rejection::Moved(_))) => return Ok(true),
            records => records?,
        };
        if !matches!(records.as_slice(), [Some(Record::Clock(clock)), None, None] if !clock.may_have_remnants())
        {
            return Ok(true);
        }
        if !view.definition.event_key.is_empty() {
            let first = Key::Event(entity.clone(), id, EntityKey(Vec::new()));
            let events = groups.scan(run.caller, group, first, same_kind, 1, fresh).await?;
            if matches!(events.first(), Some((Key::Event(owner, of, _), _)) if owner == entity && *of == id) {
                return Ok(true);
            }
        }
        let cuts = groups.cuts(run.caller, group).await?;
        next = cuts
            .iter()
            .find(|cut| cut.shard.owns(entity))
            .map(|cut| cut.child);
    }
    Ok(false)
}

/// Erases the dead letters that hold the entities' events in the other views of their streams.
async fn erase_raw_events(run: &Run<'_>, report: &Report) -> Result<(), Failure> {
    let target = run.target;
    let mut parts = Vec::new();
    for view in run.catalog.views.values() {
        let stream = &view.definition.stream;
        let is_sibling = stream.is_some()
            && !streams::covers(run, view)
            && target.views.iter().any(|(it, _)| it.definition.stream == *stream)
            && target.views.iter().all(|(it, _)| it.id != view.id);
        if is_sibling {
            let search = Search::RawEvents {
                view: view.id,
                names: target.names.clone(),
                keys: target.keys.as_ref().clone(),
            };
            parts.push(async move { erase_dead_letters(run, view, view.id, &search, report).await });
        }
    }
    concurrently(parts).await.map(drop)
}

/// Erases the dead letters that a search finds under one of a view's ids. A row without a usable key may be in any group.
pub(super) async fn erase_dead_letters(
    run: &Run<'_>,
    view: &InstalledView,
    id: ViewId,
    search: &Search,
    report: &Report,
) -> Result<(), Failure> {
    let subject = (ObjectKind::View, view.definition.name.as_str());
    let mut searches = Vec::new();
    for group in dead_letters::groups_of(run.ctx, run.caller, view).await? {
        searches.push(find_dead_letters(run, group, search));
    }
    for (group, mut letters) in try_join_all(searches).await? {
        if run.options.dry_run && letters.len() == ERASURE_BATCH_MAX {
            // The next page would be the same.
            let count = count(run, group, Search::Count(Box::new(search.clone()))).await?;
            report.record(run, "dead letters", subject, count);
            continue;
        }
        if !letters.is_empty() {
            let nothing = Erasure::DeadLetters {
                view: id,
                letters: BTreeSet::new(),
            };
            purge_ancestors(run, group, subject, nothing, report).await?;
        }
        while !letters.is_empty() {
            let is_last_page = letters.len() < ERASURE_BATCH_MAX;
            let erasure = Erasure::DeadLetters { view: id, letters };
            let count = report.propose(run, group, subject, erasure).await?;
            report.record(run, "dead letters", subject, count);
            letters = if is_last_page {
                BTreeSet::new()
            } else {
                find_dead_letters(run, group, search).await?.1
            };
        }
    }
    Ok(())
}

/// One page of the dead letters that a search finds in a group.
async fn find_dead_letters(
    run: &Run<'_>,
    group: GroupId,
    search: &Search,
) -> Result<(GroupId, BTreeSet<(u64, u32)>), Failure> {
    match find(run, group, search.clone()).await? {
        TraceMatches::DeadLetters(letters) => Ok((group, letters)),
        _ => Err(unexpected_response()),
    }
}

/// Reports a view's dead letters that belong to an unknown entity.
fn report_unmatched_letters(run: &Run<'_>, view: &InstalledView, count: u64, report: &mut Report) {
    let subject = (ObjectKind::View, view.definition.name.as_str());
    if !run.is_v3() {
        report.unsearched.add(run, subject, |name| {
            format!("dead letters of view `{name}` without a readable join key")
        });
    } else if count > 0 {
        report.left.add(run, subject, |name| {
            format!(
                "dead letters of view `{name}` ({count}), whose join key is unreadable: review them with `covey feature dead-letters`"
            )
        });
    }
}

/// Erases the stored results of calls that read the entities' features or recorded their events. A split copies all of them to the
/// child, whichever entities it receives.
pub(super) async fn erase_receipts(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    if !run.is_v3() {
        return Ok(());
    }
    let mut digests = run.target.receipt_digests();
    digests.extend(run.events.iter().flat_map(|it| &it.receipt_digests));
    let search = |from| Search::Receipts {
        digests: digests.clone(),
        from,
    };
    erase_found_receipts(run, &search, report).await
}

/// Erases the stored results of other entities whose outputs have a copy of an erased value.
pub(super) async fn erase_receipt_copies(run: &Run<'_>, report: &Report) -> Result<(), Failure> {
    if run.copies.is_empty() {
        return Ok(());
    }
    let values = run.copies.values();
    let search = |from| Search::ReceiptCopies {
        digests: run.copies.holders().clone(),
        values: values.clone(),
        from,
    };
    erase_found_receipts(run, &search, report).await
}

/// The search for the page of receipts that begins at a response bucket and request id.
type ReceiptSearch<'a> = &'a (dyn Fn((Timestamp, RequestId)) -> Search + Sync);

async fn erase_found_receipts(
    run: &Run<'_>,
    search: ReceiptSearch<'_>,
    report: &Report,
) -> Result<(), Failure> {
    let mut families = Vec::new();
    for root in run.ctx.groups.data_groups() {
        families.push(async move {
            let mut walk = GroupWalk::new(root);
            let mut counted = BTreeSet::new();
            while let Some(group) = walk.current() {
                if !run.caller.skips(group) {
                    erase_group_receipts(run, group, search, &mut counted, report).await?;
                }
                walk.advance(&run.ctx.groups, run.caller).await?;
            }
            Ok(())
        });
    }
    concurrently(families).await.map(drop)
}

/// Erases the found receipts in one group. Those in `counted` were found in another group, and are not reported again.
async fn erase_group_receipts(
    run: &Run<'_>,
    group: GroupId,
    search: ReceiptSearch<'_>,
    counted: &mut BTreeSet<(Timestamp, u128)>,
    report: &Report,
) -> Result<(), Failure> {
    let mut page = Some((Timestamp::MIN, RequestId::Unique(0, 0)));
    while let Some(from) = page {
        let TraceMatches::Receipts { found, next } = find(run, group, search(from)).await? else {
            return Err(unexpected_response());
        };
        for (name, receipts) in found {
            let uncounted = receipts.difference(counted).count() as u64;
            counted.extend(receipts.iter().copied());
            let subject = (ObjectKind::Deployment, name.as_str());
            let count = report
                .propose(run, group, subject, Erasure::Receipts { receipts })
                .await?;
            report.record(run, "receipts", subject, count.min(uncounted));
        }
        page = next;
    }
    Ok(())
}

/// Makes the groups that `group` was split from purge their logs, by an erasure of `nothing`. A record that was first sent to one of
/// them is in an entry that it rejected. Call it before the records are erased, because a repeated search does not find them.
pub(super) async fn purge_ancestors(
    run: &Run<'_>,
    group: GroupId,
    subject: Subject<'_>,
    nothing: Erasure,
    report: &Report,
) -> Result<(), Failure> {
    let groups = ancestors(&run.ctx.control.current().slots, group);
    for ancestor in groups {
        report.propose(run, ancestor, subject, nothing.clone()).await?;
    }
    Ok(())
}

fn ancestors(slots: &SlotTable, group: GroupId) -> Vec<GroupId> {
    let cuts = std::iter::successors(slots.origin(group), |cut| slots.origin(cut.parent));
    cuts.map(|cut| cut.parent).collect()
}

/// Searches a group with linearizable consistency.
pub(super) async fn find(run: &Run<'_>, group: GroupId, search: Search) -> Result<TraceMatches, Failure> {
    group::run_search(run.ctx, run.caller, group, search).await
}

/// Like [`find`], for a search whose result is a number.
pub(super) async fn count(run: &Run<'_>, group: GroupId, search: Search) -> Result<u64, Failure> {
    match find(run, group, search).await? {
        TraceMatches::Rows(count) => Ok(count),
        _ => Err(unexpected_response()),
    }
}

/// The error for a result that does not match its search.
pub(super) fn unexpected_response() -> Failure {
    Failure::internal("looking for an entity", "unexpected response type from a group")
}

#[cfg(test)]
mod tests {
    use covey_state::topology::split::{Cut, Shard};

    use super::*;

    #[test]
    fn every_group_that_may_have_rejected_a_record_is_an_ancestor() {
        let mut slots = SlotTable::default();
        for pair in [[1, 2], [1, 3], [2, 4]] {
            let [parent, child] = pair.map(GroupId::new);
            slots.cuts.entry(parent).or_default().push(Cut {
                parent,
                child,
                shard: Shard::ALL,
                index: child.get(),
            });
        }
        assert_eq!(ancestors(&slots, GroupId::new(4)), [2, 1].map(GroupId::new));
        assert!(ancestors(&slots, GroupId::new(1)).is_empty());
    }
}
