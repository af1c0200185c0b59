//! Writes a data frame, skipping rows that are already stored.

use std::collections::hash_map::RandomState;
use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher as _;

use covey_features::push::{self, EVENT_TIME, Push, PushId};
use covey_features::schema;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::catalog::InstalledView;
use covey_state::{DataType, Timestamp, Value};
use serde::Deserialize;
use serde_json::Value as Json;

use super::reading::values;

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
const SECONDS_MAX: i64 = 100_000_000_000;

/// Rows for a feature view.
#[derive(Debug, Deserialize)]
pub(super) struct Written {
    pub(super) feature_view_name: String,
    pub(super) df: DataFrame,
}

/// Rows for a push source, which is a view here.
#[derive(Debug, Deserialize)]
pub(super) struct Pushed {
    pub(super) push_source_name: String,
    pub(super) df: DataFrame,
    #[serde(default)]
    to: Option<String>,
}

impl Pushed {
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

/// Writes rows to a view. Valid rows are stored even if others are rejected.
pub(super) async fn write(
    ctx: &Context,
    caller: &Caller,
    view: String,
    df: DataFrame,
) -> Result<(), Failure> {
    let schema = schema::usable(ctx, caller, &view).await?;
    let rows = table(&schema, &df)?;
    let written = rows.len();
    let push = Push {
        view,
        copies: copies(&rows),
        rows,
        load: None,
        id: PushId::Unique(caller.request_id),
    };
    let pushed = push::push(ctx, caller, push).await?;
    match pushed.refused.first() {
        None => Ok(()),
        Some((row, reason)) => {
            let refused = pushed.refused.len();
            let reason = format!(
                "{refused} of {written} rows were rejected, the first is row {row}: {reason}; fix them and resend all rows: the \
                 others are stored and will not be duplicated"
            );
            Err(Failure::invalid("df", reason))
        }
    }
}

/// The rows with the names and types of the view.
fn table(view: &InstalledView, df: &DataFrame) -> Result<TableRows, Failure> {
    let types: BTreeMap<&str, DataType> = types(view).collect();
    let (mut names, mut columns) = (Vec::with_capacity(df.len()), Vec::with_capacity(df.len()));
    for (name, column) in df {
        // The view's own columns take precedence over aliases.
        let (name, data_type) = match types.get(name.as_str()) {
            Some(data_type) => (name.as_str(), Some(*data_type)),
            None if EVENT_NAMES.contains(&name.as_str()) => (EVENT_TIME, Some(DataType::Timestamp)),
            None if CREATED_NAMES.contains(&name.as_str()) => (CREATED_TIME, Some(DataType::Timestamp)),
            None => (name.as_str(), None),
        };
        let is_time = data_type == Some(DataType::Timestamp);
        let column = match is_time {
            true => moments(name, column)?,
            false => values("df", name, column, data_type)?,
        };
        names.push(name.to_owned());
        columns.push(column);
    }
    let table = TableRows::new("df", names, columns)?;
    let Some(event_times) = table.column(EVENT_TIME).map(<[Value]>::to_vec) else {
        let reason = format!(
            "column `event_timestamp` is missing; given: {}",
            table.names_text()
        );
        return Err(Failure::invalid("df", reason));
    };
    Ok(match table.column(CREATED_TIME) {
        None => table,
        // Feast sends null for an unknown creation time.
        Some(made) => {
            let made = made.iter().zip(event_times);
            let made: Vec<Value> = made
                .map(|(made, at)| if made.is_null() { at } else { made.clone() })
                .collect();
            replaced(table, made)?
        }
    })
}

/// Replaces the table's creation times.
fn replaced(table: TableRows, made: Vec<Value>) -> Result<TableRows, Failure> {
    let names = table.names().to_vec();
    let columns = names.iter().zip(table.columns());
    let columns = columns.map(|(name, column)| match name == CREATED_TIME {
        true => made.clone(),
        false => column.clone(),
    });
    let columns = columns.collect();
    TableRows::new("df", names, columns)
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

/// Parses Feast timestamps: Unix seconds, or a string that defaults to UTC.
fn moments(name: &str, column: &[Json]) -> Result<Vec<Value>, Failure> {
    let mut moments = values("df", name, column, None)?;
    for (row, moment) in moments.iter_mut().enumerate() {
        *moment = match moment {
            Value::Int64(seconds) if seconds.unsigned_abs() < SECONDS_MAX.unsigned_abs() => {
                Value::Timestamp(Timestamp::from_micros(*seconds * 1_000_000))
            }
            _ => values("df", name, &column[row..=row], Some(DataType::Timestamp))
                .map_err(|_| unreadable(name, row, &column[row]))?
                .remove(0),
        };
    }
    Ok(moments)
}

fn unreadable(name: &str, row: usize, json: &Json) -> Failure {
    let reason = format!("`{name}` of row {row} is {json}, not a timestamp; write it as \"2026-03-04T08:30:00Z\"");
    Failure::invalid("df", reason)
}

/// Each row's 1-based index among identical rows, used to deduplicate a retried request.
fn copies(rows: &TableRows) -> Vec<u32> {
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
    fn times_have_feasts_names_and_one_without_a_zone_is_utc() {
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
    fn a_row_without_a_time_or_with_a_wrong_value_is_named() {
        let refusal = |json| table(&sample::weather(), &frame(json)).unwrap_err().to_string();
        assert!(
            refusal(json!({"origin": ["JFK"]}))
                .contains("column `event_timestamp` is missing")
        );
        let wrong = refusal(json!({"origin": ["JFK"], "event_timestamp": ["soon"]}));
        assert!(wrong.contains("`event_time` of row 0 is \"soon\""), "{wrong}");
        let wrong = refusal(json!({"wind": [1, "strong"], "event_timestamp": [1, 2]}));
        assert!(wrong.contains("`wind` of row 1"), "{wrong}");
    }

    #[test]
    fn equal_rows_of_a_request_are_counted_and_its_repetition_counts_the_same() {
        let df = frame(json!({"origin": ["JFK", "LGA", "JFK"], "event_timestamp": [1, 1, 1]}));
        let rows = table(&sample::weather(), &df).unwrap();
        assert_eq!(copies(&rows), [1, 1, 2]);
        assert_eq!(copies(&rows), [1, 1, 2]);
    }
}
