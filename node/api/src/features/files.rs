//! Serves `Features.ReadFiles`: stages a client's own files, and streams their rows back with the types of their columns.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use covey_files::{
    ColumnTypes, FormatOptions, LoadError, LoadOptions, LoadProgress, LoadSummary, LoadedColumn, StagedFiles,
};
use covey_http::arrow_table;
use covey_proto::v1;
use covey_runtime::blocking;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use covey_state::{DataType, Value};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// The maximum size of the files of one call.
const UPLOAD_BYTES_MAX: u64 = 8 << 30;
/// The maximum size of all files that a node has staged.
const STAGED_BYTES_MAX: u64 = 16 << 30;
/// The maximum number of files in one call, and the length of a path.
const UPLOAD_FILES_MAX: usize = 20_000;
const PATH_BYTES_MAX: usize = 1 << 10;
/// The maximum number of column names and options in each list of a request.
const NAMES_MAX: usize = 2 * covey_files::FILE_COLUMNS_MAX;
/// The maximum number of calls that a node reads for at a time. Others wait.
const READERS_MAX: usize = 4;
/// Staged bytes are counted in this unit.
const PERMIT_BYTES: u64 = 1 << 20;
/// The longest wait for the next part of a file.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The memory of a batch as Arrow arrays and as a message, and of the message before it.
const REPLY_BYTES: u64 = 12 << 20;

const READING: Purpose = Purpose {
    what: "reading these files",
    hint: "pass fewer rows at a time",
};

type Reply = Result<v1::ReadFilesReply, Status>;

/// The limits that all calls of a node share.
#[derive(Clone)]
pub(super) struct Limits {
    disk: Arc<Semaphore>,
    readers: Arc<Semaphore>,
}

impl Default for Limits {
    fn default() -> Self {
        let permits = usize::try_from(STAGED_BYTES_MAX / PERMIT_BYTES).expect("it is a small number");
        Self {
            disk: Arc::new(Semaphore::new(permits)),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
        }
    }
}

/// Staged files, and the disk space that they count against.
struct Upload {
    files: StagedFiles,
    space: OwnedSemaphorePermit,
}

/// Encodes and sends the rows of a load from its blocking thread.
struct Responder {
    replies: mpsc::Sender<Reply>,
    memory: Lease,
}

/// Receives all files, and then starts to read them.
pub(super) async fn read(
    ctx: &Context,
    caller: &Caller,
    limits: &Limits,
    mut parts: Streaming<v1::ReadFilesRequest>,
) -> Result<ReceiverStream<Reply>, Status> {
    let first = next_part(&mut parts).await?;
    let mut first = first.ok_or_else(|| Failure::invalid("options", "the stream is empty"))?;
    let given = first.options.take().unwrap_or_default();
    check_size(given.bytes)?;
    let options = load_options(given)?;

    let mut upload = Upload {
        files: StagedFiles::new().map_err(staging_error)?,
        space: reserve_space(limits, 0)?,
    };
    let mut next = Some(first);
    while let Some(part) = next {
        upload = stage(upload, limits, part).await?;
        next = next_part(&mut parts).await?;
    }

    let turn = Arc::clone(&limits.readers).acquire_owned().await;
    let turn = turn.expect("the semaphore is never closed");
    let (replies, received) = mpsc::channel(1);
    let responder = Responder {
        replies: replies.clone(),
        memory: ctx
            .memory
            .requests
            .reserve(caller.holder(), READING, REPLY_BYTES)?,
    };
    let reading = blocking::spawn(move || {
        responder.run(&upload.files, &options);
        drop((upload, turn));
    });
    tokio::spawn(async move {
        if let Err(error) = reading.await {
            // The client may have left.
            let _ = replies
                .send(Err(Failure::internal(READING.what, error).into()))
                .await;
        }
    });
    Ok(ReceiverStream::new(received))
}

impl Responder {
    fn run(&self, files: &StagedFiles, options: &LoadOptions) {
        let last = match covey_files::load(files, options, &mut |progress| self.report(progress)) {
            Ok(summary) => Ok(last_reply(summary)),
            Err(LoadError::Invalid(error)) => Err(Failure::invalid("rows", error.to_string()).into()),
            Err(LoadError::Stopped) => return,
        };
        // The client may have left.
        let _ = self.replies.blocking_send(last);
    }

    fn report(&self, progress: LoadProgress<'_>) -> Result<(), LoadError> {
        let reply = match progress {
            LoadProgress::Memory(_) if self.replies.is_closed() => return Err(LoadError::Stopped),
            LoadProgress::Memory(bytes) => {
                match self.memory.resize(READING, bytes.saturating_add(REPLY_BYTES)) {
                    Ok(()) => return Ok(()),
                    Err(failure) => Err(failure),
                }
            }
            LoadProgress::Rows(columns, values) => self.encode(columns, values),
        };
        let is_failure = reply.is_err();
        let is_lost = self.replies.blocking_send(reply.map_err(Status::from)).is_err();
        if is_failure || is_lost { Err(LoadError::Stopped) } else { Ok(()) }
    }

