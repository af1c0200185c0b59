//! Reads a table or query of a SQL database (`docs/internals/design/ingestion.md`).
//!
//! A poll reads the rows after its [watermark], or all rows as a snapshot, and writes their [differences](changes) from the view. An
//! empty view is [loaded](load) without a comparison.
//!
//! Invariants: a row that the view has is not written again; nothing is deleted, and no watermark advances, unless the result was
//! read to its end.

mod changes;
mod connection;
mod decoder;
mod load;
mod result;
mod spool;
mod statement;
mod terminator;
mod watermark;
mod zone;

use std::collections::{BTreeMap, BTreeSet};

use covey_features::push::CREATED_TIME;
use covey_files::FileReadError;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::database::{self, DatabaseLogin, DatabaseName, Driver};
use covey_state::Timestamp;
use covey_state::access::project::project_of;
use covey_state::row::DELETED;
use covey_state::rows::source::{Counts, LagUnit, Source, SqlOptions};
use covey_state::time_span::MINUTE;
use serde::{Deserialize, Serialize};

use self::connection::Connection;
use self::result::QueryResult;
use self::watermark::Watermark;
use super::files::cursor::Cursor;
use super::files::follow::history::{self, Rereading};
use super::files::follow::write::{REJECTED_LINES_MAX, retain_letters};
use super::files::follow::{check_only_source, deletions, stored};
use super::session::IngestSession;
use super::{IngestError, files};

const OVERLAP_DEFAULT_MICROS: i64 = 5 * MINUTE;
/// What dead letters have in place of a file name.
const UNIT: &str = "rows";

/// The validated settings of a source.
pub(super) struct Settings {
    login: DatabaseLogin,
    driver: &'static Driver,
    /// The quoted table, or the query in parentheses. A second one is tried if the first fails.
    relations: Vec<String>,
    sql: SqlOptions,
}

/// What a reader keeps between polls.
#[derive(Default)]
pub(super) struct ReaderState {
    /// `None` unless the last poll succeeded.
    refused: Option<RefusedRows>,
    idle: Option<Connection>,
}

impl ReaderState {
    pub(super) fn disconnect(&mut self) {
        self.idle = None;
    }
}

/// The hashes of rows that were rejected or suppressed, up to [`REJECTED_LINES_MAX`]. They are not written again.
#[derive(Default, PartialEq, Eq)]
struct RefusedRows(BTreeSet<u64>);

#[derive(Default, Serialize, Deserialize)]
struct Checkpoint {
    /// The settings and column types of the last completed poll. With others, all rows are read again.
    settings: String,
    watermark: Watermark,
    /// When the last snapshot began, if the source has `snapshot_every`.
    snapshot_at: Option<Timestamp>,
    /// The declaration under which the result had a `deleted` column, by its log index.
    flagged_under: Option<u64>,
    /// Whether a completed poll has seen a row.
    is_loaded: bool,
    /// The created time of the last changes. It increases before a poll writes, which stops former readers.
    written_at: Timestamp,
    /// The [`history::declaration`] of the last completed poll, or of a load.
    #[serde(default)]
    declaration: Option<String>,
}

/// One poll.
struct Poll<'a> {
    session: &'a IngestSession,
    cursor: Cursor,
    checkpoint: Checkpoint,
    /// Whether it deletes the rows that the result lacks.
    is_snapshot: bool,
    refused_before: RefusedRows,
    /// The refused rows of this result.
    refused: RefusedRows,
}

impl Settings {
    /// Checks that this node can read the source, without connecting.
    pub(super) fn of(context: &Context, source: &Source, name: &DatabaseName) -> Result<Self, Failure> {
        database::connector().map_err(|missing| Failure::invalid("from", missing.to_string()))?;
        let sql = source.options.sql.as_deref().cloned().unwrap_or_default();
        let connection = source.options.connection.as_deref();
        let project = project_of(&source.view);
        let driver = Driver::of(name);
        Ok(Self {
            driver,
            login: context.config.database_login(name, connection, project)?,
            relations: statement::relations(driver, &sql)
                .map_err(|reason| Failure::invalid("table", reason))?,
            sql,
        })
    }

    fn overlap_micros(&self) -> i64 {
        self.sql.overlap_micros.unwrap_or(OVERLAP_DEFAULT_MICROS)
    }
}

impl RefusedRows {
    fn extend(&mut self, hashes: impl IntoIterator<Item = u64>) {
        for hash in hashes {
            if !self.is_full() {
                self.0.insert(hash);
            }
        }
    }

    fn is_full(&self) -> bool {
        self.0.len() as u64 >= REJECTED_LINES_MAX
    }

    /// The rows that have a dead letter.
    async fn stored(session: &IngestSession) -> Result<Self, Failure> {
        let mut refused = Self::default();
        retain_letters(session, |origin| {
            refused.extend([origin.position]);
            true
        })
        .await?;
        Ok(refused)
    }
}

/// Reads what has changed since the last poll.
pub(super) async fn read(
    session: &IngestSession,
    name: &DatabaseName,
    state: &mut ReaderState,
) -> Result<(), IngestError> {
    let settings = Settings::of(&session.context, &session.record.source, name)?;
    let mut is_complete = false;
    while !is_complete {
        // The checkpoint is older than the result, so a reader with a stale result cannot begin to write.
        let cursor = Cursor::load(session).await?;
        let poll = Poll {
            session,
            checkpoint: cursor.value().unwrap_or_default(),
            cursor,
            is_snapshot: false,
            refused_before: RefusedRows::default(),
            refused: RefusedRows::default(),
        };
        is_complete = Box::pin(poll.run(&settings, state)).await?;
    }
    deletions::withdraw(session).await?;
    Box::pin(reread(session, &settings)).await
}

