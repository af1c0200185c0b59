//! Finds the values that only erased events have, and their copies in logged features. Needs cluster version 5.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::ops::ControlFlow;

use covey_state::catalog::computed::{Origin, StreamRow};
use covey_state::catalog::joined_values::JoinedValues;
use covey_state::entity::EntityKey;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::rows::event::Event;
use covey_state::serving::outputs::parse_logged_name;
use covey_state::{Fault, Key, Record, Row, StateReader, Value};
use serde::{Deserialize, Serialize};

use super::events::{EventScan, SCANNED_MAX};
use super::value_texts;

/// Values by the name of a feature; see [`value_texts`].
pub type FeatureValues = BTreeMap<String, BTreeSet<String>>;

/// A page of a search for values in the rows that an erasure keeps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ValueScan {
    /// The rows that the erasure removes, and where the page begins.
    pub erased: EventScan,
    /// The events of which it removes all rows.
    pub whole: BTreeSet<EntityKey>,
    /// The values to find in each field; see [`value_texts`].
    pub values: Vec<(Origin, BTreeSet<String>)>,
}

/// The result of a [`ValueScan`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MissingValues {
    /// The values that the page does not have.
    pub values: Vec<(Origin, BTreeSet<String>)>,
    /// Where the next page begins; `None` at the end, or if no value is missing.
    pub next: Option<Key>,
}

impl ValueScan {
    pub(super) fn run(&self, group: &dyn StateReader) -> Result<MissingValues, Fault> {
        let mut values = self.values.clone();
        let mut next = None;
        let mut scanned = 0;
        let from = &self.erased.from;
        // The lookups of these rows are in other records, which are read after the scan.
        let mut joining = Vec::new();
        group.scan_borrowed(from, &mut |key, record| {
            if discriminant(key) != discriminant(from) || values.is_empty() {
                return ControlFlow::Break(());
            }
            if scanned == SCANNED_MAX {
                next = Some(key.clone());
                return ControlFlow::Break(());
            }
            scanned += 1;
            if let (Key::Latest(id, view) | Key::Replaced(id, view, _), Record::Row(row)) = (key, record)
                && *view == self.erased.stream
                && !self.whole.contains(id)
                && !self.erased.matches(id, row)
            {
                if values.iter().any(|(field, _)| field.has_join()) {
                    joining.push((id.clone(), row.clone()));
                } else {
                    remove_found(&mut values, id, row, JoinedValues::NONE);
                }
            }
            ControlFlow::Continue(())
        })?;
        for (id, row) in joining {
            if values.is_empty() {
                return Ok(MissingValues { values, next: None });
            }
            let event = group.get(&Key::Event(id.clone(), self.erased.stream, EntityKey(Vec::new())))?;
            let event = event.map(Event::try_from).transpose()?.unwrap_or_default();
            remove_found(&mut values, &id, &row, &event.joined);
        }
        Ok(MissingValues { values, next })
    }
}

/// Removes the values that a row has from the missing ones.
fn remove_found(
    values: &mut Vec<(Origin, BTreeSet<String>)>,
    id: &EntityKey,
    row: &Row,
    joined: &JoinedValues,
) {
    let id: Vec<Value> = id.0.iter().map(Value::from).collect();
    let row = StreamRow {
        id: &id,
        values: &row.values,
        event_time: row.event_time,
        joined,
    };
    for (field, missing) in values.iter_mut() {
        for text in value_texts(&field.value(row)) {
            missing.remove(&text);
        }
    }
    values.retain(|(_, missing)| !missing.is_empty());
}

/// The ids of the predictions that have one of the values in its feature, or in an output that reads the feature.
pub(super) fn ids_with_copies(rows: &ServedRows, copies: &FeatureValues) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for column in &rows.features {
        let names = match parse_logged_name(&column.name) {
            Some((_, inputs)) => inputs.collect(),
            None => vec![column.name.clone()],
        };
        for erased in names.iter().filter_map(|name| copies.get(name)) {
            for (value, id) in column.values.iter().zip(&rows.ids) {
                if value_texts(value).iter().any(|text| erased.contains(text)) {
                    ids.insert(id.clone());
                }
            }
        }
    }
    ids
}
