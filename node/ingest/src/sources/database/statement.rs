//! Builds the statements of a poll. Identifiers are quoted, and cursor values are parameters. Pure.

use std::sync::Arc;

use arrow_array::{ArrayRef, Date32Array, Int64Array, StringArray, TimestampMicrosecondArray};
use arrow_schema::{DataType as ArrowType, Field};
use covey_files::{ColumnSelection, EVENT_TIME, FileReadError, file_type, format_timestamp};
use covey_runtime::control::EventRoles;
use covey_sources::database::{Dialect, Driver, Names, Parameters, TableName, find_name};
use covey_state::catalog::InstalledView;
use covey_state::rows::source::SqlOptions;
use covey_state::time_span::DAY;
use covey_state::{DataType, Digest};

use super::connection::Connection;
use super::watermark::Position;
use super::{Settings, terminator};

/// Selects the view's columns, followed by the cursor.
#[derive(Clone)]
pub(super) struct Statement {
    pub(super) driver: &'static Driver,
    relation: String,
    /// Each column's name in the view, and its field in the database.
    pub(super) columns: Vec<(String, Field)>,
    cursor: Option<Field>,
    /// The view's columns that the result unexpectedly lacks. Only a stream with roles accepts that.
    pub(super) lacking: Vec<String>,
}

/// The table or query, for a `FROM` clause, followed by the table's name as its database folds it.
pub(super) fn relations(driver: &Driver, sql: &SqlOptions) -> Result<Vec<String>, String> {
    let dialect = driver.dialect;
    match (&sql.table, &sql.query) {
        (Some(table), None) => {
            let table: TableName = table.parse()?;
            let mut names = vec![dialect.table(&table)];
            if driver.names == Names::Upper {
                names.push(dialect.table(&table.to_uppercase()));
            }
            names.dedup();
            Ok(names)
        }
        // The query may end with a comment.
        (None, Some(query)) => Ok(vec![format!("(\n{}\n)", terminator::strip(dialect, query))]),
        _ => Err("set either `table` or `query`".to_owned()),
    }
}

/// The name of a column's type in PostgreSQL, or of its items' type.
pub(super) fn postgres_type(field: &Field) -> Option<&str> {
    let mut keys = ["POSTGRESQL:type", "ADBC:postgresql:typname"].into_iter();
    keys.find_map(|key| field.metadata().get(key))
        .map(|name| name.trim_start_matches('_'))
}

impl Statement {
    /// Fails unless the database has every column of the view. Otherwise a dropped column would overwrite its values with nulls.
    /// In a stream with `roles`, a source changes only the columns that it has, so it needs only the required ones.
    pub(super) fn new(
        settings: &Settings,
        connection: &Connection,
        view: &InstalledView,
        roles: Option<&EventRoles>,
        selection: &ColumnSelection,
    ) -> Result<Self, FileReadError> {
        let schema = &connection.schema;
        let found: Vec<String> = schema.fields().iter().map(|it| it.name().clone()).collect();
        let missing = |name: &str, hint: &str| {
            FileReadError::new(
                format!("the result has no column `{name}`, only `{}`", found.join("`, `")),
                hint,
            )
        };
        let names = selection.names(&found)?.into_iter().zip(schema.fields());
        let columns: Vec<(String, Field)> = names
            .filter_map(|(name, field)| Some((name?, Field::clone(field))))
            .collect();
        let is_selected = |name: &str| columns.iter().any(|(known, _)| known == name);
        let has =
            |name: &str| is_selected(name) || roles.is_some_and(|it| it.columns.derives(name, is_selected));
        let definition = &view.definition;
        let declared = definition
            .columns
            .iter()
            .filter(|it| !definition.former_name(it).is_some_and(has));
        let mut needed = Vec::new();
        let mut lacking = Vec::new();
        for column in declared {
            let name = &column.name;
            match roles {
                Some(roles) if column.nullable && !roles.columns.key_parts.contains(name) => {
                    let comes_later = roles.late.contains_key(name) || roles.arrived.as_ref() == Some(name);
                    if !has(name) && !comes_later {
                        lacking.push(name.clone());
                    }
                }
                Some(_) | None => needed.push(name),
            }
        }
        let required = selection
            .keys
            .iter()
            .chain(needed)
            .chain(selection.renames.iter().map(|(_, to)| to));
        if let Some(name) = required
            .map(String::as_str)
            .chain([EVENT_TIME])
            .find(|name| !has(name))
        {
            return Err(missing(
                name,
                "map a column to it with `rename`, select it in a `query`, or drop it from the view",
            ));
        }
        let driver = settings.driver;
        let mut cursor = None;
        if let Some(name) = &settings.sql.cursor {
            let position = find_name(found.iter().map(String::as_str), name);
            let field = schema.field(position.ok_or_else(|| missing(name, "set `cursor` to one of them"))?);
            let is_time = matches!(field.data_type(), ArrowType::Timestamp(..) | ArrowType::Date32);
            if driver.dialect != Dialect::Sqlite && !is_time && file_type(field) != Some(DataType::Int64) {
                let message = format!("cursor `{name}` is neither an integer nor a timestamp or date");
                return Err(FileReadError::new(
                    message,
                    "choose another column, or cast it in a `query`",
                ));
            }
            cursor = Some(field.clone());
        }
        Ok(Self {
            driver,
            relation: connection.relation.clone(),
            columns,
            cursor,
            lacking,
        })
    }

