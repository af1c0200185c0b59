//! Reduces the rows of a table and of a view to entries that can be sorted and compared. Pure.
//!
//! Invariant: a table's row has the same digest as the view's row that stores it. Other writers may change the events of a stream with
//! roles, so there it has the digest of the [`SourceRow`](covey_state::rows::event_rules::SourceRow) that its event keeps.

use std::sync::Arc;

use covey_features::push::CREATED_TIME;
use covey_files::{Batch, EVENT_TIME};
use covey_runtime::group_client::encode;
use covey_state::catalog::InstalledView;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::row::DELETED;
use covey_state::rows::checks::accepts_value;
use covey_state::rows::event::Event;
use covey_state::rows::event_rules::value_hash;
use covey_state::{DataType, Digest, Timestamp, Value};
use serde::{Deserialize, Serialize};

use crate::sources::files::sorter::Item;
use crate::sources::session::IngestSession;

/// The digest of an event's row if no source has written it, or it has not been looked up. It equals that of no row.
pub(crate) const UNKNOWN_ROW: Digest = Digest::new([0; 32]);

/// The entity and event key that identify a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct EventId {
    pub(crate) entity: EntityKey,
    pub(crate) event: EntityKey,
}

/// Where a row was found. Removed rows sort first, so that equal added rows cancel them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Side {
    /// In the earlier state: a removed file, or the view.
    Removed,
    /// In the later state.
    Added,
    /// In the later snapshot, whether it has changed or not.
    Current,
}

/// Whether a row belongs in the view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Presence {
    /// It does.
    Live,
    /// It is older than the view's retention.
    Expired,
    /// Its `deleted` column is true.
    Deleted,
}

/// A row's file, by its index in the comparison, and its zero-based position there.
pub(crate) type Place = (usize, u64);

/// A row without its values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// `None` if a key is null or invalid.
    pub(crate) id: Option<EventId>,
    pub(crate) digest: Digest,
    pub(crate) side: Side,
    pub(crate) presence: Presence,
    /// Its event time and created time, which rank rows with the same id.
    pub(crate) times: (Option<Timestamp>, Option<Timestamp>),
    pub(crate) place: Place,
    /// The approximate size of its values in memory.
    pub(crate) row_bytes: usize,
    /// False if a value cannot be read, is missing or breaks a rule of its column.
    pub(crate) is_valid: bool,
}

/// The columns of a view that are compared.
#[derive(Debug, Clone)]
pub(crate) struct RowShape {
    /// The join keys, the event time, and the declared columns.
    fields: Vec<Field>,
    /// The number of join keys.
    keys: usize,
    /// The indexes of the event key's fields.
    event_key: Vec<usize>,
    /// Rows with an earlier event time have expired.
    earliest: Timestamp,
    /// For a stream with roles, the stored position of each declared column.
    source_positions: Option<Vec<usize>>,
    view: Arc<InstalledView>,
}

#[derive(Debug, Clone)]
struct Field {
    name: String,
    former_name: Option<String>,
    data_type: DataType,
    is_required: bool,
    /// Its stored position, if it is a column with rules.
    ruled: Option<usize>,
}

impl EventId {
    /// Its approximate size on the heap.
    pub(crate) fn bytes(&self) -> usize {
        let part = |part: &KeyPart| match part {
            KeyPart::String(text) => size_of::<KeyPart>() + text.len(),
            KeyPart::Int64(_) => size_of::<KeyPart>(),
        };
        self.entity.0.iter().chain(&self.event.0).map(part).sum()
    }
}

impl Item for Entry {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.id.as_ref().map_or(0, EventId::bytes)
    }
}

