//! The dead letters of a view in one group.

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;

use covey_state::dead_letter::{LetterDetail, LetterPosition, RawContent};
use covey_state::record::DeadLetter;
use covey_state::{Fault, Key, Record, StateReader, Value, ViewId};
use serde::{Deserialize, Serialize};

/// A dead letter and its position in the log of its group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeadLetterEntry {
    /// The log index of the command, and the row's position within the command.
    pub place: (u64, u32),
    /// The row with the reason.
    pub letter: DeadLetter,
}

/// Since cluster version 3: selects dead letters of a view, which are returned with their details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LetterQuery {
    /// At most this many of the newest ones.
    Newest(ViewId, usize),
    /// A page that starts at this position.
    From(ViewId, LetterPosition),
}

/// Dead letters, oldest first. The details are separate, because a dead letter's positional encoding omits them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DetailedLetters(Vec<(DeadLetterEntry, Option<Box<LetterDetail>>)>);

impl DetailedLetters {
    /// The dead letters with their details.
    pub(crate) fn into_entries(self) -> Vec<DeadLetterEntry> {
        let restore = |(mut entry, detail): (DeadLetterEntry, _)| {
            entry.letter.detail = detail;
            entry
        };
        self.0.into_iter().map(restore).collect()
    }
}

/// The maximum number of dead letters in a page.
const PAGE_LETTERS_MAX: usize = 1_000;
/// The approximate limit for the values in a reply, in bytes. The newest dead letter is always included, however large it is.
const BYTES_MAX: usize = 1 << 20;

/// Executes a query.
pub(super) fn detailed(group: &dyn StateReader, query: LetterQuery) -> Result<DetailedLetters, Fault> {
    let entries = match query {
        LetterQuery::Newest(view, limit) => newest(group, view, limit)?,
        LetterQuery::From(view, position) => page(group, view, position)?,
    };
    let split = |mut entry: DeadLetterEntry| {
        let detail = entry.letter.detail.take();
        (entry, detail)
    };
    Ok(DetailedLetters(entries.into_iter().map(split).collect()))
}

