//! Streams the cells and merged ranges of a worksheet. The sheet's declared dimensions are never used.

use std::borrow::Cow;

use super::corrupt;
use super::grid::{COLUMNS_MAX, Position, Range};
use super::strings::{read_string, unescape};
use super::xml::{Scope, Xml};
use crate::FileReadError;
use crate::parsing::cell::format_error;

/// The next thing in a worksheet.
pub(super) enum Item<'a> {
    Cell(Cell<'a>),
    Merge(Range),
}

/// A cell as it is stored.
pub(super) struct Cell<'a> {
    pub(super) position: Position,
    pub(super) content: Content<'a>,
    pub(super) formula: Option<Formula>,
}

/// A cell's value, or the stored result of its formula.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Content<'a> {
    Empty,
    /// A string, a boolean or an ISO date.
    Text(&'a str),
    SharedText(usize),
    Number {
        value: f64,
        /// The number as it is written.
        text: &'a str,
        style: Option<usize>,
    },
    Error(&'a str),
}

/// The cells that a formula fills.
#[derive(Debug, Clone, Copy)]
pub(super) enum Formula {
    Single,
    /// Only the first cell has the formula.
    Array(Range),
}

/// One pass over a worksheet.
pub(super) struct CellReader {
    xml: Xml,
    /// The element with the rows, while it is open.
    rows: Option<Scope>,
    /// Whether that element has ended. Even an empty sheet has it.
    has_rows_element: bool,
    /// The position of a row and of a cell that do not state their own.
    next_row: u32,
    next_cell: Position,
    text: String,
}

/// The `t` attribute of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CellType {
    /// A number, or else a string.
    Unstated,
    Number,
    Shared,
    Inline,
    /// The string result of a formula.
    String,
    Boolean,
    Date,
    Error,
}

impl CellReader {
    pub(super) fn new(xml: Xml) -> Self {
        Self {
            xml,
            rows: None,
            has_rows_element: false,
            next_row: 0,
            next_cell: Position { row: 0, column: 0 },
            text: String::new(),
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Item<'_>>, FileReadError> {
        loop {
            if !self.xml.next_in(self.rows.unwrap_or(Scope::DOCUMENT))? {
                match self.rows.take() {
                    Some(_) => self.has_rows_element = true,
                    None if self.has_rows_element => return Ok(None),
                    None => return Err(corrupt("its sheet has no `sheetData`")),
                }
                continue;
            }
            match (self.xml.name(), self.rows.is_some()) {
                ("c", true) => return Ok(Some(Item::Cell(self.cell()?))),
                ("row", true) => {
                    let [number] = self.xml.attributes(["r"])?;
                    let row = number.map_or(Ok(self.next_row), |number| parse_row(&number))?;
                    self.next_cell = Position { row, column: 0 };
                    self.next_row = row.saturating_add(1);
                }
                ("sheetData", false) => self.rows = Some(self.xml.scope()),
                ("mergeCell", false) => {
                    if let [Some(range)] = self.xml.attributes(["ref"])? {
                        return Ok(Some(Item::Merge(parse_range(&range)?)));
                    }
                }
                _ => {}
            }
        }
    }

    fn cell(&mut self) -> Result<Cell<'_>, FileReadError> {
        let [reference, style, kind] = self.xml.attributes(["r", "s", "t"])?;
        let position = reference.map_or(Ok(self.next_cell), |text| parse_position(&text))?;
        let style = style.and_then(|style| style.trim().parse().ok());
        let mut kind = CellType::parse(kind.as_deref())?;
        self.next_cell.column = position.column.saturating_add(1);
        let scope = self.xml.scope();
        let mut formula = None;
        let mut has_value = false;
        self.text.clear();
        while self.xml.next_in(scope)? {
            match self.xml.name() {
                "v" if kind != CellType::Inline => {
                    has_value = true;
                    self.xml.read_text(&mut self.text)?;
                }
                "is" => {
                    kind = CellType::Inline;
                    has_value = true;
                    self.text.clear();
                    read_string(&mut self.xml, &mut self.text)?;
                }
                "f" => {
                    formula = Some(match self.xml.attributes(["t", "ref"])? {
                        [Some(kind), Some(range)] if kind == "array" || kind == "dataTable" => {
                            Formula::Array(parse_range(&range)?)
                        }
                        _ => Formula::Single,
                    });
                }
                _ => self.xml.skip()?,
            }
        }
        if kind == CellType::String
            && let Cow::Owned(unescaped) = unescape(&self.text)
        {
            self.text = unescaped;
        }
        Ok(Cell {
            position,
            content: if has_value {
                kind.content(&self.text, style, position)?
            } else {
                Content::Empty
            },
            formula,
        })
    }
}

