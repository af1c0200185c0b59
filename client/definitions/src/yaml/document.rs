//! Splits a YAML text into documents, and reports errors with their position.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use crate::Kind;

/// One YAML document of a file.
#[derive(Debug, Clone)]
pub(super) struct Document {
    number: usize,
    first_line: u64,
    text: String,
}

/// An error in a document, with its position.
#[derive(Debug, Clone)]
pub(super) struct DocumentError {
    document: usize,
    line: u64,
    column: u64,
    reason: String,
}

impl DocumentError {
    /// The error message for the user.
    pub(super) fn in_file(self, file: &str) -> String {
        let Self {
            document,
            line,
            column,
            reason,
        } = self;
        format!("{file}:{line}:{column} (document {document}): {reason}")
    }
}

/// Splits a YAML text into documents: a line that begins with `---` starts a new one. Empty documents are left out.
pub(super) fn documents(text: &str) -> Vec<Document> {
    let mut documents = Vec::new();
    let mut body = String::new();
    let mut first_line = 1;
    let mut finish = |body: &mut String, first_line: u64| {
        let has_content = body
            .lines()
            .any(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
        let text = std::mem::take(body);
        if has_content {
            documents.push((first_line, text));
        }
    };
    for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1_u64..) {
        if line == "---" || line.starts_with("--- ") {
            finish(&mut body, first_line);
            first_line = number + 1;
            if line[3..].trim_start().starts_with('{') {
                body = format!("   {}\n", &line[3..]);
                first_line = number;
            }
        } else {
            body.push_str(line);
            body.push('\n');
        }
    }
    finish(&mut body, first_line);
    let numbered = documents.into_iter().zip(1..);
    numbered
        .map(|((first_line, text), number)| Document {
            number,
            first_line,
            text,
        })
        .collect()
}

impl Document {
    /// The value of the document's field `kind`.
    pub(super) fn kind(&self) -> Result<Kind, DocumentError> {
        #[derive(Deserialize)]
        struct Head {
            kind: Kind,
        }
        self.read::<Head>().map(|head| head.kind)
    }

    /// Deserializes the document into a `T`.
    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, DocumentError> {
        serde_saphyr::from_str(&self.text).map_err(|error| {
            let error = error.without_snippet();
            // The parser counts lines from the beginning of the document, an editor from the beginning of the file.
            let location = error.location().filter(|location| location.line() > 0);
            let (line, column) = location.map_or((self.first_line, 1), |location| {
                (self.first_line - 1 + location.line(), location.column())
            });
            DocumentError {
                document: self.number,
                line,
                column,
                reason: reason(error),
            }
        })
    }

    /// An error that concerns the document as a whole.
    pub(super) fn error(&self, reason: String) -> DocumentError {
        DocumentError {
            document: self.number,
            line: self.first_line,
            column: 1,
            reason,
        }
    }
}

/// Deserializes an optional field. `description:` without a value means the same as no description.
pub(super) fn empty_is_default<'de, D, T>(source: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(source).map(Option::unwrap_or_default)
}

/// The parser's message without the position, which is printed before it, and without advice that is meant for Rust programmers.
fn reason(error: &serde_saphyr::Error) -> String {
    let text = error.to_string();
    let first = text.lines().next().unwrap_or_default();
    let first = first.split(" at line ").next().unwrap_or(first);
    if first.contains("use Option<") {
        return "the field is empty, but a string is required; use \"\" for an empty string".to_owned();
    }
    let first = first.split(", set DuplicateKeyPolicy").next().unwrap_or(first);
    first.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_keep_their_line_numbers_and_empty_ones_are_left_out() {
        let documents = documents("# only a remark\n---\na: 1\n---\n\n---\nb: 2\n");
        let positions: Vec<_> = documents
            .iter()
            .map(|document| (document.number, document.first_line))
            .collect();
        assert_eq!(positions, [(1, 3), (2, 7)]);
        let error = documents[1].read::<String>().unwrap_err();
        assert_eq!((error.document, error.line), (2, 7));
    }
}
