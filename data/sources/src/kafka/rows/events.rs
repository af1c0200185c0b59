//! Adds the rows of Debezium change events, with what each event lacks.

use covey_files::ColumnSelection;
use covey_state::{DataType, Timestamp};
use serde_json::Value as Json;

use super::draft::RowKind;
use super::{Metadata, RowBuilder, borrow};
use crate::kafka::TimeUnit;
use crate::kafka::debezium::{self, Change, ChangeEvent, Evidence, OLD_KEY_HEADER, Row};
use crate::kafka::time_unit::is_infinite_timestamp;

/// An integer with a larger magnitude is not a date in days since 1970, which would be after the year 9999.
const DAYS_MAX: u64 = 2_932_896;
/// PostgreSQL stores no value outside its row while the row is smaller than this.
const TOAST_THRESHOLD_BYTES: usize = 2_000;

/// What is known about a change event besides its rows.
#[derive(Debug, Clone, Default)]
pub(super) struct EventFacts {
    /// The hash of the message key.
    pub(super) key: u64,
    pub(super) offset: i64,
    /// Whether the message key names the entity and the event.
    pub(super) is_keyed: bool,
    /// Whether it is a row of a snapshot.
    pub(super) is_snapshot: bool,
    pub(super) evidence: Evidence,
    /// For a change of the primary key whose deletion is the previous event, the hash of that message's key.
    pub(super) deleted_key: Option<u64>,
}

/// The columns of a row whose values the event does not show.
#[derive(Debug, Clone, Default)]
pub(super) struct Omissions {
    /// Those with a placeholder.
    pub(super) unchanged: Vec<String>,
    /// Those that are null, in a type for which Debezium may have no placeholder.
    pub(super) nulls: Vec<String>,
    /// The least size of a value that PostgreSQL can have stored outside this row, and so omit.
    pub(super) omitted_bytes_min: usize,
}

impl RowBuilder<'_> {
    /// Adds the rows of a change event.
    pub(super) fn add_change(&mut self, index: usize, event: Json) -> Result<(), String> {
        let message = &self.messages[index];
        let metadata = self.metadata(message)?;
        let key = match self.key(message) {
            Ok(Json::Object(fields)) => fields,
            Ok(_) | Err(_) => Row::new(),
        };
        self.events[index].is_snapshot = event["op"] == "r";
        let ChangeEvent { change, at, evidence } = debezium::parse(event, &key)?;
        let deleted = self.last_deletion.take();
        self.events[index].evidence = evidence;
        match change {
            Change::Insert(row) => match self.old_key(index) {
                None => self.add_row((index, at), RowKind::Insert, row, &metadata),
                Some(old_key) => {
                    let deleted = deleted.filter(|(_, key)| *key == old_key);
                    self.events[index].deleted_key = deleted.map(|(hash, _)| hash);
                    self.add_former((index, at), &row, old_key, metadata.clone());
                    self.add_row((index, at), RowKind::Rekeyed, row, &metadata);
                }
            },
            Change::Update { before, after } => {
                self.events[index].is_keyed = self.is_keyed(&after, &key);
                if let Some(before) = before {
                    self.add_row((index, at), RowKind::BeforeUpdate, before, &metadata);
                }
                self.add_row((index, at), RowKind::Update, after, &metadata);
            }
            Change::Delete(row) => {
                self.events[index].is_keyed = self.is_keyed(&row, &key);
                self.last_deletion = Some((self.events[index].key, key));
                self.add_row((index, at), RowKind::Delete, row, &metadata);
            }
            Change::Truncate => {
                let offset = message.offset;
                let partition = self.partition;
                self.counts.unapplied += 1;
                self.counts.last_unapplied = format!(
                    "the table was truncated at offset {offset} of partition {partition}, but the view keeps its rows; replace them with a bulk load"
                );
                return Err(
                    "a truncation is not applied; replace the view's rows with a bulk load".to_owned(),
                );
            }
        }
        Ok(())
    }

    fn add_row(
        &mut self,
        (index, at): (usize, Option<Timestamp>),
        kind: RowKind,
        mut row: Row,
        metadata: &Metadata,
    ) {
        let placeholders = debezium::take_placeholders(&mut row);
        let has_nulls = matches!(kind, RowKind::Update | RowKind::Rekeyed) && row.values().any(Json::is_null);
        let omissions = if has_nulls || !placeholders.is_empty() {
            omissions(&self.config.selection, &row, &placeholders)
        } else {
            Omissions::default()
        };
        self.decode_times(&mut row);
        let location = self.begin(index, kind, at);
        self.entries[location.row as usize].omissions = omissions;
        self.rows.push_object(location, &row, &borrow(metadata));
    }

    /// Adds the identity that a row had before its primary key changed, assuming that its other columns did not change.
    fn add_former(
        &mut self,
        position: (usize, Option<Timestamp>),
        row: &Row,
        old_key: Row,
        mut metadata: Metadata,
    ) {
        let ColumnSelection { renames, .. } = &self.config.selection;
        let identity = self.config.identity.iter();
        let fields = identity.filter_map(|column| source_field(renames, column, row));
        let mut former: Row = fields
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        former.extend(old_key.clone());
        if let Some((_, key)) = metadata.iter_mut().find(|(name, _)| *name == "$key") {
            *key = Json::Object(old_key);
        }
        self.add_row(position, RowKind::Former, former, &metadata);
    }

    /// The former key, if an insert is the second half of a change of the primary key.
    fn old_key(&self, index: usize) -> Option<Row> {
        let mut headers = self.messages[index].headers.iter();
        let (_, bytes) = headers.rfind(|(name, _)| name == OLD_KEY_HEADER)?;
        match self.payloads.key(bytes.as_deref()?) {
            Ok(Json::Object(fields)) => Some(fields),
            Ok(_) | Err(_) => None,
        }
    }

    /// Whether each column of the identity is a field of the key, or comes from the message's metadata.
    fn is_keyed(&self, row: &Row, key: &Row) -> bool {
        let renames = &self.config.selection.renames;
        let is_keyed = |column: &String| {
            source_field(renames, column, row).is_none_or(|(name, _)| key.contains_key(name))
        };
        self.config.identity.iter().all(is_keyed)
    }

    /// Decodes dates, which are days since 1970, and infinite times. Without a schema, only the column's type shows these.
    fn decode_times(&self, row: &mut Row) {
        for (column, is_date) in &self.time_columns {
            let Some((name, _)) = source_field(&self.config.selection.renames, column, row) else {
                continue;
            };
            let name = name.clone();
            match row.get_mut(&name) {
                Some(Json::Array(items)) => items.iter_mut().for_each(|item| decode_time(item, *is_date)),
                Some(value) => decode_time(value, *is_date),
                None => {}
            }
        }
    }
}

