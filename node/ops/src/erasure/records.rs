//! Finds and erases entities' records in the groups: rows with their windows, dead letters, predictions with their labels, and
//! receipts.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::group::{self, Bounds, Query, Reply, Search, TraceMatches};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::erasure::{ERASURE_BATCH_MAX, Erasure, PredictionLogPosition};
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
            let group = view.span.group_of_entity(entity);
            let search = Search::Rows {
                view: id,
                entity: entity.clone(),
            };
            let TraceMatches::Rows(rows) = find(ctx, caller, group, search).await? else {
                return Err(unexpected_response());
            };
            let entity = entity.clone();
            let erasure = Erasure::Rows { view: id, entity };
            match report
                .propose(ctx, caller, (group, (ObjectKind::View, name)), erasure)
                .await
            {
                // A load may have ended before the group learned of it.
                Err(Failure::Rejected(Rejection::NotFound { .. })) if id != view.id => {}
                result => drop(result?),
            }
            report.record("rows", name, rows);
        }
        let key_strings = |key: &EntityKey| key.0.iter().map(ToString::to_string).collect();
        let keys = keys.iter().map(key_strings).collect();
        let search = Search::DeadLetters { view: id, keys };
        erase_dead_letters(ctx, caller, (view, id, &search), report).await?;
    }
    erase_raw_events(ctx, caller, target, report).await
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
    let letters = view
        .span
        .iter()
        .map(|group| find_dead_letters(ctx, caller, group, search));
    for (group, mut letters) in try_join_all(letters).await? {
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
    for group in ctx.groups.data_groups() {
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
            outcomes
                .entry(name.clone())
                .or_default()
                .extend(ids.iter().cloned());
            let object = (ObjectKind::Deployment, name.as_str());
            let erasure = Erasure::Predictions { place, ids };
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

/// Erases the stored results of calls that scored and recorded the entities' events.
pub(super) async fn erase_receipts(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    report: &mut Report,
) -> Result<(), Failure> {
    if ctx.control.current().version() < ClusterVersion::V3 {
        return Ok(());
    }
    for group in ctx.groups.data_groups() {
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
                let object = (ObjectKind::Deployment, name.as_str());
                let erasure = Erasure::Receipts { receipts };
                let count = report.propose(ctx, caller, (group, object), erasure).await?;
                report.record("receipts", &name, count);
            }
            page = next;
        }
    }
    Ok(())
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
