//! Reads the rows of a tabular file of any supported format, in batches that are bounded in rows and bytes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_state::Value;

use crate::batch::Batch;
use crate::cell_parser::CellParser;
use crate::columnar::ParquetRowReader;
use crate::constants::Constants;
use crate::conventions::{Conventions, Survey};
use crate::delimited::DelimitedReader;
use crate::error::FileReadError;
use crate::format::{detect_format, read_head};
use crate::json_rows::JsonRowReader;
use crate::options::{FileFormat, ReadOptions};
use crate::read_state::{Capacity, RawRows, ReadState};
use crate::row_filter::EVENT_TIME;
use crate::selection::ColumnSelection;
use crate::text_stream::{RECORD_BYTES_MAX, decoded_bytes_max};
use crate::workbook::Workbook;

/// The memory for a reader's buffers and for a row's location.
const BUFFER_BYTES: u64 = 1 << 20;
const ROW_BYTES: u64 = 16;

/// Reads a file in batches.
pub struct TableFile {
    path: PathBuf,
    options: ReadOptions,
    source: Source,
    state: ReadState,
    constants: Constants,
    /// The memory of the format's reader, without the batch.
    reader_bytes: u64,
    is_cut: bool,
}

impl TableFile {
    /// Opens a file with the default options.
    ///
    /// # Errors
    /// As [`Self::from_file`], or if the file cannot be opened.
    pub fn open(
        path: &Path,
        selection: ColumnSelection,
        rows_per_batch: usize,
    ) -> Result<Self, FileReadError> {
        let file = File::open(path).map_err(|error| FileReadError::unreadable(path, &error))?;
        Self::from_file(file, path, selection, ReadOptions::new(rows_per_batch))
    }

    /// Reads a regular file's header or metadata, but no rows. `path` is its name for messages and format detection.
    ///
    /// # Errors
    /// If its format is not supported, it is corrupt, or a selected column is ambiguous or has an unreadable type.
    pub fn from_file(
        file: File,
        path: &Path,
        selection: ColumnSelection,
        options: ReadOptions,
    ) -> Result<Self, FileReadError> {
        Self::from_shared(Arc::new(file), path, selection, options).map_err(|cause| with_path(path, cause))
    }

    /// Like [`Self::from_file`], but errors do not name the file.
    pub(crate) fn from_shared(
        file: Arc<File>,
        path: &Path,
        selection: ColumnSelection,
        options: ReadOptions,
    ) -> Result<Self, FileReadError> {
        let is_in_table = options.fields.is_some() || options.excluded.is_some();
        let format = match options.format.format {
            _ if is_in_table => FileFormat::Parquet,
            Some(format) => format,
            None => detect_format(
                path,
                &read_head(&file).map_err(|error| FileReadError::corrupt(&error))?,
            )?,
        };
        let constants = Constants::new(&options, &selection)?;
        let raw_rows = match options.keep_raw {
            false => RawRows::None,
            true if constants.provides(EVENT_TIME) => RawRows::Invalid,
            true => RawRows::InvalidOrUntimed,
        };
        let text_bytes = decoded_bytes_max(&file).min(RECORD_BYTES_MAX as u64);
        let (source, state) = Input::File(file, format).start(selection, &options, raw_rows)?;
        // A text record is held as bytes and as values.
        let reader_bytes = match &source {
            Source::Parquet(source) => source.memory_bytes(),
            Source::Workbook(source) => source.memory_bytes(),
            Source::Delimited(_) | Source::Json(_) => 2 * text_bytes,
        };
        Ok(Self {
            path: path.to_owned(),
            options,
            source,
            state,
            constants,
            reader_bytes,
            is_cut: false,
        })
    }

    /// The row count, if the file records it.
    pub fn rows(&self) -> Option<u64> {
        match &self.source {
            Source::Parquet(source) => source.rows,
            Source::Delimited(_) | Source::Json(_) | Source::Workbook(_) => None,
        }
    }

    /// Whether it is a Parquet file.
    pub fn is_parquet(&self) -> bool {
        matches!(self.source, Source::Parquet(_))
    }

