//! Logs which definitions the features of a prediction had, since cluster version 4.
//!
//! They are one more column, which readers remove. Its name lists the fingerprints, so a record stores them once, and predictions
//! with different definitions never share a record. Its values are the arrival times of recorded events.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::Encode;

use super::{ServedColumn, ServedRows};
use crate::example_hash::ExampleHash;
use crate::serving::receipt::digest;
use crate::{DataType, Timestamp, Value};

/// Begins the column's name. For each feature, the hash of its name and its fingerprint follow.
const PREFIX: &str = "covey.fingerprints:";
/// The column that identifies the events of a stored stream that a call recorded, so that an erasure finds their predictions.
const EVENTS: &str = "covey.events";
/// The hexadecimal digits of a hash.
const DIGITS: usize = 16;

/// The hash of everything that determines a feature's values, other than the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fingerprint(u64);

/// The definitions that the features of some predictions were served with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoggedDefinitions {
    /// By the hash of a feature's name; `None` if it may have had several definitions.
    fingerprints: BTreeMap<u64, Option<Fingerprint>>,
}

impl Fingerprint {
    pub fn of(definition: &impl Encode<()>) -> Self {
        Self(digest(definition) as u64)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0DIGITS$x}", self.0)
    }
}

impl LoggedDefinitions {
    /// The name of the column for these features.
    pub fn column_name(names: &[String], fingerprints: &[Fingerprint]) -> String {
        let entries = names.iter().zip(fingerprints);
        let entries = entries.map(|(name, fingerprint)| format!("{}{fingerprint}", Fingerprint(hash(name))));
        std::iter::once(PREFIX.to_owned()).chain(entries).collect()
    }

    /// Adds a definition that a feature may have had.
    pub fn add(&mut self, name: &str, fingerprint: Fingerprint) {
        let known = self.fingerprints.entry(hash(name)).or_insert(Some(fingerprint));
        known.take_if(|known| *known != fingerprint);
    }

    /// Whether a logged column is a feature of the service, and not a join key or the result of a model.
    pub fn defines(&self, name: &str) -> bool {
        self.fingerprints.contains_key(&hash(name))
    }

    /// The fingerprint of a logged column, if it is certain.
    pub fn fingerprint(&self, name: &str) -> Option<Fingerprint> {
        *self.fingerprints.get(&hash(name))?
    }
}

impl ServedColumn {
    /// The column with this [name](LoggedDefinitions::column_name), without arrival times.
    pub fn of_fingerprints(name: &str, rows: usize) -> Self {
        Self {
            name: name.to_owned(),
            data_type: DataType::Timestamp,
            values: vec![Value::Null; rows],
        }
    }

    /// The column with the [digest](crate::serving::receipt::key_digest) of each recorded event's stream and ID.
    pub fn of_events(digests: impl Iterator<Item = u64>) -> Self {
        Self {
            name: EVENTS.to_owned(),
            data_type: DataType::Int64,
            values: digests.map(|it| Value::Int64(it.cast_signed())).collect(),
        }
    }

    pub fn has_fingerprints(&self) -> bool {
        self.name.starts_with(PREFIX)
    }

    /// The definitions, if this column has them.
    pub fn definitions(&self) -> Option<LoggedDefinitions> {
        let digits = self.name.strip_prefix(PREFIX)?;
        let number = |start: usize| u64::from_str_radix(digits.get(start..start + DIGITS)?, 16).ok();
        let entry = |start: usize| Some((number(start)?, Some(Fingerprint(number(start + DIGITS)?))));
        let entries = (0..digits.len()).step_by(2 * DIGITS).map(entry);
        Some(LoggedDefinitions {
            fingerprints: entries.collect::<Option<_>>()?,
        })
    }
}

impl ServedRows {
    /// Removes the columns with the fingerprints and the events.
    pub fn remove_fingerprints(&mut self) {
        self.features
            .retain(|column| !column.has_fingerprints() && column.name != EVENTS);
    }

    /// The digest of the event that a prediction recorded; see [`ServedColumn::of_events`].
    pub fn event_digest(&self, row: usize) -> Option<u64> {
        match self.features.iter().rfind(|column| column.name == EVENTS)?.values[row] {
            Value::Int64(digest) => Some(digest.cast_unsigned()),
            _ => None,
        }
    }

    /// When a recorded event arrived, if it was scored with that second cutoff.
    pub fn arrival(&self, row: usize) -> Option<Timestamp> {
        match self
            .features
            .iter()
            .rfind(|column| column.has_fingerprints())?
            .values[row]
        {
            Value::Timestamp(at) => Some(at),
            _ => None,
        }
    }
}

fn hash(name: &str) -> u64 {
    ExampleHash::default().with_text(name).get()
}
