//! Excel workbooks. One sheet is streamed to a temporary file, which is then read like a CSV file with typed cells.

mod archive;
pub(crate) mod sheet;

use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;

use calamine::{Reader as _, SheetType, SheetVisible, Xlsx};

use crate::FileReadError;
use archive::ExpandedSize;
use sheet::SheetWriter;

/// The maximum decompressed size of a workbook's XML, and of an extracted sheet.
const EXPANDED_BYTES_MAX: u64 = 1 << 30;
/// The memory per byte of the shared strings and styles, which are loaded whole.
const SHARED_FACTOR: u64 = 2;
/// The memory for the current row.
const ROW_BYTES: u64 = 4 << 20;

/// A workbook whose size is within the limit.
pub(crate) struct Workbook {
    file: Arc<File>,
    size: ExpandedSize,
}

impl Workbook {
    /// Checks the archive's directory, without decompressing anything.
    pub(crate) fn open(file: &Arc<File>) -> Result<Self, FileReadError> {
        let size = ExpandedSize::read(file)?;
        if size.total > EXPANDED_BYTES_MAX {
            return Err(too_large());
        }
        Ok(Self {
            file: Arc::clone(file),
            size,
        })
    }

    /// An estimate of the memory for [`Self::extract`], in bytes.
    pub(crate) const fn memory_bytes(&self) -> u64 {
        SHARED_FACTOR * self.size.shared + ROW_BYTES
    }

    /// Extracts the named sheet, or else the first visible one. Also returns a note if that leaves out other visible sheets.
    pub(crate) fn extract(&self, name: Option<&str>) -> Result<(File, Option<String>), FileReadError> {
        let file = File::try_clone(&self.file).map_err(|error| FileReadError::corrupt(&error))?;
        let mut workbook = Xlsx::new(BufReader::new(file)).map_err(|error| FileReadError::corrupt(&error))?;
        let (name, note) = choose(workbook.sheets_metadata(), name)?;
        let mut cells = workbook
            .worksheet_cells_reader(&name)
            .map_err(|error| FileReadError::corrupt(&error))?;
        let mut writer = SheetWriter::new()?;
        while let Some(cell) = cells
            .next_cell_with_formula_metadata()
            .map_err(|error| FileReadError::corrupt(&error))?
        {
            writer.add(&cell)?;
            if writer.bytes() > EXPANDED_BYTES_MAX {
                return Err(too_large());
            }
        }
        Ok((writer.finish()?, note))
    }
}

fn choose(
    sheets: &[calamine::Sheet],
    wanted: Option<&str>,
) -> Result<(String, Option<String>), FileReadError> {
    let worksheets = || sheets.iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
    let list = |sheets: &[&calamine::Sheet]| {
        let names: Vec<String> = sheets.iter().map(|sheet| format!("`{}`", sheet.name)).collect();
        names.join(", ")
    };
    let matching: Vec<&calamine::Sheet> = match wanted {
        // Excel compares sheet names without case.
        Some(name) => worksheets()
            .filter(|sheet| sheet.name.to_lowercase() == name.to_lowercase())
            .collect(),
        None => worksheets()
            .filter(|sheet| sheet.visible == SheetVisible::Visible)
            .collect(),
    };
    let Some((first, others)) = matching.split_first() else {
        let message = wanted.map_or_else(
            || "it has no visible sheet".to_owned(),
            |name| format!("it has no sheet `{name}`"),
        );
        let all: Vec<&calamine::Sheet> = worksheets().collect();
        return Err(FileReadError::new(
            message,
            format!("set `sheet` (--sheet) to one of {}", list(&all)),
        ));
    };
    let note = (!others.is_empty()).then(|| {
        format!(
            "sheet `{}` is read; skipped {} (choose with --sheet)",
            first.name,
            list(others)
        )
    });
    Ok((first.name.clone(), note))
}

fn too_large() -> FileReadError {
    FileReadError::new(
        format!("the workbook expands to more than {EXPANDED_BYTES_MAX} bytes"),
        "split it, or save the sheet as CSV",
    )
}
