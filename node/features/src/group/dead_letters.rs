//! The dead letters of a view in one group.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use covey_state::partial::ColumnSet;
use covey_state::record::DeadLetter;
use covey_state::rows::dead_letter::{LetterDetail, LetterPosition};
use covey_state::{Fault, Key, Record, StateReader, ViewId};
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
pub struct DetailedLetters(Vec<(DeadLetterEntry, WireDetail)>);

/// A dead letter's detail. The first two variants have the encoding of an `Option`, which nodes of release 0.3 expect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum WireDetail {
    None,
    Complete(Box<LetterDetail>),
    /// With [`LetterDetail::written`], which its positional encoding omits.
    Partial(Box<LetterDetail>, ColumnSet),
}

impl DetailedLetters {
    /// The dead letters with their details.
    pub fn into_entries(self) -> Vec<DeadLetterEntry> {
        let restore = |(mut entry, detail): (DeadLetterEntry, _)| {
            entry.letter.detail = match detail {
                WireDetail::None => None,
                WireDetail::Complete(detail) => Some(detail),
                WireDetail::Partial(mut detail, written) => {
                    detail.written = Some(written);
                    Some(detail)
                }
            };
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
        let detail = match entry.letter.detail.take() {
            None => WireDetail::None,
            Some(mut detail) => match detail.written.take() {
                None => WireDetail::Complete(detail),
                Some(written) => WireDetail::Partial(detail, written),
            },
        };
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
    let mut letters = Vec::new();
    let mut bytes = 0;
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

#[cfg(test)]
mod tests {
    use covey_state::Value;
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
