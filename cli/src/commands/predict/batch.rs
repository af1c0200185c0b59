//! Batch prediction: a job scores every row of a file or training set, and writes the result to a local file, a feature view or
//! both.
//!
//! Rerunning an interrupted command resumes it. Until the result is complete, the job ID is stored in a sidecar file.

use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{print_notice, warn};
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_files::{ColumnSelection, ColumnTypes, FormatOptions};
use covey_proto::v1;
use covey_proto::v1::batch_prediction;
use covey_state::{DataType, Timestamp};

use super::inputs::Inputs;
use super::into_view;
use crate::commands::dataset::VersionedName;
use crate::commands::feature::AsOf;
use crate::commands::table_upload::ParquetFile;
use crate::commands::{artifact, job};

/// A batch prediction request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct BatchPrediction {
    /// The job's id; without one, a new job is submitted unless an interrupted one is known.
    pub(crate) id: Option<String>,
    /// The deployment whose model predicts.
    pub(crate) deployment: String,
    pub(crate) rows: RowSource,
    /// Whether the rows hold the inputs of the model.
    pub(crate) raw: bool,
    /// The point in time at which features are read.
    pub(crate) as_of: Option<AsOf>,
    /// The file to write.
    pub(crate) to: Option<PathBuf>,
    /// The feature view that gets the predictions.
    pub(crate) to_view: Option<String>,
}

/// Where the rows come from.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RowSource {
    /// A training set.
    Dataset(VersionedName),
    /// A local file, and how it is written.
    File(PathBuf, FormatOptions),
}

/// The rows in a form that the cluster can read.
enum Rows {
    Dataset(VersionedName),
    /// The file, the digests of its parts, and the types of the columns that nodes convert.
    File(ParquetFile, Vec<String>, ColumnTypes),
}

impl BatchPrediction {
    /// Submits or resumes the job, waits for it to finish and downloads the result.
    pub(crate) async fn run(&self, client: &Client) -> Result<v1::Job, CliError> {
        if let Some(view) = &self.to_view {
            into_view::check(client, view).await?;
        } else if self.raw && self.as_of.is_some() {
            warn("as_of: no features are read for `raw` rows\n  next: remove it");
        }
        if let Some(to) = &self.to {
            return self.run_to(client, to).await;
        }
        let directory =
            covey_private::temp_dir().map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
        self.run_to(client, &directory.path().join("predictions.parquet"))
            .await
    }

    /// Submits the job, and returns its ID without waiting for it.
    pub(crate) async fn start(&self, client: &Client) -> Result<String, CliError> {
        let directory =
            covey_private::temp_dir().map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
        let id_file = JobIdFile::for_output(&directory.path().join("predictions.parquet"));
        self.submit(client, &self.rows(client).await?, &id_file).await
    }

    /// Submits or resumes the job and waits for it to succeed, without downloading the result.
    pub(crate) async fn complete(&self, client: &Client) -> Result<v1::Job, CliError> {
        let directory =
            covey_private::temp_dir().map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
        let id_file = JobIdFile::for_output(&directory.path().join("predictions.parquet"));
        let rows = self.rows(client).await?;
        let id = match self.resumable_job(client, &rows, &id_file).await? {
            Some((id, _)) => id,
            None => self.submit(client, &rows, &id_file).await?,
        };
        let finished = job::wait_until_finished(client, &id).await?;
        job::check_succeeded(&finished)?;
        Ok(finished)
    }

    async fn run_to(&self, client: &Client, to: &Path) -> Result<v1::Job, CliError> {
        let rows = self.rows(client).await?;
        let id_file = JobIdFile::for_output(to);
        let id = match self.resumable_job(client, &rows, &id_file).await? {
            Some((id, job)) => {
                print_notice(&format!("job {id} was submitted before"));
                self.check_view(client, &id, job).await?;
                id
            }
            None => self.submit(client, &rows, &id_file).await?,
        };
        let finished = job::wait_until_finished(client, &id).await?;
        if let Err(error) = job::check_succeeded(&finished) {
            id_file.remove();
            return Err(error);
        }
        if finished.output.is_empty() && finished.erased_at_micros.is_none() {
            let reason = format!("you may not read the result of job `{id}`: it has PII columns");
            return Err(tonic::Status::permission_denied(reason).into());
        }
        if !is_downloaded(&finished.output, to)? {
            artifact::download_parts(client, &finished.output, to).await?;
        }
        if let Some(view) = &self.to_view {
            let input = match &rows {
                Rows::Dataset(_) => None,
                Rows::File(file, _, types) => Some((file.path(), types)),
            };
            into_view::push(client, &finished, input, to, view).await?;
        }
        id_file.remove();
        Ok(finished)
    }

