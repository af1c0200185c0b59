//! Evaluates functions on type-checked arguments.
//!
//! Null follows SQL: most functions propagate it, and `and`, `or` and `in` use three-valued logic. Transcendental functions come
//! from `libm`, because system implementations differ between machines.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::calendar::{self, TimeUnit};
use super::formula::{Row, Term};
use super::function::Function;
use super::function::Function as F;
use super::{json, lists, strings};
use crate::id::Timestamp;
use crate::time_span::DAY;
use crate::value::Value;
use crate::value::Value::{Bool, Float64, Int64, Null, String as Text, Timestamp as Time};
use crate::value::vector::Vector;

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
    let value = |index: usize| arguments[index].value(row);
    let values = || arguments.iter().map(|argument| argument.value(row));
    let last = arguments.len() - 1;
    let select_branch = |first: usize, holds: &dyn Fn(&Value) -> bool| {
        let found = (first..last).step_by(2).find(|index| holds(&value(*index)));
        value(found.map_or(last, |index| index + 1))
    };
    let extreme = |direction: Ordering| {
        let non_null = values().filter(|value| !value.is_null());
        non_null.reduce(
            |best, next| {
                if order(&next, &best) == Some(direction) { next } else { best }
            },
        )
    };
    let found = match function {
        F::Case => Some(select_branch(0, &|condition| *condition == Bool(true))),
        F::Switch => {
            let compared = value(0);
            Some(select_branch(1, &|right| equal(&compared, right) == Some(true)))
        }
        F::Coalesce => values().find(|value| !value.is_null()),
        F::NullIf => Some(value(0)).filter(|first| equal(first, &value(1)) != Some(true)),
        F::Concat => {
            let parts = values().filter_map(|value| match value.into_owned() {
                Text(text) => Some(text),
                _ => None,
            });
            strings::concat(parts).map(|text| Cow::Owned(Text(text)))
        }
        F::ListValue => lists::of(values().map(Cow::into_owned)).map(Cow::Owned),
        F::Least => extreme(Ordering::Less),
        F::Greatest => extreme(Ordering::Greater),
        F::And | F::Or | F::In | F::Between | F::IsNull | F::IsDistinct => {
            logic(function, values()).map(|truth| Cow::Owned(Bool(truth)))
        }
        _ => match arguments {
            [_] => eval_unary(function, &value(0)),
            [_, _] => eval_binary(function, &value(0), &value(1)),
            _ => eval_ternary(function, &value(0), &value(1), &value(2)),
        }
        .map(Cow::Owned),
    };
    found.unwrap_or(Cow::Owned(Null))
}

/// Evaluates the functions that can be true or false despite a null argument.
fn logic<'a>(function: Function, mut values: impl Iterator<Item = Cow<'a, Value>>) -> Option<bool> {
    let truth = |value: Cow<'_, Value>| (!value.is_null()).then(|| *value == Bool(true));
    match function {
        F::And => short_circuit(false, values.map(truth)),
        F::Or => short_circuit(true, values.map(truth)),
        F::IsNull => Some(values.next()?.is_null()),
        F::In => {
            let first = values.next()?;
            short_circuit(true, values.map(|right| equal(&first, &right)))
        }
        F::Between => {
            let value = values.next()?;
            let low = values.next()?;
            let high = values.next()?;
            let bounds = [order(&low, &value), order(&value, &high)];
            short_circuit(false, bounds.into_iter().map(|order| order.map(Ordering::is_le)))
        }
        _ => {
            let left = values.next()?;
            let right = values.next()?;
            Some(equal(&left, &right).map_or(left.is_null() != right.is_null(), |equal| !equal))
        }
    }
}

