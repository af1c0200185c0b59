//! Runs the query of a poll, and streams its rows within the memory budget.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::RecordBatch;
use arrow_schema::DataType as ArrowType;
use covey_files::{Batch, FileReadError};
use covey_runtime::memory::{Lease, LeaseOwner, Purpose};
use covey_sources::database::{DatabaseError, ErrorKind, Mode, SessionConfig};
use covey_state::rows::source::LagUnit;
use covey_state::{Timestamp, Value};
use futures::TryFutureExt as _;

use super::Settings;
use super::connection::Connection;
use super::decoder::Decoder;
use super::statement::Statement;
use super::watermark::{CursorValues, Position};
use super::zone::{self, Offsets};
use crate::sources::files::follow::entry::{Entry, RowShape, Side};
use crate::sources::session::{HEARTBEAT_INTERVAL, IngestSession};
use crate::sources::{IngestError, READER};

/// How long the database may take to return the next batch.
const CALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The target size of a batch in Arrow, and its maximum number of values and rows.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_VALUES: usize = 100_000;
const BATCH_ROWS_MAX: usize = 10_000;
/// What precedes a value in a database's error message.
const VALUE_STARTS: [&str; 4] = ["\"", "'", "DETAIL:", "CONTEXT:"];
const READING: Purpose = Purpose {
    what: "reading from this database",
    hint: "run fewer sources, or give the nodes more memory",
};

pub(super) struct QueryResult<'a> {
    session: &'a IngestSession,
    /// `None` at the end of the result, so that no transaction stays open while its rows are compared.
    connection: Option<Connection>,
    /// The connection for the next poll, once the result has ended.
    pub(super) idle: Option<Connection>,
    pub(super) statement: Statement,
    pub(super) shape: Arc<RowShape>,
    pub(super) seen: CursorValues,
    decoder: Arc<Decoder>,
    /// The rest of the driver's batch, last part first.
    parts: Vec<RecordBatch>,
    rows_read: u64,
    memory: Lease,
}

impl<'a> QueryResult<'a> {
    /// Connects, and matches the database's columns to the view.
    pub(super) async fn describe(
        session: &'a IngestSession,
        settings: &Settings,
        idle: Option<Connection>,
        started: Timestamp,
    ) -> Result<Self, IngestError> {
        let config = SessionConfig {
            login: settings.login.clone(),
            mode: Mode::Read,
            timeout: CALL_TIMEOUT,
            batch_bytes: BATCH_BYTES,
        };
        let connection = wait(
            session,
            started,
            Connection::open(idle, config, &settings.relations),
        )
        .await?;
        let selection = session.columns();
        let roles = session.roles.as_ref();
        let statement = Statement::new(settings, &connection, &session.view, roles, &selection)?;
        for name in &statement.lacking {
            let warning = format!(
                "the result has no column `{name}`, so the source leaves it unchanged, and null in new events"
            );
            session.warnings.add(&warning);
        }
        let decoder = Decoder::new(
            &statement,
            &selection.types,
            &session.record.source.options.file_options,
        )?;
        let options = crate::sources::file_options(&session.record.source)?;
        if connection.offsets != Offsets::default()
            && let Some(warning) = zone::warning(&statement, &selection.types, &options)
        {
            session.warnings.add(&warning);
        }
        let cursor_options = zone::options_of(&options, statement.cursor_column());
        let seen = CursorValues {
            started,
            offsets: Offsets::of_cursor(
                cursor_options,
                connection.offsets,
                started,
                settings.overlap_micros(),
            ),
            is_local: statement.cursor().is_some_and(zone::is_local),
            has_dates: statement
                .cursor()
                .is_some_and(|it| *it.data_type() == ArrowType::Date32),
            ..CursorValues::default()
        };
        Ok(Self {
            session,
            connection: Some(connection),
            idle: None,
            statement,
            shape: Arc::new(RowShape::new(session, started)),
            seen,
            decoder: Arc::new(decoder),
            parts: Vec::new(),
            rows_read: 0,
            memory: session
                .context
                .memory
                .requests
                .reserve(LeaseOwner::unique(READER), READING, 0)?,
        })
    }

    /// Queries the rows after a cursor value, or all rows.
    pub(super) async fn start(&mut self, start: Option<&Position>) -> Result<(), IngestError> {
        let (sql, parameters) = self.statement.select(start);
        self.seen.start = start.cloned();
        let connection = self.connection.as_mut().expect("a result starts before it ends");
        wait_for_rows(
            self.session,
            self.seen.started,
            connection.session.query(&sql, parameters),
        )
        .await?;
        Ok(())
    }

