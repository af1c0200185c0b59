//! Reads the files of a push into batches concurrently, with one thread per open file.

use std::fs::File;
use std::io::Seek as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_files::{
    Batch, ColumnSelection, EVENT_TIME, FilteredBatch, FormatOptions, IngestFilter, ReadOptions, TableFile,
    partition_values,
};
use covey_state::Timestamp;
use covey_state::producer::UPLOAD_DIGITS;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::files::{Fetch, Files, Opened};
use super::stream::StreamViews;
use super::versions::Identities;

/// Files that are read at the same time.
const READERS_MAX: usize = 4;
/// The maximum number of batches read but not yet sent.
const QUEUED_BATCHES_MAX: usize = 4;

/// The input files and read options.
#[derive(Clone)]
pub(super) struct Reader {
    pub(super) files: Files,
    pub(super) columns: ColumnSelection,
    /// The join keys of the view.
    pub(super) keys: Vec<String>,
    pub(super) views: StreamViews,
    /// Whether the destination has an event key.
    pub(super) has_events: bool,
    pub(super) is_stored_stream: bool,
    pub(super) identities: Identities,
    pub(super) view: String,
    /// The event time for files that have none.
    pub(super) event_time: Option<Timestamp>,
    pub(super) options: ReadOptions,
    /// See the options of the same names.
    pub(super) producer: Option<String>,
    pub(super) first_sequence: Option<u64>,
    pub(super) partial: bool,
}

/// An input file.
#[derive(Debug, Default, PartialEq, Eq)]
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

pub(super) struct FileBatch {
    pub(super) file: Arc<Source>,
    pub(super) filtered: FilteredBatch,
    /// The number of the batch in its file.
    pub(super) sequence: u64,
    /// Notices about the file.
    pub(super) notices: Vec<String>,
}

/// The next thing that was read.
pub(super) enum ReadEvent {
    /// Rows. Every data file, and a table without files, ends with an empty batch.
    Batch(Box<FileBatch>),
    /// A file that is not read: its name and the reason.
    Skipped(String, String),
}

type BatchSender = mpsc::Sender<Result<ReadEvent, CliError>>;

/// The producer names under which the batches of a file are numbered.
#[derive(Default)]
struct ProducerNames {
    whole: Option<String>,
    /// The name from the first batch that is cut short by its size. Releases up to 0.2 gave those numbers to other rows.
    cut: Option<String>,
}

