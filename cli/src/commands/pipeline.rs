//! `covey pipeline`: gated retraining and scheduled batch predictions.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, metric_json, print_notice, timestamp_json, version};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::v1;
use covey_state::TimeSpan;
use covey_state::Timestamp;
use covey_state::time_span::format_time_span;

use crate::access::Access;
use crate::cell;

/// Subcommands of `covey pipeline`.
#[derive(Debug, clap::Subcommand)]
pub enum Pipeline {
    /// List pipelines
    #[command(after_help = "Examples:\n  covey pipeline list")]
    List,
    /// List pipeline runs
    #[command(after_help = "Examples:\n  covey pipeline runs\n  covey pipeline runs flight_delay_retrain")]
    Runs {
        /// Only list runs of this pipeline
        name: Option<String>,
    },
    /// Remove a pipeline, keeping its run history
    #[command(after_help = "Examples:\n  covey pipeline remove flight_delay_retrain")]
    Remove {
        /// Name of the pipeline
        name: String,
    },
    /// Start a pipeline run. Fails if a run is in progress or the cooldown has not elapsed
    #[command(after_help = "Examples:\n  \
        covey pipeline start flight_delay_retrain --reason 'new carrier'\n  \
        covey pipeline start flight_delay_retrain --as-of 2013-07-01 --wait 10m")]
    Start {
        /// Name of the pipeline
        name: String,
        /// Event-time cutoff for the new training set, or for the features of the predictions [default: now]
        #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
        as_of: Option<Timestamp>,
        /// Reason to record with the run
        #[arg(long, default_value = "started by hand")]
        reason: String,
        /// Train nothing, and test the newest undecided candidate again on the labels that have arrived since
        #[arg(long)]
        retest: bool,
        /// How long to wait for the run to finish
        #[arg(long, value_name = "LENGTH")]
        wait: Option<TimeSpan>,
    },
}

