//! Gives the events of a derived view the versions that they have in the stream; see [`covey_state::rows::derivation`].
//!
//! A stored version is never changed, because earlier training sets must rebuild. Where the view differs from the stream, it gets a version
//! with the same created time, which takes precedence.

use std::collections::BTreeSet;

use covey_state::catalog::InstalledView;
use covey_state::id::Timestamp;
use covey_state::machine::version::ClusterFeature;
use covey_state::row::Row;
use covey_state::rows::derivation::LogTime;
use covey_state::rows::event::EventVersion;
use covey_state::rows::last_copies::Absence;
use covey_state::rows::tie_rank::Ranker;

use super::ties::Ties;
use super::{EventChanges, EventId, EventUpdate, event_id, load_events, write_events};
use crate::draft::{Draft, PlanError};
use crate::rows::Batch;
use crate::rows::decision::{Rule, decide};

/// The rows of a command, by their ordinals.
pub(in crate::rows) struct Target<'a> {
    pub(in crate::rows) deleted: &'a BTreeSet<u32>,
    /// See [`covey_state::rows::derivation::DerivedRows::deletions`].
    pub(in crate::rows) deletions: Option<&'a BTreeSet<u32>>,
    pub(in crate::rows) states: &'a [LogTime],
}

/// Like [`super::resolve_versions`], for a batch that has all versions of each event, oldest first.
pub(in crate::rows) fn resolve(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    batch: &mut Batch,
    current: &[Option<Row>],
    target: &Target<'_>,
) -> Result<EventChanges, PlanError> {
    let positions = head.stored().event_positions().unwrap_or_default();
    let declared: Vec<usize> = head.columns().map(|(position, _)| position).collect();
    let mut ordinal = u32::try_from(target.states.len()).unwrap_or(u32::MAX);
    let rows = std::mem::take(&mut batch.rows).into_iter();
    let mut rows: Vec<(EventId, Row)> = rows.map(|it| (event_id(&it, &positions), it.row)).collect();
    let ranker = Ranker::new(draft.position.index, draft.version);
    for ((_, event), row) in &mut rows {
        row.log_index = ranker.log_index(event);
    }
    // The rows arrive by entity, so sorting them is cheaper than a map.
    rows.sort_by(|(one, _), (other, _)| one.cmp(other));
    let events = rows.chunk_by(|(one, _), (other, _)| one == other);
    let (ids, counts): (Vec<&EventId>, Vec<usize>) = events.map(|it| (&it[0].0, it.len())).unzip();
    let mut pending = load_events(draft, head, batch, current, ids.into_iter(), &positions)?;
    let mut rows = rows.into_iter().map(|(_, row)| row);
    let mut versions = Vec::<Row>::new();
    // The time of a state tells a recovery whether a row that lacks an added column has a null in it.
    let notes_backfills = draft.version.supports(ClusterFeature::StreamRecovery);
    for (update, count) in pending.iter_mut().zip(counts) {
        versions.clear();
        versions.extend(rows.by_ref().take(count));
        let state = target.states[versions[0].ordinal as usize];
        let rule = Rule::Derived {
            state,
            known: update.event.derived_from,
            version: draft.version,
        };
        if !decide(&versions[0], rule).is_stored() {
            continue;
        }
        let is_later = update.event.derived_from.replace(state).is_none_or(|known| {
            known.index != state.index || (notes_backfills && known.time < head.changed_at)
        });
        let notes = update.event.notes.take();
        if let Some(deletions) = target.deletions {
            let absences = target.absences(&versions, deletions, update.oldest);
            update
                .event
                .note_differences(absences, versions[count - 1].created_time);
        }
        update.follow(&mut versions, target.deleted, &declared, ranker, &mut ordinal);
        if update.new.is_empty() && (is_later || update.event.notes != notes) {
            draft.put(update.key.clone(), update.event.clone());
        }
    }
    let mut changes = EventChanges::default();
    if draft.version.supports(ClusterFeature::EventOrder) {
        let ties = Ties::new(draft, head, batch, current)?;
        ties.order_new(&mut pending, ordinal)?;
        changes.replaced_entities = Some(ties.replaced_entities());
    }
    write_events(draft, head.id, pending.into_iter(), ordinal, batch, &mut changes)?;
    Ok(changes)
}

impl Target<'_> {
    /// Those of an event's versions that the view does not store as rows.
    fn absences(&self, versions: &[Row], deletions: &BTreeSet<u32>, oldest: Timestamp) -> Vec<Absence> {
        let is_absent = |row: &&Row| self.deleted.contains(&row.ordinal) || row.event_time < oldest;
        let absence = |row: &Row| Absence {
            event_time: row.event_time,
            created_time: row.created_time,
            is_deletion: deletions.contains(&row.ordinal),
        };
        versions.iter().filter(is_absent).map(absence).collect()
    }
}

impl EventUpdate {
    /// Adds a version at each created time as of which the event differs from `versions` in the `declared` columns.
    fn follow(
        &mut self,
        versions: &mut Vec<Row>,
        deleted: &BTreeSet<u32>,
        declared: &[usize],
        ranker: Ranker,
        ordinal: &mut u32,
    ) {
        let oldest = self.oldest;
        let is_deletion = |row: &Row| deleted.contains(&row.ordinal) || row.event_time < oldest;
        if let ([], [only]) = (self.event.versions(), versions.as_slice()) {
            let deleted = is_deletion(only);
            return self.append(versions.remove(0), deleted, ranker);
        }
        let stored = self.event.versions().iter().map(|it| it.row.created_time);
        let times: BTreeSet<Timestamp> = versions.iter().map(|it| it.created_time).chain(stored).collect();
        for time in times {
            let Some(wanted) = versions.iter().rfind(|it| it.created_time <= time) else {
                continue;
            };
            let known = self
                .event
                .versions()
                .iter()
                .rfind(|it| it.row.created_time <= time);
            let known = known.filter(|it| !it.deleted).map(|it| it.row);
            let stored = known.filter(|it| it.event_time >= oldest).and_then(|version| {
                self.new
                    .iter()
                    .chain(&self.stored)
                    .find(|it| it.version() == version)
            });
            let is_same = |stored: &Row| {
                stored.event_time == wanted.event_time
                    && (wanted.created_time < time || stored.created_time == time)
                    && declared
                        .iter()
                        .all(|it| stored.value(*it).same_bits(wanted.value(*it)))
            };
            let deleted = is_deletion(wanted);
            let differs = if deleted { known.is_some() } else { !stored.is_some_and(is_same) };
            if differs {
                let event_time = match known {
                    Some(known) if deleted => known.event_time,
                    _ => wanted.event_time,
                };
                let row = Row {
                    event_time,
                    created_time: time,
                    ordinal: *ordinal,
                    ..wanted.clone()
                };
                *ordinal += 1;
                self.append(row, deleted, ranker);
            }
        }
        // The record must exist, so that an earlier state cannot arrive later.
        if let Some(last) = versions.pop()
            && self.event.versions().is_empty()
        {
            self.append(last, true, ranker);
        }
    }

    /// Adds a version, whose `ordinal` is still its position in the log entry.
    pub(super) fn append(&mut self, mut row: Row, deleted: bool, ranker: Ranker) {
        row.ordinal = ranker.ordinal(row.ordinal);
        self.event.insert(EventVersion {
            row: row.version(),
            deleted,
        });
        self.new.push(row);
    }
}
