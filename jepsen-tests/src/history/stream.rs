//! The contents of a stored stream and its derived views, as a history records them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A version of an event that is not a deletion, in the stream or in a derived view.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StreamRow {
    /// The ID of the event.
    pub id: i64,
    /// Positive, and different in every version.
    pub amount: i64,
    /// The event time, in microseconds since 1970.
    pub event_time_us: i64,
    /// The entity keys that are not null, by entity. A derived view has only its own.
    pub keys: BTreeMap<String, String>,
}

/// The final reads of a stream and its views.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StreamState {
    /// The current version of every event in the stream.
    pub rows: Vec<StreamRow>,
    /// Each version that was sent, with the amount of its event just after its created time; 0 if the event did not exist then.
    pub amounts: Vec<(i64, i64)>,
    pub views: Vec<DerivedView>,
}

/// The final reads of a derived view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DerivedView {
    pub entity: String,
    /// The current version of every event in the view.
    pub rows: Vec<StreamRow>,
    /// The start of the window, in microseconds since 1970.
    pub window_start_us: i64,
    /// The sum of the amounts in the window, by entity key.
    pub sums: BTreeMap<String, i64>,
}
