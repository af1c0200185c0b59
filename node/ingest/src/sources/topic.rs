//! Reads this node's partitions of a Kafka topic, and stores each message exactly once.
//!
//! Each partition has a fetcher, which runs across polls, and a writer. A reader that resumes after a failure rebuilds the batch
//! that the checkpoint announces, and each group knows from the entry that stored the rows whether it has its part. Where that is
//! inconclusive, the batch is compared with the stored rows.

mod checkpoint;
mod decoding;
mod fetcher;
mod history;
mod memory;
mod rounds;
mod settings;
mod stored;
mod subscription;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_files::{Batch, FileReadError};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::TopicName;
use covey_sources::kafka::{ChangeClock, InferredUnits, Oversized, PartitionState};
use covey_state::catalog::InstalledView;
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::{
    Counts, IngestPosition, LagUnit, Mark, MarkChange, MarkIssue, Source, StartPosition,
};
use futures::future::try_join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use self::checkpoint::{Begin, Checkpoint};
use self::decoding::Prepared;
use self::fetcher::FetchContext;
use self::memory::SourceMemory;
pub(super) use self::memory::TopicMemory;
pub(super) use self::rounds::Seat;
use self::subscription::Subscription;
use self::writer::{ComparedRows, PartitionWriter, Poll, is_own};
use super::session::IngestSession;
use super::{IngestError, READER};

/// The mark whose issue says that offsets cannot be published.
const GROUP_MARK: &str = "_consumer_group";
/// The number of partitions for which a consumer is created first.
const INITIAL_CAPACITY: usize = 4;
/// How often a poll reports its status, and checks that the view is unchanged.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// What a reader keeps between polls.
pub(super) struct ReaderState {
    memory: Arc<SourceMemory>,
    subscription: Option<Subscription>,
    /// The context of the fetchers, with the session fingerprint for which it was created.
    fetching: Option<(String, Arc<FetchContext>)>,
    /// The topic's ID when the writers were created.
    topic_id: Option<u128>,
    writers: BTreeMap<i32, PartitionWriter>,
    compared: Mutex<ComparedRows>,
}

/// The partitions that this node reads, each with its checkpoint.
type OwnPartitions = BTreeMap<i32, Checkpoint>;

/// Checks that this node supports Kafka, and may use the source's schema registry and connection.
pub(super) fn check(context: &Context, source: &Source) -> Result<(), Failure> {
    settings::connector()?;
    settings::broker_credentials(context, source)?;
    settings::registry(context, source).map(drop)
}

