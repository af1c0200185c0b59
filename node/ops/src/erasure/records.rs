//! Finds and erases entities' records in the groups: rows with their windows, dead letters, predictions with their labels, and
//! receipts.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::dead_letters;
use covey_features::group::{self, Bounds, Query, Reply, Search, TraceMatches};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupWalk;
use covey_state::access::ObjectKind;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::erasure::{ERASURE_BATCH_MAX, Erasure, PredictionLogPosition};
use covey_state::split::SlotTable;
use covey_state::{ClusterVersion, GroupId, Rejection, RequestId, Timestamp, ViewId};
use futures::future::try_join_all;

use super::{Report, Target};

/// Erases all rows of the entities, and their dead letters.
pub(super) async fn erase_rows(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    report: &mut Report,
) -> Result<(), Failure> {
    let with_ids = target
        .views
        .iter()
        .flat_map(|(view, keys)| view.ids().map(move |id| (view, id, keys)));
    for (view, id, keys) in with_ids.collect::<Vec<_>>() {
        let name = &view.definition.name;
        for entity in keys {
            let until = target.cutoffs.of(&view.join_keys, entity);
            let rows = erase_entity(ctx, caller, (view, id), (entity, until), report).await?;
            report.record("rows", name, rows);
        }
        let key_strings = |key: &EntityKey| key.0.iter().map(ToString::to_string).collect();
        let keys = keys.iter().map(key_strings).collect();
        let search = Search::DeadLetters { view: id, keys };
        erase_dead_letters(ctx, caller, (view, id, &search), report).await?;
    }
    erase_raw_events(ctx, caller, target, report).await
}

/// Erases an entity's rows under one of a view's ids, and returns their number. The entity's former owners come first, because their
/// logs and files may still hold the rows.
async fn erase_entity(
    ctx: &Context,
    caller: &Caller,
    (view, id): (&InstalledView, ViewId),
    (entity, until): (&EntityKey, Option<Timestamp>),
    report: &mut Report,
) -> Result<u64, Failure> {
    let (mut next, mut erased) = (Some(view.span.root_of_entity(entity)), 0);
    while let Some(group) = next {
        let search = Search::Rows {
            view: id,
            entity: entity.clone(),
        };
        let TraceMatches::Rows(rows) = find(ctx, caller, group, search).await? else {
            return Err(unexpected_response());
        };
        // During a split, the parent and the child may count the same rows.
        erased = if until.is_none() { rows.max(erased) } else { erased };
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
        let object = (ObjectKind::View, view.definition.name.as_str());
        match report.propose(ctx, caller, (group, object), erasure).await {
            // A load may have ended before the group learned of it.
            Err(Failure::Rejected(Rejection::NotFound { .. })) if id != view.id => {}
            // Only the group knows how many rows precede the cutoff.
            result => erased = erased.max(result? * u64::from(until.is_some())),
        }
        let cuts = ctx.groups.cuts(caller, group).await?;
        next = cuts
            .iter()
            .find(|cut| cut.shard.owns(entity))
            .map(|cut| cut.child);
    }
    Ok(erased)
}

/// Erases the dead letters that hold the entities' events in the other views of their streams.
async fn erase_raw_events(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    report: &mut Report,
) -> Result<(), Failure> {
    let catalog = ctx.control.current();
    for view in catalog.views.values() {
        let stream = &view.definition.stream;
        let is_sibling = stream.is_some()
            && target.views.iter().any(|(it, _)| it.definition.stream == *stream)
            && target.views.iter().all(|(it, _)| it.id != view.id);
        if is_sibling {
            let search = Search::RawEvents {
                view: view.id,
                names: target.names.clone(),
                keys: target.keys.clone(),
            };
            erase_dead_letters(ctx, caller, (view, view.id, &search), report).await?;
        }
    }
    Ok(())
}

