//! Sets columns of stored events by their IDs, for the reads after the time at which the values became known.
//!
//! For example, payment 7 of Monday is reported as fraud on Friday. That becomes a partial version with Monday's event time and Friday's
//! created time. Windows before Friday do not change.
//!
//! Invariants: an update never creates an event, repeating it adds no version, and of several with the same time the last counts.

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::entity::EntityKey;
use covey_state::{Timestamp, Value};
use covey_streams::events::StoredVersion;

use super::{Events, Shared, current};
use crate::push::{self, CREATED_TIME, ClientPush, EVENT_TIME, PushId, PushSummary, WriteMode, warnings};

/// A version is rewritten by adding others in the next microseconds, because a group skips a row that repeats a version of its own time.
const REWRITE_MICROS: i64 = 100;

/// The maximum number of pushes for a request, one for each combination of masked nulls.
const PUSHES_MAX: usize = 64;

/// One request.
pub struct Update {
    /// A new random number for each attempt. A retry writes only the rows that are still missing, so it must not get cached responses.
    pub id: u128,
    pub stream: String,
    /// The IDs and the new values. `created_time` is when they became known, by default now.
    pub rows: TableRows,
    /// The columns that the caller may not read. Their nulls change nothing.
    pub masked: BTreeSet<String>,
}

/// Where a row goes among the versions of its event.
#[derive(Debug, PartialEq, Eq)]
struct Placement {
    created_time: Timestamp,
    /// The position of the version that is visible then.
    visible: Option<usize>,
}

/// The event time and the created time of some rows, by their numbers.
type Times = BTreeMap<usize, [Timestamp; 2]>;

/// What a request has to write.
#[derive(Default)]
struct Changes {
    /// The rows that change their event, by the indexes of the columns that they write. Those lack a row's masked nulls.
    by_columns: BTreeMap<Vec<usize>, Times>,
    /// The rows whose event is stored.
    found: BTreeSet<usize>,
    /// The rows whose event has a version that became known later.
    overtaken: BTreeSet<usize>,
    /// The rows that are said to have been known before their event.
    early: BTreeSet<usize>,
}

/// Applies an update. The rows of unknown events, and those that change nothing, count as present.
pub async fn apply(ctx: &Context, caller: &Caller, update: Update) -> Result<PushSummary, Failure> {
    let events = Events::open(ctx, caller, &update.stream).await?;
    check_columns(&events, &update.rows)?;
    let rows = events.completed(update.rows)?;
    let mut ids = events.ids(&rows)?;
    let mut columns = events.shared(&rows);
    // The time can be given only as a part of the ID.
    columns.retain(|it| events.roles.columns.time.as_deref() != Some(it.name));
    let known = known_times(&rows, ctx.clock.now())?;

    let has_late_column = columns.iter().any(|it| events.roles.late.contains_key(it.name));
    let mut changes = Changes::default();
    let mut add = |row: usize, versions: &[StoredVersion]| {
        let placement = place(versions, known[row], arrival(&events, versions));
        if has_late_column && versions.last().is_some_and(|it| known[row] < it.0.row.event_time) {
            changes.early.insert(row);
        }
        changes.add(row, versions, &placement, &columns, &update.masked);
    };
    events.visit(ctx, caller, &ids, &mut add).await?;

    if changes.by_columns.len() > PUSHES_MAX {
        let reason = format!(
            "they have over {PUSHES_MAX} combinations of nulls in masked columns; update fewer columns at a time"
        );
        return Err(Failure::invalid("rows", reason));
    }

    let mut summary = PushSummary::default();
    let mut unchanged = rows.len();
    for (number, (written, times)) in (0..).zip(&changes.by_columns) {
        let written = written.iter().map(|it| &columns[*it]);
        let partial = partial_rows(&events, &rows, written, times)?;
        let id = PushId::Unique(update.id.wrapping_add(number));
        let push = ClientPush {
            mode: WriteMode::Partial,
            ..ClientPush::new(id, update.stream.clone(), partial)
        };
        let mut pushed = push::push(ctx, caller, push).await?;
        pushed.renumber(&Vec::from_iter(times.keys().copied()));
        summary.add(pushed, 0);
        unchanged -= times.len();
    }
    summary.rejected.sort();
    summary.present += unchanged as u64;
    let unknown = (0..rows.len()).filter(|row| !changes.found.contains(row));
    summary.warn(warnings::UNKNOWN_EVENT, unknown);
    summary.warn(warnings::KNOWN_BEFORE_EVENT, changes.early.iter().copied());
    for column in columns.iter().filter(|it| update.masked.contains(it.name)) {
        let nulls = (0..rows.len()).filter(|row| column.values[*row].is_null());
        summary.warn(&warnings::masked_nulls(column.name), nulls);
    }
    ids.retain(|_, row| changes.overtaken.contains(row));
    columns.retain(|it| !update.masked.contains(it.name));
    let replaced = replaced(ctx, caller, &events, &ids, &columns).await?;
    summary.warn(warnings::KNOWN_LATER, replaced.into_iter());
    Ok(summary)
}