/// Reads until `until`. An error of one partition is stored in its mark, and the others continue.
pub(super) async fn read(
    session: &IngestSession,
    name: &TopicName,
    state: &mut ReaderState,
    until: Instant,
) -> Result<(), IngestError> {
    if let Err(error) = state.poll(session, name, until).await {
        state.stop_writers();
        return Err(error);
    }
    // Before cluster version 3, marks have no errors.
    let first = state.writers.values().find_map(|writer| writer.error.clone());
    match first {
        Some(error) if !session.has_details() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Decodes dead-lettered messages again. Each change gets its own time as its created time, so later changes still win.
pub(super) async fn decode(
    context: &Context,
    source: &Source,
    view: &InstalledView,
    partition: i32,
    messages: &[RawMessage],
) -> Result<Batch, IngestError> {
    let marks = super::marks_of(context, &Caller::internal(READER), &source.name).await?;
    let checkpoint = marks.get(&partition.to_string()).and_then(Checkpoint::from_mark);
    let Checkpoint { clock, capture, .. } = checkpoint.unwrap_or_default();
    let state = PartitionState {
        clock: ChangeClock { last: None, ..clock },
        capture,
        is_replay: true,
    };
    let mut order: Vec<usize> = (0..messages.len()).collect();
    order.sort_by_key(|index| messages[*index].offset);
    let ascending: Vec<RawMessage> = order.iter().map(|index| messages[*index].clone()).collect();
    let record = super::find(context, &Caller::internal(READER), &source.name).await?;
    let units = InferredUnits::new(record.map(|record| record.status.units).unwrap_or_default());
    let decoder = decoding::decoder(context, source, view, units)?;
    let prepared = Prepared {
        partition,
        decoder: decoder
            .prepare(&ascending)
            .await
            .map_err(|missing| missing.error)?,
        messages: Arc::new(ascending),
    };
    let draft = prepared.draft(0..messages.len()).await?;
    let limit = context.memory.requests.caller_limit() / 4;
    let finished = decoding::finish(context, view, draft, state, limit as usize).await?;
    let oversized = |Oversized { messages }| {
        let message = format!("the previous values of only {messages} of these changes fit in memory");
        FileReadError::new(message, "replay fewer dead letters at a time")
    };
    let mut batch = finished.map_err(oversized)?.rows.batch;
    let bad_locations = batch.bad_rows.iter_mut().map(|row| &mut row.location);
    for location in batch.locations.iter_mut().chain(bad_locations) {
        location.row = order[location.row as usize] as u64;
    }
    Ok(batch)
}

impl ReaderState {
    /// The state of a new reader on the node with this memory.
    pub(super) fn new(memory: Arc<TopicMemory>) -> Self {
        Self {
            memory: Arc::new(SourceMemory::new(memory)),
            subscription: None,
            fetching: None,
            topic_id: None,
            writers: BTreeMap::new(),
            compared: Mutex::default(),
        }
    }

    async fn poll(
        &mut self,
        session: &IngestSession,
        name: &TopicName,
        until: Instant,
    ) -> Result<(), IngestError> {
        let memory = Arc::clone(&self.memory);
        let subscription = match self.subscription.take() {
            Some(subscription) => subscription,
            None => Subscription::open(session, name, &memory, INITIAL_CAPACITY).await?,
        };
        let metadata = self.subscription.insert(subscription).status().metadata;
        let mut marks = session.all_marks().await?;
        reserve_partitions(session, metadata.partitions, &mut marks).await?;
        let own = own_partitions(session, metadata.partitions, &marks);
        let is_outdated =
            |current: &mut Subscription| current.capacity < own.len() || current.is_outdated(&memory);
        if let Some(former) = self.subscription.take_if(is_outdated) {
            let capacity = former.capacity.max(own.len().next_power_of_two());
            self.stop_writers();
            drop((former, self.fetching.take()));
            self.subscription = Some(Subscription::open(session, name, &memory, capacity).await?);
        }
        let fingerprint = session.fingerprint();
        self.fetching.take_if(|(former, _)| *former != fingerprint);
        let is_recreated = self
            .topic_id
            .zip(metadata.id)
            .is_some_and(|(former, current)| former != current);
        if self.fetching.is_none() || is_recreated {
            self.stop_writers();
        }
        self.topic_id = metadata.id.or(self.topic_id);
        self.update_writers(session, own, &marks);
        let subscription = self.subscription.as_ref().expect("it was opened above");
        let fetching = match &self.fetching {
            Some((_, fetching)) => Arc::clone(fetching),
            None => Arc::new(FetchContext::new(session, subscription, memory)?),
        };
        self.fetching = Some((fingerprint, Arc::clone(&fetching)));
        let poll = Poll {
            session,
            subscription,
            fetching: &fetching,
            compared: &self.compared,
            end: CancellationToken::new(),
        };
        let mut writers = Vec::with_capacity(self.writers.len());
        for writer in self.writers.values_mut() {
            writers.push(writer.run(&poll));
        }
        let group_mark = marks.remove(GROUP_MARK);
        tokio::try_join!(try_join_all(writers), supervise(&poll, until, group_mark))?;
        Ok(())
    }

    /// Keeps the writers that are up to date, and creates the missing ones.
    fn update_writers(
        &mut self,
        session: &IngestSession,
        own: OwnPartitions,
        marks: &BTreeMap<String, Mark>,
    ) {
        let mark = |number: &i32| marks.get(&number.to_string());
        self.writers
            .retain(|number, writer| own.contains_key(number) && writer.is_current(mark(number)));
        if let Some(subscription) = &self.subscription {
            let mut status = subscription.status();
            status.partitions.retain(|number, _| own.contains_key(number));
            for number in own.keys().filter(|it| !self.writers.contains_key(it)) {
                status.partitions.entry(*number).or_default().has_batch = false;
            }
        }
        if own.is_empty() {
            session.confirm_lag();
            session.set_lag(0, LagUnit::Messages, None);
        }
        if !own
            .values()
            .any(|checkpoint| checkpoint.is_comparing(session.cluster))
        {
            self.compared = Mutex::default();
        }
        for (number, checkpoint) in own {
            let new = || PartitionWriter::new(number, mark(&number).cloned(), checkpoint);
            self.writers.entry(number).or_insert_with(new);
        }
    }

    /// Forgets everything that is not in the log, and releases the memory of batches. A batch that is written again must not be
    /// numbered twice.
    pub(super) fn stop_writers(&mut self) {
        self.writers.clear();
        self.compared = Mutex::default();
    }
}

/// Marks all partitions at once at the first read from a start position, and after a restore. A partition without a mark is then
/// known to be new, and is read from its beginning.
async fn reserve_partitions(
    session: &IngestSession,
    partitions: i32,
    marks: &mut BTreeMap<String, Mark>,
) -> Result<(), Failure> {
    let existing: Vec<Checkpoint> = marks.values().filter_map(Checkpoint::from_mark).collect();
    let has_start = session
        .record
        .source
        .options
        .start
        .is_some_and(|start| start != StartPosition::Earliest);
    let unread = match existing
        .iter()
        .find(|checkpoint| checkpoint.cluster != session.cluster)
    {
        Some(restored) => Checkpoint::unread(restored.cluster, Begin::Earliest),
        None if existing.is_empty() && has_start => Checkpoint::unread(session.cluster, Begin::Start),
        None => return Ok(()),
    };
    let mut changes = BTreeMap::new();
    for name in (0..partitions).map(|number| number.to_string()) {
        if !marks.contains_key(&name) {
            let to = Some(unread.to_mark());
            changes.insert(name, MarkChange { from: None, to });
        }
    }
    if !changes.is_empty() {
        session.commit(changes, Counts::default()).await?;
        *marks = session.all_marks().await?;
    }
    Ok(())
}

/// This node's share of the topic's partitions, and of those that it had before it was recreated.
fn own_partitions(session: &IngestSession, partitions: i32, marks: &BTreeMap<String, Mark>) -> OwnPartitions {
    let marked = marks.keys().filter_map(|name| name.parse::<i32>().ok());
    let numbers: BTreeSet<i32> = (0..partitions).chain(marked).collect();
    let with_checkpoint = |number: i32| {
        let stored = marks.get(&number.to_string()).and_then(Checkpoint::from_mark);
        (
            number,
            stored.unwrap_or_else(|| Checkpoint::unread(session.cluster, Begin::Earliest)),
        )
    };
    let all = numbers.into_iter().map(with_checkpoint);
    all.filter(|(number, checkpoint)| is_own(session, *number, checkpoint))
        .collect()
}

/// Reports the reader's status while the writers run, and ends the poll.
async fn supervise(poll: &Poll<'_>, until: Instant, group_mark: Option<Mark>) -> Result<(), Failure> {
    let session = poll.session;
    if session.has_details() {
        report_publishing(poll, group_mark).await;
    }
    loop {
        let now = Instant::now();
        // sleep: the writers run meanwhile, also if connecting took the whole poll.
        sleep_until(until.clamp(now + STATUS_INTERVAL / 5, now + STATUS_INTERVAL)).await;
        let is_outdated = poll.subscription.is_outdated(&poll.fetching.memory);
        if Instant::now() >= until || !session.is_current() || is_outdated {
            poll.end.cancel();
            return Ok(());
        }
        if session.has_details() {
            session.report_status("").await?;
        }
    }
}

/// Stores whether offsets can be published. All nodes share the mark, and a conflict is resolved by the next poll.
async fn report_publishing(poll: &Poll<'_>, stored: Option<Mark>) {
    let published = poll.subscription.status().published.clone();
    let to = match (published, &stored) {
        (Some(Ok(())), Some(_)) => None,
        (Some(Err(error)), None) => Some(Mark {
            issue: Some(MarkIssue::Skipped(error)),
            ..poll.session.checkpoint(IngestPosition::File(String::new()))
        }),
        _ => return,
    };
    let changes = BTreeMap::from([(GROUP_MARK.to_owned(), MarkChange { from: stored, to })]);
    if let Err(error) = poll.session.commit(changes, Counts::default()).await {
        tracing::debug!(%error, "cannot store the status of the consumer group");
    }
}
