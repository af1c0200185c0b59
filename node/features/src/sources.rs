//! Sources: the cluster ingests the rows of views automatically. A source is read by the leader of the group that owns its name.
//!
//! Invariants: a node reads only locations that its operator allows; a row is stored before its checkpoint is; a row that is
//! rewritten, after a failure or by two nodes that both consider themselves leader, is stored once.

mod files;
mod session;
mod topic;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_files::{ColumnSelection, FileReadError};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_sources::Address;
use covey_state::catalog::InstalledView;
use covey_state::source::{Source, SourceCommand, SourceRecord};
use covey_state::{Command, Key, Record};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use self::files::FailedFiles;
use self::session::IngestSession;
use crate::schema;

/// How often a node checks which sources to read, and the retry delay after a transient cluster error.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long `covey doctor` waits for the sources. Unavailable groups have their own findings and must not delay them.
const FINDINGS_TIMEOUT: Duration = Duration::from_secs(2);
/// The name under which rows of sources are written.
const READER: &str = "sources";

/// Why ingestion is not making progress.
#[derive(Debug, thiserror::Error)]
enum IngestError {
    /// An error in the source.
    #[error(transparent)]
    External(#[from] FileReadError),
    /// An error in the cluster.
    #[error("{}", chain(.0))]
    Cluster(Failure),
}

impl From<Failure> for IngestError {
    fn from(failure: Failure) -> Self {
        Self::Cluster(failure)
    }
}

/// Declares a source, or updates its mutable fields.
pub async fn apply(context: &Context, caller: &Caller, source: Source) -> Result<(), Failure> {
    check_allowed(context, &source.from)?;
    let view = schema::usable(context, caller, &source.view).await?;
    if let Some(unknown) = unknown_target(&source, &view) {
        let reason = format!("view `{}` has no column `{unknown}`", source.view);
        return Err(Failure::invalid("rename", reason));
    }
    propose(context, caller, SourceCommand::Put(source)).await
}

/// Removes a source. Its rows are retained.
pub async fn remove(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    propose(context, caller, SourceCommand::Remove(name)).await
}

/// All sources, by name.
pub async fn list(context: &Context, caller: &Caller) -> Result<Vec<SourceRecord>, Failure> {
    let mut books = to_source_records(context.groups.list(caller, Key::Source(String::new())).await?);
    books.sort_by(|one, other| one.source.name.cmp(&other.source.name));
    Ok(books)
}

/// A finding for each source that is blocked, or will be at its next poll.
pub async fn findings(context: &Context, caller: &Caller) -> Vec<v1::Finding> {
    let deadline = caller.deadline.min(Instant::now() + FINDINGS_TIMEOUT);
    let caller = &caller.clone().with_deadline(deadline);
    let records = list(context, caller).await.unwrap_or_default();
    let catalog = context.control.current();
    let finding = |record: &SourceRecord| {
        let source = &record.source;
        let view = catalog.views.get(&source.view);
        let (what, next) = match view.map(|view| check_rename(source, view)) {
            None => (
                format!("its view `{}` does not exist", source.view),
                "apply the view, or remove the source".to_owned(),
            ),
            Some(Err(error)) => (error.message, error.hint),
            Some(Ok(())) if record.trouble.is_empty() => return None,
            // The error may quote ingested data, which needs permission on the view.
            Some(Ok(())) => (
                "its last poll failed".to_owned(),
                "see the error with `covey source list`".to_owned(),
            ),
        };
        Some(v1::Finding {
            severity: v1::Severity::Warning.into(),
            topic: "source".to_owned(),
            subject: format!("source/{}", source.name),
            what,
            next,
        })
    };
    records.iter().filter_map(finding).collect()
}

/// A target of the source's `rename` that the view does not accept, if any.
fn unknown_target<'a>(source: &'a Source, view: &InstalledView) -> Option<&'a String> {
    let columns = ColumnSelection::for_view((&view.join_keys, &view.definition), Vec::new()).types;
    source.rename.values().find(|name| !columns.contains_key(*name))
}

/// Checks that no target of the source's `rename` has been renamed or dropped since the source was declared.
fn check_rename(source: &Source, view: &InstalledView) -> Result<(), FileReadError> {
    let Some(unknown) = unknown_target(source, view) else {
        return Ok(());
    };
    Err(FileReadError::new(
        format!(
            "`rename` targets column `{unknown}`, which view `{}` no longer has",
            source.view
        ),
        "restore the column or its `renamed_from`, or remove the source and apply it with another `rename`",
    ))
}