impl Changes {
    fn add(
        &mut self,
        row: usize,
        versions: &[StoredVersion],
        placement: &Placement,
        columns: &[Shared<'_>],
        masked: &BTreeSet<String>,
    ) {
        self.found.insert(row);
        if placement.visible != Some(versions.len() - 1) {
            self.overtaken.insert(row);
        }
        let visible = placement.visible.and_then(|it| versions[it].1.as_deref());
        let is_masked_null =
            |column: &Shared<'_>| column.values[row].is_null() && masked.contains(column.name);
        let written: Vec<usize> = (0..columns.len())
            .filter(|it| !is_masked_null(&columns[*it]))
            .collect();
        let differs = |index: &usize| visible.is_none_or(|it| columns[*index].differs(row, it));
        if written.iter().any(differs)
            && let Some((last, _)) = versions.last()
        {
            let times = [last.row.event_time, placement.created_time];
            self.by_columns.entry(written).or_default().insert(row, times);
        }
    }
}

/// The rows that have `times`, with their IDs and the `written` columns.
fn partial_rows<'a>(
    events: &'a Events,
    given: &'a TableRows,
    written: impl Iterator<Item = &'a Shared<'a>>,
    times: &Times,
) -> Result<TableRows, Failure> {
    let mut columns: BTreeMap<&str, &[Value]> = written.map(|it| (it.name, it.values)).collect();
    for key in &events.view.join_keys {
        columns.insert(&key.name, given.column(&key.name).unwrap_or_default());
    }
    let select = |column: &&[Value]| times.keys().map(|row| column[*row].clone()).collect();
    let names = columns.keys().map(|it| (*it).to_owned());
    let mut rows = TableRows::new("rows", names.collect(), columns.values().map(select).collect())?;
    for (index, name) in [EVENT_TIME, CREATED_TIME].into_iter().enumerate() {
        let column = times.values().map(|it| Value::Timestamp(it[index]));
        rows = rows.with_column(name, column.collect())?;
    }
    Ok(rows)
}

/// Rejects the columns that an update cannot set.
fn check_columns(events: &Events, rows: &TableRows) -> Result<(), Failure> {
    let roles = &events.roles;
    let stream = &events.view.definition.name;
    for name in rows.names() {
        let is_id =
            roles.columns.key_parts.contains(name) || events.view.join_keys.iter().any(|it| it.name == *name);
        if is_id || name == CREATED_TIME {
            continue;
        }
        let Some((_, column)) = events.view.column(name) else {
            let reason = format!("`{name}` is not a column of `{stream}`");
            return Err(Failure::invalid("rows", reason));
        };
        if [&roles.columns.time, &roles.arrived].contains(&&Some(column.name.clone())) {
            let reason =
                format!("an update cannot change `{name}`; merge the events with `restores_deleted`");
            return Err(Failure::invalid("rows", reason));
        }
    }
    Ok(())
}

