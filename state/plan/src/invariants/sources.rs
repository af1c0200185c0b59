//! Invariants for dead letters and sources.

use std::collections::BTreeMap;

use covey_state::id::ViewId;
use covey_state::key::Key;
use covey_state::machine::state_reader::MemoryState;
use covey_state::record::Record;
use covey_state::rows::source::MarkIssue;

use crate::invariants::ensure;

/// A view's counts equal the number and size of its dead letters since cluster version 3.
pub(super) fn letter_counts_match_dead_letters(view: &MemoryState) -> Result<(), String> {
    let mut found = BTreeMap::<ViewId, (u64, u64)>::new();
    let mut counted = BTreeMap::new();
    for entry in view.entries() {
        match entry {
            (Key::DeadLetter(id, ..), Record::DeadLetter(letter)) if letter.detail.is_some() => {
                let (letters, bytes) = found.entry(*id).or_default();
                *letters += 1;
                *bytes += letter.size() as u64;
            }
            (Key::LetterCounts(id), Record::LetterCounts(counts))
                if (counts.stored, counts.bytes) != (0, 0) =>
            {
                counted.insert(*id, (counts.stored, counts.bytes));
            }
            _ => {}
        }
    }
    ensure(found == counted, || {
        format!("the dead letters are {found:?}, their counts {counted:?}")
    })
}

/// A source's numbers of failed and skipped marks equal those of its marks.
pub(super) fn source_counts_match_marks(view: &MemoryState) -> Result<(), String> {
    let mut found: BTreeMap<&String, (u64, u64)> = BTreeMap::new();
    let mut counted: BTreeMap<&String, (u64, u64)> = BTreeMap::new();
    for entry in view.entries() {
        match entry {
            (Key::SourceMark(name, _), Record::SourceMark(mark)) => match mark.issue {
                Some(MarkIssue::Failed(_)) => found.entry(name).or_default().0 += 1,
                Some(MarkIssue::Skipped(_)) => found.entry(name).or_default().1 += 1,
                None => {}
            },
            (Key::Source(name), Record::Source(record)) => {
                let issues = (record.status.failed_marks, record.status.skipped_marks);
                if issues != (0, 0) {
                    counted.insert(name, issues);
                }
            }
            _ => {}
        }
    }
    ensure(found == counted, || {
        format!("the failed and skipped marks are {found:?}, their counts {counted:?}")
    })
}
