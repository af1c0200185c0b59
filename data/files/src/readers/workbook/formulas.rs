//! Distinguishes the stored results of formulas from placeholders. Covey does not calculate formulas.
//!
//! A library that cannot calculate either stores no result, or stores `0` and requests a calculation when the workbook is opened.
//! Its caller may supply the results, and a supplied `0` looks the same. So a zero counts as a result, with a warning, only if
//! another formula of its column has a supplied number.

use super::cells::{Cell, Content, Formula};
use super::grid::Grid;
use super::sheet;
use crate::FileReadError;

/// What the workbook says about the results of its formulas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoredResults {
    Calculated,
    /// It has `fullCalcOnLoad`.
    Provisional,
}

/// The formulas of one sheet.
pub(super) struct Formulas {
    results: StoredResults,
    columns: Vec<Column>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Column {
    /// The row after the latest array formula that covers it.
    array_end: u32,
    has_zero: bool,
    has_result: bool,
    /// Whether an earlier pass has found a result.
    trusts_zeros: bool,
}

impl Formulas {
    pub(super) const fn new(results: StoredResults) -> Self {
        Self {
            results,
            columns: Vec::new(),
        }
    }

    /// The encoding of a cell whose content is not certainly its value; `None` for any other cell.
    pub(super) fn check(
        &mut self,
        cell: &Cell<'_>,
        grid: &mut Grid,
    ) -> Result<Option<Vec<u8>>, FileReadError> {
        let array = match cell.formula {
            Some(Formula::Array(range)) if !range.is_one_cell() => Some(range),
            Some(Formula::Array(_) | Formula::Single) | None => None,
        };
        if cell.formula.is_some() && cell.content == Content::Empty {
            array.map_or(Ok(()), |range| grid.add_uncalculated(range))?;
            return Ok(Some(sheet::uncalculated()));
        }
        if self.results == StoredResults::Calculated {
            return Ok(None);
        }
        if let Some(range) = array {
            grid.charge(range.columns().len())?;
            for column in range.columns() {
                self.column(column).array_end = range.bottom.saturating_add(1);
            }
        }
        let column = self.column(cell.position.column);
        let is_calculated = cell.formula.is_some() || cell.position.row < column.array_end;
        match cell.content {
            Content::Number { text: "0", .. } if is_calculated => {
                column.has_zero = true;
                return Ok(Some(if column.trusts_zeros {
                    sheet::doubtful_zero()
                } else {
                    sheet::uncalculated()
                }));
            }
            // XlsxWriter takes one result for an array formula, and fills its other cells with zeros.
            Content::Number { .. } if is_calculated && array.is_none() => column.has_result = true,
            _ => {}
        }
        Ok(None)
    }

    /// Ends the first pass. Returns whether a second one would read any zero differently.
    pub(super) fn settle(&mut self) -> bool {
        for column in &mut self.columns {
            column.trusts_zeros = column.has_zero && column.has_result;
            column.array_end = 0;
        }
        self.columns.iter().any(|column| column.trusts_zeros)
    }

    fn column(&mut self, column: u16) -> &mut Column {
        let column = usize::from(column);
        if self.columns.len() <= column {
            self.columns.resize(column + 1, Column::default());
        }
        &mut self.columns[column]
    }
}
