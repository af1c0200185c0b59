//! Parses the cells of one table by the conventions of their columns, and reports those that it infers.
//!
//! Invariant: an ambiguous cell is never read by other conventions than an earlier one; if a stream changes them, it is rejected.
//! In a file, the first ambiguous cell triggers a survey,
//! which is a second pass over the whole file. Earlier cells were unambiguous, so the result is the same as if the survey had come
//! first, and a file without ambiguous cells is read once.
//!
//! Row times, which are event and created times, often come from several producers. Each recent one is read in its own unit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_values::{DataType, Value};

use crate::FileReadError;
use crate::options::{DateOrder, DecimalSeparator, FormatOptions, TimestampUnit};
use crate::parsing::conventions::{Ambiguity, Conventions, Dates, Decimal, Notation, Survey, Unit, notation};
use crate::parsing::missing::is_missing;
use crate::parsing::timestamp::{Number, UnitVotes};
use crate::parsing::{cell, sequence};
use crate::upload::row_filter::{CREATED_TIME, EVENT_TIME};

const CONTRADICTED: &str = "a later batch contradicts the convention that earlier values were stored by, so they may be wrong; \
    set `decimal_separator`, `date_order` or `timestamp_unit`, and write them again";
const OWN_UNITS: &str = "numbers that fall in the years 2000 to 2099 in some unit are each read in that unit; \
    set `timestamp_unit` to read all in one";
/// The note about a column with an infinite number.
pub(crate) const INFINITY_IS_MISSING: &str = "infinite numbers are read as missing";

/// Where cells come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A request or a query result, in which infinity is rejected.
    Request,
    /// A file, in which infinity is missing.
    File,
    /// Messages, which are parsed before the rest of their batch is known. Infinity is missing.
    Messages,
}

/// Reads the file again with [`CellParser::surveying`].
pub(crate) type Surveyor = Arc<dyn Fn() -> Result<Survey, FileReadError> + Send + Sync>;

/// Parses cells.
#[derive(Clone)]
pub(crate) struct CellParser {
    /// The conventions that are known without a survey, for all columns and for those with options of their own.
    base: Conventions,
    given: BTreeMap<String, Conventions>,
    survey: Survey,
    phase: Phase,
    pub(crate) origin: Origin,
    /// A column that has event times under another name.
    pub(crate) row_time: Option<String>,
    /// The conventions of the columns that had an ambiguous cell, and their notation.
    decided: BTreeMap<String, (Conventions, Notation)>,
    /// The columns with a number or date that would be read differently on its own.
    dependent: BTreeSet<String>,
    /// Other choices to report, by column.
    reports: BTreeMap<String, BTreeSet<&'static str>>,
}

#[derive(Clone)]
enum Phase {
    Reading,
    /// The file has not been surveyed yet.
    Pending(Surveyor),
    Failed(FileReadError),
    /// Cells are only evidence, and read as null.
    Surveying,
}

/// A [`CellParser`] for one column.
pub(crate) struct ColumnParser<'a> {
    parser: &'a mut CellParser,
    name: &'a str,
}

impl CellParser {
    /// A parser with the same conventions for all columns.
    pub(crate) fn uniform(base: Conventions) -> Self {
        Self {
            base,
            given: BTreeMap::new(),
            survey: Survey::default(),
            phase: Phase::Reading,
            origin: Origin::Request,
            row_time: None,
            decided: BTreeMap::new(),
            dependent: BTreeSet::new(),
            reports: BTreeMap::new(),
        }
    }

    /// A parser that infers only from the cells that it has observed.
    pub(crate) fn new(base: &Conventions, options: &FormatOptions) -> Self {
        let base = base.with_options(&options.values);
        let given = options.columns.iter();
        let given = given.map(|(name, own)| (name.clone(), base.with_column_options(own)));
        Self {
            given: given.collect(),
            row_time: options.row_time.clone(),
            ..Self::uniform(base)
        }
    }

