//! Parses numbers in common locale formats: `1234.5`, `1,234.50`, `1.234,50`, `1 234,5`, `1'234`, `1e3`.
//!
//! Invariant: a number whose value depends on the locale is rejected. A lone point is always the decimal separator. A lone comma
//! before three digits is ambiguous, except in an integer column, where it groups digits.

/// Separators that only ever group digits: spaces of all widths, apostrophes and Python's underscore.
const GROUPING: [char; 8] = [
    ' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '\u{2019}', '_', '\u{2007}',
];

/// Parses a 64-bit integer.
pub(super) fn parse_i64(text: &str) -> Result<i64, String> {
    let text = normalize(text, true)?;
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let (digits, decimals) = text.split_once('.').unwrap_or((&text, ""));
    let is_exponential = text.contains(['e', 'E']);
    if is_exponential {
        return text
            .parse()
            .ok()
            .and_then(exact_integer)
            .ok_or_else(not_an_integer);
    }
    if decimals.bytes().any(|digit| digit != b'0') {
        return Err(not_an_integer());
    }
    match digits {
        "" | "-" | "+" => Ok(0),
        digits => digits.parse().map_err(|_| overflow_error()),
    }
}

/// The error for a number that overflows int64.
pub(super) fn overflow_error() -> String {
    format!(
        "does not fit int64, whose maximum is {}; declare the column as string, or as float64 if it is a quantity",
        i64::MAX
    )
}

/// The error for a number with a fractional part.
pub(super) fn not_an_integer() -> String {
    "is not an integer; round it, or declare the column as float64".to_owned()
}

/// Converts a float to an integer if that is lossless.
#[allow(clippy::cast_possible_truncation)]
pub(super) fn exact_integer(number: f64) -> Option<i64> {
    let exact = number.fract() == 0.0 && number.abs() <= (1_u64 << 53) as f64;
    exact.then_some(number as i64)
}

/// Parses a 32-bit integer.
pub(super) fn parse_i32(text: &str) -> Result<i32, String> {
    let out_of_range = || {
        let (min, max) = (i32::MIN, i32::MAX);
        format!("does not fit int32, which ranges from {min} to {max}; declare the column as int64")
    };
    i32::try_from(parse_i64(text)?).map_err(|_| out_of_range())
}

/// Parses a finite 64-bit float.
pub(super) fn parse_f64(text: &str) -> Result<f64, String> {
    let number: f64 = normalize(text, false)?.parse().map_err(|_| not_a_number())?;
    if number.is_finite() {
        Ok(number)
    } else {
        Err("is out of range for float64".to_owned())
    }
}

/// Parses to the nearest finite 32-bit float.
pub(super) fn parse_f32(text: &str) -> Result<f32, String> {
    let number: f32 = normalize(text, false)?.parse().map_err(|_| not_a_number())?;
    if number.is_finite() {
        Ok(number)
    } else {
        Err("is out of range for float32; declare the column as float64".to_owned())
    }
}

/// Whether `number`, rounded to `decimals` places, reproduces `text`.
pub(super) fn preserves_digits(text: &str, number: f64, decimals: usize) -> bool {
    format!("{number:.decimals$}") == text
}

fn not_a_number() -> String {
    "is not a number; correct it, or leave it empty".to_owned()
}

/// Removes grouping and normalizes the decimal separator to a point.
fn normalize(text: &str, is_integer: bool) -> Result<String, String> {
    let text = text.trim().replace('\u{2212}', "-");
    if !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Err(not_a_number());
    }
    if text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte))
        && text.matches('.').count() <= 1
    {
        return match text.parse::<f64>() {
            Ok(_) => Ok(text),
            Err(_) => Err(not_a_number()),
        };
    }
    let unsigned = text.trim_start_matches(['-', '+']);
    let sign = &text[..text.len() - unsigned.len()];
    let is_known = |separator: char| {
        separator.is_ascii_digit() || ".,".contains(separator) || GROUPING.contains(&separator)
    };
    if sign.len() > 1 || !unsigned.chars().all(is_known) {
        return Err(not_a_number());
    }
    let (digits, decimals) = match decimal_separator(unsigned, is_integer)? {
        Some(separator) => unsigned.rsplit_once(separator).ok_or_else(not_a_number)?,
        None => (unsigned, ""),
    };
    let digits = strip_grouping(digits)?;
    match decimals.bytes().all(|byte| byte.is_ascii_digit()) {
        true if decimals.is_empty() => Ok(format!("{sign}{digits}")),
        true => Ok(format!("{sign}{digits}.{decimals}")),
        false => Err(not_a_number()),
    }
}

/// Finds the decimal separator, if any.
fn decimal_separator(text: &str, is_integer: bool) -> Result<Option<char>, String> {
    let separators: Vec<char> = text
        .chars()
        .filter(|separator| !separator.is_ascii_digit())
        .collect();
    match separators.as_slice() {
        [','] => {
            let (before, after) = text.split_once(',').unwrap_or_default();
            let may_group = after.len() == 3 && (1..=3).contains(&before.len()) && !before.starts_with('0');
            match (may_group, is_integer) {
                (false, _) => Ok(Some(',')),
                (true, true) => Ok(None),
                (true, false) => Err(format!(
                    "may be {before}{after} or {before}.{after}; write it without the comma"
                )),
            }
        }
        [separator] => Ok((*separator == '.').then_some('.')),
        [others @ .., last @ ('.' | ',')] if !others.contains(last) => Ok(Some(*last)),
        _ => Ok(None),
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
    if is_grouped {
        Ok(groups.concat())
    } else {
        Err(not_a_number())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
