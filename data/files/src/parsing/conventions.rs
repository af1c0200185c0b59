//! The conventions by which ambiguous numbers and times, such as `45.000`, `02.01.2025` and `2246400000`, are read.
//!
//! Invariant: conventions belong to a column. They are set by options, or inferred from all its values by a [`Survey`].

mod survey;

use std::sync::Arc;

use covey_values::DataType;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

pub(crate) use self::survey::Survey;
use crate::options::{DateOrder, DecimalSeparator, TimestampUnit, ValueOptions};
use crate::parsing::number::{self, NumberShape};
use crate::parsing::timestamp::{self, DateShape, Number, UnitVotes};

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
    /// The separator of the next batch of a stream, if the `earlier` ones were read by another decision.
    fn after(self, earlier: Self) -> Self {
        let is_comma = |decimal| {
            matches!(
                decimal,
                Self::Shown(DecimalSeparator::Comma) | Self::Suggested(DecimalSeparator::Comma)
            )
        };
        if earlier == Self::Conflicting || is_comma(self) != is_comma(earlier) {
            Self::Conflicting
        } else {
            self
        }
    }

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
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

/// What is known about the unit of a column's numeric timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Set by an option.
    Given(TimestampUnit),
    /// Suggested by most numbers of the column.
    Shown(TimestampUnit),
    /// Suggested by the earlier batches of a stream. Numbers that suggest another unit are rejected.
    Doubted(TimestampUnit),
    /// The numbers of the column are not known, or suggest none.
    Unknown,
    /// The numbers of the column suggest several.
    Conflicting,
    /// The value is a column of its own, such as the value of a flag.
    Alone,
}

impl Unit {
    /// The unit in which to read a number. The error is worded to follow the quoted number in a sentence.
    pub(crate) fn of(self, number: Number<'_>) -> Result<TimestampUnit, String> {
        let reason = match self {
            Self::Given(unit) | Self::Shown(unit) => return Ok(unit),
            Self::Doubted(unit) if !number.contradicts(unit) => return Ok(unit),
            Self::Doubted(_) => "suggests another unit than the earlier numbers of its column",
            Self::Alone => {
                let mut votes = UnitVotes::default();
                votes.add(number);
                let reason = if votes.is_empty() {
                    "is not a timestamp (possibly a spreadsheet serial date)"
                } else {
                    "may be a date and time without separators or milliseconds since 1970"
                };
                let error = || format!("{reason}; write it as 2024-03-04T08:30:00Z");
                return votes.unit().ok_or_else(error);
            }
            Self::Unknown => "is a number of an unknown unit (possibly a spreadsheet serial date)",
            Self::Conflicting => "is in a column whose numbers suggest no single unit",
        };
        Err(format!(
            "{reason}; write it as 2024-03-04T08:30:00Z, or set `timestamp_unit` (--timestamp-unit) to d, s, ms, us, ns or yyyymmdd"
        ))
    }
}

/// What the other values of its column decide about a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ambiguity {
    DecimalSeparator,
    DateOrder,
    Unit,
}

impl Ambiguity {
    /// `None` if the text has the same meaning in every column of this type.
    pub(crate) fn of(text: &str, target: Option<DataType>) -> Option<Self> {
        match notation(target) {
            Notation::Number => {
                matches!(number::shape(text), NumberShape::Ambiguous(_)).then_some(Self::DecimalSeparator)
            }
            Notation::Time if Number::new(text).is_some() => Some(Self::Unit),
            Notation::Time => {
                matches!(timestamp::shape(text), DateShape::Ambiguous(_)).then_some(Self::DateOrder)
            }
            Notation::Other => None,
        }
    }
}

/// How the numbers and times of a column are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Conventions {
    pub(crate) decimal: Decimal,
    pub(crate) dates: Dates,
    pub(crate) unit: Unit,
    /// The `strptime` format of times.
    pub(crate) format: Option<Arc<str>>,
    /// The zone of times that have none, if it is not UTC.
    pub(crate) zone: Option<TimeZone>,
}

