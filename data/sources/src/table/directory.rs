//! Lists the data files of a plain directory.
//!
//! Invariant: the files of a Delta or Iceberg table are never listed as plain files, since they include deleted rows.

use std::path::Path;
use std::sync::Arc;

use covey_files::address::StorageLocation;
use covey_files::{FileReadError, is_table, skip_reason_by_name};

use super::{DataFile, Listing, SkippedFile};
use crate::lake::iceberg_names::METADATA;
use crate::store::{Contents, DELTA_LOG, Entry, Store, child};

/// How many names of a directory are examined to recognize Iceberg metadata.
const PROBED_NAMES: usize = 100;

/// Lists the files in the directory, or the file that the address names.
pub(super) async fn list(store: &Arc<Store>) -> Result<Listing, FileReadError> {
    let mut contents = store.list("").await?;
    check_contains_no_table(store, &contents)?;
    remove_directory_markers(&mut contents.entries);
    if contents.entries.is_empty() {
        contents.entries.extend(store.head("").await?);
    }
    let skipped = |path: &str, reason: String| SkippedFile {
        path: path.to_owned(),
        name: store.display_name(path),
        reason,
    };
    let mut listing = Listing::default();
    for (path, reason) in contents.unreadable {
        listing.skipped.push(skipped(&path, reason.to_owned()));
    }
    let is_bucket = matches!(store.root, StorageLocation::Bucket { .. });
    for Entry { path, version, bytes } in contents.entries {
        let file = DataFile {
            version,
            is_empty_object: is_bucket && bytes == 0 && !path.is_empty(),
            ..DataFile::new(Arc::clone(store), path)
        };
        let reason = file
            .needs_check()
            .then(|| skip_reason_by_name(Path::new(&file.path)));
        match reason.flatten() {
            Some(reason) => listing.skipped.push(skipped(&file.path, reason)),
            None => listing.files.push(file),
        }
    }
    Ok(listing)
}

/// Rejects a directory inside a table, such as a partition. Only names are read outside the address.
pub(super) async fn check_outside_tables(store: &Store) -> Result<(), FileReadError> {
    for ancestor in ancestors(&store.root) {
        let log = store.probe(&child(&ancestor, DELTA_LOG), 1).await?;
        let metadata = store.probe(&child(&ancestor, METADATA), PROBED_NAMES).await?;
        let is_manifest =
            |name: &str| name.ends_with(".avro") && (name.starts_with("snap-") || name.contains("-m"));
        let format = match metadata
            .iter()
            .any(|name| is_iceberg_metadata(name) || is_manifest(name))
        {
            _ if !log.is_empty() => "Delta",
            true => "Iceberg",
            false => continue,
        };
        return Err(FileReadError::new(
            format!("`{}` is inside the {format} table `{ancestor}`", store.directory),
            "use the table's address, because only its log shows which files are current",
        ));
    }
    Ok(())
}

/// Rejects the data files of an Iceberg table whose `write.metadata.path` or `write.data.path` separates them from its metadata.
pub(super) fn check_no_iceberg_files(listing: &Listing) -> Result<(), FileReadError> {
    let Some(file) = listing.files.iter().find(|file| is_iceberg_data(&file.path)) else {
        return Ok(());
    };
    Err(FileReadError::new(
        format!(
            "`{}` is a data file of an Iceberg table whose metadata is elsewhere",
            file.name()
        ),
        "use the table's metadata directory or `.metadata.json` file as the address, or declare a source with `catalog`",
    ))
}

/// Whether a file has the name that Iceberg's writers use: `00000-7-<uuid>`, possibly more numbers, and `.parquet`.
fn is_iceberg_data(path: &str) -> bool {
    let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
    let parts: Vec<&str> = name.trim_end_matches(".parquet").split('-').take(7).collect();
    let [partition, task, uuid @ ..] = parts.as_slice() else {
        return false;
    };
    let has_numbers = partition.len() == 5 && partition.parse::<u32>().is_ok() && task.parse::<u64>().is_ok();
    has_numbers && name.ends_with(".parquet") && uuid.iter().map(|part| part.len()).eq([8, 4, 4, 4, 12])
}

/// Removes the empty objects that represent directories from entries that are sorted by path.
///
/// The client drops the slash from a key such as `day1.parquet/`, so the marker of an empty directory with such a name remains.
fn remove_directory_markers(entries: &mut Vec<Entry>) {
    let is_marker = |entry: &Entry| {
        if entry.bytes > 0 {
            return false;
        }
        let inside = format!("{}/", entry.path);
        let next = entries.get(entries.partition_point(|other| other.path < inside));
        !is_table(Path::new(&entry.path)) || next.is_some_and(|other| other.path.starts_with(&inside))
    };
    let mut markers = Vec::from_iter(entries.iter().map(is_marker)).into_iter();
    entries.retain(|_| markers.next() == Some(false));
    // A file is listed before the marker that has its name.
    entries.dedup_by(|later, earlier| later.bytes == 0 && later.path == earlier.path);
}

fn check_contains_no_table(store: &Store, contents: &Contents) -> Result<(), FileReadError> {
    let iceberg_table = contents.entries.iter().find_map(|entry| {
        let (directory, name) = entry.path.rsplit_once('/')?;
        let (table, last) = directory.rsplit_once('/').unwrap_or(("", directory));
        (last == METADATA && is_iceberg_metadata(name)).then_some(table)
    });
    let (format, table) = match (contents.delta_table.as_deref(), iceberg_table) {
        (Some(table), _) => ("Delta", table),
        (None, Some(table)) => ("Iceberg", table),
        (None, None) => return Ok(()),
    };
    let name = store.display_name(table);
    Err(match table {
        "" => FileReadError::new(
            format!("the {format} table `{name}` has no commit"),
            "retry when its first commit is complete",
        ),
        _ => FileReadError::new(
            format!("`{}` contains the {format} table `{name}`", store.directory),
            "read each table at its own address, because only its log shows which files are current",
        ),
    })
}

/// Whether a name has the form `v7.metadata.json` or `00007-<uuid>.metadata.json`.
fn is_iceberg_metadata(name: &str) -> bool {
    let version = name.trim_start_matches('v').split(['-', '.']).next();
    name.contains(".metadata.json") && version.is_some_and(|version| version.parse::<u64>().is_ok())
}

/// The directories above a location, nearest first.
fn ancestors(location: &StorageLocation) -> Vec<StorageLocation> {
    match location {
        StorageLocation::Local(path) => {
            let parents = path.ancestors().skip(1);
            parents
                .map(|parent| StorageLocation::Local(parent.to_owned()))
                .collect()
        }
        StorageLocation::Bucket { name, prefix } => {
            let parents = Path::new(prefix).ancestors().skip(1);
            let bucket = |parent: &Path| StorageLocation::Bucket {
                name: name.clone(),
                prefix: parent.to_string_lossy().into_owned(),
            };
            parents.map(bucket).collect()
        }
    }
}
