//! Builds the statements of a poll. Identifiers are quoted, and cursor values are parameters. Pure.

use std::sync::Arc;

use arrow_array::{ArrayRef, Int64Array, StringArray, TimestampMicrosecondArray};
use arrow_schema::{DataType as ArrowType, Field, Schema};
use covey_files::{ColumnSelection, EVENT_TIME, FileReadError, file_type};
use covey_runtime::control::EventRoles;
use covey_sources::database::{Dialect, TableName};
use covey_state::catalog::InstalledView;
use covey_state::rows::source::SqlOptions;
use covey_state::{DataType, Digest};

use super::watermark::Position;
use super::{Settings, terminator};

/// Selects the view's columns, followed by the cursor.
#[derive(Clone)]
pub(super) struct Statement {
    pub(super) dialect: Dialect,
    relation: String,
    /// Each column's name in the view, and its field in the database.
    pub(super) columns: Vec<(String, Field)>,
    cursor: Option<Field>,
    /// The view's columns that the result unexpectedly lacks. Only a stream with roles accepts that.
    pub(super) lacking: Vec<String>,
}

/// The table or query, for a `FROM` clause.
pub(super) fn relation(dialect: Dialect, sql: &SqlOptions) -> Result<String, String> {
    match (&sql.table, &sql.query) {
        (Some(table), None) => Ok(dialect.table(&table.parse::<TableName>()?)),
        // The query may end with a comment.
        (None, Some(query)) => Ok(format!("(\n{}\n)", terminator::strip(dialect, query))),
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
        schema: &Schema,
        view: &InstalledView,
        roles: Option<&EventRoles>,
        selection: &ColumnSelection,
    ) -> Result<Self, FileReadError> {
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
        let dialect = Dialect::of(&settings.login.name);
        let mut cursor = None;
        if let Some(name) = &settings.sql.cursor {
            let field = schema
                .field_with_name(name)
                .map_err(|_| missing(name, "set `cursor` to one of them"))?;
            let is_time = matches!(field.data_type(), ArrowType::Timestamp(..));
            if dialect != Dialect::Sqlite && !is_time && file_type(field) != Some(DataType::Int64) {
                let message = format!("cursor `{name}` is neither an integer nor a timestamp");
                return Err(FileReadError::new(
                    message,
                    "choose another column, or cast it in a `query`",
                ));
            }
            cursor = Some(field.clone());
        }
        Ok(Self {
            dialect,
            relation: settings.relation.clone(),
            columns,
            cursor,
            lacking,
        })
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
            .map(|(index, field)| format!("{} AS c{index}", self.expression(field)));
        let all = format!(
            "SELECT {} FROM {} q",
            columns.collect::<Vec<_>>().join(", "),
            self.relation
        );
        let Some((field, start)) = self.cursor.as_ref().zip(start) else {
            return (all, Vec::new());
        };
        let value: ArrayRef = match start {
            Position::Integer(number) => Arc::new(Int64Array::from(vec![*number])),
            Position::Text(text) => Arc::new(StringArray::from(vec![text.as_str()])),
            Position::Time(at) => {
                let zone = matches!(field.data_type(), ArrowType::Timestamp(_, Some(_))).then_some("UTC");
                Arc::new(TimestampMicrosecondArray::from(vec![at.micros()]).with_timezone_opt(zone))
            }
        };
        let cursor = self.column(field);
        let parameter = self.dialect.parameter(0, value.data_type());
        // With `OR`, SQLite scans the whole table if the cursor is declared `NOT NULL`.
        let or = if self.dialect == Dialect::Sqlite {
            format!("UNION ALL {all} WHERE")
        } else {
            "OR".to_owned()
        };
        let mut sql = format!("{all} WHERE {cursor} > {parameter} {or} {cursor} IS NULL");
        let mut values = vec![value];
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
        Some(format!(
            "SELECT max({}) FROM {} q",
            self.column(self.cursor.as_ref()?),
            self.relation
        ))
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        self.columns.iter().map(|(_, field)| field).chain(&self.cursor)
    }

    fn column(&self, field: &Field) -> String {
        format!("q.{}", self.dialect.quote(field.name()))
    }

    /// Selects a column in a form that its driver returns exactly.
    fn expression(&self, field: &Field) -> String {
        let column = self.column(field);
        let (item, array): (&Field, &str) = match field.data_type() {
            ArrowType::List(item) => (item.as_ref(), "[]"),
            _ => (field, ""),
        };
        match self.dialect {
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
            Dialect::Postgres if file_type(item).is_none() => format!("{column}::text{array}"),
            Dialect::Postgres | Dialect::Backticks | Dialect::Standard => column,
        }
    }
}