    pub(crate) fn for_file(options: &FormatOptions, surveyor: Surveyor) -> Self {
        Self {
            phase: Phase::Pending(surveyor),
            origin: Origin::File,
            ..Self::new(&Conventions::UNKNOWN, options)
        }
    }

    /// A parser that only collects evidence.
    pub(crate) fn surveying() -> Self {
        Self {
            phase: Phase::Surveying,
            ..Self::uniform(Conventions::UNKNOWN)
        }
    }

    /// Starts from evidence that another parser has collected.
    pub(crate) fn with_survey(self, survey: Survey) -> Self {
        Self {
            row_time: survey.row_time.clone(),
            survey,
            ..self
        }
    }

    /// The evidence so far.
    pub(crate) const fn survey(&self) -> &Survey {
        &self.survey
    }

    pub(crate) fn into_survey(self) -> Survey {
        self.survey
    }

    /// Adds the cells that `read` parses to the evidence, which then decides the columns that are still undecided.
    pub(crate) fn observe<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let phase = std::mem::replace(&mut self.phase, Phase::Surveying);
        let result = read(self);
        self.phase = phase;
        let mut decided = std::mem::take(&mut self.decided);
        decided.retain(|column, (conventions, notation)| {
            let shown = self.survey.conventions(column, self.given(column));
            if conventions.revise(&shown, self.shared_votes(column), *notation) {
                self.column(column).report(CONTRADICTED);
            }
            *notation == Notation::Number || matches!(conventions.unit, Unit::Shown(_) | Unit::Doubted(_))
        });
        self.decided = decided;
        result
    }

    /// Fails if the survey did, in which case the cells parsed since must be discarded.
    pub(crate) fn check(&self) -> Result<(), FileReadError> {
        match &self.phase {
            Phase::Failed(error) => Err(error.clone()),
            Phase::Reading | Phase::Pending(_) | Phase::Surveying => Ok(()),
        }
    }

    pub(crate) const fn column<'a>(&'a mut self, name: &'a str) -> ColumnParser<'a> {
        ColumnParser { parser: self, name }
    }

    /// Parses a text cell of `column`. The error includes the value and a hint.
    pub(crate) fn parse(
        &mut self,
        column: &str,
        text: &str,
        target: Option<DataType>,
    ) -> Result<Value, String> {
        if let Some(target) = target.filter(|it| it.is_sequence() && !is_missing(text, target)) {
            return sequence::parse(text, target, &mut self.column(column));
        }
        if matches!(self.phase, Phase::Surveying) {
            self.survey.observe(column, text, target);
            return Ok(Value::Null);
        }
        // Avro and Protobuf messages arrive as JSON, which has only strings for infinity.
        if self.origin == Origin::Messages
            && matches!(text, "inf" | "-inf")
            && notation(target) == Notation::Number
        {
            self.column(column).report(INFINITY_IS_MISSING);
            return Ok(Value::Null);
        }
        let Some(ambiguity) = Ambiguity::of(text, target) else {
            return cell::parse_with(text, target, self.given(column));
        };
        if ambiguity == Ambiguity::Unit
            && let Some(unit) = self.own_unit(column, text)
        {
            let mut conventions = self.given(column).clone();
            conventions.unit = Unit::Given(unit);
            return cell::parse_with(text, target, &conventions);
        }
        let conventions = if self.given(column).settle(ambiguity) {
            self.given(column)
        } else {
            self.decide(column, notation(target))
        };
        let parsed = cell::parse_with(text, target, conventions);
        let assumes_dot = conventions.decimal == Decimal::Unknown
            && matches!(target, Some(DataType::Float32 | DataType::Float64))
            && parsed.is_ok();
        if matches!(conventions.unit, Unit::Doubted(_)) {
            self.survey.observe(column, text, target);
        }
        if assumes_dot {
            self.column(column).report(
                "a dot before three digits is read as a decimal point, but no number shows that it is one (`decimal_separator`: dot)",
            );
        }
        // Without its declared type, `1.000` would be inferred as a float, which converts to the integer 1.
        let is_dotted_integer =
            matches!(target, Some(DataType::Int32 | DataType::Int64)) && text.contains('.');
        if ambiguity != Ambiguity::Unit
            && !self.dependent.contains(column)
            && (is_dotted_integer || parsed != cell::parse(text, target))
        {
            self.dependent.insert(column.to_owned());
        }
        parsed
    }

    /// Whether a number or date of `column` would be read differently without the conventions of its file.
    pub(crate) fn needs_conventions(&self, column: &str) -> bool {
        self.dependent.contains(column)
    }

    /// Whether `column` had an ambiguous time since the last survey, and no unit.
    pub(crate) fn lacks_unit(&self, column: &str) -> bool {
        let decided = self.decided.get(column);
        decided.is_some_and(|(conventions, _)| matches!(conventions.unit, Unit::Unknown | Unit::Conflicting))
    }

    /// Continues with the unit of earlier batches, unless an option sets one. Numbers that contradict it need [`Self::confirm_unit`].
    pub(crate) fn assume_unit(&mut self, column: &str, unit: TimestampUnit) {
        let mut conventions = self.given(column).clone();
        if !conventions.settle(Ambiguity::Unit) {
            conventions.unit = Unit::Doubted(unit);
            self.decided
                .insert(column.to_owned(), (conventions, Notation::Time));
        }
    }

    /// Reads all numbers in the assumed unit, unless many of those so far contradict it. Returns whether that changes any.
    pub(crate) fn confirm_unit(&mut self, column: &str) -> bool {
        let votes = self.survey.votes(column);
        if let Some((conventions, _)) = self.decided.get_mut(column)
            && let Unit::Doubted(unit) = conventions.unit
            && !votes.is_mixed(unit)
        {
            conventions.unit = Unit::Shown(unit);
            return votes.dissent(unit) > 0;
        }
        false
    }

    /// The units that were inferred and used, by column.
    pub(crate) fn inferred_units(&self) -> BTreeMap<String, TimestampUnit> {
        let shown = |(name, (conventions, _)): (&String, &(Conventions, _))| match conventions.unit {
            Unit::Shown(unit) | Unit::Doubted(unit) => Some((name.clone(), unit)),
            _ => None,
        };
        self.decided.iter().filter_map(shown).collect()
    }

    /// A sentence for each choice that was made. They contain no values.
    pub(crate) fn notes(&self) -> Vec<String> {
        let inferred = self.decided.iter().flat_map(|(column, (conventions, notation))| {
            let choices = describe(conventions, *notation, self.shared_votes(column));
            choices.into_iter().map(move |choice| (column, choice))
        });
        let reports = self.reports.iter();
        let reports = reports.flat_map(|(column, all)| all.iter().map(move |it| (column, (*it).to_owned())));
        let notes = inferred.chain(reports);
        notes
            .map(|(column, choice)| format!("column `{column}`: {choice}"))
            .collect()
    }

    fn given(&self, column: &str) -> &Conventions {
        self.given.get(column).unwrap_or(&self.base)
    }

    fn is_row_time(&self, column: &str) -> bool {
        column == EVENT_TIME || column == CREATED_TIME || self.row_time.as_deref() == Some(column)
    }

    /// Whether each recent number of a column is read in its own unit.
    fn has_own_units(&self, column: &str) -> bool {
        self.is_row_time(column)
            && (self.origin == Origin::Messages || !self.survey.votes(column).may_be_historical())
    }

    /// The votes of the numbers that are read in the unit of their column.
    fn shared_votes(&self, column: &str) -> UnitVotes {
        let votes = self.survey.votes(column);
        if self.has_own_units(column) { votes.without_recent() } else { votes }
    }

    /// The unit of a recent row time, unless options or the rest of its column decide it.
    fn own_unit(&mut self, column: &str, text: &str) -> Option<TimestampUnit> {
        if !self.is_row_time(column) || self.given(column).settle(Ambiguity::Unit) {
            return None;
        }
        let own = Number::new(text)?.recent_unit()?;
        let shared = self.decide(column, Notation::Time).unit;
        if !self.has_own_units(column) {
            return None;
        }
        if self.origin == Origin::Messages {
            // A batch surveys only the cells that it could not read.
            self.survey.observe(column, text, Some(DataType::Timestamp));
        }
        if shared != Unit::Shown(own) && shared != Unit::Doubted(own) {
            self.column(column).report(OWN_UNITS);
        }
        Some(own)
    }

    /// The conventions of a column. The evidence so far decides them, if none has yet.
    pub(crate) fn decide(&mut self, column: &str, notation: Notation) -> &Conventions {
        if let Phase::Pending(surveyor) = &self.phase {
            (self.survey, self.phase) = match surveyor() {
                Ok(survey) => (survey, Phase::Reading),
                Err(error) => (Survey::default(), Phase::Failed(error)),
            };
        }
        if !self.decided.contains_key(column) {
            let conventions = self.survey.conventions(column, self.given(column));
            self.decided.insert(column.to_owned(), (conventions, notation));
        }
        &self.decided[column].0
    }
}

