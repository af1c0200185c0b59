//! Finds likely mistakes in pushed rows that are valid and stored as given.

use std::collections::BTreeMap;

use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::catalog::FeatureView;
use covey_state::entity::JoinKey;
use covey_state::machine::output::RowWarning;

/// The message for skipped rows in a view with an event key.
pub(super) const SUPERSEDED: &str = "already stored, but a later correction remains in effect, which may be a later row of the same \
                                     input; to make these values current again, \
                                     push them with a newer `created_time`, or replace the view's rows";
/// The same for recorded events.
pub(super) const NOT_RECORDED_AGAIN: &str = "not recorded again: the event was stored with these values, and has since been changed or \
                                             deleted, which remains in effect";
/// The message for skipped rows in other views, where a correction cannot be distinguished from a tied event.
pub(super) const TIED: &str = "already stored, and followed by another row with the same event time; this is harmless for distinct \
                               events. If that row is a later correction that you want to undo, replace the view's rows: windows \
                               would count a row with a newer `created_time` as an additional event";

/// The message for rows that the suppression list covers.
pub(super) const SUPPRESSED: &str = "suppressed: the entity was erased after the row's event time, so the row is not stored; \
                                     `covey feature suppression remove` accepts such rows again";

/// The message for a request whose producer has used its sequence number before.
pub(super) const REUSED_SEQUENCE: &str = "ignored: the producer has used this sequence number for other rows; push new rows under a \
                                          new number, and retry a failed push with its original rows";

/// The messages for the rows that a merge does not apply in full.
const OTHER_EVENT_TIME: &str =
    "not merged: the event is stored with another event time; delete it first, or use a new ID";
const KEPT_VALUE: &str = "the event has a separately reported value, or a time, that conflicts with the row; the value that became known \
                          last counts, unless its time is only an estimate";
const STAYS_DELETED: &str = "not merged: the event was deleted; restore deleted events to bring it back";

/// The messages for the rows that an update does not apply in full.
pub(crate) const UNKNOWN_EVENT: &str = "not updated: the stream has no event with this ID";
pub(crate) const KNOWN_BEFORE_EVENT: &str = "`created_time` is before the event, so reads see the new value from the event on; check that it is when the value arrived";
pub(crate) const KNOWN_LATER: &str =
    "the event keeps a value that became known later; to replace it, update it with a later `created_time`";

/// The rows that a warning applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AffectedRows {
    pub count: u64,
    /// The position of the first one.
    pub first: u64,
}

/// Warnings by message. Messages contain no row values, so they can be merged and logged.
pub(super) type Warnings = BTreeMap<String, AffectedRows>;

/// Warnings that are known before the rows are written, each with the ascending numbers of its rows.
#[derive(Default)]
pub(super) struct PendingWarnings(Vec<(String, Vec<u64>)>);

impl PendingWarnings {
    /// The warnings about join keys that have padded values.
    pub(super) fn padded_keys(keys: &[JoinKey], rows: &TableRows) -> Self {
        let padded_row = |(row, value): (u64, &Value)| {
            matches!(value, Value::String(text) if text.trim().len() != text.len()).then_some(row)
        };
        let padded_key = |JoinKey { name, .. }: &JoinKey| {
            let padded: Vec<u64> = (0..).zip(rows.column(name)?).filter_map(padded_row).collect();
            (!padded.is_empty()).then(|| {
                let message = format!(
                    "join key `{name}` has leading or trailing spaces; keys are stored as given, so reads must use the same spaces"
                );
                (message, padded)
            })
        };
        Self(keys.iter().filter_map(padded_key).collect())
    }

    /// Adds a warning about these rows.
    pub(super) fn add(&mut self, message: String, rows: impl Iterator<Item = usize>) {
        self.0.push((message, rows.map(|row| row as u64).collect()));
    }

    /// The warnings that concern a row that is not `rejected`, which is sorted by position.
    pub(super) fn except(self, rejected: &[(u64, String)]) -> Warnings {
        let mut warnings = Warnings::new();
        for (message, rows) in self.0 {
            let rows = rows.into_iter();
            let mut stored = rows.filter(|row| rejected.binary_search_by_key(row, |(row, _)| *row).is_err());
            let Some(first) = stored.next() else { continue };
            let count = 1 + stored.count() as u64;
            warnings.insert(message, AffectedRows { count, first });
        }
        warnings
    }
}

/// The message for nulls that change nothing, because the writer may have read them from a masked column.
pub(crate) fn masked_nulls(column: &str) -> String {
    format!("column `{column}` is masked for you, so its nulls do not replace stored values")
}

/// The stable code of a warning that clients act on; empty for any other.
pub fn warning_code(message: &str) -> &'static str {
    match message {
        OTHER_EVENT_TIME => "other_event_time",
        KEPT_VALUE => "kept_value",
        STAYS_DELETED => "stays_deleted",
        UNKNOWN_EVENT => "unknown_event",
        KNOWN_LATER => "known_later",
        KNOWN_BEFORE_EVENT => "known_before_event",
        _ => "",
    }
}

/// The message for a warning from a group.
pub(super) fn message(warning: RowWarning, view: &FeatureView) -> &'static str {
    match warning {
        RowWarning::Superseded if view.event_key.is_empty() => TIED,
        RowWarning::Superseded => SUPERSEDED,
        RowWarning::Suppressed => SUPPRESSED,
        RowWarning::OtherEventTime => OTHER_EVENT_TIME,
        RowWarning::KeptValue => KEPT_VALUE,
        RowWarning::StaysDeleted => STAYS_DELETED,
        RowWarning::DiffersByNull => {
            "stored as an additional event, although a stored row differs only by a null in an added column; windows count both"
        }
    }
}
