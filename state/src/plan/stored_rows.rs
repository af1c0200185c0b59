//! Counts each caller's retained rows, so that nodes can enforce storage quotas.
//!
//! Invariant: rows and their count are in one decision, so a retried push counts once. Nothing is rejected here, because a group
//! sees only its share of a caller's rows.

use std::collections::BTreeMap;

use crate::catalog::InstalledView;
use crate::command::Command;
use crate::expiry::{DEAD_LETTER_RETENTION_MICROS, Expiry};
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::output::CommandOutput;
use crate::plan::draft::Draft;
use crate::request::Request;
use crate::state_reader::Fault;
use crate::window::DAY;

/// Counts the rows stored by an authenticated push. Rejected rows count while they are dead letters.
pub(super) fn count(draft: &mut Draft<'_>, request: &Request, output: &CommandOutput) -> Result<(), Fault> {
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
        Command::PushColumns(push) => (push.view, push.schema_version, refused.len()),
        // Clients send this command only to replay dead letters, which creates no new ones.
        Command::PushTraced(push) => (push.view, push.schema_version, 0),
        _ => return Ok(()),
    };
    let origin = request.origin.as_ref();
    let Some(account) = origin.and_then(|origin| origin.method.account(&request.by)) else {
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

/// A view's retention, in microseconds; `None` if unlimited.
fn retention(draft: &Draft<'_>, view: ViewId, schema_version: u32) -> Result<Option<i64>, Fault> {
    let schema = draft.get::<InstalledView>(&Key::Schema(view, schema_version))?;
    Ok(schema.and_then(|schema| schema.definition.retention_micros))
}
