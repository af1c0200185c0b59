//! Reads Delta Lake tables. Delta Kernel resolves the log, its checkpoints, the protocol and deletion vectors; `covey-files`
//! reads the data files.
//!
//! Invariant: the kernel sees only the table's directory, whatever the log says.

mod actions;
mod engine;
mod layout;
mod object_adapter;

use std::sync::Arc;

use async_trait::async_trait;
use covey_files::FileReadError;
use covey_sources::store::{DELTA_LOG, FILES_MAX, Store};
use covey_sources::{COMMITS_MAX, Commit, DataFile, Snapshot, TableLog, TableVersion};
use delta_kernel::engine::arrow_data::EngineDataArrowExt as _;
use delta_kernel::log_segment::LogSegment;
use delta_kernel::scan::StatsOptions;
use delta_kernel::{Engine, KernelError, KernelResult, SnapshotRef, Version};

use self::actions::CommitActions;
use self::layout::Layout;

/// What the stamp of every Delta version starts with.
const STAMP_PREFIX: &str = "delta ";

/// The transaction log of a directory that may be a Delta table.
#[derive(Debug)]
pub(crate) struct Reader {
    store: Arc<Store>,
}

/// One version of a Delta table.
#[derive(Debug)]
struct DeltaSnapshot {
    kernel: SnapshotRef,
    version: TableVersion,
    layout: Arc<Layout>,
}

impl Reader {
    pub(crate) const fn new(store: Arc<Store>) -> Self {
        Self { store }
    }

    /// Loads a version, or the latest one. `None` if the log does not have it.
    async fn load(&self, at: Option<Version>) -> Result<Option<DeltaSnapshot>, FileReadError> {
        if self.store.some_names(DELTA_LOG, 1).await?.is_empty() {
            return Ok(None);
        }
        let loaded = engine::run(&self.store, move |engine| {
            let builder = delta_kernel::Snapshot::builder_for(engine::ROOT);
            let built = match at {
                Some(version) => builder.at_version(version).build(engine),
                None => builder.build(engine),
            };
            match built {
                Err(error) if at.is_some() && is_expired(&error) => Ok(None),
                Err(error) if matches!(error.without_backtrace(), KernelError::EmptyLog) => Ok(None),
                built => built.map(Some),
            }
        });
        let Some(kernel) = loaded.await? else {
            return Ok(None);
        };
        let number = kernel.version().cast_signed();
        let stamp = stamp(&self.store, number).await?;
        let layout = Layout::new(Arc::clone(&self.store), &kernel);
        Ok(Some(DeltaSnapshot {
            version: TableVersion {
                table: kernel.table_configuration().metadata().id().to_owned(),
                number,
                schema: layout.digest(),
                stamp: stamp.unwrap_or_else(|| STAMP_PREFIX.to_owned()),
            },
            layout: Arc::new(layout),
            kernel,
        }))
    }
}

#[async_trait]
impl TableLog for Reader {
    async fn latest(&self) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        Ok(self.load(None).await?.map(DeltaSnapshot::boxed))
    }

    async fn at(&self, version: &TableVersion) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        if !version.stamp.starts_with(STAMP_PREFIX) {
            return Ok(None);
        }
        let loaded = self.load(Some(version.number.cast_unsigned())).await?;
        Ok(loaded
            .filter(|it| it.version == *version)
            .map(DeltaSnapshot::boxed))
    }

    async fn is_latest(&self, version: &TableVersion) -> Result<bool, FileReadError> {
        // Log cleanup deletes the oldest commits first. So if this one still exists, its successor was not just deleted.
        Ok(version.stamp.starts_with(STAMP_PREFIX)
            && stamp(&self.store, version.number.saturating_add(1))
                .await?
                .is_none()
            && stamp(&self.store, version.number).await?.as_ref() == Some(&version.stamp))
    }
}

impl DeltaSnapshot {
    fn boxed(self) -> Box<dyn Snapshot> {
        Box::new(self)
    }
}

#[async_trait]
impl Snapshot for DeltaSnapshot {
    fn version(&self) -> &TableVersion {
        &self.version
    }

