//! Reads the files of a push into batches concurrently, with one thread per open file.

use std::fs::File;
use std::io::Seek as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use covey_cli_core::error::CliError;
use covey_files::{ColumnSelection, EVENT_TIME, FilteredBatch, IngestFilter};
use covey_state::Timestamp;
use covey_state::producer::UPLOAD_DIGITS;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::files::Files;

/// Files that are read at the same time.
const READERS_MAX: usize = 4;
/// The maximum number of batches read but not yet sent.
const QUEUED_BATCHES_MAX: usize = 4;

/// The input files and read options.
pub(super) struct Reader {
    pub(super) files: Files,
    pub(super) columns: ColumnSelection,
    /// The join keys of the view.
    pub(super) keys: Vec<String>,
    pub(super) view: String,
    /// The event time for files that have none.
    pub(super) event_time: Option<Timestamp>,
    pub(super) rows_per_batch: usize,
    /// See the options of the same names.
    pub(super) producer: Option<String>,
    pub(super) first_sequence: Option<u64>,
}

/// An input file.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// Its path, if there are several files.
    name: Option<String>,
    /// The producer under which its batches are numbered.
    pub(super) producer: Option<String>,
}

impl Source {
    /// Prefixes a message with the file name if there are several files.
    pub(super) fn annotate(&self, reason: String) -> String {
        match &self.name {
            Some(name) => format!("{name}: {reason}"),
            None => reason,
        }
    }
}

/// A batch of a file.
pub(super) struct FileBatch {
    pub(super) file: Arc<Source>,
    pub(super) filtered: FilteredBatch,
    /// The number of the batch in its file.
    pub(super) sequence: u64,
    /// Notices about the file.
    pub(super) notices: Vec<String>,
}

type BatchSender = mpsc::Sender<Result<FileBatch, CliError>>;

impl Reader {
    /// Starts reading. Batches are ordered within a file, but not across files.
    pub(super) fn start(self) -> mpsc::Receiver<Result<FileBatch, CliError>> {
        let (sender, receiver) = mpsc::channel(QUEUED_BATCHES_MAX);
        let (reader, next) = (Arc::new(self), Arc::new(AtomicUsize::new(0)));
        for _ in 0..reader.files.len().min(READERS_MAX) {
            let (reader, next, sender) = (Arc::clone(&reader), Arc::clone(&next), sender.clone());
            tokio::task::spawn_blocking(move || {
                let positions = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                for file in positions.take_while(|position| *position < reader.files.len()) {
                    if let Err(error) = reader.read(file, &sender) {
                        // The receiver is gone if another file failed first.
                        let _ = sender.blocking_send(Err(error));
                        return;
                    }
                }
            });
        }
        receiver
    }

    /// Sends a file's batches until the receiver is dropped.
    fn read(&self, position: usize, sender: &BatchSender) -> Result<(), CliError> {
        let name = self.files.name(position);
        let (path, mut fetched) = (
            Path::new(&name),
            Handle::current().block_on(self.files.fetch(position))?,
        );
        let source = Arc::new(Source {
            name: (self.files.len() > 1).then(|| name.clone()),
            producer: self.producer_name((position, path), &mut fetched)?,
        });
        let mut file = self
            .files
            .open((position, fetched), self.columns.clone(), self.rows_per_batch)?;
        let mut filter = IngestFilter::new(self.keys.clone(), self.event_time);
        let mut sequence = self.first_sequence.unwrap_or(1);
        let send = |filtered, sequence, notices| {
            let read = FileBatch {
                file: Arc::clone(&source),
                filtered,
                sequence,
                notices,
            };
            sender.blocking_send(Ok(read)).is_ok()
        };
        let mut is_first = true;
        while let Some(batch) = file.next_batch()? {
            let mut notices = Vec::new();
            if std::mem::take(&mut is_first) {
                let ignored = file.ignored_columns();
                if self.event_time.is_none() && batch.column(EVENT_TIME).is_none() {
                    return Err(no_event_time(path, &ignored));
                }
                if !ignored.is_empty() {
                    let ignored = ignored.join(", ");
                    notices.push(format!(
                        "columns that view `{}` does not have are ignored: {ignored}",
                        self.view
                    ));
                }
            }
            if !send(filter.apply(batch), sequence, notices) {
                return Ok(());
            }
            sequence += 1;
        }
        let notices = file.notes().into_iter().chain(filter.skipped_note());
        let notices: Vec<String> = notices.map(|text| source.annotate(text)).collect();
        if !notices.is_empty() {
            send(FilteredBatch::default(), sequence, notices);
        }
        Ok(())
    }

    /// The producer under which the batches of a file are numbered. Unless the caller numbers the batches, the name includes a hash of
    /// the file and of how it is split, so that each file has its own numbering.
    fn producer_name(
        &self,
        (position, path): (usize, &Path),
        file: &mut File,
    ) -> Result<Option<String>, CliError> {
        let (Some(producer), None) = (&self.producer, self.first_sequence) else {
            return Ok(self.producer.clone());
        };
        let read_error = |error: std::io::Error| CliError::file(path, &error);
        let mut hash = Sha256::new();
        let batch_size = u32::try_from(self.rows_per_batch).unwrap_or(u32::MAX);
        // The `Debug` output hashed here must stay stable, or a push repeated after an upgrade is not deduplicated.
        let batching = (&self.view, batch_size, &self.columns.renames, self.event_time);
        hash.update(format!("{batching:?}"));
        self.files
            .constants(position)
            .iter()
            .for_each(|pair| hash.update(format!("{pair:?}")));
        std::io::copy(file, &mut hash).map_err(read_error)?;
        file.rewind().map_err(read_error)?;
        let digest = hex::encode(hash.finalize());
        Ok(Some(format!("{producer}/{}", &digest[..UPLOAD_DIGITS])))
    }
}

fn no_event_time(path: &Path, ignored: &[String]) -> CliError {
    let mut times = ignored
        .iter()
        .filter(|name| name.contains("time") || name.contains("date"));
    let hint = match times.next() {
        Some(name) => format!("if `{name}` is the event time, add --rename {name}=event_time"),
        None => "name the column with --rename COLUMN=event_time, or set one timestamp for all rows with --event-time".to_owned(),
    };
    CliError::rejected(
        format!("file `{}` has no column `event_time`", path.display()),
        hint,
    )
}
