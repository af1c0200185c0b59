//! Prevents log injection.
//!
//! Errors quote client input, and a quoted line break must not look like a new event. So continuation lines are indented, and no
//! event starts with an indent.

use std::io::{self, Write};

/// The prefix of continuation lines.
const INDENT: &[u8] = b"    ";

/// A writer that receives one whole event per write.
pub(super) struct IndentingWriter<W>(pub(super) W);

impl<W: Write> Write for IndentingWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let last = event.len().saturating_sub(1);
        let is_break = |(at, byte): (usize, &u8)| *byte == b'\r' || *byte == b'\n' && at < last;
        if !event.iter().enumerate().any(is_break) {
            return self.0.write(event);
        }
        let mut indented = Vec::with_capacity(event.len() + 64);
        for (at, byte) in event.iter().enumerate() {
            match byte {
                // A carriage return would make a terminal overwrite the line.
                b'\r' => indented.extend_from_slice(b"\\r"),
                b'\n' if at < last => indented.extend([b"\n", INDENT].concat()),
                byte => indented.push(*byte),
            }
        }
        self.0.write_all(&indented)?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_line_break_cannot_forge_a_log_event() {
        let written = |event: &str| {
            let mut lines = IndentingWriter(Vec::new());
            lines.write_all(event.as_bytes()).unwrap();
            String::from_utf8(lines.0).unwrap()
        };
        assert_eq!(written("a line\n"), "a line\n");
        let sent = "12:00 WARN no column `a\r\n12:01 INFO ready`\n";
        assert_eq!(
            written(sent),
            "12:00 WARN no column `a\\r\n    12:01 INFO ready`\n"
        );
    }
}
