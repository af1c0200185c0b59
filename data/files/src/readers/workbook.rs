//! Excel workbooks. One sheet is streamed to a temporary file, which is then read like a CSV file with typed cells.
//!
//! Invariant: extraction stays within [`Workbook::memory_bytes`], which is known before anything is decompressed.

mod archive;
mod cells;
mod formulas;
mod grid;
mod number_format;
mod package;
pub(crate) mod sheet;
mod strings;
mod styles;
mod xml;

use std::fs::File;
use std::sync::Arc;

use crate::FileReadError;
use crate::readers::text_stream::RECORD_BYTES_MAX;
use archive::Archive;
use cells::{CellReader, Content, Item};
use formulas::Formulas;
use grid::{Grid, Range};
use package::Package;
use strings::SharedStrings;
use styles::Styles;

/// The maximum decompressed size of a workbook's XML, and of an extracted sheet.
const EXPANDED_BYTES_MAX: u64 = 1 << 30;
/// The maximum number of merged ranges in a sheet.
const MERGES_MAX: usize = 1 << 20;
/// The memory per byte of the shared strings and styles, which are loaded whole.
const SHARED_FACTOR: u64 = 2;
/// The memory for the sheet names, the number formats and the state of each column.
const FIXED_BYTES: u64 = 6 << 20;
/// The copies of one XML text that the parser holds.
const TEXT_COPIES: u64 = 4;

/// A workbook whose size is within the limit.
pub(crate) struct Workbook {
    archive: Archive,
}

/// An extracted sheet, in the form that [`sheet`] describes.
pub(crate) struct Extracted {
    pub(crate) file: Arc<File>,
    /// The size of its largest row.
    pub(crate) row_bytes: u64,
    /// A warning that other visible sheets are left out.
    pub(crate) warning: Option<String>,
}

/// The parts that a sheet's cells refer to.
struct Shared {
    strings: SharedStrings,
    styles: Styles,
}

impl Workbook {
    /// Checks the archive's directory, without decompressing anything.
    pub(crate) fn open(file: &Arc<File>) -> Result<Self, FileReadError> {
        let archive = Archive::open(file)?;
        if archive.expanded_bytes(|name| !name.contains("media/")) > EXPANDED_BYTES_MAX {
            return Err(too_large());
        }
        Ok(Self { archive })
    }

    /// An upper bound for the memory of [`Self::extract`], in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let is_shared = |name: &str| name.ends_with(strings::PART) || name.ends_with(styles::PART);
        let shared = self.archive.expanded_bytes(is_shared);
        // Only shared strings make a row larger than its XML.
        let xml = self.archive.largest_part_bytes();
        let row = match self.archive.expanded_bytes(|name| name.ends_with(strings::PART)) {
            0 => xml.min(RECORD_BYTES_MAX as u64),
            _ => RECORD_BYTES_MAX as u64,
        };
        let text = TEXT_COPIES * xml.min(xml::TEXT_BYTES_MAX as u64);
        let merges = xml.min((MERGES_MAX * size_of::<Range>()) as u64);
        let parts = [
            shared.saturating_mul(SHARED_FACTOR),
            row + row.min(grid::SPANNING_BYTES_MAX as u64),
            text,
            merges,
        ];
        parts.into_iter().fold(FIXED_BYTES, u64::saturating_add)
    }

    /// Extracts the named sheet, or else the first visible one.
    pub(crate) fn extract(&self, name: Option<&str>) -> Result<Extracted, FileReadError> {
        let package = Package::read(&self.archive)?;
        let (part, warning) = package.choose(name)?;
        let shared = Shared {
            strings: SharedStrings::read(&self.archive, &package.directory)?,
            styles: Styles::read(&self.archive, &package.directory, package.dates)?,
        };
        let mut formulas = Formulas::new(package.results);
        let mut merges = Vec::new();
        let mut grid = self.scan(
            &part,
            &shared,
            &mut formulas,
            Grid::new(Vec::new())?,
            Some(&mut merges),
        )?;
        // Merged ranges follow the cells, and the meaning of a formula's zero depends on its whole column.
        if formulas.settle() || !merges.is_empty() {
            drop(grid);
            grid = self.scan(&part, &shared, &mut formulas, Grid::new(merges)?, None)?;
        }
        let (file, row_bytes) = grid.finish()?;
        Ok(Extracted {
            file: Arc::new(file),
            row_bytes,
            warning,
        })
    }

    /// Writes the cells of a sheet to `grid`, and collects its merged ranges.
    fn scan(
        &self,
        part: &str,
        shared: &Shared,
        formulas: &mut Formulas,
        mut grid: Grid,
        mut merges: Option<&mut Vec<Range>>,
    ) -> Result<Grid, FileReadError> {
        let mut reader = CellReader::new(xml::Xml::require(&self.archive, part)?);
        while let Some(item) = reader.next()? {
            match (item, &mut merges) {
                (Item::Cell(cell), _) => {
                    grid.move_to(cell.position.row)?;
                    let encoded = match formulas.check(&cell, &mut grid)? {
                        Some(placeholder) => placeholder,
                        None => shared.encode(cell.content)?,
                    };
                    grid.set(cell.position.column, encoded)?;
                }
                (Item::Merge(_), Some(merges)) if merges.len() == MERGES_MAX => {
                    let message = format!("the sheet has more than {MERGES_MAX} merged ranges");
                    return Err(FileReadError::new(message, "unmerge its cells, or split it"));
                }
                (Item::Merge(range), Some(merges)) => merges.push(range),
                (Item::Merge(_), None) => {}
            }
        }
        Ok(grid)
    }
}

impl Shared {
    fn encode(&self, content: Content<'_>) -> Result<Vec<u8>, FileReadError> {
        Ok(match content {
            // `#N/A` is the spreadsheet's missing value.
            Content::Empty | Content::Error("#N/A") => Vec::new(),
            Content::Error(error) => sheet::error(error),
            Content::Text(text) => text.as_bytes().to_vec(),
            Content::SharedText(index) => self.strings.get(index)?.as_bytes().to_vec(),
            Content::Number { value, style, .. } => self.styles.encode(value, style),
        })
    }
}

fn too_large() -> FileReadError {
    FileReadError::new(
        format!("the workbook expands to more than {EXPANDED_BYTES_MAX} bytes"),
        "split it, or save the sheet as CSV",
    )
}

fn corrupt(reason: impl std::fmt::Display) -> FileReadError {
    FileReadError::new(
        format!("the workbook cannot be read: {reason}"),
        "write or copy it again, and check that it opens elsewhere",
    )
}
