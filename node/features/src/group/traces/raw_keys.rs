//! Finds join keys in the raw content of dead letters whose key could not be read, or is that of another entity.
//!
//! Invariant: in JSON and text, only a whole value matches, never a field name or a part of a number, date or identifier.

use std::collections::BTreeSet;

use covey_state::Value;
use covey_state::record::DeadLetter;
use covey_state::rows::dead_letter::RawContent;
use serde_json::Value as Json;

use super::{KeyStrings, key_to_string};

/// The length of the zero byte and schema ID that precede a message from a schema registry.
const REGISTRY_HEADER_BYTES: usize = 5;

/// A row, or the key, value or a header of a message.
enum Field<'a> {
    /// The scalar values of a JSON document.
    Json(BTreeSet<String>),
    Text(&'a str),
    Binary(&'a [u8]),
}

/// Whether a dead letter may belong to one of the entities: the readable parts of its key are equal, and its raw content has the
/// others.
pub(super) fn mentions(letter: &DeadLetter, keys: &KeyStrings) -> bool {
    if !letter.row.key.iter().any(Value::is_null) {
        return false;
    }
    let Some(raw) = letter.origin().and_then(|origin| origin.raw.as_ref()) else {
        return false;
    };
    let fields: Vec<Field<'_>> = contents(&raw.content).into_iter().map(Field::decode).collect();
    let has_part = |(part, read): (&String, &Value)| {
        if read.is_null() {
            fields.iter().any(|field| field.contains(part))
        } else {
            key_to_string(read) == *part
        }
    };
    keys.iter()
        .any(|key| key.iter().zip(&letter.row.key).all(has_part))
}

/// Whether the raw event of a dead letter may have one of the `keys` in the fields `names`.
pub(super) fn event_has(letter: &DeadLetter, names: &[String], keys: &KeyStrings) -> bool {
    let Some(raw) = letter.origin().and_then(|origin| origin.raw.as_ref()) else {
        return false;
    };
    let contents = contents(&raw.content);
    let by_name: Vec<Vec<Field<'_>>> = names.iter().map(|name| fields_named(&contents, name)).collect();
    keys.iter().any(|key| {
        let mut parts = key.iter().zip(&by_name);
        parts.all(|(part, fields)| fields.iter().any(|field| field.contains(part)))
    })
}

/// The value of a JSON object's field. If there is none, a source may rename it, so all content counts.
fn fields_named<'a>(contents: &[&'a [u8]], name: &str) -> Vec<Field<'a>> {
    let named = |content: &&[u8]| {
        let mut json: Json = serde_json::from_slice(content).ok()?;
        let mut values = BTreeSet::new();
        add_scalars(json.get_mut(name)?.take(), &mut values);
        Some(Field::Json(values))
    };
    let found: Vec<Field<'a>> = contents.iter().filter_map(named).collect();
    if found.is_empty() {
        contents.iter().copied().map(Field::decode).collect()
    } else {
        found
    }
}

/// The row, or the key, value and headers of a message.
fn contents(raw: &RawContent) -> Vec<&[u8]> {
    match raw {
        RawContent::Row(text) => vec![text.as_bytes()],
        RawContent::Message(message) => {
            let headers = message.headers.iter().map(|(_, value)| value);
            let fields = [&message.key, &message.value].into_iter().chain(headers);
            fields.filter_map(Option::as_deref).collect()
        }
    }
}

impl<'a> Field<'a> {
    fn decode(content: &'a [u8]) -> Self {
        let has_header = content.len() > REGISTRY_HEADER_BYTES && content[0] == 0;
        let body = &content[if has_header { REGISTRY_HEADER_BYTES } else { 0 }..];
        if let Ok(json) = serde_json::from_slice::<Json>(body)
            && (!has_header || json.is_object() || json.is_string())
        {
            let mut values = BTreeSet::new();
            add_scalars(json, &mut values);
            return Self::Json(values);
        }
        match str::from_utf8(content) {
            Ok(text) if !text.contains('\0') => Self::Text(text),
            _ => Self::Binary(body),
        }
    }

    fn contains(&self, part: &str) -> bool {
        match self {
            Self::Json(values) => values.contains(part) || values.contains(&format!("{part}.0")),
            Self::Text(text) => has_token(text, part) || has_token(text, &escape(part)),
            Self::Binary(bytes) => has_encoding(bytes, part),
        }
    }
}

