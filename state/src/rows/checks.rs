//! Validates a row against its view's schema. Errors name the column and the value.

use crate::catalog::window::Function;
use crate::catalog::window::SQUARED_MAGNITUDE_MAX;
use crate::catalog::{Column, FeatureView, InstalledView, Rule};
use crate::entity::{EntityKey, JoinKey, KeyPart};
use crate::id::Timestamp;
use crate::machine::validation::abbreviate;
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::row::IncomingRow;
use crate::value::{DataType, Value};

/// Maximum length of a string join key, in bytes.
pub const KEY_BYTES_MAX: usize = 1_024;
/// Maximum size of a string, list or vector, in bytes.
pub const VALUE_BYTES_MAX: usize = 65_536;
/// Maximum length of a string used in list aggregates, in bytes.
const LISTED_BYTES_MAX: usize = 1_024;
/// The largest magnitude of a number in an aggregated column: a log cannot hold enough of them for their sum to overflow.
pub const AGGREGATED_MAGNITUDE_MAX: f64 = 1e290;

/// A function that returns whether a group would accept a row at time `now`. Its second argument is true for a deletion.
pub fn row_validator(schema: &InstalledView, now: Timestamp) -> impl Fn(&IncomingRow, bool) -> bool {
    let checker = RowChecker::new(schema, schema.stored(), now, ClusterVersion::CURRENT);
    move |row: &IncomingRow, is_deletion: bool| checker.check(row, is_deletion).is_ok()
}

/// A function that returns why a group would reject a row at time `now`, if it would.
pub fn row_error(schema: &InstalledView, now: Timestamp) -> impl Fn(&IncomingRow) -> Option<String> {
    let checker = RowChecker::new(schema, schema.stored(), now, ClusterVersion::CURRENT);
    move |row: &IncomingRow| checker.check(row, false).err()
}

/// Whether a group would accept a value in the column at this stored position.
pub fn accepts_value(stored: &FeatureView, position: usize, value: &Value) -> bool {
    let column = &stored.columns[position];
    let limits = Limits::of(stored, position, column, ClusterVersion::CURRENT);
    check_value(column, value, limits).is_ok()
}

/// Checks rows of one command.
pub struct RowChecker<'a> {
    schema: &'a InstalledView,
    /// The latest event time that is accepted.
    latest: Timestamp,
    /// The latest created time that is accepted, since cluster version 2: reads do not see a row before its created time.
    latest_created: Timestamp,
    /// The earliest event time that is accepted, if the view has a retention.
    earliest: Option<Timestamp>,
    now: Timestamp,
    /// Per-column limits imposed by its aggregates.
    limits: Vec<Limits>,
}

/// The limits that aggregates impose on a column's values.
#[derive(Clone, Copy)]
struct Limits {
    /// The largest magnitude of a number, if one is needed.
    magnitude: Option<f64>,
    /// Maximum string length, in bytes.
    bytes: usize,
    /// The largest magnitude of a float that needs no other check; negative if the column has rules or another type.
    unchecked: f64,
    /// The column's type, if it has no rules.
    unruled: Option<DataType>,
    is_nullable: bool,
    /// Whether a float32 that a bound rounds to is within that bound, since cluster version 3.
    rounds_bounds: bool,
}

impl<'a> RowChecker<'a> {
    /// Checks against `schema`, with the aggregates of `head`, at group time `now`.
    pub fn new(
        schema: &'a InstalledView,
        head: &FeatureView,
        now: Timestamp,
        version: ClusterVersion,
    ) -> Self {
        let columns = &schema.stored().columns;
        let limits = columns
            .iter()
            .enumerate()
            .map(|(position, column)| Limits::of(head, position, column, version))
            .collect();
        let latest = now.plus_micros(schema.definition.future_tolerance_micros);
        Self {
            schema,
            latest,
            latest_created: match version {
                ClusterVersion::V1 => Timestamp::MAX,
                _ => latest,
            },
            earliest: schema
                .definition
                .retention_micros
                .map(|retention| now.plus_micros(-retention)),
            now,
            limits,
        }
    }

    /// Accepts any event time and created time, for rows that their stream has accepted.
    #[must_use]
    pub fn at_any_time(self) -> Self {
        Self {
            latest: Timestamp::MAX,
            latest_created: Timestamp::MAX,
            earliest: None,
            ..self
        }
    }

    /// The row's entity and values as they are stored, or why the row is rejected.
    ///
    /// A deletion has to name its event; its other columns are not checked.
    #[inline]
    pub fn check(&self, row: &IncomingRow, is_deletion: bool) -> Result<(EntityKey, Vec<Value>), String> {
        if is_deletion && self.schema.definition.event_key.is_empty() {
            return Err(
                "`deleted` needs an `event_key` in the view, which says which event is meant".to_owned(),
            );
        }
        Ok((self.key(&row.key)?, self.values(row, is_deletion)?))
    }

