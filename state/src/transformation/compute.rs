//! Evaluates functions on type-checked arguments.
//!
//! Null follows SQL: most functions propagate it, and `and`, `or` and `in` use three-valued logic. Transcendental functions come
//! from `libm`, because system implementations differ between machines.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::calendar;
use super::formula::{Row, Term};
use super::function::Function;
use super::function::Function as F;
use crate::id::Timestamp;
use crate::value::Value;
use crate::value::Value::{Bool, Float64, Int64, Null, String as Text};
use crate::value::vector::Vector;
use crate::window::DAY;

/// Maximum length of a `||` result, in bytes; a longer one is null.
const JOINED_BYTES_MAX: usize = 64 << 10;

/// Widens a value to its expression type.
pub(super) fn widened(value: Cow<'_, Value>) -> Cow<'_, Value> {
    Cow::Owned(match *value {
        Value::Int32(number) => Int64(number.into()),
        Value::Float32(number) => Float64(number.into()),
        Value::Date(days) => i64::from(days)
            .checked_mul(DAY)
            .map_or(Null, |micros| Value::Timestamp(Timestamp::from_micros(micros))),
        _ => return value,
    })
}

/// Evaluates a call. Arguments are evaluated lazily.
pub(super) fn call<'a>(function: Function, arguments: &'a [Term], row: &Row<'a>) -> Cow<'a, Value> {
    let value = |place: usize| arguments[place].value(row);
    let values = || arguments.iter().map(|argument| argument.value(row));
    let last = arguments.len() - 1;
    let chosen = |first: usize, holds: &dyn Fn(&Value) -> bool| {
        let found = (first..last).step_by(2).find(|place| holds(&value(*place)));
        value(found.map_or(last, |place| place + 1))
    };
    let extreme = |wanted: Ordering| {
        let known = values().filter(|value| !value.is_null());
        known.reduce(|best, next| {
            if order(&next, &best) == Some(wanted) {
                next
            } else {
                best
            }
        })
    };
    let found = match function {
        F::Case => Some(chosen(0, &|condition| *condition == Bool(true))),
        F::Switch => {
            let compared = value(0);
            Some(chosen(1, &|other| equal(&compared, other) == Some(true)))
        }
        F::Coalesce => values().find(|value| !value.is_null()),
        F::NullIf => Some(value(0)).filter(|first| equal(first, &value(1)) != Some(true)),
        F::Least => extreme(Ordering::Less),
        F::Greatest => extreme(Ordering::Greater),
        F::And | F::Or | F::In | F::Between | F::IsNull | F::IsDistinct => {
            logic(function, values()).map(|truth| Cow::Owned(Bool(truth)))
        }
        _ => match arguments {
            [_] => of_one(function, &value(0)),
            [_, _] => of_two(function, &value(0), &value(1)),
            _ => of_three(function, &value(0), &value(1), &value(2)),
        }
        .map(Cow::Owned),
    };
    found.unwrap_or(Cow::Owned(Null))
}

/// Evaluates the functions that can be true or false despite a null argument.
fn logic<'a>(function: Function, mut values: impl Iterator<Item = Cow<'a, Value>>) -> Option<bool> {
    let truth = |value: Cow<'_, Value>| (!value.is_null()).then(|| *value == Bool(true));
    match function {
        F::And => decided_by(false, values.map(truth)),
        F::Or => decided_by(true, values.map(truth)),
        F::IsNull => Some(values.next()?.is_null()),
        F::In => {
            let first = values.next()?;
            decided_by(true, values.map(|other| equal(&first, &other)))
        }
        F::Between => {
            let (value, low, high) = (values.next()?, values.next()?, values.next()?);
            let bounds = [order(&low, &value), order(&value, &high)];
            decided_by(false, bounds.into_iter().map(|order| order.map(Ordering::is_le)))
        }
        _ => {
            let (one, other) = (values.next()?, values.next()?);
            Some(equal(&one, &other).map_or(one.is_null() != other.is_null(), |equal| !equal))
        }
    }
}

