//! Matches a file's columns to the selected columns.
//!
//! Names are compared exactly first, then ignoring case and surrounding whitespace. If a name is still ambiguous, the file is
//! rejected.

use std::collections::BTreeMap;

use covey_values::DataType;

use crate::FileReadError;

/// Declared types by column name.
pub type ColumnTypes = BTreeMap<String, DataType>;

/// How to handle undeclared columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UndeclaredColumns {
    /// Read them, inferring types from their values.
    Keep,
    /// Like [`Self::Keep`], but reject a file that has more columns than this.
    KeepUpTo(usize),
    /// Ignore them.
    Ignore,
}

/// The columns to read from a file.
#[derive(Debug, Clone)]
pub struct ColumnSelection {
    /// The declared columns.
    pub types: ColumnTypes,
    /// Pairs of a column's name in the file and its name in the batch.
    pub renames: Vec<(String, String)>,
    /// How to handle all other columns.
    pub undeclared: UndeclaredColumns,
    /// The declared columns that are known to be join keys.
    pub keys: Vec<String>,
    /// Columns that are not read, but count when conventions are inferred.
    pub evidence: ColumnTypes,
}

/// The batch name of each file column, or `None` if it is ignored.
pub type ColumnMapping = Vec<Option<String>>;

impl ColumnSelection {
    /// Reads these columns by their types, and all others under their own names.
    pub fn with_undeclared(types: ColumnTypes) -> Self {
        Self {
            types,
            renames: Vec::new(),
            undeclared: UndeclaredColumns::Keep,
            keys: Vec::new(),
            evidence: ColumnTypes::new(),
        }
    }

    /// Reads only these columns, after these renames.
    pub const fn declared(types: ColumnTypes, renames: Vec<(String, String)>) -> Self {
        Self {
            types,
            renames,
            undeclared: UndeclaredColumns::Ignore,
            keys: Vec::new(),
            evidence: ColumnTypes::new(),
        }
    }

    /// The columns from which conventions are inferred.
    pub(crate) fn with_evidence(&self) -> Self {
        Self {
            types: self
                .evidence
                .clone()
                .into_iter()
                .chain(self.types.clone())
                .collect(),
            ..self.clone()
        }
    }

    /// Whether a rename reads the column `name` or a field nested in it.
    pub fn renames_from(&self, name: &str) -> bool {
        let mut sources = self.renames.iter().map(|(from, _)| from);
        sources.any(|from| from == name || nested_path(from, name).is_some())
    }

    /// The names that a file's columns have in the batch.
    pub fn names(&self, file_columns: &[String]) -> Result<ColumnMapping, FileReadError> {
        self.check_width(file_columns.len())?;
        let mut names: ColumnMapping = vec![None; file_columns.len()];
        for (from, to) in &self.renames {
            self.assign(&mut names, file_columns, from, to)?;
        }
        for declared in self.types.keys() {
            if !names.iter().flatten().any(|name| name == declared) {
                self.assign(&mut names, file_columns, declared, declared)?;
            }
        }
        if self.undeclared != UndeclaredColumns::Ignore {
            for position in 0..file_columns.len() {
                let name = file_columns[position].trim();
                if names[position].is_none()
                    && !name.is_empty()
                    && !names.iter().flatten().any(|known| known == name)
                {
                    names[position] = Some(name.to_owned());
                }
            }
        }
        Ok(names)
    }

    /// Rejects more columns than it keeps.
    pub(crate) fn check_width(&self, columns: usize) -> Result<(), FileReadError> {
        match self.undeclared {
            UndeclaredColumns::KeepUpTo(max) => check_width(columns, max),
            UndeclaredColumns::Keep | UndeclaredColumns::Ignore => Ok(()),
        }
    }

