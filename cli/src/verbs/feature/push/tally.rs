//! Counts the outcome of a file's rows during the push, and prints the result at the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, remark, say, warn};
use covey_files::{Batch, Place};
use covey_proto::v1;

use super::Answered;
use super::reading::Source;
use crate::consistency::places;

/// Limit of listed reasons; rows refused for further reasons are only counted.
const REASONS_LISTED: usize = 20;

/// What the client remembers about the rows of a batch until the node replies.
pub(super) struct Sent {
    file: Arc<Source>,
    places: Vec<Place>,
    /// The error message of each row that has a value that could not be read.
    troubles: BTreeMap<u64, String>,
}

impl Sent {
    /// The positions and the errors of a batch's rows.
    pub(super) fn of(batch: &Batch, file: Arc<Source>) -> Self {
        let error = |row: usize| Some((row as u64, batch.trouble(row)?));
        let mut rows: Vec<usize> = batch.bad_cells.iter().map(|cell| cell.row).collect();
        rows.sort_unstable();
        rows.dedup();
        Self {
            file,
            places: batch.places.clone(),
            troubles: rows.into_iter().filter_map(error).collect(),
        }
    }

    /// How many rows there are.
    pub(super) fn rows(&self) -> u64 {
        self.places.len() as u64
    }

    /// The position in the file of a row of the batch.
    fn place(&self, row: u64) -> Place {
        let place = usize::try_from(row).ok().and_then(|row| self.places.get(row));
        place.copied().unwrap_or(Place { row, line: 0 })
    }

    /// The line of the first row in the file.
    pub(super) fn first_line(&self) -> u64 {
        self.places.first().map_or(0, |place| place.line)
    }
}

/// The outcome of the rows so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    accepted: u64,
    /// Rows that the node already had.
    present: u64,
    /// Whether the node compared the rows with those that it has.
    compared: bool,
    refused: u64,
    /// How many of the refused rows a node keeps as dead letters.
    letters: u64,
    /// For each reason the number of rows, and the first of them.
    reasons: BTreeMap<String, (u64, Place)>,
    /// For each warning the number of rows, and the line of the first one.
    warnings: BTreeMap<String, (u64, u64)>,
    /// For each group the highest log position of an accepted row.
    positions: BTreeMap<u64, u64>,
}

impl Tally {
    /// Whether no row was refused.
    pub(super) fn is_clean(&self) -> bool {
        self.refused == 0
    }

    /// Whether there were rows, and all of them are in.
    pub(super) const fn is_whole(&self) -> bool {
        self.refused == 0 && self.accepted > 0
    }

    /// Counts a row that was refused.
    pub(super) fn refuse(&mut self, place: Place, reason: String) {
        self.refused += 1;
        let (count, first) = self.reasons.entry(reason).or_insert((0, place));
        *count += 1;
        if place.row < first.row {
            *first = place;
        }
    }

    /// Counts the rows of a node's reply and returns how many there were. An error is extended by the number of rows that are
    /// stored.
    pub(super) fn answer(&mut self, answer: Answered) -> Result<u64, CliError> {
        match answer {
            Ok((reply, sent)) => Ok(self.add(reply, sent)),
            Err(error) if self.compared => {
                let known = self.accepted + self.present;
                let next = "push the whole file again once that is mended; only what is missing goes in";
                Err(error.during(&format!("{known} rows are in")).and_next(next))
            }
            Err(error) => Err(error),
        }
    }

    fn add(&mut self, reply: v1::PushReply, mut sent: Sent) -> u64 {
        self.accepted += reply.accepted;
        self.present += reply.present;
        self.compared = reply.compared;
        for v1::LogPosition { group, index } in reply.positions {
            let last = self.positions.entry(group).or_insert(index);
            *last = index.max(*last);
        }
        for warning in reply.warnings {
            let line = sent.place(warning.first_row).line;
            let (count, first) = self
                .warnings
                .entry(sent.file.tell(warning.message))
                .or_insert((0, line));
            *count += warning.rows;
            *first = line.min(*first);
        }
        for refused in reply.refused {
            self.letters += 1;
            // The client's own message is better: it has seen the original text, the node only the value.
            let reason = sent.troubles.remove(&refused.row).unwrap_or(refused.reason);
            let reason = sent.file.tell(reason);
            self.refuse(sent.place(refused.row), reason);
        }
        sent.rows()
    }

    /// Prints the server's warnings about rows that it did not reject.
    pub(super) fn print_warnings(&self) {
        for (message, (count, line)) in self.warnings.iter().take(REASONS_LISTED) {
            warn(&format!("{message} (rows: {count}, the first in line {line})"));
        }
    }

    /// Prints the numbers, and the reasons for refused rows.
    pub(super) fn show(&self, output: Output) {
        let mut reasons = Listing::new(&["rows", "first row", "first line", "reason"]);
        for (reason, (count, first)) in self.reasons.iter().take(REASONS_LISTED) {
            reasons.row([
                (*count).into(),
                first.row.into(),
                first.line.into(),
                reason.clone().into(),
            ]);
        }
        let card = Card::default()
            .with("accepted", self.accepted)
            .with("present", self.present)
            .with("refused", self.refused)
            .with("positions", places(&self.positions));
        match output {
            Output::Json => card.with("reasons", reasons.json()).print(output),
            Output::Table => {
                card.print(output);
                if reasons.len() > 0 {
                    say("");
                    reasons.print(output);
                }
            }
        }
    }

    /// Tells the result beside that of another command. Fails if rows were refused and none was accepted.
    pub(super) fn remark(&self, view: &str) -> Result<(), CliError> {
        let Self {
            accepted,
            present,
            refused,
            ..
        } = self;
        remark(&format!(
            "view `{view}`: {accepted} rows accepted, {present} present, {refused} refused"
        ));
        for (reason, (count, first)) in self.reasons.iter().take(REASONS_LISTED) {
            remark(&format!("{count} from row {} on: {reason}", first.row));
        }
        self.check()
    }

    fn check(&self) -> Result<(), CliError> {
        match self.accepted + self.present == 0 && self.refused > 0 {
            true => Err(CliError::refused(
                "no row was accepted",
                "correct the file by the reasons above",
            )),
            false => Ok(()),
        }
    }

    /// Prints the result. Fails if rows were refused and none was accepted.
    pub(super) fn print(&self, view: &str, output: Output) -> Result<(), CliError> {
        self.show(output);
        if self.letters > 0 {
            remark(&format!(
                "see the refused rows with `covey feature dead-letters {view}`"
            ));
        }
        self.check()?;
        if self.refused > 0 {
            remark(match self.compared {
                true => {
                    "next: correct the refused rows and push the whole file again; only what is missing goes in"
                }
                false => {
                    "next: correct the refused rows and push them alone, in a file of their own; \
                     the others are in, and pushed again they count again in aggregates"
                }
            });
        }
        Ok(())
    }
}
