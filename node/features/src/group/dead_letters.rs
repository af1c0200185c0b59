//! The dead letters of a view in one group.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use covey_state::record::DeadLetter;
use covey_state::value::Content;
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

/// The approximate limit for the values in a reply, in bytes. The newest dead letter is always included, however large it is.
const BYTES_MAX: usize = 1 << 20;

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

fn size(letter: &DeadLetter) -> usize {
    let values = letter.row.key.iter().chain(&letter.row.values);
    let bytes = |value: &Value| match value.content() {
        Content::Text(text) => text.len(),
        Content::Bytes(bytes) => bytes.len(),
        Content::Null | Content::Bits(_) => 8,
    };
    letter.reason.len() + values.map(bytes).sum::<usize>()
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
