//! What the cells of a text column show about its type.
//!
//! Invariants: a type is chosen only if every cell has it, whatever the order of the rows. Text that a number would not preserve stays
//! a string. A choice that depends on a locale has a warning.

use covey_values::{DataType, Value};

use super::passes::is_former_marker;
use crate::options::{DateOrder, DecimalSeparator};
use crate::parsing::conventions::{Conventions, Dates, Decimal};
use crate::parsing::missing::is_missing;
use crate::parsing::number::{self, NumberShape};
use crate::parsing::timestamp;

const BOOLEANS: [&str; 6] = ["true", "True", "TRUE", "false", "False", "FALSE"];
/// Symbols around an amount.
const UNITS: [char; 9] = ['$', '€', '£', '¥', '%', '(', ')', ' ', '\u{a0}'];
/// From this many digits after a plus sign, a cell is a phone number.
const PHONE_DIGITS_MIN: usize = 8;
/// From this many digits, a float rounds an integer.
const ROUNDED_DIGITS_MIN: usize = 17;
/// A column that has this many cells of no type, and fewer others, is not examined further.
const OTHERS_MAX: u64 = 1_000;

/// A set of separators.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Separators {
    dot: bool,
    comma: bool,
}

/// The cells of one column so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    /// The cells that are not missing, and those of each kind. Zeros and ones are also numbers.
    values: u64,
    booleans: u64,
    bits: u64,
    numbers: u64,
    times: u64,
    /// See [`is_amount`].
    amounts: u64,
    /// The first line with a cell that is not a boolean, a number or a time.
    first_other: Option<u64>,
    /// Whether it has `None`, which is a word unless the column has numbers or times.
    has_none: bool,
    /// Whether a time is not in ISO 8601.
    has_local_times: bool,
    notation: Notation,
}

/// How the numbers of a column are written.
#[derive(Debug, Clone, Default)]
struct Notation {
    /// The decimal separators that cells show, and the separators that may also group digits.
    shown: Separators,
    ambiguous: Separators,
    /// With leading zeros, as phone numbers, or beyond 64 bits.
    has_codes: bool,
    has_long_integers: bool,
    /// With a decimal separator or an exponent.
    has_floats: bool,
    /// With a value that is not, or may not be, an integer.
    has_fractions: bool,
    /// Integers that are grouped by dots or by spaces, as addresses and phone numbers are too.
    has_dotted: bool,
    has_spaced: bool,
    /// With any character that programs do not write in a number.
    is_local: bool,
    /// As JSON strings.
    is_quoted: bool,
}

/// The type of a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Choice {
    /// It has no values.
    Empty,
    Plain(DataType),
    /// It has these, in a local notation. It has this type if the reader accepts all of them.
    Local(DataType, &'static str),
    /// It has strings, although it looks as described.
    Text(String),
}

impl Separators {
    pub(super) const fn add_all(&mut self, other: Self) {
        self.dot |= other.dot;
        self.comma |= other.comma;
    }

    const fn add(&mut self, separator: DecimalSeparator) {
        match separator {
            DecimalSeparator::Dot => self.dot = true,
            DecimalSeparator::Comma => self.comma = true,
        }
    }

    const fn only(self) -> Option<DecimalSeparator> {
        match (self.dot, self.comma) {
            (true, false) => Some(DecimalSeparator::Dot),
            (false, true) => Some(DecimalSeparator::Comma),
            _ => None,
        }
    }
}

impl Evidence {
    /// Adds a cell of a delimited file or a sheet.
    pub(super) fn add_text(&mut self, text: &str, line: u64) {
        let typed = self.booleans + self.numbers + self.times + self.amounts;
        if self.values - typed >= OTHERS_MAX.max(typed) {
            return;
        }
        let text = text.trim();
        if is_missing(text, Some(DataType::Float64)) || is_former_marker(text) {
            self.has_none |= text == "None";
            return;
        }
        self.values += 1;
        if BOOLEANS.contains(&text) {
            self.booleans += 1;
        } else if self.notation.add(text) {
            self.numbers += 1;
            self.bits += u64::from(matches!(text, "0" | "1"));
        } else if is_time(text) {
            self.times += 1;
            self.has_local_times |= !starts_with_iso_date(text);
        } else {
            self.amounts += u64::from(is_amount(text));
            self.first_other.get_or_insert(line);
        }
    }

    /// Adds a JSON value.
    pub(super) fn add_json(&mut self, value: &Value, line: u64) {
        match value {
            Value::Null => {}
            Value::String(text) => {
                let numbers = self.numbers;
                self.add_text(text, line);
                self.notation.is_quoted |= self.numbers > numbers;
            }
            Value::Float64(number) => {
                self.values += 1;
                self.numbers += 1;
                self.notation.has_floats = true;
                self.notation.has_fractions |= number.fract() != 0.0;
            }
            other => self.add_text(&other.to_string(), line),
        }
    }

    /// The decimal separators that it shows, if it has only numbers.
    pub(super) fn decimals(&self) -> Separators {
        let is_numeric = self.numbers == self.values && !self.notation.has_codes;
        if is_numeric { self.notation.shown } else { Separators::default() }
    }

