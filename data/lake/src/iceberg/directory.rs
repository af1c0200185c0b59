//! Finds a table's current metadata file without a catalog.
//!
//! Invariant: the file with the highest version is used only if no other file in the directory shows that it may be wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_files::FileReadError;
use covey_sources::lake::iceberg_names::{METADATA, file_name, is_nested, version};
use covey_sources::store::{Entry, Store};

use super::hint::VersionHint;
use super::metadata::{Metadata, MetadataCache, MetadataFile};
use super::paths::Paths;

/// The maximum number of abandoned metadata files that are compared with the newest one.
const LEAVES_MAX: usize = 1_000;

/// What earlier polls have learned about a directory.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// Whether it had files, but no metadata file. A new table writes its metadata first.
    is_plain: bool,
    pub(super) hint: VersionHint,
    /// The files that the newest one does not descend from.
    leaves: BTreeMap<MetadataFile, Leaf>,
}

/// What decides whether a metadata file was abandoned.
#[derive(Debug)]
struct Leaf {
    table_id: String,
    updated_ms: i64,
    /// Whether it is its table's first file.
    is_first: bool,
}

type Versions = BTreeMap<u64, Vec<MetadataFile>>;

impl Directory {
    /// The current metadata file; `None` if the directory is not a table.
    pub(super) async fn locate(
        &mut self,
        store: &Arc<Store>,
        cache: &MetadataCache,
    ) -> Result<Option<MetadataFile>, FileReadError> {
        if self.is_plain && store.some_names(METADATA, 1).await?.is_empty() {
            return Ok(None);
        }
        if let Some(file) = self.hint.locate(store, cache).await? {
            return Ok(Some(file));
        }
        // The whole directory, since `write.metadata.path` may have moved the metadata within it.
        let entries = store.list("").await?.entries;
        let has_files = !entries.is_empty();
        let versions = versions(entries);
        self.is_plain = has_files && versions.is_empty();
        // A directory that only contains tables is rejected when it is listed as a plain one.
        if versions.values().flatten().all(|file| is_nested(&file.path)) {
            return Ok(None);
        }
        let Some((newest, file)) = newest(store, &versions)? else {
            return Ok(None);
        };
        let metadata = cache.get(store, file).await?;
        let leaves = leaves(&versions, newest, &metadata);
        self.check_leaves(store, leaves, file, metadata.as_ref()).await?;
        check_metadata_path(store, file, &metadata)?;
        Ok(Some(file.clone()))
    }

    /// Accepts a leaf only if it is older, and either belongs to the same table or is the first file of another one. A failed
    /// commit leaves the former behind, and pyiceberg's `create_table_if_not_exists` the latter.
    async fn check_leaves(
        &mut self,
        store: &Store,
        leaves: BTreeSet<MetadataFile>,
        newest: &MetadataFile,
        metadata: &Metadata,
    ) -> Result<(), FileReadError> {
        if leaves.len() > LEAVES_MAX {
            let reason = format!("more than {LEAVES_MAX} metadata files are not in its history");
            return Err(ambiguous(store, &reason));
        }
        self.leaves.retain(|file, _| leaves.contains(file));
        for leaf in leaves {
            if !self.leaves.contains_key(&leaf) {
                let other = match Metadata::read(store, &leaf.path).await {
                    // Writers delete old metadata files after a commit.
                    Err(_) if is_gone(store, &leaf.path).await => continue,
                    other => other?,
                };
                let identity = Leaf {
                    table_id: other.table_id().to_owned(),
                    updated_ms: other.last_updated_ms,
                    is_first: other.metadata_log.is_empty(),
                };
                self.leaves.insert(leaf.clone(), identity);
            }
            let other = &self.leaves[&leaf];
            let is_failed_creation = other.is_first && other.updated_ms < metadata.last_updated_ms;
            let conflict = if other.table_id != metadata.table_id() && !is_failed_creation {
                "belongs to another table than"
            } else if other.updated_ms > metadata.last_updated_ms {
                "was written after the higher version"
            } else {
                continue;
            };
            return Err(ambiguous(
                store,
                &format!("`{}` {conflict} `{}`", leaf.path, newest.path),
            ));
        }
        Ok(())
    }
}

