//! Decides what ambiguous numbers and dates such as `45.000` and `02.01.2025` mean, from the unambiguous cells of the whole file.
//!
//! Invariants: a decision does not depend on the order of rows, and it never changes an unambiguous cell.

use std::collections::BTreeMap;

use covey_state::DataType;

use crate::number::{self, NumberShape};
use crate::options::{DateOrder, DecimalSeparator, FormatOptions};
use crate::timestamp::{self, DateShape};

/// What is known about the decimal separator of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decimal {
    /// Set by an option. Numbers that contradict it are rejected.
    Given(DecimalSeparator),
    /// Shown by the column itself, or by other columns with grouped digits.
    Shown(DecimalSeparator),
    /// Shown by other columns, which never group digits with the other separator.
    Suggested(DecimalSeparator),
    /// No cell shows it.
    Unknown,
    /// Cells show both, or nothing shows it and ambiguous cells use both.
    Conflicting,
}

impl Decimal {
    /// The decimal separator for a number whose only separator, `found`, precedes three digits. `None` if it stays ambiguous.
    pub(crate) fn for_ambiguous(self, found: DecimalSeparator, is_integer: bool) -> Option<DecimalSeparator> {
        match self {
            Self::Given(decimal) => Some(decimal),
            // pandas writes integers with missing values as `12.000`. An integer is rarely written as `12,000` to mean 12.
            Self::Shown(decimal) | Self::Suggested(decimal) if decimal == found => {
                (!is_integer || decimal == DecimalSeparator::Dot).then_some(decimal)
            }
            Self::Shown(decimal) => Some(decimal),
            Self::Suggested(decimal) => is_integer.then_some(decimal),
            // `1,234` is an integer and `1.234` is a float.
            Self::Unknown => {
                (is_integer == (found == DecimalSeparator::Comma)).then_some(DecimalSeparator::Dot)
            }
            Self::Conflicting => None,
        }
    }
}

/// What is known about the order of day and month in a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Dates {
    /// Set by an option. Dates that contradict it are rejected.
    Given(DateOrder),
    /// Shown by dates with this separator. It says nothing about other separators, which come from another writer.
    Shown(DateOrder, char),
    /// No cell shows it.
    #[default]
    Unknown,
    /// Cells show several orders or separators.
    Conflicting,
}

impl Dates {
    /// The order in which to read a date, if it does not decide that itself.
    pub(crate) fn order_of(self, text: &str) -> Option<DateOrder> {
        match self {
            Self::Given(order) => Some(order),
            Self::Shown(order, separator) if timestamp::shape(text) == DateShape::Ambiguous(separator) => {
                Some(order)
            }
            Self::Shown(..) | Self::Unknown | Self::Conflicting => None,
        }
    }
}

/// How the numbers and dates of a column are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Conventions {
    pub(crate) decimal: Decimal,
    pub(crate) dates: Dates,
}

impl Conventions {
    /// For a value without context.
    pub(crate) const UNKNOWN: Self = Self {
        decimal: Decimal::Unknown,
        dates: Dates::Unknown,
    };
    /// For typed numbers that were formatted as text.
    pub(crate) const CANONICAL: Self = Self {
        decimal: Decimal::Given(DecimalSeparator::Dot),
        dates: Dates::Unknown,
    };

    /// Replaces the conventions that options set.
    pub(crate) fn with_options(self, options: &FormatOptions) -> Self {
        Self {
            decimal: options.decimal_separator.map_or(self.decimal, Decimal::Given),
            dates: options.date_order.map_or(self.dates, Dates::Given),
        }
    }

    /// Whether the meaning of a cell depends on the other cells of its file.
    pub(crate) fn is_ambiguous(self, text: &str, target: Option<DataType>) -> bool {
        match notation(target) {
            Notation::Number => {
                !matches!(self.decimal, Decimal::Given(_))
                    && matches!(number::shape(text), NumberShape::Ambiguous(_))
            }
            Notation::Date => {
                !matches!(self.dates, Dates::Given(_))
                    && matches!(timestamp::shape(text), DateShape::Ambiguous(_))
            }
            Notation::Other => false,
        }
    }
}

/// The conventions that the cells of a file show.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    numbers: BTreeMap<String, NumberEvidence>,
    all_numbers: NumberEvidence,
    /// The separators of each column's ambiguous numbers.
    ambiguous: BTreeMap<String, NumberEvidence>,
    dates: BTreeMap<String, Dates>,
}