    pub(super) const fn cursor(&self) -> Option<&Field> {
        self.cursor.as_ref()
    }

    /// The cursor's name in the view, if that has it.
    pub(super) fn cursor_column(&self) -> Option<&str> {
        let column = self
            .columns
            .iter()
            .find(|(_, field)| Some(field) == self.cursor());
        column.map(|(name, _)| name.as_str())
    }

    /// Changes with the table or query, the cursor, and the names and types of the selected columns.
    pub(super) fn digest(&self) -> Digest {
        let mut text = self.select(None).0;
        for field in self.fields() {
            text.push_str(postgres_type(field).unwrap_or_default());
            if !field.data_type().is_nested() {
                text.push_str(&field.data_type().to_string());
            }
        }
        Digest::of(text.as_bytes())
    }

    /// The query for the rows after a cursor value, with its parameters.
    pub(super) fn select(&self, start: Option<&Position>) -> (String, Vec<ArrayRef>) {
        let columns = self
            .fields()
            .enumerate()
            .map(|(index, field)| format!("{} AS c{index}", self.exact(field, self.column(field))));
        let all = format!(
            "SELECT {} FROM {} q",
            columns.collect::<Vec<_>>().join(", "),
            self.relation
        );
        let Some((field, start)) = self.cursor.as_ref().zip(start) else {
            return (all, Vec::new());
        };
        let dialect = self.driver.dialect;
        let cursor = self.column(field);
        let (parameter, mut values) = parameter(self.driver, field.data_type(), start);
        // With `OR`, SQLite scans the whole table if the cursor is declared `NOT NULL`.
        let or = if dialect == Dialect::Sqlite {
            format!("UNION ALL {all} WHERE")
        } else {
            "OR".to_owned()
        };
        let mut sql = format!("{all} WHERE {cursor} > {parameter} {or} {cursor} IS NULL");
        // SQLite's own functions write a space, which sorts before `T`. That day's later times in this form are a second range.
        if let Position::Text(text) = start
            && let Some((date, time)) = text.split_once('T')
        {
            sql.push_str(&format!(" {or} {cursor} > ? AND {cursor} < ?"));
            for bound in [format!("{date} {time}"), format!("{date}T")] {
                values.push(Arc::new(StringArray::from(vec![bound])));
            }
        }
        (sql, values)
    }

    /// The query for the largest cursor value.
    pub(super) fn select_largest(&self) -> Option<String> {
        let cursor = self.cursor.as_ref()?;
        // The exact form may be a string, which has another order.
        let largest = self.exact(cursor, format!("max({})", self.column(cursor)));
        Some(format!("SELECT {largest} FROM {} q", self.relation))
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        self.columns.iter().map(|(_, field)| field).chain(&self.cursor)
    }

    fn column(&self, field: &Field) -> String {
        format!("q.{}", self.driver.dialect.quote(field.name()))
    }

