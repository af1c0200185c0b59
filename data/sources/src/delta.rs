//! Lists the data files of a Delta table's latest version, from its last checkpoint and later commits.
//!
//! Implements reader version 1 of the Delta Transaction Log Protocol, and the version 3 features that leave data files readable
//! on their own.

use std::collections::BTreeMap;

use covey_files::FileReadError;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::records;
use crate::store::{FILES_MAX, Store};
use crate::table::{DataFile, require_lake};

const LOG: &str = "_delta_log";
/// The checkpoint columns to read.
const COLUMNS: &[&str] = &[
    "add.path",
    "add.partitionValues",
    "add.deletionVector",
    "metaData.configuration",
    "protocol",
];
/// Reader features that a table may require. The first two must not be in use.
const ACCEPTED_FEATURES: [&str; 6] = [
    "deletionVectors",
    "columnMapping",
    "timestampNtz",
    "typeWidening",
    "vacuumProtocolCheck",
    "variantType",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Action {
    add: Option<File>,
    remove: Option<File>,
    meta_data: Option<Metadata>,
    protocol: Option<Protocol>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    path: String,
    partition_values: Option<BTreeMap<String, Option<String>>>,
    deletion_vector: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
struct Metadata {
    #[serde(default)]
    configuration: BTreeMap<String, Option<String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Protocol {
    reader_features: Option<Vec<String>>,
}

#[derive(Default)]
struct Snapshot {
    files: BTreeMap<String, File>,
    metadata: Metadata,
    protocol: Protocol,
}

/// Lists the table's data files; `None` if the directory is not a Delta table.
pub(crate) async fn files(store: &Store) -> Result<Option<Vec<DataFile>>, FileReadError> {
    let log = store.list(LOG).await?;
    if log.is_empty() {
        return Ok(None);
    }
    require_lake(store, "Delta")?;
    let log = Log::from_paths(log.iter().map(|entry| entry.path.as_str()));
    let mut snapshot = Snapshot::default();
    let mut checkpoints = log.checkpoints.iter().rev();
    let checkpoint = checkpoints.find(|((_, parts), found)| *parts == found.len());
    for path in checkpoint.into_iter().flat_map(|(_, parts)| parts) {
        let actions = records::from_parquet(store.bytes(path).await?, COLUMNS).await;
        snapshot.apply(actions.map_err(|error| store.corrupt_error(path, &error))?);
    }
    let first = checkpoint.map_or(0, |((version, _), _)| version.saturating_add(1));
    for ((version, path), expected) in log.commits.range(first..).zip(first..) {
        if *version != expected {
            let reason = format!("version {expected} is missing before it, and no V1 checkpoint replaces it");
            return Err(store.corrupt_error(path, &reason));
        }
        let bytes = store.bytes(path).await?;
        let actions: Result<_, _> = serde_json::Deserializer::from_slice(&bytes).into_iter().collect();
        snapshot.apply(actions.map_err(|error| store.corrupt_error(path, &error))?);
    }
    if let Some(unsupported) = snapshot.unsupported_feature() {
        let message = format!(
            "the Delta table `{}` has {unsupported}, which Covey does not read",
            store.directory
        );
        return Err(FileReadError::new(
            message,
            "write its rows to a table without that feature, or to Parquet files",
        ));
    }
    let files = snapshot
        .files
        .into_values()
        .map(|file| file.into_data_file(store));
    files.collect::<Result<_, _>>().map(Some)
}

/// The files of a transaction log.
#[derive(Default)]
struct Log<'a> {
    commits: BTreeMap<u64, &'a str>,
    /// Keyed by version and expected number of parts.
    checkpoints: BTreeMap<(u64, usize), Vec<&'a str>>,
}

impl<'a> Log<'a> {
    fn from_paths(paths: impl Iterator<Item = &'a str>) -> Self {
        let mut log = Self::default();
        for path in paths {
            let segments: Vec<&str> = path[LOG.len() + 1..].split('.').collect();
            let Ok(version) = segments[0].parse() else {
                continue;
            };
            let parts = match segments[1..] {
                ["json"] => {
                    log.commits.insert(version, path);
                    None
                }
                ["checkpoint", "parquet"] => Some(1),
                ["checkpoint", _, parts, "parquet"] => parts.parse().ok(),
                _ => None,
            };
            if let Some(parts) = parts {
                log.checkpoints.entry((version, parts)).or_default().push(path);
            }
        }
        log
    }
}

impl Snapshot {
    /// Applies one commit. It may remove a file and add it again, in any order.
    fn apply(&mut self, actions: Vec<Action>) {
        for removed in actions.iter().filter_map(|action| action.remove.as_ref()) {
            self.files.remove(&removed.path);
        }
        for action in actions {
            self.files
                .extend(action.add.map(|file| (file.path.clone(), file)));
            if let Some(metadata) = action.meta_data {
                self.metadata = metadata;
            }
            if let Some(protocol) = action.protocol {
                self.protocol = protocol;
            }
        }
    }

    /// Describes anything that prevents reading the data files on their own.
    fn unsupported_feature(&self) -> Option<String> {
        let mapping = self.metadata.configuration.get("delta.columnMapping.mode");
        if mapping
            .and_then(Option::as_deref)
            .is_some_and(|mode| mode != "none")
        {
            return Some("column mapping".to_owned());
        }
        if self.files.values().any(|file| file.deletion_vector.is_some()) {
            return Some("deletion vectors".to_owned());
        }
        if self.files.len() > FILES_MAX {
            return Some(format!("more than {FILES_MAX} files"));
        }
        let mut features = self.protocol.reader_features.iter().flatten();
        let unknown = features.find(|feature| !ACCEPTED_FEATURES.contains(&feature.as_str()));
        unknown.map(|feature| format!("the feature `{feature}`"))
    }
}

impl File {
    fn into_data_file(self, store: &Store) -> Result<DataFile, FileReadError> {
        let path = percent_encoding::percent_decode_str(&self.path).decode_utf8();
        let path = path.ok().filter(|path| !path.contains(":/"));
        let constants = self.partition_values.into_iter().flatten();
        // An empty string also means null.
        let constants =
            constants.filter_map(|(name, text)| Some((name, text.filter(|text| !text.is_empty())?)));
        Ok(DataFile {
            path: path.ok_or_else(|| store.outside_error(&self.path))?.into_owned(),
            version: String::new(),
            constants: constants.collect(),
        })
    }
}