    /// Whether a job matches this request.
    pub(crate) async fn is_same(&self, client: &Client, job: &v1::Job) -> Result<bool, CliError> {
        Ok(self.matches_job(job, &self.rows(client).await?))
    }

    fn matches_job(&self, job: &v1::Job, rows: &Rows) -> bool {
        let spec = job.spec.clone().unwrap_or_default();
        let Some(batch) = spec.batch else { return false };
        let is_same_source = match rows {
            Rows::Dataset(dataset) => {
                spec.dataset == dataset.name && [0, spec.dataset_version].contains(&dataset.version)
            }
            Rows::File(_, digests, _) => {
                let submitted = batch.file.iter().map(|part| &part.sha256);
                spec.dataset.is_empty() && submitted.eq(digests)
            }
        };
        let as_of = self.wire_as_of();
        is_same_source
            && (&batch.deployment, batch.raw) == (&self.deployment, self.raw)
            && (as_of.is_none() || as_of == batch.as_of)
    }

    async fn rows(&self, client: &Client) -> Result<Rows, CliError> {
        let (path, format) = match &self.rows {
            RowSource::Dataset(dataset) => return Ok(Rows::Dataset(dataset.clone())),
            RowSource::File(path, format) => (path, format),
        };
        // Codes such as `007` must stay strings. Other columns keep their own types, so that a bad value fails only its row.
        let inputs = Inputs::for_deployment(client, &self.deployment, self.raw, None, None).await?;
        let types = inputs.types.into_iter();
        let (strings, mut others): (ColumnTypes, ColumnTypes) =
            types.partition(|(_, kind)| *kind == DataType::String);
        let mut format = FormatOptions::clone(format);
        if let Some(AsOf::Column(name)) = &self.as_of {
            others.insert(name.clone(), DataType::Timestamp);
            format.row_time = Some(name.clone());
        }
        let file = ParquetFile::open_or_convert(
            path,
            ColumnSelection::with_undeclared(strings),
            &format,
            others.clone(),
        )?
        .for_nodes(client)
        .await?;
        let digests = artifact::digests(file.path())?;
        Ok(Rows::File(file, digests, others))
    }

    /// Finds a previously submitted job for this request that can be resumed.
    async fn resumable_job(
        &self,
        client: &Client,
        rows: &Rows,
        id_file: &JobIdFile,
    ) -> Result<Option<(String, v1::Job)>, CliError> {
        let Some(id) = self.id.clone().or_else(|| id_file.read()) else {
            return Ok(None);
        };
        let request = v1::GetJobRequest { id: id.clone() };
        let job = match client.training().get_job(request).await {
            Ok(job) => job.into_inner(),
            Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
            Err(status) => return Err(status.into()),
        };
        let has_failed = [v1::JobState::Failed, v1::JobState::Cancelled].contains(&job.state());
        let is_resumable = self.matches_job(&job, rows) && (self.id.is_some() || !has_failed);
        Ok(is_resumable.then_some((id, job)))
    }

    /// Submits an existing job again, so that the cluster checks whether the view may receive its result.
    async fn check_view(&self, client: &Client, id: &str, job: v1::Job) -> Result<(), CliError> {
        let Some(view) = &self.to_view else {
            return Ok(());
        };
        let submitted = job.spec.unwrap_or_default();
        let mut batch = submitted.batch.unwrap_or_default();
        batch.to_view.clone_from(view);
        if !submitted.dataset.is_empty() {
            batch.file.clear();
        }
        let spec = v1::JobSpec {
            dataset: submitted.dataset,
            dataset_version: submitted.dataset_version,
            batch: Some(batch),
            ..v1::JobSpec::default()
        };
        let request = v1::SubmitJobRequest {
            id: id.to_owned(),
            spec: Some(spec),
        };
        client.training().submit_job(with_long_timeout(request)).await?;
        Ok(())
    }

    async fn submit(&self, client: &Client, rows: &Rows, id_file: &JobIdFile) -> Result<String, CliError> {
        let id = match &self.id {
            Some(id) => id.clone(),
            None => {
                let id = format!("predict-{}", uuid::Uuid::new_v4().simple());
                id_file.write(&id)?;
                id
            }
        };
        let (dataset, file) = match rows {
            Rows::Dataset(dataset) => (dataset.clone(), Vec::new()),
            Rows::File(file, ..) => {
                let no_dataset = VersionedName {
                    name: String::new(),
                    version: 0,
                };
                (no_dataset, artifact::upload_parts(client, file.path()).await?)
            }
        };
        let spec = v1::JobSpec {
            dataset: dataset.name,
            dataset_version: dataset.version,
            batch: Some(v1::BatchPrediction {
                deployment: self.deployment.clone(),
                file,
                raw: self.raw,
                as_of: self.wire_as_of(),
                to_view: self.to_view.clone().unwrap_or_default(),
                ..v1::BatchPrediction::default()
            }),
            ..v1::JobSpec::default()
        };
        let request = v1::SubmitJobRequest {
            id: id.clone(),
            spec: Some(spec),
        };
        if let Err(status) = client.training().submit_job(with_long_timeout(request)).await {
            let error = CliError::from(status);
            // Without a response, the job may still have been submitted.
            if !error.is_unavailable() {
                id_file.remove();
            }
            return Err(error);
        }
        print_notice(&format!(
            "submitted job {id}; see its progress with `covey job show {id}`"
        ));
        Ok(id)
    }

