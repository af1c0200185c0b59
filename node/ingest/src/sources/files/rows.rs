//! Decodes a file on a blocking thread, one batch ahead of its consumer and within the memory budget.

use std::path::Path;
use std::sync::Arc;

use covey_files::{Batch, FileReadError, ReadOptions, TableFile, skip_reason};
use covey_runtime::caller::DEADLINE_DEFAULT;
use covey_runtime::memory::{Lease, LeaseOwner, Purpose};
use covey_sources::{DataFile, FetchedFile};
use covey_state::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::sources::session::IngestSession;
use crate::sources::{IngestError, READER, file_options};

/// The maximum number of values and rows in a batch.
const BATCH_VALUES: usize = 200_000;
const BATCH_ROWS_MAX: usize = 10_000;
const DECODING: Purpose = Purpose {
    what: "decoding this file",
    hint: "write it with smaller pages and row groups, or give the nodes more memory",
};
const UNPACKING: Purpose = Purpose {
    what: "reading this workbook",
    hint: "save the sheet as CSV, or give the nodes more memory",
};

type Decoded = Result<Option<Batch>, FileReadError>;
/// A request for the next batch, with the memory that must stay reserved while it is decoded.
type BatchRequest = (oneshot::Sender<Decoded>, Arc<Lease>);

/// An open file. Dropping it ends its thread.
pub(super) struct FileRows {
    name: String,
    requests: mpsc::Sender<BatchRequest>,
    /// The batch that is being decoded; `None` at the end.
    decoding: Option<oneshot::Receiver<Decoded>>,
    memory: Arc<Lease>,
    /// The memory of the decoder, without the consumer's batch.
    decoder_bytes: u64,
}

impl FileRows {
    pub(super) async fn open(
        session: &IngestSession,
        file: &DataFile,
        fetched: FetchedFile,
    ) -> Result<Self, IngestError> {
        let (rows, memory) = open_within_budget(session, file, fetched).await?;
        Ok(Self::start(session, file, rows, memory).await)
    }

    /// Opens a file of a directory, or returns why it is not a data file.
    pub(super) async fn open_unless_skipped(
        session: &IngestSession,
        file: &DataFile,
        fetched: FetchedFile,
    ) -> Result<Result<Self, String>, IngestError> {
        if !file.needs_check() {
            return Self::open(session, file, fetched).await.map(Ok);
        }
        let name = file.name();
        let columns = session.columns();
        let format = file_options(&session.record.source)?;
        let check = move || {
            (
                skip_reason(fetched.file(), Path::new(&name), &columns, &format),
                fetched,
            )
        };
        let fetched = match blocking(file, check).await? {
            (Some(reason), _) => return Ok(Err(reason)),
            (None, fetched) => fetched,
        };
        let (mut rows, memory) = open_within_budget(session, file, fetched).await?;
        Ok(
            match blocking(file, move || (rows.sheet_skip_reason(), rows, memory)).await? {
                (Some(reason), ..) => Err(reason),
                (None, rows, memory) => Ok(Self::start(session, file, rows, memory).await),
            },
        )
    }

    /// Starts decoding. The file's warnings are reported at its end.
    async fn start(session: &IngestSession, file: &DataFile, mut rows: TableFile, memory: Lease) -> Self {
        let (requests, mut received) = mpsc::channel::<BatchRequest>(1);
        let warnings = session.warnings.clone();
        let derived = session.derived_columns();
        // The files of a table have the same columns, so their warnings are the same too.
        let prefix = match file.columns {
            Some(_) => String::new(),
            None => format!("file `{}`: ", file.name()),
        };
        tokio::task::spawn_blocking(move || {
            while let Some((reply, _memory)) = received.blocking_recv() {
                let mut batch = rows.next_batch();
                if let Ok(Some(batch)) = &mut batch {
                    derived.complete(&mut batch.names, &mut batch.columns);
                }
                if matches!(batch, Ok(None)) {
                    for warning in rows.warnings() {
                        warnings.add(&format!("{prefix}{warning}"));
                    }
                }
                let _ = reply.send(batch);
            }
        });
        let mut rows = Self {
            name: file.name(),
            requests,
            decoding: None,
            decoder_bytes: memory.bytes(),
            memory: Arc::new(memory),
        };
        rows.request().await;
        rows
    }

    /// The next batch, or `None` at the end. Its memory is reserved until the next call.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>, IngestError> {
        let Some(decoding) = self.decoding.take() else {
            return Ok(None);
        };
        let Some(batch) = decoding.await.map_err(|_| crash_error(&self.name))?? else {
            return Ok(None);
        };
        let bytes = batch.rows() * batch.columns.len() * size_of::<Value>() + batch.bytes();
        self.memory.resize(DECODING, self.decoder_bytes + bytes as u64)?;
        self.request().await;
        Ok(Some(batch))
    }

    async fn request(&mut self) {
        let (reply, decoding) = oneshot::channel();
        // If the thread has panicked, the reply is dropped, which `next` reports.
        let _ = self.requests.send((reply, Arc::clone(&self.memory))).await;
        self.decoding = Some(decoding);
    }
}

/// Opens a file, and reserves the memory for reading it. Only unpacking a workbook shows how much that is, so it has its own
/// reservation.
async fn open_within_budget(
    session: &IngestSession,
    file: &DataFile,
    fetched: FetchedFile,
) -> Result<(TableFile, Lease), IngestError> {
    let columns = session.columns();
    let options = ReadOptions {
        format: file_options(&session.record.source)?,
        keep_raw: true,
        ..ReadOptions::new((BATCH_VALUES / columns.types.len()).clamp(1, BATCH_ROWS_MAX))
    };
    let reserve = |purpose: Purpose, bytes: u64| {
        let budget = &session.context.memory.requests;
        let deadline = Instant::now() + DEADLINE_DEFAULT;
        budget.reserve_or_wait(LeaseOwner::unique(READER), purpose, bytes, deadline)
    };
    let mut rows = blocking(file, move || fetched.rows(columns, options)).await??;
    let purpose = if rows.is_packed() { UNPACKING } else { DECODING };
    if rows.is_packed() {
        let memory = reserve(purpose, rows.memory_bytes()).await?;
        let unpack = move || {
            rows.unpack();
            drop(memory);
            rows
        };
        rows = blocking(file, unpack).await?;
    }
    let memory = reserve(purpose, rows.memory_bytes()).await?;
    Ok((rows, memory))
}

async fn blocking<T: Send + 'static>(
    file: &DataFile,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, FileReadError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| crash_error(&file.name()))
}

fn crash_error(name: &str) -> FileReadError {
    FileReadError::new(format!("the reader crashed on file `{name}`"), "rewrite the file")
}
