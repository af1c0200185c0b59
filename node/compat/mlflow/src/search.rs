//! In-memory search over small collections: experiments, registered models and their versions.

use std::borrow::Cow;
use std::cmp::Ordering;

use covey_run_search::ValuePredicate;
use covey_run_search::filter::{Entity, Name};

use super::error::MlflowError;

/// A filter condition on a field.
type Clause = (Name, ValuePredicate);
/// A sort field, and whether the order is descending.
type Column = (Name, bool);

/// A searchable field value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value<'v> {
    Number(i64),
    Text(Cow<'v, str>),
}

/// An item that can be filtered and sorted.
pub(super) trait Searchable {
    /// The value of a field.
    fn value(&self, entity: Entity, key: &str) -> Option<Value<'_>>;
    /// The item's unique id.
    fn id(&self) -> String;
}

/// Whether an item matches all clauses.
pub(super) fn matches_all(item: &impl Searchable, clauses: &[Clause]) -> bool {
    clauses
        .iter()
        .all(|(name, test)| match item.value(name.entity, &name.key) {
            // These numbers are millisecond timestamps or version numbers.
            #[allow(clippy::cast_precision_loss, reason = "they are smaller than 2^53")]
            Some(Value::Number(number)) => test.matches_number(number as f64),
            Some(Value::Text(text)) => test.matches_string(&text),
            None => matches!(test, ValuePredicate::Missing),
        })
}

/// Filters and stably sorts the items. Returns a page of at most `limit`, and the next page token.
pub(super) fn select<F: Searchable>(
    mut items: Vec<F>,
    clauses: &[Clause],
    order: &[Column],
    (limit, token): (usize, &str),
) -> Result<(Vec<F>, Option<String>), MlflowError> {
    items.retain(|item| matches_all(item, clauses));
    items.sort_by(|one, other| {
        let columns = order.iter().map(|(Name { entity, key }, descending)| {
            compare((one.value(*entity, key), other.value(*entity, key)), *descending)
        });
        columns.fold(Ordering::Equal, Ordering::then)
    });
    let start = match token {
        "" => 0,
        token => page_start(&items, token)?,
    };
    let is_last = items.len() - start <= limit;
    let page: Vec<F> = items.drain(start..).take(limit).collect();
    let next = if is_last { None } else { page.last() };
    let next = next.map(|last| format!("{}.{}", start + page.len(), last.id()));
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
fn page_start<F: Searchable>(items: &[F], token: &str) -> Result<usize, MlflowError> {
    let parsed = token.split_once('.');
    let parsed = parsed.and_then(|(offset, id)| Some((offset.parse::<usize>().ok()?, id)));
    let (offset, id) = parsed.ok_or_else(|| MlflowError::invalid(format!("Invalid page token '{token}'")))?;
    let last = items.iter().position(|item| item.id() == id);
    Ok(last.map_or(offset, |last| last + 1).min(items.len()))
}

#[cfg(test)]
mod tests {
    use covey_run_search::filter::{MODELS, parse_clauses, parse_columns};

    use super::*;

    #[derive(Debug, Clone, PartialEq)]
    struct TestItem(&'static str, Option<i64>);

    impl Searchable for TestItem {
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

    fn test_items() -> Vec<TestItem> {
        vec![
            TestItem("a", Some(2)),
            TestItem("b.c", None),
            TestItem("d", Some(1)),
            TestItem("e", Some(3)),
        ]
    }

    fn names(filter: &str, order: &[&str], page: (usize, &str)) -> (String, Option<String>) {
        let order: Vec<String> = order.iter().map(|column| (*column).to_owned()).collect();
        let clauses = parse_clauses(filter, &MODELS).unwrap();
        let order = parse_columns(&order, &MODELS).unwrap();
        let (selected, next) = select(test_items(), &clauses, &order, page).unwrap();
        let names: Vec<&str> = selected.iter().map(|item| item.0).collect();
        (names.join(" "), next)
    }

    #[test]
    fn missing_values_sort_last_in_both_directions() {
        assert_eq!(names("", &["creation_timestamp"], (9, "")).0, "d a e b.c");
        assert_eq!(names("", &["creation_timestamp DESC"], (9, "")).0, "e a d b.c");
        assert_eq!(
            names("creation_timestamp > 1 AND name != 'e'", &[], (9, "")).0,
            "a"
        );
    }

    #[test]
    fn pagination_survives_removed_items() {
        let (page, next) = names("", &[], (2, ""));
        assert_eq!((page.as_str(), next.as_deref()), ("a b.c", Some("2.b.c")));
        assert_eq!(names("", &[], (2, "2.b.c")), ("d e".to_owned(), None));
        assert_eq!(names("name != 'a'", &[], (2, "2.b.c")).0, "d e");
        assert_eq!(names("", &[], (2, "9.gone")).0, "");
        assert!(select(test_items(), &[], &[], (1, "x")).is_err());
    }
}
