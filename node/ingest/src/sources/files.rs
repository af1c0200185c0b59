//! Reads a directory, a Delta table or an Iceberg table.
//!
//! A directory, and a table in [append mode](append), are read file by file. In [follow mode](follow), the view equals the table.

mod append;
pub(super) mod cursor;
pub(super) mod follow;
pub(super) mod gathered;
mod ingest;
mod provenance;
mod rows;
pub(super) mod run_file;
pub(super) mod sorter;

use std::collections::BTreeMap;

use covey_files::FileReadError;
use covey_files::connection::Credentials;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, LeaseOwner, Purpose};
use covey_sources::lake::iceberg_names::STALE_HINT;
use covey_sources::{Access, Address, Commit, CommitKind, DataFile, StorageLocation, Table, lake};
use covey_state::rows::source::{IcebergCatalog, Source, TableMode};

use super::session::IngestSession;
use super::{IngestError, READER};

const LISTING: Purpose = Purpose {
    what: "listing the files of this source",
    hint: "compact the files, or give the nodes more memory",
};

/// What a reader keeps between polls. The checkpoints alone are enough to continue.
#[derive(Default)]
pub(super) struct ReaderState {
    table: Option<Table>,
    /// The table's warning at the previous poll.
    warning: Option<String>,
    append: append::State,
    follow: follow::State,
}

/// Checks that this node may use the source's catalog, if it has one.
pub(super) fn check(context: &Context, source: &Source) -> Result<(), Failure> {
    match &source.options.catalog {
        Some(catalog) => catalog_credentials(context, catalog).and_then(|_| check_table_support("catalog")),
        None => Ok(()),
    }
}

/// Reads what is new since the last poll.
pub(super) async fn read(
    session: &IngestSession,
    directory: StorageLocation,
    state: &mut ReaderState,
) -> Result<(), IngestError> {
    let is_first = state.table.is_none();
    let table = match state.table.take().filter(|table| !table.has_moved()) {
        Some(table) => table,
        None => open(session, directory)?,
    };
    let table = &*state.table.insert(table);
    let outcome = match session.record.source.options.mode.unwrap_or_default() {
        TableMode::Append => append::read(session, table, &mut state.append).await,
        TableMode::Follow => follow::read(session, table, &mut state.follow).await,
    };
    let warning = table.warning().await;
    // A warning that lasts for one poll comes from a commit in progress.
    if let Some(text) = &warning
        && (is_first || warning == state.warning)
    {
        session.warnings.add(text);
    }
    for known in &session.record.status.warnings {
        if outcome.is_ok() && known.starts_with(STALE_HINT) && warning.as_ref() != Some(known) {
            session.warnings.resolve(known);
        }
    }
    state.warning = warning;
    outcome
}

fn open(session: &IngestSession, directory: StorageLocation) -> Result<Table, IngestError> {
    let readable = super::locations::readable(&session.context, &session.record.source);
    let access = Access::Listed(readable, session.context.config.connections.buckets().clone());
    let Some(catalog) = &session.record.source.options.catalog else {
        return Ok(Table::open(directory, access)?);
    };
    let credentials = catalog_credentials(&session.context, catalog)?;
    Ok(Table::open_catalog(directory, access, catalog, credentials)?)
}

/// Rejects an option that needs a table, if this build has no table formats.
pub(super) fn check_table_support(field: &str) -> Result<(), Failure> {
    let supported = lake::formats().map(drop);
    supported.map_err(|missing| Failure::invalid(field, missing.to_string()))
}

fn catalog_credentials(context: &Context, catalog: &IcebergCatalog) -> Result<Credentials, Failure> {
    let invalid = |reason: String| Failure::invalid("catalog.url", reason);
    let url: Address = catalog.url.parse().map_err(invalid)?;
    if !matches!(url, Address::Http(_)) {
        return Err(invalid(format!("`{url}` must start with http:// or https://")));
    }
    let mut allowed = context.config.allowed_sources.iter();
    if !allowed.any(|root| url.is_within(root)) {
        let node = context.groups.node();
        let reason =
            format!("node {node} may not read `{url}`; start every node with --allow-source for this URL");
        return Err(Failure::Denied { reason });
    }
    let Some(name) = &catalog.connection else {
        return Ok(Credentials::default());
    };
    let credentials = context.config.connections.get(name)?.credentials(&url);
    credentials.cloned().ok_or_else(|| {
        let reason = format!("`{name}` has no entry for `{url}`; add one to the --connections file");
        Failure::invalid("catalog.connection", reason)
    })
}

/// Changes whenever the same file may give other rows, or other rows may be accepted.
pub(super) fn settings(session: &IngestSession) -> String {
    format!("{} {}", session.fingerprint(), session.view.changed_at.micros())
}

/// The files whose rows commits add and remove on balance. Compactions are left out, so a file may not be in any current
/// snapshot, and may occur more than once.
#[derive(Default)]
struct NetChange {
    added: Vec<DataFile>,
    removed: Vec<DataFile>,
}

impl NetChange {
    /// Added files keep the order of their commits.
    fn of(commits: &[Commit]) -> Self {
        let changes = || commits.iter().filter(|commit| commit.kind != CommitKind::Rewrite);
        let mut balances: BTreeMap<(&str, &str), i64> = BTreeMap::new();
        for commit in changes() {
            for (files, step) in [(&commit.added, 1), (&commit.removed, -1)] {
                files
                    .iter()
                    .for_each(|file| *balances.entry(file.id()).or_default() += step);
            }
        }
        let mut net = Self::default();
        for commit in changes() {
            for (files, step, kept) in [
                (&commit.added, 1, &mut net.added),
                (&commit.removed, -1, &mut net.removed),
            ] {
                for file in files {
                    if let Some(balance) = balances.get_mut(&file.id()).filter(|it| it.signum() == step) {
                        *balance -= step;
                        kept.push(file.clone());
                    }
                }
            }
        }
        net
    }
}

/// Charges a list of files to the memory budget, with a copy or a checkpoint for each.
fn reserve_files<'a>(
    session: &IngestSession,
    files: impl IntoIterator<Item = &'a DataFile>,
) -> Result<Lease, Failure> {
    let bytes: u64 = files.into_iter().map(DataFile::memory_bytes).sum();
    let budget = &session.context.memory.requests;
    budget.reserve(LeaseOwner::unique(READER), LISTING, 2 * bytes)
}

/// Like [`reserve_files`], for the files of commits.
fn reserve_commits(session: &IngestSession, commits: &[Commit]) -> Result<Lease, Failure> {
    let files = commits
        .iter()
        .flat_map(|commit| commit.added.iter().chain(&commit.removed));
    reserve_files(session, files)
}

/// The error for an address that should be a table.
fn no_table_error(session: &IngestSession, hint: &str) -> IngestError {
    let message = format!(
        "there is no Delta or Iceberg table at `{}`",
        session.record.source.from
    );
    FileReadError::new(message, hint).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catalog_is_rejected_in_a_build_without_table_formats() {
        let Err(Failure::Invalid { field, reason }) = check_table_support("catalog") else {
            panic!("expected an invalid field");
        };
        assert_eq!(field, "catalog");
        assert!(reason.contains("Cargo feature `lake`"), "{reason}");
    }
}