/// The parser limits the depth of the recursion.
fn add_scalars(json: Json, values: &mut BTreeSet<String>) {
    match json {
        Json::Null => {}
        Json::Bool(_) | Json::Number(_) => values.extend([json.to_string()]),
        Json::String(text) => values.extend([text.trim().to_owned(), text]),
        Json::Array(items) => items.into_iter().for_each(|item| add_scalars(item, values)),
        Json::Object(fields) => fields.into_iter().for_each(|(_, item)| add_scalars(item, values)),
    }
}

/// The content of a JSON string in ASCII, as Python writes it.
fn escape(part: &str) -> String {
    let unit = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ (b'"' | b'\\')) => format!("\\{}", char::from(byte)),
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    part.encode_utf16().map(unit).collect()
}

fn has_token(text: &str, part: &str) -> bool {
    let is_whole = |(at, _): (usize, &str)| {
        !continues(part.chars().next(), text[..at].chars().rev())
            && !continues(part.chars().next_back(), text[at + part.len()..].chars())
    };
    !part.is_empty() && text.match_indices(part).any(is_whole)
}

/// Whether the characters beyond the `edge` of a match belong to the same token, as in `c12`, `1.5`, `2026-01-01` or `10:30`.
fn continues(edge: Option<char>, mut beyond: impl Iterator<Item = char>) -> bool {
    match (beyond.next(), beyond.next()) {
        (Some('.' | '-' | '_' | '@'), Some(next)) => next.is_alphanumeric(),
        (Some(':' | '/'), Some(next)) => next.is_ascii_digit() && edge.is_some_and(|it| it.is_ascii_digit()),
        (first, _) => first.is_some_and(char::is_alphanumeric),
    }
}

/// Whether Avro or Protobuf content has the part as a string with its length, or as a varint. Any message may contain a given
/// byte, so a one-byte form must be the whole content.
fn has_encoding(content: &[u8], part: &str) -> bool {
    let varints = |number: i64| [number, (number << 1) ^ (number >> 63)].map(varint);
    let lengths = varints(i64::try_from(part.len()).unwrap_or(i64::MAX));
    let mut forms = lengths
        .map(|length| [length.as_slice(), part.as_bytes()].concat())
        .to_vec();
    if let Ok(number) = part.parse::<i64>() {
        forms.extend(varints(number));
    }
    forms.iter().any(|form| match form.len() {
        1 => content == form.as_slice(),
        len => content.windows(len).any(|window| window == form.as_slice()),
    })
}

fn varint(number: i64) -> Vec<u8> {
    let mut rest = number.cast_unsigned();
    let mut bytes = Vec::new();
    while rest >= 0x80 {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_values_match() {
        for (content, part, expected) in [
            (br#"{"1": 1.5, "note": "1 of 2"}"#.as_slice(), "1", false),
            (br#"{"user": {"ids": [1]}}"#.as_slice(), "1", true),
            (br#"{"user": "1.0"}"#.as_slice(), "1", true),
            (
                br#"{"name": "Zo\u00eb \"Z\""}"#.as_slice(),
                "Zo\u{eb} \"Z\"",
                true,
            ),
            (br#"{"name": "Zo\u00eb", "#.as_slice(), "Zo\u{eb}", true),
            (br#"{"card": "c12", "#.as_slice(), "c12", true),
            (br#"{"card": "c120", "#.as_slice(), "c12", false),
            (b"7,1.5,2026-1-1 1:30,user_1".as_slice(), "1", false),
            (b"4711,x,y".as_slice(), "4711", true),
            (b"\0\0\0\0\x01{\"id\": 2}".as_slice(), "1", false),
            (b"\0\0\0\0\x01\x06c12x".as_slice(), "c12", true),
            (b"\0\0\0\0\x01\x08c120".as_slice(), "c12", false),
            (b"\0\0\0\0\x01\x06c12\x02".as_slice(), "1", false),
            (b"\0\0\0\0\x01\x02".as_slice(), "1", true),
            (b"\0\0\0\0\x01\xce\x49".as_slice(), "4711", true),
            (b"\0\0\0\0\x01\x08\xe7\x24".as_slice(), "4711", true),
            (b"\0\0\0\0\x01\x08\xe8\x24".as_slice(), "4711", false),
        ] {
            assert_eq!(Field::decode(content).contains(part), expected, "{content:?}");
        }
    }
}
