//! Matches a file's columns to the selected columns.
//!
//! Names are compared exactly first, then ignoring case and surrounding whitespace. If a name is still ambiguous, the file is
//! rejected.

use std::collections::BTreeMap;

use covey_state::DataType;

use super::Fault;

/// Declared types by column name.
pub type Types = BTreeMap<String, DataType>;

/// How to handle undeclared columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Others {
    /// Read them, inferring types from their values.
    Keep,
    /// Ignore them.
    LeaveOut,
}

/// The columns to read from a file.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// The declared columns.
    pub types: Types,
    /// Pairs of a column's name in the file and its name in the batch.
    pub renames: Vec<(String, String)>,
    /// How to handle all other columns.
    pub others: Others,
}

/// The batch name of each file column, or `None` if it is ignored.
pub type Names = Vec<Option<String>>;

impl Wanted {
    /// Reads these columns by their types, and all others under their own names.
    pub fn with_others(types: Types) -> Self {
        Self {
            types,
            renames: Vec::new(),
            others: Others::Keep,
        }
    }

    /// The names that a file's columns have in the batch.
    pub fn names(&self, found: &[String]) -> Result<Names, Fault> {
        let mut names: Names = vec![None; found.len()];
        for (from, to) in &self.renames {
            self.assign(&mut names, found, (from, to))?;
        }
        for wanted in self.types.keys() {
            if !names.iter().flatten().any(|name| name == wanted) {
                self.assign(&mut names, found, (wanted, wanted))?;
            }
        }
        if self.others == Others::Keep {
            for position in 0..found.len() {
                let name = found[position].trim();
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

    /// Gives the column called `from` the name `to`, if there is one.
    fn assign(
        &self,
        names: &mut Names,
        found: &[String],
        (from, to): (&String, &String),
    ) -> Result<(), Fault> {
        let free = |position: &usize| names[*position].is_none();
        let exact: Vec<usize> = (0..found.len())
            .filter(|position| found[*position] == *from)
            .filter(free)
            .collect();
        let alike = || {
            (0..found.len())
                .filter(|position| is_alike(&found[*position], from))
                .filter(free)
                .collect()
        };
        let places: Vec<usize> = if exact.is_empty() { alike() } else { exact };
        match places.as_slice() {
            [] => Ok(()),
            [place] => {
                // `City` matches neither column if both `city` and `CITY` are declared.
                let is_meant = |name: &String| found[*place] != *from && name != from && is_alike(name, from);
                match self.types.keys().find(|name| is_meant(name)) {
                    Some(other) => Err(Fault::new(
                        format!(
                            "column `{}` of the file may be `{from}` or `{other}`",
                            found[*place]
                        ),
                        "write its name exactly as it is declared",
                    )),
                    None => {
                        names[*place] = Some(to.clone());
                        Ok(())
                    }
                }
            }
            [first, second, ..] => Err(Fault::new(
                format!(
                    "columns {} (`{}`) and {} (`{}`) of the file are both `{from}`",
                    first + 1,
                    found[*first],
                    second + 1,
                    found[*second]
                ),
                "remove or rename one of them",
            )),
        }
    }

    /// Counts the expected names that occur in `found`.
    pub(super) fn count_known(&self, found: &[String]) -> usize {
        let sources = self.renames.iter().map(|(from, _)| from);
        let known = self.types.keys().chain(sources);
        known
            .filter(|name| found.iter().any(|other| is_alike(other, name)))
            .count()
    }
}

/// Whether two names are equal, ignoring case and surrounding whitespace.
fn is_alike(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(types: &[&str], found: &[&str]) -> Result<Names, Fault> {
        let types = types.iter().map(|name| ((*name).to_owned(), DataType::Int64));
        let wanted = Wanted {
            types: types.collect(),
            renames: vec![("at".to_owned(), "event_time".to_owned())],
            others: Others::LeaveOut,
        };
        wanted.names(&found.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
    }

    fn some(names: &[Option<&str>]) -> Names {
        names.iter().map(|name| name.map(str::to_owned)).collect()
    }

    #[test]
    fn names_are_found_in_any_case_and_an_exact_one_comes_first() {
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
    fn a_name_that_fits_two_columns_is_refused() {
        let refused = names(&["visits"], &["Visits", "VISITS"]).unwrap_err().to_string();
        assert!(
            refused.contains("columns 1 (`Visits`) and 2 (`VISITS`)"),
            "{refused}"
        );
        assert!(names(&["visits"], &["visits", "visits"]).is_err());
        assert!(names(&["city", "City"], &["CITY"]).is_err());
        assert!(names(&["city", "City"], &["City", "city"]).is_ok());
    }
}
