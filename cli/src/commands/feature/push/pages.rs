//! Turns the batches of the input into the rows of requests, on a separate thread. A large input is rearranged by entity.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use covey_cli_core::error::CliError;
use covey_files::{DuplicateCounter, Released, RowSink, SlotClass, SpillingBatcher, TaggedBatch};
use covey_proto::v1;
use covey_state::row::DELETED;
use tokio::sync::mpsc;

use super::page_rows::PageRows;
use super::reader::{ReadEvent, Reader, Source};
use super::stream::StreamViews;
use super::tally::InFlightBatch;
use super::versions::VersionTracker;

/// The maximum number of events that wait for the sender.
const QUEUED_EVENTS_MAX: usize = 4;

/// Where rows come from.
#[derive(Clone, PartialEq)]
pub(super) struct BatchOrigin {
    file: Arc<Source>,
    /// The producer and its sequence number.
    producer: Option<(String, u64)>,
}

/// The next thing for the sender to handle.
pub(super) enum PageEvent {
    /// What the reader reported, without the rows to send.
    Read(ReadEvent),
    /// Rows to send.
    Rows(Box<Page>),
    /// All rows were passed on.
    End,
}

/// The rows of one request.
pub(super) struct Page {
    pub(super) rows: PageRows,
    pub(super) copies: Vec<u32>,
    pub(super) view_copies: Vec<v1::ViewCopies>,
    /// The producer and its sequence number.
    pub(super) producer: Option<(String, u64)>,
    pub(super) sent: InFlightBatch,
    /// Whether a row may duplicate or replace one of an earlier request.
    repeats_earlier: bool,
}

impl Page {
    fn new(rows: Released<BatchOrigin>) -> Self {
        let (rows, files, lane, producer) = match rows {
            Released::Unchanged(TaggedBatch { batch, tag }) => {
                let files = vec![(batch.rows(), tag.file)];
                (PageRows::Values(batch), files, None, tag.producer)
            }
            Released::Lane(class, lane) => {
                let (batch, origins) = lane.into_compact();
                let files = origins.into_iter().map(|(end, origin)| (end, origin.file));
                (PageRows::Compact(batch), files.collect(), Some(class), None)
            }
        };
        Self {
            sent: InFlightBatch::new(rows.metadata(), files, lane),
            rows,
            producer,
            copies: Vec::new(),
            view_copies: Vec::new(),
            repeats_earlier: false,
        }
    }

    /// Whether it must wait for an earlier request with rows of these slots, or with an unchanged batch.
    pub(super) fn follows(&self, earlier: Option<SlotClass>) -> bool {
        match (self.sent.lane, earlier) {
            (Some(lane), Some(earlier)) => lane.overlaps(earlier),
            (None, None) => self.repeats_earlier,
            (Some(_), None) | (None, Some(_)) => true,
        }
    }
}

/// Numbers duplicate rows, and passes pages to the sender.
struct PageSink {
    sender: mpsc::Sender<Result<PageEvent, CliError>>,
    views: StreamViews,
    versions: VersionTracker,
    /// Whether the rows are sent in their own order, in which the views of a stored stream can append them. It ends with the first batch
    /// that can delete, because a node may apply a repeated deletion until the event's next row arrives.
    keeps_order: bool,
    /// Whether rows were sent without the batcher, so that its rows may repeat them.
    has_bypassed: bool,
    counter: Option<DuplicateCounter>,
    /// The counters of lanes, if no entity is in two classes.
    class_counters: Option<BTreeMap<SlotClass, DuplicateCounter>>,
}

