//! Writes the rows and deletions of a pass. Rows are read from their files again, so dead letters keep their positions.

use std::collections::{BTreeMap, BTreeSet};

use covey_features::push::{CREATED_TIME, PushId};
use covey_files::{Batch, EVENT_TIME, FileReadError, RowLocation};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_sources::DataFile;
use covey_state::rows::dead_letter::LetterOrigin;
use covey_state::rows::source::Counts;
use covey_state::{Timestamp, Value};
use uuid::Uuid;

use super::compare::Comparison;
use super::decide::{DELETION, Write};
use super::entry::{EventId, Place, RowShape, timestamp};
use crate::dead_letters::{self, Selection};
use crate::sources::files::cursor::{CURSOR, Cursor};
use crate::sources::files::rows::FileRows;
use crate::sources::files::sorter::Sorted;
use crate::sources::session::{Delivery, IngestSession, Origin, Written};
use crate::sources::{IngestError, READER};

/// The maximum number of deletions in a batch.
const DELETIONS_MAX: usize = 1_000;
/// The maximum number of rejected rows whose lines a pass remembers. With more, it deletes no dead letters.
pub(in crate::sources) const REJECTED_LINES_MAX: u64 = 100_000;

/// Line numbers by file path.
type Lines = BTreeMap<String, BTreeSet<u64>>;

/// How the rows with new keys entered the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sources) enum NewRows {
    /// They are its first rows. They keep their times, so that the table's past can be used for training.
    Loaded,
    /// They were appended. They keep a created time that the table has for them.
    Appended,
    /// They may have moved from another key, which has them until now.
    Changed,
}

/// Decides the created times of a pass.
#[derive(Debug, Clone, Copy)]
pub(in crate::sources) struct Timing {
    /// When the pass first began to write.
    pub(in crate::sources) seen_at: Timestamp,
    pub(in crate::sources) new_rows: NewRows,
}

/// The rows that became dead letters, or were suppressed.
#[derive(Debug, Default)]
pub(in crate::sources) struct Rejected {
    rows: u64,
    /// Those that should have corrected an event, which was deleted instead.
    corrections: u64,
    /// Their lines by file, up to [`REJECTED_LINES_MAX`].
    lines: Lines,
    suppressed: u64,
}

/// Writes rows and deletions, for as long as the cursor is unchanged.
pub(in crate::sources) struct Writer<'a> {
    pub(in crate::sources) session: &'a IngestSession,
    pub(in crate::sources) cursor: &'a Cursor,
    pub(in crate::sources) shape: &'a RowShape,
    pub(in crate::sources) timing: Timing,
    pub(in crate::sources) rejected: Rejected,
}

impl Timing {
    /// The created time of a row with its own times, whose event's current version was created at `after`. `None` means its
    /// event time.
    fn created_time(
        self,
        after: Option<Timestamp>,
        (event_time, own): (Option<Timestamp>, Option<Timestamp>),
    ) -> Option<Timestamp> {
        let at = match (after, self.new_rows) {
            (None, NewRows::Loaded) => return own,
            (None, NewRows::Appended) if own.is_some() => return own,
            (after, _) => self.at_or_after(after),
        };
        // A created time that equals the event time counts as none, and an earlier value would be ignored as a repeat.
        Some(at.plus_micros(i64::from(Some(at) == event_time)))
    }

    fn at_or_after(self, after: Option<Timestamp>) -> Timestamp {
        after.map_or(self.seen_at, |after| self.seen_at.max(after.plus_micros(1)))
    }
}

impl Rejected {
    /// Corrects counts that assumed that all rows are stored.
    pub(in crate::sources) fn subtract_from(&self, counts: &mut Counts) {
        counts.stored = (counts.stored + self.corrections).saturating_sub(self.rows + self.suppressed);
        counts.skip("suppressed", self.suppressed);
        counts.corrected = counts.corrected.saturating_sub(self.corrections);
        counts.deleted += self.corrections;
        counts.dead_lettered += self.rows;
    }

    /// Deletes the source's other dead letters. After a pass over all rows, theirs are in the view or no longer in the table.
    pub(in crate::sources) async fn delete_other_letters(
        &self,
        session: &IngestSession,
    ) -> Result<(), Failure> {
        if self.rows > REJECTED_LINES_MAX {
            return Ok(());
        }
        retain_letters(session, |origin| has_line(&self.lines, origin)).await
    }
}