async fn propose(context: &Context, caller: &Caller, command: SourceCommand) -> Result<(), Failure> {
    let group = context.groups.group_of_name(command.name());
    let proposal = context
        .groups
        .propose_unique(caller, group, Command::Source(command));
    proposal.await.map(drop)
}

fn to_source_records(records: Vec<(Key, Record)>) -> Vec<SourceRecord> {
    let records = records.into_iter();
    records.filter_map(|(_, record)| record.try_into().ok()).collect()
}

/// Parses an address, and checks that this node may read from it.
fn check_allowed(context: &Context, from: &str) -> Result<Address, Failure> {
    let address: Address = from.parse().map_err(|reason| Failure::invalid("from", reason))?;
    if matches!(&address, Address::Topic(name) if name.topic.is_empty()) {
        return Err(Failure::invalid("from", format!("`{from}` names no topic")));
    }
    let mut locations = context.config.allowed_sources.iter();
    if locations.any(|location| address.is_within(location)) {
        return Ok(address);
    }
    let node = context.groups.node();
    let reason =
        format!("node {node} may not read `{from}`; start every node with --allow-source for this location");
    Err(Failure::Denied { reason })
}

/// Reads the sources of the groups that this node leads, for as long as it does.
pub async fn run_readers(context: Context) {
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut tasks = JoinSet::new();
    let mut readers: BTreeMap<(String, u64, i64), AbortHandle> = BTreeMap::new();
    loop {
        ticks.tick().await;
        while tasks.try_join_next().is_some() {}
        let mut previous = std::mem::take(&mut readers);
        for SourceRecord { source, id, .. } in led_sources(&context).await {
            let key = (source.name.clone(), id, source.every_micros);
            let running = previous.remove(&key).filter(|reader| !reader.is_finished());
            let reader = running.unwrap_or_else(|| tasks.spawn(read(context.clone(), source, id)));
            readers.insert(key, reader);
        }
        previous.values().for_each(AbortHandle::abort);
    }
}

/// The sources of the groups that this node leads and can read now.
async fn led_sources(context: &Context) -> Vec<SourceRecord> {
    let (caller, groups, mut found) = (Caller::internal(READER), &context.groups, Vec::new());
    for group in groups.data_groups().filter(|group| groups.leads(*group)) {
        let from = Key::Source(String::new());
        let records = groups.scan_all(&caller, group, from, same_kind, Consistency::Local);
        found.extend(to_source_records(records.await.unwrap_or_default()));
    }
    found
}

/// Polls one source repeatedly. Each round starts from the state in the log.
async fn read(context: Context, source: Source, id: u64) {
    let period = Duration::from_micros(source.every_micros.unsigned_abs());
    let mut failed = FailedFiles::default();
    loop {
        let mut next = Instant::now() + period;
        if let Err(trouble) = read_once(&context, (&source, id), next, &mut failed).await {
            tracing::warn!(source = source.name, %trouble, "cannot read the source; retrying");
            if matches!(&trouble, IngestError::Cluster(failure) if is_short_lived(failure)) {
                next = Instant::now() + POLL_INTERVAL;
            }
        }
        // sleep: this is the source's schedule.
        sleep_until(next).await;
    }
}

/// Whether a failure is likely to be short-lived. A full disk is not.
fn is_short_lived(failure: &Failure) -> bool {
    failure.is_transient() && !matches!(root_cause(failure), Failure::DiskFull(_))
}

/// The underlying error of a push that may have partially succeeded.
fn root_cause(failure: &Failure) -> &Failure {
    match failure {
        Failure::Partial { source, .. } => root_cause(source),
        other => other,
    }
}

async fn read_once(
    context: &Context,
    (source, id): (&Source, u64),
    until: Instant,
    failed: &mut FailedFiles,
) -> Result<(), IngestError> {
    let mut session = IngestSession::open(context, (&source.name, id)).await?;
    let address = check_allowed(context, &source.from)
        .map_err(IngestError::from)
        .and_then(|address| {
            check_rename(source, &session.view)?;
            Ok(address)
        });
    let read = match address {
        Ok(Address::Directory(directory)) => files::read(&mut session, directory, failed).await,
        Ok(Address::Topic(name)) => topic::read(&mut session, &name, until).await,
        Err(error) => Err(error),
    };
    let message = read.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let reported = session.report_status(&message).await;
    read.and(reported.map_err(IngestError::from))
}
