//! Splits delimited text into records of bounded size, with their line numbers.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::sync::Arc;

use csv::ByteRecord;

use super::escape::{self, Unescaped};
use crate::FileReadError;
use crate::options::Escape;
use crate::readers::text_stream::{self, RECORD_BYTES_MAX, TextStream};

/// How a file's records are written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    /// The byte that ends a line. A carriage return before it is removed from the last cell.
    pub(super) line_end: u8,
    /// `None` until a record with a backslash makes it matter.
    pub(super) escape: Option<Escape>,
}

impl Dialect {
    /// A parser for RFC 4180 text in this dialect.
    pub(super) fn parser<R: Read>(self, stream: R) -> csv::Reader<R> {
        let mut builder = csv::ReaderBuilder::new();
        builder
            .delimiter(self.delimiter)
            .has_headers(false)
            .flexible(true);
        builder
            .terminator(csv::Terminator::Any(self.line_end))
            .from_reader(stream)
    }
}

/// One pass over the records of a file.
pub(super) struct Records {
    file: Arc<File>,
    pub(super) dialect: Dialect,
    parser: csv::Reader<Metered>,
    /// The number of records requested so far.
    count: u64,
}

impl Records {
    pub(super) fn open(file: &Arc<File>, dialect: Dialect) -> Result<Self, FileReadError> {
        let mut stream = text_stream::open(file)?;
        if dialect.escape == Some(Escape::Backslash) {
            stream = Box::new(Unescaped::new(stream, dialect.delimiter));
        }
        let metered = Metered {
            // Terminate the last line too, because lines are counted by their terminators.
            stream: Box::new(stream.chain(Cursor::new([dialect.line_end]))),
            delimiter: dialect.delimiter,
            record_bytes: 0,
        };
        Ok(Self {
            file: Arc::clone(file),
            dialect,
            parser: dialect.parser(metered),
            count: 0,
        })
    }

    /// Reads the next record. Returns its one-based starting line, or `None` at the end.
    pub(super) fn next_record(&mut self, record: &mut ByteRecord) -> Result<Option<u64>, FileReadError> {
        let mut line = self.parse(record);
        // With the wrong escape, a quote may seem unclosed and the record too large.
        if self.dialect.escape.is_some() || (line.is_ok() && !record.as_slice().contains(&b'\\')) {
            return line;
        }
        let escape = escape::detect(text_stream::open(&self.file)?, self.dialect.delimiter);
        self.dialect.escape = Some(escape.map_err(|error| FileReadError::corrupt(&error))?);
        if self.dialect.escape == Some(Escape::Backslash) {
            // The earlier records have no backslash, so they are the same with either escape.
            let count = self.count;
            *self = Self::open(&self.file, self.dialect)?;
            for _ in 0..count {
                line = Ok(self.parse(record)?);
            }
        }
        line
    }

    fn parse(&mut self, record: &mut ByteRecord) -> Result<Option<u64>, FileReadError> {
        self.count += 1;
        self.parser.get_mut().record_bytes = 0;
        let earliest = self.parser.position().line();
        match self.parser.read_byte_record(record) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(_) if self.parser.get_ref().record_bytes > RECORD_BYTES_MAX => {
                return Err(FileReadError::new(
                    format!("the row in line {earliest} has more than {RECORD_BYTES_MAX} bytes"),
                    "check that its quotes are closed, and write one row per line",
                ));
            }
            Err(error) => return Err(FileReadError::corrupt(&error)),
        }
        let embedded_newlines = record.as_slice().iter().filter(|byte| **byte == b'\n').count() as u64;
        let last = record
            .iter()
            .next_back()
            .and_then(|last| last.strip_suffix(b"\r"));
        if let Some(last) = last.map(<[u8]>::to_vec) {
            record.truncate(record.len() - 1);
            record.push_field(&last);
        }
        // The parser skips blank lines before a record, so the line is counted back from the record's end.
        let from_end = self
            .parser
            .position()
            .line()
            .saturating_sub(embedded_newlines + 1);
        Ok(Some(from_end.max(earliest)))
    }
}

/// Fails once a record is too large, because the parser would buffer any amount.
struct Metered {
    stream: TextStream,
    delimiter: u8,
    /// The memory for the bytes read since the current record began.
    record_bytes: usize,
}

impl Read for Metered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.record_bytes > RECORD_BYTES_MAX {
            return Err(io::Error::other("the record is too large"));
        }
        let count = self.stream.read(buffer)?;
        if self.record_bytes > 0 {
            // The parser stores the end of each cell.
            let cells = buffer[..count]
                .iter()
                .filter(|byte| **byte == self.delimiter)
                .count();
            self.record_bytes += cells * size_of::<usize>();
        }
        self.record_bytes += count;
        Ok(count)
    }
}
