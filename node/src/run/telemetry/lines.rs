//! Prevents log injection.
//!
//! Errors quote client input, and a quoted line break must not look like a new event. So continuation lines are indented, and no
//! event starts with an indent. Other control characters are escaped, which leaves the value of a JSON event unchanged.

use std::io::{self, Write};

use covey_cli_core::escape;

/// A line break, and the prefix of the continuation line.
const CONTINUATION: &str = "\n    ";

/// A writer that receives one whole event per write.
pub(super) struct IndentingWriter<W>(pub(super) W);

impl<W: Write> Write for IndentingWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let escaped = escape::multiline(&text);
        let body = escaped.strip_suffix('\n').unwrap_or(&escaped);
        let indented = body.replace('\n', CONTINUATION) + &escaped[body.len()..];
        self.0.write_all(indented.as_bytes())?;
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
        assert_eq!(written("\x1b[2J\u{202e}\n"), "\\u001b[2J\\u202e\n");
        let sent = "12:00 WARN no column `a\r\n12:01 INFO ready`\n";
        assert_eq!(
            written(sent),
            "12:00 WARN no column `a\\r\n    12:01 INFO ready`\n"
        );
    }
}
