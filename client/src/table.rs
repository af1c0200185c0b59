//! Builds the tables that requests carry.

use covey_proto::convert::value_unchecked;
use covey_proto::v1;
use covey_proto::v1::value::Kind;

/// A table under construction, column by column.
#[derive(Debug, Default)]
pub struct TableBuilder(Vec<v1::TableColumn>);

impl TableBuilder {
    /// Adds a string column.
    pub fn texts<'a>(self, name: &str, values: impl IntoIterator<Item = &'a str>) -> Self {
        self.column(
            name,
            values
                .into_iter()
                .map(|text| Some(Kind::StringValue(text.to_owned()))),
        )
    }

    /// Adds a nullable string column.
    pub fn optional_texts<'a>(self, name: &str, values: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        self.column(
            name,
            values
                .into_iter()
                .map(|text| text.map(|text| Kind::StringValue(text.to_owned()))),
        )
    }

    /// Adds a nullable integer column.
    pub fn integers(self, name: &str, values: impl IntoIterator<Item = Option<i64>>) -> Self {
        self.column(name, values.into_iter().map(|value| value.map(Kind::Int64Value)))
    }

    /// Adds a nullable float column.
    pub fn numbers(self, name: &str, values: impl IntoIterator<Item = Option<f64>>) -> Self {
        self.column(
            name,
            values.into_iter().map(|value| value.map(Kind::Float64Value)),
        )
    }

    /// Adds a boolean column.
    pub fn flags(self, name: &str, values: impl IntoIterator<Item = bool>) -> Self {
        self.column(name, values.into_iter().map(|value| Some(Kind::BoolValue(value))))
    }

    /// Adds a column of timestamps, in microseconds since the epoch.
    pub fn times(self, name: &str, values: impl IntoIterator<Item = i64>) -> Self {
        self.column(
            name,
            values.into_iter().map(|value| Some(Kind::TimestampMicros(value))),
        )
    }

    pub fn build(self) -> v1::Table {
        v1::Table {
            columns: self.0,
            ..v1::Table::default()
        }
    }

    fn column(mut self, name: &str, kinds: impl Iterator<Item = Option<Kind>>) -> Self {
        let values = kinds.map(|kind| v1::Value { kind }).collect();
        self.0.push(v1::TableColumn {
            name: name.to_owned(),
            values,
        });
        self
    }
}

/// A value as a number; `None` for null, strings and timestamps.
pub fn number(value: &v1::Value) -> Option<f64> {
    value_unchecked(value.clone()).as_number()
}
