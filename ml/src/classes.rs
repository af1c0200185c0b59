//! Label encoding: maps the class names in a string label column to indices for training.
//!
//! Invariant: classes are indexed in byte order of their names, so indices do not depend on the number of workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::boosting::settings::CLASSES_MAX;
use crate::error::{Error, Result};
use crate::frame::strings::StringValues;

/// Maximum length of a class name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;

/// Row counts per class.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClassCounts(BTreeMap<String, u64>);

impl ClassCounts {
    /// Counts the labels of one partition, ignoring missing ones.
    ///
    /// # Errors
    /// [`Error::Limit`] if there are too many classes or a name is too long, which indicates that the column is not a class
    /// label.
    pub fn of(labels: &StringValues) -> Result<ClassCounts> {
        let mut counts = ClassCounts::default();
        for label in labels.iter().flatten() {
            match counts.0.get_mut(label) {
                Some(count) => *count += 1,
                None => {
                    check_limit("label length in bytes", label.len(), NAME_BYTES_MAX)?;
                    counts.0.insert(label.to_owned(), 1);
                    check_limit("number of distinct labels", counts.0.len(), CLASSES_MAX as usize)?;
                }
            }
        }
        Ok(counts)
    }

    /// Adds the counts of another partition.
    ///
    /// # Errors
    /// [`Error::Limit`] if there are too many classes in total.
    pub fn add(&mut self, other: &ClassCounts) -> Result<()> {
        for (name, count) in &other.0 {
            *self.0.entry(name.clone()).or_default() += count;
        }
        check_limit("number of distinct labels", self.0.len(), CLASSES_MAX as usize)
    }

    /// The sorted classes with their row counts.
    pub(crate) fn classes(&self) -> Vec<(String, Option<u64>)> {
        let classes = self.0.iter();
        classes.map(|(name, rows)| (name.clone(), Some(*rows))).collect()
    }

    /// The sorted class names.
    ///
    /// # Errors
    /// [`Error::TooFew`] if no row has a label, and [`Error::OneClass`] if all have the same.
    pub fn names(self, algorithm: &'static str) -> Result<Vec<String>> {
        match self.0.len() {
            0 => Err(Error::TooFew {
                what: "rows with a label",
                actual: 0,
                needed: 1,
            }),
            1 => Err(Error::OneClass {
                rows: self.0.values().sum(),
                label: self.0.into_keys().collect(),
                algorithm,
            }),
            _ => Ok(self.0.into_keys().collect()),
        }
    }
}

/// Encodes labels as class indices. A missing label becomes NaN, and an unknown one becomes `classes.len()`.
pub fn encode_labels(labels: &StringValues, classes: &[String]) -> Vec<f64> {
    let number = |label: Option<&str>| match label {
        None => f64::NAN,
        Some(name) => classes
            .binary_search_by(|class| class.as_str().cmp(name))
            .unwrap_or(classes.len()) as f64,
    };
    labels.iter().map(number).collect()
}

/// Checks that `classes` is a valid, sorted class list.
pub(crate) fn check(classes: &[String]) -> Result<()> {
    check_limit("number of distinct labels", classes.len(), CLASSES_MAX as usize)?;
    if classes.len() >= 2 && classes.windows(2).all(|pair| pair[0] < pair[1]) {
        return Ok(());
    }
    Err(Error::Artifact {
        what: "model",
        reason: "expected at least two classes, sorted by name".to_owned(),
    })
}

fn check_limit(what: &str, actual: usize, limit: usize) -> Result<()> {
    if actual <= limit {
        return Ok(());
    }
    Err(Error::Limit {
        what: what.to_owned(),
        actual: actual as u64,
        limit: limit as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(names: &[&str]) -> StringValues {
        let label = |name: &&str| (!name.is_empty()).then(|| (*name).to_owned());
        names.iter().map(label).collect()
    }

    #[test]
    fn classes_are_sorted_by_name_regardless_of_merge_order() {
        let parts = [["none", "fraud", ""], ["chargeback", "none", "none"]].map(|part| labels(&part));
        let counts = parts.each_ref().map(|part| ClassCounts::of(part).unwrap());
        for order in [[0, 1], [1, 0]] {
            let mut sum = counts[order[0]].clone();
            sum.add(&counts[order[1]]).unwrap();
            assert_eq!(sum.names("a").unwrap(), ["chargeback", "fraud", "none"]);
        }
        let classes = ["chargeback", "fraud"].map(str::to_owned);
        let encoded = encode_labels(&parts[0], &classes);
        assert_eq!(encoded[..2], [2.0, 1.0], "an unknown class is indexed last");
        assert!(encoded[2].is_nan());
    }

    #[test]
    fn column_with_too_many_or_too_few_classes_is_rejected() {
        let ids: StringValues = (0..2_000).map(|id| Some(format!("order {id}"))).collect();
        assert_eq!(
            ClassCounts::of(&ids).unwrap_err().to_string(),
            "number of distinct labels is 1001, over the limit of 1000"
        );
        let one = ClassCounts::of(&labels(&["fraud", "fraud"])).unwrap();
        let error = one.names("naive_bayes").unwrap_err().to_string();
        assert!(error.contains("all 2 rows have the label fraud"), "{error}");
        assert!(ClassCounts::default().names("naive_bayes").is_err());
    }
}
