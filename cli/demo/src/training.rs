//! The demo's requests other than rows and predictions: training sets, jobs, deployments, drift and pipelines.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use covey_proto::v1;

use super::fleet::Fleet;
use super::tally::Model;

/// Time limit for a deployment to become ready, and for a pipeline run to end.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(120);
/// How often they are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Builds a training set and waits for it.
pub(crate) async fn build_dataset(fleet: &Fleet, spec: v1::DatasetSpec) -> Result<v1::DatasetManifest> {
    let name = spec.name.clone();
    fleet
        .call(|connection| {
            let request = v1::BuildDatasetRequest {
                spec: Some(spec.clone()),
                ..Default::default()
            };
            async move {
                let mut progress = connection
                    .features()
                    .build_dataset(with_long_timeout(request))
                    .await?
                    .into_inner();
                let mut manifest = None;
                while let Some(step) = progress.message().await? {
                    manifest = step.manifest.or(manifest);
                }
                Ok(manifest)
            }
        })
        .await
        .with_context(|| format!("building dataset {name}"))?
        .ok_or_else(|| anyhow!("dataset {name} was built without a manifest"))
}

/// The result of a training job.
pub(super) struct JobSummary {
    /// The number of examples in its training set.
    pub(super) rows: u64,
    pub(super) job: v1::Job,
    /// The hash of the model file.
    pub(super) sha256: String,
}

/// Summarizes a previously applied training job. Fails unless it succeeded.
pub(super) async fn job_summary(fleet: &Fleet, id: &str) -> Result<JobSummary> {
    let job = fleet
        .call(|connection| async move {
            let request = v1::GetJobRequest { id: id.to_owned() };
            connection.training().get_job(request).await
        })
        .await
        .with_context(|| format!("reading job {id}"))?
        .into_inner();
    if job.state() != v1::JobState::Succeeded {
        bail!("job {id} ended {:?}: {}", job.state(), job.reason);
    }
    let spec = job.spec.clone().unwrap_or_default();
    let version = version(fleet, &spec.model, job.version).await?;
    let file = version.spec.and_then(|spec| spec.artifacts.into_iter().next());
    Ok(JobSummary {
        rows: dataset_rows(fleet, &spec.dataset).await?,
        job,
        sha256: file.context("the version has no model file")?.sha256,
    })
}

/// The number of examples in the newest version of a training set.
async fn dataset_rows(fleet: &Fleet, name: &str) -> Result<u64> {
    let response = fleet
        .call(|connection| async move {
            let request = v1::ListDatasetsRequest {
                chunks_of: None,
                name: name.to_owned(),
            };
            connection.features().list_datasets(request).await
        })
        .await
        .with_context(|| format!("listing dataset {name}"))?;
    let newest = response
        .into_inner()
        .datasets
        .into_iter()
        .max_by_key(|manifest| manifest.version);
    Ok(newest.with_context(|| format!("dataset {name} not found"))?.rows)
}

/// Waits until there are this many deployments, and every replica of them is ready.
pub(crate) async fn wait_for_deployments(fleet: &Fleet, count: usize) -> Result<()> {
    let started = Instant::now();
    loop {
        let request = v1::ListDeploymentsRequest { name: String::new() };
        let reply = fleet
            .call(|connection| {
                let request = request.clone();
                async move { connection.serving().list_deployments(request).await }
            })
            .await?
            .into_inner();
        let ready = |deployment: &v1::Deployment| {
            !deployment.replicas.is_empty()
                && deployment.replicas.iter().all(|replica| replica.state == "ready")
        };
        if reply.deployments.len() >= count && reply.deployments.iter().all(ready) {
            return Ok(());
        }
        if started.elapsed() > COMPLETION_TIMEOUT {
            bail!(
                "deployments are not ready after {COMPLETION_TIMEOUT:?}: {:?}",
                reply.deployments
            );
        }
        // sleep: replicas are loading; polling more often would not speed them up.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Flushes all drift counters through the log, scores the windows, and waits for the pipeline run that an alert may have started.
/// Returns all runs so far.
pub(crate) async fn check_drift(fleet: &Fleet) -> Result<Vec<v1::PipelineRun>> {
    let flush = v1::FlushDriftRequest {
        deployment: Model::Retrained.deployment().to_owned(),
    };
    fleet
        .call(|connection| {
            let flush = flush.clone();
            async move { connection.monitoring().flush_drift(flush).await }
        })
        .await
        .context("flushing drift counters")?;
    let started = Instant::now();
    loop {
        let runs = pipeline_runs(fleet).await?;
        if runs
            .iter()
            .all(|run| ["promoted", "kept", "failed"].contains(&run.stage.as_str()))
        {
            return Ok(runs);
        }
        if started.elapsed() > COMPLETION_TIMEOUT {
            bail!(
                "the pipeline is not done after {COMPLETION_TIMEOUT:?}: {:?}",
                runs.last()
            );
        }
        // sleep: training takes time; polling more often would not speed it up.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// All runs, oldest first.
pub(crate) async fn pipeline_runs(fleet: &Fleet) -> Result<Vec<v1::PipelineRun>> {
    let reply = fleet
        .call(|connection| async move {
            let request = v1::ListPipelineRunsRequest {
                pipeline: String::new(),
            };
            connection.monitoring().list_pipeline_runs(request).await
        })
        .await
        .context("listing pipeline runs")?;
    let mut runs = reply.into_inner().runs;
    runs.sort_by_key(|run| run.number);
    Ok(runs)
}

/// The drift reports and the alerts of the retrained deployment.
pub(crate) async fn drift(fleet: &Fleet) -> Result<(Vec<v1::DriftReport>, Vec<v1::Alert>)> {
    let request = v1::ListDriftRequest {
        deployment: Model::Retrained.deployment().to_owned(),
        ..Default::default()
    };
    let both = fleet
        .call(|connection| {
            let request = request.clone();
            async move {
                let mut monitoring = connection.monitoring();
                let reports = monitoring.list_drift(request.clone()).await?.into_inner().reports;
                let alerts = monitoring.list_alerts(request).await?.into_inner().alerts;
                Ok((reports, alerts))
            }
        })
        .await
        .context("reading drift")?;
    Ok(both)
}

/// The quality of the retrained deployment in each window, as the cluster computed it from labels that arrived later.
pub(crate) async fn performance(fleet: &Fleet) -> Result<Vec<v1::Performance>> {
    let request = v1::ListDriftRequest {
        deployment: Model::Retrained.deployment().to_owned(),
        ..Default::default()
    };
    let reply = fleet
        .call(|connection| {
            let request = request.clone();
            async move { connection.monitoring().get_performance(request).await }
        })
        .await
        .context("reading live performance")?;
    Ok(reply.into_inner().windows)
}

async fn version(fleet: &Fleet, model: &str, number: u64) -> Result<v1::ModelVersion> {
    let which = Some(v1::get_version_request::Which::Number(number));
    let request = v1::GetVersionRequest {
        model: model.to_owned(),
        which,
    };
    let reply = fleet
        .call(|connection| {
            let request = request.clone();
            async move { connection.registry().get_version(request).await }
        })
        .await
        .with_context(|| format!("reading {model}@{number}"))?;
    Ok(reply.into_inner())
}

/// A request with a longer timeout than the default.
fn with_long_timeout<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(COMPLETION_TIMEOUT);
    request
}
