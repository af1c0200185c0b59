//! A table metadata file: the table's identity, schemas, partition specs and snapshots.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Seek as _};
use std::sync::Arc;

use covey_files::FileReadError;
use covey_sources::store::{Entry, Store};
use flate2::bufread::MultiGzDecoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::schema::Schema;
use super::{Defect, blocking};

/// The id of the state before the first snapshot.
pub(super) const NO_SNAPSHOT: i64 = -1;
/// The newest supported format version.
const FORMAT_VERSION_MAX: u32 = 3;
/// The maximum size of a metadata file after decompression.
const BYTES_MAX: u64 = 256 << 20;

/// Identifies the content of a metadata file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MetadataFile {
    /// Its path in the store.
    pub(super) path: String,
    /// Changes with its content: a recreated table may reuse the name.
    pub(super) version: String,
}

/// The metadata file that was read last.
#[derive(Debug, Default)]
pub(super) struct MetadataCache(Mutex<Option<(MetadataFile, Arc<Metadata>)>>);

/// The fields that a reader needs.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Metadata {
    format_version: u32,
    table_uuid: Option<String>,
    pub(super) location: String,
    pub(super) last_updated_ms: i64,
    #[serde(default)]
    pub(super) properties: Properties,
    /// The earlier metadata files, of which writers keep the last 100 by default.
    #[serde(default)]
    pub(super) metadata_log: Vec<LoggedFile>,
    /// Sorted by id.
    #[serde(default)]
    pub(super) schemas: Vec<Schema>,
    #[serde(default)]
    pub(super) current_schema_id: i32,
    #[serde(default)]
    partition_specs: Vec<PartitionSpec>,
    /// Sorted by id.
    #[serde(default)]
    snapshots: Vec<SnapshotRecord>,
    current_snapshot_id: Option<i64>,
    refs: Option<Branches>,
    /// Version 1 may have this instead of `schemas`.
    schema: Option<Schema>,
    /// Version 1 may have this instead of `partition_specs`.
    #[serde(default)]
    partition_spec: Vec<PartitionField>,
}

