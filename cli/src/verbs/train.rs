//! `covey train`: submits a training job.

use covey_ml::algorithm::ALGORITHMS;
use covey_proto::v1;

use super::dataset::Named;
use super::job;
use crate::access::Access;
use crate::cell::{self, Setting};
use crate::definition::search::{self, SearchMethod};
use crate::error::CliError;
use crate::output::{remark, warn};

/// Options of `covey train`.
#[derive(Debug, clap::Args)]
#[command(after_help = help())]
pub struct Train {
    /// The training set, NAME or NAME@VERSION; without a version the newest
    #[arg(long)]
    dataset: Named,
    /// The algorithm
    #[arg(long)]
    algorithm: String,
    /// The model that the result becomes a version of; registered if it is new
    #[arg(long)]
    model: String,
    /// A hyper-parameter; may be given several times
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = cell::setting)]
    parameters: Vec<(String, Setting)>,
    #[command(flatten)]
    search: SearchOptions,
    /// Features to leave out
    #[arg(long, value_name = "FEATURE")]
    exclude: Vec<String>,
    /// Seeds everything random
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// An alias for the result
    #[arg(long)]
    alias: Option<String>,
    /// The job's id; the same job again changes nothing, another one is refused [default: one is made]
    #[arg(long)]
    id: Option<String>,
    /// Wait until the job has ended
    #[arg(long)]
    wait: bool,
}

/// How good hyper-parameters are looked for.
#[derive(Debug, clap::Args)]
struct SearchOptions {
    /// Try settings out first, and train with the best: each with all rows, or ever fewer with ever more rows
    #[arg(long, value_name = "METHOD")]
    search: Option<SearchMethod>,
    /// The number of settings to try
    #[arg(long, default_value_t = search::TRIALS, requires = "search")]
    trials: u32,
    /// Parts of the rows that judge in turn
    #[arg(long, default_value_t = search::FOLDS, requires = "search")]
    folds: u32,
    /// The metric that decides [default: the loss of the algorithm]
    #[arg(long, requires = "search")]
    metric: Option<String>,
    /// Values to try, LOW..HIGH or with commas; may be given several times [default: those usual for the algorithm]
    #[arg(long = "try", value_name = "NAME=VALUES", value_parser = cell::pair, requires = "search")]
    ranges: Vec<(String, String)>,
    /// Keep rows with one value of this column together [default: later rows judge earlier ones]
    #[arg(long, value_name = "COLUMN", requires = "search")]
    group_column: Option<String>,
}

impl SearchOptions {
    /// The search, if one is asked for.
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
        covey train --dataset flight_delay --algorithm logistic_regression --model flight_delay --alias champion --wait\n  \
        covey train --dataset flight_delay@2 --algorithm random_forest --model flight_delay --set trees=100 --set depth_max=10\n  \
        covey train --dataset prices --algorithm gradient_boosting --model prices --set objective=quantile --set alpha=0.9\n  \
        covey train --dataset flight_delay --algorithm gradient_boosting --model flight_delay --search halving --trials 30 \
        --try num_leaves=15..127 --wait\n\n\
        Algorithms, with their hyper-parameters and what these are by default:\n"
        .to_owned();
    for known in ALGORITHMS {
        text += &format!("  {:<21}", known.name);
        for word in known.words {
            text += &format!(" {}={}", word.name, word.default);
        }
        for (name, value) in known.parameters {
            // `Debug` is the short notation for small numbers, `Display` the short one for whole numbers.
            let value = if value.fract() == 0.0 {
                value.to_string()
            } else {
                format!("{value:?}")
            };
            text += &format!(" {name}={value}");
        }
        text += "\n";
    }
    text + "The same dataset version, settings and seed give the same model on any number of nodes."
}

impl Train {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let (parameters, text_parameters) = cell::settings(self.parameters);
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
        remark(&format!("next: covey job watch {}", submitted.id));
        Ok(())
    }
}