impl Reader {
    /// Starts reading. Batches are ordered within a file, and across files only if they may hold versions of one event.
    pub(super) fn start(self) -> mpsc::Receiver<Result<ReadEvent, CliError>> {
        let (sender, receiver) = mpsc::channel(QUEUED_BATCHES_MAX);
        if self.files.len() == 0 {
            let end = FileBatch {
                file: Arc::default(),
                filtered: FilteredBatch::default(),
                sequence: 1,
                notices: vec!["the table has no rows".to_owned()],
            };
            let sent = sender.try_send(Ok(ReadEvent::Batch(Box::new(end))));
            sent.expect("a new channel has capacity");
        }
        let reader = Arc::new(self);
        let next = Arc::new(AtomicUsize::new(0));
        let readers = if reader.has_events { 1 } else { READERS_MAX };
        for _ in 0..reader.files.len().min(readers) {
            let reader = Arc::clone(&reader);
            let next = Arc::clone(&next);
            let sender = sender.clone();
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
        // `producer_names` hashes all bytes of the file.
        let is_hashed = self.producer.is_some() && self.first_sequence.is_none();
        let fetch = if is_hashed { Fetch::Whole } else { Fetch::Columns };
        let opened = self.files.open(position, &self.columns, &self.options, fetch);
        let (mut file, bytes) = match Handle::current().block_on(opened)? {
            Opened::Rows(file, bytes) => (file, bytes),
            Opened::Skipped(reason) => {
                // The receiver is gone if another file has failed.
                let _ = sender.blocking_send(Ok(ReadEvent::Skipped(name, reason)));
                return Ok(());
            }
        };
        let ProducerNames { whole, cut } = self.producer_names(position, &file, bytes)?;
        let [mut source, cut_source] = [whole, cut].map(|producer| {
            let name = (self.files.len() > 1).then(|| name.clone());
            Arc::new(Source { name, producer })
        });
        let mut filter = IngestFilter::new(self.keys.clone(), self.event_time);
        let mut sequence = self.first_sequence.unwrap_or(1);
        let send = |source: &Arc<Source>, filtered, sequence, notices| {
            let read = FileBatch {
                file: Arc::clone(source),
                filtered,
                sequence,
                notices,
            };
            sender.blocking_send(Ok(ReadEvent::Batch(Box::new(read)))).is_ok()
        };
        let mut is_first = true;
        while let Some(batch) = file.next_batch()? {
            let notices = if std::mem::take(&mut is_first) {
                self.check_columns(Path::new(&name), &file, &batch)?
            } else {
                Vec::new()
            };
            if file.is_cut() {
                if self.first_sequence.is_some() {
                    let message = format!("batch {sequence} of file `{name}` is too large for one request");
                    return Err(CliError::rejected(message, "use a smaller --batch-size"));
                }
                source = Arc::clone(&cut_source);
            }
            if !send(&source, filter.apply(batch), sequence, notices) {
                return Ok(());
            }
            sequence += 1;
        }
        let mut notices: Vec<String> = file.notes().into_iter().chain(filter.skipped_note()).collect();
        if is_first {
            notices.push("the file has no rows".to_owned());
        }
        let notices: Vec<String> = notices.into_iter().map(|text| source.annotate(text)).collect();
        send(&source, FilteredBatch::default(), sequence, notices);
        Ok(())
    }

    /// Fails if a file's first batch has no event time. Returns a notice about the ignored columns, if there are any.
    fn check_columns(&self, path: &Path, file: &TableFile, first: &Batch) -> Result<Vec<String>, CliError> {
        let ignored = file.ignored_columns();
        if self.event_time.is_none() && first.column(EVENT_TIME).is_none() {
            file.warnings().iter().for_each(|text| print_notice(text));
            return Err(no_event_time(path, &ignored));
        }
        let view = &self.view;
        let names = ignored.join(", ");
        let notice = format!("columns that view `{view}` does not have are ignored: {names}");
        Ok(Vec::from_iter((!ignored.is_empty()).then_some(notice)))
    }

    /// Unless the caller numbers the batches, the names include a hash of the file and of how it is read and split, so that each
    /// file has its own numbering.
    fn producer_names(
        &self,
        position: usize,
        rows: &TableFile,
        mut bytes: File,
    ) -> Result<ProducerNames, CliError> {
        let (Some(producer), None) = (&self.producer, self.first_sequence) else {
            return Ok(ProducerNames {
                whole: self.producer.clone(),
                cut: None,
            });
        };
        let mut hash = Sha256::new();
        let batch_size = u32::try_from(self.options.batch_rows).unwrap_or(u32::MAX);
        // The `Debug` output hashed here must stay stable, or a push repeated after an upgrade is not deduplicated.
        let batching = (&self.view, batch_size, &self.columns.renames, self.event_time);
        hash.update(format!("{batching:?}"));
        for part in self.row_context(position, rows)? {
            hash.update(part);
        }
        let hashed = bytes.rewind().and_then(|()| std::io::copy(&mut bytes, &mut hash));
        hashed.map_err(|error| CliError::file(Path::new(&self.files.name(position)), &error))?;
        let name = |hash: Sha256| {
            Some(format!(
                "{producer}/{}",
                &hex::encode(hash.finalize())[..UPLOAD_DIGITS]
            ))
        };
        Ok(ProducerNames {
            whole: name(hash.clone()),
            cut: name(hash.chain_update(self.options.batch_bytes.to_string())),
        })
    }

    /// Everything besides its bytes that determines a file's rows.
    fn row_context(&self, position: usize, rows: &TableFile) -> Result<Vec<String>, CliError> {
        let entry = self.files.entry(position);
        let logged = entry.map(|entry| entry.constants.as_slice()).unwrap_or_default();
        let mut parts: Vec<String> = logged.iter().map(|pair| format!("{pair:?}")).collect();
        let (names, values): (Vec<String>, Vec<_>) =
            partition_values(&self.files.name(position)).into_iter().unzip();
        for ((name, value), selected) in names.iter().zip(values).zip(self.columns.names(&names)?) {
            if selected.is_some() && !logged.iter().any(|(known, _)| known == name) {
                parts.push(format!("{name}={value}"));
            }
        }
        let has_deleted_rows = rows.is_parquet() && rows.rows().is_none();
        if has_deleted_rows && let Some(entry) = entry {
            parts.push(entry.version.clone());
        }
        if self.options.format != FormatOptions::default() {
            parts.push(format!("{:?}", self.options.format));
        }
        if self.partial {
            parts.push("partial".to_owned());
        }
        Ok(parts)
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
