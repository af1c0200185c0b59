//! Writes the batches of one partition, and keeps its checkpoint.
//!
//! Invariant: a batch's offsets are in the log before its rows are written, and its first offset is its push sequence number. The
//! entry that announces a batch also completes the previous one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use covey_features::push::PushId;
use covey_files::{Batch, DuplicateCounter, FileReadError};
use covey_proto::retry::RetryPolicy;
use covey_runtime::error::Failure;
use covey_sources::kafka::{DecodedRows, Oversized, PartitionState};
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::{Counts, LagUnit, Mark, MarkChange, MarkIssue};
use covey_state::{Rejection, Timestamp};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::checkpoint::{Checkpoint, Fingerprint};
use super::decoding::{self, Finished};
use super::fetcher::{Event, FetchContext, FetchedBatch, Fetcher, Stop};
use super::rounds::Seat;
use super::subscription::{Progress, Subscription};
use crate::sources::root_cause;
use crate::sources::session::{Delivery, IngestSession, Origin, Written, is_same_batch};

/// How long a stored batch waits for the next one, to share a log entry with it.
const LINGER: Duration = Duration::from_millis(200);
/// The first pause after an error. It doubles up to the source's `every`.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// Duplicate numbering resets after this many compared rows, to bound its memory.
const NUMBERED_ROWS_MAX: usize = 1_000_000;

/// What the writers of one poll share.
pub(super) struct Poll<'a> {
    pub(super) session: &'a IngestSession,
    pub(super) subscription: &'a Subscription,
    pub(super) fetching: &'a Arc<FetchContext>,
    pub(super) compared: &'a Mutex<ComparedRows>,
    /// Ends the poll after the batches that are being written.
    pub(super) end: CancellationToken,
}

/// The rows that were compared with the stored ones. Equal messages are distinct events, even across batches and partitions.
#[derive(Default)]
pub(super) struct ComparedRows {
    copies: DuplicateCounter,
    rows: usize,
}

/// A partition that this node reads.
pub(super) struct PartitionWriter {
    number: i32,
    /// The mark in the log.
    stored: Option<Mark>,
    /// The progress so far, which may be ahead of `stored` by one batch.
    checkpoint: Checkpoint,
    /// The counts of that batch.
    counts: Counts,
    /// The error that stops the partition, as stored in its mark.
    issue: Option<MarkIssue>,
    /// The same error, if this writer has seen it.
    pub(super) error: Option<FileReadError>,
    /// The end offset, or -1 while it is unknown.
    end: Arc<AtomicI64>,
    behind_since: Option<Timestamp>,
    /// See [`Progress::has_batch`].
    has_batch: bool,
    fetcher: Option<Fetcher>,
    /// When to start the next fetcher, and the pause after its failure.
    retry: (Instant, u32),
}

/// Whether this node reads a partition. One node compares the rows of all partitions, because equal rows are counted across them.
pub(super) fn is_own(session: &IngestSession, number: i32, checkpoint: &Checkpoint) -> bool {
    if checkpoint.is_comparing(session.cluster) {
        session.share.is_home()
    } else {
        session.share.owns(number)
    }
}

impl PartitionWriter {
    /// A writer that continues from a mark, or from `checkpoint` if there is none.
    pub(super) fn new(number: i32, stored: Option<Mark>, checkpoint: Checkpoint) -> Self {
        let mark = stored.as_ref();
        Self {
            number,
            checkpoint,
            counts: Counts::default(),
            issue: mark.and_then(|mark| mark.issue.clone()),
            error: None,
            end: Arc::new(AtomicI64::new(mark.and_then(|mark| mark.end).unwrap_or(-1))),
            behind_since: None,
            has_batch: false,
            fetcher: None,
            retry: (Instant::now(), 0),
            stored,
        }
    }

    /// Whether the log has this writer's last mark. Otherwise another node has read the partition since.
    pub(super) fn is_current(&self, mark: Option<&Mark>) -> bool {
        let position = |mark: &Mark| (mark.cluster, mark.reached.clone(), mark.data.clone());
        self.stored.as_ref().map(position) == mark.map(position)
    }

    /// Writes batches until the poll ends, or the partition belongs to another node. After an error, the writer must be dropped.
    pub(super) async fn run(&mut self, poll: &Poll<'_>) -> Result<(), Failure> {
        while !poll.end.is_cancelled() && is_own(poll.session, self.number, &self.checkpoint) {
            let Some(fetcher) = &mut self.fetcher else {
                // sleep: the pause after an error.
                let pause = sleep_until(self.retry.0);
                if poll.end.run_until_cancelled(pause).await.is_some() {
                    let shared = Arc::clone(poll.fetching);
                    let end = Arc::clone(&self.end);
                    self.fetcher = Some(Fetcher::start(shared, self.number, self.checkpoint.clone(), end));
                }
                continue;
            };
            let event = poll
                .end
                .run_until_cancelled(timeout(LINGER, fetcher.next()))
                .await;
            match event {
                Some(Ok(event)) => self.handle(poll, event).await?,
                Some(Err(_)) | None => self.commit(poll).await?,
            }
        }
        self.commit(poll).await
    }

