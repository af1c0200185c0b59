//! Completes rows for a stream that names its own ID and time columns.
//!
//! For example, logins are identified by `email` and `attempt`, and occur at `logged_at`. A file with these three columns gains the join
//! key `email/attempt` and an `event_time`.

use covey_values::Value;

use super::row_filter::EVENT_TIME;

/// The columns that follow from others. The default derives nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventColumns {
    /// The join key.
    pub key: String,
    /// The columns that the join key is generated from; empty if it is an ordinary column.
    pub key_parts: Vec<String>,
    /// The column that repeats the event time.
    pub time: Option<String>,
}

/// Named columns of equal length.
struct Table<'a> {
    names: &'a mut Vec<String>,
    columns: &'a mut Vec<Vec<Value>>,
}

impl EventColumns {
    /// Whether a column follows from the columns that a table `has`.
    pub fn derives(&self, name: &str, has: impl Fn(&str) -> bool) -> bool {
        let is_time = |name: &str| {
            let time = self.time.as_deref();
            time.is_some_and(|time| [time, EVENT_TIME].contains(&name) && (has(time) || has(EVENT_TIME)))
        };
        if name == self.key && !self.key_parts.is_empty() {
            return self.key_parts.iter().all(|part| has(part) || is_time(part));
        }
        is_time(name)
    }

    /// Sets the event times, the time column and the join key wherever they are null or missing.
    pub fn complete(&self, names: &mut Vec<String>, columns: &mut Vec<Vec<Value>>) {
        let mut table = Table { names, columns };
        if let Some(time) = &self.time {
            table.fill(EVENT_TIME, table.column(time).map(<[Value]>::to_vec));
            table.fill(time, table.column(EVENT_TIME).map(<[Value]>::to_vec));
        }
        table.fill(&self.key, self.keys(&table));
    }

    /// Adds the event times and the join key if they are missing. No given column changes.
    pub fn add_missing(&self, names: &mut Vec<String>, columns: &mut Vec<Vec<Value>>) {
        let mut table = Table { names, columns };
        if let Some(time) = &self.time
            && table.column(EVENT_TIME).is_none()
        {
            table.fill(EVENT_TIME, table.column(time).map(<[Value]>::to_vec));
        }
        if table.column(&self.key).is_none() {
            table.fill(&self.key, self.keys(&table));
        }
    }

    /// Adds the time column if it is missing, as a copy of the event times.
    pub fn add_missing_time(&self, names: &mut Vec<String>, columns: &mut Vec<Vec<Value>>) {
        let mut table = Table { names, columns };
        if let Some(time) = &self.time
            && table.column(time).is_none()
        {
            table.fill(time, table.column(EVENT_TIME).map(<[Value]>::to_vec));
        }
    }

    /// The generated join key of each row; `None` if there is none, or the table lacks a part.
    fn keys(&self, table: &Table<'_>) -> Option<Vec<Value>> {
        let parts = self.key_parts.iter().map(|name| table.column(name));
        let parts: Vec<&[Value]> = parts.collect::<Option<_>>()?;
        let key = |row: usize| {
            let texts = parts.iter().map(|part| key_text(&part[row]));
            let texts: Option<Vec<String>> = texts.collect();
            texts.map_or(Value::Null, |texts| Value::String(texts.join("/")))
        };
        Some((0..parts.first()?.len()).map(key).collect())
    }
}

impl Table<'_> {
    fn column(&self, name: &str) -> Option<&[Value]> {
        let position = self.names.iter().position(|it| it == name)?;
        Some(&self.columns[position])
    }

    /// Adds a column, or replaces its nulls.
    fn fill(&mut self, name: &str, values: Option<Vec<Value>>) {
        let Some(values) = values else { return };
        let Some(position) = self.names.iter().position(|it| it == name) else {
            self.names.push(name.to_owned());
            self.columns.push(values);
            return;
        };
        for (cell, value) in self.columns[position].iter_mut().zip(values) {
            if cell.is_null() {
                *cell = value;
            }
        }
    }
}

/// A part of a generated key, as Arrow casts it to a string; `None` for a null, and for a type that a node does not format.
/// Stored keys depend on it, so it must never change.
fn key_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.replace('\\', r"\\").replace('/', r"\/")),
        Value::Int64(number) => Some(number.to_string()),
        Value::Int32(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Timestamp(at) => {
            let at = jiff::Timestamp::from_microsecond(at.micros()).ok()?;
            Some(at.strftime("%Y-%m-%d %H:%M:%S%.6fZ").to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use covey_values::Timestamp;

    use super::*;

    #[test]
    fn rows_gain_their_key_and_event_time() {
        let derived = EventColumns {
            key: "path/at".to_owned(),
            key_parts: vec!["path".to_owned(), "at".to_owned()],
            time: Some("at".to_owned()),
        };
        let at = Value::Timestamp(Timestamp::from_micros(86_400_000_000));
        let mut names = vec!["path".to_owned(), "at".to_owned()];
        let paths = vec![Value::String(r"a/b\".to_owned()), Value::Null];
        let mut columns = vec![paths, vec![at.clone(); 2]];
        derived.complete(&mut names, &mut columns);
        assert_eq!(names[2..], ["event_time", "path/at"]);
        assert_eq!(columns[2], vec![at; 2]);
        let key = Value::String(r"a\/b\\/1970-01-02 00:00:00.000000Z".to_owned());
        assert_eq!(columns[3], [key, Value::Null]);
    }
}
