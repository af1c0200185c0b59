//! `covey job`: training jobs, dataset builds, batch predictions and custom jobs.

mod program;

use std::collections::BTreeMap;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, timestamp_json, version, warn};
use covey_cli_core::progress;
use covey_client::Client;
use covey_proto::metadata::{CHOSEN, VALUES_KEPT};
use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use serde_json::{Map, Value as Json};
use tokio::time::{Duration, Instant, sleep};

use crate::access::Access;
use crate::commands::export_table::TableFlags;
use crate::curve;

/// How long to keep following a job while no node can be reached.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before following the job again.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// Subcommands of `covey job`.
#[derive(Debug, clap::Subcommand)]
pub enum Job {
    /// List jobs
    #[command(after_help = "Examples:\n  covey job list\n  covey job list --all --output json")]
    List {
        /// Also list dataset builds that have ended
        #[arg(long)]
        all: bool,
    },
    /// Show a job's state, progress or reason for waiting, metrics and losses
    #[command(after_help = "Examples:\n  covey job show 0198c1d2")]
    Show {
        /// Job ID
        id: String,
    },
    /// Watch a job until it finishes
    #[command(after_help = "Examples:\n  covey job watch 0198c1d2")]
    Watch {
        /// Job ID
        id: String,
    },
    /// Print the latest output of a script or container job
    #[command(after_help = "Examples:\n  covey job logs churn-7")]
    Logs {
        /// Job ID
        id: String,
    },
    /// Have a node write a batch prediction's part files and `_manifest.json` to a directory or bucket, or its rows to a database table
    #[command(after_help = "Examples:\n  covey job export nightly --to s3://lake/scores/nightly")]
    Export {
        /// Job ID
        id: String,
        /// Empty or new /PATH on the node, or {s3,gs,abfss}://BUCKET/PATH. The node's --allow-export must permit it. With --table, a database
        #[arg(id = "export_to", long = "to", value_name = "LOCATION")]
        to: String,
        #[command(flatten)]
        table: TableFlags,
    },
    /// Cancel a job permanently
    #[command(after_help = "Examples:\n  covey job cancel 0198c1d2")]
    Cancel {
        /// Job ID
        id: String,
    },
}

impl Job {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List { all } => {
                let request = v1::ListJobsRequest { include_builds: true };
                let mut jobs = client.training().list_jobs(request).await?.into_inner().jobs;
                jobs.retain(|job| all || job.build.is_none() || !is_final(job));
                listing(&jobs).print(access.output);
            }
            Self::Show { id } => {
                let job = client
                    .training()
                    .get_job(v1::GetJobRequest { id })
                    .await?
                    .into_inner();
                print_report_warnings(&client, &job).await;
                let files = (job.parts.as_slice(), job.exports.as_slice());
                super::output_files::describe(card(&job, access.output), files, access.output)
                    .print(access.output);
            }
            Self::Watch { id } => {
                let job = wait_until_finished(&client, &id).await?;
                print_report_warnings(&client, &job).await;
                card(&job, access.output).print(access.output);
                confirm_takeover(&client, &job).await;
                return check_succeeded(&job);
            }
            Self::Logs { id } => return program::logs(&client, id, access.output).await,
            Self::Export { id, to, table } => {
                return super::output_files::export_job(&client, &id, table.request(&to)).await;
            }
            Self::Cancel { id } => {
                let job = client
                    .training()
                    .cancel_job(v1::GetJobRequest { id })
                    .await?
                    .into_inner();
                card(&job, access.output).print(access.output);
            }
        }
        Ok(())
    }
}

/// Prints the problems that make a trained version's metrics misleading, if its report exists and the caller may read it.
async fn print_report_warnings(client: &Client, job: &v1::Job) {
    let is_training = |spec: &&v1::JobSpec| spec.batch.is_none() && spec.run.is_none() && job.build.is_none();
    let Some(spec) = job.spec.as_ref().filter(is_training) else {
        return;
    };
    if job.version == 0 {
        return;
    }
    let request = v1::GetVersionRequest {
        model: spec.model.clone(),
        which: Some(Which::Number(job.version)),
    };
    if let Ok(report) = client.registry().get_report(request).await {
        report.get_ref().warnings.iter().for_each(|warning| warn(warning));
    }
}

