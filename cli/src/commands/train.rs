//! `covey train`: submits a training job.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{print_notice, warn};
use covey_definitions::{FOLDS, SearchMethod, TRIALS};
use covey_ml::algorithm::ALGORITHMS;
use covey_proto::v1;

use super::dataset::VersionedName;
use super::job;
use crate::access::Access;
use crate::cell::{self, ParameterValue};

/// Options of `covey train`.
#[derive(Debug, clap::Args)]
#[command(after_help = help())]
pub struct Train {
    /// Training set, as NAME or NAME@VERSION. Uses the latest version if none is given
    #[arg(long)]
    dataset: VersionedName,
    /// Training algorithm
    #[arg(long)]
    algorithm: String,
    /// Model to add the trained version to. Created if it does not exist
    #[arg(long)]
    model: String,
    /// Set a hyperparameter. May be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = cell::parse_parameter)]
    parameters: Vec<(String, ParameterValue)>,
    #[command(flatten)]
    search: SearchOptions,
    /// Fraction of the latest rows to exclude from training and compute holdout metrics on [default: none; metrics are in-sample]
    #[arg(long, value_name = "FRACTION")]
    holdout_fraction: Option<f64>,
    /// Numeric column of the training set that holds sample weights
    #[arg(long, value_name = "COLUMN")]
    weight_column: Option<String>,
    /// Features to exclude from training
    #[arg(long, value_name = "FEATURE")]
    exclude: Vec<String>,
    /// Random seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Alias to assign to the new model version
    #[arg(long)]
    alias: Option<String>,
    /// Job ID. Resubmitting the same job is idempotent; reusing the ID for a different job is an error [default: generated]
    #[arg(long)]
    id: Option<String>,
    /// Wait for the job to finish
    #[arg(long)]
    wait: bool,
}

/// How good hyper-parameters are looked for.
#[derive(Debug, clap::Args)]
struct SearchOptions {
    /// Tune hyperparameters before training. `random` evaluates every candidate on all rows; `halving` (successive halving)
    /// evaluates progressively fewer candidates on more rows
    #[arg(long, value_name = "METHOD")]
    search: Option<SearchMethod>,
    /// Number of hyperparameter candidates to evaluate
    #[arg(long, default_value_t = TRIALS, requires = "search")]
    trials: u32,
    /// Number of cross-validation folds
    #[arg(long, default_value_t = FOLDS, requires = "search")]
    folds: u32,
    /// Metric to optimize in the hyperparameter search [default: the algorithm's loss]
    #[arg(long, requires = "search")]
    metric: Option<String>,
    /// Search space for a hyperparameter, as LOW..HIGH or a comma-separated list. May be repeated
    /// [default: the algorithm's standard search space]
    #[arg(long = "try", value_name = "NAME=VALUES", value_parser = cell::parse_pair, requires = "search")]
    ranges: Vec<(String, String)>,
    /// Keep rows with the same value in this column in the same cross-validation fold
    /// [default: split by time, validating on later rows]
    #[arg(long, value_name = "COLUMN", requires = "search")]
    group_column: Option<String>,
}

impl SearchOptions {
    /// The search, if requested.
    fn wire(self) -> Option<v1::Search> {
        let method = self.search?;
        Some(v1::Search {
            method: method.name().to_owned(),
            trials: self.trials,
            folds: self.folds,
            metric: self.metric.unwrap_or_default(),
            ranges: self.ranges.into_iter().collect(),
            group_column: self.group_column.unwrap_or_default(),
        })
    }
}

/// Help text with examples, and with every algorithm and its default hyper-parameters.
fn help() -> String {
    let mut text = "Examples:\n  \
        covey train --dataset flight_delay --algorithm logistic_regression --model flight_delay --holdout-fraction 0.2 --alias champion --wait\n  \
        covey train --dataset flight_delay@2 --algorithm random_forest --model flight_delay --set trees=100 --set depth_max=10\n  \
        covey train --dataset prices --algorithm gradient_boosting --model prices --set objective=quantile --set alpha=0.9\n  \
        covey train --dataset flight_delay --algorithm gradient_boosting --model flight_delay --search halving --trials 30 \
        --try num_leaves=15..127 --wait\n\n\
        Algorithms and their default hyperparameters:\n"
        .to_owned();
    for algorithm in ALGORITHMS {
        text += &format!("  {:<21}", algorithm.name);
        for word in algorithm.string_parameters {
            text += &format!(" {}={}", word.name, word.default);
        }
        for (name, value) in algorithm.parameters {
            // `Debug` is the short notation for small numbers, `Display` the short one for integers.
            let value = if value.fract() == 0.0 { value.to_string() } else { format!("{value:?}") };
            text += &format!(" {name}={value}");
        }
        text += "\n";
    }
    text + "The same dataset version, settings and seed give the same model on any number of nodes.\n\
        For gaussian_mixture, this requires the same release, C library and CPU features."
}

impl Train {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let mut parameters = self.parameters;
        for (name, value) in [
            (
                "holdout_fraction",
                self.holdout_fraction.map(ParameterValue::Number),
            ),
            ("weight_column", self.weight_column.map(ParameterValue::Text)),
        ] {
            if value.is_some() && parameters.iter().any(|(set, _)| set == name) {
                return Err(CliError::usage(
                    format!("`{name}` is also given with --set"),
                    "leave one out",
                ));
            }
            parameters.extend(value.map(|value| (name.to_owned(), value)));
        }
        let (parameters, text_parameters) = cell::split_parameters(parameters);
        let spec = v1::JobSpec {
            dataset: self.dataset.name,
            dataset_version: self.dataset.version,
            algorithm: self.algorithm,
            parameters,
            seed: self.seed,
            exclude: self.exclude,
            model: self.model,
            alias: self.alias.unwrap_or_default(),
            batch: None,
            text_parameters,
            search: self.search.wire(),
            run: None,
        };
        let request = v1::SubmitJobRequest {
            id: self.id.unwrap_or_default(),
            spec: Some(spec),
        };
        let submitted = client.training().submit_job(request).await?.into_inner();
        submitted.warnings.iter().for_each(|warning| warn(warning));
        if self.wait {
            return job::watch(&client, &submitted.id, access.output).await;
        }
        job::card(&submitted, access.output).print(access.output);
        print_notice(&format!("next: covey job watch {}", submitted.id));
        Ok(())
    }
}