/// When each row's values became known. That is never later than now.
fn known_times(rows: &TableRows, now: Timestamp) -> Result<Vec<Timestamp>, Failure> {
    let Some(column) = rows.column(CREATED_TIME) else {
        return Ok(vec![now; rows.len()]);
    };
    let time = |value: &Value| match value {
        Value::Timestamp(at) => Ok(now.min(*at)),
        Value::Null => Ok(now),
        other => Err(Failure::invalid(
            "rows",
            format!("`{CREATED_TIME}` is {other}, not a timestamp"),
        )),
    };
    column.iter().map(time).collect()
}

/// When a stored event became visible to windows.
fn arrival(events: &Events, versions: &[StoredVersion]) -> Timestamp {
    let occurred = versions
        .last()
        .map_or(Timestamp::MIN, |(version, _)| version.row.event_time);
    let column = events
        .roles
        .arrived
        .as_ref()
        .and_then(|name| events.view.column(name));
    match column.and_then(|(position, _)| current(versions)?.get(position)) {
        Some(Value::Timestamp(arrived)) => occurred.max(*arrived),
        _ => occurred,
    }
}

/// Places a row after all rewrites of the event's first version, and after those of earlier updates with the same time.
fn place(versions: &[StoredVersion], known: Timestamp, arrival: Timestamp) -> Placement {
    let since = known.max(arrival.plus_micros(REWRITE_MICROS));
    let mut placement = Placement {
        created_time: since,
        visible: None,
    };
    for (position, (version, _)) in versions.iter().enumerate() {
        let at = version.row.created_time;
        if at > placement.created_time.max(since.plus_micros(REWRITE_MICROS)) {
            break;
        }
        placement.visible = Some(position);
        placement.created_time = since.max(at.plus_micros(1));
    }
    placement
}

/// The rows whose values are not the current ones, in ascending order.
async fn replaced(
    ctx: &Context,
    caller: &Caller,
    events: &Events,
    ids: &BTreeMap<EntityKey, usize>,
    columns: &[Shared<'_>],
) -> Result<BTreeSet<usize>, Failure> {
    let mut rows = BTreeSet::new();
    let mut add = |row: usize, versions: &[StoredVersion]| {
        let stored = current(versions).unwrap_or_default();
        if columns.iter().any(|it| it.differs(row, stored)) {
            rows.insert(row);
        }
    };
    events.visit(ctx, caller, ids, &mut add).await?;
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use covey_state::row::RowVersion;
    use covey_state::rows::event::EventVersion;

    use super::*;

    /// The created time and the visible version of an update to an event that arrived at 1,000.
    fn placed(created_times: &[i64], known: i64) -> (i64, Option<usize>) {
        let arrival = Timestamp::from_micros(1_000);
        let version = |at: &i64| {
            let row = RowVersion {
                event_time: arrival,
                created_time: Timestamp::from_micros(*at),
                log_index: 1,
                ordinal: 0,
            };
            (EventVersion { row, deleted: false }, Some(Vec::new()))
        };
        let versions: Vec<StoredVersion> = created_times.iter().map(version).collect();
        let placement = place(&versions, Timestamp::from_micros(known), arrival);
        (placement.created_time.micros(), placement.visible)
    }

    #[test]
    fn an_update_follows_the_arrival_and_the_updates_of_its_time() {
        assert_eq!(placed(&[1_000], 0), (1_100, Some(0)));
        assert_eq!(placed(&[1_000], 5_000), (5_000, Some(0)));
        assert_eq!(placed(&[1_000, 5_000, 5_001], 5_000), (5_002, Some(2)));
        assert_eq!(placed(&[1_000, 5_100, 5_101, 5_103], 5_000), (5_102, Some(2)));
        assert_eq!(placed(&[1_000, 9_000], 5_000), (5_000, Some(0)));
    }
}
