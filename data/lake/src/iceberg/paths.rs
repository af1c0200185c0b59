//! Translates the absolute paths in a table's metadata to paths in its store.

use std::sync::Arc;

use covey_sources::BucketName;
use covey_sources::store::{Store, child, is_absolute};

use super::metadata::Metadata;

/// The store of a table, and where the table has been copied or moved to.
#[derive(Debug, Clone)]
pub(super) struct Paths {
    pub(super) store: Arc<Store>,
    /// The location in the metadata and the actual one, each with a trailing slash.
    relocation: Option<(String, String)>,
}

impl Paths {
    /// For a table that is where its metadata says.
    pub(super) fn as_written(store: &Arc<Store>) -> Self {
        Self {
            store: Arc::clone(store),
            relocation: None,
        }
    }

    /// Derives the table's location from where its metadata file was found, so that a copy is read instead of the original.
    pub(super) fn relocated(store: &Arc<Store>, metadata: &Metadata, metadata_path: &str) -> Self {
        let found = if is_absolute(metadata_path) {
            normalize(metadata_path)
        } else {
            child(&store.root, metadata_path).to_string()
        };
        let configured = metadata.properties.metadata_path.as_deref();
        Self {
            store: Arc::clone(store),
            relocation: relocation(&metadata.location, configured, &found),
        }
    }

    /// The path in the store: relative inside its directory, and otherwise absolute.
    pub(super) fn resolve(&self, written: &str) -> String {
        let mut path = normalize(written);
        if let Some((from, to)) = &self.relocation
            && let Some(rest) = path.strip_prefix(from.as_str())
        {
            path = format!("{to}{rest}");
        }
        self.store.relative_path(&path).unwrap_or(path)
    }

    /// Whether a directory is the store's directory or inside it.
    pub(super) fn contains_directory(&self, written: &str) -> bool {
        let inside = self.resolve(&format!("{}file", as_directory(written)));
        is_absolute(written) && !is_absolute(&inside)
    }
}

fn relocation(
    location: &str,
    metadata_directory: Option<&str>,
    metadata_file: &str,
) -> Option<(String, String)> {
    let location = as_directory(location);
    let expected = metadata_directory.map_or_else(|| format!("{location}metadata/"), as_directory);
    let subdirectory = expected.strip_prefix(location.as_str())?;
    let (parent, _) = metadata_file.rsplit_once('/')?;
    let actual = format!("{parent}/").strip_suffix(subdirectory)?.to_owned();
    actual.ends_with('/').then_some((location, actual))
}

fn as_directory(path: &str) -> String {
    format!("{}/", normalize(path).trim_end_matches('/'))
}

/// Engines spell the same location with different schemes.
fn normalize(path: &str) -> String {
    match path.split_once(":/") {
        Some(("file", rest)) if !rest.starts_with('/') || rest.starts_with("//") => {
            format!("/{}", rest.trim_start_matches('/'))
        }
        Some(_) | None => normalize_object(path).unwrap_or_else(|| path.to_owned()),
    }
}

fn normalize_object(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let (authority, key) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Some(format!("{}{key}", BucketName::parse(scheme, authority)?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_follows_the_metadata_file_only_if_it_belongs_inside_the_table() {
        for (configured, found, expected) in [
            (None, "/copy/metadata/v1.metadata.json", Some("/copy/")),
            (
                Some("s3://lake/t/log/"),
                "/copy/log/v1.metadata.json",
                Some("/copy/"),
            ),
            (
                Some("s3://lake/other/metadata"),
                "/copy/metadata/v1.metadata.json",
                None,
            ),
            (None, "/copy/old-metadata/v1.metadata.json", None),
        ] {
            let expected = expected.map(|to| ("s3://lake/t/".to_owned(), to.to_owned()));
            assert_eq!(
                relocation("s3a://lake/t/", configured, found),
                expected,
                "{found}"
            );
        }
    }

    #[test]
    fn spellings_of_a_local_path_are_equal() {
        for path in ["/t/a", "file:/t/a", "file:///t/a"] {
            assert_eq!(normalize(path), "/t/a");
        }
        assert_eq!(normalize("file://host/t"), "file://host/t");
    }
}
