//! Starts and stops this node's readers as sources and group leaders change, and schedules their polls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_sources::Address;
use covey_state::access::WorkOwner;
use covey_state::rows::source::{Source, SourceRecord};
use covey_state::{ClusterFeature, GroupId, Key};
use futures::future::join_all;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::files::follow::deletions;
use super::session::IngestSession;
use super::share::{Share, lane_count};
use super::topic::TopicMemory;
use super::{IngestError, READER, database, files, root_cause, topic, witness};

/// How often a node checks which sources to read, and the retry delay after a transient cluster error.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The name under which results are recorded.
const TASK: &str = "sources";
/// The longest and the shortest poll of a topic, whose polls follow each other without a pause.
const TOPIC_POLL_MAX: Duration = Duration::from_secs(10);
const TOPIC_POLL_MIN: Duration = Duration::from_millis(100);
/// How soon a source resumes after the change that a recovery has undone is repeated.
const UNDONE_POLL_MAX: Duration = Duration::from_secs(10);

/// What a reader reads. It is restarted when this changes.
#[derive(Clone, PartialEq, Eq)]
struct Assignment {
    source: Source,
    id: u64,
    share: Share,
    owner: Option<WorkOwner>,
    /// See [`covey_state::rows::source::Review::decisions`].
    decisions: u64,
}

/// What a reader keeps between polls.
struct ReaderState {
    database: database::ReaderState,
    files: files::ReaderState,
    topic: topic::ReaderState,
}

/// Reads this node's share of every source, for as long as it leads the corresponding groups.
pub async fn run_readers(context: Context) {
    let task = context.periodic(TASK, POLL_INTERVAL);
    let readers = Readers {
        memory: Arc::new(TopicMemory::new(context.memory.requests.clone())),
        context,
        tasks: JoinSet::new(),
        known: BTreeMap::new(),
        running: BTreeMap::new(),
    };
    task.run(readers, |readers| Box::pin(readers.pass())).await;
}

/// This node's readers. Each reports its errors in the status of its source.
struct Readers {
    context: Context,
    memory: Arc<TopicMemory>,
    tasks: JoinSet<()>,
    known: BTreeMap<GroupId, Vec<SourceRecord>>,
    /// By source name.
    running: BTreeMap<String, (Assignment, AbortHandle)>,
}

impl Readers {
    async fn pass(&mut self) -> Result<(), Failure> {
        while let Some(ended) = self.tasks.try_join_next() {
            if let Err(error) = ended
                && error.is_panic()
            {
                let failure = Failure::internal("reading a source", error);
                self.context.tasks.record_panic(TASK, failure);
            }
        }
        let refreshed = refresh_sources(&self.context, &mut self.known).await;
        let mut wanted = assignments(&self.context, &self.known);
        self.memory
            .set_sources(wanted.values().filter(|it| it.source.is_topic()).count());
        self.running.retain(|name, (assignment, reader)| {
            let is_current = wanted.get(name) == Some(&*assignment) && !reader.is_finished();
            if is_current {
                drop(wanted.remove(name));
            } else {
                reader.abort();
            }
            is_current
        });
        for (name, assignment) in wanted {
            let reader = read(self.context.clone(), assignment.clone(), Arc::clone(&self.memory));
            self.running.insert(name, (assignment, self.tasks.spawn(reader)));
        }
        refreshed
    }
}

/// Updates the sources of the groups in which this node may have a share. An unavailable group keeps its previous ones.
async fn refresh_sources(
    context: &Context,
    known: &mut BTreeMap<GroupId, Vec<SourceRecord>>,
) -> Result<(), Failure> {
    let groups = &context.groups;
    let caller = Caller::internal(READER).with_deadline(Instant::now() + POLL_INTERVAL);
    let catalog = context.control.current();
    let mut relevant = Vec::new();
    for home in catalog.homes() {
        let may_share = catalog.version().supports(ClusterFeature::SourceOptions)
            && home.span.roots().any(|group| groups.leads(group));
        if catalog.is_inside(groups.node(), &home.regions) {
            relevant.extend(
                home.span
                    .roots()
                    .filter(|group| may_share || groups.leads(*group)),
            );
        }
    }
    known.retain(|group, _| relevant.contains(group));
    let mut scans = Vec::with_capacity(relevant.len());
    for group in &relevant {
        let from = Key::Source(String::new());
        scans.push(groups.scan_all(&caller, *group, from, same_kind, Consistency::Local));
    }
    let found = join_all(scans).await;
    let mut result = Ok(());
    for (group, records) in relevant.into_iter().zip(found) {
        match records {
            Ok(records) => {
                known.insert(group, super::to_source_records(records));
            }
            Err(failure) => result = result.and(Err(failure)),
        }
    }
    result
}

