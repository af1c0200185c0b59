//! Combines the lost versions of an event with those that its stream has.
//!
//! A write after the recovery wins over the lost versions from its created time on. If it is partial, it keeps their other values.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::KnownValues;
use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::partial::ColumnSet;
use crate::row::{Row, RowVersion};
use crate::rows::event::{Event, EventVersion};
use crate::rows::history;
use crate::value::Value;

/// A version that the stream has, with its values if it is a row.
type StoredVersion = (EventVersion, Option<Vec<Value>>);

/// What views have returned of an event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LostEvent {
    /// The latest state among the copies.
    pub state: u64,
    /// The versions in effect, oldest first. Each takes the place of the stream's version with its created time.
    pub versions: Vec<MergedVersion>,
    /// The event times and values of all lost rows, also of those that are not in effect. Their entities may have the event.
    pub rows: Vec<(Timestamp, Vec<Value>)>,
    /// The versions of the copies with earlier states, by state.
    pub earlier: BTreeMap<u64, Vec<MergedVersion>>,
    /// The partial writes that have followed the latest state, oldest first, each with only the columns that it wrote.
    pub updates: Vec<(RowVersion, KnownValues)>,
}

/// A lost version, or a partial write that keeps values of one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MergedVersion {
    pub row: RowVersion,
    /// `None` for a deletion.
    pub values: Option<KnownValues>,
}

impl LostEvent {
    /// Reads the lost versions of a stream's event; `None` if it has none. Rows before the event time `oldest` count as absent.
    pub fn read(
        group: &dyn StateReader,
        stream: ViewId,
        id: &EntityKey,
        event: &Event,
        oldest: Timestamp,
    ) -> Result<Option<Self>, Fault> {
        let Some(state) = event.lost().last().map(|it| it.state) else {
            return Ok(None);
        };
        let replaced = |version: RowVersion| -> Result<Option<Row>, Fault> {
            let record = group.get(&Key::Replaced(id.clone(), stream, Reverse(version)))?;
            Ok(record.map(Row::try_from).transpose()?)
        };
        let mut rows = Vec::new();
        let mut earlier = BTreeMap::<u64, Vec<MergedVersion>>::new();
        for lost in event.lost() {
            let mut values = None;
            if let Some(known) = &lost.known
                && lost.row.event_time >= oldest
                && let Some(row) = replaced(lost.row)?
            {
                rows.push((row.event_time, row.values.clone()));
                values = Some(KnownValues {
                    known: known.clone(),
                    values: row.values,
                });
            }
            earlier.entry(lost.state).or_default().push(MergedVersion {
                row: lost.row,
                values,
            });
        }
        let mut versions = earlier.remove(&state).unwrap_or_default();
        let survived = event.versions().iter().rfind(|it| it.row.log_index <= state);
        let mut previous = last_of(&versions, survived).and_then(|it| it.values.clone());
        let mut updates = Vec::new();
        for version in event.later_versions() {
            versions.retain(|it| it.row.created_time < version.row.created_time);
            let row = if version.deleted || version.row.event_time < oldest {
                None
            } else if event.current() == Some(version) {
                history::find(group, (id, stream), version.row)?
            } else {
                replaced(version.row)?
            };
            let Some((kept, written)) = previous.take().zip(row.as_ref().and_then(written_values)) else {
                continue;
            };
            previous = Some(kept.updated(&written));
            versions.push(MergedVersion {
                row: version.row,
                values: previous.clone(),
            });
            updates.push((version.row, written));
        }
        Ok(Some(Self {
            state,
            versions,
            rows,
            earlier,
            updates,
        }))
    }

    /// The event's last version, unless that is `current`, the last one that the stream has.
    pub fn last(&self, current: Option<&EventVersion>) -> Option<&MergedVersion> {
        last_of(&self.versions, current)
    }