    /// The part of [`Self::check`] that follows the key.
    pub fn values(&self, row: &IncomingRow, is_deletion: bool) -> Result<Vec<Value>, String> {
        let event_key = &self.schema.definition.event_key;
        let future_error = |what: &str, at: Timestamp| {
            format!(
                "{what} time {}us is after the group's clock {}us by more than the tolerance of {}us",
                at.micros(),
                self.now.micros(),
                self.schema.definition.future_tolerance_micros
            )
        };
        if row.event_time > self.latest {
            return Err(future_error("event", row.event_time));
        }
        if row.created_time > self.latest_created {
            return Err(future_error("created", row.created_time));
        }
        if let Some(earliest) = self.earliest.filter(|earliest| row.event_time < *earliest) {
            return Err(format!(
                "event time {}us is before {}us, since when this view keeps its rows",
                row.event_time.micros(),
                earliest.micros()
            ));
        }
        let columns = &self.schema.stored().columns;
        if row.values.len() != columns.len() {
            return Err(format!(
                "{} values for the {} columns of schema version {}",
                row.values.len(),
                columns.len(),
                self.schema.schema_version
            ));
        }
        let mut values = Vec::with_capacity(columns.len());
        for ((column, value), limits) in columns.iter().zip(&row.values).zip(&self.limits) {
            if !is_deletion && limits.is_unchecked(value) {
                value.copy_to(&mut values);
                continue;
            }
            let is_event_key = event_key.contains(&column.name);
            if is_deletion && !is_event_key {
                values.push(Value::Null);
                continue;
            }
            values.push(check_value(column, value, *limits)?);
            if let (true, Value::String(text)) = (is_event_key, value)
                && text.len() > KEY_BYTES_MAX
            {
                let name = &column.name;
                let bytes = text.len();
                return Err(format!(
                    "`{name}` is of the event key and has {bytes} bytes, at most {KEY_BYTES_MAX} are taken"
                ));
            }
        }
        Ok(values)
    }

    /// Like [`Self::values`] for a row that is not a deletion, but converts the values in place. Returns whether the row is valid.
    #[inline]
    pub fn accept(
        &self,
        (event_time, created_time): (Timestamp, Timestamp),
        values: &mut Vec<Value>,
    ) -> bool {
        let is_unchanged = |(value, limits): (&Value, &Limits)| limits.is_unchecked(value);
        if event_time <= self.latest
            && created_time <= self.latest_created
            && self.earliest.is_none_or(|earliest| event_time >= earliest)
            && values.len() == self.limits.len()
            && values.iter().zip(&self.limits).all(is_unchanged)
        {
            return true;
        }
        let row = IncomingRow {
            key: Vec::new(),
            event_time,
            created_time,
            values: std::mem::take(values),
        };
        self.values(&row, false).map(|stored| *values = stored).is_ok()
    }

    /// The entity with these join key values, or why its rows are rejected.
    pub fn key(&self, values: &[Value]) -> Result<EntityKey, String> {
        let join_keys = &self.schema.join_keys;
        if values.len() != join_keys.len() {
            return Err(format!(
                "{} key values for {} join keys",
                values.len(),
                join_keys.len()
            ));
        }
        join_keys
            .iter()
            .zip(values)
            .map(|(key, value)| key_part(key, value))
            .collect::<Result<_, _>>()
            .map(EntityKey)
    }
}

fn key_part(key: &JoinKey, value: &Value) -> Result<KeyPart, String> {
    let part = value.key_part().filter(|part| part.data_type() == key.data_type);
    match part {
        Some(KeyPart::String(text)) if text.len() > KEY_BYTES_MAX => Err(format!(
            "join key `{}` has {} bytes, at most {KEY_BYTES_MAX} are taken",
            key.name,
            text.len()
        )),
        Some(part) => Ok(part),
        None if value.is_null() => Err(format!("join key `{}` is null", key.name)),
        None => Err(format!(
            "join key `{}` must be {}, found {}",
            key.name,
            key.data_type,
            describe_value(value)
        )),
    }
}

impl Limits {
    /// Whether a value is known to be valid and stored as it is. No integer exceeds a magnitude limit.
    #[inline]
    fn is_unchecked(&self, value: &Value) -> bool {
        match (value, self.unruled) {
            // `Value::stored_as` normalizes -0.0.
            (Value::Float64(number), _) => {
                number.abs() <= self.unchecked && number.to_bits() != (-0.0_f64).to_bits()
            }
            (Value::Int64(_), Some(DataType::Int64))
            | (Value::Bool(_), Some(DataType::Bool))
            | (Value::Timestamp(_), Some(DataType::Timestamp)) => true,
            (Value::String(text), Some(DataType::String)) => text.len() <= self.bytes.min(KEY_BYTES_MAX),
            (Value::Null, _) => self.is_nullable,
            _ => false,
        }
    }