impl Survey {
    /// Records a cell. An invalid cell shows nothing; it is parsed only if it would change the evidence.
    pub(crate) fn observe(&mut self, column: &str, text: &str, target: Option<DataType>) {
        match notation(target) {
            Notation::Number => self.observe_number(column, text),
            Notation::Date => self.observe_date(column, text),
            Notation::Other => {}
        }
    }

    /// The conventions of a column. A numeric column without evidence of its own follows the other numeric columns.
    pub(crate) fn conventions(&self, column: &str) -> Conventions {
        let own = self.numbers.get(column);
        let evidence = own.unwrap_or(&self.all_numbers);
        let decided = |separator| match own.is_some() || evidence.is_grouped {
            true => Decimal::Shown(separator),
            false => Decimal::Suggested(separator),
        };
        let decimal = match (evidence.dot, evidence.comma) {
            (false, false) => Decimal::Unknown,
            (true, false) => decided(DecimalSeparator::Dot),
            (false, true) => decided(DecimalSeparator::Comma),
            (true, true) => Decimal::Conflicting,
        };
        // One of `45.000` and `1,500` groups digits, so a guess could store either 1,000 times too small or too large.
        let is_mixed = self
            .ambiguous
            .get(column)
            .is_some_and(|used| used.dot && used.comma);
        Conventions {
            decimal: match decimal {
                Decimal::Unknown | Decimal::Suggested(_) if is_mixed => Decimal::Conflicting,
                other => other,
            },
            dates: self.dates.get(column).copied().unwrap_or_default(),
        }
    }

    fn observe_number(&mut self, column: &str, text: &str) {
        let (decimal, is_grouped) = match number::shape(text) {
            NumberShape::Shows { decimal, is_grouped } => (decimal, is_grouped),
            NumberShape::Ambiguous(found) => return self.observe_ambiguous(column, text, found),
            NumberShape::Plain => return,
        };
        let known = self.numbers.get(column).copied().unwrap_or_default();
        let updated = known.with(decimal, is_grouped);
        if updated != known && number::parse_f64(text, Decimal::Unknown).is_ok() {
            self.numbers.insert(column.to_owned(), updated);
            self.all_numbers = self.all_numbers.with(decimal, is_grouped);
        }
    }

    fn observe_ambiguous(&mut self, column: &str, text: &str, found: DecimalSeparator) {
        let known = self.ambiguous.get(column).copied().unwrap_or_default();
        let updated = known.with(found, false);
        if updated != known && number::parse_f64(text, Decimal::Given(found)).is_ok() {
            self.ambiguous.insert(column.to_owned(), updated);
        }
    }

    fn observe_date(&mut self, column: &str, text: &str) {
        let DateShape::Shows(order, separator) = timestamp::shape(text) else {
            return;
        };
        let (known, shown) = (
            self.dates.get(column).copied().unwrap_or_default(),
            Dates::Shown(order, separator),
        );
        let updated = match known == Dates::Unknown || known == shown {
            true => shown,
            false => Dates::Conflicting,
        };
        if updated != known && timestamp::parse(text).is_ok() {
            self.dates.insert(column.to_owned(), updated);
        }
    }
}

/// The decimal separators that numbers have shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct NumberEvidence {
    dot: bool,
    comma: bool,
    /// Whether a number groups its digits with a dot or comma.
    is_grouped: bool,
}

impl NumberEvidence {
    fn with(self, decimal: DecimalSeparator, is_grouped: bool) -> Self {
        Self {
            dot: self.dot || decimal == DecimalSeparator::Dot,
            comma: self.comma || decimal == DecimalSeparator::Comma,
            is_grouped: self.is_grouped || is_grouped,
        }
    }
}

/// The kind of convention that applies to a column type.
enum Notation {
    Number,
    Date,
    Other,
}

const fn notation(target: Option<DataType>) -> Notation {
    match target {
        Some(DataType::Int32 | DataType::Int64 | DataType::Float32 | DataType::Float64) => Notation::Number,
        Some(DataType::Timestamp | DataType::Date) => Notation::Date,
        Some(
            DataType::Bool | DataType::String | DataType::Bytes | DataType::Vector(_) | DataType::List(_),
        )
        | None => Notation::Other,
    }
}

/// Whether conventions apply to strings in a column of this type.
pub(crate) const fn apply_to(target: Option<DataType>) -> bool {
    !matches!(notation(target), Notation::Other)
}