/// Rereads history, if a user has requested that.
async fn reread(session: &IngestSession, settings: &Settings) -> Result<(), IngestError> {
    let Some(mut rereading) = Rereading::begin(session).await? else {
        return Ok(());
    };
    let mut result = QueryResult::describe(session, settings, None, session.context.clock.now()).await?;
    result.start(None).await?;
    while let Some((_, entries)) = result.next().await? {
        rereading.entries.extend(entries).await?;
    }
    let has_created_times = result
        .statement
        .columns
        .iter()
        .any(|(name, _)| name == CREATED_TIME);
    drop(result);
    rereading.finish(has_created_times).await
}

impl Poll<'_> {
    /// Returns `false` after a load that needs a comparison. A source loads only once.
    async fn run(mut self, settings: &Settings, state: &mut ReaderState) -> Result<bool, IngestError> {
        let session = self.session;
        let sql = &settings.sql;
        let started = self.session.context.clock.now();
        let mut result = QueryResult::describe(session, settings, state.idle.take(), started).await?;
        self.check_flag(&result)?;
        // Another connection may have another search path, row policies or database.
        let connection = session
            .record
            .source
            .options
            .connection
            .as_deref()
            .unwrap_or_default();
        let current = format!(
            "{} {} {} {connection}",
            session.cluster,
            files::settings(session),
            result.statement.digest()
        );
        let is_changed = self.checkpoint.settings != current;
        let known = state.refused.take();
        if is_changed {
            self.checkpoint.settings.clear();
            self.checkpoint.watermark = Watermark::default();
            self.checkpoint.snapshot_at = None;
        } else {
            self.refused_before = match known {
                Some(refused) => refused,
                None => RefusedRows::stored(session).await?,
            };
        }
        let last = self.checkpoint.snapshot_at;
        let is_due = |every: i64| last.is_none_or(|at| at.plus_micros(every) <= started);
        self.is_snapshot = sql.cursor.is_none() || sql.snapshot_every_micros.is_some_and(is_due);
        if self.is_snapshot {
            check_only_source(session).await?;
        }
        let overlap = settings.overlap_micros();
        let is_skipping = self.checkpoint.watermark.is_skipping(started, overlap);
        let start = if self.is_snapshot {
            None
        } else {
            self.checkpoint.watermark.start(started, overlap)
        };
        let is_first = !self.checkpoint.is_loaded && self.checkpoint.written_at == Timestamp::default();
        let is_load = is_first && stored::count_rows(session, 1).await? == 0;
        if is_load {
            self.checkpoint.declaration = Some(history::declaration(session));
        }
        result.start(start.as_ref()).await?;
        let counts = if is_load {
            self.load(&mut result).await?
        } else {
            Some(self.apply_changes(&mut result).await?)
        };
        let Some(counts) = counts else { return Ok(false) };
        if start.is_none() && !self.refused.is_full() && (is_changed || self.refused != self.refused_before) {
            self.cursor.check_unchanged(session).await?;
            retain_letters(session, |origin| self.refused.0.contains(&origin.position)).await?;
        } else if is_skipping || start.is_some() && sql.snapshot_every_micros.is_some() {
            self.refused.extend(std::mem::take(&mut self.refused_before.0));
        }
        for warning in result.seen.warnings(overlap) {
            session.warnings.add(warning);
        }
        self.checkpoint.watermark.advance(&result.seen, overlap);
        if self.is_snapshot {
            self.checkpoint.snapshot_at = sql.snapshot_every_micros.map(|_| started);
        }
        self.checkpoint.settings = current;
        self.checkpoint.declaration = Some(history::declaration(session));
        self.checkpoint.is_loaded |= counts.stored > 0;
        session.set_lag(0, LagUnit::Versions, None);
        self.store(counts).await?;
        state.refused = Some(self.refused);
        state.idle = result.idle;
        Ok(true)
    }

    /// Fails if the `deleted` column has disappeared, which would restore all deleted rows.
    fn check_flag(&mut self, result: &QueryResult<'_>) -> Result<(), FileReadError> {
        let declaration = self.session.record.status.declared_index;
        let has_flag = result.statement.columns.iter().any(|(name, _)| name == DELETED);
        if !has_flag && self.checkpoint.flagged_under == Some(declaration) {
            let hint =
                "restore it, map another column to it with `rename`, or remove the source and apply it again";
            return Err(FileReadError::new(
                "the result no longer has column `deleted`",
                hint,
            ));
        }
        self.checkpoint.flagged_under = has_flag.then_some(declaration);
        Ok(())
    }

    /// Chooses the created time of this poll's changes, and stops former readers.
    async fn announce(&mut self) -> Result<(), Failure> {
        let earliest = self.checkpoint.written_at.plus_micros(1);
        self.checkpoint.written_at = self.session.context.clock.now().max(earliest);
        self.store(Counts::default()).await
    }

    async fn store(&mut self, counts: Counts) -> Result<(), Failure> {
        self.cursor
            .store(self.session, (&self.checkpoint, None), counts, BTreeMap::new())
            .await
    }
}