/// Returns `decisive` if any operand equals it; otherwise unknown if any is unknown.
fn short_circuit(decisive: bool, operands: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(!decisive);
    for truth in operands {
        match truth {
            Some(truth) if truth == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

pub(super) fn order(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Bool(left), Bool(right)) => Some(left.cmp(right)),
        (Int64(left), Int64(right)) => Some(left.cmp(right)),
        (Float64(left), Float64(right)) => left.partial_cmp(right),
        (Text(left), Text(right)) => Some(left.cmp(right)),
        (Value::Timestamp(left), Value::Timestamp(right)) => Some(left.cmp(right)),
        (_, _) => None,
    }
}

fn equal(left: &Value, right: &Value) -> Option<bool> {
    order(left, right).map(Ordering::is_eq)
}

fn finite(number: f64) -> Option<Value> {
    number.is_finite().then_some(Float64(number))
}

fn count(count: usize) -> Option<Value> {
    count.try_into().ok().map(Int64)
}

fn eval_unary(function: Function, value: &Value) -> Option<Value> {
    match (function, value) {
        (F::Not, Bool(truth)) => Some(Bool(!truth)),
        (F::Negate, Int64(number)) => number.checked_neg().map(Int64),
        (F::Abs, Int64(number)) => number.checked_abs().map(Int64),
        (F::Sign, Int64(number)) => Some(Int64(number.signum())),
        (F::ToFloat, Text(text)) => finite(text.trim().parse().ok()?),
        (F::ToFloat, _) => value.as_number().map(Float64),
        (F::ToInteger, Bool(truth)) => Some(Int64((*truth).into())),
        (F::ToInteger, Int64(_)) | (F::ToText, Text(_)) => Some(value.clone()),
        (F::ToInteger, Float64(number)) => float_to_integer(number.round_ties_even()).map(Int64),
        (F::ToInteger, Text(text)) => text.trim().parse().ok().map(Int64),
        (F::ToText, Bool(_) | Int64(_)) => Some(Text(value.to_string())),
        (F::Lower, Text(text)) => Some(Text(text.to_lowercase())),
        (F::Upper, Text(text)) => Some(Text(text.to_uppercase())),
        (F::Reverse, Text(text)) => Some(Text(text.chars().rev().collect())),
        (F::Trim | F::LeftTrim | F::RightTrim, Text(text)) => Some(Text(strings::trim(function, text, None))),
        (F::LastDay, Time(at)) => calendar::last_day(*at).map(Time),
        (F::ToTimestamp, Float64(seconds)) => {
            float_to_integer((seconds * 1e6).round()).map(|micros| Time(Timestamp::from_micros(micros)))
        }
        (F::Length, Text(text)) => count(text.chars().count()),
        (F::Length, Value::List(list)) => count(list.values().count()),
        (F::ListSum, Value::List(list)) => finite(lists::sum(list)?),
        (F::ListMean, Value::List(list)) => finite(lists::mean(list)?),
        (F::ListMin, Value::List(list)) => lists::extreme(list, Ordering::Less),
        (F::ListMax, Value::List(list)) => lists::extreme(list, Ordering::Greater),
        (F::Epoch, Value::Timestamp(at)) => Some(Float64(at.micros() as f64 / 1e6)),
        (_, Value::Timestamp(at)) => calendar::part(function, *at).map(Int64),
        (_, Float64(number)) => finite(eval_float(function, *number)?),
        (_, _) => None,
    }
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "the number is an integer and in range"
)]
fn float_to_integer(number: f64) -> Option<i64> {
    let end = -(i64::MIN as f64);
    (-end..end).contains(&number).then_some(number as i64)
}