/// Erases the dead letters that a search finds under one of a view's ids. A row without a usable key may be in any group.
async fn erase_dead_letters(
    ctx: &Context,
    caller: &Caller,
    (view, id, search): (&InstalledView, ViewId, &Search),
    report: &mut Report,
) -> Result<(), Failure> {
    let name = &view.definition.name;
    let groups = dead_letters::groups_of(ctx, caller, view).await?;
    let letters = groups
        .into_iter()
        .map(|group| find_dead_letters(ctx, caller, group, search));
    for (group, mut letters) in try_join_all(letters).await? {
        if !letters.is_empty() {
            let nothing = Erasure::DeadLetters {
                view: id,
                letters: BTreeSet::new(),
            };
            let object = (ObjectKind::View, name.as_str());
            purge_ancestors(ctx, caller, (group, object), nothing, report).await?;
        }
        while !letters.is_empty() {
            let is_last_page = letters.len() < ERASURE_BATCH_MAX;
            let erasure = Erasure::DeadLetters { view: id, letters };
            let object = (ObjectKind::View, name.as_str());
            let count = report.propose(ctx, caller, (group, object), erasure).await?;
            report.record("dead letters", name, count);
            letters = match is_last_page {
                true => BTreeSet::new(),
                false => find_dead_letters(ctx, caller, group, search).await?.1,
            };
        }
    }
    Ok(())
}

/// One page of the dead letters that a search finds in a group.
async fn find_dead_letters(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    search: &Search,
) -> Result<(GroupId, BTreeSet<(u64, u32)>), Failure> {
    match find(ctx, caller, group, search.clone()).await? {
        TraceMatches::DeadLetters(letters) => Ok((group, letters)),
        _ => Err(unexpected_response()),
    }
}

/// Erases the entities' logged predictions and their labels.
pub(super) async fn erase_predictions(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    report: &mut Report,
) -> Result<(), Failure> {
    let (catalog, mut groups) = (ctx.groups.fresh_catalog(caller).await?, Vec::new());
    for root in ctx.groups.data_groups() {
        groups.extend(catalog.slots.family(root));
    }
    for group in groups {
        for names in &target.aliases {
            let outcomes = erase_served(ctx, caller, (group, names, &target.keys), report).await?;
            for (deployment, ids) in outcomes {
                erase_outcomes(ctx, caller, (group, &deployment, &ids), report).await?;
            }
        }
    }
    Ok(())
}

/// Erases the predictions of a group whose keys have these names and one of these values. Returns their ids by deployment.
async fn erase_served(
    ctx: &Context,
    caller: &Caller,
    (group, names, keys): (GroupId, &[String], &BTreeSet<Vec<String>>),
    report: &mut Report,
) -> Result<BTreeMap<String, BTreeSet<String>>, Failure> {
    let mut outcomes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut after = PredictionLogPosition::first();
    loop {
        let search = Search::Predictions {
            names: names.to_vec(),
            keys: keys.clone(),
            after,
        };
        let TraceMatches::Predictions { found, next } = find(ctx, caller, group, search).await? else {
            return Err(unexpected_response());
        };
        for (place, ids) in found {
            let name = place.deployment.clone();
            let object = (ObjectKind::Deployment, name.as_str());
            if outcomes.is_empty() {
                let nothing = Erasure::Outcomes {
                    deployment: name.clone(),
                    outcomes: BTreeSet::new(),
                };
                purge_ancestors(ctx, caller, (group, object), nothing, report).await?;
            }
            outcomes
                .entry(name.clone())
                .or_default()
                .extend(ids.iter().cloned());
            let erasure = Erasure::Predictions { place, ids };
            // The home group has the score pairs. It comes first, because a repeated search finds only what is not erased yet.
            let home = ctx.groups.group_of_name(&name);
            if home != group {
                report
                    .propose(ctx, caller, (home, object), erasure.clone())
                    .await?;
            }
            let count = report.propose(ctx, caller, (group, object), erasure).await?;
            report.record("predictions", &name, count);
        }
        match next {
            Some(next) => after = next,
            None => return Ok(outcomes),
        }
    }
}