impl Pipeline {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => {
                let request = v1::ListPipelinesRequest {};
                let reply = client.monitoring().list_pipelines(request).await?.into_inner();
                pipelines(&reply, access.output).print(access.output);
            }
            Self::Runs { name } => {
                let found = runs(&client, &name.unwrap_or_default()).await?;
                run_listing(&found, access.output).print(access.output);
            }
            Self::Remove { name } => {
                let request = v1::RemovePipelineRequest { name: name.clone() };
                client.monitoring().remove_pipeline(request).await?;
                print_notice(&format!("pipeline `{name}` is removed"));
            }
            Self::Start {
                name,
                as_of,
                reason,
                retest,
                wait,
            } => {
                let as_of_micros = as_of.map_or(0, Timestamp::micros);
                let request = v1::StartPipelineRequest {
                    name,
                    as_of_micros,
                    reason,
                    retest,
                };
                let started = client.monitoring().start_pipeline(request).await?.into_inner();
                let run = match wait {
                    Some(wait) => wait_until_finished(&client, &started, wait).await?,
                    None => started,
                };
                card(&run, access.output).print(access.output);
                if run.stage == "promoted" {
                    confirm_takeover(&client, &run).await;
                }
                if run.stage == "failed" {
                    let message = format!("run {} of `{}` failed: {}", run.number, run.pipeline, run.reason);
                    return Err(CliError::rejected(
                        message,
                        "no alias was moved; fix the error and start again",
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Warns about deployments that do not follow the alias that a run has moved.
async fn confirm_takeover(client: &Client, run: &v1::PipelineRun) {
    let (project, name) = covey_state::access::project::split(&run.pipeline);
    let scoped = (name != run.pipeline).then(|| client.in_project(project));
    let client = scoped.as_ref().unwrap_or(client);
    let pipelines = match client
        .monitoring()
        .list_pipelines(v1::ListPipelinesRequest {})
        .await
    {
        Ok(reply) => reply.into_inner().pipelines,
        Err(status) => return crate::takeover::warn_unchecked(run.candidate, &status.into()),
    };
    if let Some(pipeline) = pipelines.iter().find(|it| it.name == name) {
        let prefix = run.pipeline.strip_suffix(name).unwrap_or_default();
        let model = format!("{prefix}{}", pipeline.model);
        crate::takeover::confirm(client, &model, &pipeline.alias, run.candidate).await;
    }
}

async fn runs(client: &Client, pipeline: &str) -> Result<Vec<v1::PipelineRun>, CliError> {
    let request = v1::ListPipelineRunsRequest {
        pipeline: pipeline.to_owned(),
    };
    Ok(client
        .monitoring()
        .list_pipeline_runs(request)
        .await?
        .into_inner()
        .runs)
}

async fn wait_until_finished(
    client: &Client,
    run: &v1::PipelineRun,
    wait: TimeSpan,
) -> Result<v1::PipelineRun, CliError> {
    wait_for(
        &format!("run {} of {}", run.number, run.pipeline),
        wait.duration(),
        async || {
            let current = runs(client, &run.pipeline)
                .await?
                .into_iter()
                .find(|each| each.number == run.number);
            Ok(match current {
                Some(current)
                    if matches!(
                        current.stage.as_str(),
                        "promoted" | "kept" | "written" | "replayed" | "failed"
                    ) =>
                {
                    PollOutcome::Reached(current)
                }
                Some(current) => PollOutcome::Pending(current.stage),
                None => PollOutcome::Pending("not seen yet".to_owned()),
            })
        },
    )
    .await
}

fn pipelines(reply: &v1::ListPipelinesReply, output: Output) -> Listing {
    let mut listing = Listing::new(&[
        "pipeline",
        "model",
        "alias",
        "dataset",
        "algorithm",
        "gate",
        "margin",
        "holdout",
        "cooldown",
        "schedule",
        "paused",
        "deployment",
        "into",
        "owner",
        "paused reason",
        "days min",
        "skip faults",
    ]);
    for (position, pipeline) in reply.pipelines.iter().enumerate() {
        let owned = reply.owners.get(position).cloned().unwrap_or_default();
        let schedule = pipeline.schedule.as_ref();
        let schedule = schedule.map(|schedule| format!("{} {}", schedule.cron, schedule.time_zone));
        listing.row([
            pipeline.name.clone().into(),
            pipeline.model.clone().into(),
            pipeline.alias.clone().into(),
            pipeline.dataset.clone().into(),
            pipeline.algorithm.clone().into(),
            pipeline.gate_metric.clone().into(),
            metric_json(pipeline.gate_margin, output),
            format_time_span(pipeline.holdout_micros).into(),
            format_time_span(pipeline.cooldown_micros).into(),
            schedule.into(),
            (pipeline.paused || owned.state == "paused").into(),
            deployment(pipeline).into(),
            pipeline.predict.as_ref().map(|it| it.into.clone()).into(),
            owned.owner.into(),
            owned.reason.into(),
            pipeline.gate_days_min.into(),
            pipeline.skip_faults.into(),
        ]);
    }
    listing
}

/// The deployment that a pipeline predicts with, replays or retrains for.
fn deployment(pipeline: &v1::Pipeline) -> Option<String> {
    match (&pipeline.predict, &pipeline.replay) {
        (Some(predict), _) => Some(predict.deployment.clone()),
        (None, Some(replay)) => Some(replay.deployment.clone()),
        (None, None) if pipeline.deployment.is_empty() => None,
        (None, None) => Some(pipeline.deployment.clone()),
    }
}

fn run_listing(runs: &[v1::PipelineRun], output: Output) -> Listing {
    let mut listing = Listing::new(&[
        "pipeline",
        "run",
        "stage",
        "trigger",
        "as of",
        "dataset",
        "job",
        "candidate",
        "champion",
        "candidate metric",
        "champion metric",
        "gate",
        "started",
        "reason",
        "retest of",
    ]);
    for run in runs {
        listing.row([
            run.pipeline.clone().into(),
            run.number.into(),
            run.stage.clone().into(),
            run.trigger.clone().into(),
            timestamp_json(run.as_of_micros),
            version(run.dataset_version),
            run.job.clone().into(),
            version(run.candidate),
            version(run.champion),
            metric_json(run.candidate_metric, output),
            metric_json(run.champion_metric, output),
            run.comparison.as_ref().map(|it| it.outcome.clone()).into(),
            timestamp_json(run.started_at_micros),
            reason(run).into(),
            run.retest_of.into(),
        ]);
    }
    listing
}

fn card(run: &v1::PipelineRun, output: Output) -> Card {
    let card = Card::default()
        .with("pipeline", run.pipeline.clone())
        .with("run", run.number)
        .with("stage", run.stage.clone())
        .with("trigger", run.trigger.clone())
        .with("as of", timestamp_json(run.as_of_micros))
        .with("candidate", version(run.candidate))
        .with("champion", version(run.champion))
        .with("candidate metric", metric_json(run.candidate_metric, output))
        .with("champion metric", metric_json(run.champion_metric, output))
        .with("reason", reason(run))
        .with("started", timestamp_json(run.started_at_micros))
        .with("updated", timestamp_json(run.updated_at_micros));
    if matches!(run.stage.as_str(), "written" | "replayed") {
        return card
            .with("job", run.job.clone())
            .with("rows", run.rows)
            .with("skipped rows", run.skipped_rows);
    }
    let Some(comparison) = &run.comparison else {
        return card;
    };
    let bound = |bound: Option<f64>| bound.map(|bound| metric_json(bound, output));
    card.with("gate", comparison.outcome.clone())
        .with("holdout labels", comparison.labels)
        .with("improvement lower", bound(comparison.lower))
        .with("improvement upper", bound(comparison.upper))
        .with("holdout days", comparison.days)
        .with("holdout entities", comparison.entities)
}

/// Why a run failed, or why its gate decided as it did.
fn reason(run: &v1::PipelineRun) -> String {
    run.comparison
        .as_ref()
        .map_or(&run.reason, |comparison| &comparison.reason)
        .clone()
}