    async fn handle(&mut self, poll: &Poll<'_>, event: Event) -> Result<(), Failure> {
        let every = Duration::from_micros(poll.session.record.source.every_micros.unsigned_abs());
        match event {
            Event::Batch(batch) => {
                self.issue = None;
                self.error = None;
                self.retry.1 = 0;
                return self.write(poll, *batch).await;
            }
            Event::Resumed(checkpoint, lost) => {
                self.checkpoint = *checkpoint;
                self.counts.skip("lost", lost);
            }
            Event::Stopped(Stop { error, is_recreated }) => {
                if self.error.as_ref() != Some(&error) {
                    let source = &poll.session.record.source.name;
                    tracing::warn!(source, partition = self.number, %error, "cannot read the partition; retrying");
                }
                self.has_batch = false;
                self.checkpoint.is_recreated |= is_recreated;
                self.issue = Some(MarkIssue::Failed(error.to_string()));
                self.error = Some(error);
                let pause = RetryPolicy::new(RETRY_PAUSE_MIN, every).delay(self.retry.1);
                (self.fetcher, self.retry) = (None, (Instant::now() + pause, self.retry.1 + 1));
            }
            Event::Absent => {
                self.has_batch = true;
                self.issue = None;
                self.error = None;
                self.fetcher = None;
                self.retry.0 = Instant::now() + every;
            }
        }
        self.commit(poll).await
    }

    /// Writes fetched messages as one batch, or as several if the previous values that they need exceed the memory of one.
    async fn write(&mut self, poll: &Poll<'_>, fetched: FetchedBatch) -> Result<(), Failure> {
        let session = poll.session;
        let messages = &fetched.prepared.messages;
        let mut draft = Some(fetched.draft);
        let mut early_seat = fetched.seat;
        let mut first = 0;
        let mut length = messages.len();
        while first < messages.len() {
            let seat = early_seat.take().or_else(|| poll.fetching.take_seat());
            let seat = seat.map(|seat| seat.until(&poll.end));
            let end = messages.len().min(first + length);
            let draft = match draft.take() {
                Some(draft) => draft,
                None => fetched.prepared.draft(first..end).await?,
            };
            let state = PartitionState {
                clock: self.checkpoint.clock,
                capture: self.checkpoint.capture.clone(),
                is_replay: false,
            };
            // A batch in flight keeps its bounds.
            let bytes_max = if self.checkpoint.has_batch() {
                usize::MAX
            } else {
                poll.fetching.memory.batch_bytes() as usize / 2
            };
            match decoding::finish(&session.context, &session.view, draft, state, bytes_max).await? {
                Err(Oversized { messages }) => length = messages,
                Ok(finished) => {
                    let until = messages.get(end).map_or(fetched.until, |next| next.offset);
                    self.write_batch(poll, &messages[first..end], until, finished, seat)
                        .await?;
                    let has_more = fetched.has_more || until < self.end.load(Ordering::Relaxed);
                    self.behind_since = if has_more { messages[end - 1].at } else { None };
                    self.advance(poll, until);
                    first = end;
                    length += length.div_ceil(8);
                }
            }
        }
        if messages.is_empty() && !fetched.has_more {
            self.behind_since = None;
        }
        self.advance(poll, fetched.until);
        self.has_batch = true;
        drop((fetched.memory, fetched.in_progress));
        Ok(())
    }

    /// Announces a batch of at least one message, and writes it.
    async fn write_batch(
        &mut self,
        poll: &Poll<'_>,
        messages: &[RawMessage],
        until: i64,
        finished: Finished<'_>,
        seat: Option<Seat>,
    ) -> Result<(), Failure> {
        let session = poll.session;
        let last = messages.last().expect("a batch has messages");
        let DecodedRows {
            batch,
            counts,
            updates,
            warnings,
            gaps,
            state,
            ..
        } = finished.rows;
        for warning in warnings {
            session
                .warnings
                .add(&format!("in a batch of messages, {warning}"));
        }
        self.checkpoint.note_settings(&session.record.source);
        // A registry's response and the view's rows can change between attempts, and with them the number of rows.
        let mut contents = session
            .has_details()
            .then(|| session.describe_batch(batch.rows()));
        if finished.has_lookups {
            contents = contents.map(|contents| format!("{contents}/{}", batch.bad_rows.len()));
        }
        let is_repeated = self.checkpoint.has_batch();
        let offsets = &mut self.checkpoint.offsets;
        if !is_repeated {
            offsets.until = until;
            offsets.messages = messages.len() as u64;
            self.checkpoint.batch.clone_from(&contents);
            self.commit(poll).await?;
        }
        // Compaction may have removed messages from a batch in flight.
        let is_same = self.checkpoint.offsets.messages == messages.len() as u64
            && match (&self.checkpoint.batch, &contents) {
                (Some(earlier), Some(later)) => is_same_batch(earlier, later),
                (earlier, later) => earlier == later,
            };
        let origin = Origin::Partition {
            number: self.number,
            messages,
        };
        let written = if is_same && !self.checkpoint.is_comparing(session.cluster) {
            self.write_once(poll, origin, batch, is_repeated, seat).await?
        } else {
            drop(seat);
            write_missing(poll, origin, batch).await?
        };
        let rejected: BTreeSet<u64> = written.rejected.iter().map(|location| location.row).collect();
        if last.offset >= self.checkpoint.counted {
            self.counts.merge(&written.counts);
            self.counts.merge(&counts);
            self.counts.corrected += updates.difference(&rejected).count() as u64;
        }
        let checkpoint = &mut self.checkpoint;
        checkpoint.last = Some(Fingerprint::of(last));
        checkpoint.clock = state.clock;
        checkpoint.capture = state.capture;
        for gap in rejected.iter().filter_map(|message| gaps.get(message)) {
            checkpoint.capture.add_gap(*gap);
        }
        Ok(())
    }