    /// Its type. `in_file` are the [decimal separators](Self::decimals) of all columns, and `given` is the option for this one.
    pub(super) fn choice(&self, in_file: Separators, given: Option<DecimalSeparator>) -> Choice {
        let is_most = |count: u64| 2 * count > self.values;
        if self.values == 0 {
            return if self.has_none { Choice::Plain(DataType::String) } else { Choice::Empty };
        }
        if self.numbers == self.values {
            return self.notation.choice(in_file, given);
        }
        if self.booleans + self.bits == self.values {
            return Choice::Plain(DataType::Bool);
        }
        if self.times == self.values && self.has_local_times {
            return Choice::Local(DataType::Timestamp, "dates");
        }
        if self.times == self.values {
            return Choice::Plain(DataType::Timestamp);
        }
        let exception = self.first_other.map(|line| format!(" in line {line}"));
        let exception = exception.unwrap_or_default();
        if is_most(self.numbers + self.amounts) && !self.notation.has_codes {
            Choice::Text(format!("numbers, but other text{exception}"))
        } else if is_most(self.times) {
            Choice::Text(format!("dates, but other text{exception}"))
        } else {
            Choice::Plain(DataType::String)
        }
    }

    /// The type of a key, given its type as another column. pandas writes integers as `12.0` once their column has had a null.
    pub(super) fn key_choice(&self, choice: Choice) -> Choice {
        match choice {
            Choice::Empty | Choice::Plain(DataType::Int64) | Choice::Local(DataType::Int64, _) => choice,
            Choice::Plain(DataType::Float64) if !self.notation.has_fractions => {
                Choice::Plain(DataType::Int64)
            }
            Choice::Plain(_) | Choice::Local(..) | Choice::Text(_) => Choice::Plain(DataType::String),
        }
    }
}

impl Notation {
    /// Adds a cell if it is a number, and returns whether it is.
    fn add(&mut self, text: &str) -> bool {
        let unsigned = text.trim_start_matches(['-', '+', '\u{2212}']);
        if !unsigned.starts_with(|first: char| first.is_ascii_digit() || ".,".contains(first)) {
            return false;
        }
        let shape = number::shape(text);
        let decimal = match shape {
            NumberShape::Ambiguous(found) => Decimal::Given(found),
            NumberShape::Plain | NumberShape::Shows { .. } => Decimal::Unknown,
        };
        let value = match number::parse_f64(text, decimal) {
            Ok(value) if !text.contains('_') => value,
            _ => return false,
        };
        self.has_fractions |= value.fract() != 0.0;
        self.has_codes |= matches!(unsigned.as_bytes(), [b'0', b'0'..=b'9' | b' ', ..]);
        self.is_local |= !text
            .bytes()
            .all(|it| it.is_ascii_digit() || b"+-.eE".contains(&it));
        match shape {
            NumberShape::Plain if text.contains(['e', 'E']) => self.has_floats = true,
            NumberShape::Plain => {
                self.has_codes |= number::parse_i64(text, decimal).is_err();
                self.has_codes |= text.starts_with('+') && unsigned.len() >= PHONE_DIGITS_MIN;
                self.has_long_integers |= unsigned.len() >= ROUNDED_DIGITS_MIN;
                self.has_spaced |= text.contains(' ');
            }
            NumberShape::Ambiguous(found) => {
                self.ambiguous.add(found);
                self.has_fractions = true;
            }
            NumberShape::Shows { decimal, .. } => match (decimal, text.contains('.'), text.contains(',')) {
                (DecimalSeparator::Comma, _, false) => self.has_dotted = true,
                (DecimalSeparator::Dot, false, _) => self.shown.add(decimal),
                _ => {
                    self.shown.add(decimal);
                    self.has_floats = true;
                }
            },
        }
        true
    }

    fn choice(&self, in_file: Separators, given: Option<DecimalSeparator>) -> Choice {
        let text = |looks: &str| Choice::Text(looks.to_owned());
        let decimal = given.or(self.shown.only()).or(in_file.only());
        let has_decimal_comma = decimal == Some(DecimalSeparator::Comma);
        let is_fraction = if has_decimal_comma { self.ambiguous.comma } else { self.ambiguous.dot };
        let is_float = self.has_floats || is_fraction;
        if self.has_codes || (is_float && self.has_long_integers) {
            return Choice::Plain(DataType::String);
        }
        if self.is_quoted {
            return text("numbers in quotes");
        }
        if self.shown.comma && in_file.dot && given.is_none() {
            return text("numbers with commas, although other numbers have a decimal dot");
        }
        if self.ambiguous.comma && decimal.is_none() {
            return text("numbers with commas that may be decimal or group digits");
        }
        if !has_decimal_comma && (self.has_dotted || (self.has_spaced && !is_float)) {
            return text("groups of digits");
        }
        let data_type = if is_float { DataType::Float64 } else { DataType::Int64 };
        if self.shown.comma || self.ambiguous.comma {
            Choice::Local(data_type, "numbers with commas")
        } else if self.is_local || self.has_dotted || (self.ambiguous.dot && has_decimal_comma) {
            Choice::Local(data_type, "numbers with separators")
        } else {
            Choice::Plain(data_type)
        }
    }
}

/// Whether a text is a number that the reader rejects: one with a currency or a percent sign, or in other digits than ASCII.
fn is_amount(text: &str) -> bool {
    let is_foreign = |it: char| (it.is_numeric() && !it.is_ascii()) || ".,．，".contains(it);
    let has_foreign_digits = text.starts_with(char::is_numeric) && text.chars().all(is_foreign);
    has_foreign_digits || Notation::default().add(text.trim_matches(UNITS))
}

/// Whether a text is a date or a time in some order of day and month.
fn is_time(text: &str) -> bool {
    let is_valid = |order: DateOrder| {
        let mut conventions = Conventions::UNKNOWN;
        conventions.dates = Dates::Given(order);
        timestamp::parse_with(text, &conventions).is_ok()
    };
    text.contains(|it: char| it.is_ascii_digit())
        && (is_valid(DateOrder::DayFirst) || is_valid(DateOrder::MonthFirst))
}

fn starts_with_iso_date(text: &str) -> bool {
    matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, ..])
}
