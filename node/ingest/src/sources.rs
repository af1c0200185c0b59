//! Sources: the cluster ingests the rows of views automatically. A source is read by the leader of the group that owns its name,
//! and a topic's partitions are spread over the leaders of the following groups.
//!
//! Invariants: a node reads only locations that its operator allows; a row is stored before its checkpoint is; a row that is
//! rewritten, after a failure or by two nodes that both consider themselves leader, is stored once.

mod database;
mod files;
mod findings;
mod health;
mod input_lag;
mod locations;
mod owner;
mod reader;
mod review;
mod session;
mod share;
mod status;
mod topic;
mod witness;

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_features::schema::{self, Destination};
use covey_files::{
    Batch, ColumnSelection, EventColumns, FileReadError, FormatOptions, RowDecoder, RowLocation,
};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::{ControlState, EventRoles};
use covey_runtime::error::{Failure, chain};
use covey_sources::Address;
use covey_state::catalog::{InstalledView, stream};
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::{Mark, Source, SourceCommand, SourceRecord, TableMode};
use covey_state::{ClusterFeature, Command, Key, Record, Rejection};

pub use self::findings::findings;
pub use self::input_lag::measure_input_lags;
pub(crate) use self::owner::masked_columns;
pub use self::owner::{check_owner, permissions};
pub use self::reader::run_readers;
pub use self::review::review;
pub use self::status::{Measurements, SourceMeasurement, get, list, measure};

/// The name under which rows of sources are written.
const READER: &str = "sources";