/// Prints the ID of a job that the command does not wait for.
pub(crate) fn print_submitted(id: &str, output: Output) {
    Card::default().with("job", id).print(output);
}

/// Follows a job to its end and prints it. Returns an error if the job failed or was cancelled.
pub(crate) async fn watch(client: &Client, id: &str, output: Output) -> Result<(), CliError> {
    let job = wait_until_finished(client, id).await?;
    card(&job, output).print(output);
    confirm_takeover(client, &job).await;
    check_succeeded(&job)
}

/// Warns about deployments that do not follow the alias that a job has moved.
async fn confirm_takeover(client: &Client, job: &v1::Job) {
    if let Some(spec) = job.spec.as_ref().filter(|it| it.batch.is_none())
        && job.state() == v1::JobState::Succeeded
    {
        crate::takeover::confirm(client, &spec.model, &spec.alias, job.version).await;
    }
}

/// An error if the job has failed or was cancelled.
pub(crate) fn check_succeeded(job: &v1::Job) -> Result<(), CliError> {
    let (detail, action) = match &job.spec {
        _ if job.build.is_some() => ("no usable version was created", "build it"),
        _ if job.replay => ("nothing has changed", "replay"),
        Some(spec) if spec.run.is_some() => ("see `covey job logs`", "run it"),
        Some(spec) if spec.batch.is_some() => ("nothing was written", "predict"),
        Some(_) | None => ("no version was created", "train"),
    };
    match job.state() {
        v1::JobState::Failed => Err(CliError::rejected(
            format!("job `{}` failed: {}", job.id, job.reason),
            format!("fix the error and {action} again; {detail}"),
        )),
        v1::JobState::Cancelled => Err(CliError::rejected(
            format!("job `{}` was cancelled", job.id),
            format!("{action} again if needed"),
        )),
        _ if job.erased_at_micros.is_some() => Err(CliError::rejected(
            format!(
                "the files of job `{}` were erased with an entity that they held",
                job.id
            ),
            if job.replay { "replay again" } else { "predict again under another id" },
        )),
        _ => Ok(()),
    }
}

/// Waits for a job to finish. Retries if the node becomes unavailable, because the job continues on another node.
pub(crate) async fn wait_until_finished(client: &Client, id: &str) -> Result<v1::Job, CliError> {
    let spinner = progress::spinner(&format!("job {id}"));
    let mut last_update = Instant::now();
    loop {
        match follow(client, id, |job| {
            last_update = Instant::now();
            if let Some(stage) = job.progress.as_ref().filter(|stage| stage.total > 0) {
                progress::set_progress(&spinner, stage.done, stage.total);
            }
            progress::set_message(&spinner, &progress_text(job));
        })
        .await
        {
            Ok(Some(job)) => {
                spinner.finish_and_clear();
                job.warnings.iter().for_each(|warning| warn(warning));
                return Ok(job);
            }
            Ok(None) => {}
            Err(error) if error.is_unavailable() && last_update.elapsed() < RECONNECT_TIMEOUT => {}
            Err(error) => return Err(error),
        }
        // sleep: the node may be restarting; an immediate retry would only add load.
        sleep(RECONNECT_DELAY).await;
    }
}

/// Follows a job until it ends. Returns `None` if the stream ends first.
async fn follow(
    client: &Client,
    id: &str,
    mut on_update: impl FnMut(&v1::Job),
) -> Result<Option<v1::Job>, CliError> {
    let request = v1::GetJobRequest { id: id.to_owned() };
    let mut updates = client.training().watch_job(request).await?.into_inner();
    while let Some(job) = updates.message().await? {
        on_update(&job);
        if is_final(&job) {
            return Ok(Some(job));
        }
    }
    Ok(None)
}

fn is_final(job: &v1::Job) -> bool {
    match job.state() {
        v1::JobState::Unspecified | v1::JobState::Pending | v1::JobState::Running => false,
        v1::JobState::Succeeded | v1::JobState::Failed | v1::JobState::Cancelled => true,
    }
}

fn progress_text(job: &v1::Job) -> String {
    let loss = job
        .losses
        .last()
        .map(|loss| format!(", loss {loss:.6}"))
        .unwrap_or_default();
    match job.progress.as_ref().map(stage_text) {
        Some(stage) => format!("job {}: {stage}{loss}", job.id),
        None => format!("job {}: {}, step {}{loss}", job.id, state_text(job), job.step),
    }
}

