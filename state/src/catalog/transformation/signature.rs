//! Function signatures.
//!
//! Expressions have five scalar types: narrow numbers are widened on read, and a date becomes its midnight timestamp. Integers
//! mixed with floats are coerced to floats.

use super::function::Function;
use crate::value::DataType;
use crate::value::DataType::{Bool, Float64, Int64, String as Text, Timestamp};
use crate::value::list::Element;

/// The type of an expression; `None` for the constant `null`, which matches any type.
pub(super) type Type = Option<DataType>;

/// A function's resolved signature.
pub(super) struct Signature {
    /// The type that each argument is coerced to.
    pub(super) parameters: Vec<Type>,
    pub(super) result: Type,
}

/// The expression type for a feature type.
pub(super) const fn widened(data_type: DataType) -> DataType {
    match data_type {
        DataType::Int32 => Int64,
        DataType::Float32 => Float64,
        DataType::Date => Timestamp,
        other => other,
    }
}

/// Resolves a function's signature for these argument types; `None` if it does not accept them.
pub(super) fn resolve(function: Function, actual: &[Type]) -> Option<Signature> {
    use Function as F;
    let fixed = |parameters: &[DataType], result| exactly(actual, parameters, result);
    let count = actual.len();
    let common = common(actual.iter());
    let uniform = |result: Type| {
        let parameters = vec![common?; count];
        Some(Signature { parameters, result })
    };
    let number = common.filter(|common| matches!(common, None | Some(Int64 | Float64)));
    match (function, count) {
        (F::Add | F::Subtract | F::Multiply | F::Remainder, 2) | (F::Negate | F::Abs | F::Sign, 1) => {
            uniform(number?)
        }
        (F::Divide | F::Power | F::Atan2, _) => fixed(&[Float64, Float64], Float64),
        (F::Round, 2) => fixed(&[Float64, Int64], Float64),
        (F::Round | F::Floor | F::Ceil | F::Sqrt | F::Exp | F::Ln | F::Log10 | F::Log2, _)
        | (F::Sin | F::Cos | F::Asin | F::Acos | F::Radians, _) => fixed(&[Float64], Float64),
        (F::Equal | F::Less | F::AtMost | F::IsDistinct, 2) | (F::Between, 3) | (F::In, 2..) => {
            uniform(Some(Bool))
        }
        (F::Coalesce | F::Least | F::Greatest, 1..) | (F::NullIf, 2) => uniform(common?),
        (F::And | F::Or, _) => fixed(&[Bool, Bool], Bool),
        (F::Not, _) => fixed(&[Bool], Bool),
        (F::IsNull, 1) => without_coercion(actual, Bool),
        (F::Case, 3..) if count % 2 == 1 => cases(actual, 0, Some(Bool)),
        (F::Switch, 4..) if count.is_multiple_of(2) => {
            let compared = actual[..1].iter().chain(actual[1..count - 1].iter().step_by(2));
            cases(actual, 1, self::common(compared)?)
        }
        (F::ToFloat | F::ToInteger | F::ToText, 1) => cast(function, actual),
        (F::Length | F::Contains, _) if matches!(actual.first(), Some(Some(DataType::List(_)))) => {
            list_signature(function, actual)
        }
        (F::ListExtract | F::ListSum | F::ListMean | F::ListMin | F::ListMax, _) => {
            list_signature(function, actual)
        }
        (F::ListValue, 1..) => uniform(Some(DataType::List(Element::new(common??)?))),
        (F::Concat, 1..) => fixed(&vec![Text; count], Text),
        (F::DotProduct | F::CosineSimilarity, _) => match actual {
            [Some(vector @ DataType::Vector(_)), _] => fixed(&[*vector, *vector], Float64),
            _ => None,
        },
        (_, _) => string_or_time(function, count).and_then(|(parameters, result)| fixed(parameters, result)),
    }
}

