//! The in-memory database for one query. The query cannot modify the database or any file.

use std::collections::BTreeSet;
use std::time::Instant;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, number};
use covey_files::{format_timestamp, to_json};
use covey_state::Value;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::{Value as Stored, ValueRef};
use rusqlite::{Connection, Error, ErrorCode, Statement, params_from_iter};
use serde_json::Value as Json;

/// SQLite steps between deadline checks.
const DEADLINE_CHECK_STEPS: i32 = 10_000;
/// The largest string that a query can produce, in bytes.
const TEXT_BYTES_MAX: i32 = 16 << 20;

/// The name prefix for a view whose latest rows are not loaded yet. No real name starts with it.
const PLACEHOLDER_PREFIX: &str = "wanted ";

/// What a table holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SqlTableKind {
    Newest,
    History,
    DeadLetters,
    Datasets,
}

impl SqlTableKind {
    const ALL: [Self; 4] = [Self::Newest, Self::History, Self::DeadLetters, Self::Datasets];

    /// Its schema in queries.
    const fn schema(self) -> &'static str {
        match self {
            Self::Newest => "main",
            Self::History => "history",
            Self::DeadLetters => "dead_letters",
            Self::Datasets => "datasets",
        }
    }
}

/// A table referenced by a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TableName {
    pub(super) kind: SqlTableKind,
    pub(super) name: String,
}

pub(super) struct Database {
    connection: Connection,
    /// The row limit and the current row count.
    rows: (u64, u64),
}

impl Database {
    pub(super) fn new(rows_max: u64, deadline: Instant) -> Result<Self, CliError> {
        let mut connection = Connection::open_in_memory().map_err(query_error)?;
        for kind in &SqlTableKind::ALL[1..] {
            connection
                .execute_batch(&format!("attach ':memory:' as {}", kind.schema()))
                .map_err(query_error)?;
        }
        connection
            .execute_batch("pragma temp_store = memory")
            .map_err(query_error)?;
        // These functions create their virtual tables on first use, which a query is not allowed to do.
        connection
            .query_row("select count(*) from json_each(1), json_tree(1)", [], |_| Ok(()))
            .map_err(query_error)?;
        // Otherwise SQLite treats an unknown double-quoted name as a string literal.
        connection
            .set_db_config(rusqlite::config::DbConfig::SQLITE_DBCONFIG_DQS_DML, false)
            .map_err(query_error)?;
        connection
            .set_limit(Limit::SQLITE_LIMIT_LENGTH, TEXT_BYTES_MAX)
            .map_err(query_error)?;
        connection
            .progress_handler(DEADLINE_CHECK_STEPS, Some(move || Instant::now() >= deadline))
            .map_err(query_error)?;
        Ok(Self {
            connection,
            rows: (rows_max, 0),
        })
    }

    /// The next referenced table that is not loaded yet.
    pub(super) fn missing(&mut self, query: &str) -> Result<Option<TableName>, CliError> {
        let prepared = self.prepare(query).map(drop);
        self.connection
            .authorizer(None::<fn(AuthContext<'_>) -> Authorization>)
            .map_err(query_error)?;
        let Err(error) = prepared else {
            return Ok(None);
        };
        let text = message(&error).to_lowercase();
        let Some(reference) = text.strip_prefix("no such table: ") else {
            return Err(query_error(error));
        };
        let in_schema =
            |kind: SqlTableKind| Some((kind, reference.strip_prefix(kind.schema())?.strip_prefix('.')?));
        let found = SqlTableKind::ALL.into_iter().find_map(in_schema);
        let (kind, name) = found.unwrap_or((SqlTableKind::Newest, reference));
        let name = name.strip_prefix(PLACEHOLDER_PREFIX).unwrap_or(name).to_owned();
        // SQLite reports an unknown schema and a quoted name with a dot alike.
        if found.is_none() && name.contains('.') && !query.to_lowercase().contains(&quoted(&name)) {
            let hint = "use VIEW, history.VIEW, dead_letters.VIEW or datasets.NAME; write a shared view as \"PROJECT.VIEW\"";
            return Err(CliError::rejected(
                format!("there is no table `{reference}`"),
                hint,
            ));
        }
        Ok(Some(TableName { kind, name }))
    }

    /// Creates a table. SQLite would resolve the unqualified name to it, so a placeholder view over a missing table shadows that
    /// name.
    pub(super) fn create(&self, table: &TableName, columns: &[String]) -> Result<(), CliError> {
        let name = quoted(&table.name);
        let placeholder = quoted(&format!("{PLACEHOLDER_PREFIX}{}", table.name));
        let shadow = match table.kind {
            SqlTableKind::Newest => format!("drop view if exists main.{name}"),
            SqlTableKind::History | SqlTableKind::DeadLetters | SqlTableKind::Datasets => {
                format!("create view if not exists main.{name} as select * from {placeholder}")
            }
        };
        let statements = format!(
            "{shadow}; create table {} ({})",
            table.quoted(),
            quoted_list(columns)
        );
        self.connection.execute_batch(&statements).map_err(query_error)
    }

    /// Inserts rows, given as a subset of the table's columns.
    pub(super) fn insert(
        &mut self,
        table: &TableName,
        names: &[String],
        columns: &[Vec<Value>],
    ) -> Result<(), CliError> {
        let rows = columns.first().map_or(0, Vec::len);
        self.rows.1 += rows as u64;
        if self.rows.1 > self.rows.0 {
            let message = format!("the tables of the query have more than {} rows", self.rows.0);
            return Err(CliError::rejected(
                message,
                "read fewer with --from and --until, or allow more with --max-rows",
            ));
        }
        let placeholders = vec!["?"; names.len()].join(", ");
        let statement = format!(
            "insert into {} ({}) values ({placeholders})",
            table.quoted(),
            quoted_list(names)
        );
        let transaction = self.connection.transaction().map_err(query_error)?;
        let mut insert = transaction.prepare(&statement).map_err(query_error)?;
        for row in 0..rows {
            insert
                .execute(params_from_iter(
                    columns.iter().map(|column| to_sqlite(&column[row])),
                ))
                .map_err(query_error)?;
        }
        drop(insert);
        transaction.commit().map_err(query_error)
    }

    /// Runs the query. Returns up to `limit` rows and whether there are more.
    pub(super) fn run_query(mut self, query: &str, limit: usize) -> Result<(Listing, bool), CliError> {
        let mut statement = self.prepare(query).map_err(query_error)?;
        let names = distinct(statement.column_names());
        let width = names.len();
        let mut listing = Listing::with_headers(names);
        let mut rows = statement.query([]).map_err(query_error)?;
        while let Some(row) = rows.next().map_err(query_error)? {
            if listing.len() == limit {
                return Ok((listing, true));
            }
            listing.row((0..width).map(|column| sqlite_to_json(row.get_ref_unwrap(column))));
        }
        Ok((listing, false))
    }

    /// Compiles a query. From now on the database can only be read.
    fn prepare(&mut self, query: &str) -> Result<Statement<'_>, Error> {
        let read_only = |context: AuthContext<'_>| match context.action {
            AuthAction::Select
            | AuthAction::Read { .. }
            | AuthAction::Function { .. }
            | AuthAction::Recursive => Authorization::Allow,
            _ => Authorization::Deny,
        };
        self.connection.authorizer(Some(read_only))?;
        let statement = self.connection.prepare(query)?;
        if statement.readonly() && statement.column_count() > 0 {
            Ok(statement)
        } else {
            Err(Error::InvalidQuery)
        }
    }
}