    fn encode(
        &self,
        columns: &[LoadedColumn],
        values: Vec<Vec<Value>>,
    ) -> Result<v1::ReadFilesReply, Failure> {
        let typed = columns.iter().zip(&values);
        let sizes =
            typed.filter_map(|(column, values)| Some(arrow_table::packing_bytes(column.data_type?, values)));
        self.memory.grow(READING, sizes.sum())?;
        let typed = columns.iter().zip(values);
        let typed = typed.map(|(column, values)| (column.name.clone(), column.data_type, values));
        Ok(v1::ReadFilesReply {
            rows: Some(arrow_table::pack(typed)?),
            ..v1::ReadFilesReply::default()
        })
    }
}

fn last_reply(summary: LoadSummary) -> v1::ReadFilesReply {
    let own_types = summary.own_types.into_iter();
    v1::ReadFilesReply {
        rows: None,
        warnings: summary.warnings,
        own_types: own_types.map(|(name, own)| (name, own.to_string())).collect(),
    }
}

fn load_options(given: v1::ReadFilesOptions) -> Result<LoadOptions, Failure> {
    let lists = [&given.keys, &given.unique, &given.required].map(Vec::len);
    let maps = [given.types.len(), given.file_options.len()];
    if lists.into_iter().chain(maps).any(|count| count > NAMES_MAX) {
        return Err(Failure::invalid(
            "options",
            format!("a list has more than {NAMES_MAX} entries"),
        ));
    }
    let format = FormatOptions::parse(&given.file_options);
    let mut format = format.map_err(|reason| Failure::invalid("file_options", reason))?;
    format.row_time = given.row_time;
    let mut types = ColumnTypes::new();
    for (name, text) in given.types {
        let parsed = text.parse::<DataType>();
        let data_type =
            parsed.map_err(|error| Failure::invalid("types", format!("column `{name}`: {error}")))?;
        types.insert(name, data_type);
    }
    Ok(LoadOptions {
        format,
        types,
        keys: given.keys,
        unique: given.unique,
        required: given.required,
    })
}

async fn next_part(
    parts: &mut Streaming<v1::ReadFilesRequest>,
) -> Result<Option<v1::ReadFilesRequest>, Status> {
    let late = |_| Failure::DeadlineExceeded {
        what: "the next part of a file".to_owned(),
    };
    timeout(IDLE_TIMEOUT, parts.message()).await.map_err(late)?
}

async fn stage(mut upload: Upload, limits: &Limits, part: v1::ReadFilesRequest) -> Result<Upload, Failure> {
    if part.path.len() > PATH_BYTES_MAX || (part.path.is_empty() && upload.files.count() == 0) {
        let reason = format!("a file begins with a path of 1 to {PATH_BYTES_MAX} bytes");
        return Err(Failure::invalid("path", reason));
    }
    if !part.path.is_empty() {
        upload.files.begin(part.path);
    }
    if upload.files.count() > UPLOAD_FILES_MAX {
        let reason = format!("there are more than {UPLOAD_FILES_MAX} files; pass fewer at a time");
        return Err(Failure::invalid("rows", reason));
    }
    let before = upload.files.bytes();
    let after = before + part.data.len() as u64;
    check_size(after)?;
    let permits = after.div_ceil(PERMIT_BYTES) - before.div_ceil(PERMIT_BYTES);
    upload.space.merge(reserve_space(limits, permits)?);
    let data = part.data;
    let written = blocking::spawn(move || upload.files.append(&data).map(|()| upload)).await;
    written
        .map_err(|error| staging_error(error.into()))?
        .map_err(staging_error)
}

fn check_size(bytes: u64) -> Result<(), Failure> {
    if bytes > UPLOAD_BYTES_MAX {
        let reason = format!(
            "the files have {bytes} bytes or more, and the limit is {UPLOAD_BYTES_MAX}; pass fewer at a time"
        );
        return Err(Failure::invalid("rows", reason));
    }
    Ok(())
}

fn reserve_space(limits: &Limits, permits: u64) -> Result<OwnedSemaphorePermit, Failure> {
    let permits = u32::try_from(permits).unwrap_or(u32::MAX);
    let reserved = Arc::clone(&limits.disk).try_acquire_many_owned(permits);
    reserved.map_err(|_| Failure::Busy {
        what: "the disk space for uploaded files".to_owned(),
        retry_after: RETRY_AFTER,
    })
}

fn staging_error(error: io::Error) -> Failure {
    Failure::internal("staging a file in TMPDIR", error)
}
