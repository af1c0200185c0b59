//! Writes a data frame, skipping rows that are already stored.

use std::collections::hash_map::RandomState;
use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher as _;

use covey_auth::Visibility;
use covey_features::push::{self, ClientPush, Copies, EVENT_TIME, PushId};
use covey_features::schema::{self, Destination};
use covey_files::TimestampUnit;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::access::project::LocalName;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::InstalledView;
use covey_state::{DataType, Value};
use serde::Deserialize;
use serde_json::Value as Json;

use super::read::parse_column;

/// A data frame, column by column.
type DataFrame = BTreeMap<String, Vec<Json>>;

/// The creation time column and its Feast aliases.
const CREATED_TIME: &str = "created_time";
const CREATED_NAMES: [&str; 3] = [CREATED_TIME, "created", "created_timestamp"];
/// The event time column and its Feast alias.
const EVENT_NAMES: [&str; 2] = [EVENT_TIME, "event_timestamp"];
/// Feast's push targets, which all map to the same store.
const STORES: [&str; 3] = ["online", "offline", "online_and_offline"];
/// Smaller numbers are Unix seconds, as Feast sends them. Larger ones use a finer unit.
const SECONDS_MAX: f64 = 1e11;
/// Smaller numbers are near 1970 in every unit.
const SECONDS_MIN: f64 = 1e8;
/// [`SECONDS_MIN`] in microseconds. Seconds that are read in a finer unit give an earlier time.
const MICROS_MIN: i64 = 100_000_000_000_000;

/// Rows for a feature view.
#[derive(Debug, Deserialize)]
pub(super) struct WriteRequest {
    pub(super) feature_view_name: LocalName<'static>,
    pub(super) df: DataFrame,
}

/// Rows for a push source, which is a view or stream here.
#[derive(Debug, Deserialize)]
pub(super) struct FeastPushRequest {
    pub(super) push_source_name: LocalName<'static>,
    pub(super) df: DataFrame,
    #[serde(default)]
    to: Option<String>,
}

impl FeastPushRequest {
    /// Rejects a store name that Feast does not define.
    pub(super) fn check_store(&self) -> Result<(), Failure> {
        match self.to.as_deref() {
            Some(store) if !STORES.contains(&store) => {
                let reason = format!("`{store}` is not one of `online`, `offline` or `online_and_offline`");
                Err(Failure::invalid("to", reason))
            }
            _ => Ok(()),
        }
    }
}

/// Authorizes and writes rows to a view or stream. Valid rows are stored even if others are rejected.
pub(super) async fn write(
    ctx: &Context,
    caller: &Caller,
    visibility: &Visibility,
    name: &LocalName<'_>,
    df: DataFrame,
) -> Result<(), Failure> {
    let view = caller.scope().resolve(name).into_owned();
    let object = Object::named(ObjectKind::View, &view);
    visibility.require(Action::Write, object.clone())?;
    let caller = &caller.for_object(object);
    let destination = schema::destination(ctx, caller, &view).await?;
    let rows = table(&destination.schema, &df)?;
    let total = rows.len() * destination.members.len().max(1);
    let push = ClientPush {
        copies: copy_numbers(&destination, &rows)?,
        ..ClientPush::new(PushId::Unique(caller.request_id), view, rows)
    };
    let outcome = push::push(ctx, caller, push).await?;
    match outcome.rejected.first() {
        None => Ok(()),
        Some((row, reason)) => {
            let rejected = outcome.rejected.len();
            let reason = format!(
                "{rejected} of {total} rows were rejected, the first is row {row}: {reason}; fix them and resend all rows: the \
                 others are stored and will not be duplicated"
            );
            Err(Failure::invalid("df", reason))
        }
    }
}

/// Numbers equal rows, so that a data frame can be sent again.
fn copy_numbers(destination: &Destination, rows: &TableRows) -> Result<Copies, Failure> {
    if destination.members.is_empty() {
        return Ok(Copies::Rows(duplicate_indexes(rows)));
    }
    let mut by_view = BTreeMap::new();
    for view in &destination.members {
        let copies = duplicate_indexes(&columns_of(view, rows)?);
        by_view.insert(view.definition.name.clone(), copies);
    }
    Ok(Copies::ByView(by_view))
}

/// The columns that a view takes from the events of its stream.
fn columns_of(view: &InstalledView, rows: &TableRows) -> Result<TableRows, Failure> {
    let names = view.definition.event_field_names(&view.join_keys).into_iter();
    let (names, columns) = names
        .filter_map(|name| Some((name.to_owned(), rows.column(name)?.to_vec())))
        .unzip();
    TableRows::new("df", names, columns)
}

