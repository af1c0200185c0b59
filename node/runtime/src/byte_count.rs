//! Parses and prints numbers of bytes with units: `512MiB`, `4GiB`, `1.5GiB`, `2GB`.

use std::fmt;
use std::str::FromStr;

use bytesize::Unit;
use serde::Deserialize;

/// The units, the largest first within each kind. Decimal units are parsed but never printed.
///
/// `ByteSize`'s own parser would change released behavior: it accepts `4` and `4 Gi`, rejects `1e3MB` and saturates on overflow.
const UNITS: [Unit; 9] = [
    Unit::TebiByte,
    Unit::GibiByte,
    Unit::MebiByte,
    Unit::KibiByte,
    Unit::TeraByte,
    Unit::GigaByte,
    Unit::MegaByte,
    Unit::KiloByte,
    Unit::Byte,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Deserialize)]
#[serde(try_from = "String")]
pub struct ByteCount(pub u64);

impl FromStr for ByteCount {
    type Err = String;

    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a part of a unit is meant roughly"
    )]
    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is not a number of bytes such as 512MiB or 4GiB");
        let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
        let unit = &text[digits.len()..];
        let known = UNITS
            .iter()
            .find(|known| known.symbol().eq_ignore_ascii_case(unit));
        let size = known.ok_or_else(wrong)?.bytes();
        if let Ok(number) = digits.parse::<u64>() {
            return number.checked_mul(size).map(Self).ok_or_else(wrong);
        }
        let number: f64 = digits.parse().map_err(|_| wrong())?;
        let bytes = number * size as f64;
        if !(0.0..=1e18).contains(&bytes) {
            return Err(wrong());
        }
        Ok(Self(bytes as u64))
    }
}

impl TryFrom<String> for ByteCount {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for ByteCount {
    /// Prints the number in the largest binary unit that it reaches, with one decimal place if needed.
    #[allow(clippy::cast_precision_loss, reason = "it is rounded to a tenth anyway")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = UNITS[..4].iter().find(|unit| self.0 >= unit.bytes());
        let Some((name, size)) = unit.map(|unit| (unit.symbol(), unit.bytes())) else {
            return write!(f, "{}B", self.0);
        };
        match self.0 % size {
            0 => write!(f, "{}{name}", self.0 / size),
            _ => write!(f, "{:.1}{name}", self.0 as f64 / size as f64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_is_read_and_the_binary_ones_are_printed() {
        for (text, bytes, printed) in [
            ("4GiB", 4 << 30, "4GiB"),
            ("1.5gib", 3 << 29, "1.5GiB"),
            ("512MiB", 512 << 20, "512MiB"),
            ("2GB", 2_000_000_000, "1.9GiB"),
            ("1KB", 1_000, "1000B"),
            ("+1e3MiB", 1_000 << 20, "1000MiB"),
            ("100B", 100, "100B"),
        ] {
            let count: ByteCount = text.parse().unwrap();
            assert_eq!((count.0, count.to_string().as_str()), (bytes, printed));
        }
    }

    #[test]
    fn an_invalid_size_is_rejected_with_an_example() {
        for text in [
            "",
            "4",
            "GiB",
            "-1GiB",
            "4 GiB",
            "4Gi",
            "4G",
            "1PiB",
            "inf GiB",
            "99999999999TiB",
        ] {
            let refused = text.parse::<ByteCount>().unwrap_err();
            assert!(refused.contains(text) && refused.contains("4GiB"), "{refused}");
        }
    }
}