/// The parameter and result types of a string or time function with this many arguments.
const fn string_or_time(function: Function, count: usize) -> Option<(&'static [DataType], DataType)> {
    use Function as F;
    Some(match (function, count) {
        (F::Lower | F::Upper | F::Reverse, _) | (F::Trim | F::LeftTrim | F::RightTrim, 1) => (&[Text], Text),
        (F::Join | F::Trim | F::LeftTrim | F::RightTrim | F::JsonExtract, _) => (&[Text, Text], Text),
        (F::Length, _) => (&[Text], Int64),
        (F::StartsWith | F::EndsWith | F::Contains | F::Like, _) => (&[Text, Text], Bool),
        (F::Position | F::Levenshtein, _) => (&[Text, Text], Int64),
        (F::Substring, 2) | (F::Left | F::Right, _) => (&[Text, Int64], Text),
        (F::Substring, _) => (&[Text, Int64, Int64], Text),
        (F::SplitPart, _) => (&[Text, Text, Int64], Text),
        (F::LeftPad | F::RightPad, _) => (&[Text, Int64, Text], Text),
        (F::Replace, _) => (&[Text, Text, Text], Text),
        (F::Epoch, _) => (&[Timestamp], Float64),
        (F::Year | F::Quarter | F::Month | F::Week | F::Day | F::Hour | F::Minute | F::Second, _)
        | (F::DayOfWeek | F::IsoDayOfWeek | F::DayOfYear | F::IsoYear, _) => (&[Timestamp], Int64),
        (F::LastDay, _) => (&[Timestamp], Timestamp),
        (F::MakeDate, _) => (&[Int64, Int64, Int64], Timestamp),
        (F::ToTimestamp, _) => (&[Float64], Timestamp),
        (F::DateTrunc | F::TimeZone, _) => (&[Text, Timestamp], Timestamp),
        (F::DateDiff, _) => (&[Text, Timestamp, Timestamp], Int64),
        (F::AddInterval, _) => (&[Timestamp, Int64, Int64], Timestamp),
        (_, _) => return None,
    })
}

/// The scalar type that all of these types coerce to.
fn common<'a>(actual: impl Iterator<Item = &'a Type>) -> Option<Type> {
    actual
        .flatten()
        .try_fold(None, |current, next| match (current, *next) {
            (_, next) if !next.is_legacy() => None,
            (Some(Int64), Float64) | (Some(Float64), Int64) => Some(Some(Float64)),
            (current, next) => current
                .is_none_or(|current| current == next)
                .then_some(Some(next)),
        })
}

fn is_assignable(actual: Type, expected: Type) -> bool {
    actual.is_none() || actual == expected || (actual, expected) == (Some(Int64), Some(Float64))
}

fn exactly(actual: &[Type], parameters: &[DataType], result: DataType) -> Option<Signature> {
    let parameters: Vec<Type> = parameters.iter().copied().map(Some).collect();
    checked(actual, parameters, Some(result))
}

fn without_coercion(actual: &[Type], result: DataType) -> Option<Signature> {
    checked(actual, actual.to_vec(), Some(result))
}

fn checked(actual: &[Type], parameters: Vec<Type>, result: Type) -> Option<Signature> {
    let all_fit = actual
        .iter()
        .zip(&parameters)
        .all(|(actual, expected)| is_assignable(*actual, *expected));
    (actual.len() == parameters.len() && all_fit).then_some(Signature { parameters, result })
}

/// Starting at argument `first`, there are condition-result pairs, then a default result.
fn cases(actual: &[Type], first: usize, condition: Type) -> Option<Signature> {
    let is_result =
        |index: &usize| *index == actual.len() - 1 || (*index >= first && (index - first) % 2 == 1);
    let result = common((0..actual.len()).filter(is_result).map(|index| &actual[index]))?;
    let parameters = (0..actual.len()).map(|index| if is_result(&index) { result } else { condition });
    checked(actual, parameters.collect(), result)
}

/// Floats and timestamps cannot be cast to strings, because their formatting is ambiguous.
fn cast(function: Function, actual: &[Type]) -> Option<Signature> {
    match (function, actual[0]) {
        (Function::ToText, None | Some(Bool | Int64 | Text)) => without_coercion(actual, Text),
        (Function::ToFloat, None | Some(Bool | Int64 | Float64 | Text)) => without_coercion(actual, Float64),
        (Function::ToInteger, None | Some(Bool | Int64 | Float64 | Text)) => without_coercion(actual, Int64),
        (_, _) => None,
    }
}

fn list_signature(function: Function, actual: &[Type]) -> Option<Signature> {
    let Some(list @ DataType::List(element)) = *actual.first()? else {
        return None;
    };
    let element = widened(element.data_type());
    match function {
        Function::Length => exactly(actual, &[list], Int64),
        _ if !element.is_legacy() => None,
        Function::Contains => exactly(actual, &[list, element], Bool),
        Function::ListExtract => exactly(actual, &[list, Int64], element),
        Function::ListMin | Function::ListMax => exactly(actual, &[list], element),
        Function::ListSum | Function::ListMean if element.can_be_summed() => {
            exactly(actual, &[list], Float64)
        }
        _ => None,
    }
}