impl PageSink {
    /// Fails once the push has failed.
    fn send(&self, event: Result<PageEvent, CliError>) -> io::Result<()> {
        let sent = self.sender.blocking_send(event);
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn send_all(
        &mut self,
        mut batches: mpsc::Receiver<Result<ReadEvent, CliError>>,
        mut batcher: Option<SpillingBatcher<BatchOrigin>>,
    ) -> io::Result<()> {
        while let Some(mut event) = batches.blocking_recv() {
            let rows = event.as_mut().ok().and_then(take_rows);
            self.send(event.map(PageEvent::Read))?;
            let Some(rows) = rows else { continue };
            self.keeps_order &= rows.batch.column(DELETED).is_none();
            match &mut batcher {
                Some(batcher) if !self.keeps_order => batcher.add(rows, self)?,
                Some(_) | None => {
                    self.has_bypassed = true;
                    self.release(Released::Unchanged(rows))?;
                }
            }
        }
        batcher.map_or(Ok(()), |batcher| batcher.finish(self))
    }
}

impl RowSink<BatchOrigin> for PageSink {
    fn release(&mut self, rows: Released<BatchOrigin>) -> io::Result<()> {
        let mut page = Page::new(rows);
        match (&mut self.counter, &page.rows) {
            (None, _) => {}
            // The rows of a stream are not rearranged.
            (Some(shared), PageRows::Compact(rows)) => {
                let own = self.class_counters.as_mut().zip(page.sent.lane);
                let counter = own.map_or(shared, |(counters, class)| counters.entry(class).or_default());
                page.copies = counter.number_compact(rows).copies;
            }
            (Some(counter), PageRows::Values(batch)) if self.views.is_empty() => {
                let numbers = counter.number(batch);
                page.copies = numbers.copies;
                page.repeats_earlier = numbers.repeats_earlier;
            }
            (Some(counter), PageRows::Values(batch)) => {
                (page.view_copies, page.repeats_earlier) = self.views.number(counter, batch)
            }
        }
        if let PageRows::Values(batch) = &page.rows {
            page.repeats_earlier |= self.versions.must_wait(batch);
        }
        self.send(Ok(PageEvent::Rows(Box::new(page))))
    }

    fn expect_disjoint_classes(&mut self) {
        self.class_counters = (!self.has_bypassed).then(BTreeMap::new);
    }

    fn complete_entities(&mut self) {
        if let Some(counters) = &mut self.class_counters {
            counters.clear();
        }
    }
}

/// Starts reading. `counter` numbers duplicate rows, and `batcher` rearranges the rows.
pub(super) fn start(
    reader: Reader,
    counter: Option<DuplicateCounter>,
    batcher: Option<SpillingBatcher<BatchOrigin>>,
) -> mpsc::Receiver<Result<PageEvent, CliError>> {
    let views = reader.views.clone();
    let keeps_order = reader.is_stored_stream;
    let versions = VersionTracker::new(reader.identities.clone());
    let (sender, receiver) = mpsc::channel(QUEUED_EVENTS_MAX);
    let batches = reader.start();
    tokio::task::spawn_blocking(move || {
        let mut sink = PageSink {
            sender,
            views,
            versions,
            keeps_order,
            has_bypassed: false,
            counter,
            class_counters: None,
        };
        // The receiver must not take a crash of this thread for the end of the input.
        let end = sink.send_all(batches, batcher).map(|()| PageEvent::End);
        let unreadable = |error| {
            let message = format!("cannot read the rows back from a temporary file: {error}");
            CliError::rejected(message, "check the disk of TMPDIR, and push the input again")
        };
        // The receiver is gone once the push has failed.
        let _ = sink.send(end.map_err(unreadable));
    });
    receiver
}

/// Takes the rows to send out of an event.
fn take_rows(event: &mut ReadEvent) -> Option<TaggedBatch<BatchOrigin>> {
    let ReadEvent::Batch(read) = event else {
        return None;
    };
    let batch = Some(std::mem::take(&mut read.filtered.batch)).filter(|batch| batch.rows() > 0)?;
    let tag = BatchOrigin {
        file: Arc::clone(&read.file),
        producer: read.file.producer.clone().map(|name| (name, read.sequence)),
    };
    Some(TaggedBatch { batch, tag })
}
