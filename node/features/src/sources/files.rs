//! Reads the new and changed files of a directory or table, one at a time.
//!
//! Only rows that the view lacks are stored, so a file can be reread from the start at any time, and a table can move rows to
//! other files, as compaction does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_files::{DuplicateCounter, FileReadError, FilteredBatch, IngestFilter};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_sources::{DataFile, StorageLocation, Table};
use covey_state::source::{IngestPosition, MARKS_MAX, Mark};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::session::IngestSession;
use super::{IngestError, READER};
use crate::push::PushId;

/// The maximum number of files per source. Each has a checkpoint.
const FILES_MAX: usize = 50_000;
/// The maximum number of values and rows in a batch.
const BATCH_VALUES: usize = 200_000;
const BATCH_ROWS_MAX: usize = 10_000;
/// The memory per row for duplicate detection within a file.
const ROW_BYTES: u64 = 40;
const COMPARING: Purpose = Purpose {
    what: "detecting duplicate rows in this file",
    hint: "write smaller files",
};

/// A file of a table with its bytes.
type FetchedFile<'a> = (&'a Arc<Table>, &'a DataFile, std::fs::File);

/// The files that could not be read or written, with the reasons. They are skipped until they or the view change, because each
/// attempt would add their rejected rows to the dead letters again.
#[derive(Default)]
pub(super) struct FailedFiles(BTreeMap<(String, String, u32), FileReadError>);

/// Reads new files. An unreadable file does not block the others.
pub(super) async fn read(
    session: &mut IngestSession<'_>,
    directory: StorageLocation,
    failed: &mut FailedFiles,
) -> Result<(), IngestError> {
    let table = Arc::new(Table::open(directory)?);
    let files = table.files().await?;
    if files.len() > FILES_MAX {
        let what = format!("it has {} files, the limit is {FILES_MAX}", files.len());
        return Err(FileReadError::new(what, "move old files away, or compact them").into());
    }
    prune_checkpoints(session, &files).await?;
    let (mut first_fault, mut seen) = (None, BTreeSet::new());
    for file in files {
        let checkpoint = session.checkpoint(IngestPosition::File(file.version.clone()));
        if session.checkpoints.get(&file.path) == Some(&checkpoint) {
            continue;
        }
        let attempt = (file.path.clone(), file.version.clone(), session.schema_version());
        let fault = match failed.0.get(&attempt) {
            Some(fault) => Some(fault.clone()),
            None => match table.fetch(&file).await {
                Err(fault) => Some(fault),
                Ok(fetched) => {
                    let fault = ingest_file(session, (&table, &file, fetched), checkpoint).await?;
                    failed
                        .0
                        .extend(fault.clone().map(|fault| (attempt.clone(), fault)));
                    fault
                }
            },
        };
        seen.insert(attempt);
        first_fault = first_fault.or(fault);
    }
    failed.0.retain(|attempt, _| seen.contains(attempt));
    first_fault.map_or(Ok(()), |fault| Err(fault.into()))
}

/// Writes a file's rows and its checkpoint, or returns the file's error.
async fn ingest_file(
    session: &mut IngestSession<'_>,
    (table, file, fetched): FetchedFile<'_>,
    checkpoint: Mark,
) -> Result<Option<FileReadError>, Failure> {
    match read_file(session, (table, file, fetched)).await {
        Ok((rows, rejected)) => {
            (session.pending.rows, session.pending.refused) = (rows, rejected);
            session.pending.marks.insert(file.path.clone(), Some(checkpoint));
            session.report().await.map(|()| None)
        }
        Err(IngestError::Cluster(failure)) if failure.is_transient() => Err(failure),
        Err(IngestError::External(fault)) => Ok(Some(fault)),
        Err(error) => {
            let what = format!("file `{}`: {error}", table.display_name(file));
            Ok(Some(FileReadError::new(
                what,
                "it is read again when it or the view changes",
            )))
        }
    }
}

/// Removes the checkpoints of files that no longer exist.
async fn prune_checkpoints(session: &mut IngestSession<'_>, files: &[DataFile]) -> Result<(), IngestError> {
    let existing: BTreeSet<&String> = files.iter().map(|file| &file.path).collect();
    let removed: Vec<String> = session
        .checkpoints
        .keys()
        .filter(|path| !existing.contains(path))
        .cloned()
        .collect();
    for chunk in removed.chunks(MARKS_MAX / 10) {
        session
            .pending
            .marks
            .extend(chunk.iter().map(|path| (path.clone(), None)));
        session.report().await?;
    }
    Ok(())
}

/// Writes the rows of a file, and returns how many were stored and how many rejected.
async fn read_file(
    session: &mut IngestSession<'_>,
    (table, file, fetched): FetchedFile<'_>,
) -> Result<(u64, u64), IngestError> {
    let mut batches = batches(session, (table, file, fetched));
    let caller = Caller::internal(READER);
    let (mut copies, mut totals) = (DuplicateCounter::default(), (0, 0));
    loop {
        let crashed = || {
            FileReadError::new(
                format!("the reader crashed on file `{}`", table.display_name(file)),
                "rewrite the file",
            )
        };
        let Some(FilteredBatch { batch, rejected }) = batches.recv().await.ok_or_else(crashed)?? else {
            return Ok(totals);
        };
        if let Some((location, _)) = rejected.last() {
            // The reason would quote values, which not all users who can see the source may read.
            session.pending.unreadable = format!("line {} of {}", location.line, table.display_name(file));
        }
        caller.reserve(
            &session.context.memory.requests,
            COMPARING,
            ROW_BYTES * batch.rows() as u64,
        )?;
        let numbers = copies.number(&batch).copies;
        let id = PushId::Unique(Uuid::new_v4().as_u128());
        let (rows, dead_letters) = session.write(batch, id, numbers).await?;
        totals = (totals.0 + rows, totals.1 + dead_letters + rejected.len() as u64);
    }
}

/// The batches of a file and then `None`, from a thread that reads the next one while one is written.
fn batches(
    session: &IngestSession<'_>,
    (table, file, fetched): FetchedFile<'_>,
) -> mpsc::Receiver<Result<Option<FilteredBatch>, FileReadError>> {
    let (table, file, columns) = (Arc::clone(table), file.clone(), session.columns());
    let mut filter = IngestFilter::new(session.keys(), None);
    let (sender, receiver) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        let rows = (BATCH_VALUES / columns.types.len()).min(BATCH_ROWS_MAX);
        let mut opened = table.rows((&file, fetched), columns, rows);
        loop {
            let next = opened.as_mut().map_err(|fault| fault.clone());
            let next = next.and_then(|rows| rows.next_batch());
            let is_last = !matches!(next, Ok(Some(_)));
            let next = next.map(|batch| batch.map(|batch| filter.apply(batch)));
            if sender.blocking_send(next).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}
