//! Follows `version-hint.text`, and reports a hint that the table's writers no longer update.
//!
//! That is only a warning: a later metadata file may also belong to a commit that is in progress, has failed or was rolled back.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_files::FileReadError;
use covey_sources::lake::iceberg_names::{
    METADATA, STALE_HINT, SUFFIXES, VERSION_HINT, file_name, metadata_stem, version,
};
use covey_sources::store::{Entry, Store};
use tokio::time::Instant;

use super::metadata::{Metadata, MetadataCache, MetadataFile};

/// The maximum size of `version-hint.text`.
const HINT_BYTES_MAX: u64 = 1024;
/// How many versions `version-hint.text` may be behind before the directory is listed instead.
const HINT_LAG_MAX: u64 = 100;
/// The time until the next check for each listed file, so that the cost of polling does not grow with the table's history.
const PAUSE_MS_PER_FILE: u64 = 10;

/// What earlier polls have learned about a directory's hint.
#[derive(Debug, Default)]
pub(super) struct VersionHint {
    /// When `metadata/` is listed again.
    next_check: Option<Instant>,
    /// The update times of the files that the last check has read.
    updated_ms: BTreeMap<MetadataFile, i64>,
    /// The hinted file, if the last check has found a later one.
    outdated: Option<MetadataFile>,
}

impl VersionHint {
    /// The current metadata file; `None` without a usable hint.
    pub(super) async fn locate(
        &mut self,
        store: &Store,
        cache: &MetadataCache,
    ) -> Result<Option<MetadataFile>, FileReadError> {
        let current = hinted(store).await?;
        if self.outdated != current {
            self.outdated = None;
        }
        if let Some(file) = &current
            && self.next_check.is_none_or(|time| time <= Instant::now())
            // The table can be read without a listing.
            && let Ok(entries) = store.children(METADATA, "").await
        {
            let hinted_ms = cache.get(store, file).await?.last_updated_ms;
            let is_outdated = self.has_later(store, candidates(&entries, file), hinted_ms).await;
            self.outdated = is_outdated.then(|| file.clone());
            let pause = Duration::from_millis(PAUSE_MS_PER_FILE * entries.len() as u64);
            self.next_check = Some(Instant::now() + pause);
        }
        Ok(current)
    }

    /// The warning about the file that was located last. It stays the same until the hint moves.
    pub(super) fn warning(&self) -> Option<String> {
        let hinted = file_name(&self.outdated.as_ref()?.path);
        Some(format!(
            "{STALE_HINT}: `{hinted}` is read, but a later metadata file exists; update or delete the hint"
        ))
    }

    /// Whether a file has a later update time. One that cannot be read may be incomplete, and is tried at the next check.
    async fn has_later(&mut self, store: &Store, files: Vec<MetadataFile>, time_ms: i64) -> bool {
        let known = std::mem::take(&mut self.updated_ms);
        for file in files {
            let updated_ms = match known.get(&file) {
                Some(updated_ms) => Some(*updated_ms),
                None => Metadata::read(store, &file.path)
                    .await
                    .ok()
                    .map(|it| it.last_updated_ms),
            };
            self.updated_ms
                .extend(updated_ms.map(|updated_ms| (file, updated_ms)));
        }
        self.updated_ms.values().any(|updated_ms| *updated_ms > time_ms)
    }
}

/// The files that may be newer than the hinted one. `v7` and `00007-<uuid>` are numbered separately, so each form has one.
fn candidates(entries: &[Entry], hinted: &MetadataFile) -> Vec<MetadataFile> {
    let highest = |has_uuid: bool| {
        let number = |path: &str| {
            let has_form = file_name(path).contains('-') == has_uuid;
            if has_form { version(path) } else { None }
        };
        let higher = entries
            .iter()
            .filter(|entry| number(&entry.path) > number(&hinted.path));
        higher
            .max_by_key(|entry| number(&entry.path))
            .cloned()
            .map(MetadataFile::from)
    };
    [false, true].into_iter().filter_map(highest).collect()
}

/// The file that `version-hint.text` names. Writers update the hint after their commit, so later versions are probed.
async fn hinted(store: &Store) -> Result<Option<MetadataFile>, FileReadError> {
    let Some(entry) = store
        .head(VERSION_HINT)
        .await?
        .filter(|it| it.bytes <= HINT_BYTES_MAX)
    else {
        return Ok(None);
    };
    // A writer may be replacing it.
    let Ok(bytes) = store.range(VERSION_HINT, 0..entry.bytes).await else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&bytes).trim().to_owned();
    let stem = metadata_stem(&text).unwrap_or(&text);
    let Ok(first) = stem.strip_prefix('v').unwrap_or(stem).parse::<u64>() else {
        return if stem.contains('/') { Ok(None) } else { find(store, stem).await };
    };
    let mut last = None;
    for version in first..first.saturating_add(HINT_LAG_MAX) {
        match find(store, &format!("v{version}")).await? {
            Some(file) => last = Some(file),
            None => return Ok(last),
        }
    }
    Ok(None)
}

async fn find(store: &Store, stem: &str) -> Result<Option<MetadataFile>, FileReadError> {
    for suffix in SUFFIXES {
        if let Some(entry) = store.head(&format!("{METADATA}/{stem}{suffix}")).await? {
            return Ok(Some(entry.into()));
        }
    }
    Ok(None)
}
