//! Lists the data files of a snapshot, and the differences between snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use covey_files::{FileReadError, TableField};
use covey_sources::store::FILES_MAX;
use covey_sources::{COMMITS_MAX, Commit, CommitKind, DataFile, Snapshot, TableVersion};
use covey_state::Value;
use futures::future::try_join_all;

use super::delete_files::FileDeletes;
use super::delete_index::DeleteIndex;
use super::literal::to_text;
use super::manifest::{self, Manifest, ManifestEntry, Partition};
use super::metadata::{Metadata, NO_SNAPSHOT};
use super::paths::Paths;
use super::schema::{Field, NameMapping};
use super::{Defect, blocking};

/// How many manifests are read at the same time.
const CONCURRENT_MANIFESTS: usize = 4;

/// A table as its current metadata file describes it.
#[derive(Debug)]
pub(super) struct TableState {
    pub(super) paths: Paths,
    pub(super) metadata: Arc<Metadata>,
    /// Identifies the metadata file.
    pub(super) stamp: String,
}

/// A table with the schema through which its files are read.
#[derive(Debug)]
pub(super) struct Projection {
    table: TableState,
    schema_id: i32,
    names: NameMapping,
    columns: Vec<TableField>,
}

#[derive(Debug)]
struct IcebergSnapshot {
    projection: Arc<Projection>,
    version: TableVersion,
}

/// Consecutive snapshots of one kind. They are compared as a whole, so that catching up reads each manifest once.
#[derive(Debug)]
struct Run {
    kind: CommitKind,
    /// The operation of the last snapshot.
    operation: String,
    last: i64,
    /// Whether it returns to a snapshot that does not descend from the one before.
    is_rollback: bool,
}

impl TableState {
    /// The head of the `main` branch, with the current schema.
    pub(super) fn latest(self) -> Result<Box<dyn Snapshot>, FileReadError> {
        let number = self.metadata.main_snapshot_id();
        let schema_id = self.metadata.current_schema_id;
        let version = TableVersion {
            table: self.metadata.table_id().to_owned(),
            number,
            schema: schema_id.to_string(),
            stamp: self.stamp.clone(),
        };
        self.snapshot(version, schema_id)
    }