    fn columns(&self) -> Vec<String> {
        self.layout.column_names()
    }

    async fn files(&self) -> Result<Vec<DataFile>, FileReadError> {
        let kernel = Arc::clone(&self.kernel);
        let layout = Arc::clone(&self.layout);
        engine::run(&self.layout.store, move |engine| {
            list_files(engine, kernel, &layout)
        })
        .await
    }

    async fn commits_since(&self, base: &TableVersion) -> Result<Option<Vec<Commit>>, FileReadError> {
        let store = &self.layout.store;
        let count = usize::try_from(self.version.number.saturating_sub(base.number));
        if base.table != self.version.table || !count.is_ok_and(|count| count <= COMMITS_MAX) {
            return Ok(None);
        }
        // The log may have been restored from a backup and continued differently.
        if stamp(store, base.number)
            .await?
            .is_some_and(|stamp| stamp != base.stamp)
        {
            return Ok(None);
        }
        if base.number == self.version.number {
            return Ok(Some(Vec::new()));
        }
        let versions = (base.number.cast_unsigned() + 1, self.kernel.version());
        let kernel = Arc::clone(&self.kernel);
        let layout = Arc::clone(&self.layout);
        engine::run(store, move |engine| {
            // Building a scan checks that the protocol is supported.
            kernel.scan_builder().build()?;
            match read_commits(engine, versions, &layout) {
                Err(error) if is_expired(&error) => Ok(None),
                commits => commits,
            }
        })
        .await
    }
}

/// Identifies the content of a commit file; `None` if it does not exist.
async fn stamp(store: &Store, number: i64) -> Result<Option<String>, FileReadError> {
    let entry = store.head(&format!("{DELTA_LOG}/{number:020}.json")).await?;
    Ok(entry.map(|entry| format!("{STAMP_PREFIX}{}", entry.version)))
}

/// Whether the log no longer has the requested versions.
fn is_expired(error: &KernelError) -> bool {
    matches!(
        error.without_backtrace(),
        KernelError::EmptyLog
            | KernelError::MissingVersion(_)
            | KernelError::StartVersionNotFound { .. }
            | KernelError::FileNotFound(_)
    )
}

fn list_files(engine: &dyn Engine, snapshot: SnapshotRef, layout: &Layout) -> KernelResult<Vec<DataFile>> {
    let scan = snapshot.scan_builder().with_stats(StatsOptions::none());
    let scan = scan.without_row_transforms().build()?;
    let mut files = Vec::new();
    for metadata in scan.scan_metadata(engine)? {
        let rows = metadata?.scan_files.apply_selection_vector()?;
        for action in actions::scanned_files(rows.try_into_record_batch()?)? {
            files.push(layout.data_file(action)?);
        }
        if files.len() > FILES_MAX {
            return Err(KernelError::generic(format!(
                "it has more than {FILES_MAX} files"
            )));
        }
    }
    Ok(files)
}

/// Reads an inclusive range of commits. `None` if they list too many files, or their effect on the rows is unclear.
fn read_commits(
    engine: &dyn Engine,
    (first, last): (Version, Version),
    layout: &Layout,
) -> KernelResult<Option<Vec<Commit>>> {
    let log = engine::url(&format!("{DELTA_LOG}/"))?;
    let segment = LogSegment::for_table_changes(engine.storage_handler().as_ref(), log, first, last)?;
    let schema = actions::commit_schema()?;
    let json = engine.json_handler();
    let mut commits = Vec::new();
    let mut files = 0;
    for file in &segment.listed.ascending_commit_files {
        let mut actions = CommitActions::default();
        for batch in json.read_json_files(std::slice::from_ref(&file.location), Arc::clone(&schema), None)? {
            files += actions.extend(batch?.try_into_record_batch()?)?;
            if files > FILES_MAX {
                return Ok(None);
            }
        }
        match layout.commits(file.version, actions)? {
            Some(parts) => commits.extend(parts),
            None => return Ok(None),
        }
    }
    Ok(Some(commits))
}

#[cfg(test)]
mod tests;