/// This node's assignments, by source name. A paused source has none.
fn assignments(
    context: &Context,
    known: &BTreeMap<GroupId, Vec<SourceRecord>>,
) -> BTreeMap<String, Assignment> {
    let version = context.control.current().version();
    let assignment = |home: GroupId, record: &SourceRecord| {
        let groups: Vec<GroupId> = context.groups.home(&record.source.name).roots().collect();
        let lanes = lane_count(&record.source, version, groups.len());
        let share = Share::new(lanes, &groups, home, |group| context.groups.leads(group))?;
        super::check_owner(context, record).ok()?;
        let source = record.source.clone();
        let id = record.id;
        let owner = record.owner.clone();
        Some((
            source.name.clone(),
            Assignment {
                source,
                id,
                share,
                owner,
                decisions: record.status.review.decisions,
            },
        ))
    };
    let mut assignments = BTreeMap::new();
    for (home, records) in known {
        assignments.extend(records.iter().filter_map(|record| assignment(*home, record)));
    }
    assignments
}

/// Polls one source repeatedly, until its declaration changes.
async fn read(context: Context, assignment: Assignment, memory: Arc<TopicMemory>) {
    let Assignment {
        source,
        id,
        share,
        decisions,
        ..
    } = assignment;
    let period = Duration::from_micros(source.every_micros.unsigned_abs());
    let mut state = ReaderState {
        database: database::ReaderState::default(),
        files: files::ReaderState::default(),
        topic: topic::ReaderState::new(memory),
    };
    loop {
        let started = Instant::now();
        let polled = match IngestSession::open(&context, &source.name, id, share.clone()).await {
            Ok(session) if session.record.source != source => return,
            // The reader that replaces this one carries out a new decision, without being interrupted.
            Ok(session) if session.record.status.review.decisions != decisions => return,
            Ok(session) => poll(&session, &mut state, started + period.min(TOPIC_POLL_MAX)).await,
            Err(failure) => {
                state.topic.stop_writers();
                Err(failure.into())
            }
        };
        if polled.is_err() {
            state.database.disconnect();
        }
        let next = match polled {
            Ok(()) if source.is_topic() => started + TOPIC_POLL_MIN,
            Ok(()) => started + period,
            Err(error) if is_conflict(&error) => Instant::now() + POLL_INTERVAL,
            Err(IngestError::Unconfirmed) => Instant::now() + deletions::pause(&source),
            Err(trouble) => {
                tracing::warn!(source = source.name, %trouble, "cannot read the source; retrying");
                let retry = Instant::now() + POLL_INTERVAL;
                match &trouble {
                    IngestError::Cluster(failure) if is_short_lived(failure) => retry,
                    IngestError::Undone(_) => started + period.min(UNDONE_POLL_MAX),
                    IngestError::Cluster(_) | IngestError::External(_) | IngestError::Unconfirmed => {
                        retry.max(started + period)
                    }
                }
            }
        };
        // sleep: this is the source's schedule.
        sleep_until(next).await;
    }
}

/// Reads what is new, and reports the outcome.
async fn poll(session: &IngestSession, state: &mut ReaderState, until: Instant) -> Result<(), IngestError> {
    let read = read_new(session, state, until).await;
    if read.is_ok() && !session.record.source.is_topic() {
        session.confirm_lag();
    }
    let message = match &read {
        Ok(()) | Err(IngestError::Unconfirmed) => String::new(),
        Err(error) if is_conflict(error) => return read,
        Err(error) => error.to_string(),
    };
    let reported = session.report_status(&message).await;
    read.and(reported.map_err(IngestError::from))
}

async fn read_new(
    session: &IngestSession,
    state: &mut ReaderState,
    until: Instant,
) -> Result<(), IngestError> {
    match check(session).await.inspect_err(|_| state.topic.stop_writers())? {
        Address::Directory(directory) => files::read(session, directory, &mut state.files).await,
        Address::Topic(name) => topic::read(session, &name, &mut state.topic, until).await,
        Address::Database(name) => database::read(session, &name, &mut state.database).await,
        Address::Http(url) => Err(super::not_readable(&url).into()),
    }
}

/// Checks that the source can still be read, and returns its address.
async fn check(session: &IngestSession) -> Result<Address, IngestError> {
    let source = &session.record.source;
    session.check_owner()?;
    witness::check(&session.context, &session.record).await?;
    let address = super::check(&session.context, source)?;
    super::check_rename(source, &session.view)?;
    super::check_stream(source, &session.members)?;
    Ok(address)
}

/// Whether another reader or a new declaration has overtaken this reader, which is not an error of the source.
fn is_conflict(error: &IngestError) -> bool {
    matches!(error, IngestError::Cluster(failure) if super::is_conflict(failure))
}

/// Whether a failure is likely to be short-lived. A full disk is not.
fn is_short_lived(failure: &Failure) -> bool {
    failure.is_transient() && !matches!(root_cause(failure), Failure::DiskFull(_))
}