impl RowShape {
    pub(in crate::sources) fn new(session: &IngestSession, now: Timestamp) -> Self {
        let view = &session.view;
        let positions = view.columns().map(|(position, _)| position);
        let definition = &view.definition;
        let required = |name: &str, data_type| Field {
            name: name.to_owned(),
            former_name: None,
            data_type,
            is_required: true,
            ruled: None,
        };
        let keys = view
            .join_keys
            .iter()
            .map(|key| required(&key.name, key.data_type));
        let columns = view.columns().map(|(position, column)| Field {
            ruled: (!column.rules.is_empty()).then_some(position),
            former_name: definition.former_name(column).map(str::to_owned),
            is_required: !column.nullable,
            ..required(&column.name, column.data_type)
        });
        let fields: Vec<Field> = keys
            .chain([required(EVENT_TIME, DataType::Timestamp)])
            .chain(columns)
            .collect();
        let position = |name: &String| fields.iter().rposition(|field| field.name == *name);
        let retention = definition.retention_micros;
        Self {
            event_key: definition.event_columns().filter_map(position).collect(),
            keys: view.join_keys.len(),
            source_positions: session.roles.is_some().then(|| positions.collect()),
            earliest: retention.map_or(Timestamp::MIN, |micros| now.plus_micros(-micros)),
            fields,
            view: Arc::clone(view),
        }
    }

    /// A column that the view requires and the batch lacks.
    pub(crate) fn missing_column(&self, batch: &Batch) -> Option<&str> {
        let mut required = self
            .fields
            .iter()
            .filter(|field| field.is_required && batch.rows() > 0);
        let missing = required.find(|field| field.column(batch).is_none());
        missing.map(|field| field.name.as_str())
    }

    /// The entries of a batch of a file, including its unreadable rows.
    pub(crate) fn entries(&self, batch: &Batch, side: Side, file: usize) -> Vec<Entry> {
        let columns: Vec<Option<&[Value]>> = self.fields.iter().map(|field| field.column(batch)).collect();
        let created_times = batch.column(CREATED_TIME);
        let flags = batch.column(DELETED);
        let mut entries = Vec::with_capacity(batch.rows());
        for (row, location) in batch.locations.iter().enumerate() {
            let cell = |column: Option<&[Value]>| column.map_or(Value::Null, |column| column[row].clone());
            let mut values: Vec<Value> = columns.iter().map(|column| cell(*column)).collect();
            let created_time = cell(created_times);
            let flag = cell(flags);
            let created_at = timestamp(&created_time);
            let is_deleted = flag == Value::Bool(true);
            // The view stores neither column. They count only if they keep the row out of it.
            values.extend(Some(created_time).filter(|time| !time.is_null() && created_at.is_none()));
            values.extend(Some(flag).filter(|flag| !matches!(flag, Value::Null | Value::Bool(false))));
            let mut entry = self.entry(&mut values, side, (file, location.row));
            entry.is_valid = self
                .fields
                .iter()
                .zip(&values)
                .all(|(field, value)| self.accepts(field, value));
            if self.compares_source_rows() {
                let declared = self.keys + 1..self.fields.len();
                let hash = |field: usize| columns[field].map(|_| value_hash(&values[field]));
                let hashes: Vec<Option<u64>> = declared.clone().map(hash).collect();
                values.drain(declared);
                entry.digest = Digest::of(&encode(&(values, hashes)));
            }
            entry.times.1 = created_at;
            if is_deleted {
                entry.presence = Presence::Deleted;
            }
            entries.push(entry);
        }
        for cell in &batch.bad_cells {
            entries[cell.row].is_valid = false;
        }
        entries.extend(batch.bad_rows.iter().map(|row| Entry {
            id: None,
            digest: Digest::of(row.raw.as_bytes()),
            side,
            presence: Presence::Live,
            times: (None, None),
            place: (file, row.location.row),
            row_bytes: row.raw.len(),
            is_valid: false,
        }));
        entries
    }

    /// The entry of a view's row, given the stored values of its declared columns.
    pub(crate) fn stored_entry(
        &self,
        entity: &EntityKey,
        event_time: Timestamp,
        values: Vec<Value>,
    ) -> Entry {
        let columns = values.into_iter().zip(&self.fields[self.keys + 1..]);
        let columns = columns.map(|(value, field)| value.read_as(field.data_type));
        let keys = entity.0.iter().map(Value::from);
        let values = keys.chain([Value::Timestamp(event_time)]).chain(columns);
        let mut entry = self.entry(&mut values.collect::<Vec<_>>(), Side::Removed, (0, 0));
        if self.compares_source_rows() {
            entry.digest = UNKNOWN_ROW;
        }
        entry
    }

