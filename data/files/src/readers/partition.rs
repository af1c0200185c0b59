//! Hive-style directories: partition values in names such as `shop=s0/`, and the markers that writers leave among the data files.

use covey_values::Value;
use percent_encoding::percent_decode_str;

/// The directory value of a null.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";

/// The values of the `NAME=VALUE` directories in a file's path. If a name repeats, the innermost
/// directory wins.
pub fn partition_values(path: &str) -> Vec<(String, Value)> {
    let directories = path.rsplit_once('/').map_or("", |(directories, _)| directories);
    let mut values: Vec<(String, Value)> = Vec::new();
    for (name, text) in directories.split('/').filter_map(split_partition) {
        let name = decode(name);
        let text = decode(text);
        let value = match text.as_str() {
            "" | NULL_PARTITION => Value::Null,
            _ => Value::String(text),
        };
        values.retain(|(known, _)| *known != name);
        values.push((name, value));
    }
    values
}

/// Whether a file is hidden or a writer's bookkeeping, such as `_SUCCESS`, a checksum or the contents of `_temporary/`. The path is
/// relative to the table, and that of a directory ends with a slash.
pub fn is_marker(path: &str) -> bool {
    let (directories, name) = path.rsplit_once('/').unwrap_or(("", path));
    let is_hidden = |directory: &str| {
        directory.starts_with('.') || (directory.starts_with('_') && split_partition(directory).is_none())
    };
    directories.split('/').any(is_hidden)
        || name.starts_with(['.', '_'])
        // Excel's lock file, a checksum, and Hadoop's placeholder for a directory in an object store.
        || name.starts_with("~$")
        || name.ends_with(".crc")
        || name.ends_with("_$folder$")
}

fn split_partition(directory: &str) -> Option<(&str, &str)> {
    directory.split_once('=').filter(|(name, _)| !name.is_empty())
}

/// Decodes `%XX` escapes. A text whose escapes are not UTF-8 was not escaped.
fn decode(text: &str) -> String {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map_or_else(|_| text.to_owned(), String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_are_distinguished_from_data_files() {
        for path in [
            "_SUCCESS",
            "a=1/.0.crc",
            "_temporary/",
            "_temporary/0/a.csv",
            "a=1_$folder$",
        ] {
            assert!(is_marker(path), "{path}");
        }
        for path in ["000000_0", "_day=1/", "_day=1/a.csv", "README.md"] {
            assert!(!is_marker(path), "{path}");
        }
    }

    #[test]
    fn directory_values_are_decoded_and_the_file_name_is_ignored() {
        let path = "x/a=0/a=1+1%3D2/at=08%3A30/b%20c=Z%C3%BCrich/d=__HIVE_DEFAULT_PARTITION__/e=50%/f=1.csv";
        let text = |text: &str| Value::String(text.to_owned());
        let expected = [
            ("a", text("1+1=2")),
            ("at", text("08:30")),
            ("b c", text("Zürich")),
            ("d", Value::Null),
            ("e", text("50%")),
        ];
        assert_eq!(
            partition_values(path),
            expected.map(|(name, value)| (name.to_owned(), value))
        );
        assert_eq!(partition_values("a=1.csv"), []);
    }
}
