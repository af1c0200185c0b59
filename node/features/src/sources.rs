//! Sources: the cluster ingests the rows of views automatically. A source is read by the leader of the group that owns its name.
//!
//! Invariants: a node reads only locations that its operator allows; a row is stored before its checkpoint is; a row that is
//! rewritten, after a failure or by two nodes that both consider themselves leader, is stored once.

mod files;
mod ledger;
mod topic;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_files::Fault;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_sources::Address;
use covey_state::source::{Source, SourceBook, SourceCommand};
use covey_state::{Command, Key, Record};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use self::files::Failed;
use self::ledger::Ledger;
use crate::schema;

/// How often a node checks which sources to read, and the retry delay after a transient cluster error.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The name under which rows of sources are written.
const READER: &str = "sources";

/// Why ingestion is not making progress.
#[derive(Debug, thiserror::Error)]
enum Trouble {
    /// An error in the source.
    #[error(transparent)]
    Outside(#[from] Fault),
    /// An error in the cluster.
    #[error("{}", chain(.0))]
    Inside(Failure),
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self::Inside(failure)
    }
}

/// Declares a source, or updates its mutable fields.
pub async fn apply(context: &Context, caller: &Caller, source: Source) -> Result<(), Failure> {
    allowed(context, &source.from)?;
    let view = schema::usable(context, caller, &source.view).await?;
    let known = covey_files::Wanted::for_view((&view.join_keys, &view.definition), Vec::new()).types;
    if let Some(unknown) = source.rename.values().find(|name| !known.contains_key(*name)) {
        let reason = format!("view `{}` has no column `{unknown}`", source.view);
        return Err(Failure::invalid("rename", reason));
    }
    change(context, caller, SourceCommand::Put(source)).await
}

/// Removes a source. Its rows are retained.
pub async fn remove(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    change(context, caller, SourceCommand::Remove(name)).await
}

/// All sources, by name.
pub async fn list(context: &Context, caller: &Caller) -> Result<Vec<SourceBook>, Failure> {
    let mut books = books(context.groups.list(caller, Key::Source(String::new())).await?);
    books.sort_by(|one, other| one.source.name.cmp(&other.source.name));
    Ok(books)
}

async fn change(context: &Context, caller: &Caller, command: SourceCommand) -> Result<(), Failure> {
    let group = context.groups.group_of_name(command.name());
    let asked = context.groups.ask_unique(caller, group, Command::Source(command));
    asked.await.map(drop)
}

fn books(records: Vec<(Key, Record)>) -> Vec<SourceBook> {
    let records = records.into_iter();
    records.filter_map(|(_, record)| record.try_into().ok()).collect()
}

/// Parses an address, and checks that this node may read from it.
fn allowed(context: &Context, from: &str) -> Result<Address, Failure> {
    let address: Address = from.parse().map_err(|reason| Failure::invalid("from", reason))?;
    if matches!(&address, Address::Topic(name) if name.topic.is_empty()) {
        return Err(Failure::invalid("from", format!("`{from}` names no topic")));
    }
    let mut places = context.config.allowed_sources.iter();
    if places.any(|place| address.lies_in(place)) {
        return Ok(address);
    }
    let node = context.groups.node();
    let reason =
        format!("node {node} may not read `{from}`; start every node with --allow-source for this location");
    Err(Failure::Denied { reason })
}

/// Reads the sources of the groups that this node leads, for as long as it does.
pub async fn keep_read(context: Context) {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut tasks = JoinSet::new();
    let mut readers: BTreeMap<(String, u64, i64), AbortHandle> = BTreeMap::new();
    loop {
        ticks.tick().await;
        while tasks.try_join_next().is_some() {}
        let mut before = std::mem::take(&mut readers);
        for SourceBook { source, id, .. } in led(&context).await {
            let key = (source.name.clone(), id, source.every_micros);
            let running = before.remove(&key).filter(|reader| !reader.is_finished());
            let reader = running.unwrap_or_else(|| tasks.spawn(read(context.clone(), source, id)));
            readers.insert(key, reader);
        }
        before.values().for_each(AbortHandle::abort);
    }
}

/// The sources of the groups that this node leads and can read now.
async fn led(context: &Context) -> Vec<SourceBook> {
    let (caller, groups, mut found) = (Caller::internal(READER), &context.groups, Vec::new());
    for group in groups.data_groups().filter(|group| groups.leads(*group)) {
        let from = Key::Source(String::new());
        let records = groups.scan_all(&caller, group, from, same_kind, Consistency::Local);
        found.extend(books(records.await.unwrap_or_default()));
    }
    found
}

/// Polls one source repeatedly. Each round starts from the state in the log.
async fn read(context: Context, source: Source, id: u64) {
    let every = Duration::from_micros(source.every_micros.unsigned_abs());
    let mut failed = Failed::default();
    loop {
        let mut next = Instant::now() + every;
        if let Err(trouble) = round(&context, (&source, id), next, &mut failed).await {
            tracing::warn!(source = source.name, %trouble, "cannot read the source; retrying");
            if matches!(&trouble, Trouble::Inside(failure) if is_brief(failure)) {
                next = Instant::now() + LOOK_EVERY;
            }
        }
        // sleep: this is the source's schedule.
        sleep_until(next).await;
    }
}

/// Whether a failure is likely to be short-lived. A full disk is not.
fn is_brief(failure: &Failure) -> bool {
    failure.may_pass() && !matches!(cause(failure), Failure::NoRoom(_))
}

/// The underlying error of a push that may have partially succeeded.
fn cause(failure: &Failure) -> &Failure {
    match failure {
        Failure::InPart { source, .. } => cause(source),
        other => other,
    }
}

async fn round(
    context: &Context,
    (source, id): (&Source, u64),
    until: Instant,
    failed: &mut Failed,
) -> Result<(), Trouble> {
    let mut ledger = Ledger::open(context, (&source.name, id)).await?;
    let read = match allowed(context, &source.from) {
        Ok(Address::Folder(folder)) => files::read(&mut ledger, folder, failed).await,
        Ok(Address::Topic(name)) => topic::read(&mut ledger, &name, until).await,
        Err(failure) => Err(failure.into()),
    };
    let trouble = read.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let noted = ledger.note(&trouble).await;
    read.and(noted.map_err(Trouble::from))
}