async fn is_gone(store: &Store, path: &str) -> bool {
    matches!(store.head(path).await, Ok(None))
}

fn versions(entries: Vec<Entry>) -> Versions {
    let mut versions = Versions::new();
    for entry in entries {
        if let Some(version) = version(&entry.path) {
            versions.entry(version).or_default().push(entry.into());
        }
    }
    versions
}

fn newest<'a>(
    store: &Store,
    versions: &'a Versions,
) -> Result<Option<(u64, &'a MetadataFile)>, FileReadError> {
    let Some((version, files)) = versions.last_key_value() else {
        return Ok(None);
    };
    match files.as_slice() {
        [one, other, ..] => Err(ambiguous(
            store,
            &format!("`{}` and `{}` have the same version", one.path, other.path),
        )),
        files => Ok(files.first().map(|file| (*version, file))),
    }
}

/// The ends of all chains of versions that the newest file's log does not explain. A linear history has at most one: the file
/// before the oldest logged one.
fn leaves(versions: &Versions, newest: u64, metadata: &Metadata) -> BTreeSet<MetadataFile> {
    let log = metadata.metadata_log.iter();
    let logged: BTreeSet<&str> = log.map(|entry| file_name(&entry.metadata_file)).collect();
    let unlogged = |version: u64| -> Vec<MetadataFile> {
        if version >= newest {
            return Vec::new();
        }
        let files = versions.get(&version).into_iter().flatten();
        let files = files.filter(|file| !logged.contains(file_name(&file.path)));
        files.cloned().collect()
    };
    let mut leaves = BTreeSet::new();
    for (version, _) in versions.range(..newest) {
        let files = unlogged(*version);
        if files.len() > unlogged(version + 1).len() {
            leaves.extend(files);
        }
    }
    leaves
}

/// Rejects a file whose successors are written to another directory.
fn check_metadata_path(
    store: &Arc<Store>,
    file: &MetadataFile,
    metadata: &Metadata,
) -> Result<(), FileReadError> {
    let Some(directory) = &metadata.properties.metadata_path else {
        return Ok(());
    };
    let expected = format!("{}/{}", directory.trim_end_matches('/'), file_name(&file.path));
    if Paths::relocated(store, metadata, &file.path).resolve(&expected) == file.path {
        Ok(())
    } else {
        Err(ambiguous(
            store,
            &format!("its `write.metadata.path` is `{directory}`"),
        ))
    }
}

fn ambiguous(store: &Store, reason: &str) -> FileReadError {
    FileReadError::new(
        format!(
            "the current snapshot of the Iceberg table `{}` is ambiguous: {reason}",
            store.directory
        ),
        "use the current `.metadata.json` file as the address, or declare a source with `catalog`",
    )
}

#[cfg(test)]
mod tests {
    use covey_sources::lake::iceberg_names::metadata_stem;
    use covey_sources::{Access, StorageLocation};
    use serde_json::json;

    use super::*;