/// Deletes the dead letters of the rows that the table has updated or deleted.
pub(in crate::sources) async fn delete_lost_letters(
    session: &IngestSession,
    files: &[DataFile],
    lost: &[Place],
) -> Result<(), Failure> {
    if lost.is_empty() {
        return Ok(());
    }
    let mut lines = Lines::new();
    for &(index, row) in lost {
        let (path, _) = files[index].id();
        lines.entry(path.to_owned()).or_default().insert(row + 1);
    }
    retain_letters(session, |origin| !has_line(&lines, origin)).await
}

fn has_line(lines: &Lines, origin: &LetterOrigin) -> bool {
    let lines = lines.get(&origin.unit.name);
    lines.is_some_and(|lines| lines.contains(&origin.position))
}

/// Deletes the source's dead letters, except for the newest one at each position to keep.
pub(in crate::sources) async fn retain_letters(
    session: &IngestSession,
    keep: impl FnMut(&LetterOrigin) -> bool + Send,
) -> Result<(), Failure> {
    let selection = Selection {
        view: session.view.definition.name.clone(),
        source: session.record.source.name.clone(),
        page_token: String::new(),
    };
    dead_letters::retain(&session.context, &Caller::internal(READER), selection, keep).await
}

/// Performs the writes of a comparison, for as long as the cursor is unchanged.
pub(in crate::sources) async fn write(
    session: &IngestSession,
    cursor: &Cursor,
    mut comparison: Comparison,
    timing: Timing,
) -> Result<Rejected, IngestError> {
    let mut writer = Writer {
        session,
        cursor,
        shape: &comparison.shape,
        timing,
        rejected: Rejected::default(),
    };
    let writes = &mut comparison.writes;
    while let Some(place) = writes.peek().await?.map(|write| write.place)
        && place != DELETION
    {
        writer
            .write_file(&comparison.files[place.0], place.0, writes)
            .await?;
    }
    writer.delete_remaining(writes).await?;
    Ok(writer.rejected)
}

impl Writer<'_> {
    /// Performs the next writes, as far as they belong to the file with this index.
    async fn write_file(
        &mut self,
        file: &DataFile,
        index: usize,
        writes: &mut Sorted<Write>,
    ) -> Result<(), IngestError> {
        let mut rows = FileRows::open(
            self.session,
            file,
            file.fetch_columns(self.session.columns()).await?,
        )
        .await?;
        while writes.peek().await?.is_some_and(|write| write.place.0 == index) {
            let Some(batch) = rows.next().await? else {
                let message = format!("file `{}` has changed while it was read", file.name());
                return Err(FileReadError::new(message, "never modify the data files of a table").into());
            };
            let selected = take_writes(writes, index, &batch).await?;
            if selected.is_empty() {
                continue;
            }
            self.write_rows(file.id(), batch, selected).await?;
        }
        Ok(())
    }

    /// Writes the selected rows of a batch, which belongs to the file with this path and version.
    pub(in crate::sources) async fn write_rows(
        &mut self,
        (path, version): (&str, &str),
        mut batch: Batch,
        mut selected: BTreeMap<u64, Write>,
    ) -> Result<Written, Failure> {
        self.select(&mut batch, &selected);
        let written = self.send(Origin::File { path, version }, batch).await?;
        self.rejected.suppressed += written.suppressed;
        let rejected = &written.rejected;
        // The event's earlier row is no longer in the table.
        let mut stale: Vec<Write> = rejected
            .iter()
            .filter_map(|location| selected.remove(&location.row))
            .collect();
        stale.retain(|write| write.replaces.is_some());
        self.rejected.rows += rejected.len() as u64;
        if !rejected.is_empty() && self.rejected.rows <= REJECTED_LINES_MAX {
            let lines = self.rejected.lines.entry(path.to_owned()).or_default();
            lines.extend(rejected.iter().map(|location| location.line));
        }
        self.rejected.corrections += stale.len() as u64;
        self.delete(stale).await?;
        Ok(written)
    }

    /// Performs the remaining writes, which must be deletions.
    pub(in crate::sources) async fn delete_remaining(
        &self,
        writes: &mut Sorted<Write>,
    ) -> Result<(), IngestError> {
        while writes.peek().await?.is_some() {
            let mut deletions = Vec::new();
            while deletions.len() < DELETIONS_MAX
                && let Some(deletion) = writes.next_if(|_| true).await?
            {
                assert_eq!(
                    deletion.place, DELETION,
                    "all rows are written before the deletions"
                );
                deletions.push(deletion);
            }
            self.delete(deletions).await?;
        }
        Ok(())
    }

    /// Keeps the rows that are written, by position, and sets their created times.
    fn select(&self, batch: &mut Batch, selected: &BTreeMap<u64, Write>) {
        let is_selected: Vec<bool> = batch
            .locations
            .iter()
            .map(|location| selected.contains_key(&location.row))
            .collect();
        batch.retain(|row| is_selected[row]);
        batch
            .bad_rows
            .retain(|row| selected.contains_key(&row.location.row));
        let mut times = batch
            .take(CREATED_TIME)
            .unwrap_or_else(|| vec![Value::Null; batch.rows()]);
        let event_times = batch.column(EVENT_TIME);
        for (row, time) in times.iter_mut().enumerate() {
            // An invalid value stays, so that its row is rejected.
            if matches!(time, Value::Null | Value::Timestamp(_)) {
                let own = (
                    event_times.and_then(|times| timestamp(&times[row])),
                    timestamp(time),
                );
                let created = self
                    .timing
                    .created_time(selected[&batch.locations[row].row].after, own);
                *time = created.map_or(Value::Null, Value::Timestamp);
            }
        }
        batch.names.push(CREATED_TIME.to_owned());
        batch.columns.push(times);
    }

    async fn delete(&self, writes: Vec<Write>) -> Result<(), Failure> {
        let mut events: Vec<(EventId, Timestamp)> = Vec::with_capacity(writes.len());
        for Write { after, replaces, .. } in writes {
            events.extend(replaces.map(|id| (id, self.timing.at_or_after(after))));
        }
        if events.is_empty() {
            return Ok(());
        }
        let mut batch = self.shape.deletions(&events);
        batch.locations = (0..events.len() as u64)
            .map(|row| RowLocation { row, line: row + 1 })
            .collect();
        let path = CURSOR;
        let version = &self.timing.seen_at.micros().to_string();
        match self
            .send(Origin::File { path, version }, batch)
            .await?
            .rejected
            .len()
        {
            0 => Ok(()),
            count => Err(Failure::internal(
                "deleting events",
                format!("{count} deletions were rejected; see the dead letters"),
            )),
        }
    }

    /// Writes a batch.
    async fn send(&self, origin: Origin<'_>, batch: Batch) -> Result<Written, Failure> {
        self.cursor.check_unchanged(self.session).await?;
        let delivery = Delivery::Once(PushId::Unique(Uuid::new_v4().as_u128()), None);
        self.session.write(origin, batch, delivery).await
    }
}