/// Why ingestion is not making progress.
#[derive(Debug, thiserror::Error)]
enum IngestError {
    /// An error in the source.
    #[error(transparent)]
    External(#[from] FileReadError),
    /// A recovery has undone a change of the source.
    #[error(transparent)]
    Undone(FileReadError),
    /// A read has removed most of the view.
    #[error("a second read must confirm a deletion")]
    Unconfirmed,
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
    let address = check(context, &source)?;
    let Destination {
        schema: view,
        members,
    } = schema::destination(context, caller, &source.view).await?;
    if let Some(unknown) = unknown_target(&source, &view) {
        let reason = format!("view `{}` has no column `{unknown}`", source.view);
        return Err(Failure::invalid("rename", reason));
    }
    check_stream(&source, &members)?;
    check_conventions(context, &source, &view)?;
    if let Some(option) = source.options.correcting_option()
        && view.definition.event_key.is_empty()
    {
        let reason = format!(
            "updates and deletes need an `event_key`, and view `{}` has none",
            source.view
        );
        return Err(Failure::invalid(option, reason));
    }
    if matches!(source.options.mode, Some(TableMode::Follow)) && matches!(address, Address::Directory(_)) {
        files::check_table_support("mode")?;
    }
    owner::check_change(context, caller, &source).await?;
    propose(context, caller, SourceCommand::Put(Box::new(source.clone()))).await?;
    witness::declare(context, caller, source).await
}

/// Rejects file options that an older node would not know, or that do not apply to the source or to their column.
fn check_conventions(context: &Context, source: &Source, view: &InstalledView) -> Result<(), Failure> {
    let options = file_options(source)?;
    let invalid = |reason| Failure::invalid("file_options", reason);
    let has_files = !source.is_topic() && source.options.sql.is_none();
    let mut given = source.options.file_options.keys();
    if let Some(name) = given.find(|name| !has_files && FormatOptions::KEYS.contains(&name.as_str())) {
        return Err(invalid(format!(
            "`{name}` applies only to files and tables, not to `{}`",
            source.from
        )));
    }
    let is_new = |name: &str| source.is_topic() || !["decimal_separator", "date_order"].contains(&name);
    let new = options.value_pairs().iter().find(|(name, _)| is_new(name));
    if let Some((name, _)) = new
        && context
            .control
            .current()
            .version()
            .lacks(ClusterFeature::ValueConversion)
    {
        return Err(invalid(format!(
            "`{name}` needs cluster version 4; run `covey upgrade finalize`"
        )));
    }
    options
        .check_columns(&columns(source, view).types)
        .map_err(invalid)
}

/// Rejects the options that track the join keys of a single view, if the source feeds a stream with these views.
fn check_stream(source: &Source, members: &[Arc<InstalledView>]) -> Result<(), Failure> {
    if members.is_empty() {
        return Ok(());
    }
    let Some(option) = source.options.correcting_option() else {
        return Ok(());
    };
    let stream = &source.view;
    let reason = format!("it is not supported for stream `{stream}`; declare one source for each view");
    Err(Failure::invalid(option, reason))
}

/// Removes a source. Its rows and dead letters are retained. Returns a warning if their history is incomplete.
pub async fn remove(context: &Context, caller: &Caller, name: String) -> Result<Option<String>, Failure> {
    let mut warning = None;
    if let Some(stored) = find(context, caller, &name).await? {
        warning = review::removal_warning(&stored);
        witness::remove(context, caller, stored.source).await?;
    }
    propose(context, caller, SourceCommand::Remove(name)).await?;
    Ok(warning)
}

/// The source with this name.
pub(crate) async fn find(
    context: &Context,
    caller: &Caller,
    name: &str,
) -> Result<Option<SourceRecord>, Failure> {
    let group = context.groups.group_of_name(name);
    let key = Key::Source(name.to_owned());
    let record = context.groups.get(caller, group, key, Consistency::Linearizable);
    Ok(record.await?.and_then(|record| record.try_into().ok()))
}

/// Decodes messages of a partition again. Each row's [`RowLocation::row`] is the index of its message.
pub(crate) async fn decode_messages(
    context: &Context,
    source: &Source,
    view: &InstalledView,
    partition: i32,
    messages: &[RawMessage],
) -> Result<Batch, Failure> {
    check(context, source)?;
    let decoded = topic::decode(context, source, view, partition, messages).await;
    decoded
        .map(|batch| for_view(source, view, batch))
        .map_err(|error| match error {
            IngestError::Cluster(failure) => failure,
            IngestError::Unconfirmed => Failure::internal("decoding messages", error.to_string()),
            IngestError::External(error) | IngestError::Undone(error) => {
                Failure::Rejected(Rejection::WrongState {
                    kind: "source".to_owned(),
                    name: source.name.clone(),
                    state: "unable to decode messages".to_owned(),
                    hint: error.to_string(),
                })
            }
        })
}

/// Decodes the raw content of file rows again. Each row's [`RowLocation::row`] is its index in `rows`.
pub(crate) fn decode_rows(
    context: &Context,
    source: &Source,
    view: &InstalledView,
    rows: &[&str],
) -> Result<Batch, Failure> {
    let mut decoder = RowDecoder::for_replay(columns(source, view), &file_options(source)?);
    for (row, raw) in (0..).zip(rows) {
        decoder.push_bytes(RowLocation { row, line: 0 }, raw.as_bytes(), &[]);
    }
    let mut batch = decoder.finish();
    derived_columns(&context.control.current(), view).complete(&mut batch.names, &mut batch.columns);
    Ok(for_view(source, view, batch))
}

/// Drops the columns that the `rename` of a stream's source produces for its other views.
fn for_view(source: &Source, view: &InstalledView, batch: Batch) -> Batch {
    if source.view == view.definition.name {
        batch
    } else {
        session::project(view, &batch)
    }
}

/// The schema in which a source's rows are decoded, according to the latest declarations; `None` if it has no view.
fn declared_schema(catalog: &ControlState, source: &Source) -> Option<Arc<InstalledView>> {
    if let Some(view) = catalog.views.get(&source.view) {
        return Some(Arc::new(view.clone()));
    }
    let members = stream::members(catalog.views.values(), &source.view);
    let members = members.cloned().map(Arc::new).collect();
    Destination::stream(&source.view, members).map(|stream| stream.schema)
}

/// The columns that a source reads.
fn columns(source: &Source, view: &InstalledView) -> ColumnSelection {
    let renames = source.rename.clone().into_iter().collect();
    ColumnSelection::for_view(&view.join_keys, view.definition.pushed_columns(), renames)
}

/// The roles of the view's columns, if it is a stream that has them and the cluster applies their rules.
fn event_roles<'a>(catalog: &'a ControlState, view: &InstalledView) -> Option<&'a EventRoles> {
    if catalog.version().lacks(ClusterFeature::EventRules) {
        return None;
    }
    catalog.event_roles(view)
}

/// The columns that a source need not have, because they follow from its others.
fn derived_columns(catalog: &ControlState, view: &InstalledView) -> EventColumns {
    let roles = event_roles(catalog, view);
    roles.map(|it| it.columns.clone()).unwrap_or_default()
}

/// The format options of a source's files.
fn file_options(source: &Source) -> Result<FormatOptions, Failure> {
    let options = FormatOptions::parse(&source.options.file_options);
    options.map_err(|reason| Failure::invalid("file_options", reason))
}

