//! Finds the entities that are on the suppression list and have data in a group.
//!
//! The list holds only keyed hashes of erased entities, but an erasure needs their join keys. So this scan hashes each join key that
//! the group stores, and looks the hash up in the list. For example, a backup from before the erasure of `card-7` is restored with a
//! newer list. The scan finds that the hash of `card-7` has an entry, and returns that key so that the card is erased again.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::ops::ControlFlow;

use covey_state::access::project::project_of;
use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::PredictionLogPosition;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::rows::suppression::SuppressionList;
use covey_state::{Fault, Key, Record, StateReader, Value, ViewId};
use serde::{Deserialize, Serialize};

use super::events::{self, EventScan};
use super::key_to_string;

/// The number of records and predictions scanned per reply.
const ROWS_PER_PAGE: usize = 50_000;

/// The positions of the layouts whose join keys a stored stream has, each with their fields.
type StreamFields = Vec<(usize, Vec<Field>)>;
type Streams = BTreeMap<ViewId, StreamFields>;

/// Where the join keys of one kind of entity are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLayout {
    /// The entity's project.
    pub project: String,
    /// The names of its join keys, in their declared order.
    pub names: Vec<String>,
    /// Their names in predictions and files, in the same order.
    pub aliases: BTreeSet<Vec<String>>,
    pub views: BTreeSet<ViewId>,
}

/// A page of a search in the records of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyScan {
    /// The kinds of entities.
    pub layouts: Vec<KeyLayout>,
    /// The key at which the page begins.
    pub from: Key,
}

/// The result of a [`KeyScan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyMatches {
    /// The entities that have an entry: the position of the layout, and the join keys as strings.
    pub found: BTreeSet<(usize, Vec<String>)>,
    /// Where the next page begins; `None` at the end.
    pub next: Option<Key>,
}

impl KeyScan {
    /// The first key of each kind of record that holds join keys. An entity whose events are all deleted has no current row.
    pub fn start_keys() -> [Key; 5] {
        let first = || EntityKey(Vec::new());
        let view = ViewId::new(0);
        let [current, replaced] = EventScan::start_keys();
        [
            current,
            replaced,
            Key::Replacement(first(), view),
            Key::DeadLetter(view, 0, 0),
            PredictionLogPosition::first().key(),
        ]
    }

    pub(super) fn run(&self, group: &dyn StateReader) -> Result<KeyMatches, Fault> {
        let mut stored = BTreeSet::new();
        let mut next = None;
        let mut scanned = 0;
        let streams = self.streams(group)?;
        group.scan_borrowed(&self.from, &mut |key, record| {
            if discriminant(key) != discriminant(&self.from) {
                return ControlFlow::Break(());
            }
            if scanned >= ROWS_PER_PAGE {
                next = Some(key.clone());
                return ControlFlow::Break(());
            }
            scanned += match record {
                Record::Served(rows) => rows.len(),
                _ => 1,
            };
            if let Some((stream, id, values)) = event_in(key, record, &streams) {
                stored.extend(
                    stream.iter().filter_map(|(position, fields)| {
                        Some((*position, events::texts(fields, &id, values)?))
                    }),
                );
            }
            for (position, layout) in self.layouts.iter().enumerate() {
                stored.extend(
                    layout
                        .keys_in(key, record)
                        .into_iter()
                        .map(|keys| (position, keys)),
                );
            }
            ControlFlow::Continue(())
        })?;
        let list = SuppressionList::read(group)?.unwrap_or_default();
        let mut found = BTreeSet::new();
        for (position, strings) in stored {
            let layout = &self.layouts[position];
            let values: Vec<Value> = strings.iter().cloned().map(Value::String).collect();
            let entries = group.get_many(&list.entry_keys(&layout.project, &layout.names, &values))?;
            if entries.iter().any(Option::is_some) {
                found.insert((position, strings));
            }
        }
        Ok(KeyMatches { found, next })
    }

    fn streams(&self, group: &dyn StateReader) -> Result<Streams, Fault> {
        let mut streams = Streams::new();
        group.scan_borrowed(&Key::Schema(ViewId::new(0), 0), &mut |key, record| {
            let (Key::Schema(id, _), Record::View(view)) = (key, record) else {
                return ControlFlow::Break(());
            };
            if view.definition.stores_stream() {
                let own = self
                    .layouts
                    .iter()
                    .enumerate()
                    .filter(|(_, it)| it.project == project_of(&view.definition.entity));
                streams.insert(
                    *id,
                    own.filter_map(|(position, it)| Some((position, view.key_fields(&it.names)?)))
                        .collect(),
                );
            }
            ControlFlow::Continue(())
        })?;
        Ok(streams)
    }
}

impl KeyLayout {
    /// The join keys of this kind of entity in a record.
    fn keys_in(&self, key: &Key, record: &Record) -> Vec<Vec<String>> {
        match (key, record) {
            (Key::Latest(entity, view) | Key::Replacement(entity, view), _) if self.views.contains(view) => {
                vec![entity.0.iter().map(ToString::to_string).collect()]
            }
            (Key::DeadLetter(view, ..), Record::DeadLetter(letter)) if self.views.contains(view) => {
                vec![letter.row.key.iter().map(key_to_string).collect()]
            }
            (_, Record::Served(rows)) => self
                .aliases
                .iter()
                .flat_map(|names| served_keys(rows, names))
                .collect(),
            _ => Vec::new(),
        }
    }
}

/// The values of these columns in each prediction; none if a column is missing.
fn served_keys(rows: &ServedRows, names: &[String]) -> Vec<Vec<String>> {
    let mut keys = vec![Vec::new(); rows.len()];
    for name in names {
        let mut columns = rows.keys.iter().chain(&rows.features);
        let Some(column) = columns.find(|column| column.name == *name) else {
            return Vec::new();
        };
        for (key, value) in keys.iter_mut().zip(&column.values) {
            key.push(key_to_string(value));
        }
    }
    keys
}

/// The stream, the ID and the values of a record that holds an event of a stored stream.
fn event_in<'a>(
    key: &Key,
    record: &'a Record,
    streams: &'a Streams,
) -> Option<(&'a StreamFields, Vec<Value>, &'a [Value])> {
    match (key, record) {
        (Key::Latest(id, view) | Key::Replaced(id, view, _), Record::Row(row)) => Some((
            streams.get(view)?,
            id.0.iter().map(Value::from).collect(),
            &row.values,
        )),
        (Key::DeadLetter(view, ..), Record::DeadLetter(letter)) => {
            Some((streams.get(view)?, letter.row.key.clone(), &letter.row.values))
        }
        _ => None,
    }
}
