//! The rejected rows of a view (dead letters): lists and counts them, and replays or discards them.

mod paging;
mod replay;

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::group::{self, Bounds, DeadLetterEntry, LetterQuery, Query, Reply};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::catalog::InstalledView;
use covey_state::rows::dead_letter::{LetterCounts, LetterOrigin, Receipt};
use covey_state::{ClusterFeature, Digest, GroupId, Key, Record, Timestamp, Value, ViewId};
use futures::future::BoxFuture;

pub(crate) use self::paging::retain;
pub use self::paging::{Selection, discard};
pub use self::replay::replay;

/// The default number of dead letters in a response.
pub(crate) const LETTERS_DEFAULT: usize = 100;
/// The maximum number of dead letters in a response.
pub(crate) const LETTERS_MAX: usize = 10_000;

/// A rejected row in readable form.
#[derive(Debug, Clone, PartialEq)]
pub struct DeadLetterRow {
    /// Why the row was rejected.
    pub reason: String,
    /// When the row was rejected.
    pub at: Timestamp,
    pub event_time: Timestamp,
    /// The names of the join keys and columns for which the row has values.
    pub names: Vec<String>,
    /// The values, as they were sent.
    pub values: Vec<Value>,
    /// Where a source read the row.
    pub origin: Option<LetterOrigin>,
}

/// The newest `limit` dead letters of a view across all groups, oldest first.
pub async fn list(
    ctx: &Context,
    caller: &Caller,
    view: &str,
    limit: usize,
) -> Result<Vec<DeadLetterRow>, Failure> {
    let catalog = ctx.control.current();
    let view = catalog
        .views
        .get(view)
        .ok_or_else(|| ctx.control.missing("view", view))?;
    let limit = if limit == 0 { LETTERS_DEFAULT } else { limit.min(LETTERS_MAX) };
    let query = if catalog.version().supports(ClusterFeature::DeadLetterDetails) {
        Query::LetterDetails(LetterQuery::Newest(view.id, limit))
    } else {
        Query::Letters { view: view.id, limit }
    };
    let bounds = Bounds::fresh(Consistency::Linearizable);
    let groups = groups_of(ctx, caller, view).await?;
    let queries = groups
        .iter()
        .map(|group| (*group, bounds, query.clone()))
        .collect();
    let found = group::run_queries(ctx, caller, queries).await?;
    let mut letters = Vec::new();
    for (group, (reply, _)) in groups.into_iter().zip(found) {
        letters.extend(entries_of(reply)?.into_iter().map(|entry| (group, entry)));
    }
    letters.sort_by_key(|(group, found)| (found.letter.at, *group, found.place));
    let excess = letters.len().saturating_sub(limit);
    Ok(letters
        .into_iter()
        .skip(excess)
        .map(|(_, found)| to_dead_letter_row(view, found))
        .collect())
}

/// The totals of a view's dead letters; `None` if it has had none since cluster version 3.
pub fn counts<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    view: &'a InstalledView,
) -> BoxFuture<'a, Result<Option<LetterCounts>, Failure>> {
    Box::pin(async move {
        if ctx
            .control
            .current()
            .version()
            .lacks(ClusterFeature::DeadLetterDetails)
        {
            return Ok(None);
        }
        let groups = groups_of(ctx, caller, view).await?;
        let keys = [Key::LetterCounts(view.id)];
        let found = ctx
            .groups
            .get_in_groups(caller, &groups, &keys, Consistency::Linearizable)
            .await?;
        let counts = found
            .into_iter()
            .flatten()
            .filter_map(|record| LetterCounts::try_from(record?).ok());
        Ok(counts.reduce(sum))
    })
}

