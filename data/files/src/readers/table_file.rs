//! Reads the rows of a tabular file of any supported format, in batches that are bounded in rows and bytes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_values::Value;
use parquet::file::metadata::ParquetMetaDataReader;

use crate::batch::Batch;
use crate::error::FileReadError;
use crate::options::{FileFormat, ReadOptions};
use crate::parsing::cell_parser::CellParser;
use crate::parsing::conventions::Survey;
use crate::readers::columnar::ParquetRowReader;
use crate::readers::constants::Constants;
use crate::readers::delimited::DelimitedReader;
use crate::readers::format::{NO_COLUMNS, detect_format, is_blank, read_head};
use crate::readers::json_rows::JsonRowReader;
use crate::readers::read_state::{Capacity, RawRows, ReadState};
use crate::readers::renames::UnmatchedRenames;
use crate::readers::selection::ColumnSelection;
use crate::readers::text_stream::{RECORD_BYTES_MAX, decoded_bytes_max};
use crate::readers::workbook::{Extracted, Workbook};
use crate::upload::row_filter::EVENT_TIME;

/// The memory for a reader's buffers and for a row's location.
const BUFFER_BYTES: u64 = 1 << 20;
const ROW_BYTES: u64 = 16;
/// A sheet's row is held as bytes, as values and as raw cells.
const SHEET_ROW_COPIES: u64 = 3;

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
        let text_bytes = decoded_bytes_max(&file).min(RECORD_BYTES_MAX as u64);
        let input = match options.format.format {
            _ if is_in_table => Input::File(file, FileFormat::Parquet),
            _ if is_blank(&file) => Input::Empty,
            Some(format) => Input::File(file, format),
            None => {
                let head = read_head(&file).map_err(|error| FileReadError::corrupt(&error))?;
                Input::File(file, detect_format(path, &head)?)
            }
        };
        let constants = Constants::new(&options, &selection)?;
        let raw_rows = match options.keep_raw {
            false => RawRows::None,
            true if constants.provides(EVENT_TIME) => RawRows::Invalid,
            true => RawRows::InvalidOrUntimed,
        };
        let (source, state) = input.start(selection, &options, raw_rows)?;
        // A text record is held as bytes and as values.
        let reader_bytes = match &source {
            Source::Parquet(source) => source.memory_bytes(),
            Source::Delimited(_) | Source::Json(_) => 2 * text_bytes,
            Source::Workbook(_) | Source::Sheet(_) | Source::Empty => 0,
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
            Source::Empty => Some(0),
            Source::Delimited(_) | Source::Json(_) | Source::Workbook(_) | Source::Sheet(_) => None,
        }
    }

    pub fn is_parquet(&self) -> bool {
        matches!(self.source, Source::Parquet(_))
    }

    /// An estimate of the peak memory of reading, including one batch, in bytes. While the file [is packed](Self::is_packed), it
    /// is the memory of [`Self::unpack`] instead.
    pub fn memory_bytes(&self) -> u64 {
        if let Source::Workbook(workbook) = &self.source {
            return workbook.memory_bytes().saturating_add(BUFFER_BYTES);
        }
        let columns = self.state.selection.types.len().max(1);
        let row_bytes = ROW_BYTES + (columns * size_of::<Value>()) as u64;
        let values = row_bytes.saturating_mul(self.options.batch_rows as u64);
        let parts = [self.reader_bytes, values, self.options.batch_bytes as u64];
        parts.into_iter().fold(BUFFER_BYTES, u64::saturating_add)
    }

    /// Whether it is a workbook whose sheet is not extracted yet, so that the size of its rows is not known.
    pub const fn is_packed(&self) -> bool {
        matches!(self.source, Source::Workbook(_))
    }

    /// Extracts the sheet of a packed file now instead of at the first read, which still reports any error.
    pub fn unpack(&mut self) {
        if let Source::Workbook(workbook) = &self.source {
            let sheet = workbook.extract(self.options.format.sheet.as_deref());
            self.reader_bytes = sheet
                .as_ref()
                .map_or(0, |sheet| SHEET_ROW_COPIES * sheet.row_bytes);
            self.source = Source::Sheet(sheet);
        }
    }

    /// Completes [`crate::skip_reason`] for a workbook. It must precede the first read.
    pub fn sheet_skip_reason(&mut self) -> Option<String> {
        match self.open_sheet() {
            Ok(true) if self.lacks_selected_columns() => Some(NO_COLUMNS.to_owned()),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        }
    }

    /// The next rows, or `None` at the end.
    ///
    /// # Errors
    /// If the file is corrupt, exceeds a limit, or has neither a header nor rows. Invalid rows and values are reported in the batch.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, FileReadError> {
        let next = self.read_batch().map_err(|cause| with_path(&self.path, cause))?;
        if let Source::Delimited(source) = &self.source {
            let checked = source.check_header(&self.state.selection);
            checked.map_err(|cause| with_path(&self.path, cause))?;
        }
        Ok((next.rows() + next.bad_rows.len() > 0).then_some(next))
    }

    /// Whether the latest batch ended at the byte limit, before the row limit.
    pub const fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// The names in the header. A workbook has none before its first batch.
    pub(crate) fn file_columns(&self) -> &[String] {
        self.source.file_columns()
    }

    /// The file's columns and partition columns that are not read. For JSON, those of the latest object.
    pub fn ignored_columns(&self) -> Vec<String> {
        let file_columns = self.source.file_columns();
        let selection = &self.state.selection;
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

    /// The Arrow schema metadata with which a node reads the values of the batches so far as this reader has.
    pub fn conventions(&self) -> Vec<(String, String)> {
        crate::converter::metadata(&self.options.format, self.state.parser.survey())
    }

    /// The [warnings](Self::warnings) about inferred conventions and other choices of the conversion.
    pub fn choices(&self) -> Vec<String> {
        self.state.parser.notes()
    }

    /// Notes on input skipped so far, one sentence per kind. They include the [warnings](Self::warnings).
    pub fn notes(&self) -> Vec<String> {
        [
            self.state.notes.messages(),
            self.rename_warnings(),
            self.choices(),
        ]
        .concat()
    }

    /// The notes that say that values so far may be missing or not as intended. They quote no values.
    pub fn warnings(&self) -> Vec<String> {
        [
            self.state.notes.warning_messages(),
            self.rename_warnings(),
            self.choices(),
        ]
        .concat()
    }

    /// Whether the header or the first object has a selected column. An empty or packed file may have any.
    pub(crate) fn has_selected_columns(mut self) -> Result<bool, FileReadError> {
        if self.is_parquet() || self.is_packed() {
            return Ok(!self.lacks_selected_columns());
        }
        let batch = self.read_batch()?;
        let is_empty = batch.rows() + batch.bad_rows.len() == 0 && self.source.file_columns().is_empty();
        Ok(is_empty || !batch.names.is_empty())
    }

    /// Whether the file has columns, and none of them is read.
    fn lacks_selected_columns(&self) -> bool {
        let columns = self.source.file_columns();
        let selection = &self.state.selection;
        let is_selected = |names: Vec<Option<String>>| names.iter().any(Option::is_some);
        !columns.is_empty()
            && !selection.names(columns).is_ok_and(is_selected)
            && !columns.iter().any(|name| selection.renames_from(name))
    }

    fn rename_warnings(&self) -> Vec<String> {
        let in_columns = |columns: &[String]| {
            let mut unmatched = UnmatchedRenames::new(&self.state.selection);
            unmatched.see_columns(columns);
            (!columns.is_empty()).then_some(unmatched)
        };
        let unmatched = match &self.source {
            Source::Json(source) => source.unmatched_renames().cloned(),
            Source::Parquet(source) => in_columns(&source.selectable),
            source => in_columns(source.file_columns()),
        };
        let Some(mut unmatched) = unmatched else {
            return Vec::new();
        };
        let partitions = self.options.constants.iter().map(|(name, _)| name.clone());
        unmatched.see_columns(&partitions.collect::<Vec<_>>());
        unmatched.warnings()
    }

    /// Reads the header of a workbook's sheet. Returns `false` for any other file, and if that was done before.
    fn open_sheet(&mut self) -> Result<bool, FileReadError> {
        self.unpack();
        let Source::Sheet(sheet) = &self.source else {
            return Ok(false);
        };
        let Extracted { file, warning, .. } = sheet.as_ref().map_err(Clone::clone)?;
        let (input, warning) = if is_blank(file) {
            (Input::Empty, warning.clone())
        } else {
            (Input::Sheet(Arc::clone(file)), warning.clone())
        };
        let selection = self.state.selection.clone();
        let raw_rows = self.state.raw_rows;
        (self.source, self.state) = input.start(selection, &self.options, raw_rows)?;
        self.state.notes.warnings.extend(warning);
        Ok(true)
    }

    fn read_batch(&mut self) -> Result<Batch, FileReadError> {
        self.open_sheet()?;
        let mut capacity = Capacity::new(self.options.batch_rows, self.options.batch_bytes);
        let mut batch = self.source.next_batch(&mut self.state, &mut capacity)?;
        self.state.parser.check()?;
        self.is_cut = capacity.is_cut();
        // Partition values cannot be invalid for a file without rows.
        if batch.rows() + batch.bad_rows.len() == 0 {
            return Ok(batch);
        }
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

/// Whether a Parquet file's footer is readable and counts no rows.
fn has_no_rows(file: &File) -> bool {
    let footer = ParquetMetaDataReader::new().parse_and_finish(file);
    footer.is_ok_and(|footer| {
        footer.file_metadata().num_rows() == 0
            && footer.row_groups().iter().all(|group| group.num_rows() == 0)
    })
}

/// Data that can be read more than once.
#[derive(Clone)]
enum Input {
    File(Arc<File>, FileFormat),
    /// The cells that [`Workbook::extract`] has written.
    Sheet(Arc<File>),
    /// A file or sheet without even a header.
    Empty,
}

impl Input {
    /// Starts the pass that yields rows.
    fn start(
        self,
        selection: ColumnSelection,
        options: &ReadOptions,
        raw_rows: RawRows,
    ) -> Result<(Source, ReadState), FileReadError> {
        let input = self.clone();
        let surveyed = selection.with_evidence();
        let survey_options = options.clone();
        let surveyor = Arc::new(move || input.survey(surveyed.clone(), &survey_options));
        let parser = CellParser::for_file(&options.format, surveyor);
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
                match ParquetRowReader::open(file, &state.selection, options) {
                    Ok(source) => Source::Parquet(Box::new(source)),
                    // Writers guess the column types of an empty table.
                    Err(_) if has_no_rows(file) => Source::Empty,
                    Err(error) => return Err(error),
                }
            }
            Self::Empty => Source::Empty,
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
    /// The outcome of that, until its header is read.
    Sheet(Result<Extracted, FileReadError>),
    Empty,
}

impl Source {
    /// Reads rows until `capacity` is full or the file ends.
    fn next_batch(&mut self, state: &mut ReadState, capacity: &mut Capacity) -> Result<Batch, FileReadError> {
        match self {
            Self::Parquet(source) => source.next_batch(&mut state.parser, capacity),
            Self::Delimited(source) => source.next_batch(state, capacity),
            Self::Json(source) => source.next_batch(state, capacity),
            Self::Workbook(_) | Self::Sheet(_) | Self::Empty => Ok(Batch::default()),
        }
    }

    fn file_columns(&self) -> &[String] {
        match self {
            Self::Parquet(source) => &source.file_columns,
            Self::Delimited(source) => &source.file_columns,
            Self::Json(source) => source.file_columns(),
            Self::Workbook(_) | Self::Sheet(_) | Self::Empty => &[],
        }
    }
}
