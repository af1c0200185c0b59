//! Notes about skipped input and warnings about values, summarized after a file has been read.

/// Maximum line numbers listed per note; the rest are only counted.
const LISTED_LINES_MAX: usize = 5;
/// Beyond this many notes, a warning no longer names its column.
const NAMED_NOTES_MAX: usize = 100;

/// Input that was skipped or reinterpreted.
#[derive(Debug, Clone, Default)]
pub(crate) struct Notes {
    /// In the order of their first occurrence.
    counted: Vec<Counted>,
    /// Notes about the file as a whole.
    pub(crate) general: Vec<String>,
    /// Warnings about the file as a whole.
    pub(crate) warnings: Vec<String>,
}

/// The occurrences of one kind of note.
#[derive(Debug, Clone)]
struct Counted {
    kind: &'static str,
    /// Set for a warning; empty for a whole line, and for the columns that are not named.
    column: Option<String>,
    count: u64,
    first_lines: Vec<u64>,
}

impl Notes {
    /// Counts one more occurrence of a kind, such as `blank rows skipped`.
    pub(crate) fn add(&mut self, kind: &'static str, line: u64) {
        self.count(kind, None, line);
    }

    /// Counts a skipped line that may have been a row. It is a warning.
    pub(crate) fn warn_skipped(&mut self, kind: &'static str, line: u64) {
        self.count(kind, Some(""), line);
    }

    /// Counts a value that may not be what the file's author meant.
    pub(crate) fn warn(&mut self, kind: &'static str, column: &str, line: u64) {
        let is_named = self.counted.len() < NAMED_NOTES_MAX || self.position(kind, Some(column)).is_some();
        self.count(kind, Some(if is_named { column } else { "" }), line);
    }

    /// A sentence for each note and warning.
    pub(crate) fn messages(&self) -> Vec<String> {
        let general = self.warnings.iter().chain(&self.general).cloned();
        general.chain(self.counted.iter().map(Counted::message)).collect()
    }

    /// A sentence for each warning.
    pub(crate) fn warning_messages(&self) -> Vec<String> {
        let counted = self.counted.iter().filter(|counted| counted.column.is_some());
        let general = self.warnings.iter().cloned();
        general.chain(counted.map(Counted::message)).collect()
    }

    fn position(&self, kind: &str, column: Option<&str>) -> Option<usize> {
        let is_same = |known: &Counted| known.column.as_deref() == column && known.kind == kind;
        self.counted.iter().position(is_same)
    }

    fn count(&mut self, kind: &'static str, column: Option<&str>, line: u64) {
        let position = self.position(kind, column).unwrap_or_else(|| {
            self.counted.push(Counted {
                kind,
                column: column.map(str::to_owned),
                count: 0,
                first_lines: Vec::new(),
            });
            self.counted.len() - 1
        });
        let counted = &mut self.counted[position];
        counted.count += 1;
        if counted.first_lines.len() < LISTED_LINES_MAX && counted.first_lines.last() != Some(&line) {
            counted.first_lines.push(line);
        }
    }
}

impl Counted {
    fn message(&self) -> String {
        let column = self.column.as_ref().filter(|column| !column.is_empty());
        let column = column.map(|column| format!("column `{column}`: "));
        let lines: Vec<String> = self.first_lines.iter().map(u64::to_string).collect();
        let more = if self.count > lines.len() as u64 { " and others" } else { "" };
        let kind = self.kind;
        let count = self.count;
        let lines = lines.join(", ");
        format!(
            "{}{kind}: {count}, line {lines}{more}",
            column.unwrap_or_default()
        )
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
