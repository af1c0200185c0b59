//! Splits JSON text into the text of its values, in which numbers still have all their digits.

use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// The items of an array; `None` if the text is not exactly one.
pub(crate) fn items(text: &str) -> Option<Vec<&str>> {
    let mut rest = text
        .trim_ascii()
        .strip_prefix('[')?
        .strip_suffix(']')?
        .trim_ascii();
    let mut items = Vec::new();
    if rest.is_empty() {
        return Some(items);
    }
    loop {
        let (item, after) = split_value(rest)?;
        items.push(item);
        if after.is_empty() {
            return Some(items);
        }
        rest = after.strip_prefix(',')?;
    }
}

/// The values of a valid object in their order, including those of repeated keys.
pub(crate) fn field_values(text: &str) -> Vec<&str> {
    let mut values = Vec::new();
    let mut rest = text.trim_ascii_start();
    while let Some((value, after)) = split_field(rest) {
        values.push(value);
        rest = after;
    }
    values
}

/// Splits off the field after a brace or comma, and returns its value.
fn split_field(text: &str) -> Option<(&str, &str)> {
    let (_key, rest) = split_value(text.strip_prefix(['{', ','])?)?;
    split_value(rest.strip_prefix(':')?)
}

/// Splits off the first value. Neither part starts with whitespace.
fn split_value(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_ascii_start();
    let mut values = Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, rest) = text.split_at_checked(values.byte_offset())?;
    Some((value, rest.trim_ascii_start()))
}