/// The newest dead letters of the view, at most `limit` of them and about [`BYTES_MAX`]; oldest first.
pub(super) fn newest(
    group: &dyn StateReader,
    view: ViewId,
    limit: usize,
) -> Result<Vec<DeadLetterEntry>, Fault> {
    let mut letters: VecDeque<DeadLetterEntry> = VecDeque::new();
    let mut bytes = 0;
    group.scan(
        &Key::DeadLetter(view, 0, 0),
        &mut |key, record| match (key, record) {
            (Key::DeadLetter(key_view, index, ordinal), Record::DeadLetter(letter)) if key_view == view => {
                bytes += size(&letter);
                letters.push_back(DeadLetterEntry {
                    place: (index, ordinal),
                    letter,
                });
                while letters.len() > limit || (letters.len() > 1 && bytes > BYTES_MAX) {
                    bytes -= letters.pop_front().map_or(0, |found| size(&found.letter));
                }
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        },
    )?;
    Ok(letters.into())
}

fn page(
    group: &dyn StateReader,
    view: ViewId,
    (index, ordinal): LetterPosition,
) -> Result<Vec<DeadLetterEntry>, Fault> {
    let (mut letters, mut bytes) = (Vec::new(), 0);
    let from = Key::DeadLetter(view, index, ordinal);
    group.scan(&from, &mut |key, record| match (key, record) {
        (Key::DeadLetter(owner, index, ordinal), Record::DeadLetter(letter))
            if owner == view && letters.len() < PAGE_LETTERS_MAX && bytes < BYTES_MAX =>
        {
            bytes += size(&letter);
            let place = (index, ordinal);
            letters.push(DeadLetterEntry { place, letter });
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    })?;
    Ok(letters)
}

fn size(letter: &DeadLetter) -> usize {
    letter.reason.len() + letter.size()
}

/// Whether a dead letter without a readable key may belong to one of the entities: its raw content has all parts of that key.
pub(super) fn mentions(letter: &DeadLetter, keys: &BTreeSet<Vec<String>>) -> bool {
    let raw = letter.origin().and_then(|origin| origin.raw.as_ref());
    let Some(raw) = raw.filter(|_| letter.row.key.iter().any(Value::is_null)) else {
        return false;
    };
    let fields: Vec<&[u8]> = match &raw.content {
        RawContent::Row(text) => vec![text.as_bytes()],
        RawContent::Message(message) => {
            let headers = message.headers.iter().map(|(_, value)| value);
            let fields = [&message.key, &message.value].into_iter().chain(headers);
            fields.filter_map(Option::as_deref).collect()
        }
    };
    let has_part = |part: &String| fields.iter().any(|field| contains_key_part(field, part));
    keys.iter().any(|key| key.iter().all(has_part))
}

/// In text, the part must not adjoin a letter or digit. Binary content has no such boundaries, and may hold an integer as an Avro
/// or Protobuf varint.
fn contains_key_part(content: &[u8], part: &str) -> bool {
    if let Some(text) = str::from_utf8(content).ok().filter(|text| !text.contains('\0')) {
        let is_whole = |(at, _): (usize, &str)| {
            !text[..at].ends_with(char::is_alphanumeric)
                && !text[at + part.len()..].starts_with(char::is_alphanumeric)
        };
        return text.match_indices(part).any(is_whole);
    }
    let mut forms = vec![part.as_bytes().to_vec()];
    if let Ok(number) = part.parse::<i64>() {
        forms.extend([number, (number << 1) ^ (number >> 63)].map(varint));
    }
    let occurs = |form: &Vec<u8>| {
        content
            .windows(form.len().max(1))
            .any(|window| window == form.as_slice())
    };
    forms.iter().any(occurs)
}

fn varint(number: i64) -> Vec<u8> {
    let (mut rest, mut bytes) = (number.cast_unsigned(), Vec::new());
    while rest >= 0x80 {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
    bytes
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    #[test]
    fn newest_dead_letters_are_kept_in_arrival_order() {
        let mut replay = TestGroup::new(sample::weather());
        for number in 0..3 {
            replay.push(Value::Int64(number), 10, vec![Value::Float64(1.0), Value::Null]);
        }
        let found = newest(&replay.group, ViewId::new(1), 2).unwrap();
        let keys: Vec<_> = found
            .iter()
            .map(|found| found.letter.row.key[0].clone())
            .collect();
        assert_eq!(keys, [Value::Int64(1), Value::Int64(2)]);
        assert!(
            found[0]
                .letter
                .reason
                .contains("join key `origin` must be string"),
            "{}",
            found[0].letter.reason
        );
    }

    #[test]
    fn key_is_found_in_text_as_a_whole_word_and_in_binary_content_in_any_encoding() {
        for (content, part, expected) in [
            (br#"{"card": "c12", "#.as_slice(), "c12", true),
            (br#"{"card": "c120"}"#.as_slice(), "c12", false),
            (b"4711,x,y".as_slice(), "4711", true),
            (b"\0\0\0\0\x01\x06c12x".as_slice(), "c12", true),
            (b"\0\0\0\0\x01\xce\x49".as_slice(), "4711", true),
            (b"\0\0\0\0\x01\x08\xe7\x24".as_slice(), "4711", true),
            (b"\0\0\0\0\x01\x08\xe8\x24".as_slice(), "4711", false),
        ] {
            assert_eq!(contains_key_part(content, part), expected, "{content:?}");
        }
    }

    #[test]
    fn large_dead_letters_are_limited_by_size() {
        let mut replay = TestGroup::new(sample::weather());
        for letter in 0..3 {
            let large = char::from(b'a' + letter).to_string().repeat(BYTES_MAX / 2);
            replay.push(Value::String(large), 10, vec![Value::Float64(1.0), Value::Null]);
        }
        let found = newest(&replay.group, ViewId::new(1), 100).unwrap();
        assert_eq!(found.len(), 1, "two would be more than {BYTES_MAX} bytes");
        assert!(found[0].letter.row.key[0].to_string().contains('c'));
    }
}
