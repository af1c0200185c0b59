//! Turns the file actions of a Delta log into data files, with the table's column mapping and deletion vectors.

use std::fs::File;
use std::sync::Arc;

use async_trait::async_trait;
use covey_files::address::is_safe_relative_path;
use covey_files::{FileReadError, TableField};
use covey_sources::store::{Store, is_absolute};
use covey_sources::{Commit, CommitKind, DataFile, Deletes};
use covey_state::{Digest, Value};
use delta_kernel::actions::deletion_vector::{DeletionVectorDescriptor, DeletionVectorStorageType};
use delta_kernel::schema::{DataType, StructField};
use delta_kernel::table_features::ColumnMappingMode;
use delta_kernel::{KernelError, KernelResult, Snapshot, Version};
use percent_encoding::percent_decode_str;
use roaring::RoaringTreemap;

use super::actions::{CommitActions, FileAction};
use super::engine;

/// The maximum length of an operation in a commit's name, in characters.
const OPERATION_CHARS_MAX: usize = 40;

/// Where a snapshot's columns are stored.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) store: Arc<Store>,
    columns: Arc<[TableField]>,
    /// The physical and logical name of each partition column.
    partitions: Vec<(String, String)>,
    /// The schema as the log has it, with the column mapping mode and the partition columns.
    description: String,
}

/// The deleted rows of a data file.
#[derive(Debug)]
struct DeletionVector {
    store: Arc<Store>,
    descriptor: DeletionVectorDescriptor,
}

impl Layout {
    pub(super) fn new(store: Arc<Store>, snapshot: &Snapshot) -> Self {
        let configuration = snapshot.table_configuration();
        let mode = configuration.column_mapping_mode();
        let partitioned = configuration.logical_partition_columns();
        let schema = snapshot.schema();
        let mut columns = Vec::new();
        let mut partitions = Vec::new();
        for field in schema.fields() {
            let mut column = table_field(field, mode);
            if partitioned
                .iter()
                .any(|name| name.eq_ignore_ascii_case(field.name()))
            {
                // The log's value applies even if the file has the column.
                column.id = None;
                column.physical_names = Vec::new();
                partitions.push((field.physical_name(mode).to_owned(), field.name().clone()));
            }
            columns.push(column);
        }
        Self {
            store,
            description: format!(
                "{mode:?} {partitioned:?} {}",
                configuration.metadata().schema_string()
            ),
            columns: columns.into(),
            partitions,
        }
    }

    /// Changes whenever a file would be read differently.
    pub(super) fn digest(&self) -> String {
        Digest::of(self.description.as_bytes()).to_string()
    }

    pub(super) fn column_names(&self) -> Vec<String> {
        self.columns.iter().map(|column| column.name.clone()).collect()
    }

    pub(super) fn data_file(&self, action: FileAction) -> KernelResult<DataFile> {
        let mut file = DataFile::new(Arc::clone(&self.store), self.relative_path(&action.path)?);
        file.columns = Some(Arc::clone(&self.columns));
        for (name, value) in action.partition_values.into_iter().flatten() {
            let column = self
                .partitions
                .iter()
                .find(|(physical, _)| physical.eq_ignore_ascii_case(&name));
            file.constants
                .extend(column.map(|(_, logical)| (logical.clone(), value)));
        }
        if let Some(mut descriptor) = action.deletion_vector {
            let id = format!("{} {:?}", descriptor.path_or_inline_dv, descriptor.offset);
            file.version = Digest::of(id.as_bytes()).to_string();
            self.confine(&mut descriptor)?;
            let store = Arc::clone(&self.store);
            file.deletes = Some(Arc::new(DeletionVector { store, descriptor }));
        }
        Ok(file)
    }

