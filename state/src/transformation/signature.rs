//! Function signatures.
//!
//! Expressions have five scalar types: narrow numbers are widened on read, and a date becomes its midnight timestamp. Integers
//! mixed with floats are coerced to floats.

use super::function::Function;
use crate::value::DataType;
use crate::value::DataType::{Bool, Float64, Int64, String as Text, Timestamp};

/// The type of an expression; `None` for the constant `null`, which matches any type.
pub(super) type Type = Option<DataType>;

/// A function's resolved signature.
pub(super) struct Signature {
    /// The type that each argument is coerced to.
    pub(super) takes: Vec<Type>,
    pub(super) gives: Type,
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
pub(super) fn of(function: Function, given: &[Type]) -> Option<Signature> {
    use Function as F;
    let fixed = |takes: &[DataType], gives| exactly(given, takes, gives);
    let (count, common) = (given.len(), common(given.iter()));
    let alike = |gives: Type| {
        let takes = vec![common?; count];
        Some(Signature { takes, gives })
    };
    let number = common.filter(|common| matches!(common, None | Some(Int64 | Float64)));
    match (function, count) {
        (F::Add | F::Subtract | F::Multiply | F::Remainder, 2) | (F::Negate | F::Abs | F::Sign, 1) => {
            alike(number?)
        }
        (F::Divide | F::Power | F::Atan2, _) => fixed(&[Float64, Float64], Float64),
        (F::Round, 2) => fixed(&[Float64, Int64], Float64),
        (F::Round | F::Floor | F::Ceil | F::Sqrt | F::Exp | F::Ln | F::Log10 | F::Log2, _)
        | (F::Sin | F::Cos | F::Asin | F::Acos | F::Radians, _) => fixed(&[Float64], Float64),
        (F::Equal | F::Less | F::AtMost | F::IsDistinct, 2) | (F::Between, 3) | (F::In, 2..) => {
            alike(Some(Bool))
        }
        (F::Coalesce | F::Least | F::Greatest, 1..) | (F::NullIf, 2) => alike(common?),
        (F::And | F::Or, _) => fixed(&[Bool, Bool], Bool),
        (F::Not, _) => fixed(&[Bool], Bool),
        (F::IsNull, 1) => as_given(given, Bool),
        (F::Case, 3..) if count % 2 == 1 => cases(given, 0, Some(Bool)),
        (F::Switch, 4..) if count % 2 == 0 => {
            let compared = given[..1].iter().chain(given[1..count - 1].iter().step_by(2));
            cases(given, 1, self::common(compared)?)
        }
        (F::ToFloat | F::ToInteger | F::ToText, 1) => cast(function, given),
        (F::Join, _) => fixed(&[Text, Text], Text),
        (F::Lower | F::Upper, _) => fixed(&[Text], Text),
        (F::Length | F::Contains, _) if matches!(given.first(), Some(Some(DataType::List(_)))) => {
            of_list(function, given)
        }
        (F::Length, _) => fixed(&[Text], Int64),
        (F::StartsWith | F::EndsWith | F::Contains, _) => fixed(&[Text, Text], Bool),
        (F::Substring, 2) => fixed(&[Text, Int64], Text),
        (F::Substring, _) => fixed(&[Text, Int64, Int64], Text),
        (F::SplitPart, _) => fixed(&[Text, Text, Int64], Text),
        (F::Epoch, _) => fixed(&[Timestamp], Float64),
        (F::Year | F::Month | F::Day | F::Hour | F::Minute | F::DayOfWeek, _) => fixed(&[Timestamp], Int64),
        (F::DotProduct | F::CosineSimilarity, _) => match given {
            [Some(vector @ DataType::Vector(_)), _] => fixed(&[*vector, *vector], Float64),
            _ => None,
        },
        (_, _) => None,
    }
}

/// The scalar type that all of these types coerce to.
fn common<'a>(given: impl Iterator<Item = &'a Type>) -> Option<Type> {
    given
        .flatten()
        .try_fold(None, |known, next| match (known, *next) {
            (_, next) if !next.is_early() => None,
            (Some(Int64), Float64) | (Some(Float64), Int64) => Some(Some(Float64)),
            (known, next) => known.is_none_or(|known| known == next).then_some(Some(next)),
        })
}

fn fits(given: Type, taken: Type) -> bool {
    given.is_none() || given == taken || (given, taken) == (Some(Int64), Some(Float64))
}

fn exactly(given: &[Type], takes: &[DataType], gives: DataType) -> Option<Signature> {
    let takes: Vec<Type> = takes.iter().copied().map(Some).collect();
    checked(given, takes, Some(gives))
}

fn as_given(given: &[Type], gives: DataType) -> Option<Signature> {
    checked(given, given.to_vec(), Some(gives))
}

fn checked(given: &[Type], takes: Vec<Type>, gives: Type) -> Option<Signature> {
    let all_fit = given
        .iter()
        .zip(&takes)
        .all(|(given, taken)| fits(*given, *taken));
    (given.len() == takes.len() && all_fit).then_some(Signature { takes, gives })
}

/// Starting at argument `first`, there are condition-result pairs, then a default result.
fn cases(given: &[Type], first: usize, asked: Type) -> Option<Signature> {
    let is_result =
        |place: &usize| *place == given.len() - 1 || (*place >= first && (place - first) % 2 == 1);
    let gives = common((0..given.len()).filter(is_result).map(|place| &given[place]))?;
    let takes = (0..given.len()).map(|place| if is_result(&place) { gives } else { asked });
    checked(given, takes.collect(), gives)
}

/// Floats and timestamps cannot be cast to strings, because their formatting is ambiguous.
fn cast(function: Function, given: &[Type]) -> Option<Signature> {
    match (function, given[0]) {
        (Function::ToText, None | Some(Bool | Int64 | Text)) => as_given(given, Text),
        (Function::ToFloat, None | Some(Bool | Int64 | Float64 | Text)) => as_given(given, Float64),
        (Function::ToInteger, None | Some(Bool | Int64 | Float64 | Text)) => as_given(given, Int64),
        (_, _) => None,
    }
}

fn of_list(function: Function, given: &[Type]) -> Option<Signature> {
    match (function, given) {
        (Function::Length, [_]) => as_given(given, Int64),
        (Function::Contains, [Some(list @ DataType::List(element)), _]) => {
            let element = widened(element.data_type());
            exactly(given, &[*list, element], Bool).filter(|_| element.is_early())
        }
        (_, _) => None,
    }
}