    /// Whether rows are compared with those that the source has last sent, instead of the view's.
    pub(crate) const fn compares_source_rows(&self) -> bool {
        self.source_positions.is_some()
    }

    /// The digest of the row that a source has last sent for an event of a stream with roles; `None` if the event has expired, or a
    /// source has deleted it.
    pub(crate) fn source_digest(&self, id: &EntityKey, event: &Event) -> Option<Digest> {
        let Some(row) = event.source_row.as_deref().filter(|it| !it.hashes.is_empty()) else {
            let current = event.current().filter(|it| !it.deleted)?;
            return (current.row.event_time >= self.earliest).then_some(UNKNOWN_ROW);
        };
        let positions = self.source_positions.iter().flatten();
        let hashes: Vec<Option<u64>> = positions
            .map(|it| if row.supplied.contains(*it) { row.hash(*it) } else { None })
            .collect();
        let mut values: Vec<Value> = id.0.iter().map(Value::from).collect();
        values.push(Value::Timestamp(row.event_time));
        (row.event_time >= self.earliest).then(|| Digest::of(&encode(&(values, hashes))))
    }

    /// A batch without locations that deletes events, each at a created time.
    pub(crate) fn deletions(&self, events: &[(EventId, Timestamp)]) -> Batch {
        let mut columns = vec![vec![Value::Null; events.len()]; self.fields.len()];
        for (row, (id, created_time)) in events.iter().enumerate() {
            let keys = (0..self.keys).zip(&id.entity.0);
            for (field, part) in keys.chain(self.event_key.iter().copied().zip(&id.event.0)) {
                columns[field][row] = Value::from(part);
            }
            // The event's own time may be beyond the retention, and a created time counts only if it differs from this one.
            columns[self.keys][row] = Value::Timestamp(created_time.plus_micros(-1));
        }
        columns.push(events.iter().map(|(_, at)| Value::Timestamp(*at)).collect());
        columns.push(vec![Value::Bool(true); events.len()]);
        let names = self.fields.iter().map(|field| field.name.as_str());
        Batch {
            names: names.chain([CREATED_TIME, DELETED]).map(str::to_owned).collect(),
            columns,
            ..Batch::default()
        }
    }

    fn accepts(&self, field: &Field, value: &Value) -> bool {
        match field.ruled {
            Some(position) => accepts_value(self.view.stored(), position, value),
            None => !field.is_required || !value.is_null(),
        }
    }

    /// Converts the values to their stored types.
    fn entry(&self, values: &mut [Value], side: Side, place: Place) -> Entry {
        for (value, field) in values.iter_mut().zip(&self.fields) {
            if let Some(stored) = value.stored_as(field.data_type) {
                *value = stored;
            }
        }
        let part = |field: usize| {
            let part = values[field].key_part();
            part.filter(|part| part.data_type() == self.fields[field].data_type)
        };
        let entity: Option<Vec<KeyPart>> = (0..self.keys).map(part).collect();
        let event: Option<Vec<KeyPart>> = self.event_key.iter().copied().map(part).collect();
        let encoded = encode(&&*values);
        let event_time = timestamp(&values[self.keys]);
        Entry {
            id: entity.zip(event).map(|(entity, event)| EventId {
                entity: EntityKey(entity),
                event: EntityKey(event),
            }),
            digest: Digest::of(&encoded),
            side,
            presence: if event_time.is_some_and(|at| at < self.earliest) {
                Presence::Expired
            } else {
                Presence::Live
            },
            times: (event_time, None),
            place,
            row_bytes: encoded.len() + size_of_val(values),
            is_valid: true,
        }
    }
}

impl Field {
    fn column<'a>(&self, batch: &'a Batch) -> Option<&'a [Value]> {
        let former = || batch.column(self.former_name.as_deref()?);
        batch.column(&self.name).or_else(former)
    }
}

/// The value of a timestamp; `None` for anything else.
pub(crate) const fn timestamp(value: &Value) -> Option<Timestamp> {
    match value {
        Value::Timestamp(at) => Some(*at),
        _ => None,
    }
}
