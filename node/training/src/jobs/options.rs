//! Separates the parameters that every algorithm accepts from a job's hyperparameters. Pure.

use std::collections::BTreeMap;

use covey_runtime::error::Failure;
use covey_state::jobs::job::JobSpec;

/// The names of the parameter that selects the column of sample weights.
pub const WEIGHT_PARAMETERS: [&str; 2] = ["weight_column", "sample_weight"];
/// The string that stands for Python's `None` and YAML's `null`.
const NONE: &str = "None";
/// The names of the depth limit, which `None` lifts.
const DEPTH: [&str; 2] = ["max_depth", "depth_max"];
/// Parameters for which `None` selects the default.
const OPTIONAL: [&str; 6] = [
    "class_weight",
    "holdout_fraction",
    "n_jobs",
    "random_state",
    "sample_weight",
    "weight_column",
];
/// Up to this integer, floats are exact.
const RANDOM_STATE_MAX: f64 = 9_007_199_254_740_991.0;

/// A job's parameters.
#[derive(Debug)]
pub(crate) struct Options {
    /// The numeric hyperparameters of the algorithm.
    pub(crate) numbers: BTreeMap<String, f64>,
    /// Its string hyperparameters.
    pub(crate) strings: BTreeMap<String, String>,
    /// The job's `seed` or `random_state`.
    pub(crate) seed: u64,
    /// The fraction of the latest rows that is used only for evaluation.
    pub(crate) holdout_fraction: Option<f64>,
    /// The column of sample weights.
    pub(crate) weight_column: Option<String>,
}

impl Options {
    /// Parses a job's parameters. The algorithm validates its own.
    pub(crate) fn of(spec: &JobSpec) -> Result<Self, Failure> {
        let mut options = Self {
            numbers: spec.parameters.clone(),
            strings: spec.text_parameters.clone(),
            seed: spec.seed,
            holdout_fraction: None,
            weight_column: None,
        };
        for (name, _) in spec.text_parameters.iter().filter(|(_, value)| *value == NONE) {
            if DEPTH.contains(&name.as_str()) {
                options.numbers.entry(name.clone()).or_insert(-1.0);
            } else if !OPTIONAL.contains(&name.as_str()) {
                continue;
            }
            options.strings.remove(name);
        }
        // The thread count never changes a model, and nodes schedule their own CPUs.
        options.take_number("n_jobs", |jobs| jobs.fract() == 0.0, "an integer")?;
        let is_fraction = |fraction: f64| (0.0..1.0).contains(&fraction);
        let fraction = options.take_number("holdout_fraction", is_fraction, "a number from 0 to below 1")?;
        options.holdout_fraction = fraction.filter(|fraction| *fraction > 0.0);
        let is_seed = |seed: f64| seed.fract() == 0.0 && (0.0..=RANDOM_STATE_MAX).contains(&seed);
        if let Some(seed) = options.take_number("random_state", is_seed, "an integer from 0 to 2^53 - 1")? {
            options.seed = seed as u64;
            if spec.seed != 0 && spec.seed != options.seed {
                let reason = format!("{seed} conflicts with seed {}; set only one", spec.seed);
                return Err(invalid("random_state", reason));
            }
        }
        for name in WEIGHT_PARAMETERS {
            if let Some(number) = options.numbers.get(name) {
                return Err(invalid(name, format!("{number} is not the name of a column")));
            }
            if let Some(column) = options.strings.remove(name)
                && let Some(other) = options.weight_column.replace(column)
            {
                return Err(invalid(
                    name,
                    format!("weight_column is already `{other}`; set only one"),
                ));
            }
        }
        Ok(options)
    }

    /// The first parameter of the job that nodes before cluster version 3 would reject.
    pub(crate) fn first_needing_v3<'a>(&self, spec: &'a JobSpec) -> Option<&'a String> {
        let is_boosted = spec.algorithm.starts_with("gradient_boosting");
        let is_new = |name: &&String| match self.numbers.get(*name) {
            Some(depth) if DEPTH.contains(&name.as_str()) => *depth == -1.0 && !is_boosted,
            Some(_) => *name == "is_unbalance",
            None => true,
        };
        let string = spec
            .text_parameters
            .keys()
            .find(|name| !self.strings.contains_key(*name));
        spec.parameters.keys().find(is_new).or(string)
    }

    fn take_number(
        &mut self,
        name: &str,
        is_valid: fn(f64) -> bool,
        expected: &str,
    ) -> Result<Option<f64>, Failure> {
        match (self.strings.get(name), self.numbers.remove(name)) {
            (Some(text), _) => Err(invalid(name, format!("`{text}` is not {expected}"))),
            (None, Some(number)) if !is_valid(number) => {
                Err(invalid(name, format!("{number} is not {expected}")))
            }
            (None, number) => Ok(number),
        }
    }
}

/// The column that a training job reads sample weights from.
pub fn weight_column(spec: &JobSpec) -> Option<String> {
    Options::of(spec).ok()?.weight_column
}

fn invalid(name: &str, reason: String) -> Failure {
    Failure::invalid(format!("parameters.{name}"), reason)
}