/// The table properties that affect reading.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Properties {
    #[serde(rename = "write.metadata.path")]
    pub(super) metadata_path: Option<String>,
    #[serde(rename = "schema.name-mapping.default")]
    pub(super) name_mapping: Option<String>,
    #[serde(rename = "encryption.key-id")]
    encryption_key: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct LoggedFile {
    pub(super) metadata_file: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PartitionSpec {
    spec_id: i64,
    pub(super) fields: Vec<PartitionField>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PartitionField {
    /// Absent if the transform has several arguments.
    source_id: Option<i32>,
    transform: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SnapshotRecord {
    pub(super) snapshot_id: i64,
    pub(super) parent_snapshot_id: Option<i64>,
    pub(super) manifest_list: Option<String>,
    /// Version 1 may have this instead of `manifest_list`.
    pub(super) manifests: Option<Vec<String>>,
    summary: Option<Summary>,
    pub(super) key_id: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Summary {
    operation: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Branches {
    main: Option<Branch>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Branch {
    snapshot_id: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct FormatVersion {
    format_version: u32,
}

impl From<Entry> for MetadataFile {
    fn from(Entry { path, version, .. }: Entry) -> Self {
        Self { path, version }
    }
}

impl MetadataCache {
    pub(super) async fn get(
        &self,
        store: &Store,
        file: &MetadataFile,
    ) -> Result<Arc<Metadata>, FileReadError> {
        let mut last = self.0.lock().await;
        if let Some((cached, metadata)) = &*last
            && cached == file
        {
            return Ok(Arc::clone(metadata));
        }
        let metadata = Arc::new(Metadata::read(store, &file.path).await?);
        *last = Some((file.clone(), Arc::clone(&metadata)));
        Ok(metadata)
    }
}

impl Metadata {
    pub(super) async fn read(store: &Store, path: &str) -> Result<Self, FileReadError> {
        let file = store.file(path).await?;
        let metadata = blocking(move || Self::parse(&file)).await;
        metadata.map_err(|defect| defect.in_file(store, path))
    }

    /// The table's UUID, or its location if version 1 has none.
    pub(super) fn table_id(&self) -> &str {
        self.table_uuid.as_deref().unwrap_or(&self.location)
    }

    /// The head of the `main` branch, or [`NO_SNAPSHOT`].
    pub(super) fn main_snapshot_id(&self) -> i64 {
        let main = self.refs.as_ref().and_then(|refs| refs.main.as_ref());
        let id = main.map(|branch| branch.snapshot_id);
        id.or(self.current_snapshot_id).unwrap_or(NO_SNAPSHOT)
    }

    /// Whether a snapshot has not expired. The state before the first one never does.
    pub(super) fn has_snapshot(&self, id: i64) -> bool {
        id == NO_SNAPSHOT || self.snapshot(id).is_some()
    }

    pub(super) fn snapshot(&self, id: i64) -> Option<&SnapshotRecord> {
        let position = self.snapshots.binary_search_by_key(&id, |it| it.snapshot_id);
        self.snapshots.get(position.ok()?)
    }

    pub(super) fn schema(&self, id: i32) -> Option<&Schema> {
        self.schemas.iter().find(|schema| schema.id == id)
    }

    pub(super) fn spec(&self, id: i64) -> Result<&PartitionSpec, Defect> {
        let spec = self.partition_specs.iter().find(|spec| spec.spec_id == id);
        spec.ok_or_else(|| Defect::Corrupt(format!("the table has no partition spec {id}")))
    }

    fn parse(file: &File) -> Result<Self, Defect> {
        let parsed = from_json::<Self>(file);
        // A later version may have another structure.
        let version = match &parsed {
            Ok(metadata) => metadata.format_version,
            Err(_) => from_json::<FormatVersion>(file)?.format_version,
        };
        if !(1..=FORMAT_VERSION_MAX).contains(&version) {
            return Err(Defect::Unsupported(format!("format version {version}")));
        }
        let metadata = parsed?.normalized();
        if metadata.properties.encryption_key.is_some() {
            return Err(Defect::encrypted());
        }
        let schema = metadata.current_schema_id;
        let snapshot = metadata.main_snapshot_id();
        if metadata.schema(schema).is_none() {
            return Err(Defect::Corrupt(format!("its current schema {schema} is missing")));
        }
        if metadata.has_snapshot(snapshot) {
            Ok(metadata)
        } else {
            Err(Defect::Corrupt(format!(
                "its current snapshot {snapshot} is missing"
            )))
        }
    }

    fn normalized(mut self) -> Self {
        if let Some(schema) = self.schema.take()
            && self.schemas.is_empty()
        {
            self.current_schema_id = schema.id;
            self.schemas.push(schema);
        }
        if self.partition_specs.is_empty() {
            let fields = std::mem::take(&mut self.partition_spec);
            self.partition_specs.push(PartitionSpec { spec_id: 0, fields });
        }
        self.schemas.sort_by_key(|schema| schema.id);
        self.snapshots.sort_by_key(|snapshot| snapshot.snapshot_id);
        self
    }
}

impl PartitionSpec {
    /// Version 1 keeps a dropped partition field, with the transform `void`.
    pub(super) fn is_unpartitioned(&self) -> bool {
        self.fields.iter().all(|field| field.transform == "void")
    }
}

impl PartitionField {
    /// The id of the column whose value is the partition value.
    pub(super) fn identity_source(&self) -> Option<i32> {
        if self.transform == "identity" { self.source_id } else { None }
    }
}

impl SnapshotRecord {
    /// `append`, `replace`, `overwrite` or `delete`. Version 1 may omit it.
    pub(super) fn operation(&self) -> &str {
        let operation = self.summary.as_ref().and_then(|it| it.operation.as_deref());
        operation.unwrap_or("overwrite")
    }
}

/// Parses a JSON file, which may be gzipped, without holding it in memory.
fn from_json<T: DeserializeOwned>(mut file: &File) -> Result<T, Defect> {
    file.rewind().map_err(Defect::corrupt)?;
    let mut file = BufReader::new(file);
    let is_gzip = file.fill_buf().map_err(Defect::corrupt)?.starts_with(b"\x1f\x8b");
    let content: Box<dyn std::io::Read + '_> =
        if is_gzip { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) };
    let mut limited = content.take(BYTES_MAX);
    let parsed = serde_json::from_reader(BufReader::new(&mut limited));
    parsed.map_err(|error| match limited.limit() {
        0 => Defect::Unsupported(format!("a metadata file of more than {BYTES_MAX} bytes")),
        _ => Defect::corrupt(error),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use serde_json::{Value as Json, json};

    use super::*;

    fn parse(changes: &Json) -> Result<Metadata, Defect> {
        let mut metadata = json!({
            "format-version": 1,
            "location": "/table",
            "last-updated-ms": 1,
            "schema": {"type": "struct", "fields": [{"id": 1, "name": "shop", "type": "string"}]},
            "partition-spec": [{"source-id": 1, "name": "shop", "transform": "identity"}],
            "current-snapshot-id": 7,
            "snapshots": [{"snapshot-id": 9, "manifests": []}, {"snapshot-id": 7, "manifests": []}],
        });
        for (name, value) in changes.as_object().unwrap() {
            metadata[name.as_str()] = value.clone();
        }
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(metadata.to_string().as_bytes()).unwrap();
        Metadata::parse(&file)
    }

    #[test]
    fn version_1_needs_no_uuid_and_no_lists_of_schemas_and_specs() {
        let metadata = parse(&json!({})).unwrap();
        assert_eq!((metadata.table_id(), metadata.main_snapshot_id()), ("/table", 7));
        assert_eq!(metadata.schema(0).unwrap().fields[0].name, "shop");
        assert_eq!(metadata.spec(0).unwrap().fields[0].identity_source(), Some(1));
    }

    #[test]
    fn current_snapshot_is_the_head_of_the_main_branch() {
        let refs = json!({"refs": {"audit": {"snapshot-id": 7}, "main": {"snapshot-id": 9}}});
        assert_eq!(parse(&refs).unwrap().main_snapshot_id(), 9);
        let empty = parse(&json!({"current-snapshot-id": null})).unwrap();
        assert_eq!(empty.main_snapshot_id(), NO_SNAPSHOT);
    }

    #[test]
    fn unsupported_or_inconsistent_metadata_is_rejected() {
        for (changes, expected) in [
            (json!({"format-version": 4, "location": null}), "format version 4"),
            (json!({"properties": {"encryption.key-id": "k"}}), "encryption"),
            (json!({"current-snapshot-id": 8}), "snapshot 8 is missing"),
            (json!({"schema": null}), "schema 0 is missing"),
        ] {
            let defect = format!("{:?}", parse(&changes).unwrap_err());
            assert!(defect.contains(expected), "{defect}");
        }
    }
}
