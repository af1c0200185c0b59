//! Handles commands for sources and their read offsets.
//!
//! Invariant: if two readers start from the same revision, only one report is accepted.

use crate::answer::Answer;
use crate::key::Key;
use crate::plan::draft::{Decided, Draft};
use crate::plan::field::{check_name, check_text, conflict, ensure, within};
use crate::rejection::Rejection;
use crate::source::{MARKS_MAX, Source, SourceBook, SourceCommand, SourceReport};
use crate::window::DAY;

use super::catalog::COLUMNS_MAX;

/// The allowed poll intervals, in microseconds.
const EVERY_MICROS: std::ops::RangeInclusive<i64> = 1_000_000..=30 * DAY;

pub(super) fn decide(draft: &mut Draft<'_>, command: &SourceCommand) -> Decided {
    match command {
        SourceCommand::Put(source) => put(draft, source),
        SourceCommand::Remove(name) => remove(draft, name),
        SourceCommand::Report(name, revision, news) => report(draft, (name, *revision), news),
    }
}

fn put(draft: &mut Draft<'_>, source: &Source) -> Decided {
    check(source)?;
    let (place, index) = (Key::Source(source.name.clone()), draft.position.index);
    let book = match draft.get::<SourceBook>(&place)? {
        Some(known) if known.source == *source => return Ok(Answer::Done),
        Some(known) => {
            check_succession(&known.source, source)?;
            SourceBook {
                source: source.clone(),
                revision: index,
                ..known
            }
        }
        None => SourceBook {
            source: source.clone(),
            id: index,
            revision: index,
            rows: 0,
            refused: 0,
            read_at: None,
            trouble: String::new(),
            unreadable: String::new(),
        },
    };
    draft.put(place, book);
    Ok(Answer::Done)
}

fn check(source: &Source) -> Result<(), Rejection> {
    check_name("name", &source.name)?;
    check_name("view", &source.view)?;
    check_text("from", &source.from)?;
    within(source.rename.len(), COLUMNS_MAX, "columns that a source renames")?;
    for (from, to) in &source.rename {
        check_text("rename", from)?;
        check_name("rename", to)?;
    }
    let every = source.every_micros;
    ensure(EVERY_MICROS.contains(&every), "every_micros", || {
        format!("{every} is not from a second to 30 days")
    })
}

/// Rejects changes that would invalidate the stored offsets.
fn check_succession(known: &Source, next: &Source) -> Result<(), Rejection> {
    let fixed = [
        ("view", known.view == next.view),
        ("from", place(&known.from) == place(&next.from)),
        ("rename", known.rename == next.rename),
    ];
    fixed.into_iter().try_for_each(|(field, is_same)| {
        ensure(is_same, field, || {
            format!(
                "it cannot change; remove source `{}` and declare it anew, which reads everything again",
                known.name
            )
        })
    })
}

/// Strips the brokers from a topic address.
fn place(address: &str) -> (bool, &str) {
    match address.trim_end_matches('/').rsplit_once('/') {
        Some((_, topic)) if address.starts_with("kafka") => (true, topic),
        _ => (false, address),
    }
}

fn remove(draft: &mut Draft<'_>, name: &str) -> Decided {
    let place = Key::Source(name.to_owned());
    draft.need::<SourceBook>(&place, "source", name)?;
    draft.delete(place);
    let marks_of = |name: String| Key::SourceMark(name, String::new());
    draft.delete_range(marks_of(name.to_owned()), marks_of(format!("{name}\0")));
    Ok(Answer::Done)
}

fn report(draft: &mut Draft<'_>, (name, revision): (&str, u64), news: &SourceReport) -> Decided {
    within(news.marks.len(), MARKS_MAX, "marks in one report")?;
    check_text("trouble", &news.trouble)?;
    check_text("unreadable", &news.unreadable)?;
    let place = Key::Source(name.to_owned());
    let mut book: SourceBook = draft.need(&place, "source", name)?;
    if book.revision != revision {
        let (expected, found) = (revision.to_string(), book.revision.to_string());
        return Err(conflict("revision of source", name, expected, found).into());
    }
    for (of, mark) in &news.marks {
        check_text("marks", of)?;
        let place = Key::SourceMark(name.to_owned(), of.clone());
        match mark {
            Some(mark) => draft.put(place, mark.clone()),
            None => draft.delete(place),
        }
    }
    book.revision = draft.position.index;
    book.rows = book.rows.saturating_add(news.rows);
    book.refused = book.refused.saturating_add(news.refused);
    book.trouble.clone_from(&news.trouble);
    if (news.rows, news.refused) != (0, 0) {
        book.read_at = Some(draft.now);
    }
    if !news.unreadable.is_empty() {
        book.unreadable.clone_from(&news.unreadable);
    }
    draft.put(place, book);
    Ok(Answer::Number(draft.position.index))
}
