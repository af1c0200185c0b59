//! Numeric timestamps: Unix seconds, milliseconds, microseconds or nanoseconds, or a compact date.
//!
//! The digit count determines the unit for the years 1973 to 2286. A number with two interpretations, or none, is rejected.

use covey_state::Timestamp;
use jiff::civil::DateTime;

use super::EPOCH;

/// Parses a numeric timestamp; `None` if `text` is not a number.
pub(super) fn parse(text: &str) -> Option<Result<Timestamp, String>> {
    let (digits, decimals) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if digits.is_empty() || !is_number(digits) || !is_number(decimals) {
        return None;
    }
    let is_integer = decimals.bytes().all(|digit| digit == b'0');
    let date = is_integer.then(|| parse_compact(digits)).flatten();
    let since = since_epoch(digits, decimals);
    Some(match (date, since) {
        (Some(at), None) | (None, Some(at)) => Ok(at),
        (Some(_), Some(_)) => Err(
            "may be a date and time without separators or milliseconds since 1970; \
             write it as 2024-03-04T08:30:00Z"
                .to_owned(),
        ),
        (None, None) => Err(
            "is not a timestamp (possibly a spreadsheet serial date); write it as 2024-03-04T08:30:00Z"
                .to_owned(),
        ),
    })
}

fn since_epoch(digits: &str, decimals: &str) -> Option<Timestamp> {
    let number: i64 = digits.parse().ok()?;
    let micros = match digits.trim_start_matches('0').len() {
        9 | 10 => {
            let micros: String = decimals.chars().chain("000000".chars()).take(6).collect();
            number * 1_000_000 + micros.parse::<i64>().ok()?
        }
        12 | 13 => number * 1_000,
        15 | 16 => number,
        18 | 19 => number / 1_000,
        _ => return None,
    };
    Some(Timestamp::from_micros(micros))
}

/// `20240304`, `202403040830` or `20240304083000`, in the years 1900 to 2199.
fn parse_compact(digits: &str) -> Option<Timestamp> {
    let part = |from: usize, until: usize| digits.get(from..until).map_or(Some(0), |part| part.parse().ok());
    if !matches!(digits.len(), 8 | 12 | 14) {
        return None;
    }
    let year: i16 = digits.get(..4)?.parse().ok()?;
    let at = DateTime::new(
        year,
        part(4, 6)?,
        part(6, 8)?,
        part(8, 10)?,
        part(10, 12)?,
        part(12, 14)?,
        0,
    )
    .ok()?;
    let micros = i64::try_from(at.duration_since(EPOCH).as_micros()).ok()?;
    (1900..2200)
        .contains(&year)
        .then_some(Timestamp::from_micros(micros))
}
