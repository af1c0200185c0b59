//! The text of a LightGBM model: its parts, their `name=value` lines, and the numbers in them.
//!
//! Nothing is copied, and nothing is reserved that the text does not hold: a line is cut into numbers only up to the count that
//! belongs there.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::error::{ImportError, Result};
use crate::model::Format;

/// The most lines that the head or a tree has; LightGBM writes at most 22.
const FIELDS_MAX: usize = 64;

/// The lines that follow the last tree: the second is of versions up to 2.2.
const ENDS: [&str; 2] = ["\nend of trees", "\nfeature importances:"];

/// The refusal of a damaged file.
pub(super) fn broken(place: impl Into<String>, reason: impl Into<String>) -> ImportError {
    ImportError::Broken {
        format: Format::Lightgbm.name(),
        place: place.into(),
        reason: reason.into(),
    }
}

/// The refusal of what cannot be computed as the library does.
pub(super) fn unsupported(what: impl Into<String>) -> ImportError {
    ImportError::Unsupported {
        format: Format::Lightgbm.name(),
        what: what.into(),
    }
}

/// The start of a text that may be very long, for a message.
pub(super) fn excerpt(text: &str) -> String {
    let mut start: String = text.chars().take(40).collect();
    if start.len() < text.len() {
        start.push_str("...");
    }
    format!("`{start}`")
}

/// A model file, cut into its parts.
pub(super) struct Parts<'a> {
    /// The lines before the trees.
    pub head: Fields<'a>,
    /// The number of trees.
    pub count: usize,
    /// All trees.
    trees: &'a str,
    /// What follows the trees: importances, parameters, and what the Python package adds.
    pub tail: &'a str,
}

impl<'a> Parts<'a> {
    /// Finds the parts, and refuses a file that is not there to its end before anything is made from it.
    pub(super) fn of(text: &'a str) -> Result<Parts<'a>> {
        let end = ENDS.iter().find_map(|end| text.find(end));
        let Some(end) = end else {
            return Err(broken("end", "there is no `end of trees`: the file is cut off"));
        };
        let (body, tail) = text.split_at(end + 1);
        if tail.contains("\nparameters:") && !tail.contains("\nend of parameters") {
            return Err(broken(
                "end",
                "there is no `end of parameters`: the file is cut off",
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
                return Err(broken(
                    "tree_sizes",
                    format!("there are {more} than the {count} trees"),
                ));
            }
        }
        Ok(Parts {
            head,
            count,
            trees,
            tail,
        })
    }

    /// The fields of each tree, in order.
    pub(super) fn trees(&self) -> impl Iterator<Item = Result<Fields<'a>>> + use<'a> {
        let mut lines = self.trees.lines();
        let mut place = 0_usize;
        std::iter::from_fn(move || {
            let title = lines.find(|line| !line.is_empty())?;
            let name = format!("tree {place}");
            place += 1;
            if !title.starts_with("Tree=") {
                let reason = format!("it begins with {} instead of `Tree=`", excerpt(title));
                return Some(Err(broken(name, reason)));
            }
            Some(Fields::read(
                &mut lines.by_ref().take_while(|line| !line.is_empty()),
                &name,
            ))
        })
    }
}

/// The `name=value` lines of one part.
pub(super) struct Fields<'a> {
    /// What they belong to, for messages.
    place: String,
    values: BTreeMap<&'a str, &'a str>,
}

impl<'a> Fields<'a> {
    fn read(lines: &mut dyn Iterator<Item = &'a str>, place: &str) -> Result<Fields<'a>> {
        let mut values = BTreeMap::new();
        for (earlier, line) in lines.enumerate() {
            if earlier == FIELDS_MAX {
                return Err(broken(place, format!("it has more than {FIELDS_MAX} lines")));
            }
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            values.insert(name, value);
        }
        Ok(Fields {
            place: place.to_owned(),
            values,
        })
    }

    /// The refusal of a field.
    pub(super) fn broken(&self, name: &str, reason: impl Into<String>) -> ImportError {
        broken(format!("{}, {name}", self.place), reason)
    }

    /// The value of a field that may be missing.
    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.values.get(name).copied()
    }

    /// The value of a field that has to be there.
    pub(super) fn text(&self, name: &str) -> Result<&'a str> {
        self.get(name)
            .ok_or_else(|| self.broken(name, "the line is missing"))
    }

    /// The number of a field that has to be there.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.parse(name, self.text(name)?.trim())
    }

    /// Exactly so many numbers of a field that has to be there.
    pub(super) fn numbers<T: FromStr>(&self, name: &str, count: usize) -> Result<Vec<T>> {
        let mut rest = self.text(name)?;
        let numbers = self.take(name, &mut rest, count)?;
        self.end(name, rest)?;
        Ok(numbers)
    }

    /// Refuses a field with more numbers than were taken.
    pub(super) fn end(&self, name: &str, mut rest: &str) -> Result<()> {
        match next_word(&mut rest) {
            None => Ok(()),
            Some(word) => {
                Err(self.broken(name, format!("there are more numbers, from {} on", excerpt(word))))
            }
        }
    }

    /// The next numbers of a field, cut off from the rest of its line.
    pub(super) fn take<T: FromStr>(&self, name: &str, rest: &mut &str, count: usize) -> Result<Vec<T>> {
        let mut numbers = Vec::with_capacity(count.min(rest.len() / 2 + 1));
        while numbers.len() < count {
            let Some(word) = next_word(rest) else {
                let missing = count - numbers.len();
                return Err(self.broken(name, format!("{missing} numbers are missing at the end")));
            };
            numbers.push(self.parse(name, word)?);
        }
        Ok(numbers)
    }

    fn parse<T: FromStr>(&self, name: &str, word: &str) -> Result<T> {
        word.parse()
            .map_err(|_| self.broken(name, format!("{} is no number that fits", excerpt(word))))
    }
}

/// The words of a line, which any number of spaces separate.
pub(super) fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(' ').filter(|word| !word.is_empty())
}

/// Cuts the next word off a line.
fn next_word<'a>(line: &mut &'a str) -> Option<&'a str> {
    let start = line.trim_start_matches(' ');
    let (word, rest) = start.split_once(' ').unwrap_or((start, ""));
    *line = rest;
    (!word.is_empty()).then_some(word)
}
