//! Distinguishes a report's totals line from a row whose first value is a word such as `Total`.

use covey_values::DataType;
use csv::ByteRecord;

use super::DelimitedReader;
use crate::parsing::cell;
use crate::parsing::missing::is_missing;
use crate::readers::read_state::ReadState;
use crate::readers::text_stream::decode_text;
use crate::upload::row_filter::EVENT_TIME;

/// Lowercase labels that start a report's totals line.
const TOTALS: [&str; 10] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "somme",
    "suma",
    "totale",
];

impl DelimitedReader {
    /// Whether a record is a totals line: its first value, at `first`, is a label, it has an empty declared cell, and it lacks a join
    /// key or a time.
    pub(super) fn is_totals(&self, record: &ByteRecord, first: usize, state: &mut ReadState) -> bool {
        let label = decode_text(&record[first]).0;
        let label = label.trim().trim_end_matches(':').to_lowercase();
        let mut declared = self.selected.iter().filter(|(_, target)| target.is_some());
        TOTALS.contains(&label.as_str())
            && declared.any(|(index, _)| self.is_blank(record, *index))
            && !(self.has_keys(record, first, state) && self.has_time(record, state))
    }

    /// Whether no join key is empty, and the label is a valid value. If the keys are not known, the label must be a declared string.
    fn has_keys(&self, record: &ByteRecord, label: usize, state: &ReadState) -> bool {
        let keys = &state.selection.keys;
        let is_key = |index: usize| self.names[index].as_ref().is_some_and(|name| keys.contains(name));
        let mut columns = self.selected.iter();
        let label_type = columns.clone().find(|(index, _)| *index == label);
        match label_type.and_then(|(_, target)| *target) {
            Some(DataType::String) => {}
            None if !keys.is_empty() => {}
            _ => return false,
        }
        !columns.any(|(index, _)| is_key(*index) && self.is_blank(record, *index))
    }

    /// Whether the event time is valid. In a file that is not read for a view, any column can have the time.
    fn has_time(&self, record: &ByteRecord, state: &mut ReadState) -> bool {
        self.selected.iter().any(|&(index, target)| {
            let (Some(name), Some(bytes)) = (&self.names[index], record.get(index)) else {
                return false;
            };
            let time = Some(DataType::Timestamp);
            let text = decode_text(self.layout.split(bytes, time).text).0;
            let text = self.layout.strip_padding(&text);
            if self.is_blank(record, index) || is_missing(text, time) {
                false
            } else if name == EVENT_TIME || (target == time && state.selection.keys.is_empty()) {
                state.parser.parse(name, text, time).is_ok()
            } else {
                // A number in an undeclared column is more likely a sum.
                target.is_none()
                    && cell::parse(text, Some(DataType::Float64)).is_err()
                    && cell::parse(text, time).is_ok()
            }
        })
    }
}
