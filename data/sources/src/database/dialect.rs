//! How each database spells identifiers and parameters.

use std::fmt;
use std::str::FromStr;

use arrow_schema::DataType;

/// A family of SQL syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// SQLite.
    Sqlite,
    /// Backticks and `?`: BigQuery, Databricks and MySQL.
    Backticks,
    /// Double quotes and `?`.
    Standard,
}

/// `table` or `schema.table`. Both parts are case-sensitive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableName {
    /// The schema, or `None` for the connection's.
    pub schema: Option<String>,
    /// The table.
    pub name: String,
}

impl Dialect {
    /// Quotes an identifier.
    pub fn quote(self, name: &str) -> String {
        match self {
            Self::Postgres | Self::Standard => format!("\"{}\"", name.replace('"', "\"\"")),
            // SQLite reads an unknown name in double quotes as a string.
            Self::Sqlite => format!("`{}`", name.replace('`', "``")),
            Self::Backticks => format!("`{}`", name.replace('\\', "\\\\").replace('`', "``")),
        }
    }

    /// Quotes a table name.
    pub fn table(self, table: &TableName) -> String {
        let parts = table.schema.iter().chain([&table.name]);
        parts.map(|it| self.quote(it)).collect::<Vec<_>>().join(".")
    }

    /// The expression for the parameter at `position`, counted from 0.
    ///
    /// The PostgreSQL driver holds the whole result of a statement with parameters in memory. A session therefore binds them to
    /// settings of the transaction, which the statement reads. The planner uses indexes for those as for constants.
    pub fn parameter(self, position: usize, data_type: &DataType) -> String {
        if self != Self::Postgres {
            return "?".to_owned();
        }
        let cast = match data_type {
            DataType::Timestamp(_, Some(_)) => "timestamptz",
            DataType::Timestamp(_, None) => "timestamp",
            DataType::Date32 => "date",
            DataType::Boolean => "boolean",
            other if other.is_integer() => "bigint",
            other if other.is_floating() => "float8",
            other if other.is_numeric() => "numeric",
            _ => "text",
        };
        format!("current_setting('{}')::{cast}", Self::setting(position))
    }

    /// The PostgreSQL setting that holds a parameter.
    pub fn setting(position: usize) -> String {
        format!("covey.parameter_{position}")
    }
}

impl TableName {
    /// The name as a database stores it that folds names to upper case.
    #[must_use]
    pub fn to_uppercase(&self) -> Self {
        Self {
            schema: self.schema.as_deref().map(str::to_uppercase),
            name: self.name.to_uppercase(),
        }
    }
}

impl FromStr for TableName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (schema, name) = text
            .split_once('.')
            .map_or((None, text), |(schema, name)| (Some(schema), name));
        let is_valid = |part: &str| {
            !part.is_empty() && part.chars().all(|it| it.is_alphanumeric() || "_-$ ".contains(it))
        };
        if is_valid(name) && schema.is_none_or(is_valid) {
            return Ok(Self {
                schema: schema.map(str::to_owned),
                name: name.to_owned(),
            });
        }
        Err(format!(
            "`{}` must be TABLE or SCHEMA.TABLE, without quotes",
            text.escape_debug()
        ))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "{schema}.{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_end_its_quotes() {
        assert_eq!(Dialect::Postgres.quote("a\"b"), "\"a\"\"b\"");
        assert_eq!(
            Dialect::Sqlite.table(&"main.Orders".parse().unwrap()),
            "`main`.`Orders`"
        );
        for text in ["", "a.", "a.b.c", "a\"b", "a;b", "a'b"] {
            assert!(text.parse::<TableName>().is_err(), "{text}");
        }
    }
}
