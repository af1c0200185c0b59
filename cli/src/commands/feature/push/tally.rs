//! Counts the outcome of a file's rows during the push, and prints the result at the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice, warn};
use covey_files::{BadRow, Batch, RowLocation, SlotClass};
use covey_proto::v1;
use covey_sources::SkippedFile;

use super::BatchResult;
use super::files::NO_DATA_HINT;
use super::reader::{FileBatch, ReadEvent, Source};
use super::stream::ViewTotals;
use crate::consistency::format_positions;

/// The maximum number of reasons listed. Rows rejected for other reasons are only counted.
const REASONS_MAX: usize = 20;
/// The maximum number of skipped files listed. The others are only counted.
const SKIPPED_FILES_MAX: usize = 100;

/// Row metadata retained until the node responds to a batch.
pub(super) struct InFlightBatch {
    /// The files of the rows, each with the position after its last row.
    files: Vec<(usize, Arc<Source>)>,
    /// The slots of rows that were rearranged by entity.
    pub(super) lane: Option<SlotClass>,
    positions: Vec<RowLocation>,
    /// Parse errors by row.
    errors: BTreeMap<u64, String>,
}

impl InFlightBatch {
    /// The positions and the errors of a batch's rows.
    pub(super) fn new(batch: &Batch, files: Vec<(usize, Arc<Source>)>, lane: Option<SlotClass>) -> Self {
        let error = |row: usize| Some((row as u64, batch.row_error(row)?));
        let mut rows: Vec<usize> = batch.bad_cells.iter().map(|cell| cell.row).collect();
        rows.sort_unstable();
        rows.dedup();
        Self {
            files,
            lane,
            positions: batch.locations.clone(),
            errors: rows.into_iter().filter_map(error).collect(),
        }
    }

    pub(super) fn rows(&self) -> u64 {
        self.positions.len() as u64
    }

    /// The position in the file of a row of the batch.
    fn position(&self, row: u64) -> RowLocation {
        let position = usize::try_from(row).ok().and_then(|row| self.positions.get(row));
        position.copied().unwrap_or(RowLocation { row, line: 0 })
    }

    /// Prefixes a message about a row with its file name, if there are several files.
    fn annotate(&self, row: u64, message: String) -> String {
        let index = self.files.partition_point(|(end, _)| *end as u64 <= row);
        match self.files.get(index) {
            Some((_, file)) => file.annotate(message),
            None => message,
        }
    }

    /// The line of the first row in the file.
    pub(super) fn first_line(&self) -> u64 {
        self.positions.first().map_or(0, |position| position.line)
    }
}

/// The outcome of the rows so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    accepted: u64,
    /// Rows that the node already had.
    present: u64,
    /// Whether the node deduplicated against its stored rows.
    compared: bool,
    rejected: u64,
    /// The number of rejected rows stored as dead letters.
    dead_letters: u64,
    /// For each reason the number of rows, and the first of them.
    reasons: BTreeMap<String, (u64, RowLocation)>,
    /// For each warning the number of rows, and the line of the first one.
    warnings: BTreeMap<String, (u64, u64)>,
    /// The same for rearranged rows, whose responses span files and need not name the first row: the count and an example.
    lane_warnings: BTreeMap<String, (u64, String)>,
    /// For each group the highest log position of an accepted row.
    positions: BTreeMap<u64, u64>,
    views: ViewTotals,
    /// The deletions to send back after the last row.
    pub(super) deferred: Vec<v1::DeferredDeletions>,
    /// The number of files that were not read, and a message for each of the first ones.
    skipped: (u64, Vec<String>),
    /// Whether any file was read.
    has_data_files: bool,
    /// Whether a rejected row or a skipped file fails the push.
    is_strict: bool,
}

impl Tally {
    /// A tally that starts with the files that are skipped by name.
    pub(super) fn new(skipped: &[SkippedFile], is_strict: bool) -> Self {
        let mut tally = Self {
            is_strict,
            ..Self::default()
        };
        for file in skipped {
            tally.skip(&file.name, &file.reason);
        }
        tally
    }