    /// The versions for a view that takes these columns, given those of the stream. Their highest log index is their state.
    ///
    /// If the last version lacks one of the columns, the view gets the latest earlier state that has them, or else what survived the
    /// recovery. An entity that has a later state ignores it. So at most one entity has a row. Later partial writes apply to that row.
    pub fn versions_for(&self, stored: &[StoredVersion], columns: &ColumnSet) -> Vec<StoredVersion> {
        if let Some(versions) = overlay(stored, &self.versions, self.state, columns) {
            return versions;
        }
        let survived = stored.iter().filter(|(it, _)| it.row.log_index <= self.state);
        let survived: Vec<StoredVersion> = survived.cloned().collect();
        let written = survived.iter().map(|(it, _)| it.row.log_index).max();
        let latest_first = self.earlier.iter().rev();
        let mut lost = latest_first.filter(|(state, _)| Some(**state) > written);
        let earlier = lost.find_map(|(state, versions)| overlay(&survived, versions, *state, columns));
        let mut versions = earlier.unwrap_or(survived);
        self.add_intermediate(&mut versions, columns);
        self.apply_updates(&mut versions);
        versions
    }

    /// Adds to the versions of an earlier state the later ones that have the columns. Otherwise an entity that the event has left would
    /// still have it, at a time at which the next entity does too. They keep the earlier state.
    fn add_intermediate(&self, versions: &mut Vec<StoredVersion>, columns: &ColumnSet) {
        let Some(last) = versions.last().map(|(version, _)| version.row) else {
            return;
        };
        for version in &self.versions {
            let is_usable = version.values.as_ref().is_none_or(|it| it.covers(columns));
            let is_update = self.updates.iter().any(|(row, _)| *row == version.row);
            if is_usable && !is_update && version.row.created_time > last.created_time {
                let row = RowVersion {
                    log_index: last.log_index,
                    ..version.row
                };
                let deleted = version.values.is_none();
                let values = version.values.as_ref().map(|it| it.values.clone());
                versions.push((EventVersion { row, deleted }, values));
            }
        }
    }

    /// Adds the partial writes to the versions of an earlier state. They keep that state, so that they cannot undo a later one.
    fn apply_updates(&self, versions: &mut Vec<StoredVersion>) {
        for (update, written) in &self.updates {
            let Some((last, Some(values))) = versions.last() else {
                return;
            };
            let kept = KnownValues {
                known: ColumnSet::default(),
                values: values.clone(),
            };
            let row = RowVersion {
                event_time: update.event_time,
                created_time: update.created_time.max(last.row.created_time),
                ..last.row
            };
            versions.push((
                EventVersion { row, deleted: false },
                Some(kept.updated(written).values),
            ));
        }
    }
}

/// The `stored` versions with the `lost` ones of a state in their places; `None` if the last version lacks one of the columns.
fn overlay(
    stored: &[StoredVersion],
    lost: &[MergedVersion],
    state: u64,
    columns: &ColumnSet,
) -> Option<Vec<StoredVersion>> {
    let is_usable = |version: &MergedVersion| version.values.as_ref().is_none_or(|it| it.covers(columns));
    let last = last_of(lost, stored.last().map(|(version, _)| version));
    if last.is_some_and(|it| !is_usable(it)) {
        return None;
    }
    let written = stored.iter().map(|(it, _)| it.row.log_index);
    let state = written.fold(state, u64::max);
    let mut by_time = BTreeMap::new();
    for (version, values) in stored {
        by_time.insert(version.row.created_time, (*version, values.clone()));
    }
    for merged in lost.iter().filter(|it| is_usable(it)) {
        let version = EventVersion {
            row: merged.row,
            deleted: merged.values.is_none(),
        };
        let values = merged.values.as_ref().map(|it| it.values.clone());
        by_time.insert(merged.row.created_time, (version, values));
    }
    let mut versions: Vec<_> = by_time.into_values().collect();
    for (version, _) in &mut versions {
        version.row.log_index = state;
    }
    Some(versions)
}

/// The last of `versions`, unless the stream's version `stored` was created later.
fn last_of<'a>(versions: &'a [MergedVersion], stored: Option<&EventVersion>) -> Option<&'a MergedVersion> {
    let last = versions.last()?;
    let is_last = stored.is_none_or(|it| it.row.created_time <= last.row.created_time);
    is_last.then_some(last)
}

/// The columns that a partial row wrote; `None` if the row is complete.
fn written_values(row: &Row) -> Option<KnownValues> {
    Some(KnownValues {
        known: row.partial.as_ref()?.written.clone(),
        values: row.values.clone(),
    })
}
