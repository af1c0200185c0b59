//! Compares a result with the view as follow mode does, and writes the differences.

use std::collections::BTreeMap;

use covey_files::Batch;
use covey_runtime::memory::LeaseOwner;
use covey_state::rows::source::Counts;

use super::result::QueryResult;
use super::spool::Spool;
use super::{Poll, UNIT};
use crate::sources::files::follow::compare::{COMPARING, LOOKUP_BYTES_MAX, decide};
use crate::sources::files::follow::decide::{Decider, Scope, Write};
use crate::sources::files::follow::entry::RowShape;
use crate::sources::files::follow::write::{NewRows, Rejected, Timing, Writer, take_writes};
use crate::sources::files::follow::{deletions, history, stored};
use crate::sources::files::run_file::RunDirectory;
use crate::sources::files::sorter::{SORTER_BYTES, Sorted, Sorter};
use crate::sources::{IngestError, READER};

const DUPLICATES: &str = "several rows have the same entity and event key, and only one of them is in the view; make the key unique";

impl Poll<'_> {
    pub(super) async fn apply_changes(
        &mut self,
        result: &mut QueryResult<'_>,
    ) -> Result<Counts, IngestError> {
        let session = self.session;
        let directory = RunDirectory::of(&self.session.context);
        let mut next = result.next().await?;
        if next.is_none() && !self.is_snapshot {
            return Ok(Counts::default());
        }
        let bytes = 2 * SORTER_BYTES + LOOKUP_BYTES_MAX as u64;
        let _memory =
            session
                .context
                .memory
                .requests
                .reserve(LeaseOwner::unique(READER), COMPARING, bytes)?;
        let mut spool = Spool::new(directory.clone());
        let mut sorter = Sorter::new(directory);
        while let Some((batch, entries)) = next {
            spool.push(batch).await?;
            sorter.extend(entries).await?;
            next = result.next().await?;
        }
        let shape = result.shape.as_ref();
        let is_resumed = false;
        let mut decider = if self.is_snapshot {
            stored::add_all_rows(session, shape, &mut sorter).await?;
            Decider::new(Scope::Everything)
        } else {
            Decider::one_sided()
        };
        let writes = decide(session, shape, sorter.finish().await?, &mut decider, is_resumed).await?;
        let writes = writes.expect("a comparison with the view is conclusive");
        if decider.summary.duplicates > 0 {
            session.warnings.add(DUPLICATES);
        }
        deletions::check(session, decider.summary.removed()).await?;
        let mut counts = decider
            .summary
            .counts(Scope::Everything, self.checkpoint.is_loaded);
        let is_loaded = self.checkpoint.is_loaded;
        let is_announced = history::is_new(session, self.checkpoint.declaration.as_deref(), is_loaded);
        if is_announced {
            self.checkpoint.declaration = Some(history::MIXED.to_owned());
            self.announce().await?;
            history::record(session, &decider.summary, is_loaded, self.checkpoint.written_at).await?;
        }
        self.write(shape, spool, writes, &mut counts, is_announced)
            .await?;
        // Nothing shows whether an earlier poll has skipped the same rows.
        if self.checkpoint.is_loaded || !self.checkpoint.settings.is_empty() {
            counts.skipped.clear();
        }
        Ok(counts)
    }

    /// Performs the writes, and corrects counts that assumed that all rows are stored.
    async fn write(
        &mut self,
        shape: &RowShape,
        mut spool: Spool,
        mut writes: Sorted<Write>,
        counts: &mut Counts,
        mut is_announced: bool,
    ) -> Result<(), IngestError> {
        while writes.peek().await?.is_some_and(|write| write.place.0 == 0)
            && let Some(batch) = spool.pop().await?
        {
            let mut selected = take_writes(&mut writes, 0, &batch).await?;
            let planned = selected.len();
            let hashes = self.skip_refused(&batch, &mut selected);
            counts.stored = counts.stored.saturating_sub((planned - selected.len()) as u64);
            if selected.is_empty() {
                continue;
            }
            if !std::mem::replace(&mut is_announced, true) {
                self.announce().await?;
            }
            let mut writer = self.writer(shape);
            let written = writer.write_rows((UNIT, ""), batch, selected).await?;
            writer.rejected.subtract_from(counts);
            // A response does not say which rows were suppressed.
            if written.counts.stored == 0 {
                self.refused.extend(hashes);
            } else {
                self.refused.extend(written.rejected.iter().map(|it| it.line));
            }
        }
        if !is_announced && writes.peek().await?.is_some() {
            self.announce().await?;
        }
        self.writer(shape).delete_remaining(&mut writes).await
    }

    /// Drops the writes that an earlier poll has attempted in vain. Returns the hashes of the other rows.
    fn skip_refused(&mut self, batch: &Batch, selected: &mut BTreeMap<u64, Write>) -> Vec<u64> {
        let mut hashes = Vec::with_capacity(selected.len());
        for location in &batch.locations {
            let Some(write) = selected.get(&location.row) else {
                continue;
            };
            if write.replaces.is_none() && self.refused_before.0.contains(&location.line) {
                selected.remove(&location.row);
                self.refused.extend([location.line]);
            } else {
                hashes.push(location.line);
            }
        }
        hashes
    }

    fn writer<'a>(&'a self, shape: &'a RowShape) -> Writer<'a> {
        let new_rows = match (self.checkpoint.is_loaded, self.is_snapshot) {
            (false, _) => NewRows::Loaded,
            (true, false) => NewRows::Appended,
            (true, true) => NewRows::Changed,
        };
        Writer {
            session: self.session,
            cursor: &self.cursor,
            shape,
            timing: Timing {
                seen_at: self.checkpoint.written_at,
                new_rows,
            },
            rejected: Rejected::default(),
        }
    }
}
