//! Writes history: single rows at first, and column blocks once several have accumulated. See [`covey_state::rows::history`].
//!
//! A row that is newer than all others is written without a read. About one row in [`SAMPLE_PERIOD`] also seals the rows before
//! it, so no counter is stored. A late row or a correction rewrites the block that it falls into.
//!
//! Invariant: replicas delete expired entries at different times, so those never affect an entry with a retained row.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::row::{Row, RowVersion};
use covey_state::rows::block::{BLOCK_ROWS_MAX, Block};
use covey_state::rows::history::{self, HistoryEntry};

use crate::catalog::backfill::block_span;
use crate::draft::Draft;
use crate::rows::clearing::ClearedColumns;

/// One row in this many, on average, triggers sealing and the check for missing tiles.
const SAMPLE_PERIOD: u64 = 16;
/// Fewer rows than this stay single.
const BLOCK_ROWS_MIN: usize = 4;
/// A block ends after this much row memory, so that rewriting it for one wide row stays cheap.
const BLOCK_BYTES_MAX: usize = 32 << 10;
/// A block with more encoded bytes is not rewritten only to add newer rows.
const EXTENDED_BYTES_MAX: usize = 4 << 10;

/// Whether a row triggers sealing. The choice depends only on its log position, so all replicas agree.
pub(crate) const fn is_sampled(row: &Row) -> bool {
    let position = row
        .log_index
        .wrapping_mul(0x1_0001)
        .wrapping_add(row.ordinal as u64);
    let mixed = position.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 32).is_multiple_of(SAMPLE_PERIOD)
}

/// Writes the history of one view.
pub(crate) struct Sealer {
    view: ViewId,
    /// See [`block_span`].
    span: i64,
    /// The start of the oldest day that every replica still stores.
    pub(crate) oldest: Timestamp,
}

/// Adjacent entries and the rows that replace them.
#[derive(Default)]
struct Rewrite {
    /// The keys of the entries, each with whether it is a single row that is stored as it is.
    entries: BTreeSet<(RowVersion, bool)>,
    rows: Vec<Row>,
    bytes: usize,
}

/// The changes to an entity's history that have not been written yet.
struct Pending {
    /// Oldest first.
    added: Vec<Row>,
    removed: BTreeSet<RowVersion>,
}

impl Sealer {
    /// `head` is the view's newest schema.
    pub(crate) fn new(head: &InstalledView, now: Timestamp) -> Self {
        Self {
            view: head.id,
            span: block_span(&head.definition),
            oldest: head.stored_since(now),
        }
    }

    /// Adds rows in version order, and drops the `removed` ones from their blocks; the caller has deleted their keys. `newest` is
    /// the entity's newest stored row.
    pub(crate) fn put(
        &self,
        draft: &mut Draft<'_>,
        entity: &EntityKey,
        newest: Option<RowVersion>,
        mut added: Vec<Row>,
        removed: BTreeSet<RowVersion>,
    ) -> Result<(), Fault> {
        // This must not depend on `removed`, which lacks the expired rows that this replica has deleted.
        let is_appended = added.first().map(Row::version) > newest;
        if is_appended && (newest.is_none() || !is_due(&added)) {
            self.write(draft, entity, &BTreeSet::new(), std::mem::take(&mut added));
        }
        let mut pending = Pending { added, removed };
        while let Some(top) = pending
            .added
            .last()
            .map(Row::version)
            .max(pending.removed.last().copied())
        {
            let rewrite = self.gather(draft.view(), entity, top, &mut pending)?;
            self.write(draft, entity, &rewrite.entries, rewrite.rows);
        }
        Ok(())
    }

