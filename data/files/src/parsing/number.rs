//! Parses numbers in common locale formats: `1234.5`, `1,234.50`, `1.234,50`, `1 234,5`, `1'234`, `1e3`.
//!
//! Invariant: a number whose value depends on the locale is read by its column's conventions, or rejected. Only a lone dot or
//! comma before three digits is ambiguous.

use std::borrow::Cow;

use crate::options::DecimalSeparator;
use crate::parsing::conventions::Decimal;

/// Separators that only ever group digits: spaces of all widths, apostrophes and Python's underscore.
const GROUPING: [char; 8] = [
    ' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '\u{2019}', '_', '\u{2007}',
];
/// From this magnitude, spreadsheets export an integer rounded to at most six digits, as in `4.11111E+15`.
const ROUNDED_FROM: u64 = 100_000_000_000;
/// The number of digits that they keep.
const ROUNDED_DIGITS_MAX: usize = 6;
/// From this magnitude, they also do so in a narrow column.
const ROUNDED_IF_NARROW_FROM: u64 = 1_000_000;

/// What the dots and commas of a number show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumberShape {
    /// It has neither.
    Plain,
    /// Its only separator may also group digits.
    Ambiguous(DecimalSeparator),
    /// It can only be read with this decimal separator.
    Shows {
        decimal: DecimalSeparator,
        /// Whether it groups digits with the other separator.
        is_grouped: bool,
    },
}

/// Classifies a text, which may not be a valid number.
pub(crate) fn shape(text: &str) -> NumberShape {
    let text = text.trim().trim_start_matches(['-', '+', '\u{2212}']).as_bytes();
    let Some(last) = text.iter().rposition(|byte| matches!(byte, b'.' | b',')) else {
        return NumberShape::Plain;
    };
    let before = &text[..last];
    let after = &text[last + 1..];
    let (found, other, other_byte) = match text[last] {
        b'.' => (DecimalSeparator::Dot, DecimalSeparator::Comma, b','),
        _ => (DecimalSeparator::Comma, DecimalSeparator::Dot, b'.'),
    };
    let is_digits = |part: &[u8]| part.iter().all(u8::is_ascii_digit);
    let is_first_group = (1..=3).contains(&before.len()) && before[0] != b'0' && is_digits(before);
    if is_first_group && after.len() == 3 && is_digits(after) {
        return NumberShape::Ambiguous(found);
    }
    let is_repeated = before.contains(&text[last]);
    NumberShape::Shows {
        decimal: if is_repeated { other } else { found },
        is_grouped: is_repeated || before.contains(&other_byte),
    }
}

/// Parses a 64-bit integer.
pub(crate) fn parse_i64(text: &str, decimal: Decimal) -> Result<i64, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let text = normalize(text, true, decimal)?;
    let float: f64 = text.parse().map_err(|_| not_a_number())?;
    if let Some((mantissa, _)) = text.split_once(['e', 'E']) {
        let integer = exact_integer(float).ok_or_else(not_an_integer)?;
        if is_changed_by_float(&text) {
            return Err(not_an_integer());
        }
        return if is_rounded(&text, mantissa, integer.unsigned_abs()) {
            Err(lost_digits())
        } else {
            Ok(integer)
        };
    }
    let (digits, decimals) = text.split_once('.').unwrap_or((&*text, ""));
    if decimals.bytes().any(|digit| digit != b'0') {
        return Err(not_an_integer());
    }
    match digits {
        "" | "-" | "+" => Ok(0),
        digits => digits.parse().map_err(|_| overflow_error()),
    }
}

/// Whether scientific notation has probably dropped digits of an integer. R's `1e+15` and Java's `1.2E7` are exact.
fn is_rounded(text: &str, mantissa: &str, magnitude: u64) -> bool {
    let digits = mantissa.bytes().filter(u8::is_ascii_digit);
    let written = digits.skip_while(|digit| *digit == b'0').count();
    let has_omitted_digits = written < magnitude.to_string().len();
    let is_suspect = if text.contains("E+") {
        magnitude >= ROUNDED_IF_NARROW_FROM
    } else {
        magnitude >= ROUNDED_FROM && (2..=ROUNDED_DIGITS_MAX).contains(&written)
    };
    has_omitted_digits && is_suspect
}

/// Whether a number has digits that its nearest float lacks, or is an integer that shares that float with others.
pub(crate) fn is_changed_by_float(text: &str) -> bool {
    let significant = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or(text);
        let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
        digits.trim_matches('0').to_owned()
    };
    text.parse::<f64>().is_ok_and(|float| {
        float.abs() > (1_u64 << 53) as f64 || significant(text) != significant(&format!("{float:e}"))
    })
}

