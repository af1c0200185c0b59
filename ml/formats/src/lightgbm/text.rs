//! Parses a LightGBM text model into sections, `name=value` lines and numbers.
//!
//! Parsing is zero-copy and allocations are bounded by the input: a line is parsed only up to the expected count.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::error::{ImportError, Result};
use crate::model::Format;

/// Maximum lines in the header or a tree; LightGBM writes at most 22.
const FIELDS_MAX: usize = 64;

/// Markers that follow the last tree. Versions up to 2.2 use the second.
const ENDS: [&str; 2] = ["\nend of trees", "\nfeature importances:"];

/// The error for a corrupt file.
pub(super) fn corrupt(location: impl Into<String>, reason: impl Into<String>) -> ImportError {
    ImportError::Corrupt {
        format: Format::Lightgbm.name(),
        place: location.into(),
        reason: reason.into(),
    }
}

/// The error for an unsupported feature.
pub(super) fn unsupported(what: impl Into<String>) -> ImportError {
    ImportError::Unsupported {
        format: Format::Lightgbm.name(),
        what: what.into(),
    }
}

/// Quotes and truncates a string for a message.
pub(super) fn excerpt(text: &str) -> String {
    let mut start: String = text.chars().take(40).collect();
    if start.len() < text.len() {
        start.push_str("...");
    }
    format!("`{start}`")
}

/// A model file, split into sections.
pub(super) struct Sections<'a> {
    /// The lines before the trees.
    pub head: Fields<'a>,
    /// The number of trees.
    pub count: usize,
    trees: &'a str,
    /// What follows the trees: importances, parameters, and what the Python package adds.
    pub tail: &'a str,
}

impl<'a> Sections<'a> {
    /// Splits the file into sections, rejecting a truncated file before building anything.
    pub(super) fn parse(text: &'a str) -> Result<Sections<'a>> {
        let end = ENDS.iter().find_map(|end| text.find(end));
        let Some(end) = end else {
            return Err(corrupt(
                "end",
                "there is no `end of trees`: the file is truncated",
            ));
        };
        let (body, tail) = text.split_at(end + 1);
        if tail.contains("\nparameters:") && !tail.contains("\nend of parameters") {
            return Err(corrupt(
                "end",
                "there is no `end of parameters`: the file is truncated",
            ));
        }
        let start = body.find("\nTree=").map_or(body.len(), |start| start + 1);
        let (head, trees) = body.split_at(start);
        let count = trees.matches("\nTree=").count() + usize::from(!trees.is_empty());
        let head = Fields::read(&mut head.lines().filter(|line| !line.is_empty()), "head")?;
        if let Some(sizes) = head.get("tree_sizes") {
            let declared = words(sizes).take(count + 1).count();
            if declared != count {
                let more = if declared > count { "more" } else { "fewer" };
                return Err(corrupt(
                    "tree_sizes",
                    format!("there are {more} than the {count} trees"),
                ));
            }
        }
        Ok(Sections {
            head,
            count,
            trees,
            tail,
        })
    }

    /// The fields of each tree, in order.
    pub(super) fn trees(&self) -> impl Iterator<Item = Result<Fields<'a>>> + use<'a> {
        let mut lines = self.trees.lines();
        let mut index = 0_usize;
        std::iter::from_fn(move || {
            let title = lines.find(|line| !line.is_empty())?;
            let name = format!("tree {index}");
            index += 1;
            if !title.starts_with("Tree=") {
                let reason = format!("it begins with {} instead of `Tree=`", excerpt(title));
                return Some(Err(corrupt(name, reason)));
            }
            Some(Fields::read(
                &mut lines.by_ref().take_while(|line| !line.is_empty()),
                &name,
            ))
        })
    }
}

/// The `name=value` lines of one section.
pub(super) struct Fields<'a> {
    /// The section name, for messages.
    section: String,
    values: BTreeMap<&'a str, &'a str>,
}

impl<'a> Fields<'a> {
    fn read(lines: &mut dyn Iterator<Item = &'a str>, location: &str) -> Result<Fields<'a>> {
        let mut values = BTreeMap::new();
        for (index, line) in lines.enumerate() {
            if index == FIELDS_MAX {
                return Err(corrupt(location, format!("it has more than {FIELDS_MAX} lines")));
            }
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            values.insert(name, value);
        }
        Ok(Fields {
            section: location.to_owned(),
            values,
        })
    }

    /// The error for an invalid field.
    pub(super) fn corrupt(&self, name: &str, reason: impl Into<String>) -> ImportError {
        corrupt(format!("{}, {name}", self.section), reason)
    }

    /// Returns an optional field.
    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.values.get(name).copied()
    }

    /// Returns a required field.
    pub(super) fn text(&self, name: &str) -> Result<&'a str> {
        self.get(name)
            .ok_or_else(|| self.corrupt(name, "the line is missing"))
    }

    /// Parses a required field as a number.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.parse(name, self.text(name)?.trim())
    }

    /// Parses a required field as exactly `count` numbers.
    pub(super) fn numbers<T: FromStr>(&self, name: &str, count: usize) -> Result<Vec<T>> {
        let mut rest = self.text(name)?;
        let numbers = self.take(name, &mut rest, count)?;
        self.expect_end(name, rest)?;
        Ok(numbers)
    }

    /// Rejects a field with trailing numbers.
    pub(super) fn expect_end(&self, name: &str, mut rest: &str) -> Result<()> {
        match next_word(&mut rest) {
            None => Ok(()),
            Some(word) => Err(self.corrupt(
                name,
                format!("there are extra numbers, starting at {}", excerpt(word)),
            )),
        }
    }

    /// Consumes the next `count` numbers of a field.
    pub(super) fn take<T: FromStr>(&self, name: &str, rest: &mut &str, count: usize) -> Result<Vec<T>> {
        let mut numbers = Vec::with_capacity(count.min(rest.len() / 2 + 1));
        while numbers.len() < count {
            let Some(word) = next_word(rest) else {
                let missing = count - numbers.len();
                return Err(self.corrupt(name, format!("{missing} numbers are missing at the end")));
            };
            numbers.push(self.parse(name, word)?);
        }
        Ok(numbers)
    }

    fn parse<T: FromStr>(&self, name: &str, word: &str) -> Result<T> {
        word.parse()
            .map_err(|_| self.corrupt(name, format!("{} is not a valid number", excerpt(word))))
    }
}

/// Splits a line on runs of spaces.
pub(super) fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(' ').filter(|word| !word.is_empty())
}

/// Consumes the next word of a line.
fn next_word<'a>(line: &mut &'a str) -> Option<&'a str> {
    let start = line.trim_ascii_start();
    let (word, rest) = start.split_once(' ').unwrap_or((start, ""));
    *line = rest;
    (!word.is_empty()).then_some(word)
}
