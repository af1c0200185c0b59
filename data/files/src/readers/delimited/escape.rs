//! Backslash escapes in quoted CSV cells, as Spark writes them: `"say \"hi\""`.
//!
//! A file has them if it is better formed with them than under RFC 4180, where a backslash is an ordinary character.

use std::io::{self, BufRead, BufReader, Read};

use crate::options::Escape;
use crate::readers::text_stream::TextStream;

/// Scans a whole file for its escape.
pub(super) fn detect(stream: TextStream, delimiter: u8) -> io::Result<Escape> {
    let mut stream = BufReader::new(stream);
    let mut quote = Scanner::new(delimiter, Escape::Quote);
    let mut backslash = Scanner::new(delimiter, Escape::Backslash);
    loop {
        let bytes = stream.fill_buf()?;
        if bytes.is_empty() {
            let is_better = backslash.errors() < quote.errors();
            return Ok(if is_better { Escape::Backslash } else { Escape::Quote });
        }
        for byte in bytes {
            quote.step(*byte);
            backslash.step(*byte);
        }
        let count = bytes.len();
        stream.consume(count);
    }
}

/// Rewrites backslash escapes as RFC 4180. A backslash before anything but a quote or a backslash is kept.
pub(super) struct Unescaped {
    input: BufReader<TextStream>,
    scanner: Scanner,
    output: Vec<u8>,
    /// The number of bytes of `output` that were returned.
    returned: usize,
}

impl Unescaped {
    pub(super) fn new(stream: TextStream, delimiter: u8) -> Self {
        Self {
            input: BufReader::new(stream),
            scanner: Scanner::new(delimiter, Escape::Backslash),
            output: Vec::new(),
            returned: 0,
        }
    }
}

impl Read for Unescaped {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.returned == self.output.len() {
            let bytes = self.input.fill_buf()?;
            if bytes.is_empty() {
                return Ok(0);
            }
            self.output.clear();
            self.returned = 0;
            for &byte in bytes {
                match (self.scanner.state, byte) {
                    (State::Quoted, b'\\') => {}
                    (State::Escaped, b'"') => self.output.extend_from_slice(b"\"\""),
                    (State::Escaped, b'\\') => self.output.push(byte),
                    (State::Escaped, _) => self.output.extend_from_slice(&[b'\\', byte]),
                    _ => self.output.push(byte),
                }
                self.scanner.step(byte);
            }
            let count = bytes.len();
            self.input.consume(count);
        }
        let mut rest = &self.output[self.returned..];
        let count = rest.read(buffer)?;
        self.returned += count;
        Ok(count)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    CellStart,
    Unquoted,
    Quoted,
    /// After a backslash in a quoted cell.
    Escaped,
    /// After a quote in a quoted cell.
    Closed,
}

/// Follows the quoting of a file.
struct Scanner {
    delimiter: u8,
    escape: Escape,
    state: State,
    /// The number of cells that continue after their closing quote.
    continued: u64,
}

impl Scanner {
    const fn new(delimiter: u8, escape: Escape) -> Self {
        Self {
            delimiter,
            escape,
            state: State::CellStart,
            continued: 0,
        }
    }

    fn step(&mut self, byte: u8) {
        self.state = match (self.state, byte) {
            (State::Quoted, b'"') => State::Closed,
            (State::Quoted, b'\\') if self.escape == Escape::Backslash => State::Escaped,
            (State::Quoted | State::Escaped, _) | (State::CellStart | State::Closed, b'"') => State::Quoted,
            _ if byte == self.delimiter || matches!(byte, b'\n' | b'\r') => State::CellStart,
            (State::Closed, _) => {
                self.continued += 1;
                State::Unquoted
            }
            (State::CellStart | State::Unquoted, _) => State::Unquoted,
        };
    }

    /// The number of quoting errors if the file ends here.
    fn errors(&self) -> u64 {
        self.continued + u64::from(matches!(self.state, State::Quoted | State::Escaped))
    }
}
