//! Infers the conventions of columns from their values.
//!
//! Invariants: a decision does not depend on the order of rows, and it never changes an unambiguous cell.

use std::collections::BTreeMap;

use covey_values::DataType;
use serde::{Deserialize, Serialize};

use super::{Conventions, Dates, Decimal, Notation, Unit, notation};
use crate::options::DecimalSeparator;
use crate::parsing::number::{self, NumberShape};
use crate::parsing::timestamp::{self, DateShape, Number, UnitVotes};

/// The conventions that the cells of a table show. Uploaded files store it as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Survey {
    numbers: BTreeMap<String, NumberEvidence>,
    all_numbers: NumberEvidence,
    /// The separators of each column's ambiguous numbers.
    ambiguous: BTreeMap<String, NumberEvidence>,
    dates: BTreeMap<String, Dates>,
    units: BTreeMap<String, UnitVotes>,
    /// A column that has event times under another name. A client sets it when it begins a survey.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) row_time: Option<String>,
}

impl Survey {
    /// Records a cell. An invalid cell shows nothing; it is parsed only if it would change the evidence.
    pub(crate) fn observe(&mut self, column: &str, text: &str, target: Option<DataType>) {
        match notation(target) {
            Notation::Number => self.observe_number(column, text),
            Notation::Time => match (Number::new(text), self.units.get_mut(column)) {
                (Some(number), Some(votes)) => votes.add(number),
                (Some(number), None) => self.units.entry(column.to_owned()).or_default().add(number),
                (None, _) => self.observe_date(column, text),
            },
            Notation::Other => {}
        }
    }

    /// Completes the conventions that are `given` for a column with those that it shows.
    pub(crate) fn conventions(&self, column: &str, given: &Conventions) -> Conventions {
        let mut conventions = given.clone();
        if given.decimal == Decimal::Unknown {
            conventions.decimal = self.decimal(column);
        }
        if given.dates == Dates::Unknown {
            conventions.dates = self.dates.get(column).copied().unwrap_or_default();
        }
        let votes = self.units.get(column).filter(|votes| !votes.is_empty());
        if let Some(votes) = votes
            && given.unit == Unit::Unknown
        {
            conventions.unit = votes.unit().map_or(Unit::Conflicting, Unit::Shown);
        }
        conventions
    }

    /// The units that the numeric timestamps of a column suggest.
    pub(crate) fn votes(&self, column: &str) -> UnitVotes {
        self.units.get(column).copied().unwrap_or_default()
    }

    /// A numeric column without evidence of its own follows the other numeric columns.
    fn decimal(&self, column: &str) -> Decimal {
        let own = self.numbers.get(column);
        let evidence = own.unwrap_or(&self.all_numbers);
        let decided = |separator| {
            if own.is_some() || evidence.is_grouped {
                Decimal::Shown(separator)
            } else {
                Decimal::Suggested(separator)
            }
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
        match decimal {
            Decimal::Unknown | Decimal::Suggested(_) if is_mixed => Decimal::Conflicting,
            other => other,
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
        let known = self.dates.get(column).copied().unwrap_or_default();
        let shown = Dates::Shown(order, separator);
        let updated = if known == Dates::Unknown || known == shown {
            shown
        } else {
            Dates::Conflicting
        };
        if updated != known && timestamp::parse(text).is_ok() {
            self.dates.insert(column.to_owned(), updated);
        }
    }
}

/// The decimal separators that numbers have shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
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
