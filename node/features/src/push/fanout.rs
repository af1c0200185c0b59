//! Decides what each view of a stream takes from a push. Pure.
//!
//! Invariant: the number of a part depends on its view and on the request, but never on the stream's other views.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::catalog::InstalledView;
use covey_state::{Value, ViewId};

use super::warnings::{AffectedRows, Warnings};
use super::{Copies, PushSummary};

/// The views of a stream share one request ID, so their part numbers must differ. From the highest bit, such a number has a 1, the view's
/// ID, and this many bits for the part's position. The layout must never change.
const PART_BITS: u32 = 12;
const FIRST_STREAM_PART: u32 = 1 << 31;

/// The number in the request id for a part of a stream's view.
pub(super) fn part_number(view: ViewId, part: u32) -> Result<u32, Failure> {
    if part >> PART_BITS != 0 {
        let reason = format!("they need over {part} log entries for one view; push fewer rows at a time");
        return Err(Failure::invalid("rows", reason));
    }
    if view.get() >= FIRST_STREAM_PART >> PART_BITS {
        let reason = format!(
            "view id {} is too large for a stream; push to the view",
            view.get()
        );
        return Err(Failure::invalid("view", reason));
    }
    Ok(FIRST_STREAM_PART | (view.get() << PART_BITS) | part)
}

/// For each view, which of the `rows` events it skips because a join key is null or absent. An event without a key for any view
/// is not skipped, so that it becomes a dead letter.
pub fn skipped_rows<'a>(
    views: &[Arc<InstalledView>],
    rows: usize,
    column: impl Fn(&str) -> Option<&'a [Value]>,
) -> Vec<Vec<bool>> {
    let mut skipped = Vec::with_capacity(views.len());
    for view in views {
        let mut lacks_key = vec![false; rows];
        for key in &view.join_keys {
            let values = column(&key.name);
            for (row, lacks) in lacks_key.iter_mut().enumerate() {
                *lacks |= values.is_none_or(|values| values[row].is_null());
            }
        }
        skipped.push(lacks_key);
    }
    for row in 0..rows {
        if skipped.iter().all(|view| view[row]) {
            for view in &mut skipped {
                view[row] = false;
            }
        }
    }
    skipped
}

/// Whether the table has a column for each join key of the view.
pub(super) fn has_keys(view: &InstalledView, table: &TableRows) -> bool {
    view.join_keys.iter().all(|key| table.column(&key.name).is_some())
}

/// The copy numbers for a view of a stream. A view without an event key needs its own: if two events differ only in the columns of
/// other views, both are numbered 1 as whole events, and this view would drop the second.
pub(super) fn copies<'a>(
    copies: &'a Copies,
    stream: &str,
    view: &InstalledView,
) -> Result<&'a [u32], Failure> {
    let name = &view.definition.name;
    let own = match copies {
        Copies::Unnumbered => return Ok(&[]),
        Copies::Rows(_) => None,
        Copies::ByView(by_view) => by_view.get(name),
    };
    match own {
        Some(copies) => Ok(copies),
        None if view.definition.event_key.is_empty() => {
            let reason = format!(
                "view `{name}` of stream `{stream}` has no copy numbers. If it has just joined, push the rows again. A client \
                 needs `describe` on the catalog to number rows, or must push them without deduplication"
            );
            Err(Failure::invalid("view_copies", reason))
        }
        None => Ok(&[]),
    }
}

/// A warning about the columns that no view takes. They are no error, because a retry must succeed after a view has left.
pub(super) fn ignored_columns(stream: &InstalledView, table: &TableRows) -> Warnings {
    let known = stream.definition.event_field_names(&stream.join_keys);
    let names = table.names().iter().map(String::as_str);
    let ignored: Vec<&str> = names.filter(|name| !known.contains(name)).collect();
    if ignored.is_empty() {
        return Warnings::new();
    }
    let stream = &stream.definition.name;
    let ignored = quoted(&ignored);
    let message = format!("no view of stream `{stream}` has column {ignored}: ignored");
    let count = table.len() as u64;
    Warnings::from([(message, AffectedRows { count, first: 0 })])
}

