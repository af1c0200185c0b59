//! What the columns of a stored stream mean: its ID, its time, its arrival, and when each column becomes known. Since cluster version 5.
//!
//! For example, the entity `payment` declares that `fraud` is known ten days after a payment. Every write to its stream then follows the
//! [rules](crate::rows::event_rules) for late columns.
//!
//! Clients of release 0.4 keep the same facts as JSON in the entity's description. That text is adopted wherever it is present, so their
//! streams need no migration, and those clients can still change it.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Precedes the JSON in the description of an object that the Python client has generated.
const MARKER: &str = "covey.expressions: ";

/// The roles of columns, by the user's names for them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Encode, Decode)]
pub struct EventDefinition {
    /// The columns that identify an event. If there are several, the entity's only join key is generated from them.
    #[n(0)]
    pub id: Vec<String>,
    /// The column with the time of the event; empty if only `event_time` has it.
    #[n(1)]
    pub time: String,
    /// The column with the time at which an event was received.
    #[n(2)]
    pub arrived: Option<String>,
    /// The columns whose values become known after their event.
    #[n(3)]
    pub known: BTreeMap<String, KnownAt>,
    /// The user's names that are too long for a column. The stream declares each under its start and a hash.
    #[n(4)]
    #[serde(default)]
    pub long_names: Vec<String>,
}

/// When a late column becomes known.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Encode, Decode)]
#[serde(untagged)]
pub enum KnownAt {
    /// This many microseconds after the event.
    #[n(0)]
    Delay(#[n(0)] i64),
    /// At the time in this column.
    #[n(1)]
    Column(#[n(0)] String),
}

/// The JSON in the description of a generated object; `None` if it has none of this type.
pub fn annotation<T: DeserializeOwned>(description: &str) -> Option<T> {
    serde_json::from_str(description.split_once(MARKER)?.1).ok()
}