/// The token of a JSON text that gives `number` as a rounded integer, or that only rounds to it, if there is one.
pub(crate) fn rounded_token(json: &[u8], number: f64) -> Option<&str> {
    let magnitude = exact_integer(number)?.unsigned_abs();
    if magnitude < ROUNDED_IF_NARROW_FROM {
        return None;
    }
    number_tokens(json).find(|token| {
        let mantissa = token.split_once(['e', 'E']).map(|(mantissa, _)| mantissa);
        token.contains(['.', 'e', 'E'])
            && token.parse().map(f64::to_bits) == Ok(number.to_bits())
            && (mantissa.is_some_and(|it| is_rounded(token, it, magnitude)) || is_changed_by_float(token))
    })
}

/// The digits of the integer beyond 64 bits that a JSON text has for `number`, if there is exactly one.
pub(crate) fn wide_integer(json: &[u8], number: f64) -> Option<&str> {
    if number.abs() < (1_u64 << 63) as f64 {
        return None;
    }
    let mut tokens = number_tokens(json).filter(|token| token.parse() == Ok(number));
    let token = tokens.next().filter(|token| !token.contains(['.', 'e', 'E']))?;
    tokens.all(|other| other == token).then_some(token)
}

/// The parts of a JSON text that may be numbers.
fn number_tokens(json: &[u8]) -> impl Iterator<Item = &str> {
    let tokens = json.split(|byte| !byte.is_ascii_digit() && !b"+-.eE".contains(byte));
    tokens.filter_map(|token| str::from_utf8(token).ok())
}

/// The error for an integer that a spreadsheet has rounded.
pub(crate) fn lost_digits() -> String {
    "may have lost digits, because spreadsheets round long numbers; format the column as text and export it again"
        .to_owned()
}

/// The error for a number that overflows int64.
pub(crate) fn overflow_error() -> String {
    format!(
        "does not fit int64, whose maximum is {}; declare the column as string, or as float64 if it is a quantity",
        i64::MAX
    )
}

/// The error for a number with a fractional part.
pub(crate) fn not_an_integer() -> String {
    "is not an integer; round it, or declare the column as float64".to_owned()
}

/// Converts a float to an integer if that is lossless.
#[allow(clippy::cast_possible_truncation)]
pub(crate) fn exact_integer(number: f64) -> Option<i64> {
    let exact = number.fract() == 0.0 && number.abs() <= (1_u64 << 53) as f64;
    exact.then_some(number as i64)
}

/// Parses a 32-bit integer.
pub(crate) fn parse_i32(text: &str, decimal: Decimal) -> Result<i32, String> {
    let out_of_range = || {
        let min = i32::MIN;
        let max = i32::MAX;
        format!("does not fit int32, which ranges from {min} to {max}; declare the column as int64")
    };
    i32::try_from(parse_i64(text, decimal)?).map_err(|_| out_of_range())
}

/// Parses a finite 64-bit float.
pub(crate) fn parse_f64(text: &str, decimal: Decimal) -> Result<f64, String> {
    let number: f64 = normalize(text, false, decimal)?
        .parse()
        .map_err(|_| not_a_number())?;
    if number.is_finite() {
        Ok(number)
    } else {
        Err("is out of range for float64".to_owned())
    }
}

/// Parses to the nearest finite 32-bit float.
pub(crate) fn parse_f32(text: &str, decimal: Decimal) -> Result<f32, String> {
    let number: f32 = normalize(text, false, decimal)?
        .parse()
        .map_err(|_| not_a_number())?;
    if number.is_finite() {
        Ok(number)
    } else {
        Err("is out of range for float32; declare the column as float64".to_owned())
    }
}

fn not_a_number() -> String {
    "is not a number; correct it, or leave it empty".to_owned()
}

/// Removes grouping and normalizes the decimal separator to a dot. The result may still be invalid, as in `1-2`.
fn normalize(text: &str, is_integer: bool, decimal: Decimal) -> Result<Cow<'_, str>, String> {
    let text = if text.contains('\u{2212}') {
        Cow::Owned(text.trim().replace('\u{2212}', "-"))
    } else {
        Cow::Borrowed(text.trim())
    };
    if !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Err(not_a_number());
    }
    let separator = decimal_separator(&text, is_integer, decimal)?;
    let is_plain = |byte: u8| byte.is_ascii_digit() || b"+-.eE".contains(&byte);
    if separator == '.' && text.bytes().all(is_plain) {
        return Ok(text);
    }
    let unsigned = text.trim_start_matches(['-', '+']);
    let sign = &text[..text.len() - unsigned.len()];
    let is_known = |separator: char| {
        separator.is_ascii_digit() || ".,".contains(separator) || GROUPING.contains(&separator)
    };
    if sign.len() > 1 || !unsigned.chars().all(is_known) {
        return Err(not_a_number());
    }
    let (digits, decimals) = unsigned.rsplit_once(separator).unwrap_or((unsigned, ""));
    let digits = strip_grouping(digits)?;
    match decimals.bytes().all(|byte| byte.is_ascii_digit()) {
        true if decimals.is_empty() => Ok(Cow::Owned(format!("{sign}{digits}"))),
        true => Ok(Cow::Owned(format!("{sign}{digits}.{decimals}"))),
        false => Err(not_a_number()),
    }
}