    /// Takes the pending changes from `top` down to the next stored entry, with the entries that are rewritten along with them.
    fn gather(
        &self,
        view: &dyn StateReader,
        entity: &EntityKey,
        top: RowVersion,
        pending: &mut Pending,
    ) -> Result<Rewrite, Fault> {
        let mut rewrite = Rewrite::default();
        let mut removed = BTreeSet::new();
        let mut is_first = true;
        let is_retained = top.event_time >= self.oldest;
        history::entries(view, (entity, self.view), top, &mut |oldest, entry| {
            if is_retained && entry.newest_time() < self.oldest {
                return Ok(ControlFlow::Break(()));
            }
            let is_single = matches!(entry, HistoryEntry::Row(_));
            let is_included = if std::mem::take(&mut is_first) {
                pending.take_from(oldest, &mut rewrite, &mut removed);
                let is_inside = |row: &Row| row.event_time <= entry.newest_time();
                let overlaps =
                    !is_single && (!removed.is_empty() || rewrite.rows.first().is_some_and(is_inside));
                overlaps || is_due(&rewrite.rows) && self.extends(&rewrite, top, entry)
            } else {
                self.extends(&rewrite, top, entry)
            };
            if is_included {
                pending.take_from(oldest, &mut rewrite, &mut removed);
                rewrite.entries.insert((oldest, is_single));
                rewrite.add(entry.rows()?);
            }
            Ok(if is_included && is_single {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;
        if is_first {
            let event_time = if is_retained { self.oldest } else { Timestamp::MIN };
            let from = RowVersion {
                event_time,
                ..RowVersion::OLDEST
            };
            pending.take_from(from, &mut rewrite, &mut removed);
        }
        rewrite.rows.retain(|row| !removed.contains(&row.version()));
        rewrite.rows.sort_by_key(Row::version);
        Ok(rewrite)
    }

    /// Whether the next older entry fits into one block with the rows so far.
    fn extends(&self, rewrite: &Rewrite, top: RowVersion, entry: HistoryEntry<'_>) -> bool {
        rewrite.rows.len() + entry.row_count() <= BLOCK_ROWS_MAX
            && rewrite.bytes < BLOCK_BYTES_MAX
            && self.shares_span(top.event_time, entry.newest_time())
            && !matches!(entry, HistoryEntry::Block(block) if block.value_bytes() > EXTENDED_BYTES_MAX)
    }

    const fn shares_span(&self, one: Timestamp, other: Timestamp) -> bool {
        one.micros().div_euclid(self.span) == other.micros().div_euclid(self.span)
    }

    /// Seals the single rows in a range of event times, divides blocks that span too much of the retention, and deletes the values
    /// of cleared columns.
    pub(crate) fn reseal(
        &self,
        draft: &mut Draft<'_>,
        entity: &EntityKey,
        times: &Range<Timestamp>,
        cleared: &ClearedColumns,
    ) -> Result<(), Fault> {
        let newest = RowVersion::newest_at(times.end.plus_micros(-1));
        let mut rewrites = Vec::<Rewrite>::new();
        let mut is_open = false;
        history::entries(draft.view(), (entity, self.view), newest, &mut |oldest, entry| {
            // A block belongs to the range of its oldest row, or to the last range if that row has expired.
            if entry.newest_time() < self.oldest || oldest.event_time.max(self.oldest) < times.start {
                return Ok(ControlFlow::Break(()));
            }
            let is_single = matches!(entry, HistoryEntry::Row(_));
            let is_misshapen = is_single || !self.shares_span(oldest.event_time, entry.newest_time());
            let mut rows = if is_misshapen || !cleared.is_empty() { entry.rows()? } else { Vec::new() };
            let changed: usize = rows.iter_mut().map(|row| usize::from(cleared.clear(row))).sum();
            let is_included = is_misshapen || changed > 0;
            if is_included && !is_open {
                rewrites.push(Rewrite::default());
            }
            is_open = is_included;
            if is_included && let Some(rewrite) = rewrites.last_mut() {
                rewrite.entries.insert((oldest, is_single && changed == 0));
                rewrite.add(rows);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        for mut rewrite in rewrites {
            rewrite.rows.sort_by_key(Row::version);
            self.write(draft, entity, &rewrite.entries, rewrite.rows);
        }
        Ok(())
    }

    /// Replaces `entries` with `rows`, which are in version order.
    fn write(
        &self,
        draft: &mut Draft<'_>,
        entity: &EntityKey,
        entries: &BTreeSet<(RowVersion, bool)>,
        mut rows: Vec<Row>,
    ) {
        let key = |version| Key::History(entity.clone(), self.view, Reverse(version));
        let mut obsolete: BTreeSet<RowVersion> = entries.iter().map(|(version, _)| *version).collect();
        let mut later = rows.as_mut_slice();
        while let Some(first) = later.first().map(|row| row.event_time) {
            let length = later.partition_point(|row| self.shares_span(first, row.event_time));
            let mut rest = later
                .split_off_mut(..length)
                .expect("a partition point is within its slice");
            while let Some(chunk) = rest
                .split_off_mut(..block_length(rest))
                .filter(|it| !it.is_empty())
            {
                if chunk.len() >= BLOCK_ROWS_MIN {
                    obsolete.remove(&chunk[0].version());
                    draft.put(key(chunk[0].version()), Block::new(chunk));
                    continue;
                }
                for row in chunk {
                    obsolete.remove(&row.version());
                    if !entries.contains(&(row.version(), true)) {
                        draft.put(key(row.version()), std::mem::take(row));
                    }
                }
            }
        }
        obsolete
            .into_iter()
            .for_each(|version| draft.delete(key(version)));
    }
}

/// Whether writing these rows also seals the rows before them.
fn is_due(rows: &[Row]) -> bool {
    rows.len() >= BLOCK_ROWS_MIN || rows.iter().any(is_sampled)
}

/// The number of rows in the first of the equally long blocks that `rows` are divided into.
fn block_length(rows: &[Row]) -> usize {
    let length = rows.len().div_ceil(rows.len().div_ceil(BLOCK_ROWS_MAX).max(1));
    let mut bytes = 0;
    let fits = |row: &&Row| {
        let before = bytes;
        bytes += estimated_bytes(row);
        before < BLOCK_BYTES_MAX
    };
    rows[..length].iter().take_while(fits).count()
}

/// A row's memory, independent of the platform and the compiler, which replicas need not share.
pub(crate) fn estimated_bytes(row: &Row) -> usize {
    row.values.iter().map(|value| 24 + value.content_bytes()).sum()
}

impl Rewrite {
    fn add(&mut self, mut rows: Vec<Row>) {
        self.bytes += rows.iter().map(estimated_bytes).sum::<usize>();
        if self.rows.is_empty() {
            self.rows = rows;
        } else {
            self.rows.append(&mut rows);
        }
    }
}

impl Pending {
    /// Moves the changes from version `from` on.
    fn take_from(&mut self, from: RowVersion, rewrite: &mut Rewrite, removed: &mut BTreeSet<RowVersion>) {
        let first = self.added.partition_point(|row| row.version() < from);
        rewrite.add(match first {
            0 => std::mem::take(&mut self.added),
            _ => self.added.split_off(first),
        });
        removed.append(&mut self.removed.split_off(&from));
    }
}
