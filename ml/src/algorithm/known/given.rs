//! A job's hyperparameters, with aliases resolved and defaults filled in.
//!
//! Invariant: every hyper-parameter of the algorithm is here, and no other.

use std::collections::{BTreeMap, BTreeSet};

use super::{Known, Word};
use crate::error::{Error, Result};

/// Every hyper-parameter of an algorithm.
pub(super) struct Settings {
    numbers: BTreeMap<&'static str, f64>,
    words: BTreeMap<&'static str, String>,
    given: BTreeSet<&'static str>,
    pub(super) seed: u64,
}

impl Settings {
    /// Merges the specified values with the defaults.
    pub(super) fn of(
        known: &Known,
        numbers: &BTreeMap<String, f64>,
        words: &BTreeMap<String, String>,
        seed: u64,
    ) -> Result<Settings> {
        let mut settings = Settings {
            numbers: known.parameters.iter().copied().collect(),
            words: known
                .words
                .iter()
                .map(|word| (word.name, word.default.to_owned()))
                .collect(),
            given: BTreeSet::new(),
            seed,
        };
        // Strings come first, because they can change the meaning of a numeric name.
        for (name, value) in words {
            settings.take_word(known, name, value)?;
        }
        for (name, value) in numbers {
            settings.take_number(known, name, *value)?;
        }
        Ok(settings)
    }

    pub(super) fn number(&self, name: &'static str) -> f64 {
        self.numbers[name]
    }

    pub(super) fn word(&self, name: &'static str) -> &str {
        &self.words[name]
    }

    pub(super) fn count(&self, name: &'static str) -> Result<u32> {
        let value = self.number(name);
        if value.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&value) {
            #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
            return Ok(value as u32);
        }
        Err(Error::NotWhole { name, value })
    }

    /// Whether the parameter was set explicitly.
    pub(super) fn is_given(&self, name: &'static str) -> bool {
        self.given.contains(name)
    }

    /// Rejects an explicit parameter whose precondition does not hold.
    pub(super) fn needs(&self, name: &'static str, has_it: bool, expected: &'static str) -> Result<()> {
        if has_it || !self.is_given(name) {
            return Ok(());
        }
        Err(match self.words.get(name) {
            Some(word) => refused(name, word, expected),
            None => refused(name, &self.number(name), expected),
        })
    }

    fn take_word(&mut self, known: &Known, name: &str, value: &str) -> Result<()> {
        let meant = self.meant(known, name);
        let Some(word) = known.words.iter().find(|word| word.name == meant) else {
            let number = known.parameters.iter().find(|(known, _)| *known == meant);
            return Err(match number {
                Some((name, _)) => refused(name, &value, "must be a number"),
                None => unknown(known, name),
            });
        };
        let meant = word.meant(value)?;
        self.note(word.name, &value)?;
        self.words.insert(word.name, meant);
        Ok(())
    }

    fn take_number(&mut self, known: &Known, name: &str, value: f64) -> Result<()> {
        let meant = self.meant(known, name);
        if let Some(word) = known.words.iter().find(|word| word.name == meant) {
            return Err(refused(word.name, &value, word.expected));
        }
        let number = known.parameters.iter().find(|(known, _)| *known == meant);
        let &(name, _) = number.ok_or_else(|| unknown(known, name))?;
        self.note(name, &value)?;
        self.numbers.insert(name, value);
        Ok(())
    }

    /// Resolves an alias.
    fn meant<'a>(&self, known: &Known, name: &'a str) -> &'a str {
        // In LightGBM and scikit-learn, `alpha` is the quantile under the quantile objective.
        if name == "alpha" && self.words.values().any(|word| word == "quantile") {
            return "quantile";
        }
        let alias = known.aliases.iter().find(|(alias, _)| *alias == name);
        alias.map_or(name, |(_, meant)| *meant)
    }

    /// Marks a parameter as set, rejecting duplicates.
    fn note(&mut self, name: &'static str, value: &dyn ToString) -> Result<()> {
        if self.given.insert(name) {
            return Ok(());
        }
        Err(refused(name, value, "is given twice, under two of its names"))
    }
}

impl Word {
    /// Returns the canonical form of a value.
    fn meant(&self, value: &str) -> Result<String> {
        if self.one_of.is_empty() {
            return Ok(value.to_owned());
        }
        let meant = self.one_of.iter().find(|(name, _)| *name == value);
        let (_, meant) = meant.ok_or_else(|| refused(self.name, &value, self.expected))?;
        Ok((*meant).to_owned())
    }
}

fn unknown(known: &Known, name: &str) -> Error {
    Error::UnknownParameter {
        algorithm: known.name,
        name: name.to_owned(),
    }
}

fn refused(name: &'static str, value: &dyn ToString, expected: &'static str) -> Error {
    Error::Setting {
        name,
        value: value.to_string(),
        expected,
    }
}