/// The decimal separator by which to read a number, which need not contain it.
fn decimal_separator(text: &str, is_integer: bool, decimal: Decimal) -> Result<char, String> {
    let character = |separator| match separator {
        DecimalSeparator::Dot => '.',
        DecimalSeparator::Comma => ',',
    };
    match (shape(text), decimal) {
        (NumberShape::Plain, _) => Ok('.'),
        (NumberShape::Shows { decimal: shown, .. }, Decimal::Given(given)) if shown != given => Err(format!(
            "is not a number with the `decimal_separator` `{}`; correct the value or the option",
            character(given)
        )),
        (NumberShape::Shows { decimal: shown, .. }, _) => Ok(character(shown)),
        (NumberShape::Ambiguous(found), _) => decimal
            .for_ambiguous(found, is_integer)
            .map(character)
            .ok_or_else(|| {
                let (before, after) = text.split_once(character(found)).unwrap_or_default();
                format!(
                    "may be {before}{after} or {before}.{after}; \
                     set `decimal_separator` (--decimal-separator) to dot or comma"
                )
            }),
    }
}

/// Removes grouping separators, which must be identical and each followed by three digits.
fn strip_grouping(text: &str) -> Result<String, String> {
    let Some(separator) = text.chars().find(|separator| !separator.is_ascii_digit()) else {
        return Ok(text.to_owned());
    };
    let groups: Vec<&str> = text.split(separator).collect();
    let is_group = |group: &&str| group.len() == 3 && group.bytes().all(|byte| byte.is_ascii_digit());
    let first = groups[0];
    let is_grouped = (1..=3).contains(&first.len())
        && first.bytes().all(|byte| byte.is_ascii_digit())
        && groups[1..].iter().all(is_group);
    if is_grouped { Ok(groups.concat()) } else { Err(not_a_number()) }
}

#[cfg(test)]
mod tests {
    use super::Decimal;

    fn parse_f64(text: &str) -> Result<f64, String> {
        super::parse_f64(text, Decimal::Unknown)
    }

    fn parse_i64(text: &str) -> Result<i64, String> {
        super::parse_i64(text, Decimal::Unknown)
    }

    #[test]
    fn integers_that_a_spreadsheet_has_rounded_are_rejected() {
        for text in ["4.11111E+15", "4.11111e15", "4E+15", "1.23E+08"] {
            assert!(parse_i64(text).unwrap_err().contains("lost digits"), "{text}");
        }
        for (text, expected) in [
            ("1e+15", 1_000_000_000_000_000),
            ("1.2E7", 12_000_000),
            ("1.2345678901E11", 123_456_789_010),
            ("1.5E+3", 1_500),
            ("4.111111111111111E+15", 4_111_111_111_111_111),
        ] {
            assert_eq!(parse_i64(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn grouping_and_decimal_separators_are_distinguished() {
        let cases = [
            ("1234.5", 1234.5),
            ("1,234.50", 1234.5),
            ("1.234,50", 1234.5),
            ("1 234,5", 1234.5),
            ("1\u{a0}234.5", 1234.5),
            ("1'234.5", 1234.5),
            ("1,234,567", 1_234_567.0),
            ("1.234.567", 1_234_567.0),
            ("12,5", 12.5),
            ("0,125", 0.125),
            ("1234,567", 1234.567),
            ("1.234", 1.234),
            ("-1,234.5", -1234.5),
            ("\u{2212}3", -3.0),
            ("1e3", 1000.0),
            (".5", 0.5),
            (" 7 ", 7.0),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_f64(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_or_ambiguous_numbers_are_rejected() {
        assert!(parse_f64("1,234").unwrap_err().contains("may be 1234 or 1.234"));
        for text in [
            "",
            "-",
            "n/a",
            "12 EUR",
            "1,23,4",
            "1.2.3",
            "1,2,3",
            "12,34,5.6",
            "1 23",
            "--1",
            "1-2",
            "0x1F",
            "inf",
            "1e999",
            "1,234 567",
            "12:30",
            "50%",
            "(12)",
        ] {
            assert!(parse_f64(text).is_err(), "{text}: {:?}", parse_f64(text));
        }
    }

    #[test]
    fn integers_are_exact_or_rejected() {
        let cases = [
            ("12", 12),
            ("12.0", 12),
            ("12.", 12),
            ("+12", 12),
            ("1,234", 1234),
            ("1.234.567", 1_234_567),
            ("1e3", 1000),
            ("9223372036854775807", i64::MAX),
            ("9223372036854775807.00", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_i64(text), Ok(expected), "{text}");
        }
        assert!(
            parse_i64("18446744073709551615")
                .unwrap_err()
                .contains("does not fit int64")
        );
        assert!(parse_i64("12.5").unwrap_err().contains("not an integer"));
        assert!(
            parse_i64("1.234").is_err(),
            "it means 1234 in some locales, and 1.234 is not an integer"
        );
    }
}