    /// A name in `metadata/` without its ending, a table id, the update time, and the logged names.
    type Written<'a> = (&'a str, &'a str, i64, &'a str);

    async fn locate(files: &[Written<'_>], hint: Option<&str>) -> Result<String, FileReadError> {
        let table = tempfile::tempdir().unwrap();
        let directory = table.path().join(METADATA);
        std::fs::create_dir(&directory).unwrap();
        for (name, uuid, updated_ms, log) in files {
            let logged = |name: &str| json!({"metadata-file": format!("/old/metadata/{name}.metadata.json")});
            let metadata = json!({
                "format-version": 2,
                "table-uuid": uuid,
                "location": "/old",
                "last-updated-ms": updated_ms,
                "schemas": [{"fields": []}],
                "metadata-log": log.split_whitespace().map(logged).collect::<Vec<_>>(),
            });
            std::fs::write(
                directory.join(format!("{name}.metadata.json")),
                metadata.to_string(),
            )
            .unwrap();
        }
        if let Some(hint) = hint {
            std::fs::write(directory.join("version-hint.text"), hint).unwrap();
        }
        let location = StorageLocation::Local(table.path().to_owned());
        let store = Arc::new(Store::open(location, Access::default()).unwrap());
        let cache = MetadataCache::default();
        let mut state = Directory::default();
        let file = state.locate(&store, &cache).await?.unwrap();
        let note = state.hint.warning().map_or("", |_| " with a warning");
        Ok(format!("{}{note}", metadata_stem(file_name(&file.path)).unwrap()))
    }

    #[tokio::test]
    async fn failed_commit_is_ambiguous_until_the_next_commit() {
        let mut files: Vec<Written<'_>> = vec![
            ("0-a", "t", 0, ""),
            ("1-b", "t", 1, "0-a"),
            ("1-c", "t", 2, "0-a"),
        ];
        let error = locate(&files, None).await.unwrap_err();
        assert!(error.message.contains("have the same version"), "{error}");
        assert_eq!(locate(&files, Some("1-b\n")).await.unwrap(), "1-b");
        files.push(("2-d", "t", 3, "1-b"));
        assert_eq!(locate(&files, None).await.unwrap(), "2-d");
    }

    #[tokio::test]
    async fn failed_creation_before_the_last_commit_is_ignored() {
        let files: [Written<'_>; 3] = [("0-a", "t", 0, ""), ("0-x", "u", 1, ""), ("1-b", "t", 2, "0-a")];
        assert_eq!(locate(&files, None).await.unwrap(), "1-b");
    }

    #[tokio::test]
    async fn lower_version_of_another_table_or_a_later_fork_is_ambiguous() {
        for (other, expected) in [
            (("0-x", "u", 10, ""), "belongs to another table"),
            (("1-x", "u", 0, "0-x"), "belongs to another table"),
            (("8-x", "t", 10, ""), "was written after"),
        ] {
            let files: [Written<'_>; 3] = [("8-a", "t", 8, ""), ("9-b", "t", 9, "8-a"), other];
            let error = locate(&files, None).await.unwrap_err();
            assert!(error.message.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn stale_or_invalid_hint_does_not_hide_later_versions() {
        let files: [Written<'_>; 3] = [("v1", "t", 1, ""), ("v2", "t", 2, ""), ("v3", "t", 3, "")];
        for hint in ["1", "3\n", "v2.metadata.json", "", "7", "../v1"] {
            assert_eq!(locate(&files, Some(hint)).await.unwrap(), "v3", "{hint}");
        }
    }

    #[tokio::test]
    async fn hint_that_hides_a_later_commit_is_reported() {
        for (hinted, later) in [("1-a", "2-b"), ("v7", "0-b"), ("v1", "v3")] {
            let files: [Written<'_>; 2] = [(hinted, "t", 1, ""), (later, "t", 2, hinted)];
            assert_eq!(
                locate(&files, Some(hinted)).await.unwrap(),
                format!("{hinted} with a warning")
            );
            assert_eq!(locate(&files, Some(later)).await.unwrap(), later);
        }
        let copied: [Written<'_>; 2] = [("v1", "t", 5, ""), ("5-a", "t", 5, "")];
        assert_eq!(locate(&copied, Some("1")).await.unwrap(), "v1");
    }

    #[test]
    fn version_is_parsed_only_from_the_names_that_writers_use() {
        let uuid = "12345678-0000-4000-8000-000000000000";
        for (path, expected) in [
            (format!("log/00007-{uuid}.gz.metadata.json"), Some(7)),
            ("metadata/v8.metadata.json.gz".to_owned(), Some(8)),
            (format!("metadata/{uuid}.metadata.json"), None),
            ("2026-01-01.metadata.json".to_owned(), None),
        ] {
            assert_eq!(version(&path), expected, "{path}");
        }
    }
}