fn eval_float(function: Function, number: f64) -> Option<f64> {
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

fn eval_binary(function: Function, left: &Value, right: &Value) -> Option<Value> {
    match (function, left, right) {
        (F::Equal, ..) => equal(left, right).map(Bool),
        (F::Less, ..) => order(left, right).map(|order| Bool(order.is_lt())),
        (F::AtMost, ..) => order(left, right).map(|order| Bool(order.is_le())),
        (F::Add, Int64(left), Int64(right)) => left.checked_add(*right).map(Int64),
        (F::Subtract, Int64(left), Int64(right)) => left.checked_sub(*right).map(Int64),
        (F::Multiply, Int64(left), Int64(right)) => left.checked_mul(*right).map(Int64),
        (F::Remainder, Int64(left), Int64(right)) => left.checked_rem(*right).map(Int64),
        (F::Add, Float64(left), Float64(right)) => finite(left + right),
        (F::Subtract, Float64(left), Float64(right)) => finite(left - right),
        (F::Multiply, Float64(left), Float64(right)) => finite(left * right),
        (F::Divide, Float64(left), Float64(right)) => finite(left / right),
        (F::Remainder, Float64(left), Float64(right)) => finite(left % right),
        (F::Power, Float64(left), Float64(right)) => finite(libm::pow(*left, *right)),
        (F::Atan2, Float64(left), Float64(right)) => finite(libm::atan2(*left, *right)),
        (F::Round, Float64(number), Int64(digits)) => finite(round_to(*number, *digits)),
        (F::Join, Text(left), Text(right)) => strings::concat([left, right]).map(Text),
        (F::Like, Text(text), Text(pattern)) => strings::like(text, pattern).map(Bool),
        (F::Position, Text(text), Text(part)) => count(strings::position(text, part)),
        (F::Levenshtein, Text(left), Text(right)) => count(strings::levenshtein(left, right)?),
        (F::Left | F::Right, Text(text), Int64(count)) => Some(Text(strings::end(function, text, *count))),
        (F::Trim | F::LeftTrim | F::RightTrim, Text(text), Text(characters)) => {
            Some(Text(strings::trim(function, text, Some(characters))))
        }
        (F::DateTrunc, Text(unit), Time(at)) => TimeUnit::named(unit)?.truncate(*at).map(Time),
        (F::TimeZone, Text(zone), Time(at)) => calendar::local_time(zone, *at).map(Time),
        (F::StartsWith, Text(text), Text(part)) => Some(Bool(text.starts_with(part))),
        (F::EndsWith, Text(text), Text(part)) => Some(Bool(text.ends_with(part))),
        (F::Contains, Text(text), Text(part)) => Some(Bool(text.contains(part))),
        (F::Contains, Value::List(list), needle) if !needle.is_null() => {
            let mut items = lists::elements(list);
            Some(Bool(items.any(|item| equal(&item, needle) == Some(true))))
        }
        (F::ListExtract, Value::List(list), Int64(position)) => lists::element(list, *position),
        (F::JsonExtract, Text(document), Text(path)) => json::extract(document, path).map(Text),
        (F::Substring, Text(text), Int64(first)) => strings::substring(text, *first, i64::MAX).map(Text),
        (F::DotProduct, Value::Vector(left), Value::Vector(right)) => finite(dot(left, right)),
        (F::CosineSimilarity, Value::Vector(left), Value::Vector(right)) => {
            let cosine = dot(left, right) / (dot(left, left) * dot(right, right)).sqrt();
            finite(cosine.clamp(-1.0, 1.0))
        }
        (..) => None,
    }
}

fn eval_ternary(
    function: Function,
    first_arg: &Value,
    second_arg: &Value,
    third_arg: &Value,
) -> Option<Value> {
    match (function, first_arg, second_arg, third_arg) {
        (F::Substring, Text(text), Int64(first), Int64(length)) => {
            strings::substring(text, *first, *length).map(Text)
        }
        (F::SplitPart, Text(text), Text(delimiter), Int64(number)) => {
            strings::split_part(text, delimiter, *number).map(Text)
        }
        (F::Replace, Text(text), Text(old), Text(new)) => strings::replace(text, old, new).map(Text),
        (F::LeftPad | F::RightPad, Text(text), Int64(length), Text(padding)) => {
            strings::pad(function, text, *length, padding).map(Text)
        }
        (F::MakeDate, Int64(year), Int64(month), Int64(day)) => {
            calendar::make_date(*year, *month, *day).map(Time)
        }
        (F::DateDiff, Text(unit), Time(start), Time(end)) => {
            TimeUnit::named(unit)?.count_between(*start, *end).map(Int64)
        }
        (F::AddInterval, Time(at), Int64(months), Int64(micros)) => {
            calendar::add_interval(*at, *months, *micros).map(Time)
        }
        (..) => None,
    }
}

/// Rounds to `digits` decimal places (left of the point if negative), with ties away from zero.
fn round_to(number: f64, digits: i64) -> f64 {
    let scale = libm::pow(10.0, digits.unsigned_abs().min(308) as f64);
    match digits.is_negative() {
        true => (number / scale).round() * scale,
        false if (number * scale).is_finite() => (number * scale).round() / scale,
        false => number,
    }
}

fn dot(left: &Vector, right: &Vector) -> f64 {
    let pairs = left.numbers().zip(right.numbers());
    pairs
        .map(|(left, right)| f64::from(left) * f64::from(right))
        .sum()
}