/// The rows with the names and types of the view.
fn table(view: &InstalledView, df: &DataFrame) -> Result<TableRows, Failure> {
    let types: BTreeMap<&str, DataType> = types(view).collect();
    let mut names = Vec::with_capacity(df.len());
    let mut columns = Vec::with_capacity(df.len());
    for (name, column) in df {
        // The view's own columns take precedence over aliases.
        let (name, data_type) = match types.get(name.as_str()) {
            Some(data_type) => (name.as_str(), Some(*data_type)),
            None if EVENT_NAMES.contains(&name.as_str()) => (EVENT_TIME, Some(DataType::Timestamp)),
            None if CREATED_NAMES.contains(&name.as_str()) => (CREATED_TIME, Some(DataType::Timestamp)),
            None => (name.as_str(), None),
        };
        let unit =
            (data_type == Some(DataType::Timestamp) && has_seconds(column)).then_some(TimestampUnit::Seconds);
        let values = parse_column("df", name, column, data_type, unit)?;
        if [EVENT_TIME, CREATED_TIME].contains(&name) {
            check_seconds(name, column, &values)?;
        }
        names.push(name.to_owned());
        columns.push(values);
    }
    let table = TableRows::new("df", names, columns)?;
    if table.column(EVENT_TIME).is_none() {
        let reason = format!(
            "column `event_timestamp` is missing; given: {}",
            table.quoted_names()
        );
        return Err(Failure::invalid("df", reason));
    }
    // Feast sends null for an unknown creation time.
    push::with_created_times(table)
}

/// The join keys and columns of a view.
fn types(view: &InstalledView) -> impl Iterator<Item = (&str, DataType)> {
    let keys = view
        .join_keys
        .iter()
        .map(|key| (key.name.as_str(), key.data_type));
    let columns = view.definition.columns.iter();
    keys.chain(columns.map(|column| (column.name.as_str(), column.data_type)))
}

/// Whether a column has numbers, and all of them can be Unix seconds, which is Feast's unit.
fn has_seconds(column: &[Json]) -> bool {
    let mut numbers = column.iter().filter_map(Json::as_f64).peekable();
    numbers.peek().is_some() && numbers.all(|number| number.abs() < SECONDS_MAX)
}

/// Rejects row times that may be seconds, but were read in the finer unit of their column. A response could not report that choice.
fn check_seconds(name: &str, column: &[Json], times: &[Value]) -> Result<(), Failure> {
    let misread = column.iter().zip(times).find(|(json, time)| {
        let is_seconds = json
            .as_f64()
            .is_some_and(|it| (SECONDS_MIN..SECONDS_MAX).contains(&it));
        is_seconds && matches!(time, Value::Timestamp(at) if at.micros() < MICROS_MIN)
    });
    match misread {
        None => Ok(()),
        Some((json, _)) => Err(Failure::invalid(
            "df",
            format!(
                "`{name}` has {json} among numbers that are not seconds; use one unit, or write times as strings"
            ),
        )),
    }
}

/// Each row's 1-based index among identical rows, used to deduplicate a retried request.
fn duplicate_indexes(rows: &TableRows) -> Vec<u32> {
    let hasher = RandomState::new();
    let mut counts: HashMap<u64, u32> = HashMap::with_capacity(rows.len());
    let count = |row: usize| {
        let values = rows.columns().iter().map(|column| &column[row]);
        let content: Vec<_> = values.map(|value| (value.data_type(), value.content())).collect();
        let count = counts.entry(hasher.hash_one(content)).or_default();
        *count += 1;
        *count
    };
    (0..rows.len()).map(count).collect()
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;
    use covey_testkit::sample;
    use serde_json::json;

    use super::*;

    fn frame(json: Json) -> DataFrame {
        serde_json::from_value(json).unwrap()
    }

    fn at(seconds: i64) -> Value {
        Value::Timestamp(Timestamp::from_micros(seconds * 1_000_000))
    }

    #[test]
    fn feast_time_columns_are_recognized_and_default_to_utc() {
        let df = frame(json!({
            "origin": ["JFK", "JFK"],
            "wind": [3, 4.5],
            "event_timestamp": ["1970-01-01T00:01:00", 120],
            "created": [null, "1970-01-01T01:03:00+01:00"],
        }));
        let table = table(&sample::weather(), &df).unwrap();
        assert_eq!(table.column(EVENT_TIME).unwrap(), [at(60), at(120)]);
        assert_eq!(table.column(CREATED_TIME).unwrap(), [at(60), at(180)]);
        assert_eq!(
            table.column("wind").unwrap(),
            [Value::Float64(3.0), Value::Float64(4.5)]
        );
    }

    #[test]
    fn errors_identify_missing_timestamps_and_invalid_values() {
        let error = |json| table(&sample::weather(), &frame(json)).unwrap_err().to_string();
        assert!(error(json!({"origin": ["JFK"]})).contains("column `event_timestamp` is missing"));
        let message = error(json!({"origin": ["JFK"], "event_timestamp": ["soon"]}));
        assert!(message.contains("`event_time` of row 0: `soon`"), "{message}");
        let message = error(json!({"wind": [1, "strong"], "event_timestamp": [1, 2]}));
        assert!(message.contains("`wind` of row 1"), "{message}");
    }

    #[test]
    fn duplicate_rows_are_numbered_deterministically() {
        let df = frame(json!({"origin": ["JFK", "LGA", "JFK"], "event_timestamp": [1, 1, 1]}));
        let rows = table(&sample::weather(), &df).unwrap();
        assert_eq!(duplicate_indexes(&rows), [1, 1, 2]);
        assert_eq!(duplicate_indexes(&rows), [1, 1, 2]);
    }
}