/// The totals of all views that have had dead letters since cluster version 3, from the nearest replicas.
pub(crate) async fn counts_by_view(
    ctx: &Context,
    caller: &Caller,
) -> Result<BTreeMap<String, LetterCounts>, Failure> {
    let catalog = ctx.control.current();
    let mut totals = BTreeMap::<String, LetterCounts>::new();
    if catalog.version().lacks(ClusterFeature::DeadLetterDetails) {
        return Ok(totals);
    }
    let groups: BTreeSet<GroupId> = catalog
        .views
        .values()
        .flat_map(|view| catalog.slots.groups(view.span))
        .collect();
    let first = Key::LetterCounts(ViewId::new(0));
    let groups = Vec::from_iter(groups);
    let found = ctx
        .groups
        .scan_groups(caller, &groups, &first, same_kind, Consistency::Local)
        .await?;
    let names: BTreeMap<ViewId, &String> = catalog.views.iter().map(|(name, view)| (view.id, name)).collect();
    for entry in found {
        if let (Key::LetterCounts(view), Record::LetterCounts(counts)) = entry
            && let Some(name) = names.get(&view)
        {
            let total = totals.entry((*name).clone()).or_default();
            *total = sum(*total, counts);
        }
    }
    Ok(totals)
}

/// The receipts that any of the view's groups has for these ids, each with the position of its id.
pub(crate) async fn receipts(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    ids: &[Digest],
) -> Result<Vec<(usize, Receipt)>, Failure> {
    let now = ctx.clock.now();
    let keys: Vec<Key> = ids.iter().flat_map(|id| Receipt::keys(*id, now)).collect();
    let keys_per_id = keys.len() / ids.len().max(1);
    let mut receipts = Vec::new();
    let groups = groups_of(ctx, caller, view).await?;
    let found = ctx
        .groups
        .get_in_groups(caller, &groups, &keys, Consistency::Linearizable);
    for records in found.await? {
        for (position, record) in records.into_iter().enumerate() {
            if let Some(Record::Receipt(receipt)) = record {
                receipts.push((position / keys_per_id, receipt));
            }
        }
    }
    Ok(receipts)
}

/// The groups that may hold a view's dead letters, in ascending order. A dead letter stays in its group when that is split.
pub async fn groups_of(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
) -> Result<Vec<GroupId>, Failure> {
    let mut groups = ctx.groups.fresh_catalog(caller).await?.slots.groups(view.span);
    groups.retain(|group| !caller.skips(*group));
    Ok(groups)
}

async fn query_group(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    query: Query,
) -> Result<Vec<DeadLetterEntry>, Failure> {
    let bounds = Bounds::fresh(Consistency::Linearizable);
    entries_of(group::run_query(ctx, caller, group, bounds, query).await?.0)
}

fn entries_of(reply: Reply) -> Result<Vec<DeadLetterEntry>, Failure> {
    match reply {
        Reply::Letters(letters) => Ok(letters),
        Reply::LetterDetails(letters) => Ok(letters.into_entries()),
        _ => Err(Failure::internal(
            "listing dead letters",
            "unexpected reply type from a group",
        )),
    }
}

fn sum(left: LetterCounts, right: LetterCounts) -> LetterCounts {
    LetterCounts {
        stored: left.stored + right.stored,
        bytes: left.bytes + right.bytes,
        evicted: left.evicted + right.evicted,
        expired: left.expired + right.expired,
        ..left
    }
}

fn to_dead_letter_row(view: &InstalledView, found: DeadLetterEntry) -> DeadLetterRow {
    let row = found.letter.row;
    let keys = view.join_keys.iter().map(|key| &key.name).zip(row.key);
    // A row for an older schema version has values only for the first columns.
    let columns = view
        .columns()
        .filter_map(|(position, column)| Some((&column.name, row.values.get(position)?.clone())));
    let (names, values) = keys
        .chain(columns)
        .map(|(name, value)| (name.clone(), value))
        .unzip();
    DeadLetterRow {
        reason: found.letter.reason,
        at: found.letter.at,
        event_time: row.event_time,
        names,
        values,
        origin: found.letter.detail.and_then(|detail| detail.origin),
    }
}
