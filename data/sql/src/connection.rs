//! The blocking calls of a session, and what they need from each driver.

use std::sync::Arc;

use adbc_core::error::{Error, Result, Status};
use adbc_core::options::{IngestMode, OptionConnection, OptionStatement};
use adbc_core::{CancelHandle, Connection as _, Optionable as _, Statement as _};
use adbc_driver_manager::{ManagedConnection, ManagedStatement};
use arrow_array::{ArrayRef, RecordBatch, RecordBatchReader, StringArray};
use arrow_schema::SchemaRef;
use covey_sources::database::{Dialect, Driver, Mode, Parameters, RowStream, SessionConfig, TableName};
use tokio::sync::watch;

/// The assumed size of a row, for the SQLite driver's batch size.
const SQLITE_ROW_BYTES: usize = 1024;

/// Cancels the newest statement.
pub(crate) type Cancel = Option<Arc<dyn CancelHandle>>;

pub(crate) struct Connection {
    /// The result that is being read. It must be dropped before its statement.
    result: Option<(Box<dyn RecordBatchReader + Send>, ManagedStatement)>,
    inner: ManagedConnection,
    config: SessionConfig,
    driver: &'static Driver,
    dialect: Dialect,
    has_begun: bool,
    cancel: watch::Sender<Cancel>,
}

impl Connection {
    pub(crate) fn new(
        inner: ManagedConnection,
        config: SessionConfig,
        cancel: watch::Sender<Cancel>,
    ) -> Result<Self> {
        let driver = Driver::of(&config.login.name);
        let dialect = driver.dialect;
        let mut this = Self {
            result: None,
            inner,
            config,
            driver,
            dialect,
            has_begun: false,
            cancel,
        };
        if dialect == Dialect::Sqlite {
            let millis = i32::try_from(this.config.timeout.as_millis()).unwrap_or(i32::MAX);
            this.run(&format!("PRAGMA busy_timeout = {millis}"))?;
        }
        if this.has_transactions() {
            this.set_auto_commit("false").map_err(|mut error| {
                error
                    .message
                    .insert_str(0, "the driver cannot begin a transaction: ");
                error
            })?;
        } else {
            // Most drivers lack this option, and then only the privileges of the database user apply.
            let _ = this.inner.set_option(OptionConnection::ReadOnly, "true".into());
        }
        Ok(this)
    }

    pub(crate) fn query(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<SchemaRef> {
        if self.config.mode == Mode::Read && !is_query(sql, self.dialect) {
            return Err(invalid(
                "only a single query that starts with SELECT or WITH is allowed",
            ));
        }
        let mut statement = self.prepare(sql, parameters)?;
        let bytes = self.config.batch_bytes;
        let size = match self.dialect {
            Dialect::Postgres => Some(("adbc.postgresql.batch_size_hint_bytes", bytes)),
            Dialect::Sqlite => Some(("adbc.sqlite.query.batch_rows", bytes / SQLITE_ROW_BYTES)),
            Dialect::Backticks | Dialect::Standard => None,
        };
        if let Some((option, size)) = size {
            statement.set_option(OptionStatement::from(option), size.max(1).to_string().into())?;
        }
        let reader = statement.execute()?;
        let schema = reader.schema();
        self.result = Some((reader, statement));
        Ok(schema)
    }

    pub(crate) fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        if let Some((reader, _)) = &mut self.result {
            for batch in reader {
                let batch = batch?;
                if batch.num_rows() == 0 {
                    continue;
                }
                // Imported arrays are unchecked, and a SQLite string can hold any bytes.
                for column in batch.columns() {
                    arrow_array::Array::to_data(column).validate_full()?;
                }
                return Ok(Some(batch));
            }
        }
        self.result = None;
        Ok(None)
    }