/// Describes a job's current stage.
fn stage_text(progress: &v1::JobProgress) -> String {
    let v1::JobProgress {
        stage,
        done,
        total,
        rows,
        waits_for,
        node,
    } = progress;
    match (stage.as_str(), total) {
        ("waiting", _) if waits_for.is_empty() => format!("waits for its turn on {node}"),
        ("waiting", _) => format!("waits for job {waits_for} on {node}"),
        ("predicting" | "joining", total) => format!("{stage}: {done} of {total} rows"),
        (_, 0) => format!("{stage}, {rows} rows"),
        (_, total) => format!("{stage}: {done} of {total}, {rows} rows"),
    }
}

fn state_text(job: &v1::Job) -> &'static str {
    match job.state() {
        v1::JobState::Unspecified => "unknown",
        v1::JobState::Pending => "pending",
        v1::JobState::Running => "running",
        v1::JobState::Succeeded => "succeeded",
        v1::JobState::Failed => "failed",
        v1::JobState::Cancelled => "cancelled",
    }
}

fn listing(jobs: &[v1::Job]) -> Listing {
    let mut headers = vec![
        "job",
        "state",
        "model",
        "version",
        "algorithm",
        "dataset",
        "step",
        "submitted",
        "by",
    ];
    let has_progress = jobs.iter().any(|job| job.progress.is_some());
    if has_progress {
        headers.push("progress");
    }
    headers.push("owner");
    let mut listing = Listing::new(&headers);
    for job in jobs {
        let spec = job.spec.clone().unwrap_or_default();
        let (task, rows) = match &job.build {
            Some(build) => (format!("build {}", build.service), spec.dataset.clone()),
            None if job.replay => (
                format!("replay {}", spec.batch.clone().unwrap_or_default().deployment),
                String::new(),
            ),
            None => (describe_task(&spec), source(&spec)),
        };
        let fields: [Json; 9] = [
            job.id.clone().into(),
            state_text(job).into(),
            spec.model.clone().into(),
            version(job.version),
            task.into(),
            rows.into(),
            job.step.into(),
            timestamp_json(job.submitted_at_micros),
            job.submitted_by.clone().into(),
        ];
        let mut fields = Vec::from(fields);
        if has_progress {
            let progress = job.progress.as_ref().map(stage_text).unwrap_or_default();
            fields.push(Json::from(progress));
        }
        fields.push(Json::from(job.owner.clone()));
        listing.row(fields);
    }
    listing
}

/// A job's training algorithm, or its deployment for batch prediction.
fn describe_task(spec: &v1::JobSpec) -> String {
    match &spec.batch {
        Some(batch) => format!("predict {}", batch.deployment),
        None if spec.run.is_some() => "program".to_owned(),
        None => spec.algorithm.clone(),
    }
}

/// The rows of a job: a training set, or the name of a file.
fn source(spec: &v1::JobSpec) -> String {
    let file = spec.batch.as_ref().and_then(|batch| batch.file.first());
    match file {
        Some(file) if spec.dataset.is_empty() => file.name.clone(),
        _ if spec.run.is_some() => String::new(),
        _ => format!("{}@{}", spec.dataset, spec.dataset_version),
    }
}

/// The attributes of a batch prediction.
fn batch_card(job: &v1::Job, spec: &v1::JobSpec, batch: &v1::BatchPrediction) -> Card {
    let progress = job.progress.as_ref().map(stage_text);
    let card = Card::default()
        .with("job", job.id.clone())
        .with("state", state_text(job))
        .with("progress", progress.unwrap_or_default())
        .with("reason", job.reason.clone())
        .with("deployment", batch.deployment.clone())
        .with("model", spec.model.clone())
        .with("version", version(batch.version));
    let metric = |name: &str| job.metrics.get(name).map_or(Json::Null, |it| count(*it));
    let card = if job.replay {
        card.with("logged decisions", metric("rows"))
    } else {
        card.with("from", source(spec))
            .with("rows", batch.rows)
            .with("without prediction", metric("without_prediction"))
    };
    card.with("bytes", job.output.iter().map(|part| part.bytes).sum::<u64>())
        .with("coordinator", job.coordinator.clone())
        .with("epoch", job.epoch)
        .with("submitted", timestamp_json(job.submitted_at_micros))
        .with("updated", timestamp_json(job.updated_at_micros))
        .with("erased", timestamp_json(job.erased_at_micros.unwrap_or_default()))
        .with("submitted by", job.submitted_by.clone())
        .with("owner", job.owner.clone())
}