    /// Whether no row was rejected and, in a strict push, no file was skipped.
    pub(super) const fn is_clean(&self) -> bool {
        self.rejected == 0 && !(self.is_strict && self.skipped.0 > 0)
    }

    /// Whether there were rows and the push is clean.
    pub(super) const fn all_accepted(&self) -> bool {
        self.is_clean() && self.accepted > 0
    }

    /// Why the push is not clean.
    pub(super) const fn fault(&self) -> &'static str {
        match self.rejected {
            0 => "files were skipped",
            _ => "rows were rejected",
        }
    }

    /// Returns a batch, or counts a skipped file.
    pub(super) fn record_read(&mut self, event: ReadEvent) -> Option<FileBatch> {
        match event {
            ReadEvent::Batch(batch) => {
                self.has_data_files = true;
                Some(*batch)
            }
            ReadEvent::Skipped(name, reason) => {
                self.skip(&name, &reason);
                None
            }
        }
    }

    fn skip(&mut self, name: &str, reason: &str) {
        let (count, messages) = &mut self.skipped;
        *count += 1;
        if messages.len() < SKIPPED_FILES_MAX {
            messages.push(format!("file `{name}` is skipped: {reason}"));
        }
    }

    /// Counts the rows of a file that are not sent.
    pub(super) fn reject_all(&mut self, file: &Source, rows: Vec<BadRow>) {
        for row in rows {
            self.reject(row.location, file.annotate(row.reason));
        }
    }

    /// Counts a rejected row.
    pub(super) fn reject(&mut self, position: RowLocation, reason: String) {
        self.rejected += 1;
        let (count, first) = self.reasons.entry(reason).or_insert((0, position));
        *count += 1;
        if position.row < first.row {
            *first = position;
        }
    }

    /// Records a response and returns its row count. An error is annotated with the number of rows stored so far.
    pub(super) fn record_response(&mut self, result: BatchResult) -> Result<u64, CliError> {
        match result {
            Ok((reply, sent)) => Ok(self.add(reply, sent)),
            Err(error) if self.compared => {
                let stored = self.accepted + self.present;
                let hint = "fix the error and push the whole file again; only missing rows are ingested";
                Err(error.during(&format!("{stored} rows are stored")).with_hint(hint))
            }
            Err(error) => Err(error),
        }
    }

    /// Counts a node's response, and returns the batch's number of rows.
    pub(super) fn add(&mut self, reply: v1::PushReply, mut sent: InFlightBatch) -> u64 {
        self.accepted += reply.accepted;
        self.present += reply.present;
        self.compared = reply.compared;
        self.views.add(reply.views);
        self.deferred.extend(reply.deferred);
        self.add_positions(reply.positions);
        for warning in reply.warnings {
            let line = sent.position(warning.first_row).line;
            if sent.lane.is_some() {
                let example = sent.annotate(warning.first_row, format!("line {line}"));
                self.lane_warnings
                    .entry(warning.message)
                    .or_insert((0, example))
                    .0 += warning.rows;
                continue;
            }
            let (count, first) = self
                .warnings
                .entry(sent.annotate(warning.first_row, warning.message))
                .or_insert((0, line));
            *count += warning.rows;
            *first = line.min(*first);
        }
        for rejected in reply.refused {
            self.dead_letters += 1;
            // Prefer the client's message, which is based on the original text instead of the parsed value.
            let reason = sent.errors.remove(&rejected.row).unwrap_or(rejected.reason);
            let reason = sent.annotate(rejected.row, reason);
            self.reject(sent.position(rejected.row), reason);
        }
        sent.rows()
    }

    /// Counts the deferred deletions that applied as accepted instead of present.
    pub(super) fn add_concluded(&mut self, reply: v1::PushReply) {
        self.accepted += reply.accepted;
        self.present = self.present.saturating_sub(reply.accepted);
        self.views.add_concluded(reply.views);
        self.add_positions(reply.positions);
    }

    fn add_positions(&mut self, positions: Vec<v1::LogPosition>) {
        for v1::LogPosition { group, index, .. } in positions {
            let last = self.positions.entry(group).or_insert(index);
            *last = index.max(*last);
        }
    }

    /// Prints the server's warnings about rows that it did not reject.
    pub(super) fn print_warnings(&self) {
        for (message, (count, line)) in self.warnings.iter().take(REASONS_MAX) {
            warn(&format!("{message} (rows: {count}, the first in line {line})"));
        }
        for (message, (count, example)) in self.lane_warnings.iter().take(REASONS_MAX) {
            warn(&format!("{message} (rows: {count}, for example {example})"));
        }
    }

    /// Prints the counts and rejection reasons.
    pub(super) fn show(&self, output: Output) {
        let (skipped, messages) = &self.skipped;
        messages.iter().for_each(|message| print_notice(message));
        let mut reasons = Listing::new(&["rows", "first row", "first line", "reason"]);
        for (reason, (count, first)) in self.reasons.iter().take(REASONS_MAX) {
            reasons.row([
                (*count).into(),
                first.row.into(),
                first.line.into(),
                reason.clone().into(),
            ]);
        }
        let mut card = Card::default()
            .with("accepted", self.accepted)
            .with("present", self.present)
            .with("refused", self.rejected)
            .with("positions", format_positions(&self.positions));
        if *skipped > 0 || matches!(output, Output::Json) {
            card = card.with("skipped files", *skipped);
        }
        let views = self.views.listing();
        if !views.is_empty() && matches!(output, Output::Json) {
            card = card.with("views", views.json());
        }
        match output {
            Output::Json => card.with("reasons", reasons.json()).print(output),
            Output::Table => {
                card.print(output);
                for listing in [views, reasons].into_iter().filter(|it| !it.is_empty()) {
                    print_line("");
                    listing.print(output);
                }
            }
        }
    }

    /// Reports the result on stderr, for use by another command. Fails if rows were rejected and none was accepted.
    pub(super) fn print_notices(&self, view: &str) -> Result<(), CliError> {
        let Self {
            accepted,
            present,
            rejected,
            ..
        } = self;
        print_notice(&format!(
            "view `{view}`: {accepted} rows accepted, {present} present, {rejected} rejected"
        ));
        for (reason, (count, first)) in self.reasons.iter().take(REASONS_MAX) {
            print_notice(&format!("{count} starting at row {}: {reason}", first.row));
        }
        self.check()
    }

    fn check(&self) -> Result<(), CliError> {
        if !self.has_data_files {
            return Err(CliError::rejected("there are no data files", NO_DATA_HINT));
        }
        if self.accepted + self.present == 0 && self.rejected > 0 {
            Err(CliError::rejected(
                "no row was accepted",
                "fix the errors listed above",
            ))
        } else {
            Ok(())
        }
    }

    /// Prints the result. Fails if rows were rejected and none was accepted, or if a strict push is not clean.
    pub(super) fn print(&self, view: &str, output: Output) -> Result<(), CliError> {
        self.show(output);
        if self.dead_letters > 0 {
            let view = self.views.first_with_dead_letters().unwrap_or(view);
            print_notice(&format!(
                "see the rejected rows with `covey feature dead-letters {view}`"
            ));
        }
        self.check()?;
        if self.rejected > 0 {
            print_notice(if self.compared {
                "next: correct the rejected rows and push the whole file again; only missing rows are ingested"
            } else {
                "next: correct the rejected rows and push only those, in a separate file; \
                     the others are stored, and pushing them again would count them twice in aggregates"
            });
        }
        if self.is_strict && !self.is_clean() {
            let message = format!(
                "{}; {} rows are stored",
                self.fault(),
                self.accepted + self.present
            );
            return Err(CliError::rejected(
                message,
                "fix the errors listed above, or omit --strict",
            ));
        }
        Ok(())
    }
}
