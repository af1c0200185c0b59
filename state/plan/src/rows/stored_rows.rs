//! Counts the retained rows of each caller and of each project's views, so that nodes can enforce storage quotas.
//!
//! Invariant: rows and their count are in one decision, so a retried push counts once. Nothing is rejected here, because a group
//! sees only its share of a caller's rows.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::catalog::load::RetiredState;
use covey_state::command::Command;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::expiry::{DEAD_LETTER_RETENTION_MICROS, Expiry};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::request::Request;
use covey_state::machine::state_reader::Fault;
use covey_state::row::Columns;
use covey_state::rows::count::{counts_rows, row_count_key};
use covey_state::time_span::DAY;

use crate::draft::Draft;

/// Counts the rows stored by an authenticated push. Rejected rows count while they are dead letters.
pub(crate) fn count(draft: &mut Draft<'_>, request: &Request, output: &CommandOutput) -> Result<(), Fault> {
    let CommandOutput::Rows {
        accepted, refused, ..
    } = output
    else {
        return Ok(());
    };
    let (view, schema_version, letters) = match &request.command {
        Command::PushRows {
            view, schema_version, ..
        } => (*view, *schema_version, refused.len()),
        Command::PushColumns(push) if push.provenance.is_none() => {
            (push.view, push.schema_version, refused.len())
        }
        // Clients send a provenance only to replay dead letters, which creates no new ones.
        Command::PushColumns(push) => (push.view, push.schema_version, 0),
        Command::PushTraced(push) => (push.view, push.schema_version, 0),
        _ => return Ok(()),
    };
    let origin = request.origin.as_ref();
    let account = origin.and_then(|it| it.account.clone().or_else(|| it.method.account(&request.by)));
    let Some(account) = account else {
        return Ok(());
    };
    let by_retention = [
        (retention(draft, view, schema_version)?, u64::from(*accepted)),
        (Some(DEAD_LETTER_RETENTION_MICROS), letters as u64),
    ];
    let mut by_day: BTreeMap<Timestamp, u64> = BTreeMap::new();
    for (micros, rows) in by_retention.into_iter().filter(|(_, rows)| *rows > 0) {
        let end_of_day = |micros: i64| draft.now.plus_micros(micros).plus_micros(DAY).floor_to(DAY);
        *by_day
            .entry(micros.map_or(Timestamp::MAX, end_of_day))
            .or_default() += rows;
    }
    for (until, rows) in by_day {
        let key = Key::StoredRows(account.clone(), until);
        let existing = draft.get::<u64>(&key)?;
        if existing.is_none() && until < Timestamp::MAX {
            let micros = until.micros().saturating_sub(draft.now.micros());
            draft.schedule_deletion(micros, Expiry::StoredRows(account.clone()));
        }
        draft.put(key, existing.unwrap_or(0).saturating_add(rows));
    }
    Ok(())
}

/// Counts the rows that a view's history gains (1) or loses (-1), by event time. `head` is its newest schema. A decision calls this
/// at most once.
pub(crate) fn count_in_view(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    rows: impl Iterator<Item = (Timestamp, i64)>,
) -> Result<(), Fault> {
    if !counts_rows(head) {
        return Ok(());
    }
    // Replicas delete expired rows at different times.
    let oldest = head.stored_since(draft.now);
    let mut by_day: BTreeMap<Timestamp, i64> = BTreeMap::new();
    for (at, change) in rows.filter(|(at, _)| *at >= oldest) {
        *by_day.entry(at.floor_to(DAY)).or_default() += change;
    }
    let total: i64 = by_day.values().sum();
    by_day.insert(Timestamp::MAX, total);
    by_day.retain(|_, change| *change != 0);
    let keys: Vec<Key> = by_day.keys().map(|day| row_count_key(head.id, *day)).collect();
    let stored = draft.get_many::<u64>(&keys)?;
    if oldest > Timestamp::MIN && stored.contains(&None) {
        delete_view_counts(draft, head.id, oldest.plus_micros(-1))?;
    }
    for ((key, rows), change) in keys.into_iter().zip(stored).zip(by_day.into_values()) {
        draft.put(key, rows.unwrap_or(0).wrapping_add_signed(change));
    }
    Ok(())
}

/// Subtracts an entity's rows up to an event time, which are being erased.
pub(crate) fn release(
    draft: &mut Draft<'_>,
    entity: &EntityKey,
    head: &InstalledView,
    until: Timestamp,
) -> Result<(), Fault> {
    if !counts_rows(head) || RetiredState::of(draft.view(), head.id)?.is_some() {
        return Ok(());
    }
    let mut erased = Vec::new();
    draft
        .view()
        .history((entity, head.id), until, Columns::Only(&[]), &mut |row| {
            erased.push(row.event_time);
            ControlFlow::Continue(())
        })?;
    count_in_view(draft, head, erased.into_iter().map(|at| (at, -1)))
}

/// Deletes a view's counts up to the day `last`.
pub(crate) fn delete_view_counts(draft: &mut Draft<'_>, view: ViewId, last: Timestamp) -> Result<(), Fault> {
    let mut keys = Vec::new();
    let last = row_count_key(view, last);
    draft.scan(&row_count_key(view, Timestamp::MIN), &mut |key, _| {
        if key > last {
            return ControlFlow::Break(());
        }
        keys.push(key);
        ControlFlow::Continue(())
    })?;
    keys.into_iter().for_each(|key| draft.delete(key));
    Ok(())
}

/// A view's retention, in microseconds; `None` if unlimited.
fn retention(draft: &Draft<'_>, view: ViewId, schema_version: u32) -> Result<Option<i64>, Fault> {
    let schema = draft.get::<InstalledView>(&Key::Schema(view, schema_version))?;
    Ok(schema.and_then(|schema| schema.definition.retention_micros))
}
