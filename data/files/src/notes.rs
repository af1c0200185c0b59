//! Notes about skipped input, summarized after a file has been read.

use std::fmt::Write;

/// Maximum line numbers listed per note; the rest are only counted.
const LISTED_LINES_MAX: usize = 5;

/// Input that was skipped or reinterpreted.
#[derive(Debug, Clone, Default)]
pub(crate) struct Notes {
    /// For each kind, in the order of first occurrence: how often it occurred, and the first lines.
    kinds: Vec<(&'static str, u64, Vec<u64>)>,
    /// Notes about the file as a whole.
    pub(crate) general: Vec<String>,
}

impl Notes {
    /// Counts one more occurrence of a kind, such as `blank rows skipped`.
    pub(crate) fn add(&mut self, kind: &'static str, line: u64) {
        let known = self.kinds.iter().position(|(known, ..)| *known == kind);
        let position = known.unwrap_or_else(|| {
            self.kinds.push((kind, 0, Vec::new()));
            self.kinds.len() - 1
        });
        let (_, count, lines) = &mut self.kinds[position];
        *count += 1;
        if lines.len() < LISTED_LINES_MAX && lines.last() != Some(&line) {
            lines.push(line);
        }
    }

    /// A sentence for each kind.
    pub(crate) fn messages(&self) -> Vec<String> {
        let text = |(kind, count, lines): &(&'static str, u64, Vec<u64>)| {
            let mut text = format!("{kind}: {count}, line");
            for (position, line) in lines.iter().enumerate() {
                let comma = if position > 0 { "," } else { "" };
                write!(text, "{comma} {line}").expect("writing to a String cannot fail");
            }
            let more = if *count > lines.len() as u64 {
                " and others"
            } else {
                ""
            };
            text + more
        };
        self.general
            .iter()
            .cloned()
            .chain(self.kinds.iter().map(text))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_lines_are_listed_and_the_rest_are_counted() {
        let mut notes = Notes::default();
        notes.add("title lines skipped", 1);
        (3..10).for_each(|line| notes.add("blank rows skipped", line));
        assert_eq!(
            notes.messages(),
            [
                "title lines skipped: 1, line 1",
                "blank rows skipped: 7, line 3, 4, 5, 6, 7 and others"
            ]
        );
    }
}