    fn of(head: &FeatureView, position: usize, column: &Column, version: ClusterVersion) -> Self {
        let name = &head.columns.get(position).unwrap_or(column).name;
        let windows = || head.aggregates.iter().filter(|window| window.column == *name);
        let magnitudes = windows().filter_map(|window| match window.function {
            Function::Variance | Function::Stddev => Some(SQUARED_MAGNITUDE_MAX),
            Function::DistinctCount
            | Function::TopK
            | Function::TopShare
            | Function::LastN
            | Function::LastNDistinct
            | Function::FirstN
            | Function::First
            | Function::TimeSinceLast
            | Function::Skewness
            | Function::Kurtosis
            | Function::TimeSinceFirst => None,
            Function::Count
            | Function::Sum
            | Function::Mean
            | Function::Min
            | Function::Max
            | Function::Last
            | Function::DecayedSum
            | Function::DecayedMean
            | Function::Trend
            | Function::Quantile => Some(AGGREGATED_MAGNITUDE_MAX),
        });
        let is_listed = windows().any(|window| window.function.keeps_values() || window.last > 0);
        let magnitude = magnitudes.reduce(f64::min);
        Self {
            magnitude,
            unruled: column.rules.is_empty().then_some(column.data_type),
            is_nullable: column.nullable,
            rounds_bounds: version.supports(ClusterFeature::Float32Comparisons),
            unchecked: if column.data_type == DataType::Float64 && column.rules.is_empty() {
                magnitude.unwrap_or(f64::MAX)
            } else {
                -1.0
            },
            bytes: if is_listed { LISTED_BYTES_MAX } else { VALUE_BYTES_MAX },
        }
    }
}

const fn is_float(data_type: DataType) -> bool {
    matches!(data_type, DataType::Float64 | DataType::Float32)
}

/// The value as it is stored in `column`.
fn check_value(column: &Column, value: &Value, limits: Limits) -> Result<Value, String> {
    let name = &column.name;
    let expected = column.data_type;
    let stored = match value {
        Value::Null if column.nullable => return Ok(Value::Null),
        Value::Null => return Err(format!("column `{name}` must not be null")),
        Value::Float64(number) if is_float(expected) && !number.is_finite() => {
            return Err(format!("column `{name}` must be a finite number, found {number}"));
        }
        found => found.stored_as(expected).ok_or_else(|| {
            format!(
                "column `{name}` must be {expected}, found {}",
                describe_value(found)
            )
        })?,
    };
    let bytes = stored.content_bytes();
    if bytes > limits.bytes {
        let max_bytes = limits.bytes;
        return Err(format!(
            "column `{name}` has {bytes} bytes, at most {max_bytes} are taken"
        ));
    }
    if let (Some(largest), Some(number)) = (limits.magnitude, stored.as_number())
        && number.abs() > largest
    {
        return Err(format!(
            "column `{name}` is aggregated, {stored} is beyond ±{largest:e}"
        ));
    }
    for rule in &column.rules {
        if !(limits.rounds_bounds && is_rounded_bound(rule, &stored)) {
            check_rule(rule, name, &stored)?;
        }
    }
    Ok(stored)
}

/// Whether a value is the rule's bound as a float32 column stores it.
fn is_rounded_bound(rule: &Rule, value: &Value) -> bool {
    match (rule, value) {
        (Rule::Min(bound) | Rule::Max(bound), Value::Float32(number)) => {
            Value::Float64(*bound).inexact_float32() == Some(*number)
        }
        _ => false,
    }
}

fn check_rule(rule: &Rule, name: &str, value: &Value) -> Result<(), String> {
    match rule {
        Rule::Min(bound) if value.as_number().is_some_and(|number| number < *bound) => {
            Err(format!("column `{name}` must be at least {bound}, found {value}"))
        }
        Rule::Max(bound) if value.as_number().is_some_and(|number| number > *bound) => {
            Err(format!("column `{name}` must be at most {bound}, found {value}"))
        }
        Rule::OneOf(allowed) if !allowed.contains(value) => {
            let found = abbreviate(&value.to_string());
            Err(format!(
                "column `{name}` must be one of {} declared values, found {found}",
                allowed.len()
            ))
        }
        Rule::Min(_) | Rule::Max(_) | Rule::OneOf(_) => Ok(()),
    }
}

/// A value with its type, shortened.
fn describe_value(value: &Value) -> String {
    match value.data_type() {
        Some(data_type) => format!("{data_type} {}", abbreviate(&value.to_string())),
        None => "null".to_owned(),
    }
}