    /// Selects an expression of a field's type in a form that its driver returns exactly.
    fn exact(&self, field: &Field, column: String) -> String {
        let (item, array): (&Field, &str) = match field.data_type() {
            ArrowType::List(item) => (item.as_ref(), "[]"),
            _ => (field, ""),
        };
        let is_builtin = matches!(
            postgres_type(field),
            None | Some("int2" | "int4" | "int8" | "int2vector")
        );
        match self.driver.dialect {
            // The driver gives a column the type of its first values, and rounds or rejects the others.
            Dialect::Sqlite => format!("quote({column})"),
            // The driver returns cents.
            Dialect::Postgres if postgres_type(field) == Some("money") => {
                format!("{column}::numeric{array}::text{array}")
            }
            // A cast of an address adds its netmask.
            Dialect::Postgres if postgres_type(field) == Some("inet") => {
                if array.is_empty() {
                    format!("abbrev({column})")
                } else {
                    format!("{column}::text::text[]")
                }
            }
            // The driver returns these unsigned integers as signed ones.
            Dialect::Postgres if matches!(postgres_type(field), Some("oid" | "regproc")) => {
                format!("{column}::oid{array}::bigint{array}")
            }
            // The items of an array may be of a domain over one of those types.
            Dialect::Postgres if item.data_type().is_integer() && !is_builtin => {
                format!("{column}::text{array}")
            }
            Dialect::Postgres if file_type(item).is_none() => format!("{column}::text{array}"),
            Dialect::Postgres | Dialect::Backticks | Dialect::Standard => column,
        }
    }
}

/// The expression for a value of a cursor of this type, with its parameters.
fn parameter(driver: &Driver, cursor: &ArrowType, value: &Position) -> (String, Vec<ArrayRef>) {
    let is_date = *cursor == ArrowType::Date32;
    let has_zone = matches!(cursor, ArrowType::Timestamp(_, Some(_)));
    let array: ArrayRef = match (value, driver.parameters) {
        (Position::Integer(number), Parameters::Literals { .. }) => return (number.to_string(), Vec::new()),
        (Position::Time(at), Parameters::Literals { instant, local }) => {
            let text = format_timestamp(at.micros()).replace('T', " ").replace('Z', "");
            let literal = match text.split_once(' ') {
                Some((date, _)) if is_date => format!("CAST('{date}' AS DATE)"),
                _ if has_zone => format!("CAST('{text}+00:00' AS {instant})"),
                _ => format!("CAST('{text}' AS {local})"),
            };
            return (literal, Vec::new());
        }
        (Position::Integer(number), _) => Arc::new(Int64Array::from(vec![*number])),
        (Position::Text(text), _) => Arc::new(StringArray::from(vec![text.as_str()])),
        (Position::Time(at), _) if is_date => {
            let days = i32::try_from(at.micros().div_euclid(DAY)).unwrap_or(i32::MIN);
            Arc::new(Date32Array::from(vec![days]))
        }
        (Position::Time(at), _) => {
            let zone = has_zone.then_some("UTC");
            Arc::new(TimestampMicrosecondArray::from(vec![at.micros()]).with_timezone_opt(zone))
        }
    };
    (driver.dialect.parameter(0, array.data_type()), vec![array])
}

#[cfg(test)]
mod tests {
    use arrow_schema::TimeUnit;
    use covey_sources::database::DatabaseName;

    use super::*;

    #[test]
    fn snowflake_gets_the_zone_of_a_cursor_value_and_the_upper_case_table() {
        let driver = Driver::of(&DatabaseName::Other {
            driver: "snowflake".to_owned(),
            label: "sales".to_owned(),
        });
        let at = Position::Time(covey_files::parse_timestamp("2025-03-01T12:00:00.000001Z").unwrap());
        let literal = |cursor| parameter(driver, &cursor, &at).0;
        assert_eq!(
            literal(ArrowType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()))),
            "CAST('2025-03-01 12:00:00.000001+00:00' AS TIMESTAMP_TZ)"
        );
        assert_eq!(
            literal(ArrowType::Timestamp(TimeUnit::Nanosecond, None)),
            "CAST('2025-03-01 12:00:00.000001' AS TIMESTAMP_NTZ)"
        );
        assert_eq!(literal(ArrowType::Date32), "CAST('2025-03-01' AS DATE)");
        let sql = SqlOptions {
            table: Some("orders".to_owned()),
            ..SqlOptions::default()
        };
        assert_eq!(relations(driver, &sql).unwrap(), ["\"orders\"", "\"ORDERS\""]);
    }
}
