//! Follow mode: keeps a view equal to a table, by writing the table's changes as corrections and deletions.
//!
//! A pass moves the view to one snapshot. It [compares](compare) rows by entity and event key, records the snapshot and one
//! created time in the cursor, and only then [writes](mod@write). Invariants: an interrupted pass is completed before the next
//! one begins, so a late write by a former reader only repeats a stored version; if that is impossible, or the table's history
//! does not explain the view, the whole table is compared with the whole view.

pub(in crate::sources) mod compare;
pub(in crate::sources) mod decide;
pub(in crate::sources) mod deletions;
pub(in crate::sources) mod entry;
pub(in crate::sources) mod history;
pub(in crate::sources) mod stored;
pub(in crate::sources) mod write;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_features::push::CREATED_TIME;
use covey_files::FileReadError;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_sources::{Commit, CommitKind, Snapshot, Table, TableVersion};
use covey_state::Timestamp;
use covey_state::rows::source::{Counts, LagUnit};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::compare::Comparison;
use self::decide::{Scope, Summary};
use self::history::Rereading;
use self::write::{NewRows, Rejected, Timing};
use super::cursor::Cursor;
use super::{NetChange, no_table_error, reserve_commits, settings};
use crate::sources::session::IngestSession;
use crate::sources::{IngestError, READER, status};

/// A poll that fails may have read the whole table. The next attempt waits this many times as long, up to a maximum.
const RETRY_FACTOR: u32 = 10;
const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);

/// What a reader keeps between polls.
#[derive(Default)]
pub(super) struct State {
    /// The last error, the settings under which it occurred, and the time of the next attempt.
    failure: Option<(FileReadError, String, Instant)>,
    /// When the reader found the first change that it has not applied.
    behind_since: Option<Timestamp>,
}

/// The value of the cursor.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Checkpoint {
    /// The last completed pass, if the view still reflects it.
    applied: Option<Pass>,
    /// The pass whose writes have begun.
    pending: Option<Pass>,
    /// Whether a completed pass has seen a row.
    is_loaded: bool,
    /// The created time of the last pass that wrote rows.
    written_at: Timestamp,
    /// Counts the attempts to write, so that each one invalidates the cursor of earlier ones.
    attempts: u64,
    /// The [`history::declaration`] of the last completed pass.
    #[serde(default)]
    declaration: Option<String>,
}

/// A move to one snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Pass {
    version: TableVersion,
    /// See [`settings`].
    settings: String,
    scope: Scope,
    /// What its first attempt found. Later attempts see the rows that it wrote.
    summary: Summary,
}

/// One poll.
struct Follower<'a> {
    session: &'a IngestSession,
    table: &'a Table,
    settings: String,
    cursor: Cursor,
    checkpoint: Checkpoint,
}

pub(super) async fn read(
    session: &IngestSession,
    table: &Table,
    state: &mut State,
) -> Result<(), IngestError> {
    let settings = settings(session);
    let started = Instant::now();
    if let Some((error, failed_under, retry_at)) = &state.failure
        && *failed_under == settings
        && started < *retry_at
    {
        return Err(error.clone().into());
    }
    state.failure = None;
    let cursor = Cursor::load(session).await?;
    let mut checkpoint: Checkpoint = cursor.value().unwrap_or_default();
    if cursor.is_inherited(session) {
        checkpoint.applied = None;
        checkpoint.pending = None;
    }
    let mut follower = Follower {
        session,
        table,
        settings,
        cursor,
        checkpoint,
    };
    let result = follower.poll(&mut state.behind_since).await;
    if let Err(IngestError::External(error)) = &result {
        let delay = (started.elapsed() * RETRY_FACTOR).min(RETRY_DELAY_MAX);
        state.failure = Some((error.clone(), follower.settings, Instant::now() + delay));
    }
    result
}