    /// An estimate of the peak memory of reading, including one batch, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let columns = self.state.selection.types.len().max(1);
        let row_bytes = ROW_BYTES + (columns * size_of::<Value>()) as u64;
        let values = row_bytes.saturating_mul(self.options.batch_rows as u64);
        let parts = [self.reader_bytes, values, self.options.batch_bytes as u64];
        parts.into_iter().fold(BUFFER_BYTES, u64::saturating_add)
    }

    /// The next rows, or `None` at the end.
    ///
    /// # Errors
    /// If the file is corrupt or exceeds a limit. Invalid rows and values are reported in the batch.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, FileReadError> {
        let next = self.read_batch().map_err(|cause| with_path(&self.path, cause))?;
        Ok((next.rows() + next.bad_rows.len() > 0).then_some(next))
    }

    /// Whether the latest batch ended at the byte limit, before the row limit.
    pub const fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// The file's columns and partition columns that are not read. For JSON, those of the latest object.
    pub fn ignored_columns(&self) -> Vec<String> {
        let (file_columns, selection) = (self.source.file_columns(), &self.state.selection);
        let names = selection.names(file_columns).unwrap_or_default();
        let ignored = file_columns.iter().zip(names).filter(|(name, mapped)| {
            mapped.is_none() && !name.trim().is_empty() && !selection.renames_from(name)
        });
        let partitions = self
            .constants
            .ignored()
            .filter(|name| !file_columns.contains(name));
        ignored.map(|(name, _)| name).chain(partitions).cloned().collect()
    }

    /// Whether a column of the batches so far has a number or date that would be read differently without the rest of the file.
    pub fn needs_conventions(&self, column: &str) -> bool {
        self.state.parser.needs_conventions(column)
    }

    /// Notes on input skipped so far, one sentence per kind.
    pub fn notes(&self) -> Vec<String> {
        self.state.notes.messages()
    }

    /// Whether the header or the first object has a selected column.
    pub(crate) fn has_selected_columns(mut self) -> Result<bool, FileReadError> {
        if self.is_parquet() {
            return Ok(self.ignored_columns().len() < self.source.file_columns().len());
        }
        Ok(!self.read_batch()?.names.is_empty())
    }

    fn read_batch(&mut self) -> Result<Batch, FileReadError> {
        if let Source::Workbook(workbook) = &self.source {
            let (sheet, note) = workbook.extract(self.options.format.sheet.as_deref())?;
            let (selection, raw_rows) = (self.state.selection.clone(), self.state.raw_rows);
            (self.source, self.state) =
                Input::Sheet(Arc::new(sheet)).start(selection, &self.options, raw_rows)?;
            self.state.notes.general.extend(note);
        }
        let mut capacity = Capacity::new(self.options.batch_rows, self.options.batch_bytes);
        let mut batch = self.source.next_batch(&mut self.state, &mut capacity)?;
        self.state.parser.check()?;
        self.is_cut = capacity.is_cut();
        let file_columns = self.source.file_columns();
        self.constants
            .fill(&mut batch, file_columns, &mut self.state.notes)?;
        Ok(batch)
    }
}

fn with_path(path: &Path, cause: FileReadError) -> FileReadError {
    FileReadError::new(
        format!("file `{}`: {}", path.display(), cause.message),
        cause.hint,
    )
}

/// Data that can be read more than once.
#[derive(Clone)]
enum Input {
    File(Arc<File>, FileFormat),
    /// The cells that [`Workbook::extract`] has written.
    Sheet(Arc<File>),
}

impl Input {
    /// Starts the pass that yields rows.
    fn start(
        self,
        selection: ColumnSelection,
        options: &ReadOptions,
        raw_rows: RawRows,
    ) -> Result<(Source, ReadState), FileReadError> {
        let (input, surveyed, survey_options) = (self.clone(), selection.clone(), options.clone());
        let parser = CellParser::for_file(
            Conventions::UNKNOWN.with_options(&options.format),
            Box::new(move || input.survey(surveyed, &survey_options)),
        );
        let mut state = ReadState::new(selection, parser);
        state.raw_rows = raw_rows;
        Ok((self.open(&mut state, options)?, state))
    }

    fn survey(&self, selection: ColumnSelection, options: &ReadOptions) -> Result<Survey, FileReadError> {
        let mut state = ReadState::new(selection, CellParser::surveying());
        let mut source = self.open(&mut state, options)?;
        loop {
            let mut capacity = Capacity::new(options.batch_rows, options.batch_bytes);
            source.next_batch(&mut state, &mut capacity)?;
            if !capacity.is_full() {
                return Ok(state.parser.into_survey());
            }
        }
    }

    fn open(&self, state: &mut ReadState, options: &ReadOptions) -> Result<Source, FileReadError> {
        Ok(match self {
            Self::File(file, FileFormat::Parquet) => {
                Source::Parquet(Box::new(ParquetRowReader::open(file, &state.selection, options)?))
            }
            Self::File(file, FileFormat::Csv) => {
                Source::Delimited(Box::new(DelimitedReader::open(file, &options.format, state)?))
            }
            Self::File(file, FileFormat::Json) => {
                Source::Json(Box::new(JsonRowReader::open(file, &state.selection)?))
            }
            Self::File(file, FileFormat::Xlsx) => Source::Workbook(Workbook::open(file)?),
            Self::Sheet(file) => Source::Delimited(Box::new(DelimitedReader::open_sheet(file, state)?)),
        })
    }
}

enum Source {
    Parquet(Box<ParquetRowReader>),
    Delimited(Box<DelimitedReader>),
    Json(Box<JsonRowReader>),
    /// A workbook whose sheet is extracted when the first batch is read.
    Workbook(Workbook),
}

impl Source {
    /// Reads rows until `capacity` is full or the file ends.
    fn next_batch(&mut self, state: &mut ReadState, capacity: &mut Capacity) -> Result<Batch, FileReadError> {
        match self {
            Self::Parquet(source) => source.next_batch(&mut state.parser, capacity),
            Self::Delimited(source) => source.next_batch(state, capacity),
            Self::Json(source) => source.next_batch(state, capacity),
            Self::Workbook(_) => Ok(Batch::default()),
        }
    }

    fn file_columns(&self) -> &[String] {
        match self {
            Self::Parquet(source) => &source.file_columns,
            Self::Delimited(source) => &source.file_columns,
            Self::Json(source) => source.file_columns(),
            Self::Workbook(_) => &[],
        }
    }
}