impl CellType {
    fn parse(attribute: Option<&str>) -> Result<Self, FileReadError> {
        Ok(match attribute {
            None => Self::Unstated,
            Some("n") => Self::Number,
            Some("s") => Self::Shared,
            Some("inlineStr" | "is") => Self::Inline,
            Some("str") => Self::String,
            Some("b") => Self::Boolean,
            Some("d") => Self::Date,
            Some("e") => Self::Error,
            Some(other) => return Err(corrupt(format_error(other, "is not a cell type"))),
        })
    }

    fn content(self, text: &str, style: Option<usize>, at: Position) -> Result<Content<'_>, FileReadError> {
        let trimmed = text.trim_ascii();
        let invalid = || {
            corrupt(format!(
                "a cell of row {} contradicts its type",
                u64::from(at.row) + 1
            ))
        };
        Ok(match self {
            Self::Inline | Self::String => Content::Text(text),
            _ if trimmed.is_empty() => Content::Empty,
            Self::Date => Content::Text(text),
            Self::Error => Content::Error(trimmed),
            Self::Shared => Content::SharedText(trimmed.parse().map_err(|_| invalid())?),
            Self::Boolean if trimmed == "1" || trimmed.eq_ignore_ascii_case("true") => Content::Text("true"),
            Self::Boolean if trimmed == "0" || trimmed.eq_ignore_ascii_case("false") => {
                Content::Text("false")
            }
            Self::Boolean => return Err(invalid()),
            Self::Number | Self::Unstated => match trimmed.parse() {
                Ok(value) => Content::Number { value, text, style },
                Err(_) if self == Self::Unstated => Content::Text(text),
                Err(_) => return Err(invalid()),
            },
        })
    }
}

fn parse_row(number: &str) -> Result<u32, FileReadError> {
    let row = number.parse::<u32>().ok().and_then(|row| row.checked_sub(1));
    row.ok_or_else(|| corrupt(format_error(number, "is not a row number")))
}

/// Parses a reference such as `AB12`.
fn parse_position(reference: &str) -> Result<Position, FileReadError> {
    let reference = reference.trim_start_matches('$');
    let number = reference.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
    let mut letters = reference.bytes().take(reference.len() - number.len());
    let column = letters.try_fold(0_u16, |column, letter| {
        column
            .checked_mul(26)?
            .checked_add(u16::from(letter.to_ascii_uppercase() - b'A') + 1)
    });
    let column = column.and_then(|column| column.checked_sub(1));
    Ok(Position {
        column: column.ok_or_else(|| corrupt(format_error(reference, "is not a cell reference")))?,
        row: parse_row(number.trim_start_matches('$'))?,
    })
}

/// Parses a range such as `A1:B2`. Columns beyond the limit hold no values, so they are left out.
fn parse_range(range: &str) -> Result<Range, FileReadError> {
    let (first, last) = range.split_once(':').unwrap_or((range, range));
    let first = parse_position(first)?;
    let last = parse_position(last)?;
    Ok(Range {
        top: first.row.min(last.row),
        bottom: first.row.max(last.row),
        left: first.column.min(last.column),
        right: first.column.max(last.column).min(COLUMNS_MAX - 1),
    })
}
