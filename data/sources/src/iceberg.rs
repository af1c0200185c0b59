//! Lists the data files of an Iceberg table's current snapshot, from its latest metadata file, manifest list and manifests.
//!
//! Implements versions 1 and 2 of the Iceberg Table Specification, without a catalog.

use std::collections::BTreeMap;
use std::io::Read as _;

use covey_files::FileReadError;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::records;
use crate::store::{FILES_MAX, Store};
use crate::table::{DataFile, require_lake};

/// The manifest entry status of a file that is no longer in the snapshot.
const DELETED: i32 = 2;
/// The fields to read from manifests and manifest lists.
const FIELDS: &[&str] = &[
    "manifest_path",
    "status",
    "data_file",
    "content",
    "file_path",
    "file_format",
];
/// Maximum decompressed size of a metadata file.
const DECOMPRESSED_BYTES_MAX: u64 = 256 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Metadata {
    location: String,
    current_snapshot_id: Option<i64>,
    #[serde(default)]
    snapshots: Vec<Snapshot>,
    #[serde(default)]
    schemas: Vec<Schema>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Snapshot {
    snapshot_id: i64,
    manifest_list: String,
}

#[derive(Deserialize)]
struct Schema {
    fields: Vec<Field>,
}

#[derive(Deserialize)]
struct Field {
    id: i64,
    name: String,
}

#[derive(Deserialize)]
struct Manifest {
    manifest_path: String,
}

#[derive(Deserialize)]
struct Entry {
    status: i32,
    data_file: File,
}

#[derive(Deserialize)]
struct File {
    /// 0 for data files; other values are delete files.
    #[serde(default)]
    content: i32,
    file_path: String,
    file_format: String,
}

/// Lists the table's data files; `None` if the directory is not an Iceberg table.
pub(crate) async fn files(store: &Store) -> Result<Option<Vec<DataFile>>, FileReadError> {
    let entries = store.list("metadata").await?;
    let numbered = entries
        .iter()
        .filter_map(|entry| Some((version(&entry.path)?, &entry.path)));
    let Some((_, newest)) = numbered.max() else {
        return Ok(None);
    };
    require_lake(store, "Iceberg")?;
    let metadata =
        Metadata::read(&store.bytes(newest).await?).map_err(|error| store.corrupt_error(newest, &error))?;
    let unsupported = |feature: String| {
        let message = format!(
            "the Iceberg table `{}` has {feature}, which Covey does not read",
            store.directory
        );
        FileReadError::new(
            message,
            "write its rows to a table without that feature, or to Parquet files",
        )
    };
    if let Some(name) = metadata.renamed_column() {
        return Err(unsupported(format!(
            "a column `{name}` that was renamed or replaced"
        )));
    }
    let mut snapshots = metadata.snapshots.iter();
    let Some(current) = snapshots.find(|snapshot| Some(snapshot.snapshot_id) == metadata.current_snapshot_id)
    else {
        return Ok(Some(Vec::new()));
    };
    let mut files = Vec::new();
    for Manifest { manifest_path } in metadata.records(store, &current.manifest_list).await? {
        let entries: Vec<Entry> = metadata.records(store, &manifest_path).await?;
        for Entry { data_file: file, .. } in entries.into_iter().filter(|entry| entry.status != DELETED) {
            match (file.content, file.file_format.eq_ignore_ascii_case("parquet")) {
                _ if files.len() == FILES_MAX => {
                    return Err(unsupported(format!("more than {FILES_MAX} files")));
                }
                (0, true) => files.push(DataFile {
                    path: metadata.relative_path(store, &file.file_path)?.to_owned(),
                    ..DataFile::default()
                }),
                (0, false) => return Err(unsupported(format!("{} files", file.file_format))),
                (_, _) => return Err(unsupported("delete files".to_owned())),
            }
        }
    }
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(Some(files))
}

/// Parses the version from `v7.metadata.json` or `00007-<uuid>.metadata.json`.
fn version(path: &str) -> Option<u64> {
    let name = path.strip_prefix("metadata/")?.strip_suffix(".metadata.json")?;
    name.trim_start_matches('v')
        .split(['-', '.'])
        .next()?
        .parse()
        .ok()
}

impl Metadata {
    fn read(bytes: &[u8]) -> serde_json::Result<Self> {
        match bytes.starts_with(b"\x1f\x8b") {
            true => serde_json::from_reader(flate2::read::GzDecoder::new(bytes).take(DECOMPRESSED_BYTES_MAX)),
            false => serde_json::from_slice(bytes),
        }
    }

    /// A name that does not mean the same column in all data files. Iceberg identifies columns by ID, and Covey by name.
    fn renamed_column(&self) -> Option<&str> {
        let (mut names, mut ids) = (BTreeMap::new(), BTreeMap::new());
        let mut fields = self.schemas.iter().flat_map(|schema| &schema.fields);
        let changed = fields.find(|field| {
            *names.entry(field.id).or_insert(&field.name) != &field.name
                || *ids.entry(&field.name).or_insert(field.id) != field.id
        });
        changed.map(|field| field.name.as_str())
    }

    /// Makes a path relative to the table's directory. The table may have been written at a different address.
    fn relative_path<'a>(&self, store: &Store, path: &'a str) -> Result<&'a str, FileReadError> {
        let rest = path.strip_prefix(self.location.trim_end_matches('/'));
        rest.and_then(|rest| rest.strip_prefix('/'))
            .ok_or_else(|| store.outside_error(path))
    }

    async fn records<T: DeserializeOwned + Send + 'static>(
        &self,
        store: &Store,
        path: &str,
    ) -> Result<Vec<T>, FileReadError> {
        let path = self.relative_path(store, path)?;
        let records = records::of_avro(store.bytes(path).await?, FIELDS).await;
        records.map_err(|error| store.corrupt_error(path, &error))
    }
}
