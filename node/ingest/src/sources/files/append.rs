//! Append mode: ingests the new files of a directory or table, and reports a table's other changes.
//!
//! Every file has a checkpoint. A table also has a cursor, so that a poll reads only the commits after it. Whenever they are not
//! enough, all files are compared with all checkpoints.

use std::collections::{BTreeMap, BTreeSet};

use covey_files::FileReadError;
use covey_runtime::error::Failure;
use covey_sources::{Commit, CommitKind, DataFile, Listing, Snapshot, Table, TableVersion};
use covey_state::rows::source::Counts;
use serde::{Deserialize, Serialize};

use super::cursor::Cursor;
use super::ingest::{CHUNK_MARKS, Counting, FileMarks, Issues};
use super::{NetChange, no_table_error, reserve_commits, reserve_files, settings};
use crate::sources::IngestError;
use crate::sources::session::IngestSession;

/// The maximum number of files per source. Each has a checkpoint.
const FILES_MAX: usize = 50_000;

/// What a reader keeps between polls.
#[derive(Default)]
pub(super) struct State {
    issues: Issues,
    /// The position that this reader stored last, if another attempt at its failed files is pointless.
    settled: Option<Position>,
}

/// How far a table was read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    version: TableVersion,
    /// See [`settings`].
    settings: String,
    files: usize,
    /// Whether all of them were read.
    is_complete: bool,
}

/// What reading a snapshot has left to record.
struct Progress {
    files: usize,
    is_complete: bool,
    /// The paths whose checkpoints are no longer needed.
    obsolete: Vec<String>,
    /// Whether files were removed that the commits, if any, do not account for.
    has_lost_files: bool,
}

pub(super) async fn read(
    session: &IngestSession,
    table: &Table,
    state: &mut State,
) -> Result<(), IngestError> {
    let mut cursor = Cursor::load(session).await?;
    let mut last = cursor.value::<Position>();
    if let Some(last) = &mut last {
        let is_current = last.settings == settings(session) && !cursor.is_inherited(session);
        let is_done = last.is_complete || state.settled.as_ref() == Some(&*last);
        if is_current && is_done && table.is_latest(&last.version).await? {
            return result(session, &state.issues);
        }
        last.is_complete &= is_current;
    }
    let mut marks = FileMarks::new(session, &mut state.issues);
    match table.latest().await? {
        Some(snapshot) => {
            let position = read_snapshot(session, snapshot.as_ref(), last, &mut cursor, &mut marks).await?;
            state.settled = state.issues.are_settled().then_some(position);
        }
        // The files of a table that is being dropped include deleted rows.
        None if last.is_some() => {
            let hint = "restore the table, or remove the source and apply it again";
            return Err(no_table_error(session, hint));
        }
        None => {
            let Listing { files, skipped } = table.list_directory().await?;
            check_file_count(&files)?;
            let _memory = reserve_files(session, &files)?;
            marks.load_all().await?;
            marks.match_listing(&files, &skipped).await?;
            marks.ingest(&files, Counting::All).await?;
        }
    }
    result(session, &state.issues)
}

/// Before cluster version 3, checkpoints cannot report the errors of files.
fn result(session: &IngestSession, issues: &Issues) -> Result<(), IngestError> {
    match issues.first_error() {
        Some(error) if !session.has_details() => Err(error.clone().into()),
        _ => Ok(()),
    }
}

async fn read_snapshot(
    session: &IngestSession,
    snapshot: &dyn Snapshot,
    last: Option<Position>,
    cursor: &mut Cursor,
    marks: &mut FileMarks<'_>,
) -> Result<Position, IngestError> {
    let version = snapshot.version();
    let position = |files, is_complete| Position {
        version: version.clone(),
        settings: settings(session),
        files,
        is_complete,
    };
    let commits = match &last {
        Some(last) => snapshot.commits_since(&last.version).await?,
        None => {
            // If the first read is interrupted, the next one must know the commits since.
            let start = position(0, false);
            cursor
                .store(session, (&start, None), Counts::default(), BTreeMap::new())
                .await?;
            None
        }
    };
    let known = commits.as_deref().unwrap_or_default();
    let _memory = reserve_commits(session, known)?;
    let others = known.iter().filter(|commit| commit.kind != CommitKind::Append);
    let rewritten: BTreeSet<&String> = others
        .flat_map(|commit| &commit.added)
        .map(|file| &file.path)
        .collect();
    let has_history = last.is_none() || commits.is_some();
    let has_new_rows = |file: &DataFile| has_history && !rewritten.contains(&file.path);
    let counting = Counting::Once(&has_new_rows);
    // After a schema change, a file that has left the table may not be readable with the current schema.
    let base = last
        .as_ref()
        .filter(|last| last.is_complete && commits.is_some() && last.version.schema == version.schema);
    let progress = match base {
        Some(base) => read_commits(marks, base, known, counting).await?,
        None => None,
    };
    let progress = match progress {
        Some(progress) => progress,
        None => read_listing(session, marks, snapshot, known, counting).await?,
    };
    let counts = match (&last, &commits) {
        (Some(_), Some(commits)) => unapplied_commits(commits),
        (Some(last), None) if progress.has_lost_files => unknown_changes(&last.version, version),
        _ => Counts::default(),
    };
    let position = position(progress.files, progress.is_complete);
    // The cursor moves first. Otherwise a file that was compacted away could be read and counted again.
    let mut obsolete = progress.obsolete.chunks(CHUNK_MARKS);
    let first = marks.removals(obsolete.next().unwrap_or_default());
    cursor.store(session, (&position, None), counts, first).await?;
    for paths in obsolete {
        session.commit(marks.removals(paths), Counts::default()).await?;
    }
    Ok(position)
}

