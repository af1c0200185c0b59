//! Reads what the view has: the current versions of some events, or all its rows.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_features::group::{self, Bounds, Pages, Query, READING, Reply, SpinePage, SpineRow};
use covey_features::snapshot;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::rows::event::Event;
use covey_state::topology::split::SlotTable;
use covey_state::{GroupId, Key, Row, Timestamp, Value};
use futures::future::try_join_all;

use super::decide::{Intent, StoredVersion};
use super::entry::{Entry, EventId, RowShape};
use crate::sources::files::sorter::Sorter;
use crate::sources::session::IngestSession;
use crate::sources::{IngestError, READER};

/// The current version of each intent's event, in the same order.
pub(in crate::sources) async fn versions(
    session: &IngestSession,
    shape: &RowShape,
    intents: &[Intent],
) -> Result<Vec<Option<StoredVersion>>, Failure> {
    let context = &session.context;
    loop {
        let catalog = context.control.current();
        let found = routed_versions(session, shape, intents, &catalog.slots).await;
        let caller = Caller::internal(READER);
        if let Some(found) = context
            .groups
            .unless_moved(&caller, &catalog.slots, found)
            .await?
        {
            return Ok(found);
        }
    }
}

async fn routed_versions(
    session: &IngestSession,
    shape: &RowShape,
    intents: &[Intent],
    slots: &SlotTable,
) -> Result<Vec<Option<StoredVersion>>, Failure> {
    let mut by_group: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
    for (index, intent) in intents.iter().enumerate() {
        let group = slots.group_of_entity(session.view.span, &intent.id.entity);
        by_group.entry(group).or_default().push(index);
    }
    let mut reads = Vec::new();
    for (group, indexes) in &by_group {
        let ids: Vec<&EventId> = indexes.iter().map(|index| &intents[*index].id).collect();
        reads.push(versions_in_group(session, shape, *group, ids));
    }
    let found = try_join_all(reads).await?;
    let mut versions = vec![None; intents.len()];
    for (index, version) in by_group.values().flatten().zip(found.into_iter().flatten()) {
        versions[*index] = version;
    }
    Ok(versions)
}

async fn versions_in_group(
    session: &IngestSession,
    shape: &RowShape,
    group: GroupId,
    ids: Vec<&EventId>,
) -> Result<Vec<Option<StoredVersion>>, Failure> {
    let groups = &session.context.groups;
    let view = &session.view;
    let caller = Caller::internal(READER);
    let keys: Vec<Key> = ids
        .iter()
        .map(|id| Key::Event(id.entity.clone(), view.id, id.event.clone()))
        .collect();
    let events = groups
        .get_owned(&caller, group, keys, Consistency::Linearizable)
        .await?;
    let mut versions = Vec::new();
    let mut live = Vec::new();
    let mut keys = Vec::new();
    for (index, record) in events.into_iter().enumerate() {
        let event = record.and_then(|record| Event::try_from(record).ok());
        let current = event.as_ref().and_then(|event| event.current().copied());
        let mut digest = None;
        if shape.compares_source_rows() {
            digest = event.and_then(|event| shape.source_digest(&ids[index].entity, &event));
        } else if let Some(version) = current.filter(|version| !version.deleted) {
            live.push(index);
            keys.push((ids[index].entity.clone(), version.row));
        }
        versions.push(current.map(|version| StoredVersion {
            created_time: version.row.created_time,
            digest,
        }));
    }
    if keys.is_empty() {
        return Ok(versions);
    }
    let bounds = Bounds::fresh(Consistency::Linearizable);
    let query = Query::Rows(view.id, keys);
    let (Reply::Rows(rows), _) = group::run_query(&session.context, &caller, group, bounds, query).await?
    else {
        return Err(Failure::internal(
            "reading stored rows",
            "unexpected reply type from a group",
        ));
    };
    let positions = positions(session);
    for (index, row) in live.into_iter().zip(rows) {
        if let (Some(row), Some(version)) = (row, &mut versions[index]) {
            let entry = shape.stored_entry(&ids[index].entity, row.event_time, values_at(&row, &positions));
            version.digest = Some(entry.digest);
        }
    }
    Ok(versions)
}

/// Adds an entry for every row of the view.
pub(in crate::sources) async fn add_all_rows(
    session: &IngestSession,
    shape: &RowShape,
    entries: &mut Sorter<Entry>,
) -> Result<(), IngestError> {
    let context = &session.context;
    let roots = session.view.span.roots().collect();
    let indexes = snapshot::pin(context, &Caller::internal(READER), roots).await?;
    for pinned in indexes {
        let mut pages = Pages::history(context, pinned, first_page(session));
        loop {
            // Each page has its own deadline and memory.
            let caller = Caller::internal(READER);
            let Some(page) = pages.next_rows(context, &caller).await? else {
                break;
            };
            let bytes: usize = page.rows.iter().map(SpineRow::bytes).sum();
            caller.reserve(&context.memory.requests, READING, 2 * bytes as u64)?;
            let rows = page.rows;
            let shape = shape.clone();
            let entry = move |row: SpineRow| shape.stored_entry(&row.entity, row.event_time, row.values);
            let reduced = context
                .compute
                .run(move || rows.into_iter().map(entry).collect::<Vec<_>>());
            entries.extend(reduced.await).await?;
            session.heartbeat().await?;
        }
    }
    Ok(())
}

/// The number of the view's rows. Counting stops once it has reached `enough`.
pub(in crate::sources) async fn count_rows(session: &IngestSession, enough: u64) -> Result<u64, IngestError> {
    let context = &session.context;
    let roots = session.view.span.roots().collect();
    let mut rows = 0;
    for pinned in snapshot::pin(context, &Caller::internal(READER), roots).await? {
        let first = SpinePage {
            columns: Vec::new(),
            ..first_page(session)
        };
        let mut pages = Pages::history(context, pinned, first);
        while let Some(page) = pages.next_rows(context, &Caller::internal(READER)).await? {
            rows += page.rows.len() as u64;
            if rows >= enough {
                return Ok(rows);
            }
            session.heartbeat().await?;
        }
    }
    Ok(rows)
}

fn first_page(session: &IngestSession) -> SpinePage {
    SpinePage {
        view: session.view.id,
        timestamp: None,
        from: Timestamp::MIN,
        until: Timestamp::MAX,
        columns: positions(session),
        after: None,
        keep_ties: true,
    }
}

/// The positions of the view's declared columns in stored rows.
fn positions(session: &IngestSession) -> Vec<usize> {
    session.view.columns().map(|(position, _)| position).collect()
}

fn values_at(row: &Row, positions: &[usize]) -> Vec<Value> {
    let value = |position: &usize| row.values.get(*position).cloned().unwrap_or(Value::Null);
    positions.iter().map(value).collect()
}
