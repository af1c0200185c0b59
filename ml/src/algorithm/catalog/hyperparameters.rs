//! A job's hyperparameters, with aliases resolved and defaults filled in.
//!
//! Invariant: every hyper-parameter of the algorithm is here, and no other.

use std::collections::{BTreeMap, BTreeSet};

use super::{AlgorithmInfo, StringParameter};
use crate::error::{Error, Result};

/// Every hyper-parameter of an algorithm.
pub(super) struct Hyperparameters {
    numbers: BTreeMap<&'static str, f64>,
    strings: BTreeMap<&'static str, String>,
    explicit: BTreeSet<&'static str>,
    pub(super) seed: u64,
}

impl Hyperparameters {
    /// Merges the specified values with the defaults.
    pub(super) fn resolve(
        known: &AlgorithmInfo,
        numbers: &BTreeMap<String, f64>,
        strings: &BTreeMap<String, String>,
        seed: u64,
    ) -> Result<Hyperparameters> {
        let mut settings = Hyperparameters {
            numbers: known.parameters.iter().copied().collect(),
            strings: known
                .string_parameters
                .iter()
                .map(|word| (word.name, word.default.to_owned()))
                .collect(),
            explicit: BTreeSet::new(),
            seed,
        };
        // Strings come first, because they can change the meaning of a numeric name.
        for (name, value) in strings {
            settings.set_string(known, name, value)?;
        }
        for (name, value) in numbers {
            settings.set_number(known, name, *value)?;
        }
        Ok(settings)
    }

    pub(super) fn number(&self, name: &'static str) -> f64 {
        self.numbers[name]
    }

    pub(super) fn string(&self, name: &'static str) -> &str {
        &self.strings[name]
    }

    pub(super) fn count(&self, name: &'static str) -> Result<u32> {
        let value = self.number(name);
        if value.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&value) {
            #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
            return Ok(value as u32);
        }
        Err(Error::NotInteger { name, value })
    }

    /// Whether the parameter was set explicitly.
    pub(super) fn is_explicit(&self, name: &'static str) -> bool {
        self.explicit.contains(name)
    }

    /// Rejects an explicit parameter whose precondition does not hold.
    pub(super) fn require(&self, name: &'static str, condition: bool, expected: &'static str) -> Result<()> {
        if condition || !self.is_explicit(name) {
            return Ok(());
        }
        Err(match self.strings.get(name) {
            Some(word) => invalid_setting(name, word, expected),
            None => invalid_setting(name, &self.number(name), expected),
        })
    }

    fn set_string(&mut self, known: &AlgorithmInfo, name: &str, value: &str) -> Result<()> {
        let canonical = self.canonical_name(known, name);
        let Some(word) = known.string_parameters.iter().find(|word| word.name == canonical) else {
            let number = known.parameters.iter().find(|(known, _)| *known == canonical);
            return Err(match number {
                Some((name, _)) => invalid_setting(name, &value, "must be a number"),
                None => unknown(known, name),
            });
        };
        let canonical = word.canonical_value(value)?;
        self.mark_explicit(word.name, &value)?;
        self.strings.insert(word.name, canonical);
        Ok(())
    }

    fn set_number(&mut self, known: &AlgorithmInfo, name: &str, value: f64) -> Result<()> {
        let canonical = self.canonical_name(known, name);
        if let Some(word) = known.string_parameters.iter().find(|word| word.name == canonical) {
            return Err(invalid_setting(word.name, &value, word.expected));
        }
        let number = known.parameters.iter().find(|(known, _)| *known == canonical);
        let &(name, _) = number.ok_or_else(|| unknown(known, name))?;
        self.mark_explicit(name, &value)?;
        self.numbers.insert(name, value);
        Ok(())
    }

    /// Resolves an alias.
    fn canonical_name<'a>(&self, known: &AlgorithmInfo, name: &'a str) -> &'a str {
        // In LightGBM and scikit-learn, `alpha` is the quantile under the quantile objective.
        if name == "alpha" && self.strings.values().any(|word| word == "quantile") {
            return "quantile";
        }
        let alias = known.aliases.iter().find(|(alias, _)| *alias == name);
        alias.map_or(name, |(_, canonical)| *canonical)
    }

    /// Marks a parameter as set, rejecting duplicates.
    fn mark_explicit(&mut self, name: &'static str, value: &dyn ToString) -> Result<()> {
        if self.explicit.insert(name) {
            return Ok(());
        }
        Err(invalid_setting(
            name,
            value,
            "is given twice, under two of its names",
        ))
    }
}

impl StringParameter {
    /// Returns the canonical form of a value.
    fn canonical_value(&self, value: &str) -> Result<String> {
        if self.one_of.is_empty() {
            return Ok(value.to_owned());
        }
        let canonical = self.one_of.iter().find(|(name, _)| *name == value);
        let (_, canonical) = canonical.ok_or_else(|| invalid_setting(self.name, &value, self.expected))?;
        Ok((*canonical).to_owned())
    }
}

fn unknown(known: &AlgorithmInfo, name: &str) -> Error {
    Error::UnknownParameter {
        algorithm: known.name,
        name: name.to_owned(),
    }
}

fn invalid_setting(name: &'static str, value: &dyn ToString, expected: &'static str) -> Error {
    Error::Setting {
        name,
        value: value.to_string(),
        expected,
    }
}