impl TableName {
    fn quoted(&self) -> String {
        format!("{}.{}", self.kind.schema(), quoted(&self.name))
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn quoted_list(names: &[String]) -> String {
    names
        .iter()
        .map(|name| quoted(name))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Makes column names unique for use as JSON keys: a join's second `amount` becomes `amount:2`.
fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut used = BTreeSet::new();
    let free = |name: &str| {
        let others = (2..).map(|number: u32| format!("{name}:{number}"));
        let mut candidates = [name.to_owned()].into_iter().chain(others);
        candidates
            .find(|name| used.insert(name.clone()))
            .unwrap_or_default()
    };
    names.map(free).collect()
}

/// Timestamps use the format of SQLite's date functions, which also sorts chronologically.
fn to_sqlite(value: &Value) -> Stored {
    match value {
        Value::Null => Stored::Null,
        Value::Bool(flag) => Stored::Integer((*flag).into()),
        Value::Int64(number) => Stored::Integer(*number),
        Value::Int32(number) => Stored::Integer((*number).into()),
        Value::Float64(number) => Stored::Real(*number),
        Value::Float32(number) => Stored::Real((*number).into()),
        Value::Timestamp(at) => {
            Stored::Text(format_timestamp(at.micros()).replace('T', " ").replace('Z', ""))
        }
        Value::Bytes(bytes) => Stored::Blob(bytes.to_vec()),
        Value::String(_) | Value::Date(_) | Value::Vector(_) | Value::List(_) => match to_json(value) {
            Json::String(text) => Stored::Text(text),
            other => Stored::Text(other.to_string()),
        },
    }
}

fn sqlite_to_json(value: ValueRef<'_>) -> Json {
    match value {
        ValueRef::Null => Json::Null,
        ValueRef::Integer(integer) => integer.into(),
        ValueRef::Real(real) => number(real),
        ValueRef::Text(text) => String::from_utf8_lossy(text).into(),
        ValueRef::Blob(bytes) => to_json(&Value::Bytes(bytes.into())),
    }
}

fn message(error: &Error) -> String {
    match error {
        Error::SqlInputError { msg, .. } => msg.clone(),
        other => other.to_string(),
    }
}

/// The error for a query that exceeded its deadline.
pub(super) fn timeout_error() -> CliError {
    let hint = "read fewer rows with --from and --until, or allow more time with --timeout";
    CliError::rejected("the query timed out", hint)
}

fn query_error(error: Error) -> CliError {
    match (&error, error.sqlite_error_code()) {
        (_, Some(ErrorCode::OperationInterrupted)) => timeout_error(),
        (Error::InvalidQuery | Error::MultipleStatement, _)
        | (_, Some(ErrorCode::AuthorizationForStatementDenied)) => {
            CliError::rejected("only a single read-only query is allowed", "pass one `select`")
        }
        (_, _) => CliError::rejected(
            format!("query failed: {}", message(&error)),
            "correct it; the dialect is SQLite's",
        ),
    }
}
