//! The temporary form of a sheet: comma-separated text with one record per non-empty row, whose last cell is the row number.
//!
//! Dates and booleans are written as unambiguous text. Other typed cells start with a byte that UTF-8 never contains, and a tag.

use covey_values::DataType;
use csv::ByteRecord;
use serde_json::Value as Json;

use super::number_format::Shown;
use crate::parsing::{cell, number};

const MARKER: u8 = 0xff;
const NUMBER: u8 = b'n';
/// A number, a space, and the text that its format shows. The text is empty if it is not known.
const PADDED: u8 = b'p';
const ERROR: u8 = b'e';
const UNCALCULATED: u8 = b'u';
/// A formula's zero that may be a placeholder.
const ZERO: u8 = b'z';
/// A copy of the first cell of a merged range follows.
const MERGED: u8 = b'm';
/// A cell of a merged range, outside its first column.
const COVERED: u8 = b'c';
/// Excel's limit.
const DIGITS_MAX: usize = 15;

const MERGED_WARNING: &str = "merged cells given the value of their first row";
const COVERED_WARNING: &str = "cells merged with a column to their left read as empty";
const PADDED_WARNING: &str = "numbers read as their zero-padded format shows them";
const ZERO_WARNING: &str = "formulas read as their stored 0, which may be uncalculated";

/// What a cell holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CellKind {
    /// Text, which follows the conventions of its column.
    Text,
    /// A number with a decimal dot.
    Number,
    /// An error value such as `#DIV/0!`.
    Error,
    /// A formula without a result.
    Uncalculated,
    /// A number whose text with leading zeros is not known.
    Unformattable,
}

/// A cell as it is read for a column type.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SheetCell<'a> {
    pub(crate) kind: CellKind,
    pub(crate) text: &'a [u8],
    /// Why the value may not be what its author meant.
    pub(crate) warning: Option<&'static str>,
}

/// Decodes a cell. Only a string column gets the leading zeros of a number format.
pub(crate) fn split_cell(bytes: &[u8], target: Option<DataType>) -> SheetCell<'_> {
    let (kind, text, warning) = match bytes {
        [MARKER, NUMBER, text @ ..] => (CellKind::Number, text, None),
        [MARKER, ERROR, text @ ..] => (CellKind::Error, text, None),
        [MARKER, UNCALCULATED] => (CellKind::Uncalculated, b"=".as_slice(), None),
        [MARKER, ZERO] if matches!(target, Some(DataType::Timestamp | DataType::Date)) => {
            (CellKind::Uncalculated, b"=".as_slice(), None)
        }
        [MARKER, ZERO] => (CellKind::Number, b"0".as_slice(), Some(ZERO_WARNING)),
        [MARKER, COVERED] => (CellKind::Text, b"".as_slice(), Some(COVERED_WARNING)),
        [MARKER, MERGED, first @ ..] => {
            let SheetCell { kind, text, .. } = split_cell(first, target);
            (kind, text, Some(MERGED_WARNING))
        }
        [MARKER, PADDED, both @ ..] => {
            let mut parts = both.splitn(2, |byte| *byte == b' ');
            match (parts.next().unwrap_or_default(), parts.next().unwrap_or_default()) {
                (number, _) if target != Some(DataType::String) => (CellKind::Number, number, None),
                (number, []) => (CellKind::Unformattable, number, None),
                (_, shown) => (CellKind::Text, shown, Some(PADDED_WARNING)),
            }
        }
        text => (CellKind::Text, text, None),
    };
    SheetCell { kind, text, warning }
}

/// Whether a cell is part of a merged range that starts in another cell.
pub(crate) fn is_merged(bytes: &[u8]) -> bool {
    matches!(bytes, [MARKER, MERGED | COVERED, ..])
}

/// Why a cell cannot be read as `target`, if that is the sheet's fault. All numbers are stored as floats, so a long integer has
/// lost digits.
pub(crate) fn cell_error(bytes: &[u8], target: Option<DataType>) -> Option<String> {
    let SheetCell { kind, text, .. } = split_cell(bytes, target);
    let error = |reason: &str| Some(cell::format_error(&String::from_utf8_lossy(text), reason));
    let needs_digits = matches!(target, Some(DataType::Int64 | DataType::String));
    match kind {
        CellKind::Uncalculated => Some(
            "the formula has no stored result, or only the placeholder 0; \
             recalculate the workbook in a spreadsheet and save it, or write values instead of formulas"
                .to_owned(),
        ),
        CellKind::Error => error("is an error value; correct the formula, or leave the cell empty"),
        CellKind::Unformattable => {
            error("has a number format with leading zeros that is not supported; store it as text")
        }
        CellKind::Number if needs_digits && is_rounded(text) => error(&number::lost_digits()),
        CellKind::Number | CellKind::Text => None,
    }
}

/// Returns the row number of a record, and leaves an empty cell in its place.
pub(crate) fn take_row_number(record: &mut ByteRecord) -> u64 {
    let last = record.iter().next_back().unwrap_or_default();
    let number = String::from_utf8_lossy(last).parse().unwrap_or(0);
    record.truncate(record.len().saturating_sub(1));
    record.push_field(b"");
    number
}

/// A number cell as JSON, unless it has lost digits.
pub(crate) fn exact_number(text: &str) -> Option<Json> {
    let number = serde_json::from_str(text).ok()?;
    if is_rounded(text.as_bytes()) {
        return None;
    }
    Some(number)
}

pub(super) fn number(value: f64) -> Vec<u8> {
    tagged(NUMBER, value.to_string().as_bytes())
}

pub(super) fn padded(value: f64, shown: &Shown) -> Vec<u8> {
    match shown {
        _ if is_rounded(value.to_string().as_bytes()) => number(value),
        Shown::Number => number(value),
        Shown::Text(text) => tagged(PADDED, format!("{value} {text}").as_bytes()),
        Shown::Unsupported => tagged(PADDED, format!("{value} ").as_bytes()),
    }
}

pub(super) fn error(text: &str) -> Vec<u8> {
    tagged(ERROR, text.as_bytes())
}

pub(super) fn uncalculated() -> Vec<u8> {
    vec![MARKER, UNCALCULATED]
}

pub(super) fn doubtful_zero() -> Vec<u8> {
    vec![MARKER, ZERO]
}

pub(super) fn merged(first: &[u8]) -> Vec<u8> {
    tagged(MERGED, first)
}

pub(super) fn covered() -> Vec<u8> {
    vec![MARKER, COVERED]
}

fn tagged(tag: u8, bytes: &[u8]) -> Vec<u8> {
    [[MARKER, tag].as_slice(), bytes].concat()
}

fn is_rounded(number: &[u8]) -> bool {
    let digits = number.strip_prefix(b"-").unwrap_or(number).iter();
    digits.take_while(|byte| byte.is_ascii_digit()).count() > DIGITS_MAX
}