/// Erases the predictions' labels and the scores stored with them.
async fn erase_outcomes(
    ctx: &Context,
    caller: &Caller,
    (group, deployment, ids): (GroupId, &str, &BTreeSet<String>),
    report: &mut Report,
) -> Result<(), Failure> {
    loop {
        let search = Search::Outcomes {
            deployment: deployment.to_owned(),
            ids: ids.clone(),
        };
        let TraceMatches::Outcomes(outcomes) = find(ctx, caller, group, search).await? else {
            return Err(unexpected_response());
        };
        let is_last_page = outcomes.len() < ERASURE_BATCH_MAX;
        if !outcomes.is_empty() {
            let erasure = Erasure::Outcomes {
                deployment: deployment.to_owned(),
                outcomes,
            };
            let object = (ObjectKind::Deployment, deployment);
            let count = report.propose(ctx, caller, (group, object), erasure).await?;
            report.record("labels", deployment, count);
        }
        if is_last_page {
            return Ok(());
        }
    }
}

/// Erases the stored results of calls that scored and recorded the entities' events. A split copies all of them to the child,
/// whichever entities it receives.
pub(super) async fn erase_receipts(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    report: &mut Report,
) -> Result<(), Failure> {
    if ctx.control.current().version() < ClusterVersion::V3 {
        return Ok(());
    }
    for root in ctx.groups.data_groups() {
        let (mut walk, mut counted) = (GroupWalk::new(root), BTreeSet::new());
        while let Some(group) = walk.current() {
            erase_group_receipts(ctx, caller, (group, target), &mut counted, report).await?;
            walk.advance(&ctx.groups, caller).await?;
        }
    }
    Ok(())
}

/// Erases the entities' receipts in one group. Those in `counted` were found in another group, and are not reported again.
async fn erase_group_receipts(
    ctx: &Context,
    caller: &Caller,
    (group, target): (GroupId, &Target),
    counted: &mut BTreeSet<(Timestamp, u128)>,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut page = Some((Timestamp::MIN, RequestId::Unique(0, 0)));
    while let Some(from) = page {
        let search = Search::Receipts {
            aliases: target.aliases.clone(),
            keys: target.keys.clone(),
            from,
        };
        let TraceMatches::Receipts { found, next } = find(ctx, caller, group, search).await? else {
            return Err(unexpected_response());
        };
        for (name, receipts) in found {
            let uncounted = receipts.difference(counted).count() as u64;
            counted.extend(receipts.iter().copied());
            let object = (ObjectKind::Deployment, name.as_str());
            let erasure = Erasure::Receipts { receipts };
            let count = report.propose(ctx, caller, (group, object), erasure).await?;
            report.record("receipts", &name, count.min(uncounted));
        }
        page = next;
    }
    Ok(())
}

/// Makes the groups that `group` was split from purge their logs, by an erasure of `nothing`. A record that was first sent to one of
/// them is in an entry that it rejected. Call it before the records are erased, because a repeated search does not find them.
async fn purge_ancestors(
    ctx: &Context,
    caller: &Caller,
    (group, object): (GroupId, (ObjectKind, &str)),
    nothing: Erasure,
    report: &mut Report,
) -> Result<(), Failure> {
    let groups = ancestors(&ctx.control.current().slots, group);
    for ancestor in groups {
        report
            .propose(ctx, caller, (ancestor, object), nothing.clone())
            .await?;
    }
    Ok(())
}

fn ancestors(slots: &SlotTable, group: GroupId) -> Vec<GroupId> {
    let cuts = std::iter::successors(slots.origin(group), |cut| slots.origin(cut.parent));
    cuts.map(|cut| cut.parent).collect()
}

/// Searches a group with linearizable consistency.
async fn find(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    search: Search,
) -> Result<TraceMatches, Failure> {
    let bounds = Bounds::fresh(Consistency::Linearizable);
    // Memory for a page from another node is released after the page has been read.
    let step = &caller.attempt();
    match group::run_query(ctx, step, group, bounds, Query::Traces(search)).await? {
        (Reply::Traces(found), _) => Ok(found),
        _ => Err(unexpected_response()),
    }
}

fn unexpected_response() -> Failure {
    Failure::internal("looking for an entity", "unexpected response type from a group")
}

#[cfg(test)]
mod tests {
    use covey_state::split::{Cut, Shard};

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
