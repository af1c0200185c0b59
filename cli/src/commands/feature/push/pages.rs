//! Turns the batches of the input into the rows of requests, on a separate thread. A large input is rearranged by entity.

use std::sync::Arc;

use arrow_array::{ArrayRef, NullArray, RecordBatch};
use arrow_ipc::writer::StreamWriter;
use covey_cli_core::error::CliError;
use covey_files::{Batch, CopyNumbers, DuplicateCounter, EntityBatcher, Released, TaggedBatch, arrow_array};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::{DataType, Value};
use tokio::sync::mpsc;

use super::reader::{ReadEvent, Reader, Source};
use super::stream::StreamViews;
use super::tally::InFlightBatch;

/// The maximum number of events that wait for the sender.
const QUEUED_EVENTS_MAX: usize = 16;

/// Where a batch comes from.
#[derive(Clone)]
pub(super) struct BatchOrigin {
    file: Arc<Source>,
    sequence: u64,
    view_copies: Vec<v1::ViewCopies>,
    /// Whether a row duplicates one of an earlier batch.
    repeats_earlier: bool,
}

/// The next thing for the sender to handle.
pub(super) enum PageEvent {
    /// What the reader reported, without the rows to send.
    Read(ReadEvent),
    /// Rows to send.
    Rows(Box<Released<BatchOrigin>>),
    /// All rows were passed on.
    End,
}

/// The rows of one request.
pub(super) struct Page {
    pub(super) batch: Batch,
    pub(super) copies: Vec<u32>,
    pub(super) view_copies: Vec<v1::ViewCopies>,
    /// The producer and its sequence number.
    pub(super) producer: Option<(String, u64)>,
    pub(super) sent: InFlightBatch,
    repeats_earlier: bool,
}

impl Page {
    pub(super) fn new(rows: Released<BatchOrigin>) -> Self {
        match rows {
            Released::Unchanged(TaggedBatch { batch, copies, tag }) => Self {
                producer: tag.file.producer.clone().map(|name| (name, tag.sequence)),
                sent: InFlightBatch::new(&batch, vec![(batch.rows(), tag.file)], None),
                repeats_earlier: tag.repeats_earlier,
                view_copies: tag.view_copies,
                batch,
                copies,
            },
            Released::Lane(number, lane) => {
                let (batch, copies, origins) = lane.into_parts();
                let files = origins.into_iter().map(|(end, origin)| (end, origin.file));
                Self {
                    producer: None,
                    sent: InFlightBatch::new(&batch, files.collect(), Some(number)),
                    repeats_earlier: false,
                    view_copies: Vec::new(),
                    batch,
                    copies,
                }
            }
        }
    }

    /// Whether it must wait for an earlier request with rows of this lane, or with an unchanged batch.
    pub(super) const fn follows(&self, earlier: Option<usize>) -> bool {
        match (self.sent.lane, earlier) {
            (Some(lane), Some(earlier)) => lane == earlier,
            (None, None) => self.repeats_earlier,
            (Some(_), None) | (None, Some(_)) => true,
        }
    }
}

/// Starts reading. `counter` numbers duplicate rows, and `batcher` rearranges the rows.
pub(super) fn start(
    reader: Reader,
    mut counter: Option<DuplicateCounter>,
    mut batcher: Option<EntityBatcher<BatchOrigin>>,
) -> mpsc::Receiver<Result<PageEvent, CliError>> {
    let views = reader.views.clone();
    let ((sender, receiver), mut batches) = (mpsc::channel(QUEUED_EVENTS_MAX), reader.start());
    tokio::task::spawn_blocking(move || {
        let send_rows = |released: Vec<Released<BatchOrigin>>| {
            let mut events = released.into_iter().map(|rows| PageEvent::Rows(Box::new(rows)));
            events.all(|event| sender.blocking_send(Ok(event)).is_ok())
        };
        while let Some(mut event) = batches.blocking_recv() {
            let rows = event
                .as_mut()
                .ok()
                .and_then(|event| take_rows(event, &views, counter.as_mut()));
            // The receiver is gone once the push has failed.
            if sender.blocking_send(event.map(PageEvent::Read)).is_err() {
                return;
            }
            let released = match (rows, &mut batcher) {
                (Some(rows), Some(batcher)) => batcher.add(rows),
                (Some(rows), None) => vec![Released::Unchanged(rows)],
                (None, _) => Vec::new(),
            };
            if !send_rows(released) {
                return;
            }
        }
        send_rows(batcher.as_mut().map(EntityBatcher::drain).unwrap_or_default());
        // The receiver must not take a crash of this thread for the end of the input.
        let _ = sender.blocking_send(Ok(PageEvent::End));
    });
    receiver
}

/// Takes the rows to send, if there are any.
fn take_rows(
    event: &mut ReadEvent,
    views: &StreamViews,
    counter: Option<&mut DuplicateCounter>,
) -> Option<TaggedBatch<BatchOrigin>> {
    let ReadEvent::Batch(read) = event else {
        return None;
    };
    let batch = Some(std::mem::take(&mut read.filtered.batch)).filter(|batch| batch.rows() > 0)?;
    let (copies, (view_copies, repeats_earlier)) = match counter {
        None => (Vec::new(), (Vec::new(), false)),
        Some(counter) if views.is_empty() => {
            let CopyNumbers {
                copies,
                repeats_earlier,
            } = counter.number(&batch);
            (copies, (Vec::new(), repeats_earlier))
        }
        Some(counter) => (Vec::new(), views.number(counter, &batch)),
    };
    let tag = BatchOrigin {
        file: Arc::clone(&read.file),
        sequence: read.sequence,
        view_copies,
        repeats_earlier,
    };
    Some(TaggedBatch { batch, copies, tag })
}

/// The rows of a bulk request: Arrow, which is cheaper to encode and decode, unless a column has lists or mixed types.
pub(super) fn bulk_table(batch: Batch) -> v1::Table {
    match arrow_stream(&batch) {
        Some(arrow) => v1::Table {
            arrow: arrow.into(),
            ..v1::Table::default()
        },
        None => table::to_wire(batch.names, batch.columns),
    }
}

fn arrow_stream(batch: &Batch) -> Option<Vec<u8>> {
    let mut columns = Vec::with_capacity(batch.names.len());
    for (name, values) in batch.names.iter().zip(&batch.columns) {
        let array: ArrayRef = match values.iter().find_map(Value::data_type) {
            None => Arc::new(NullArray::new(values.len())),
            Some(DataType::Vector(_) | DataType::List(_)) => return None,
            Some(data_type) => arrow_array(name, data_type, values).ok()?,
        };
        columns.push((name, array, true));
    }
    let rows = RecordBatch::try_from_iter_with_nullable(columns).ok()?;
    let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).ok()?;
    writer.write(&rows).ok()?;
    writer.into_inner().ok()
}
