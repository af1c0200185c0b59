//! `covey run`: experiment runs with their parameters and metrics.

mod files;

use std::collections::{BTreeMap, BTreeSet};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, metric_json, print_notice, timestamp_json};
use covey_client::Client;
use covey_proto::v1;
use serde_json::Value as Json;

use crate::access::Access;

/// Subcommands of `covey run`.
#[derive(Debug, clap::Subcommand)]
pub enum Run {
    /// List runs, newest first
    #[command(after_help = "Examples:\n  \
        covey run list\n  \
        covey run list churn --where \"metrics.auc > 0.9 AND params.lr = '0.1'\" --order 'metrics.auc DESC'\n  \
        covey run list --where \"tags.`mlflow.parentRunId` = '4f0c1e2d'\"")]
    List {
        /// Only list runs in these experiments
        #[arg(value_name = "EXPERIMENT")]
        experiments: Vec<String>,
        /// Filter runs by one or more conditions, joined with AND
        #[arg(long = "where", value_name = "CONDITIONS")]
        filter: Option<String>,
        /// Sort by this column, such as `metrics.auc DESC`. May be repeated
        #[arg(long, value_name = "COLUMN")]
        order: Vec<String>,
        /// Maximum number of runs to list
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=50_000))]
        limit: u32,
        /// Only list deleted runs, which can be restored for 30 days
        #[arg(long)]
        deleted: bool,
    },
    /// Show a run
    #[command(after_help = "Examples:\n  covey run show 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70")]
    Show(RunSelector),
    /// Show the differences between runs
    #[command(after_help = "Examples:\n  \
        covey run compare 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70 0a1b2c3d4e5f60718293a4b5c6d7e8f9\n  \
        covey run compare --all 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70 0a1b2c3d4e5f60718293a4b5c6d7e8f9")]
    Compare {
        /// IDs of the runs to compare
        #[arg(value_name = "RUN", num_args = 2.., required = true)]
        runs: Vec<String>,
        /// Experiment containing the runs. By default, any that you may use
        #[arg(long)]
        experiment: Option<String>,
        /// Include values that are identical across all runs
        #[arg(long)]
        all: bool,
    },
    /// List a run's artifacts
    #[command(after_help = "Examples:\n  \
        covey run files 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70\n  \
        covey run files 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70 plots")]
    Files(files::Files),
    /// Upload an artifact to a run
    #[command(
        after_help = "Examples:\n  covey run upload 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70 roc.png --to plots/roc.png"
    )]
    Upload(files::Upload),
    /// Download an artifact from a run
    #[command(after_help = "Examples:\n  covey run download 4f0c1e2d8a7b4c5e9f1a2b3c4d5e6f70 plots/roc.png")]
    Download(files::Download),
}

/// One run.
#[derive(Debug, clap::Args)]
pub struct RunSelector {
    /// Run ID
    run: String,
    /// Experiment containing the run. By default, any that you may use
    #[arg(long)]
    experiment: Option<String>,
}

impl Run {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List {
                experiments,
                filter,
                order,
                limit,
                deleted,
            } => {
                let request = v1::SearchRunsRequest {
                    experiments,
                    filter: filter.unwrap_or_default(),
                    order_by: order,
                    limit,
                    page_token: String::new(),
                    deleted,
                };
                let reply = client.tracking().search_runs(request).await?.into_inner();
                listing(&reply.runs, access.output).print(access.output);
                print_metrics_note(&reply.runs, access.output);
                if !reply.next_page_token.is_empty() {
                    print_notice("more runs match: filter with --where, or raise --limit");
                }
            }
            Self::Show(RunSelector { run, experiment }) => {
                card(&get(&client, run, experiment).await?, access.output).print(access.output);
            }
            Self::Compare {
                runs,
                experiment,
                all,
            } => {
                let mut found = Vec::new();
                for run in runs {
                    found.push(get(&client, run, experiment.clone()).await?);
                }
                comparison(&found, all, access.output).print(access.output);
                print_metrics_note(&found, access.output);
            }
            Self::Files(files) => files.run(&client, access.output).await?,
            Self::Upload(upload) => upload.run(&client).await?,
            Self::Download(download) => download.run(&client).await?,
        }
        Ok(())
    }
}

async fn get(client: &Client, run: String, experiment: Option<String>) -> Result<v1::Run, CliError> {
    let experiment = experiment.unwrap_or_default();
    let request = v1::GetRunRequest { run, experiment };
    Ok(client.tracking().get_run(request).await?.into_inner())
}

/// Prints below a table which rows the metrics of training jobs describe, if any run is one.
fn print_metrics_note(runs: &[v1::Run], output: Output) {
    let note = runs.iter().find_map(|run| run.tags.get("covey.metrics"));
    if let (Some(note), Output::Table) = (note, output) {
        print_notice(&format!("training job metrics are {note}"));
    }
}