/// Warns about corrections that may have left an old version behind.
///
/// For example, payment 7 was stored with shop A, and is corrected to shop B. The view by card finds the event and replaces it. The view
/// by shop looks only under B, finds nothing, and keeps the version under A. So a row gets the warning if one view knew its event and
/// another did not. `lacks_key` has each view's `ViewWrite::lacks_key`.
pub(super) fn warn_about_missed_corrections(summaries: &mut [PushSummary], lacks_key: &[Option<Vec<bool>>]) {
    let mut known_anywhere: BTreeMap<u64, bool> = BTreeMap::new();
    for (row, corrects) in summaries.iter().flat_map(|summary| &summary.known) {
        *known_anywhere.entry(*row).or_default() |= corrects;
    }
    for (summary, lacks_key) in summaries.iter_mut().zip(lacks_key) {
        let known = std::mem::take(&mut summary.known);
        let rejected = &summary.rejected;
        let Some((lacks_key, view)) = lacks_key.as_ref().zip(summary.views.keys().next()) else {
            continue;
        };
        let is_missed = |(row, corrects): &(&u64, &bool)| {
            let is_repeat_without_key = !**corrects && lacks_key.get(**row as usize) == Some(&true);
            !known.contains_key(row)
                && !is_repeat_without_key
                && rejected.binary_search_by_key(*row, |(row, _)| *row).is_err()
        };
        let mut missed = known_anywhere.iter().filter(is_missed);
        if let Some((&first, _)) = missed.next() {
            let message = format!(
                "another view of the stream has the event, but view `{view}` does not have it under the row's join key; if it had \
                 another key there, that version remains until you push a deletion with that key to the view"
            );
            let count = 1 + missed.count() as u64;
            summary.warnings.insert(message, AffectedRows { count, first });
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::{ClusterVersion, Timestamp};
    use covey_testkit::sample;

    use super::*;
    use crate::push::commands::{ViewRows, split_into_parts};

    fn view(id: u32, key: &str) -> Arc<InstalledView> {
        let mut view = sample::weather();
        (view.id, view.join_keys[0].name) = (ViewId::new(id), key.to_owned());
        Arc::new(view)
    }

    /// Events with an `origin` and a `target`, which are null if empty.
    fn events(keys: &[(&str, &str)]) -> TableRows {
        let key = |text: &str| match text {
            "" => Value::Null,
            text => Value::String(text.to_owned()),
        };
        let columns = vec![
            keys.iter().map(|it| key(it.0)).collect(),
            keys.iter().map(|it| key(it.1)).collect(),
            vec![Value::Timestamp(Timestamp::from_micros(0)); keys.len()],
            vec![Value::Float64(1.0); keys.len()],
        ];
        let names = ["origin", "target", "event_time", "wind"].map(str::to_owned);
        TableRows::new("rows", names.to_vec(), columns).unwrap()
    }

    /// The number of the part that has a row.
    fn part_of(view: &InstalledView, (rows, skipped): (&TableRows, &[bool]), row: usize) -> Option<u32> {
        let input = ViewRows {
            skipped: Some(skipped),
            ..ViewRows::new(rows)
        };
        let now = (ClusterVersion::V3, Timestamp::from_micros(0));
        let (parts, _) = split_into_parts(now, view, input, None).unwrap();
        assert!(
            parts
                .iter()
                .all(|part| part.rows.len() == part.origins.len() && !part.rows.is_empty())
        );
        parts
            .iter()
            .find(|part| part.origins.contains(&row))
            .map(|part| part.number)
    }

    #[test]
    fn null_key_skips_one_view_unless_the_event_has_no_key_at_all() {
        let views = [view(1, "origin"), view(2, "target")];
        let rows = events(&[("a", "b"), ("a", ""), ("", "")]);
        let skipped = skipped_rows(&views, 3, |name| rows.column(name));
        assert_eq!(skipped, [[false, false, false], [false, true, false]]);
    }

    #[test]
    fn part_numbers_differ_between_views_and_do_not_depend_on_skipped_rows() {
        let first = view(1, "origin");
        let second = view(2, "origin");
        for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            let rows = events(&[("", "x"), (key, "x")]);
            let alone = (&rows, &[false, false][..]);
            let joined = (&rows, &[true, false][..]);
            assert_eq!(part_of(&first, joined, 0), None);
            assert_eq!(
                part_of(&first, joined, 1).unwrap(),
                part_of(&first, alone, 1).unwrap()
            );
            assert_ne!(part_of(&first, joined, 1), part_of(&second, joined, 1));
        }
    }

    #[test]
    fn part_numbers_are_stable_and_bounded() {
        assert_eq!(part_number(ViewId::new(3), 5).unwrap(), 0x8000_3005);
        assert!(part_number(ViewId::new(3), 4_096).is_err());
        assert!(part_number(ViewId::new(1 << 19), 0).is_err());
    }

    #[test]
    fn copy_numbers_of_whole_events_are_rejected() {
        let view = view(1, "origin");
        assert!(copies(&Copies::Unnumbered, "flights", &view).unwrap().is_empty());
        let error = copies(&Copies::Rows(vec![1]), "flights", &view).unwrap_err();
        assert!(error.to_string().contains("view `weather`"));
        let by_view = Copies::ByView([("weather".to_owned(), vec![2])].into());
        assert_eq!(copies(&by_view, "flights", &view).unwrap(), [2]);
    }
}
