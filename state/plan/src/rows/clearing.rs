//! Deletes the values of dropped columns and aggregates. A new schema version marks them, and a [backfill](crate::rows::backfill)
//! rewrites the rows and tiles.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use covey_state::catalog::backfill::BackfillProgress;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::wrong_state;
use covey_state::record::Record;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::dropped::Dropped;
use covey_state::value::Value;

use crate::draft::{Draft, PlanResult};

/// Marks a view's unread features as cleared, and returns their number.
pub(crate) fn begin(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::View(name.to_owned());
    let mut view: InstalledView = draft.require(&key, "feature view", name)?;
    let records = draft.list(&Key::Revision(String::new(), 0))?;
    let revisions = records.iter().filter_map(|(_, record)| match record {
        Record::Revision(revision) => Some(&**revision),
        _ => None,
    });
    let dropped = Dropped::of(&view, revisions);
    let is_filled = crate::catalog::stored_stream::check_filled(&view);
    let storage = match &mut view.storage {
        Some(storage) if dropped.count() > 0 => storage,
        _ => return Ok(CommandOutput::Number(0)),
    };
    is_filled?;
    if view.loads.open.is_some() {
        return Err(wrong_state(
            "feature view",
            name,
            "being loaded",
            "try again when the load has ended",
        )
        .into());
    }
    view.schema_version += 1;
    view.phase = Phase::Installing;
    storage.cleared_in = Some(view.schema_version);
    storage.cleared_columns.extend(&dropped.columns);
    for position in &dropped.aggregates {
        storage.definition.aggregates[*position].cleared_in = storage.cleared_in;
    }
    storage.backfill = Some(BackfillProgress {
        features: storage.backfill.take().map(|it| it.features).unwrap_or_default(),
        rows: 0,
        groups: 0,
    });
    draft.put(key, view);
    Ok(CommandOutput::Number(dropped.count() as u64))
}

/// The positions of a view's cleared columns.
#[derive(Clone, Default)]
pub(crate) struct ClearedColumns(BTreeSet<usize>);

impl ClearedColumns {
    pub(crate) fn of(view: &InstalledView) -> Self {
        Self(
            view.storage
                .as_ref()
                .map(|it| it.cleared_columns.clone())
                .unwrap_or_default(),
        )
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets them to null, and returns whether the row had a value in any.
    pub(crate) fn clear(&self, row: &mut Row) -> bool {
        let mut had_value = false;
        for position in &self.0 {
            if let Some(value) = row.values.get_mut(*position) {
                had_value |= !std::mem::replace(value, Value::Null).is_null();
            }
        }
        had_value
    }

    /// Clears an entity's rows outside its history: the replaced ones in a range of event times and, in the newest range, the
    /// current one.
    pub(crate) fn clear_copies(
        &self,
        draft: &mut Draft<'_>,
        entity: &EntityKey,
        view: ViewId,
        times: &Range<Timestamp>,
    ) -> Result<(), Fault> {
        let mut rows = Vec::new();
        if times.end == Timestamp::MAX {
            let key = Key::Latest(entity.clone(), view);
            rows.extend(draft.get::<Row>(&key)?.map(|row| (key, row)));
        }
        let newest = Reverse(RowVersion::newest_at(times.end.plus_micros(-1)));
        draft.scan(
            &Key::Replaced(entity.clone(), view, newest),
            &mut |key, record| {
                let is_inside = matches!(&key, Key::Replaced(owner, id, Reverse(version))
                if (owner, *id) == (entity, view) && version.event_time >= times.start);
                let (true, Record::Row(row)) = (is_inside, record) else {
                    return ControlFlow::Break(());
                };
                rows.push((key, row));
                ControlFlow::Continue(())
            },
        )?;
        for (key, mut row) in rows {
            if self.clear(&mut row) {
                draft.put(key, row);
            }
        }
        Ok(())
    }
}