    /// Splits a commit into the part that moves rows and the part that changes them. `None` if rows may move between the
    /// parts, or a removed file cannot be read because its action omits the partition values.
    pub(super) fn commits(
        &self,
        version: Version,
        actions: CommitActions,
    ) -> KernelResult<Option<Vec<Commit>>> {
        let is_incomplete = |action: &FileAction| action.changes_data && action.partition_values.is_none();
        if !self.partitions.is_empty() && actions.removed.iter().any(is_incomplete) {
            return Ok(None);
        }
        let operation = actions.operation.as_deref().unwrap_or("commit");
        let operation: String = operation.chars().take(OPERATION_CHARS_MAX).collect();
        let commit = |kind| Commit {
            kind,
            name: format!("{operation} in version {version}"),
            added: Vec::new(),
            removed: Vec::new(),
        };
        let mut rewrite = commit(CommitKind::Rewrite);
        let mut change = commit(CommitKind::Append);
        for action in actions.added {
            let target = if action.changes_data { &mut change } else { &mut rewrite };
            target.added.push(self.data_file(action)?);
        }
        for action in actions.removed {
            let target = if action.changes_data { &mut change } else { &mut rewrite };
            target.removed.push(self.data_file(action)?);
        }
        let has_files = |commit: &Commit| !(commit.added.is_empty() && commit.removed.is_empty());
        if rewrite.added.is_empty() != rewrite.removed.is_empty() && has_files(&change) {
            return Ok(None);
        }
        // A restore may only add files, but their rows are not new.
        if !change.removed.is_empty() || operation == "RESTORE" {
            change.kind = CommitKind::Change;
        }
        Ok(Some([rewrite, change].into_iter().filter(has_files).collect()))
    }

    /// Decodes a path from the log, which must be inside the table.
    fn relative_path(&self, encoded: &str) -> KernelResult<String> {
        let path = percent_decode_str(encoded).decode_utf8().ok();
        let path = path.and_then(|path| {
            if is_absolute(&path) {
                self.store.relative_path(&path)
            } else {
                Some(path.into_owned())
            }
        });
        path.filter(|path| is_safe_relative_path(path))
            .ok_or_else(|| self.outside_error(encoded))
    }

    /// Makes a deletion vector's location relative to the kernel's root. The kernel would fetch an HTTP URL by itself.
    fn confine(&self, descriptor: &mut DeletionVectorDescriptor) -> KernelResult<()> {
        let root = engine::url("")?;
        if descriptor.storage_type == DeletionVectorStorageType::PersistedAbsolute {
            let mut url = root.clone();
            url.set_path(&format!(
                "/{}",
                self.relative_path(&descriptor.path_or_inline_dv)?
                    .replace('%', "%25")
            ));
            descriptor.path_or_inline_dv = url.into();
        }
        match descriptor.absolute_path(&root)? {
            Some(url) if !engine::is_inside(&url) => Err(self.outside_error(&descriptor.path_or_inline_dv)),
            _ => Ok(()),
        }
    }

    fn outside_error(&self, path: &str) -> KernelError {
        KernelError::generic(self.store.outside_error(path).message)
    }
}

#[async_trait]
impl Deletes for DeletionVector {
    async fn positions(&self, _fetched: &File) -> Result<RoaringTreemap, FileReadError> {
        let descriptor = self.descriptor.clone();
        engine::run(&self.store, move |engine| {
            let rows = descriptor.read(engine.storage_handler(), &engine::url("")?)?;
            if u64::try_from(descriptor.cardinality) == Ok(rows.len()) {
                Ok(rows)
            } else {
                Err(KernelError::generic(format!(
                    "a deletion vector has {} rows, but the log says {}",
                    rows.len(),
                    descriptor.cardinality
                )))
            }
        })
        .await
    }
}

fn table_field(field: &StructField, mode: ColumnMappingMode) -> TableField {
    let id = if mode == ColumnMappingMode::Id { field.column_mapping_id() } else { None };
    TableField {
        name: field.name().clone(),
        id: id.and_then(|id| i32::try_from(id).ok()),
        physical_names: vec![field.physical_name(mode).to_owned()],
        default: Value::Null,
        is_uuid: false,
        children: match field.data_type() {
            DataType::Struct(fields) => fields.fields().map(|field| table_field(field, mode)).collect(),
            _ => Vec::new(),
        },
    }
}
