//! Passes over staged files. Each reports its memory before every batch, which also lets the caller stop it.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use covey_values::Value;

use super::{LoadError, LoadProgress, LoadedColumn, StagedFiles};
use crate::readers::format::{is_blank, read_head};
use crate::{
    Batch, ColumnSelection, FileFormat, FileReadError, FormatOptions, ReadOptions, TableFile,
    UndeclaredColumns, detect_format, partition_values,
};

/// The limits of a batch.
const BATCH_VALUES_MAX: usize = 200_000;
const BATCH_ROWS_MAX: usize = 50_000;
/// Markers of a missing number that other routes reject. The Python client of release 0.4 read them as null.
const FORMER_MARKERS: [&str; 9] = [
    "n/a", "#NA", "#N/A N/A", "-nan", "-NaN", "1.#IND", "-1.#IND", "1.#QNAN", "-1.#QNAN",
];

/// Opens the files of a load, and reads their batches.
pub(super) struct Passes<'a> {
    files: &'a StagedFiles,
    format: &'a FormatOptions,
    report: &'a mut dyn FnMut(LoadProgress<'_>) -> Result<(), LoadError>,
    /// The memory of the current pass, and of what outlives it.
    reading_bytes: u64,
    held_bytes: u64,
}

/// One pass over one file.
pub(super) struct Pass {
    pub(super) path: String,
    pub(super) table: TableFile,
    /// The columns in which one of the [`FORMER_MARKERS`] was read as null.
    marked: BTreeSet<String>,
}

impl<'a> Passes<'a> {
    pub(super) fn new(
        files: &'a StagedFiles,
        format: &'a FormatOptions,
        report: &'a mut dyn FnMut(LoadProgress<'_>) -> Result<(), LoadError>,
    ) -> Self {
        Self {
            files,
            format,
            report,
            reading_bytes: 0,
            held_bytes: 0,
        }
    }

    /// The numbers of the files.
    pub(super) const fn files(&self) -> Range<usize> {
        0..self.files.count()
    }

    pub(super) fn path(&self, file: usize) -> &'a str {
        self.files.path(file)
    }

    pub(super) fn content(&self, file: usize) -> Result<File, FileReadError> {
        let opened = self.files.open(file);
        opened.map_err(|error| FileReadError::unreadable(Path::new(self.path(file)), &error))
    }

    /// A file's format; `None` if it is blank.
    pub(super) fn format(&self, file: usize) -> Result<Option<FileFormat>, FileReadError> {
        let content = Arc::new(self.content(file)?);
        if is_blank(&content) {
            return Ok(None);
        }
        if self.format.format.is_some() {
            return Ok(self.format.format);
        }
        let path = self.path(file);
        let head = read_head(&content).map_err(|error| FileReadError::unreadable(Path::new(path), &error))?;
        let detected = detect_format(Path::new(path), &head);
        detected.map(Some).map_err(|error| located(path, &error))
    }

    /// Starts a pass that includes the file's partition values.
    pub(super) fn open(&self, file: usize, selection: ColumnSelection) -> Result<Pass, FileReadError> {
        self.start(file, selection, partition_values(self.path(file)))
    }

    /// Starts a pass over the file's own columns.
    pub(super) fn open_own(&self, file: usize, selection: ColumnSelection) -> Result<Pass, FileReadError> {
        self.start(file, selection, Vec::new())
    }

    fn start(
        &self,
        file: usize,
        selection: ColumnSelection,
        constants: Vec<(String, Value)>,
    ) -> Result<Pass, FileReadError> {
        let columns = match selection.undeclared {
            UndeclaredColumns::KeepUpTo(count) => count,
            UndeclaredColumns::Keep | UndeclaredColumns::Ignore => selection.types.len(),
        };
        let options = ReadOptions {
            format: self.format.clone(),
            constants,
            ..ReadOptions::new((BATCH_VALUES_MAX / columns.max(1)).clamp(1, BATCH_ROWS_MAX))
        };
        let path = self.path(file);
        Ok(Pass {
            path: path.to_owned(),
            table: TableFile::from_file(self.content(file)?, Path::new(path), selection, options)?,
            marked: BTreeSet::new(),
        })
    }

    /// The next batch, which may have invalid rows and cells.
    pub(super) fn next_batch(&mut self, pass: &mut Pass) -> Result<Option<Batch>, LoadError> {
        if pass.table.is_packed() {
            self.reading_bytes = pass.table.memory_bytes();
            self.hold(self.held_bytes)?;
            pass.table.unpack();
        }
        self.reading_bytes = pass.table.memory_bytes();
        self.hold(self.held_bytes)?;
        let mut batch = pass.table.next_batch()?;
        if let Some(batch) = &mut batch {
            pass.clear_markers(batch);
        }
        Ok(batch)
    }

    /// The next batch. Fails for its first invalid row or cell.
    pub(super) fn next_valid(&mut self, pass: &mut Pass) -> Result<Option<Batch>, LoadError> {
        let Some(batch) = self.next_batch(pass)? else {
            return Ok(None);
        };
        let rows = batch.bad_rows.iter().map(|it| (it.location, None, &it.reason));
        let cells = batch.bad_cells.iter();
        let cells = cells.map(|it| (batch.locations[it.row], Some(&it.column), &it.reason));
        if let Some((location, column, reason)) = rows.chain(cells).min_by_key(|it| it.0.row) {
            let column = column
                .map(|name| format!("column `{name}`: "))
                .unwrap_or_default();
            let error = FileReadError::new(format!("{location}{column}{reason}"), "no row was used");
            return Err(pass.located(&error).into());
        }
        Ok(Some(batch))
    }

    /// Reports memory that is needed in addition to that of a pass.
    pub(super) fn hold(&mut self, bytes: u64) -> Result<(), LoadError> {
        self.held_bytes = bytes;
        (self.report)(LoadProgress::Memory(self.reading_bytes.saturating_add(bytes)))
    }

    /// Returns rows to the caller.
    pub(super) fn send(
        &mut self,
        columns: &[LoadedColumn],
        values: Vec<Vec<Value>>,
    ) -> Result<(), LoadError> {
        (self.report)(LoadProgress::Rows(columns, values))
    }
}

impl Pass {
    /// An error that names the file.
    pub(super) fn located(&self, error: &FileReadError) -> FileReadError {
        located(&self.path, error)
    }

    /// What was skipped or chosen so far.
    pub(super) fn warnings(&self) -> Vec<String> {
        let marked = self.marked.iter();
        let marked = marked.map(|name| format!("column `{name}`: markers such as `n/a` are read as missing"));
        self.table.notes().into_iter().chain(marked).collect()
    }

    fn clear_markers(&mut self, batch: &mut Batch) {
        for cell in std::mem::take(&mut batch.bad_cells) {
            let position = batch.names.iter().position(|name| *name == cell.column);
            let value = position.map(|position| &mut batch.columns[position][cell.row]);
            match value {
                Some(value) if matches!(&*value, Value::String(text) if is_former_marker(text)) => {
                    *value = Value::Null;
                    self.marked.insert(cell.column);
                }
                _ => batch.bad_cells.push(cell),
            }
        }
    }
}

/// An error that names its file.
pub(super) fn located(path: &str, error: &FileReadError) -> FileReadError {
    FileReadError::new(format!("file `{path}`: {}", error.message), error.hint.clone())
}

pub(super) fn is_former_marker(text: &str) -> bool {
    FORMER_MARKERS.contains(&text.trim())
}