    /// The next rows with their entries, or `None` at the end. A result has no stable order, so a row's line is its hash.
    pub(super) async fn next(&mut self) -> Result<Option<(Batch, Vec<Entry>)>, IngestError> {
        while self.parts.is_empty() && self.connection.is_some() {
            self.fetch().await?;
        }
        let Some(records) = self.parts.pop() else {
            return Ok(None);
        };
        let decoder = Arc::clone(&self.decoder);
        let shape = Arc::clone(&self.shape);
        let derived = self.session.derived_columns();
        let warnings = self.session.warnings.clone();
        let first = self.rows_read;
        let now = self.seen.started;
        let horizon = acceptance_horizon(self.session, now);
        self.rows_read += records.num_rows() as u64;
        let decoded = self.session.context.compute.run(move || {
            let (mut batch, notes) = decoder.rows(&records, first)?;
            for note in &notes {
                warnings.add(note);
            }
            derived.complete(&mut batch.names, &mut batch.columns);
            let entries = shape.entries(&batch, Side::Added, 0);
            for (location, entry) in batch.locations.iter_mut().zip(&entries) {
                location.line = row_hash(entry, horizon);
            }
            Ok::<_, FileReadError>((batch, entries, decoder.cursors(&records)?))
        });
        let (batch, entries, cursors) = decoded.await?;
        for value in cursors {
            self.seen.add(value)?;
        }
        if first > 0 {
            report_lag(self.session, now).await?;
        }
        Ok(Some((batch, entries)))
    }

    async fn fetch(&mut self) -> Result<(), IngestError> {
        let Some(mut connection) = self.connection.take() else {
            return Ok(());
        };
        let Some(records) =
            wait_for_rows(self.session, self.seen.started, connection.session.next_batch()).await?
        else {
            return self.finish(connection).await;
        };
        self.connection = Some(connection);
        let rows = records.num_rows();
        let columns = records.num_columns();
        let bytes = records.get_array_memory_size();
        let step = (BATCH_VALUES / columns)
            .min(rows / (bytes / BATCH_BYTES).max(1))
            .clamp(1, BATCH_ROWS_MAX);
        let decoded = step * (columns * size_of::<Value>() + 2 * size_of::<Entry>());
        self.memory.resize(READING, (3 * bytes + decoded) as u64)?;
        let offsets = (0..rows).step_by(step).rev();
        self.parts
            .extend(offsets.map(|offset| records.slice(offset, step.min(rows - offset))));
        Ok(())
    }

    /// Ends the result. If an integer cursor has no new values, checks that it has not gone back.
    async fn finish(&mut self, mut connection: Connection) -> Result<(), IngestError> {
        let session = self.session;
        let started = self.seen.started;
        self.seen.finished = session.context.clock.now();
        if let Some(Position::Integer(start)) = self.seen.start
            && self.seen.largest.is_none()
            && let Some(sql) = self.statement.select_largest()
        {
            wait_for_rows(session, started, connection.session.query(&sql, Vec::new())).await?;
            let mut values = Vec::new();
            while let Some(records) = wait_for_rows(session, started, connection.session.next_batch()).await?
            {
                values.extend(self.decoder.cursor_values(records.column(0).as_ref())?);
            }
            self.seen.has_regressed =
                !matches!(values.as_slice(), [Value::Int64(largest)] if *largest >= start);
        }
        let pause = Duration::from_micros(session.record.source.every_micros.unsigned_abs());
        self.idle = connection.release(pause).await;
        Ok(())
    }
}

/// The latest time that every group accepts. This node's clock and a leader's may each be off by the allowed skew.
fn acceptance_horizon(session: &IngestSession, now: Timestamp) -> Timestamp {
    let margin = i64::try_from(2 * session.context.config.max_clock_skew.as_micros()).unwrap_or(0);
    now.plus_micros(session.view.definition.future_tolerance_micros - margin)
}

/// Identifies a row by its values. It changes when `horizon` passes the row's times, so a row that was rejected as too early is retried.
fn row_hash(entry: &Entry, horizon: Timestamp) -> u64 {
    let bytes = entry
        .digest
        .as_bytes()
        .first_chunk::<8>()
        .expect("a digest has 32 bytes");
    (u64::from_le_bytes(*bytes) >> 1) ^ u64::from(entry.times.0.max(entry.times.1) > Some(horizon))
}

/// Waits for the database, and reports meanwhile that the reader is alive.
async fn wait<T>(
    session: &IngestSession,
    started: Timestamp,
    call: impl Future<Output = Result<T, DatabaseError>>,
) -> Result<T, IngestError> {
    let mut call = pin!(call);
    loop {
        if let Ok(result) = tokio::time::timeout(HEARTBEAT_INTERVAL, &mut call).await {
            return result.map_err(|error| IngestError::External(error.into()));
        }
        report_lag(session, started).await?;
    }
}

/// Like [`wait`], for a call whose error can quote a row. Users without access to PII can read a source's status.
async fn wait_for_rows<T>(
    session: &IngestSession,
    started: Timestamp,
    call: impl Future<Output = Result<T, DatabaseError>>,
) -> Result<T, IngestError> {
    let hide_values = |mut error: DatabaseError| {
        let starts = VALUE_STARTS.into_iter().filter_map(|it| error.message.find(it));
        if let Some(start) = starts.min()
            && error.kind == ErrorKind::Statement
            && session.context.control.current().has_pii()
        {
            error.message.truncate(start);
            error
                .message
                .push_str("(hidden, because it may contain PII; run the query in the database to see it)");
        }
        error
    };
    wait(session, started, call.map_err(hide_values)).await
}

async fn report_lag(session: &IngestSession, started: Timestamp) -> Result<(), IngestError> {
    session.set_lag(1, LagUnit::Versions, Some(started));
    Ok(session.heartbeat().await?)
}