    fn wire_as_of(&self) -> Option<batch_prediction::AsOf> {
        self.as_of.as_ref().map(|as_of| match as_of {
            AsOf::Fixed(at) => batch_prediction::AsOf::AsOfMicros(Timestamp::micros(*at)),
            AsOf::Column(name) => batch_prediction::AsOf::AsOfColumn(name.clone()),
        })
    }
}

/// Whether a file has the bytes of these parts.
fn is_downloaded(parts: &[v1::Artifact], path: &Path) -> Result<bool, CliError> {
    let bytes: u64 = parts.iter().map(|part| part.bytes).sum();
    if !std::fs::metadata(path).is_ok_and(|metadata| metadata.len() == bytes) {
        return Ok(false);
    }
    if let [whole] = parts {
        return artifact::has_digest(path, &whole.sha256);
    }
    let expected = parts.iter().map(|part| &part.sha256);
    Ok(expected.eq(&artifact::digests(path)?))
}

/// A sidecar file that holds the job ID until the result is complete.
struct JobIdFile(PathBuf);

impl JobIdFile {
    fn for_output(to: &Path) -> Self {
        let mut name = to.as_os_str().to_owned();
        name.push(".job");
        Self(name.into())
    }

    fn read(&self) -> Option<String> {
        let id = std::fs::read_to_string(&self.0).ok()?;
        Some(id.trim().to_owned()).filter(|id| !id.is_empty())
    }

    fn write(&self, id: &str) -> Result<(), CliError> {
        std::fs::write(&self.0, id).map_err(|error| CliError::file(&self.0, &error))
    }

    /// Removes the file. Failure is harmless: the next run detects a mismatched job or downloads the result again.
    fn remove(&self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch_request() -> BatchPrediction {
        BatchPrediction {
            id: None,
            deployment: "live".to_owned(),
            rows: RowSource::Dataset("trips@2".parse().unwrap()),
            raw: false,
            as_of: None,
            to: Some("scores.parquet".into()),
            to_view: None,
        }
    }

    fn job(dataset_version: u64) -> v1::Job {
        let batch = v1::BatchPrediction {
            deployment: "live".to_owned(),
            as_of: Some(batch_prediction::AsOf::AsOfColumn("asked".to_owned())),
            ..v1::BatchPrediction::default()
        };
        let spec = v1::JobSpec {
            dataset: "trips".to_owned(),
            dataset_version,
            batch: Some(batch),
            ..v1::JobSpec::default()
        };
        v1::Job {
            spec: Some(spec),
            ..v1::Job::default()
        }
    }

    #[test]
    fn interrupted_job_is_resumed_only_if_it_matches() {
        let trips = |version| {
            Rows::Dataset(VersionedName {
                name: "trips".to_owned(),
                version,
            })
        };
        assert!(batch_request().matches_job(&job(2), &trips(2)));
        assert!(
            batch_request().matches_job(&job(2), &trips(0)),
            "the newest was version 2"
        );
        assert!(!batch_request().matches_job(&job(3), &trips(2)));
        let other = BatchPrediction {
            as_of: Some(AsOf::Column("landed".to_owned())),
            ..batch_request()
        };
        assert!(!other.matches_job(&job(2), &trips(2)));
        let raw = BatchPrediction {
            raw: true,
            ..batch_request()
        };
        assert!(!raw.matches_job(&job(2), &trips(2)));
    }

    #[test]
    fn job_id_file_round_trips_next_to_the_output() {
        let directory = tempfile::tempdir().unwrap();
        let id_file = JobIdFile::for_output(&directory.path().join("scores.parquet"));
        assert_eq!(id_file.read(), None);
        id_file.write("predict-7").unwrap();
        assert!(directory.path().join("scores.parquet.job").exists());
        assert_eq!(id_file.read().as_deref(), Some("predict-7"));
        id_file.remove();
        assert_eq!(id_file.read(), None);
    }
}
