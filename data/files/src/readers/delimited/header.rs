//! Detects the delimiter and the header line, by choosing those that match the most expected column names.

use std::fs::File;
use std::io::Read as _;
use std::sync::Arc;

use super::Layout;
use super::records::Dialect;
use crate::FileReadError;
use crate::options::Escape;
use crate::readers::selection::ColumnSelection;
use crate::readers::text_stream;

/// Limits on the search for the header line, from the start of the file.
const HEAD_BYTES: u64 = 256 << 10;
const HEAD_LINES: usize = 30;

/// A candidate delimiter and header line.
pub(super) struct Header {
    pub(super) dialect: Dialect,
    /// The position of the header line among the records.
    pub(super) index: usize,
    matched: usize,
    cells: usize,
}

impl Header {
    /// Finds the best header line for any of the delimiters.
    pub(super) fn find(
        file: &Arc<File>,
        delimiters: &[u8],
        escape: Option<Escape>,
        layout: Layout,
        selection: &ColumnSelection,
    ) -> Result<Self, FileReadError> {
        let mut head = Vec::new();
        let read = text_stream::open(file)?.take(HEAD_BYTES).read_to_end(&mut head);
        read.map_err(|error| FileReadError::corrupt(&error))?;
        let is_cr_only = !head.contains(&b'\n') && head.contains(&b'\r');
        let candidates = delimiters.iter().filter_map(|&delimiter| {
            let dialect = Dialect {
                delimiter,
                line_end: if is_cr_only { b'\r' } else { b'\n' },
                escape,
            };
            Self::in_dialect(&head, dialect, layout, selection)
        });
        // Ties go to the first candidate.
        let best = candidates.reduce(|best, next| {
            if (next.matched, next.cells) > (best.matched, best.cells) {
                next
            } else {
                best
            }
        });
        best.ok_or_else(|| {
            FileReadError::new(
                "the file has no header line near its start",
                "remove the blank lines above the header",
            )
        })
    }

    fn in_dialect(
        head: &[u8],
        dialect: Dialect,
        layout: Layout,
        selection: &ColumnSelection,
    ) -> Option<Self> {
        let records = dialect.parser(head).into_byte_records();
        let mut best: Option<Self> = None;
        for (index, record) in records.map_while(Result::ok).take(HEAD_LINES).enumerate() {
            let cells: Vec<String> = record.iter().map(|cell| layout.text(cell).into_owned()).collect();
            if cells.iter().all(|cell| cell.trim().is_empty()) {
                continue;
            }
            let matched = selection.count_known(&cells);
            if best.as_ref().is_none_or(|best| matched > best.matched) {
                best = Some(Self {
                    dialect,
                    index,
                    matched,
                    cells: cells.len(),
                });
            }
        }
        best
    }
}