/// Takes the next writes, by position, as far as they belong to a batch of the file with this index.
pub(in crate::sources) async fn take_writes(
    writes: &mut Sorted<Write>,
    index: usize,
    batch: &Batch,
) -> Result<BTreeMap<u64, Write>, FileReadError> {
    let mut selected = BTreeMap::new();
    let end = (index, end_of(batch));
    while let Some(write) = writes.next_if(move |write| write.place < end).await? {
        selected.insert(write.place.1, write);
    }
    Ok(selected)
}

/// The position after a batch's last row.
fn end_of(batch: &Batch) -> u64 {
    let last = batch.locations.last().copied();
    let last = last
        .into_iter()
        .chain(batch.bad_rows.last().map(|row| row.location));
    last.map(|location| location.row + 1).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_rows_keep_their_own_times() {
        let created = |new_rows, after: Option<i64>, event_time: i64, own: Option<i64>| {
            let at = |micros: Option<i64>| micros.map(Timestamp::from_micros);
            let timing = Timing {
                seen_at: Timestamp::from_micros(100),
                new_rows,
            };
            let created = timing.created_time(at(after), (at(Some(event_time)), at(own)));
            created.map(Timestamp::micros)
        };
        assert_eq!(created(NewRows::Loaded, None, 1, None), None);
        assert_eq!(created(NewRows::Loaded, None, 1, Some(2)), Some(2));
        assert_eq!(created(NewRows::Appended, None, 1, Some(2)), Some(2));
        assert_eq!(created(NewRows::Appended, None, 1, None), Some(100));
        assert_eq!(created(NewRows::Changed, None, 1, Some(2)), Some(100));
        assert_eq!(created(NewRows::Loaded, Some(1), 1, Some(2)), Some(100));
        assert_eq!(created(NewRows::Changed, Some(150), 1, None), Some(151));
        assert_eq!(created(NewRows::Changed, Some(1), 100, None), Some(101));
    }
}
