//! Runs a connection on its own thread, with a time limit for each call.

use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use covey_sources::database::{
    Connector, DatabaseError, DatabaseName, ErrorKind, RowStream, Session, SessionConfig, TableName,
};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::connection::{Cancel, Connection};
use crate::{driver, errors};

/// The number of canceled calls to one database that may still be running before new sessions are rejected.
const ABANDONED_MAX: usize = 4;
/// The stack size that C libraries expect.
const STACK_BYTES: usize = 8 << 20;

/// The threads of sessions that were dropped during a call.
static ABANDONED: Mutex<Vec<(DatabaseName, JoinHandle<()>)>> = Mutex::new(Vec::new());

type Call = Box<dyn FnOnce(&mut Connection) + Send>;

pub(crate) struct Adbc;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    Running,
    /// PostgreSQL would report the commit of a failed transaction as a success, so no further call is made.
    Failed,
}

struct ThreadSession {
    config: SessionConfig,
    /// Holds at most one call.
    calls: mpsc::Sender<Call>,
    cancel: watch::Receiver<Cancel>,
    thread: Option<JoinHandle<()>>,
    state: State,
    /// Its sender is dropped after the connection.
    ended: watch::Receiver<()>,
}

#[async_trait]
impl Connector for Adbc {
    async fn open(&self, config: SessionConfig) -> Result<Box<dyn Session>, DatabaseError> {
        check_abandoned(&config.login.name)?;
        let (calls, queue) = mpsc::channel::<Call>();
        let (publish, cancel) = watch::channel::<Cancel>(None);
        let (report, opened) = oneshot::channel::<Result<(), DatabaseError>>();
        let (running, ended) = watch::channel(());
        let own = config.clone();
        // Sending fails only if the session was dropped, which also ends the queue.
        let serve = move || match connect(&own, publish) {
            Ok(mut connection) => {
                let _ = report.send(Ok(()));
                for call in queue {
                    call(&mut connection);
                }
                drop(connection);
                drop(running);
            }
            Err(error) => {
                let _ = report.send(Err(error));
            }
        };
        let builder = thread::Builder::new()
            .name("database".to_owned())
            .stack_size(STACK_BYTES);
        let thread = builder
            .spawn(serve)
            .map_err(|error| DatabaseError::new(ErrorKind::Connection, error.to_string()))?;
        let mut session = ThreadSession {
            config,
            calls,
            cancel,
            thread: Some(thread),
            state: State::Running,
            ended,
        };
        session.wait(opened).await??;
        let session: Box<dyn Session> = Box::new(session);
        Ok(session)
    }
}

impl ThreadSession {
    async fn call<T, F>(&mut self, work: F) -> Result<T, DatabaseError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Connection) -> adbc_core::error::Result<T> + Send + 'static,
    {
        if self.state != State::Ready {
            return Err(closed());
        }
        let (report, done) = oneshot::channel();
        let call: Call = Box::new(move |connection: &mut Connection| {
            // An error means that the caller has stopped waiting.
            let _ = report.send(work(connection));
        });
        self.calls.send(call).map_err(|_| closed())?;
        self.state = State::Running;
        let result = self.wait(done).await?;
        result.map_err(|error| errors::convert(&error, &self.config.login))
    }

    async fn wait<T, E>(
        &mut self,
        done: oneshot::Receiver<Result<T, E>>,
    ) -> Result<Result<T, E>, DatabaseError> {
        let limit = self.config.timeout;
        let Ok(received) = tokio::time::timeout(limit, done).await else {
            return Err(DatabaseError::new(
                ErrorKind::Timeout,
                format!("no response within {} s", limit.as_secs()),
            ));
        };
        self.state = if matches!(received, Ok(Ok(_))) { State::Ready } else { State::Failed };
        received.map_err(|_| closed())
    }
}

#[async_trait]
impl Session for ThreadSession {
    async fn query(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<SchemaRef, DatabaseError> {
        let sql = sql.to_owned();
        self.call(move |it| it.query(&sql, parameters)).await
    }

    async fn next_batch(&mut self) -> Result<Option<RecordBatch>, DatabaseError> {
        self.call(Connection::next_batch).await
    }

    async fn execute(&mut self, sql: &str, parameters: Vec<ArrayRef>) -> Result<Option<i64>, DatabaseError> {
        let sql = sql.to_owned();
        self.call(move |it| it.execute(&sql, parameters)).await
    }

    async fn columns(&mut self, table: &TableName) -> Result<Option<SchemaRef>, DatabaseError> {
        let table = table.clone();
        self.call(move |it| it.columns(&table)).await
    }

    async fn create(&mut self, table: &TableName, columns: SchemaRef) -> Result<(), DatabaseError> {
        let table = table.clone();
        self.call(move |it| it.create(&table, columns)).await
    }

    async fn define(&mut self, sql: &str) -> Result<(), DatabaseError> {
        let sql = sql.to_owned();
        self.call(move |it| it.define(&sql)).await
    }

    async fn append(&mut self, table: &TableName, rows: RowStream) -> Result<(), DatabaseError> {
        let table = table.clone();
        self.call(move |it| it.append(&table, rows)).await
    }

    async fn stage(&mut self, table: &TableName, rows: RowStream) -> Result<(), DatabaseError> {
        let table = table.clone();
        self.call(move |it| it.stage(&table, rows)).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        self.call(Connection::commit).await
    }

    async fn close(self: Box<Self>) {
        let mut ended = self.ended.clone();
        let limit = self.config.timeout;
        drop(self);
        drop(tokio::time::timeout(limit, ended.changed()).await);
    }
}

impl Drop for ThreadSession {
    fn drop(&mut self) {
        if self.state != State::Running {
            return;
        }
        let handle: Cancel = self.cancel.borrow().clone();
        if let Some(handle) = handle {
            // Canceling blocks, because it connects to the database. If it fails, the call runs to its end.
            drop(thread::Builder::new().spawn(move || handle.try_cancel().is_ok()));
        }
        if let Some(thread) = self.thread.take() {
            let mut abandoned = ABANDONED.lock();
            abandoned.push((self.config.login.name.clone(), thread));
        }
    }
}

fn connect(config: &SessionConfig, cancel: watch::Sender<Cancel>) -> Result<Connection, DatabaseError> {
    let inner = driver::connect(&config.login, config.mode)?;
    Connection::new(inner, config.clone(), cancel).map_err(|error| errors::convert(&error, &config.login))
}

fn check_abandoned(name: &DatabaseName) -> Result<(), DatabaseError> {
    let mut abandoned = ABANDONED.lock();
    abandoned.retain(|(_, thread)| !thread.is_finished());
    if abandoned.iter().filter(|(other, _)| other == name).count() < ABANDONED_MAX {
        return Ok(());
    }
    let message =
        format!("{ABANDONED_MAX} canceled calls are still running; restart the node if they do not end");
    Err(DatabaseError::new(ErrorKind::Timeout, message))
}

fn closed() -> DatabaseError {
    DatabaseError::new(ErrorKind::Connection, "an earlier call has failed")
}