    /// Gives the column called `from` the name `to`, if there is one.
    fn assign(
        &self,
        names: &mut ColumnMapping,
        file_columns: &[String],
        from: &String,
        to: &str,
    ) -> Result<(), FileReadError> {
        let free = |position: &usize| names[*position].is_none();
        let exact: Vec<usize> = (0..file_columns.len())
            .filter(|position| file_columns[*position] == *from)
            .filter(free)
            .collect();
        let loose = || {
            (0..file_columns.len())
                .filter(|position| matches_loosely(&file_columns[*position], from))
                .filter(free)
                .collect()
        };
        let candidates: Vec<usize> = if exact.is_empty() { loose() } else { exact };
        match candidates.as_slice() {
            [] => Ok(()),
            [index] => {
                // `City` matches neither column if both `city` and `CITY` are declared.
                let is_ambiguous = |name: &String| {
                    file_columns[*index] != *from && name != from && matches_loosely(name, from)
                };
                match self.types.keys().find(|name| is_ambiguous(name)) {
                    Some(other) => Err(FileReadError::new(
                        format!(
                            "column `{}` of the file may be `{from}` or `{other}`",
                            file_columns[*index]
                        ),
                        "write its name exactly as it is declared",
                    )),
                    None => {
                        names[*index] = Some(to.to_owned());
                        Ok(())
                    }
                }
            }
            [first, second, ..] => Err(FileReadError::new(
                format!(
                    "columns {} (`{}`) and {} (`{}`) of the file are both `{from}`",
                    first + 1,
                    file_columns[*first],
                    second + 1,
                    file_columns[*second]
                ),
                "remove or rename one of them",
            )),
        }
    }

    /// Counts the expected names that occur in `file_columns`.
    pub(crate) fn count_known(&self, file_columns: &[String]) -> usize {
        let sources = self.renames.iter().map(|(from, _)| from);
        let known = self.types.keys().chain(sources);
        known
            .filter(|name| file_columns.iter().any(|other| matches_loosely(other, name)))
            .count()
    }
}

/// Rejects more than `max` columns.
pub(crate) fn check_width(columns: usize, max: usize) -> Result<(), FileReadError> {
    if columns > max {
        let message = format!("there are {columns} columns, and the limit is {max}");
        return Err(FileReadError::new(message, "keep only the columns that you need"));
    }
    Ok(())
}

/// The rest of a dotted path after its first field, if that is `field`. Field names may contain dots.
pub(crate) fn nested_path<'a>(path: &'a str, field: &str) -> Option<&'a str> {
    path.strip_prefix(field)?.strip_prefix('.')
}

/// Whether two names are equal, ignoring case and surrounding whitespace.
pub(crate) fn matches_loosely(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(types: &[&str], file_columns: &[&str]) -> Result<ColumnMapping, FileReadError> {
        let types = types.iter().map(|name| ((*name).to_owned(), DataType::Int64));
        let selection =
            ColumnSelection::declared(types.collect(), vec![("at".to_owned(), "event_time".to_owned())]);
        selection.names(
            &file_columns
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>(),
        )
    }

    fn some(names: &[Option<&str>]) -> ColumnMapping {
        names.iter().map(|name| name.map(str::to_owned)).collect()
    }

    #[test]
    fn names_match_case_insensitively_and_exact_matches_win() {
        assert_eq!(
            names(&["visits", "city"], &[" Visits ", "CITY", "tax"]).unwrap(),
            some(&[Some("visits"), Some("city"), None])
        );
        assert_eq!(
            names(&["visits"], &["Visits", "visits"]).unwrap(),
            some(&[None, Some("visits")])
        );
        assert_eq!(
            names(&["event_time"], &["event_time", "At"]).unwrap(),
            some(&[None, Some("event_time")]),
            "an explicit rename takes precedence"
        );
    }

    #[test]
    fn ambiguous_name_is_rejected() {
        let error = names(&["visits"], &["Visits", "VISITS"]).unwrap_err().to_string();
        assert!(error.contains("columns 1 (`Visits`) and 2 (`VISITS`)"), "{error}");
        assert!(names(&["visits"], &["visits", "visits"]).is_err());
        assert!(names(&["city", "City"], &["CITY"]).is_err());
        assert!(names(&["city", "City"], &["City", "city"]).is_ok());
    }
}