/// Reads the files that commits have added to a complete position. `None` if that is not enough.
async fn read_commits(
    marks: &mut FileMarks<'_>,
    base: &Position,
    commits: &[Commit],
    counting: Counting<'_>,
) -> Result<Option<Progress>, Failure> {
    let mut is_listed = BTreeMap::<String, bool>::new();
    let mut files = base.files;
    for commit in commits {
        is_listed.extend(commit.removed.iter().map(|file| (file.path.clone(), false)));
        is_listed.extend(commit.added.iter().map(|file| (file.path.clone(), true)));
        files = (files + commit.added.len()).saturating_sub(commit.removed.len());
    }
    if files > FILES_MAX {
        return Ok(None);
    }
    marks.load(is_listed.keys().cloned().collect()).await?;
    let added = NetChange::of(commits).added;
    marks.ingest(&added, counting).await?;
    let are_rewrites_covered = skip_rewrites(marks, commits).await?;
    let is_complete = are_rewrites_covered && added.iter().all(|file| marks.is_read(file));
    is_listed.retain(|_, is_listed| !*is_listed);
    Ok(is_complete.then(|| Progress {
        files,
        is_complete,
        obsolete: is_listed.into_keys().collect(),
        has_lost_files: false,
    }))
}

/// Reads all files of a snapshot that have no checkpoint.
async fn read_listing(
    session: &IngestSession,
    marks: &mut FileMarks<'_>,
    snapshot: &dyn Snapshot,
    commits: &[Commit],
    counting: Counting<'_>,
) -> Result<Progress, IngestError> {
    let mut files = snapshot.files().await?;
    files.sort_by(|one, other| one.path.cmp(&other.path));
    check_file_count(&files)?;
    let _memory = reserve_files(session, &files)?;
    marks.load_all().await?;
    skip_rewrites(marks, commits).await?;
    let has_new_deletes = files.iter().any(|file| marks.has_other_version(file));
    let removed = marks.match_listing(&files, &[]).await?;
    marks.ingest(&files, counting).await?;
    Ok(Progress {
        files: files.len(),
        is_complete: files.iter().all(|file| marks.is_read(file)),
        obsolete: Vec::new(),
        has_lost_files: removed > 0 || has_new_deletes,
    })
}

/// Records the output of each compaction as read if its input was. Returns whether that was true of all.
async fn skip_rewrites(marks: &mut FileMarks<'_>, commits: &[Commit]) -> Result<bool, Failure> {
    let mut are_covered = true;
    for commit in commits {
        if commit.kind != CommitKind::Rewrite {
            continue;
        }
        // If it removes nothing, it restates files, for instance with new statistics.
        let inputs = if commit.removed.is_empty() { &commit.added } else { &commit.removed };
        if inputs.iter().all(|file| marks.is_stored(file)) {
            marks.assume_read(&commit.added, inputs).await?
        } else {
            are_covered = false;
        }
    }
    Ok(are_covered)
}

fn unapplied_commits(commits: &[Commit]) -> Counts {
    let mut changes = commits.iter().filter(|commit| commit.kind == CommitKind::Change);
    let count = changes.clone().count() as u64;
    let last = changes.next_back();
    last.map_or_else(Counts::default, |commit| {
        unapplied(count, &format!("{} updated or deleted rows", commit.name))
    })
}

fn unknown_changes(from: &TableVersion, to: &TableVersion) -> Counts {
    if from.table != to.table {
        return unapplied(1, "the table was replaced by another");
    }
    let from = from.number;
    let to = to.number;
    unapplied(
        1,
        &format!(
            "the history from version {from} to {to} is unavailable, and may have updated or deleted rows"
        ),
    )
}

fn unapplied(count: u64, what: &str) -> Counts {
    Counts {
        unapplied: count,
        last_unapplied: format!(
            "{what}; this source only appends, so use `mode: follow` to keep the view equal to the table"
        ),
        ..Counts::default()
    }
}

fn check_file_count(files: &[DataFile]) -> Result<(), FileReadError> {
    if files.len() <= FILES_MAX {
        return Ok(());
    }
    let what = format!("it has {} files, the limit is {FILES_MAX}", files.len());
    Err(FileReadError::new(what, "move old files away, or compact them"))
}