/// A target of the source's `rename` that the view does not accept, if any.
fn unknown_target<'a>(source: &'a Source, view: &InstalledView) -> Option<&'a String> {
    let types = columns(source, view).types;
    source.rename.values().find(|name| !types.contains_key(*name))
}

/// Checks that no target of the source's `rename` and no column of its `file_options` has been renamed or dropped since it was declared.
fn check_rename(source: &Source, view: &InstalledView) -> Result<(), FileReadError> {
    if let Ok(options) = file_options(source) {
        let checked = options.check_columns(&columns(source, view).types);
        checked.map_err(|reason| FileReadError::new(reason, "apply the source with other `file_options`"))?;
    }
    let Some(unknown) = unknown_target(source, view) else {
        return Ok(());
    };
    Err(FileReadError::new(
        format!(
            "`rename` targets column `{unknown}`, which view `{}` no longer has",
            source.view
        ),
        "restore the column or its `renamed_from`, or apply the source with another `rename`",
    ))
}

/// Parses a source's address, and checks that this node may read from it and supports its options.
fn check(context: &Context, source: &Source) -> Result<Address, Failure> {
    let from = &source.from;
    let address: Address = from.parse().map_err(|reason| Failure::invalid("from", reason))?;
    match &address {
        Address::Topic(name) if name.topic.is_empty() => {
            return Err(Failure::invalid("from", format!("`{from}` names no topic")));
        }
        Address::Http(_) => return Err(not_readable(from)),
        Address::Directory(_) | Address::Topic(_) if source.options.sql.is_some() => {
            let reason = format!("`table`, `query` and `cursor` apply only to databases, not to `{from}`");
            return Err(Failure::invalid("from", reason));
        }
        Address::Directory(_) | Address::Topic(_) | Address::Database(_) => {}
    }
    let mut allowed = context.config.allowed_sources.iter();
    if !allowed.any(|location| address.is_within(location)) {
        let node = context.groups.node();
        let reason = format!(
            "node {node} may not read `{from}`; start every node with --allow-source for this location"
        );
        return Err(Failure::Denied { reason });
    }
    locations::check_symlinks(context, source, &address)?;
    if source.is_topic() {
        topic::check(context, source)?;
    } else if let Address::Database(name) = &address {
        database::Settings::of(context, source, name)?;
    } else {
        file_options(source)?;
        files::check(context, source)?;
    }
    Ok(address)
}

/// The error for a URL in `from`.
fn not_readable(from: &str) -> Failure {
    let reason = format!("`{from}` must be /path, s3://bucket/path, kafka://host:port/topic or a database");
    Failure::invalid("from", reason)
}

async fn propose(context: &Context, caller: &Caller, command: SourceCommand) -> Result<(), Failure> {
    let group = context.groups.group_of_name(command.name());
    let proposal = context
        .groups
        .propose_unique(caller, group, Command::Source(command));
    proposal.await.map(drop)
}

/// A source's checkpoints, by name.
async fn marks_of(
    context: &Context,
    caller: &Caller,
    source: &str,
) -> Result<BTreeMap<String, Mark>, Failure> {
    let first = Key::SourceMark(source.to_owned(), String::new());
    let records = context.groups.list(caller, first).await?.into_iter();
    let named = records.filter_map(|(key, record)| match (key, record) {
        (Key::SourceMark(_, name), Record::SourceMark(mark)) => Some((name, mark)),
        _ => None,
    });
    Ok(named.collect())
}

fn to_source_records(records: Vec<(Key, Record)>) -> Vec<SourceRecord> {
    let records = records.into_iter();
    records.filter_map(|(_, record)| record.try_into().ok()).collect()
}

/// Whether a reader acted on a checkpoint or declaration that has since changed.
const fn is_conflict(failure: &Failure) -> bool {
    matches!(failure, Failure::Rejected(Rejection::Conflict { .. }))
}

/// Whether the project's quota rejected a batch. The input is not at fault, and is read again at the next poll.
fn is_over_quota(failure: &Failure) -> bool {
    matches!(failure, Failure::Rejected(Rejection::WrongState { kind, .. }) if kind == "project")
}

/// The underlying error of a push that may have partially succeeded.
fn root_cause(failure: &Failure) -> &Failure {
    match failure {
        Failure::Partial { source, .. } => root_cause(source),
        other => other,
    }
}
