//! The interface to SQL databases, which `covey-sql` implements and registers at startup.
//!
//! [`open`] returns a [`Session`]. A reader calls [`Session::query`], and then [`Session::next_batch`] until it returns `None`.
//!
//! Invariant: errors contain no secret of the connection.

mod dialect;
mod driver;

use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use arrow_array::{ArrayRef, RecordBatch, RecordBatchReader};
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use covey_files::FileReadError;
pub use covey_files::address::DatabaseName;
pub use covey_files::connection::DatabaseLogin;

pub use self::dialect::{Dialect, TableName};
pub use self::driver::{Driver, Ingestion, Names, Parameters, find_name};
use crate::MissingFeature;

static CONNECTOR: OnceLock<&'static dyn Connector> = OnceLock::new();

/// What a session may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Only queries that start with `SELECT` or `WITH`. With PostgreSQL and SQLite they are read-only. PostgreSQL keeps their tables
    /// locked against `TRUNCATE` until [`Session::commit`].
    Read,
    /// Any statement, in a transaction. Never pass it SQL that a user wrote.
    Write,
}

/// The settings of a session.
#[derive(Debug, Clone)]
pub struct SessionConfig {
    /// The database, driver and credentials.
    pub login: DatabaseLogin,
    /// What the session may do.
    pub mode: Mode,
    /// The time limit of each call.
    pub timeout: Duration,
    /// The target size of a batch. SQLite counts rows instead, one per KiB, and other drivers follow their own options.
    pub batch_bytes: usize,
}

/// Batches that a driver pulls on its own thread.
pub type RowStream = Box<dyn RecordBatchReader + Send>;

/// Opens sessions.
#[async_trait]
pub trait Connector: Sync {
    /// Loads the driver and connects.
    async fn open(&self, config: SessionConfig) -> Result<Box<dyn Session>, DatabaseError>;
}

/// A connection. Dropping it cancels the running call and rolls back. Drop it after an error, or after dropping a call's future.
#[async_trait]
pub trait Session: Send {
    /// Starts a query, and returns its columns. Read the previous result to its end first.
    ///
    /// Each parameter is an array with one value that is not null. `sql` refers to each once, in order, with [`Dialect::parameter`].
    async fn query(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<SchemaRef, DatabaseError>;

    /// The next rows of the query, or `None` at its end.
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>, DatabaseError>;

    /// Runs a statement, and returns the number of changed rows if the driver reports it. It needs [`Mode::Write`].
    async fn execute(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<Option<i64>, DatabaseError>;

    /// The columns of a table, or `None` if it does not exist.
    async fn columns(&mut self, table: &TableName) -> Result<Option<SchemaRef>, DatabaseError>;

    /// Creates a table with the driver's types for these columns. It needs [`Mode::Write`].
    async fn create(&mut self, table: &TableName, columns: SchemaRef) -> Result<(), DatabaseError>;

    /// Runs a `CREATE TABLE` statement. It commits the transaction if the driver cannot create tables in one. It needs [`Mode::Write`].
    async fn define(&mut self, sql: &str) -> Result<(), DatabaseError>;

    /// Inserts rows in one bulk ingestion. Their types must be the table's: the PostgreSQL driver does not check them. It needs
    /// [`Mode::Write`].
    async fn append(&mut self, table: &TableName, rows: RowStream) -> Result<(), DatabaseError>;

    /// Creates a temporary table with these rows. It needs [`Mode::Write`].
    async fn stage(&mut self, table: &TableName, rows: RowStream) -> Result<(), DatabaseError>;

    /// Ends the transaction. The next call starts another.
    async fn commit(&mut self) -> Result<(), DatabaseError>;

    /// Disconnects, and waits until the driver has released its files.
    async fn close(self: Box<Self>);
}

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseError {
    /// The cause.
    pub kind: ErrorKind,
    /// The details, usually from the driver.
    pub message: String,
}

/// The cause of a [`DatabaseError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The driver cannot be loaded.
    Driver,
    /// Connecting or logging in failed, or the connection was lost.
    Connection,
    /// The call exceeded its time limit.
    Timeout,
    /// The database or the driver rejected the statement.
    Statement,
}

impl DatabaseError {
    /// Creates an error. The message must have no secrets.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
        }
    }
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self.kind {
            ErrorKind::Driver => "the database driver cannot be loaded",
            ErrorKind::Connection => "the database connection failed",
            ErrorKind::Timeout => "the database timed out",
            ErrorKind::Statement => "the SQL statement failed",
        };
        write!(f, "{cause}: {}", self.message)
    }
}

impl std::error::Error for DatabaseError {}

impl From<DatabaseError> for FileReadError {
    fn from(error: DatabaseError) -> Self {
        let hint = match error.kind {
            ErrorKind::Driver => "install the ADBC driver on every node, and check --allow-driver",
            ErrorKind::Connection => "check that the database is running, and the settings of the connection",
            ErrorKind::Timeout => "check the database's load, locks and indexes",
            ErrorKind::Statement => "check the table or query, and the privileges of the database user",
        };
        Self::new(error.to_string(), hint)
    }
}

/// Sets the connector of this process. Later calls have no effect.
pub fn register(connector: &'static dyn Connector) {
    CONNECTOR.get_or_init(|| connector);
}

/// The registered connector.
///
/// # Errors
/// If this build has none.
pub fn connector() -> Result<&'static dyn Connector, MissingFeature> {
    CONNECTOR.get().copied().ok_or(MissingFeature::Sql)
}

/// Opens a session with the registered connector.
///
/// # Errors
/// If this build has none, the driver cannot be loaded or the connection fails.
pub async fn open(config: SessionConfig) -> Result<Box<dyn Session>, DatabaseError> {
    let connector = connector().map_err(|it| DatabaseError::new(ErrorKind::Driver, it.to_string()))?;
    connector.open(config).await
}