/// Returns `decisive` if any operand equals it; otherwise unknown if any is unknown.
fn decided_by(decisive: bool, truths: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(!decisive);
    for truth in truths {
        match truth {
            Some(truth) if truth == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

fn order(one: &Value, other: &Value) -> Option<Ordering> {
    match (one, other) {
        (Bool(one), Bool(other)) => Some(one.cmp(other)),
        (Int64(one), Int64(other)) => Some(one.cmp(other)),
        (Float64(one), Float64(other)) => one.partial_cmp(other),
        (Text(one), Text(other)) => Some(one.cmp(other)),
        (Value::Timestamp(one), Value::Timestamp(other)) => Some(one.cmp(other)),
        (_, _) => None,
    }
}

fn equal(one: &Value, other: &Value) -> Option<bool> {
    order(one, other).map(Ordering::is_eq)
}

fn finite(number: f64) -> Option<Value> {
    number.is_finite().then_some(Float64(number))
}

fn count(count: usize) -> Option<Value> {
    count.try_into().ok().map(Int64)
}

fn of_one(function: Function, value: &Value) -> Option<Value> {
    match (function, value) {
        (F::Not, Bool(truth)) => Some(Bool(!truth)),
        (F::Negate, Int64(number)) => number.checked_neg().map(Int64),
        (F::Abs, Int64(number)) => number.checked_abs().map(Int64),
        (F::Sign, Int64(number)) => Some(Int64(number.signum())),
        (F::ToFloat, Text(text)) => finite(text.trim().parse().ok()?),
        (F::ToFloat, _) => value.as_number().map(Float64),
        (F::ToInteger, Bool(truth)) => Some(Int64((*truth).into())),
        (F::ToInteger, Int64(_)) | (F::ToText, Text(_)) => Some(value.clone()),
        (F::ToInteger, Float64(number)) => whole(number.round_ties_even()).map(Int64),
        (F::ToInteger, Text(text)) => text.trim().parse().ok().map(Int64),
        (F::ToText, Bool(_) | Int64(_)) => Some(Text(value.to_string())),
        (F::Lower, Text(text)) => Some(Text(text.to_lowercase())),
        (F::Upper, Text(text)) => Some(Text(text.to_uppercase())),
        (F::Length, Text(text)) => count(text.chars().count()),
        (F::Length, Value::List(list)) => count(list.values().count()),
        (F::Epoch, Value::Timestamp(at)) => Some(Float64(at.micros() as f64 / 1e6)),
        (_, Value::Timestamp(at)) => calendar::part(function, *at).map(Int64),
        (_, Float64(number)) => finite(of_float(function, *number)?),
        (_, _) => None,
    }
}

#[allow(clippy::cast_possible_truncation, reason = "the number is an integer and in range")]
fn whole(number: f64) -> Option<i64> {
    let end = -(i64::MIN as f64);
    (-end..end).contains(&number).then_some(number as i64)
}

fn of_float(function: Function, number: f64) -> Option<f64> {
    Some(match function {
        F::Negate => -number,
        F::Abs => number.abs(),
        F::Sign if number == 0.0 => 0.0,
        F::Sign => number.signum(),
        F::Round => number.round(),
        F::Floor => number.floor(),
        F::Ceil => number.ceil(),
        F::Sqrt => number.sqrt(),
        F::Exp => libm::exp(number),
        F::Ln => libm::log(number),
        F::Log10 => libm::log10(number),
        F::Log2 => libm::log2(number),
        F::Sin => libm::sin(number),
        F::Cos => libm::cos(number),
        F::Asin => libm::asin(number),
        F::Acos => libm::acos(number),
        F::Radians => number * (std::f64::consts::PI / 180.0),
        _ => return None,
    })
}

fn of_two(function: Function, one: &Value, other: &Value) -> Option<Value> {
    match (function, one, other) {
        (F::Equal, ..) => equal(one, other).map(Bool),
        (F::Less, ..) => order(one, other).map(|order| Bool(order.is_lt())),
        (F::AtMost, ..) => order(one, other).map(|order| Bool(order.is_le())),
        (F::Add, Int64(one), Int64(other)) => one.checked_add(*other).map(Int64),
        (F::Subtract, Int64(one), Int64(other)) => one.checked_sub(*other).map(Int64),
        (F::Multiply, Int64(one), Int64(other)) => one.checked_mul(*other).map(Int64),
        (F::Remainder, Int64(one), Int64(other)) => one.checked_rem(*other).map(Int64),
        (F::Add, Float64(one), Float64(other)) => finite(one + other),
        (F::Subtract, Float64(one), Float64(other)) => finite(one - other),
        (F::Multiply, Float64(one), Float64(other)) => finite(one * other),
        (F::Divide, Float64(one), Float64(other)) => finite(one / other),
        (F::Remainder, Float64(one), Float64(other)) => finite(one % other),
        (F::Power, Float64(one), Float64(other)) => finite(libm::pow(*one, *other)),
        (F::Atan2, Float64(one), Float64(other)) => finite(libm::atan2(*one, *other)),
        (F::Round, Float64(number), Int64(digits)) => finite(rounded(*number, *digits)),
        (F::Join, Text(one), Text(other)) => {
            (one.len() + other.len() <= JOINED_BYTES_MAX).then(|| Text(format!("{one}{other}")))
        }
        (F::StartsWith, Text(text), Text(part)) => Some(Bool(text.starts_with(part))),
        (F::EndsWith, Text(text), Text(part)) => Some(Bool(text.ends_with(part))),
        (F::Contains, Text(text), Text(part)) => Some(Bool(text.contains(part))),
        (F::Contains, Value::List(list), wanted) if !wanted.is_null() => {
            let mut items = list.values().map(|item| widened(Cow::Owned(item)));
            Some(Bool(items.any(|item| equal(&item, wanted) == Some(true))))
        }
        (F::Substring, Text(text), Int64(first)) => substring(text, *first, i64::MAX),
        (F::DotProduct, Value::Vector(one), Value::Vector(other)) => finite(dot(one, other)),
        (F::CosineSimilarity, Value::Vector(one), Value::Vector(other)) => {
            let cosine = dot(one, other) / (dot(one, one) * dot(other, other)).sqrt();
            finite(cosine.clamp(-1.0, 1.0))
        }
        (..) => None,
    }
}

fn of_three(function: Function, one: &Value, other: &Value, third: &Value) -> Option<Value> {
    match (function, one, other, third) {
        (F::Substring, Text(text), Int64(first), Int64(length)) => substring(text, *first, *length),
        (F::SplitPart, Text(text), Text(gap), Int64(number)) if !gap.is_empty() => {
            let place = usize::try_from(number.unsigned_abs().checked_sub(1)?).ok()?;
            let part = match number.is_negative() {
                true => text.rsplit(gap).nth(place),
                false => text.split(gap).nth(place),
            };
            Some(Text(part.unwrap_or_default().to_owned()))
        }
        (..) => None,
    }
}

/// Rounds to `digits` decimal places (left of the point if negative), with ties away from zero.
fn rounded(number: f64, digits: i64) -> f64 {
    let scale = libm::pow(10.0, digits.unsigned_abs().min(308) as f64);
    match digits.is_negative() {
        true => (number / scale).round() * scale,
        false if (number * scale).is_finite() => (number * scale).round() / scale,
        false => number,
    }
}

/// Up to `length` characters, starting at the 1-based position `first`.
fn substring(text: &str, first: i64, length: i64) -> Option<Value> {
    let skipped = usize::try_from(first.checked_sub(1)?).ok()?;
    let characters = text.chars().skip(skipped).take(length.try_into().ok()?);
    Some(Text(characters.collect()))
}

fn dot(one: &Vector, other: &Vector) -> f64 {
    let pairs = one.numbers().zip(other.numbers());
    pairs.map(|(one, other)| f64::from(one) * f64::from(other)).sum()
}