    /// Advances the checkpoint in memory.
    fn advance(&mut self, poll: &Poll<'_>, until: i64) {
        let offsets = &mut self.checkpoint.offsets;
        offsets.next = until;
        offsets.until = until;
        offsets.messages = 0;
        self.checkpoint.batch = None;
        let now = poll.session.context.clock.now();
        let clock = self.checkpoint.clock;
        self.checkpoint.history.record(now, until, clock);
    }

    /// Writes a batch under its ID, by which each group recognizes its part.
    async fn write_once(
        &self,
        poll: &Poll<'_>,
        origin: Origin<'_>,
        batch: Batch,
        is_repeated: bool,
        seat: Option<Seat>,
    ) -> Result<Written, Failure> {
        let producer = poll.session.producer(&self.checkpoint.unit(self.number));
        let id = PushId::Producer(producer, self.checkpoint.offsets.next.unsigned_abs() + 1);
        let spare = is_repeated.then(|| batch.clone());
        let written = poll.session.write(origin, batch, Delivery::Once(id, seat)).await;
        match (written, spare) {
            // A group retains its response for only a day.
            (Err(failure), Some(batch))
                if matches!(root_cause(&failure), Failure::Rejected(Rejection::TooOld(_))) =>
            {
                write_missing(poll, origin, batch).await
            }
            (written, _) => written,
        }
    }

    /// Stores the checkpoint and the counts, if they have changed.
    async fn commit(&mut self, poll: &Poll<'_>) -> Result<(), Failure> {
        let end = Some(self.end.load(Ordering::Relaxed)).filter(|end| *end >= 0);
        let mut mark = self.checkpoint.to_mark();
        if poll.session.has_details() {
            mark.issue = self.issue.clone();
            mark.end = end;
        } else if self.checkpoint.begin.is_none() {
            mark.data.clear();
        } else {
            return Ok(());
        }
        self.report_progress(poll, end);
        if self.stored.as_ref() != Some(&mark) {
            let change = MarkChange {
                from: self.stored.take(),
                to: Some(mark.clone()),
            };
            let changes = BTreeMap::from([(self.number.to_string(), change)]);
            poll.session
                .commit(changes, std::mem::take(&mut self.counts))
                .await?;
            self.stored = Some(mark);
        }
        Ok(())
    }

    /// Updates the node's lag, and the offset to publish.
    fn report_progress(&self, poll: &Poll<'_>, end: Option<i64>) {
        let next = self
            .checkpoint
            .begin
            .is_none()
            .then_some(self.checkpoint.offsets.next);
        let unread = end
            .zip(next)
            .map_or(0, |(end, next)| u64::try_from(end - next).unwrap_or(0));
        let progress = Progress {
            next,
            pending: unread.max(u64::from(self.behind_since.is_some())),
            behind_since: self.behind_since,
            has_batch: self.has_batch,
        };
        let mut status = poll.subscription.status();
        status.partitions.insert(self.number, progress);
        let pending = status.partitions.values().map(|progress| progress.pending).sum();
        let oldest = status
            .partitions
            .values()
            .filter_map(|progress| progress.behind_since)
            .min();
        if status.partitions.values().all(|progress| progress.has_batch) {
            poll.session.confirm_lag();
        } else {
            poll.session.doubt_lag();
        }
        poll.session.set_lag(pending, LagUnit::Messages, oldest);
    }
}

/// Writes the rows of a batch that are not stored yet. Batches are serialized, because the second of two equal rows counts as
/// missing only once the first is stored.
async fn write_missing(poll: &Poll<'_>, origin: Origin<'_>, batch: Batch) -> Result<Written, Failure> {
    let mut compared = poll.compared.lock().await;
    if compared.rows >= NUMBERED_ROWS_MAX {
        *compared = ComparedRows::default();
    }
    compared.rows += batch.rows() * poll.session.members.len().max(1);
    poll.session
        .write(origin, batch, Delivery::Missing(&mut compared.copies))
        .await
}
