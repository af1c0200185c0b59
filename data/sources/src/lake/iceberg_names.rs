//! The names of Iceberg metadata files. Builds with and without the Iceberg reader recognize a table by the same rules.

/// The default directory of the metadata files.
pub const METADATA: &str = "metadata";
/// The endings of metadata files, without and with gzip.
pub const SUFFIXES: [&str; 3] = [".metadata.json", ".gz.metadata.json", ".metadata.json.gz"];
/// The file in which some writers record the current version.
pub const VERSION_HINT: &str = "metadata/version-hint.text";
/// The start of the warning about that file, by which a source finds it in its status.
pub const STALE_HINT: &str = "`metadata/version-hint.text` may be stale";

/// A path without the ending of a metadata file, if it has one.
pub fn metadata_stem(path: &str) -> Option<&str> {
    SUFFIXES.iter().rev().find_map(|suffix| path.strip_suffix(suffix))
}

/// Parses the version from `v7.metadata.json` or `00007-<uuid>.metadata.json`.
pub fn version(path: &str) -> Option<u64> {
    let stem = metadata_stem(file_name(path))?;
    let in_metadata = path.starts_with("metadata/");
    // Elsewhere, a name such as `2026-01-01.metadata.json` is an ordinary file, and a bare UUID is always a temporary one.
    match stem.split_once('-') {
        None if in_metadata => stem.trim_start_matches('v').parse().ok(),
        None => stem.strip_prefix('v')?.parse().ok(),
        Some(_) if is_uuid(stem) => None,
        Some((number, rest)) if in_metadata || is_uuid(rest) => number.parse().ok(),
        Some(_) => None,
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

/// The last component of a path.
pub fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Whether a metadata file belongs to a table in a subdirectory.
pub fn is_nested(path: &str) -> bool {
    path.rsplit_once('/')
        .is_some_and(|(parent, _)| parent.ends_with("/metadata"))
}