/// The attributes of a dataset build.
fn build_card(job: &v1::Job, spec: &v1::JobSpec, build: &v1::DatasetBuild) -> Card {
    let progress = job.progress.as_ref().map(stage_text);
    Card::default()
        .with("job", job.id.clone())
        .with("state", state_text(job))
        .with("progress", progress.unwrap_or_default())
        .with("reason", job.reason.clone())
        .with("dataset", spec.dataset.clone())
        .with("version", version(job.version))
        .with("service", build.service.clone())
        .with("rows", build.rows)
        .with("warnings", build.warnings.clone())
        .with("coordinator", job.coordinator.clone())
        .with("epoch", job.epoch)
        .with("submitted", timestamp_json(job.submitted_at_micros))
        .with("updated", timestamp_json(job.updated_at_micros))
        .with("submitted by", job.submitted_by.clone())
        .with("owner", job.owner.clone())
}

/// The attributes of a job.
pub(crate) fn card(job: &v1::Job, output: Output) -> Card {
    let spec = job.spec.clone().unwrap_or_default();
    if let Some(build) = &job.build {
        return build_card(job, &spec, build);
    }
    if let Some(run) = &spec.run {
        return program::card(job, run, output);
    }
    if let Some(batch) = &spec.batch {
        return batch_card(job, &spec, batch);
    }
    let numbers = |numbers: &MetricMap| crate::metrics::format(numbers, output);
    // For some categorical features, the model keeps only this many of the most frequent values.
    let (truncated, metrics) = split_by_prefix(&job.metrics, VALUES_KEPT);
    let truncated: Map<String, Json> = truncated
        .into_iter()
        .map(|(name, retained)| (name, count(retained)))
        .collect();
    let (chosen, metrics) = split_by_prefix(&metrics, CHOSEN);
    let mut parameters = numbers(&spec.parameters);
    let strings = spec.text_parameters.into_iter();
    parameters.extend(strings.map(|(name, text)| (name, text.into())));
    let losses: Json = match output {
        Output::Table => curve::draw(&job.losses).into(),
        Output::Json => job.losses.clone().into(),
    };
    let seed = spec.parameters.get("random_state").copied();
    let card = Card::default()
        .with("job", job.id.clone())
        .with("state", state_text(job))
        .with(
            "progress",
            job.progress.as_ref().map(stage_text).unwrap_or_default(),
        )
        .with("reason", job.reason.clone())
        .with("model", spec.model)
        .with("version", version(job.version))
        .with("alias", spec.alias)
        .with("algorithm", spec.algorithm)
        .with("parameters", parameters)
        .with("chosen", numbers(&chosen))
        .with("seed", seed.map_or(Json::from(spec.seed), count))
        .with("exclude", spec.exclude)
        .with("dataset", format!("{}@{}", spec.dataset, spec.dataset_version))
        .with("coordinator", job.coordinator.clone())
        .with("epoch", job.epoch)
        .with("step", job.step);
    crate::metrics::with_training_metrics(card, &metrics, output)
        .with("cut features", truncated)
        .with("losses", losses)
        .with("submitted", timestamp_json(job.submitted_at_micros))
        .with("updated", timestamp_json(job.updated_at_micros))
        .with("submitted by", job.submitted_by.clone())
        .with("owner", job.owner.clone())
}

/// A metric that counts something.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it is a count"
)]
fn count(metric: f64) -> Json {
    (metric as u64).into()
}

/// Metric values by name.
type MetricMap = BTreeMap<String, f64>;

/// Splits off the entries whose names start with `prefix`, and strips the prefix.
fn split_by_prefix(numbers: &MetricMap, prefix: &str) -> (MetricMap, MetricMap) {
    let (prefixed, others): (MetricMap, MetricMap) = numbers
        .clone()
        .into_iter()
        .partition(|(name, _)| name.starts_with(prefix));
    let prefixed = prefixed
        .into_iter()
        .map(|(name, value)| (name[prefix.len()..].to_owned(), value));
    (prefixed.collect(), others)
}

#[cfg(test)]
mod tests;