    pub(crate) fn execute(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<Option<i64>> {
        self.require_write()?;
        self.prepare(sql, parameters)?.execute_update()
    }

    pub(crate) fn columns(&mut self, table: &TableName) -> Result<Option<SchemaRef>> {
        let quoted = self.dialect.table(table);
        let parameter = self.dialect.parameter(0, &arrow_schema::DataType::Utf8);
        let schema = table.schema.as_deref();
        let (lookup, names) = match (self.dialect, self.driver.table_lookup) {
            (_, Some(lookup)) => (lookup.to_owned(), vec![schema.unwrap_or_default(), &table.name]),
            (Dialect::Postgres, None) => (
                format!("SELECT 1 WHERE to_regclass({parameter}) IS NOT NULL"),
                vec![quoted.as_str()],
            ),
            (Dialect::Sqlite, None) => (
                format!("SELECT 1 FROM pragma_table_info({parameter})"),
                vec![table.name.as_str()],
            ),
            (Dialect::Backticks | Dialect::Standard, None) => {
                return match self.inner.get_table_schema(None, schema, &table.name) {
                    Err(error) if error.status == Status::NotFound => Ok(None),
                    found => Ok(Some(Arc::new(found?))),
                };
            }
        };
        let array = |name: &str| Arc::new(StringArray::from(vec![name])) as ArrayRef;
        self.query(&lookup, names.into_iter().map(array).collect())?;
        if self.drain()? == 0 {
            return Ok(None);
        }
        let columns = self.query(&format!("SELECT * FROM {quoted} WHERE 1 = 0"), Vec::new())?;
        self.drain()?;
        Ok(Some(columns))
    }

    pub(crate) fn create(&mut self, table: &TableName, columns: SchemaRef) -> Result<()> {
        self.change_schema(|this| {
            let mut statement = this.ingestion(table, IngestMode::Create)?;
            statement.bind(RecordBatch::new_empty(columns))?;
            statement.execute_update().map(drop)
        })
    }

    pub(crate) fn define(&mut self, sql: &str) -> Result<()> {
        self.change_schema(|this| this.execute(sql, Vec::new()).map(drop))
    }

    pub(crate) fn append(&mut self, table: &TableName, rows: RowStream) -> Result<()> {
        let mut statement = self.ingestion(table, IngestMode::Append)?;
        statement.bind_stream(rows)?;
        statement.execute_update().map(drop)
    }

    pub(crate) fn stage(&mut self, table: &TableName, rows: RowStream) -> Result<()> {
        self.change_schema(|this| {
            let mut statement = this.ingestion(table, IngestMode::Create)?;
            statement.set_option(OptionStatement::Temporary, "true".into())?;
            statement.bind_stream(rows)?;
            statement.execute_update().map(drop)
        })
    }

    pub(crate) fn commit(&mut self) -> Result<()> {
        self.result = None;
        if !std::mem::take(&mut self.has_begun) || !self.has_transactions() {
            return Ok(());
        }
        match self.config.mode {
            // This also undoes any setting that a query has changed.
            Mode::Read => self.inner.rollback()?,
            Mode::Write => return self.inner.commit(),
        }
        if self.dialect == Dialect::Postgres {
            // After a rollback, versions of the driver begin the next transaction at once, on demand or never.
            self.set_auto_commit("true")?;
        }
        Ok(())
    }

    fn ingestion(&mut self, table: &TableName, mode: IngestMode) -> Result<ManagedStatement> {
        self.require_write()?;
        self.begin()?;
        let mut statement = self.statement()?;
        statement.set_option(OptionStatement::TargetTable, table.name.as_str().into())?;
        if let Some(schema) = &table.schema {
            statement.set_option(OptionStatement::TargetDbSchema, schema.as_str().into())?;
        }
        statement.set_option(OptionStatement::IngestMode, mode.into())?;
        Ok(statement)
    }

    /// Creates a table, between two transactions if the database cannot do so in one.
    fn change_schema(&mut self, change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        if self.driver.creates_in_transactions {
            return change(self);
        }
        self.require_write()?;
        self.commit()?;
        self.set_auto_commit("true")?;
        change(self)?;
        self.set_auto_commit("false")
    }

    fn set_auto_commit(&mut self, value: &str) -> Result<()> {
        self.inner.set_option(OptionConnection::AutoCommit, value.into())
    }

    fn has_transactions(&self) -> bool {
        self.config.mode == Mode::Write || matches!(self.dialect, Dialect::Postgres | Dialect::Sqlite)
    }

    fn require_write(&self) -> Result<()> {
        match self.config.mode {
            Mode::Read => Err(invalid("the session is read-only")),
            Mode::Write => Ok(()),
        }
    }

    /// Sets up the transaction that the driver starts, whatever the database's defaults are.
    fn begin(&mut self) -> Result<()> {
        self.result = None;
        if std::mem::replace(&mut self.has_begun, true) {
            return Ok(());
        }
        match (self.dialect, self.config.mode) {
            (Dialect::Postgres, Mode::Read) => {
                self.set_auto_commit("false")?;
                // A snapshot from before a wait for a lock would see a table that was truncated or swapped meanwhile as empty.
                self.run("SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ ONLY")?;
                // Parameters pass through strings, which must be exact.
                self.run("SET LOCAL DateStyle = ISO")?;
                self.run("SET LOCAL extra_float_digits = 3")
            }
            (Dialect::Postgres, Mode::Write) => {
                // After waiting for a lock, a statement must see what its holder has committed.
                self.run("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")?;
                // These release the locks of a node that is frozen or cut off.
                let millis = self.config.timeout.as_millis();
                self.run(&format!("SET LOCAL statement_timeout = {millis}"))?;
                self.run(&format!(
                    "SET LOCAL idle_in_transaction_session_timeout = {millis}"
                ))
            }
            (Dialect::Sqlite, Mode::Write) => {
                // The driver's deferred transaction would fail instead of waiting for another writer.
                self.run("COMMIT")?;
                self.run("BEGIN IMMEDIATE")
            }
            (Dialect::Sqlite, Mode::Read) | (Dialect::Backticks | Dialect::Standard, _) => Ok(()),
        }
    }

    /// A statement in the transaction. See [`Dialect::parameter`] for how parameters reach PostgreSQL.
    fn prepare(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<ManagedStatement> {
        self.begin()?;
        if self.dialect != Dialect::Postgres {
            return self.bound(sql, parameters);
        }
        for (position, value) in parameters.into_iter().enumerate() {
            let set = format!(
                "SELECT set_config('{}', $1::text, true)",
                Dialect::setting(position)
            );
            self.bound(&set, vec![value])?.execute_update()?;
        }
        self.bound(sql, Vec::new())
    }

    fn bound(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<ManagedStatement> {
        let mut statement = self.statement()?;
        statement.set_sql_query(sql)?;
        if !parameters.is_empty() {
            if self.driver.parameters == Parameters::Prepared {
                statement.prepare()?;
            }
            let named = parameters
                .into_iter()
                .enumerate()
                .map(|(position, value)| (position.to_string(), value));
            statement.bind(RecordBatch::try_from_iter(named)?)?;
        }
        Ok(statement)
    }

    fn statement(&mut self) -> Result<ManagedStatement> {
        let statement = self.inner.new_statement()?;
        let handle: Arc<dyn CancelHandle> = Arc::from(statement.get_cancel_handle());
        self.cancel
            .send(Some(handle))
            .map_err(|_| invalid("the session is closed"))?;
        Ok(statement)
    }

    fn run(&mut self, sql: &str) -> Result<()> {
        self.bound(sql, Vec::new())?.execute_update().map(drop)
    }

    /// Reads the result to its end, and returns its number of rows.
    fn drain(&mut self) -> Result<usize> {
        let mut rows = 0;
        while let Some(batch) = self.next_batch()? {
            rows += batch.num_rows();
        }
        Ok(rows)
    }
}

/// Whether `sql` is one query. That excludes `ATTACH`, `VACUUM INTO` and `COPY`, which open files even in a read-only transaction.
///
/// The PostgreSQL driver rejects a second statement, and the SQLite driver ignores it. Others might run it.
fn is_query(sql: &str, dialect: Dialect) -> bool {
    let mut words = sql.trim_start().split(|it: char| !it.is_ascii_alphabetic());
    let first = words.next().unwrap_or_default();
    let is_single = matches!(dialect, Dialect::Postgres | Dialect::Sqlite) || !sql.contains(';');
    is_single && (first.eq_ignore_ascii_case("select") || first.eq_ignore_ascii_case("with"))
}

fn invalid(message: &str) -> Error {
    Error::with_message_and_status(message, Status::InvalidArguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_runs_only_single_queries() {
        assert!(is_query("\n select ';'", Dialect::Sqlite));
        assert!(is_query(
            "WITH a AS (SELECT 1) SELECT * FROM a",
            Dialect::Standard
        ));
        assert!(!is_query("SELECT 1; DROP TABLE a", Dialect::Standard));
        for sql in ["ATTACH 'a' AS a", "VACUUM INTO 'a'", "/* SELECT */ PRAGMA a", ""] {
            assert!(!is_query(sql, Dialect::Sqlite), "{sql}");
        }
    }
}
