//! List functions.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::compute::{order, widened};
use crate::exact_sum::ExactSum;
use crate::value::Value;
use crate::value::list::{Element, List};

/// Beyond this magnitude, the sum of a list could overflow before it is rounded.
const SUMMED_MAGNITUDE_MAX: f64 = 1e290;

/// The list of the values that are not null, because a list has no nulls; `None` if there is none.
pub(super) fn of(values: impl Iterator<Item = Value>) -> Option<Value> {
    let values: Vec<Value> = values.filter(|it| !it.is_null()).collect();
    let element = Element::new(values.first()?.data_type()?)?;
    List::new(element, &values).map(Value::List)
}

/// The elements, as expressions see them.
pub(super) fn elements(list: &List) -> impl Iterator<Item = Value> + '_ {
    list.values().map(|it| widened(Cow::Owned(it)).into_owned())
}

/// The element at a position. The first is 1, and the last -1.
pub(super) fn element(list: &List, position: i64) -> Option<Value> {
    let distance = usize::try_from(position.unsigned_abs()).ok()?;
    let index = match position.cmp(&0) {
        Ordering::Greater => distance - 1,
        Ordering::Equal => return None,
        Ordering::Less => list.values().count().checked_sub(distance)?,
    };
    elements(list).nth(index)
}

/// The smallest or the largest element.
pub(super) fn extreme(list: &List, direction: Ordering) -> Option<Value> {
    elements(list).reduce(|best, next| if order(&next, &best) == Some(direction) { next } else { best })
}

/// The sum, rounded once; `None` for an empty list.
pub(super) fn sum(list: &List) -> Option<f64> {
    list.values().next()?;
    let mut sum = ExactSum::default();
    for value in list.values() {
        sum.add(value.as_number().filter(|it| it.abs() <= SUMMED_MAGNITUDE_MAX)?);
    }
    Some(sum.value())
}

pub(super) fn mean(list: &List) -> Option<f64> {
    Some(sum(list)? / list.values().count() as f64)
}