impl Follower<'_> {
    async fn poll(&mut self, behind_since: &mut Option<Timestamp>) -> Result<(), IngestError> {
        if let Some(pending) = self.checkpoint.pending.take()
            && !self.resume(pending).await?
        {
            self.checkpoint.applied = None;
        }
        self.checkpoint
            .applied
            .take_if(|pass| pass.settings != self.settings);
        let applied = self.checkpoint.applied.as_ref().map(|pass| pass.version.clone());
        let is_latest = match &applied {
            Some(version) => self.table.is_latest(version).await?,
            None => false,
        };
        if !is_latest {
            let hint = "`mode: follow` needs a table; the view keeps its rows until there is one";
            let snapshot = self.table.latest().await?;
            let snapshot = snapshot.ok_or_else(|| no_table_error(self.session, hint))?;
            if applied.as_ref() != Some(snapshot.version()) {
                let since = *behind_since.get_or_insert(self.session.context.clock.now());
                self.advance(snapshot.as_ref(), since).await?;
            }
        }
        deletions::withdraw(self.session).await?;
        self.reread().await?;
        *behind_since = None;
        self.session.set_lag(0, LagUnit::Versions, None);
        Ok(())
    }

    /// Rereads history, if a user has requested that.
    async fn reread(&self) -> Result<(), IngestError> {
        let Some(mut rereading) = Rereading::begin(self.session).await? else {
            return Ok(());
        };
        let snapshot = self.table.latest().await?;
        let snapshot = snapshot.ok_or_else(|| no_table_error(self.session, "restore the table"))?;
        compare::add_rows(self.session, snapshot.as_ref(), &mut rereading).await?;
        let renamed = &self.session.record.source.rename;
        let is_created_time = |name: &String| {
            renamed
                .get(name)
                .unwrap_or(name)
                .eq_ignore_ascii_case(CREATED_TIME)
        };
        rereading
            .finish(snapshot.columns().iter().any(is_created_time))
            .await
    }

    /// Completes an interrupted pass. Returns `false` if its inputs are gone.
    async fn resume(&mut self, pass: Pass) -> Result<bool, IngestError> {
        if pass.settings != self.settings {
            return Ok(false);
        }
        let snapshot = self.table.at(&pass.version).await.map_err(IngestError::from);
        let Some(snapshot) = self.unless_unreadable(snapshot)?.flatten() else {
            return Ok(false);
        };
        let snapshot = snapshot.as_ref();
        let is_resumed = true;
        let commits = match pass.scope {
            Scope::Everything => Some(Vec::new()),
            Scope::Changes | Scope::ChangedKeys => self.commits(snapshot).await?,
        };
        let Some(commits) = commits else {
            return Ok(false);
        };
        let _memory = reserve_commits(self.session, &commits)?;
        let change = NetChange::of(&commits);
        let compared = compare::compare(self.session, snapshot, &change, pass.scope, is_resumed).await;
        let Some(comparison) = self.unless_unreadable(compared)?.flatten() else {
            return Ok(false);
        };
        let new_rows = self.new_rows(pass.scope, &commits);
        self.write(pass, comparison, new_rows).await?;
        Ok(true)
    }

    /// Moves the view to a new snapshot, reading as little as possible.
    async fn advance(&mut self, snapshot: &dyn Snapshot, behind_since: Timestamp) -> Result<(), IngestError> {
        let commits = self.commits(snapshot).await?;
        let known = commits.as_deref().unwrap_or_default();
        self.session
            .set_lag(known.len().max(1) as u64, LagUnit::Versions, Some(behind_since));
        let _memory = reserve_commits(self.session, known)?;
        let change = NetChange::of(known);
        let applied = self.checkpoint.applied.as_ref();
        let duplicates = applied.map_or(0, |pass| pass.summary.duplicates);
        let pass = |scope, summary| Pass {
            version: snapshot.version().clone(),
            settings: settings(self.session),
            scope,
            summary,
        };
        if commits.is_some() && change.added.is_empty() && change.removed.is_empty() {
            let summary = Summary {
                duplicates,
                ..Summary::default()
            };
            let pass = pass(Scope::Changes, summary);
            return Ok(self.complete(pass, Counts::default()).await?);
        }
        let (scope, comparison) = if commits.is_some() {
            self.compare_changes(snapshot, &change, duplicates).await?
        } else {
            self.compare_everything(snapshot).await?
        };
        deletions::check(self.session, comparison.summary.removed()).await?;
        let pass = pass(scope, comparison.summary.clone());
        let earliest = self.checkpoint.written_at.plus_micros(1);
        self.checkpoint.written_at = self.session.context.clock.now().max(earliest);
        let is_loaded = self.checkpoint.is_loaded;
        if history::is_new(self.session, self.checkpoint.declaration.as_deref(), is_loaded) {
            self.checkpoint.declaration = Some(history::MIXED.to_owned());
            history::record(self.session, &pass.summary, is_loaded, self.checkpoint.written_at).await?;
        }
        let new_rows = self.new_rows(scope, known);
        self.write(pass, comparison, new_rows).await
    }

    /// The commits from the applied snapshot to this one, if they explain all differences between the two.
    async fn commits(&self, snapshot: &dyn Snapshot) -> Result<Option<Vec<Commit>>, FileReadError> {
        match &self.checkpoint.applied {
            Some(pass) if pass.version.schema == snapshot.version().schema => {
                snapshot.commits_since(&pass.version).await
            }
            _ => Ok(None),
        }
    }

    /// Compares with the narrowest scope that is conclusive, given the number of duplicates before the change.
    async fn compare_changes(
        &self,
        snapshot: &dyn Snapshot,
        change: &NetChange,
        duplicates: u64,
    ) -> Result<(Scope, Comparison), IngestError> {
        let is_resumed = false;
        let scopes = if duplicates > 0 {
            vec![Scope::ChangedKeys]
        } else {
            vec![Scope::Changes, Scope::ChangedKeys]
        };
        for scope in scopes {
            let compared = compare::compare(self.session, snapshot, change, scope, is_resumed).await;
            match self.unless_unreadable(compared)? {
                Some(Some(comparison)) => return Ok((scope, comparison)),
                Some(None) => {}
                None => break,
            }
        }
        self.compare_everything(snapshot).await
    }

    async fn compare_everything(&self, snapshot: &dyn Snapshot) -> Result<(Scope, Comparison), IngestError> {
        check_only_source(self.session).await?;
        let change = NetChange::default();
        let is_resumed = false;
        let compared =
            compare::compare(self.session, snapshot, &change, Scope::Everything, is_resumed).await?;
        Ok((
            Scope::Everything,
            compared.expect("a comparison of all rows is conclusive"),
        ))
    }

    /// `None` if a file cannot be read. It may have been vacuumed, so the current snapshot may still be readable.
    fn unless_unreadable<T>(&self, result: Result<T, IngestError>) -> Result<Option<T>, IngestError> {
        match result {
            Err(IngestError::External(error)) => {
                let source = self.session.record.source.name.as_str();
                tracing::warn!(source, %error, "cannot read the table's changes; comparing all rows instead");
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn new_rows(&self, scope: Scope, commits: &[Commit]) -> NewRows {
        let has_changes = commits.iter().any(|commit| commit.kind == CommitKind::Change);
        match (
            self.checkpoint.is_loaded,
            scope == Scope::Everything || has_changes,
        ) {
            (false, _) => NewRows::Loaded,
            (true, false) => NewRows::Appended,
            (true, true) => NewRows::Changed,
        }
    }

    /// Announces a pass, writes its rows and completes it.
    async fn write(
        &mut self,
        pass: Pass,
        mut comparison: Comparison,
        new_rows: NewRows,
    ) -> Result<(), IngestError> {
        let mut counts = pass.summary.counts(pass.scope, self.checkpoint.is_loaded);
        let mut rejected = Rejected::default();
        write::delete_lost_letters(self.session, &comparison.files, &comparison.lost).await?;
        if comparison.writes.peek().await?.is_some() {
            self.checkpoint.attempts += 1;
            self.checkpoint.pending = Some(pass.clone());
            self.store(Counts::default()).await?;
            let timing = Timing {
                seen_at: self.checkpoint.written_at,
                new_rows,
            };
            rejected = write::write(self.session, &self.cursor, comparison, timing).await?;
            rejected.subtract_from(&mut counts);
        }
        if pass.scope == Scope::Everything {
            self.cursor.check_unchanged(self.session).await?;
            rejected.delete_other_letters(self.session).await?;
        }
        Ok(self.complete(pass, counts).await?)
    }

    async fn complete(&mut self, pass: Pass, counts: Counts) -> Result<(), Failure> {
        self.checkpoint.is_loaded |= pass.summary.has_rows();
        self.checkpoint.declaration = Some(history::declaration(self.session));
        self.checkpoint.applied = Some(pass);
        self.checkpoint.pending = None;
        self.store(counts).await
    }

    async fn store(&mut self, counts: Counts) -> Result<(), Failure> {
        let applied = self.checkpoint.applied.as_ref();
        let duplicates = applied.map_or(0, |pass| pass.summary.duplicates);
        let error = (duplicates > 0).then(|| {
            format!(
                "{duplicates} rows of the table repeat the entity and event key of another row, and only the row with the \
                 latest event time is in the view; remove the duplicates from the table"
            )
        });
        let value = (&self.checkpoint, error);
        self.cursor
            .store(self.session, value, counts, BTreeMap::new())
            .await
    }
}

/// Checks that no other source writes to the view, since a comparison of all rows would delete its rows.
pub(in crate::sources) async fn check_only_source(session: &IngestSession) -> Result<(), IngestError> {
    let source = &session.record.source;
    let caller = Caller::internal(READER);
    let records = status::records(&session.context, &caller, Consistency::Linearizable).await?;
    let mut others = records.iter().map(|record| &record.source);
    let view = &session.view.definition;
    let Some(other) = others.find(|other| view.is_fed_by(&other.view) && other.name != source.name) else {
        return Ok(());
    };
    let message = format!("source `{}` also writes to view `{}`", other.name, source.view);
    let hint = "remove one of them, because a comparison of all rows deletes the rows that the table lacks";
    Err(FileReadError::new(message, hint).into())
}
