//! Detects a tabular file's format and reads its rows in batches.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;

use crate::batch::Batch;
use crate::error::FileReadError;
use crate::selection::ColumnSelection;
use crate::text_stream;

use crate::columnar::ParquetRowReader;
use crate::delimited::DelimitedReader;
use crate::json_rows::JsonRowReader;
use crate::notes::Notes;

/// The hint for an unsupported file format.
const FORMAT_HINT: &str = "use a .parquet, .csv, .tsv, .json or .jsonl file; save a spreadsheet as CSV UTF-8";

enum Source {
    Parquet(Box<ParquetRowReader>),
    Delimited(Box<DelimitedReader>),
    Json(Box<JsonRowReader>),
}

/// Reads a file in batches.
pub struct TableFile {
    source: Source,
    selection: ColumnSelection,
    rows_per_batch: usize,
    notes: Notes,
    /// Constant values for columns that the file lacks.
    constants: Batch,
}

impl TableFile {
    /// Opens a file, detecting its format from its magic bytes and extension.
    pub fn open(
        path: &Path,
        selection: ColumnSelection,
        rows_per_batch: usize,
    ) -> Result<Self, FileReadError> {
        let file = File::open(path).map_err(|error| FileReadError::unreadable(path, &error))?;
        Self::from_file(file, path, selection, rows_per_batch)
    }

    /// Like [`Self::open`], for a file that is already open.
    pub fn from_file(
        mut file: File,
        path: &Path,
        selection: ColumnSelection,
        rows_per_batch: usize,
    ) -> Result<Self, FileReadError> {
        let with_path = |cause: FileReadError| {
            FileReadError::new(
                format!("file `{}`: {}", path.display(), cause.message),
                cause.hint,
            )
        };
        let unreadable = |error| FileReadError::unreadable(path, &error);
        let mut magic = Vec::new();
        file.by_ref()
            .take(4)
            .read_to_end(&mut magic)
            .map_err(unreadable)?;
        file.rewind().map_err(unreadable)?;
        let mut notes = Notes::default();
        let source = match detect_format(path, &magic).map_err(with_path)? {
            FileFormat::Parquet => ParquetRowReader::open(file, &selection, rows_per_batch)
                .map(|reader| Source::Parquet(Box::new(reader))),
            FileFormat::Delimited => text_stream::open(file)
                .map_err(|error| FileReadError::corrupt(&error))
                .and_then(|stream| DelimitedReader::open(stream, &selection, &mut notes))
                .map(|reader| Source::Delimited(Box::new(reader))),
            FileFormat::Json => text_stream::open(file)
                .map_err(|error| FileReadError::corrupt(&error))
                .map(|stream| Source::Json(Box::new(JsonRowReader::open(stream)))),
        };
        Ok(Self {
            source: source.map_err(with_path)?,
            selection,
            rows_per_batch,
            notes,
            constants: Batch::default(),
        })
    }

    /// Adds constant values, such as partition columns, for columns that the file lacks.
    pub fn with_constants(mut self, constants: &[(String, String)]) -> Result<Self, FileReadError> {
        self.constants = Batch::from_pairs(constants, &self.selection)?;
        match self.constants.row_error(0) {
            None => Ok(self),
            Some(reason) => Err(FileReadError::new(
                reason,
                "declare the column with the table's type",
            )),
        }
    }

    /// The row count, if the file records it.
    pub fn rows(&self) -> Option<u64> {
        match &self.source {
            Source::Parquet(source) => source.rows,
            Source::Delimited(_) | Source::Json(_) => None,
        }
    }

    /// Whether it is a Parquet file.
    pub fn is_parquet(&self) -> bool {
        matches!(self.source, Source::Parquet(_))
    }

    /// The next rows, or `None` at the end.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, FileReadError> {
        let mut next = match &mut self.source {
            Source::Parquet(source) => source.next_batch(),
            Source::Delimited(source) => {
                source.next_batch(&self.selection, self.rows_per_batch, &mut self.notes)
            }
            Source::Json(source) => source.next_batch(&self.selection, self.rows_per_batch),
        }?;
        if let Some(batch) = &mut next {
            for (name, constant) in self.constants.names.iter().zip(&self.constants.columns) {
                if batch.column(name).is_none() {
                    batch.names.push(name.clone());
                    batch.columns.push(vec![constant[0].clone(); batch.rows()]);
                }
            }
        }
        Ok(next)
    }

    /// The file's columns that are not read. For JSON, those of the latest object.
    pub fn ignored_columns(&self) -> Vec<String> {
        let file_columns = match &self.source {
            Source::Parquet(source) => &source.file_columns,
            Source::Delimited(source) => &source.file_columns,
            Source::Json(source) => source.file_columns(),
        };
        let names = self.selection.names(file_columns).unwrap_or_default();
        let ignored = file_columns
            .iter()
            .zip(names)
            .filter(|(name, mapped)| mapped.is_none() && !name.trim().is_empty());
        ignored.map(|(name, _)| name.clone()).collect()
    }

    /// Notes on input skipped so far, one sentence per kind.
    pub fn notes(&self) -> Vec<String> {
        self.notes.messages()
    }
}

enum FileFormat {
    Parquet,
    Delimited,
    Json,
}

/// Whether the path has a supported extension.
pub fn is_table(path: &Path) -> bool {
    by_extension(&extension(path)).is_some()
}

/// The extension in lower case, without `.gz`.
fn extension(path: &Path) -> String {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    let name = name.strip_suffix(".gz").unwrap_or(&name);
    name.rsplit_once('.')
        .map_or("", |(_, extension)| extension)
        .to_owned()
}

fn by_extension(extension: &str) -> Option<FileFormat> {
    match extension {
        "parquet" => Some(FileFormat::Parquet),
        "csv" | "tsv" | "tab" | "txt" | "psv" => Some(FileFormat::Delimited),
        "json" | "jsonl" | "ndjson" => Some(FileFormat::Json),
        _ => None,
    }
}

/// Detects the format from the magic bytes, or else the extension.
fn detect_format(path: &Path, magic: &[u8]) -> Result<FileFormat, FileReadError> {
    match magic {
        b"PAR1" => return Ok(FileFormat::Parquet),
        b"PK\x03\x04" => return Err(FileReadError::new("it is a workbook or an archive", FORMAT_HINT)),
        b"\x28\xb5\x2f\xfd" => {
            return Err(FileReadError::new(
                "it is compressed with zstd",
                "decompress it with `zstd -d`, or use gzip",
            ));
        }
        _ => {}
    }
    let extension = extension(path);
    match by_extension(&extension) {
        Some(FileFormat::Parquet) if magic.starts_with(text_stream::GZIP) => Err(FileReadError::new(
            "it is compressed with gzip",
            "decompress it with `gunzip`",
        )),
        Some(kind) => Ok(kind),
        None => Err(FileReadError::new(
            format!("it has the extension `{extension}`"),
            FORMAT_HINT,
        )),
    }
}
