//! Hive partition values, which are stored in directory names such as `shop=s0/`.

use covey_state::Value;
use percent_encoding::percent_decode_str;

/// The directory value of a null.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";

/// The values of the `NAME=VALUE` directories in a file's path. If a name repeats, the innermost
/// directory wins.
pub fn partition_values(path: &str) -> Vec<(String, Value)> {
    let directories = path.rsplit_once('/').map_or("", |(directories, _)| directories);
    let mut values: Vec<(String, Value)> = Vec::new();
    for (name, text) in directories.split('/').filter_map(split_partition) {
        let (name, text) = (decode(name), decode(text));
        let value = match text.as_str() {
            "" | NULL_PARTITION => Value::Null,
            _ => Value::String(text),
        };
        values.retain(|(known, _)| *known != name);
        values.push((name, value));
    }
    values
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
