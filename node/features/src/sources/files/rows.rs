//! Decodes a file on a blocking thread, one batch ahead of its consumer and within the memory budget.

use std::path::Path;
use std::sync::Arc;

use covey_files::{Batch, FileReadError, ReadOptions, skip_reason};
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
        let (name, columns) = (file.name(), session.columns());
        let options = ReadOptions {
            format: file_options(&session.record.source)?,
            keep_raw: true,
            ..ReadOptions::new((BATCH_VALUES / columns.types.len()).clamp(1, BATCH_ROWS_MAX))
        };
        let (opened, opening) = oneshot::channel::<Result<u64, FileReadError>>();
        let (requests, mut received) = mpsc::channel::<BatchRequest>(1);
        tokio::task::spawn_blocking(move || {
            let rows = fetched.rows(columns, options);
            let _ = opened.send(
                rows.as_ref()
                    .map(|rows| rows.memory_bytes())
                    .map_err(Clone::clone),
            );
            let Ok(mut rows) = rows else { return };
            while let Some((reply, _memory)) = received.blocking_recv() {
                let _ = reply.send(rows.next_batch());
            }
        });
        let decoder_bytes = opening.await.map_err(|_| crash_error(&name))??;
        let (budget, deadline) = (
            &session.context.memory.requests,
            Instant::now() + DEADLINE_DEFAULT,
        );
        let memory = budget.reserve_or_wait(LeaseOwner::unique(READER), DECODING, decoder_bytes, deadline);
        let mut rows = Self {
            name,
            requests,
            decoding: None,
            memory: Arc::new(memory.await?),
            decoder_bytes,
        };
        rows.request().await;
        Ok(rows)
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

/// Why a fetched file is not a data file; `None` if it is one.
pub(super) async fn reason_to_skip(
    session: &IngestSession,
    file: &DataFile,
    fetched: &FetchedFile,
) -> Result<Option<String>, IngestError> {
    if !file.needs_check() {
        return Ok(None);
    }
    let (name, columns, format) = (
        file.name(),
        session.columns(),
        file_options(&session.record.source)?,
    );
    let content = fetched.file().try_clone();
    let content = content.map_err(|error| FileReadError::unreadable(Path::new(&name), &error))?;
    let check =
        tokio::task::spawn_blocking(move || skip_reason(&content, Path::new(&name), &columns, &format));
    Ok(check.await.map_err(|_| crash_error(&file.name()))?)
}

fn crash_error(name: &str) -> FileReadError {
    FileReadError::new(format!("the reader crashed on file `{name}`"), "rewrite the file")
}