fn status(run: &v1::Run) -> &'static str {
    match run.status() {
        v1::RunStatus::Unspecified => "unknown",
        v1::RunStatus::Running => "running",
        v1::RunStatus::Scheduled => "scheduled",
        v1::RunStatus::Finished => "finished",
        v1::RunStatus::Failed => "failed",
        v1::RunStatus::Killed => "killed",
    }
}

fn string_map_json(strings: &BTreeMap<String, String>) -> Json {
    let strings = strings
        .iter()
        .map(|(name, text)| (name.clone(), text.clone().into()));
    Json::Object(strings.collect())
}

fn metrics(run: &v1::Run, output: Output) -> Json {
    let points = run.metrics.iter();
    Json::Object(
        points
            .map(|point| (point.metric.clone(), metric_json(point.value, output)))
            .collect(),
    )
}

fn listing(runs: &[v1::Run], output: Output) -> Listing {
    let mut listing = Listing::new(&[
        "run",
        "experiment",
        "name",
        "status",
        "user",
        "started",
        "params",
        "metrics",
    ]);
    for run in runs {
        listing.row([
            run.id.clone().into(),
            run.experiment.clone().into(),
            run.name.clone().into(),
            status(run).into(),
            run.user.clone().into(),
            timestamp_json(run.started_at_micros),
            string_map_json(&run.params),
            metrics(run, output),
        ]);
    }
    listing
}

fn card(run: &v1::Run, output: Output) -> Card {
    let datasets = run
        .datasets
        .iter()
        .map(|dataset| format!("{}@{}", dataset.name, dataset.digest));
    Card::default()
        .with("run", run.id.clone())
        .with("experiment", run.experiment.clone())
        .with("name", run.name.clone())
        .with("status", status(run))
        .with("user", run.user.clone())
        .with("started", timestamp_json(run.started_at_micros))
        .with("ended", timestamp_json(run.ended_at_micros.unwrap_or(0)))
        .with("deleted", timestamp_json(run.deleted_at_micros.unwrap_or(0)))
        .with("params", string_map_json(&run.params))
        .with("metrics", metrics(run, output))
        .with("tags", string_map_json(&run.tags))
        .with("datasets", datasets.collect::<Vec<_>>())
        .with("models read", run.models_read.clone())
        .with("models written", run.models_written.clone())
}

/// One row for each parameter and metric, one column for each run.
fn comparison(runs: &[v1::Run], all: bool, output: Output) -> Listing {
    let fields = |run: &v1::Run| {
        let params = run
            .params
            .iter()
            .map(|(name, text)| (format!("params.{name}"), text.clone().into()));
        let points = run.metrics.iter();
        let metrics = points.map(|point| {
            (
                format!("metrics.{}", point.metric),
                metric_json(point.value, output),
            )
        });
        let attributes = [
            ("name".to_owned(), run.name.clone().into()),
            ("status".to_owned(), status(run).into()),
        ];
        attributes
            .into_iter()
            .chain(params)
            .chain(metrics)
            .collect::<BTreeMap<String, Json>>()
    };
    let fields: Vec<_> = runs.iter().map(fields).collect();
    let names: BTreeSet<&String> = fields.iter().flat_map(BTreeMap::keys).collect();
    let headers = std::iter::once("value".to_owned()).chain(runs.iter().map(|run| run.id.clone()));
    let mut listing = Listing::with_headers(headers.collect());
    for name in names {
        let values: Vec<Json> = fields
            .iter()
            .map(|fields| fields.get(name).cloned().unwrap_or_default())
            .collect();
        if all || values.iter().any(|value| *value != values[0]) {
            listing.row(std::iter::once(name.clone().into()).chain(values));
        }
    }
    listing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(id: &str, lr: &str, auc: f64) -> v1::Run {
        v1::Run {
            id: id.to_owned(),
            params: [("lr", lr), ("depth", "3")]
                .map(|(name, text)| (name.to_owned(), text.to_owned()))
                .into(),
            metrics: vec![v1::MetricPoint {
                metric: "auc".to_owned(),
                value: auc,
                ..v1::MetricPoint::default()
            }],
            ..v1::Run::default()
        }
    }

    #[test]
    fn a_comparison_shows_what_differs() {
        let runs = [run("r1", "0.1", 0.5), run("r2", "0.2", 0.75)];
        let expected = serde_json::json!([
            {"value": "metrics.auc", "r1": 0.5, "r2": 0.75},
            {"value": "params.lr", "r1": "0.1", "r2": "0.2"}
        ]);
        assert_eq!(comparison(&runs, false, Output::Json).json(), expected);
        assert_eq!(comparison(&runs, true, Output::Json).len(), 5);
    }
}
