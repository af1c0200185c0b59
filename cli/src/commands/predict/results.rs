//! Lists predictions next to the rows that they belong to, in the order of the file.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice};
use covey_files::Batch;
use covey_state::Value;
use serde_json::Value as Json;

use super::explanation::EXPLANATION;
use super::importance::Importance;

/// The column with the predictions.
const PREDICTION: &str = "prediction";
/// The column with the reason why a row has no prediction; `OTHER_REASON` is its name if the file has a column `reason`.
const REASON: &str = "reason";
const OTHER_REASON: &str = "prediction_reason";

/// A row of the listing.
struct Line {
    /// The number of the row in the file.
    row: u64,
    /// The cells, each with the index of its column in the listing.
    cells: Vec<(usize, Json)>,
    /// Why there is no prediction; `None` if there is one.
    reason: Option<String>,
}

/// The results for all rows so far.
pub(super) struct PredictionResults {
    listing: Listing,
    id_column: Option<String>,
    /// Whether the listing shows the features that the model saw instead of the columns of the file.
    shows_features: bool,
    predicted: usize,
    rejected: usize,
    /// How many rows have no key, and the line of the first of them.
    keyless: (usize, u64),
    /// Printed instead of the listing with `--importance`.
    pub(super) importance: Option<Importance>,
}

impl PredictionResults {
    pub(super) fn new(id_column: Option<String>, shows_features: bool) -> Self {
        Self {
            listing: Listing::with_headers(vec![PREDICTION.to_owned()]).with_line_breaks(EXPLANATION),
            id_column,
            shows_features,
            predicted: 0,
            rejected: 0,
            keyless: (0, 0),
            importance: None,
        }
    }

    /// Whether there is no prediction yet.
    pub(super) fn is_first(&self) -> bool {
        self.predicted == 0
    }

    /// Removes and counts the rows in which every join key is empty.
    pub(super) fn skip_keyless(&mut self, batch: &mut Batch, keys: &[String]) {
        let inputs: Vec<&[Value]> = keys.iter().filter_map(|key| batch.column(key)).collect();
        let is_keyless = |row: usize| !inputs.is_empty() && inputs.iter().all(|column| column[row].is_null());
        let keyless: Vec<bool> = (0..batch.rows()).map(is_keyless).collect();
        let Some(first) = keyless.iter().position(|keyless| *keyless) else {
            return;
        };
        if self.keyless.0 == 0 {
            self.keyless.1 = batch.locations[first].line;
        }
        self.keyless.0 += keyless.iter().filter(|keyless| **keyless).count();
        batch.retain(|row| !keyless[row]);
    }

    /// Adds the rows of a batch. `predictions`, `reasons` and `extra` have one entry for each row without an error, in order. `extra`
    /// holds additional model outputs and, if requested, the features and their contributions.
    pub(super) fn add(
        &mut self,
        batch: &Batch,
        predictions: &[Json],
        reasons: &[String],
        extra: &[(String, Vec<Json>)],
    ) {
        let inputs = batch.names.iter().zip(&batch.columns);
        let is_shown = |name: &String| !self.shows_features || self.id_column.as_ref() == Some(name);
        let inputs: Vec<_> = inputs.filter(|(name, _)| is_shown(name)).collect();
        let inputs = self.index_columns(inputs.into_iter());
        let extra = self.index_columns(extra.iter().map(|(name, column)| (name, column)));
        let mut lines: Vec<Line> = Vec::new();
        let mut response_row = 0;
        for (row, position) in batch.locations.iter().enumerate() {
            let inputs = inputs.iter();
            let mut cells: Vec<(usize, Json)> = inputs
                .map(|(position, column)| (*position, covey_files::to_json(&column[row])))
                .collect();
            let mut reason = batch.row_error(row);
            if reason.is_none() {
                reason = reasons
                    .get(response_row)
                    .filter(|reason| !reason.is_empty())
                    .cloned();
                cells.push((0, predictions.get(response_row).cloned().unwrap_or_default()));
                let extra = extra.iter();
                cells.extend(
                    extra.filter_map(|(position, column)| {
                        Some((*position, column.get(response_row)?.clone()))
                    }),
                );
                response_row += 1;
            }
            let reason = reason.map(|reason| format!("{position}{reason}"));
            lines.push(Line {
                row: position.row,
                cells,
                reason,
            });
        }
        lines.extend(batch.bad_rows.iter().map(|bad| Line {
            row: bad.location.row,
            cells: Vec::new(),
            reason: Some(format!("{}{}", bad.location, bad.reason)),
        }));
        lines.sort_by_key(|line| line.row);
        let has_reason = batch.names.iter().any(|name| name == REASON);
        let reason_column = if has_reason { OTHER_REASON } else { REASON };
        lines
            .into_iter()
            .for_each(|line| self.add_line(line, reason_column));
    }

    /// The columns, each with its index in the listing.
    fn index_columns<'a, T: 'a>(
        &mut self,
        columns: impl Iterator<Item = (&'a String, &'a Vec<T>)>,
    ) -> Vec<(usize, &'a Vec<T>)> {
        columns
            .map(|(name, column)| (self.listing.column(&display_name(name)), column))
            .collect()
    }

    fn add_line(&mut self, mut line: Line, reason_column: &str) {
        match line.reason {
            Some(reason) => {
                self.rejected += 1;
                line.cells
                    .push((self.listing.column(reason_column), reason.into()));
            }
            None => self.predicted += 1,
        }
        let mut row = vec![Json::Null; self.listing.width()];
        for (position, cell) in line.cells {
            row[position] = cell;
        }
        self.listing.row(row);
    }

    /// Prints all results. Fails if there were rows and none has a prediction.
    pub(super) fn print(&self, output: Output) -> Result<(), CliError> {
        if let (keyless @ 1.., first) = self.keyless {
            print_notice(&format!(
                "rows without a key skipped: {keyless}, the first in line {first}"
            ));
        }
        if self.predicted + self.rejected == 0 {
            print_notice("the file has no rows");
        }
        match &self.importance {
            Some(importance) if self.predicted > 0 => importance.listing(output).print(output),
            _ => self.listing.print(output),
        }
        match (self.predicted, self.rejected) {
            (_, 0) => Ok(()),
            (0, _) => Err(CliError::rejected(
                "no row could be scored",
                "fix the errors listed above",
            )),
            (predicted, rejected) => {
                let detail = match &self.importance {
                    Some(_) => "which are not counted",
                    None => "each listed with its reason",
                };
                print_notice(&format!(
                    "{predicted} predictions; rows without one, {detail}: {rejected}"
                ));
                Ok(())
            }
        }
    }
}

/// Converts columns of values to output cells.
pub(super) fn cells_of(columns: Vec<(String, Vec<Value>)>) -> Vec<(String, Vec<Json>)> {
    let columns = columns.into_iter();
    columns
        .map(|(name, column)| (name, column.iter().map(covey_files::to_json).collect()))
        .collect()
}

/// The listing's name for a column of the file; `prediction` is reserved for the results.
fn display_name(name: &str) -> String {
    if name == PREDICTION { format!("given_{PREDICTION}") } else { name.to_owned() }
}
