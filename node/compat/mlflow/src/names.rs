//! Maps MLflow names that Covey does not allow to names that are valid in both.

use std::fmt::Write as _;

use covey_state::Digest;
use covey_state::machine::validation::check_name;

/// The maximum length of the readable prefix.
const READABLE_MAX: usize = 50;
/// The length of the disambiguating hash suffix.
const HASH_CHARS: usize = 8;
/// The longest name of a file in the registry, in bytes.
pub(super) const FILE_BYTES_MAX: usize = 255;

/// Covey's name for a model or alias: unchanged if valid, and otherwise derived deterministically.
pub(super) fn to_internal_name(name: &str) -> String {
    if check_name("name", name).is_ok() {
        return name.to_owned();
    }
    let mut readable = String::new();
    for letter in name.chars() {
        match letter.to_ascii_lowercase() {
            letter if letter.is_ascii_lowercase() => readable.push(letter),
            letter if letter.is_ascii_digit() && !readable.is_empty() => readable.push(letter),
            _ if readable.is_empty() || readable.ends_with('-') => {}
            _ => readable.push('-'),
        }
    }
    readable.truncate(READABLE_MAX);
    let readable = match readable.trim_end_matches('-') {
        "" => "model",
        readable => readable,
    };
    let hash = Digest::of(name.as_bytes()).to_string();
    let hash: String = hash
        .chars()
        .filter(char::is_ascii_hexdigit)
        .take(HASH_CHARS)
        .collect();
    format!("{readable}-{hash}")
}

/// Escapes a path as a registry file name, which allows only printable characters.
pub(super) fn escape_path(path: &str) -> String {
    let mut name = String::with_capacity(path.len());
    for byte in path.bytes() {
        match byte {
            b'%' | b'+' => drop(write!(name, "%{byte:02X}")),
            byte if byte.is_ascii_graphic() => name.push(char::from(byte)),
            byte => drop(write!(name, "%{byte:02X}")),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::url_decode;

    #[test]
    fn valid_names_are_unchanged_and_others_map_to_valid_ones() {
        assert_eq!(to_internal_name("fraud-2_b"), "fraud-2_b");
        let others = [
            "Iris Classifier",
            "iris classifier",
            "a__b",
            "1",
            "é",
            "",
            &"x".repeat(200),
        ];
        let mut names: Vec<String> = others.iter().map(|name| to_internal_name(name)).collect();
        assert!(names[0].starts_with("iris-classifier-"), "{names:?}");
        assert!(
            names.iter().all(|name| check_name("name", name).is_ok()),
            "{names:?}"
        );
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), others.len(), "the names are distinct");
    }

    #[test]
    fn escaped_paths_round_trip() {
        for path in ["model/MLmodel", "my plot+1 100%.png", "é/ü"] {
            let name = escape_path(path);
            assert!(name.bytes().all(|byte| byte.is_ascii_graphic()), "{name}");
            assert_eq!(url_decode(&name).unwrap(), path);
        }
    }
}