    /// An earlier snapshot with the schema that it was read with, if the table still has both.
    pub(super) fn at(self, version: &TableVersion) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        match version.schema.parse::<i32>() {
            Ok(id) if self.contains(version) && self.metadata.schema(id).is_some() => {
                self.snapshot(version.clone(), id).map(Some)
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    fn contains(&self, version: &TableVersion) -> bool {
        version.table == self.metadata.table_id() && self.metadata.has_snapshot(version.number)
    }

    fn snapshot(self, version: TableVersion, schema_id: i32) -> Result<Box<dyn Snapshot>, FileReadError> {
        let invalid = |defect: Defect| defect.in_file(&self.paths.store, "");
        let names = NameMapping::of(&self.metadata).map_err(invalid)?;
        let columns = names
            .columns(fields(&self.metadata, schema_id))
            .map_err(invalid)?;
        let projection = Arc::new(Projection {
            table: self,
            schema_id,
            names,
            columns,
        });
        Ok(Box::new(IcebergSnapshot { projection, version }))
    }

    async fn manifests(&self, snapshot_id: i64) -> Result<BTreeSet<Manifest>, FileReadError> {
        let store = &self.paths.store;
        let Some(snapshot) = self.metadata.snapshot(snapshot_id) else {
            return Ok(BTreeSet::new());
        };
        if snapshot.key_id.is_some() {
            return Err(Defect::encrypted().in_file(store, ""));
        }
        let path = match (&snapshot.manifest_list, &snapshot.manifests) {
            (Some(list), _) => self.paths.resolve(list),
            (None, Some(paths)) => return Ok(paths.iter().map(|path| Manifest::unlisted(path)).collect()),
            (None, None) => {
                return Err(store.corrupt_error("", &format!("snapshot {snapshot_id} has no manifests")));
            }
        };
        let file = store.file(&path).await?;
        let listed = blocking(move || manifest::read_list(file)).await;
        let listed = listed.map_err(|defect| defect.in_file(store, &path))?;
        Ok(listed.into_iter().collect())
    }

    /// Reads the live entries of some manifests concurrently.
    async fn entries(&self, manifests: &[Manifest]) -> Result<Vec<ManifestEntry>, FileReadError> {
        let mut reads = Vec::new();
        for manifest in manifests {
            reads.push(self.read(manifest.clone()));
        }
        let entries = try_join_all(reads).await?;
        Ok(entries.into_iter().flatten().collect())
    }

    async fn read(&self, manifest: Manifest) -> Result<Vec<ManifestEntry>, FileReadError> {
        let path = self.paths.resolve(&manifest.path);
        let file = self.paths.store.file(&path).await?;
        let entries = blocking(move || manifest.read(file)).await;
        entries.map_err(|defect| defect.in_file(&self.paths.store, &path))
    }

    async fn delete_index(&self, manifests: &[Manifest]) -> Result<DeleteIndex, FileReadError> {
        let invalid = |defect: Defect| defect.in_file(&self.paths.store, "");
        let mut index = DeleteIndex::default();
        let mut count = 0;
        for chunk in manifests.chunks(CONCURRENT_MANIFESTS) {
            for entry in self.entries(chunk).await? {
                count += 1;
                manifest::check_count(count).map_err(invalid)?;
                index.add(entry, &self.metadata).map_err(invalid)?;
            }
        }
        Ok(index)
    }
}

impl Projection {
    pub(super) const fn paths(&self) -> &Paths {
        &self.table.paths
    }

    /// How the fields of an equality delete are read from a data file in a partition, and from a delete file.
    pub(super) fn key_columns(
        &self,
        ids: &[i32],
        partition: &Partition,
    ) -> Result<(Vec<TableField>, Vec<TableField>), Defect> {
        let column = |id: &i32| self.names.column_of(&self.table.metadata, *id);
        let in_deletes: Vec<TableField> = ids.iter().map(column).collect::<Result<_, _>>()?;
        let mut in_data = in_deletes.clone();
        for (field, value) in self.identity_values(partition)? {
            for column in in_data.iter_mut().filter(|it| it.id == Some(field.id)) {
                column.default = value.clone();
            }
        }
        Ok((in_data, in_deletes))
    }

    /// The columns that are partition fields, with their values. Files that were imported from Hive lack them.
    fn identity_values(&self, (spec_id, values): &Partition) -> Result<Vec<(&Field, Value)>, Defect> {
        let spec = self.table.metadata.spec(*spec_id)?;
        if spec.fields.len() != values.len() {
            return Err(Defect::Corrupt(format!(
                "a file's partition does not match spec {spec_id}"
            )));
        }
        let columns = fields(&self.table.metadata, self.schema_id);
        let pairs = spec.fields.iter().zip(values).filter_map(|(field, value)| {
            let column = columns.iter().find(|it| Some(it.id) == field.identity_source())?;
            Some((column, value.to_value(column.type_name())))
        });
        Ok(pairs.collect())
    }

    /// The columns of the files of a partition's spec. A null partition value is null, not the column's default.
    fn columns_in(&self, partition: &Partition) -> Result<Arc<[TableField]>, Defect> {
        let mut columns = self.columns.clone();
        for (field, _) in self.identity_values(partition)? {
            for column in columns.iter_mut().filter(|it| it.id == Some(field.id)) {
                column.default = Value::Null;
            }
        }
        Ok(columns.into())
    }

    fn data_files(
        self: &Arc<Self>,
        entries: Vec<ManifestEntry>,
        index: &Arc<DeleteIndex>,
        by_spec: &mut BTreeMap<i64, Arc<[TableField]>>,
    ) -> Result<Vec<DataFile>, Defect> {
        let mut files = Vec::new();
        for data in entries {
            let mut file = DataFile::new(Arc::clone(&self.paths().store), self.paths().resolve(&data.path));
            let columns = match by_spec.get(&data.partition.0) {
                Some(columns) => Arc::clone(columns),
                None => self.columns_in(&data.partition)?,
            };
            by_spec.insert(data.partition.0, Arc::clone(&columns));
            file.columns = Some(columns);
            for (field, value) in self.identity_values(&data.partition)? {
                file.constants
                    .extend(to_text(&value).map(|text| (field.name.clone(), text)));
            }
            file.version = index.version(&data);
            if !file.version.is_empty() {
                file.deletes = Some(Arc::new(FileDeletes {
                    projection: Arc::clone(self),
                    index: Arc::clone(index),
                    data,
                }));
            }
            files.push(file);
        }
        Ok(files)
    }
}

impl IcebergSnapshot {
    fn table(&self) -> &TableState {
        &self.projection.table
    }

    /// The data files of some manifests, with the deletes in them.
    async fn list(&self, manifests: Vec<Manifest>) -> Result<Vec<DataFile>, FileReadError> {
        let (deletes, data): (Vec<_>, Vec<_>) = manifests.into_iter().partition(|it| it.has_deletes);
        if data.is_empty() {
            return Ok(Vec::new());
        }
        let invalid = |defect: Defect| defect.in_file(&self.table().paths.store, "");
        let index = Arc::new(self.table().delete_index(&deletes).await?);
        let mut files = Vec::new();
        let mut by_spec = BTreeMap::new();
        for chunk in data.chunks(CONCURRENT_MANIFESTS) {
            let entries = self.table().entries(chunk).await?;
            let projection = Arc::clone(&self.projection);
            let index = Arc::clone(&index);
            // Matching each data file with each delete file may take a while.
            let converted = blocking(move || {
                let files = projection.data_files(entries, &index, &mut by_spec)?;
                Ok((files, by_spec))
            });
            let (more, columns) = converted.await.map_err(invalid)?;
            files.extend(more);
            by_spec = columns;
            manifest::check_count(files.len()).map_err(invalid)?;
        }
        Ok(files)
    }

    async fn commit(
        &self,
        run: &Run,
        before: &BTreeSet<Manifest>,
        after: &BTreeSet<Manifest>,
    ) -> Result<Commit, FileReadError> {
        let (old, new) = to_compare(before, after);
        let old = self.list(old).await?;
        let new = self.list(new).await?;
        let name = if run.is_rollback {
            format!("rollback to snapshot {}", run.last)
        } else {
            format!("{} in snapshot {}", run.operation, run.last)
        };
        let mut commit = Commit::between(run.kind, name, &old, &new);
        if run.kind != CommitKind::Rewrite && !run.is_rollback {
            commit.kind = if commit.removed.is_empty() { CommitKind::Append } else { CommitKind::Change };
        }
        Ok(commit)
    }
}

#[async_trait]
impl Snapshot for IcebergSnapshot {
    fn version(&self) -> &TableVersion {
        &self.version
    }

    fn columns(&self) -> Vec<String> {
        self.projection.columns.iter().map(|it| it.name.clone()).collect()
    }

    async fn files(&self) -> Result<Vec<DataFile>, FileReadError> {
        let manifests = self.table().manifests(self.version.number).await?;
        self.list(Vec::from_iter(manifests)).await
    }

    async fn commits_since(&self, base: &TableVersion) -> Result<Option<Vec<Commit>>, FileReadError> {
        let table = self.table();
        let runs = runs(&table.metadata, base.number, self.version.number);
        let Some(runs) = runs else {
            return Ok(None);
        };
        if !table.contains(base) {
            return Ok(None);
        }
        let mut commits = Vec::new();
        let mut files = 0;
        let mut before = table.manifests(base.number).await?;
        for run in runs {
            let after = table.manifests(run.last).await?;
            let commit = self.commit(&run, &before, &after).await?;
            files += commit.added.len() + commit.removed.len();
            if files > FILES_MAX {
                return Ok(None);
            }
            commits.push(commit);
            before = after;
        }
        Ok(Some(commits))
    }
}

fn fields(metadata: &Metadata, schema_id: i32) -> &[Field] {
    match metadata.schema(schema_id) {
        Some(schema) => &schema.fields,
        None => &[],
    }
}

/// The steps from `base` to `head`, oldest first; `None` if there are too many snapshots.
fn runs(metadata: &Metadata, base: i64, head: i64) -> Option<Vec<Run>> {
    let mut runs = Vec::<Run>::new();
    let mut id = head;
    for _ in 0..=COMMITS_MAX {
        if id == base {
            runs.reverse();
            return Some(runs);
        }
        let Some(snapshot) = metadata.snapshot(id) else {
            // The base is not an ancestor, or the snapshots in between have expired.
            return Some(vec![Run {
                kind: CommitKind::Change,
                operation: "overwrite".to_owned(),
                last: head,
                is_rollback: base != NO_SNAPSHOT,
            }]);
        };
        let kind = match snapshot.operation() {
            "append" => CommitKind::Append,
            "replace" => CommitKind::Rewrite,
            _ => CommitKind::Change,
        };
        if runs.last().is_none_or(|run| run.kind != kind) {
            runs.push(Run {
                kind,
                operation: snapshot.operation().to_owned(),
                last: id,
                is_rollback: false,
            });
        }
        id = snapshot.parent_snapshot_id.unwrap_or(NO_SNAPSHOT);
    }
    None
}

/// The manifests of two snapshots, without the data manifests that have the same rows in both.
fn to_compare(before: &BTreeSet<Manifest>, after: &BTreeSet<Manifest>) -> (Vec<Manifest>, Vec<Manifest>) {
    let has_other_deletes = before.symmetric_difference(after).any(|it| it.has_deletes);
    let needed = |own: &BTreeSet<Manifest>, other: &BTreeSet<Manifest>| -> Vec<Manifest> {
        let own = own.iter();
        let own = own.filter(|it| has_other_deletes || it.has_deletes || !other.contains(*it));
        own.cloned().collect()
    };
    (needed(before, after), needed(after, before))
}
