//! Converts intervals and date literals, and checks the arguments of time functions.
//!
//! Units and time zones are checked here instead of in the state machine, because later releases know more zones.

use covey_state::Value;
use covey_state::catalog::transformation::{Expression, Function, TimeUnit, is_time_zone, parse_utc};
use sqlparser::ast;

use super::{ParseResult, convert, resolve_function, unsupported};

/// The error for an interval in any other place.
pub(super) const MISPLACED_INTERVAL: &str = "an interval can only be added to or subtracted from a timestamp; use `date_diff` to compare two timestamps";

/// `timestamp + sign * interval`.
pub(super) fn add_interval(
    timestamp: Expression,
    interval: &ast::Interval,
    sign: i64,
    depth: usize,
) -> ParseResult {
    if interval.last_field.is_some() {
        return Err(unsupported(interval));
    }
    let terms = match (convert(&interval.value, depth + 1)?, &interval.leading_field) {
        (Expression::Constant(Value::String(text)), field) => {
            let field = field.as_ref().map_or_else(String::new, ToString::to_string);
            parse_terms(&format!("{text} {field}"))?
        }
        (count, Some(field)) => vec![(count, unit(&field.to_string())?)],
        (_, None) => return Err("an interval needs a unit, as in `interval 3 days`".to_owned()),
    };
    let mut months = integer(0);
    let mut micros = integer(0);
    for (count, unit) in terms {
        let (total, size) = match unit {
            TimeUnit::Months(size) => (&mut months, size),
            TimeUnit::Micros(size) => (&mut micros, size),
        };
        let term = Expression::Call(Function::Multiply, vec![count, integer(sign * size)]);
        *total = Expression::Call(Function::Add, vec![total.clone(), term]);
    }
    Ok(Expression::Call(
        Function::AddInterval,
        vec![timestamp, months, micros],
    ))
}

const fn integer(number: i64) -> Expression {
    Expression::Constant(Value::Int64(number))
}

/// The counts and units of a string such as `1 day 12 hours`.
fn parse_terms(text: &str) -> Result<Vec<(Expression, TimeUnit)>, String> {
    let invalid = || {
        format!(
            "`{}` is not an interval of integers and units, such as `1 day 12 hours`",
            text.trim()
        )
    };
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.is_empty() || words.len() > 2 * TimeUnit::ALL.len() {
        return Err(invalid());
    }
    let term = |pair: &[&str]| match pair {
        [count, name] => Ok((integer(count.parse().map_err(|_| invalid())?), unit(name)?)),
        _ => Err(invalid()),
    };
    words.chunks(2).map(term).collect()
}

fn unit(name: &str) -> Result<TimeUnit, String> {
    TimeUnit::named(name).ok_or_else(|| {
        let known = TimeUnit::ALL.map(|(name, _)| name).join(", ");
        format!("unknown time unit `{name}`; supported units: {known}")
    })
}

/// The value of `date '…'` or `timestamp '…'`.
pub(super) fn literal(literal: &ast::TypedString) -> ParseResult {
    let ast::Value::SingleQuotedString(text) = &literal.value.value else {
        return Err(unsupported(literal));
    };
    let at =
        parse_utc(text).ok_or_else(|| format!("`{text}` is not a UTC time such as `2025-12-24 18:00:00`"))?;
    Ok(Expression::Constant(Value::Timestamp(match literal.data_type {
        ast::DataType::Date => at.floor_to(covey_state::time_span::DAY),
        _ => at,
    })))
}

/// `date_part('hour', x)` as `hour(x)`.
pub(super) fn date_part(mut arguments: Vec<Expression>) -> ParseResult {
    match (arguments.pop(), arguments.as_slice()) {
        (Some(at), [Expression::Constant(Value::String(part))]) => {
            Ok(Expression::Call(resolve_function(part)?, vec![at]))
        }
        _ => Err(
            "`date_part` takes a quoted field and a timestamp, as in `date_part('hour', now())`".to_owned(),
        ),
    }
}

/// Rejects an unknown unit or time zone, which would otherwise make every result null.
pub(super) fn check_arguments(function: Function, arguments: &[Expression]) -> Result<(), String> {
    match (function, arguments) {
        (Function::DateDiff | Function::DateTrunc, [Expression::Constant(Value::String(name)), ..]) => {
            unit(name).map(drop)
        }
        (Function::DateDiff | Function::DateTrunc, _) => Err(format!(
            "the first argument of `{}` must be a quoted unit, such as 'day'",
            function.word()
        )),
        (Function::TimeZone, [Expression::Constant(Value::String(zone)), _]) if !is_time_zone(zone) => Err(
            format!("unknown time zone `{zone}`; use an IANA name such as `Europe/Paris`"),
        ),
        (Function::TimeZone, [_, at]) if is_local(at) => Err(
            "`at time zone` converts UTC to local time, and its operand is a local time already".to_owned(),
        ),
        _ => Ok(()),
    }
}

/// Whether an expression converts a timestamp to a zone other than UTC.
fn is_local(expression: &Expression) -> bool {
    let Expression::Call(function, arguments) = expression else {
        return false;
    };
    let is_utc = matches!(arguments.first(), Some(Expression::Constant(Value::String(zone))) if zone.eq_ignore_ascii_case("UTC"));
    (*function == Function::TimeZone && !is_utc) || arguments.iter().any(is_local)
}
