//! Detects a tabular file's format and reads its rows in batches.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;

use crate::batch::Batch;
use crate::fault::Fault;
use crate::heading::Wanted;
use crate::letters;

use crate::columnar::Columnar;
use crate::delimited::Delimited;
use crate::notes::Notes;
use crate::objects::Objects;

/// The hint for an unsupported file format.
const KINDS: &str =
    "use a .parquet, .csv, .tsv, .json or .jsonl file; save a spreadsheet as CSV UTF-8";

enum Source {
    Columnar(Box<Columnar>),
    Delimited(Box<Delimited>),
    Objects(Box<Objects>),
}

/// Reads a file in batches.
pub struct TableFile {
    source: Source,
    wanted: Wanted,
    rows_per_batch: usize,
    notes: Notes,
    /// Constant values for columns that the file lacks.
    constants: Batch,
}

impl TableFile {
    /// Opens a file, detecting its format from its magic bytes and extension.
    pub fn open(path: &Path, wanted: Wanted, rows_per_batch: usize) -> Result<Self, Fault> {
        let file = File::open(path).map_err(|error| Fault::unreadable(path, &error))?;
        Self::of(file, path, wanted, rows_per_batch)
    }

    /// Like [`Self::open`], for a file that is already open.
    pub fn of(mut file: File, path: &Path, wanted: Wanted, rows_per_batch: usize) -> Result<Self, Fault> {
        let named =
            |fault: Fault| Fault::new(format!("file `{}`: {}", path.display(), fault.what), fault.next);
        let unreadable = |error| Fault::unreadable(path, &error);
        let mut first = Vec::new();
        file.by_ref()
            .take(4)
            .read_to_end(&mut first)
            .map_err(unreadable)?;
        file.rewind().map_err(unreadable)?;
        let mut notes = Notes::default();
        let source = match kind(path, &first).map_err(named)? {
            Kind::Columnar => {
                Columnar::open(file, &wanted, rows_per_batch).map(|of| Source::Columnar(Box::new(of)))
            }
            Kind::Delimited => letters::open(file)
                .map_err(|error| Fault::damaged(&error))
                .and_then(|letters| Delimited::open(letters, &wanted, &mut notes))
                .map(|of| Source::Delimited(Box::new(of))),
            Kind::Objects => letters::open(file)
                .map_err(|error| Fault::damaged(&error))
                .map(|letters| Source::Objects(Box::new(Objects::open(letters)))),
        };
        Ok(Self {
            source: source.map_err(named)?,
            wanted,
            rows_per_batch,
            notes,
            constants: Batch::default(),
        })
    }

    /// Adds constant values, such as partition columns, for columns that the file lacks.
    pub fn with_constants(mut self, constants: &[(String, String)]) -> Result<Self, Fault> {
        self.constants = Batch::of_pairs(constants, &self.wanted)?;
        match self.constants.trouble(0) {
            None => Ok(self),
            Some(reason) => Err(Fault::new(
                reason,
                "declare the column with the table's type",
            )),
        }
    }

    /// The row count, if the file records it.
    pub fn rows(&self) -> Option<u64> {
        match &self.source {
            Source::Columnar(source) => source.rows,
            Source::Delimited(_) | Source::Objects(_) => None,
        }
    }

    /// Whether it is a Parquet file.
    pub fn is_parquet(&self) -> bool {
        matches!(self.source, Source::Columnar(_))
    }

    /// The next rows, or `None` at the end.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, Fault> {
        let mut next = match &mut self.source {
            Source::Columnar(source) => source.next(),
            Source::Delimited(source) => source.next(&self.wanted, self.rows_per_batch, &mut self.notes),
            Source::Objects(source) => source.next(&self.wanted, self.rows_per_batch),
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
    pub fn left_out(&self) -> Vec<String> {
        let found = match &self.source {
            Source::Columnar(source) => &source.found,
            Source::Delimited(source) => &source.found,
            Source::Objects(source) => source.found(),
        };
        let names = self.wanted.names(found).unwrap_or_default();
        let left_out = found
            .iter()
            .zip(names)
            .filter(|(name, here)| here.is_none() && !name.trim().is_empty());
        left_out.map(|(name, _)| name.clone()).collect()
    }

    /// Notes on input skipped so far, one sentence per kind.
    pub fn remarks(&self) -> Vec<String> {
        self.notes.texts()
    }
}

enum Kind {
    Columnar,
    Delimited,
    Objects,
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

fn by_extension(extension: &str) -> Option<Kind> {
    match extension {
        "parquet" => Some(Kind::Columnar),
        "csv" | "tsv" | "tab" | "txt" | "psv" => Some(Kind::Delimited),
        "json" | "jsonl" | "ndjson" => Some(Kind::Objects),
        _ => None,
    }
}

/// Detects the format from the magic bytes, or else the extension.
fn kind(path: &Path, first: &[u8]) -> Result<Kind, Fault> {
    match first {
        b"PAR1" => return Ok(Kind::Columnar),
        b"PK\x03\x04" => return Err(Fault::new("it is a workbook or an archive", KINDS)),
        b"\x28\xb5\x2f\xfd" => {
            return Err(Fault::new(
                "it is compressed with zstd",
                "decompress it with `zstd -d`, or use gzip",
            ));
        }
        _ => {}
    }
    let extension = extension(path);
    match by_extension(&extension) {
        Some(Kind::Columnar) if first.starts_with(letters::GZIP) => {
            Err(Fault::new("it is compressed with gzip", "decompress it with `gunzip`"))
        }
        Some(kind) => Ok(kind),
        None => Err(Fault::new(format!("it has the extension `{extension}`"), KINDS)),
    }
}