/// The columns of dates or timestamps, each with whether it has dates.
pub(super) fn time_columns<'a>(
    selection: &'a ColumnSelection,
    options: &covey_files::FormatOptions,
) -> Vec<(&'a str, bool)> {
    let mut columns = Vec::new();
    for (column, data_type) in &selection.types {
        let scalar = match data_type {
            DataType::List(element) => element.data_type(),
            other => *other,
        };
        if matches!(scalar, DataType::Date | DataType::Timestamp) {
            let has_unit = options
                .columns
                .get(column)
                .is_some_and(|own| own.timestamp_unit.is_some());
            columns.push((column.as_str(), scalar == DataType::Date && !has_unit));
        }
    }
    columns
}

fn decode_time(value: &mut Json, is_date: bool) {
    let count = value.as_i64();
    if value == "infinity" || value == "-infinity" || count.is_some_and(is_infinite_timestamp) {
        *value = Json::Null;
    } else if is_date && let Some(days) = count {
        let date = TimeUnit::Days.to_json(days);
        if date.is_null() || days.unsigned_abs() <= DAYS_MAX {
            *value = date;
        }
    }
}

fn omissions(selection: &ColumnSelection, row: &Row, placeholders: &[String]) -> Omissions {
    let mut omissions = Omissions::default();
    for (column, data_type) in &selection.types {
        match source_field(&selection.renames, column, row) {
            Some((name, _)) if placeholders.contains(name) => omissions.unchanged.push(column.clone()),
            Some((_, Json::Null))
                if data_type.is_sequence() || matches!(data_type, DataType::String | DataType::Bytes) =>
            {
                omissions.nulls.push(column.clone());
            }
            Some(_) | None => {}
        }
    }
    // PostgreSQL moves the largest value first, so all others that can be large were at most as large.
    let fixed = row
        .values()
        .filter(|it| it.is_number() || it.is_boolean())
        .count();
    omissions.omitted_bytes_min =
        TOAST_THRESHOLD_BYTES.saturating_sub(8 * fixed) / (row.len() - fixed).max(1);
    omissions
}

/// The field of a row that a column is read from, as a whole or by a path. `None` if it has none, or is read from metadata.
fn source_field<'a>(
    renames: &[(String, String)],
    column: &str,
    row: &'a Row,
) -> Option<(&'a String, &'a Json)> {
    let named = |name: &str| {
        let loosely = || row.iter().find(|(field, _)| field.eq_ignore_ascii_case(name));
        row.get_key_value(name).or_else(loosely)
    };
    for (from, _) in renames.iter().filter(|(_, to)| to == column) {
        let mut parents = from.match_indices('.').map(|(dot, _)| &from[..dot]);
        let field = named(from).or_else(|| parents.find_map(|parent| row.get_key_value(parent)));
        if field.is_some() || from.starts_with('$') {
            return field;
        }
    }
    named(column).filter(|(field, _)| !renames.iter().any(|(from, _)| from == *field))
}