impl ColumnParser<'_> {
    /// Parses a text cell.
    pub(crate) fn text(&mut self, text: &str, target: Option<DataType>) -> Result<Value, String> {
        self.parser.parse(self.name, text, target)
    }

    /// Converts a typed number that has been formatted with a decimal dot.
    pub(crate) fn number(&mut self, text: &str, target: Option<DataType>) -> Result<Value, String> {
        match target {
            Some(DataType::Timestamp | DataType::Date) => self.text(text, target),
            Some(target @ DataType::Bytes) => {
                Err(cell::format_error(text, &cell::mismatch("a number", target)))
            }
            _ => cell::parse_with(text, target, &Conventions::CANONICAL),
        }
    }

    /// The conventions that options set.
    pub(crate) fn given(&self) -> &Conventions {
        self.parser.given(self.name)
    }

    /// Where the cells come from.
    pub(crate) const fn origin(&self) -> Origin {
        self.parser.origin
    }

    /// Adds a note.
    pub(crate) fn report(&mut self, choice: &'static str) {
        match self.parser.reports.get_mut(self.name) {
            Some(known) => drop(known.insert(choice)),
            None => drop(self.parser.reports.insert(self.name.to_owned(), [choice].into())),
        }
    }
}

/// The inferred conventions other than the decimal dot, each with the option that sets it.
fn describe(conventions: &Conventions, notation: Notation, votes: UnitVotes) -> Vec<String> {
    let mut choices = Vec::new();
    if let Decimal::Shown(DecimalSeparator::Comma) | Decimal::Suggested(DecimalSeparator::Comma) =
        conventions.decimal
        && notation == Notation::Number
    {
        choices.push("numbers are read with a decimal comma (`decimal_separator`: comma)".to_owned());
    }
    if let Dates::Shown(order, _) = conventions.dates {
        let (first, name) = match order {
            DateOrder::DayFirst => ("day", "dmy"),
            DateOrder::MonthFirst => ("month", "mdy"),
        };
        choices.push(format!(
            "dates are read with the {first} first (`date_order`: {name})"
        ));
    }
    if let Unit::Shown(unit) | Unit::Doubted(unit) = conventions.unit {
        let description = unit.description();
        let name = unit.name();
        let dissent = match votes.dissent(unit) {
            0 => String::new(),
            _ if conventions.unit == Unit::Doubted(unit) => {
                ", but many suggest another unit, and are now rejected".to_owned()
            }
            count => format!(", including {count} with the digit count of another unit"),
        };
        choices.push(format!(
            "numbers are read as {description} (`timestamp_unit`: {name}){dissent}"
        ));
    }
    choices
}
