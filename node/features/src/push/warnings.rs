//! Finds likely mistakes in pushed rows that are valid and stored as given.

use std::collections::BTreeMap;

use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::catalog::{FeatureView, JoinKey};
use covey_state::output::RowWarning;

/// The message for skipped rows in a view with an event key.
pub(super) const SUPERSEDED: &str = "already stored, but a later correction remains in effect; to make these values current again, \
                                     push them with a newer `created_time`, or replace the view's rows";
/// The message for skipped rows in other views, where a correction cannot be distinguished from a tied event.
pub(super) const TIED: &str = "already stored, and followed by another row with the same event time; this is harmless for distinct \
                               events. If that row is a later correction that you want to undo, replace the view's rows: windows \
                               would count a row with a newer `created_time` as an additional event";

/// The rows that a warning applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AffectedRows {
    /// The number of rows.
    pub count: u64,
    /// The position of the first one.
    pub first: u64,
}

/// Warnings by message. Messages contain no row values, so they can be merged and logged.
pub(super) type Warnings = BTreeMap<String, AffectedRows>;

/// One warning for each join key with padded values. `rejected` lists the rows to ignore, sorted by position.
pub(super) fn padded_keys(keys: &[JoinKey], rows: &TableRows, rejected: &[(u64, String)]) -> Warnings {
    let is_padded = |(row, value): &(u64, &Value)| {
        matches!(value, Value::String(text) if text.trim().len() != text.len())
            && rejected.binary_search_by_key(row, |(row, _)| *row).is_err()
    };
    let warning = |key: &JoinKey| {
        let mut padded = (0..).zip(rows.column(&key.name)?).filter(is_padded);
        let (first, _) = padded.next()?;
        let count = 1 + padded.count() as u64;
        let message = format!(
            "join key `{}` has leading or trailing spaces; keys are stored as given, so reads must use the same spaces",
            key.name
        );
        Some((message, AffectedRows { count, first }))
    };
    keys.iter().filter_map(warning).collect()
}

/// The message for a warning from a group.
pub(super) fn message(warning: RowWarning, view: &FeatureView) -> &'static str {
    match warning {
        RowWarning::Superseded if view.event_key.is_empty() => TIED,
        RowWarning::Superseded => SUPERSEDED,
        RowWarning::DiffersByNull => {
            "stored as an additional event, although a stored row differs only by a null in an added column; windows count both"
        }
    }
}
