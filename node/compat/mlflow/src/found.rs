//! In-memory search over small collections: experiments, registered models and their versions.

use std::borrow::Cow;
use std::cmp::Ordering;

use covey_state::tracking::Test;
use covey_state::tracking::filter::{Entity, Name};

use super::refused::Refused;

/// A filter condition on a field.
type Clause = (Name, Test);
/// A sort field, and whether the order is descending.
type Column = (Name, bool);

/// A searchable field value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value<'v> {
    Number(i64),
    Text(Cow<'v, str>),
}

/// An item that can be filtered and sorted.
pub(super) trait Found {
    /// The value of a field.
    fn value(&self, entity: Entity, key: &str) -> Option<Value<'_>>;
    /// The item's unique id.
    fn id(&self) -> String;
}

/// Whether an item matches all clauses.
pub(super) fn meets(found: &impl Found, clauses: &[Clause]) -> bool {
    clauses
        .iter()
        .all(|(name, test)| match found.value(name.entity, &name.key) {
            // These numbers are millisecond timestamps or version numbers.
            #[allow(clippy::cast_precision_loss, reason = "they are smaller than 2^53")]
            Some(Value::Number(number)) => test.takes_number(number as f64),
            Some(Value::Text(text)) => test.takes_text(&text),
            None => matches!(test, Test::Missing),
        })
}

/// Filters and stably sorts the items. Returns a page of at most `limit`, and the next page token.
pub(super) fn select<F: Found>(
    mut all: Vec<F>,
    (clauses, order): (&[Clause], &[Column]),
    (limit, token): (usize, &str),
) -> Result<(Vec<F>, Option<String>), Refused> {
    all.retain(|found| meets(found, clauses));
    all.sort_by(|one, other| {
        let columns = order.iter().map(|(Name { entity, key }, descending)| {
            compare((one.value(*entity, key), other.value(*entity, key)), *descending)
        });
        columns.fold(Ordering::Equal, Ordering::then)
    });
    let begin = match token {
        "" => 0,
        token => after(&all, token)?,
    };
    let is_last = all.len() - begin <= limit;
    let page: Vec<F> = all.drain(begin..).take(limit).collect();
    let next = page.last().filter(|_| !is_last);
    let next = next.map(|last| format!("{}.{}", begin + page.len(), last.id()));
    Ok((page, next))
}

/// Missing values sort last in both directions.
fn compare(values: (Option<Value<'_>>, Option<Value<'_>>), descending: bool) -> Ordering {
    match values {
        (Some(one), Some(other)) if descending => other.cmp(&one),
        (Some(one), Some(other)) => one.cmp(&other),
        (one, other) => other.is_some().cmp(&one.is_some()),
    }
}

/// The start of the next page: after the token's item, or at its offset if the item is gone.
fn after<F: Found>(all: &[F], token: &str) -> Result<usize, Refused> {
    let read = token.split_once('.');
    let read = read.and_then(|(place, id)| Some((place.parse::<usize>().ok()?, id)));
    let (place, id) = read.ok_or_else(|| Refused::invalid(format!("Invalid page token '{token}'")))?;
    let last = all.iter().position(|found| found.id() == id);
    Ok(last.map_or(place, |last| last + 1).min(all.len()))
}

#[cfg(test)]
mod tests {
    use covey_state::tracking::filter::{MODELS, clauses, columns};

    use super::*;

    #[derive(Debug, Clone, PartialEq)]
    struct Thing(&'static str, Option<i64>);

    impl Found for Thing {
        fn value(&self, _: Entity, key: &str) -> Option<Value<'_>> {
            match key {
                "name" => Some(Value::Text(self.0.into())),
                _ => self.1.map(Value::Number),
            }
        }

        fn id(&self) -> String {
            self.0.to_owned()
        }
    }

    fn things() -> Vec<Thing> {
        vec![
            Thing("a", Some(2)),
            Thing("b.c", None),
            Thing("d", Some(1)),
            Thing("e", Some(3)),
        ]
    }

    fn names(filter: &str, order: &[&str], page: (usize, &str)) -> (String, Option<String>) {
        let order: Vec<String> = order.iter().map(|column| (*column).to_owned()).collect();
        let (clauses, order) = (
            clauses(filter, &MODELS).unwrap(),
            columns(&order, &MODELS).unwrap(),
        );
        let (found, next) = select(things(), (&clauses, &order), page).unwrap();
        let names: Vec<&str> = found.iter().map(|thing| thing.0).collect();
        (names.join(" "), next)
    }

    #[test]
    fn what_has_no_value_is_last_in_both_directions() {
        assert_eq!(names("", &["creation_timestamp"], (9, "")).0, "d a e b.c");
        assert_eq!(names("", &["creation_timestamp DESC"], (9, "")).0, "e a d b.c");
        assert_eq!(
            names("creation_timestamp > 1 AND name != 'e'", &[], (9, "")).0,
            "a"
        );
    }

    #[test]
    fn pages_follow_each_other_also_when_something_has_gone() {
        let (page, next) = names("", &[], (2, ""));
        assert_eq!((page.as_str(), next.as_deref()), ("a b.c", Some("2.b.c")));
        assert_eq!(names("", &[], (2, "2.b.c")), ("d e".to_owned(), None));
        assert_eq!(names("name != 'a'", &[], (2, "2.b.c")).0, "d e");
        assert_eq!(names("", &[], (2, "9.gone")).0, "");
        assert!(select(things(), (&[], &[]), (1, "x")).is_err());
    }
}
