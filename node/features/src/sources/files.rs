//! Reads the new and changed files of a directory or table, one at a time.
//!
//! Only rows that the view lacks are stored, so a file can be reread from the start at any time, and a table can move rows to
//! other files, as compaction does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_files::{Copies, Fault, Sieve, Sifted};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_sources::{DataFile, Folder, Table};
use covey_state::source::{MARKS_MAX, Mark, Reached};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::ledger::Ledger;
use super::{READER, Trouble};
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
type Fetched<'a> = (&'a Arc<Table>, &'a DataFile, std::fs::File);

/// The files that could not be read or written, with the reasons. They are skipped until they or the view change, because each
/// attempt would add their rejected rows to the dead letters again.
#[derive(Default)]
pub(super) struct Failed(BTreeMap<(String, String, u32), Fault>);

/// Reads new files. An unreadable file does not block the others.
pub(super) async fn read(
    ledger: &mut Ledger<'_>,
    folder: Folder,
    failed: &mut Failed,
) -> Result<(), Trouble> {
    let table = Arc::new(Table::open(folder)?);
    let files = table.files().await?;
    if files.len() > FILES_MAX {
        let what = format!("it has {} files, the limit is {FILES_MAX}", files.len());
        return Err(Fault::new(what, "move old files away, or compact them").into());
    }
    forget_others(ledger, &files).await?;
    let (mut first_fault, mut seen) = (None, BTreeSet::new());
    for file in files {
        let mark = ledger.mark(Reached::File(file.version.clone()));
        if ledger.marks.get(&file.path) == Some(&mark) {
            continue;
        }
        let attempt = (file.path.clone(), file.version.clone(), ledger.schema_version());
        let fault = match failed.0.get(&attempt) {
            Some(fault) => Some(fault.clone()),
            None => match table.fetch(&file).await {
                Err(fault) => Some(fault),
                Ok(fetched) => {
                    let fault = take_in(ledger, (&table, &file, fetched), mark).await?;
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
async fn take_in(
    ledger: &mut Ledger<'_>,
    (table, file, fetched): Fetched<'_>,
    mark: Mark,
) -> Result<Option<Fault>, Failure> {
    match read_file(ledger, (table, file, fetched)).await {
        Ok((rows, refused)) => {
            (ledger.news.rows, ledger.news.refused) = (rows, refused);
            ledger.news.marks.insert(file.path.clone(), Some(mark));
            ledger.report().await.map(|()| None)
        }
        Err(Trouble::Inside(failure)) if failure.may_pass() => Err(failure),
        Err(Trouble::Outside(fault)) => Ok(Some(fault)),
        Err(trouble) => {
            let what = format!("file `{}`: {trouble}", table.name_of(file));
            Ok(Some(Fault::new(
                what,
                "it is read again when it or the view changes",
            )))
        }
    }
}

/// Removes the checkpoints of files that no longer exist.
async fn forget_others(ledger: &mut Ledger<'_>, files: &[DataFile]) -> Result<(), Trouble> {
    let there: BTreeSet<&String> = files.iter().map(|file| &file.path).collect();
    let gone: Vec<String> = ledger
        .marks
        .keys()
        .filter(|path| !there.contains(path))
        .cloned()
        .collect();
    for some in gone.chunks(MARKS_MAX / 10) {
        ledger
            .news
            .marks
            .extend(some.iter().map(|path| (path.clone(), None)));
        ledger.report().await?;
    }
    Ok(())
}

/// Writes the rows of a file, and returns how many were stored and how many rejected.
async fn read_file(
    ledger: &mut Ledger<'_>,
    (table, file, fetched): Fetched<'_>,
) -> Result<(u64, u64), Trouble> {
    let mut batches = batches(ledger, (table, file, fetched));
    let caller = Caller::internal(READER);
    let (mut copies, mut totals) = (Copies::default(), (0, 0));
    loop {
        let broken = || {
            Fault::new(
                format!("the reader crashed on file `{}`", table.name_of(file)),
                "rewrite the file",
            )
        };
        let Some(Sifted { batch, refused }) = batches.recv().await.ok_or_else(broken)?? else {
            return Ok(totals);
        };
        if let Some((place, _)) = refused.last() {
            // The reason would quote values, which not all users who can see the source may read.
            ledger.news.unreadable = format!("line {} of {}", place.line, table.name_of(file));
        }
        caller.take(
            &ledger.context.memory.requests,
            COMPARING,
            ROW_BYTES * batch.rows() as u64,
        )?;
        let numbers = copies.number(&batch).copies;
        let id = PushId::Unique(Uuid::new_v4().as_u128());
        let (rows, letters) = ledger.write(batch, id, numbers).await?;
        totals = (totals.0 + rows, totals.1 + letters + refused.len() as u64);
    }
}

/// The batches of a file and then `None`, from a thread that reads the next one while one is written.
fn batches(
    ledger: &Ledger<'_>,
    (table, file, fetched): Fetched<'_>,
) -> mpsc::Receiver<Result<Option<Sifted>, Fault>> {
    let (table, file, wanted) = (Arc::clone(table), file.clone(), ledger.wanted());
    let mut sieve = Sieve::new(ledger.keys(), None);
    let (sender, receiver) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        let rows = (BATCH_VALUES / wanted.types.len()).min(BATCH_ROWS_MAX);
        let mut opened = table.rows((&file, fetched), wanted, rows);
        loop {
            let next = opened.as_mut().map_err(|fault| fault.clone());
            let next = next.and_then(|rows| rows.next_batch());
            let is_last = !matches!(next, Ok(Some(_)));
            let next = next.map(|batch| batch.map(|batch| sieve.sift(batch)));
            if sender.blocking_send(next).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}