impl Conventions {
    /// For a column about which nothing is known.
    pub(crate) const UNKNOWN: Self = Self::new(Decimal::Unknown, Unit::Unknown);
    /// For a value that belongs to no column.
    pub(crate) const ALONE: Self = Self::new(Decimal::Unknown, Unit::Alone);
    /// For a number that a program has formatted, and that belongs to no column.
    pub(crate) const CANONICAL: Self = Self::new(Decimal::Given(DecimalSeparator::Dot), Unit::Alone);

    pub(crate) const fn new(decimal: Decimal, unit: Unit) -> Self {
        Self {
            decimal,
            dates: Dates::Unknown,
            unit,
            format: None,
            zone: None,
        }
    }

    /// Replaces the conventions that options set.
    pub(crate) fn with_options(&self, options: &ValueOptions) -> Self {
        Self {
            decimal: options.decimal_separator.map_or(self.decimal, Decimal::Given),
            dates: options.date_order.map_or(self.dates, Dates::Given),
            unit: options.timestamp_unit.map_or(self.unit, Unit::Given),
            format: options.timestamp_format.clone().or_else(|| self.format.clone()),
            zone: options.timezone.clone().or_else(|| self.zone.clone()),
        }
    }

    /// The conventions of a column that has options of its own. Its format replaces the unit for all columns.
    pub(crate) fn with_column_options(&self, options: &ValueOptions) -> Self {
        let mut conventions = self.with_options(options);
        if options.timestamp_format.is_some() && options.timestamp_unit.is_none() {
            conventions.unit = Unit::Unknown;
        }
        conventions
    }

    /// Updates the decision for a stream's earlier batches with what all batches have `shown`. Returns whether that contradicts it.
    pub(crate) fn revise(&mut self, shown: &Self, votes: UnitVotes, notation: Notation) -> bool {
        if notation == Notation::Number {
            let earlier = self.decimal;
            self.decimal = shown.decimal.after(earlier);
            return self.decimal == Decimal::Conflicting && earlier != Decimal::Conflicting;
        }
        let earlier = std::mem::replace(&mut self.dates, shown.dates);
        if let Unit::Shown(unit) = self.unit
            && votes.is_mixed(unit)
        {
            self.unit = Unit::Doubted(unit);
            return true;
        }
        matches!(earlier, Dates::Shown(..)) && shown.dates == Dates::Conflicting
    }

    /// Whether options decide an ambiguity.
    pub(crate) const fn settle(&self, ambiguity: Ambiguity) -> bool {
        match ambiguity {
            Ambiguity::DecimalSeparator => matches!(self.decimal, Decimal::Given(_)),
            Ambiguity::DateOrder => self.format.is_some() || matches!(self.dates, Dates::Given(_)),
            Ambiguity::Unit => self.format.is_some() || matches!(self.unit, Unit::Given(_) | Unit::Alone),
        }
    }

    /// Whether a number in a time column counts a unit. Otherwise it has the column's format.
    pub(crate) const fn has_numeric_times(&self) -> bool {
        self.format.is_none() || matches!(self.unit, Unit::Given(_))
    }
}

/// The kind of convention that applies to a column type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notation {
    Number,
    Time,
    Other,
}

/// The notation of a scalar type.
pub(crate) const fn notation(target: Option<DataType>) -> Notation {
    match target {
        Some(DataType::Int32 | DataType::Int64 | DataType::Float32 | DataType::Float64) => Notation::Number,
        Some(DataType::Timestamp | DataType::Date) => Notation::Time,
        Some(
            DataType::Bool | DataType::String | DataType::Bytes | DataType::Vector(_) | DataType::List(_),
        )
        | None => Notation::Other,
    }
}

/// The notation of a type's values, or of their items.
pub(crate) fn item_notation(target: Option<DataType>) -> Notation {
    match target {
        Some(DataType::List(element)) => notation(Some(element.data_type())),
        Some(DataType::Vector(_)) => Notation::Number,
        scalar => notation(scalar),
    }
}

/// Whether one of the [`ValueOptions`] applies to a column of this type.
pub(crate) fn is_read_by(option: &str, target: Option<DataType>) -> bool {
    match item_notation(target) {
        Notation::Number => option == "decimal_separator",
        Notation::Time => option != "decimal_separator",
        Notation::Other => false,
    }
}
