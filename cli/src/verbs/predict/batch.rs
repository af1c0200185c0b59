//! Batch prediction: a job scores every row of a file or training set, and writes the result to a local file, a feature view or
//! both.
//!
//! Rerunning an interrupted command resumes it. Until the result is complete, the job ID is stored in a sidecar file.

use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_files::{Types, Wanted};
use covey_proto::v1;
use covey_proto::v1::batch_prediction;
use covey_state::{DataType, Timestamp};

use super::inputs::Inputs;
use super::into_view;
use crate::verbs::dataset::Named;
use crate::verbs::feature::AsOf;
use crate::verbs::table_upload::ParquetFile;
use crate::verbs::{artifact, job};

/// A batch prediction request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct BatchPrediction {
    /// The job's id; without one, a new job is submitted unless an interrupted one is known.
    pub(crate) id: Option<String>,
    /// The deployment whose model predicts.
    pub(crate) deployment: String,
    /// The rows.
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
    Dataset(Named),
    /// A local file.
    File(PathBuf),
}

/// The rows in a form that the cluster can read.
enum Rows {
    Dataset(Named),
    File(ParquetFile, Vec<String>),
}

impl BatchPrediction {
    /// Submits or resumes the job, waits for it to finish and downloads the result.
    pub(crate) async fn run(&self, client: &Client) -> Result<v1::Job, CliError> {
        if let Some(view) = &self.to_view {
            into_view::check(client, view).await?;
        }
        if let Some(to) = &self.to {
            return self.run_to(client, to).await;
        }
        let folder = tempfile::tempdir().map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
        self.run_to(client, &folder.path().join("predictions.parquet"))
            .await
    }

    async fn run_to(&self, client: &Client, to: &Path) -> Result<v1::Job, CliError> {
        let rows = self.rows(client).await?;
        let note = Note::beside(to);
        let id = match self.known(client, &rows, &note).await? {
            Some(id) => {
                remark(&format!("job {id} was submitted before"));
                id
            }
            None => self.submit(client, &rows, &note).await?,
        };
        let ended = job::wait_ended(client, &id).await?;
        if let Err(error) = job::succeeded(&ended) {
            note.remove();
            return Err(error);
        }
        if !is_there(&ended.output, to)? {
            artifact::download_parts(client, &ended.output, to).await?;
        }
        if let Some(view) = &self.to_view {
            into_view::push(client, &ended, to, view).await?;
        }
        note.remove();
        Ok(ended)
    }

    /// Whether a job matches this request.
    pub(crate) async fn is_same(&self, client: &Client, job: &v1::Job) -> Result<bool, CliError> {
        Ok(self.fits(job, &self.rows(client).await?))
    }

    fn fits(&self, job: &v1::Job, rows: &Rows) -> bool {
        let spec = job.spec.clone().unwrap_or_default();
        let Some(batch) = spec.batch else { return false };
        let is_same_source = match rows {
            Rows::Dataset(named) => {
                spec.dataset == named.name && [0, spec.dataset_version].contains(&named.version)
            }
            Rows::File(_, digests) => {
                let known = batch.file.iter().map(|part| &part.sha256);
                spec.dataset.is_empty() && known.eq(digests)
            }
        };
        let as_of = self.wire_as_of();
        is_same_source
            && (&batch.deployment, batch.raw) == (&self.deployment, self.raw)
            && (as_of.is_none() || as_of == batch.as_of)
    }

    async fn rows(&self, client: &Client) -> Result<Rows, CliError> {
        let path = match &self.rows {
            RowSource::Dataset(named) => return Ok(Rows::Dataset(named.clone())),
            RowSource::File(path) => path,
        };
        // Codes such as `007` must stay strings. Other columns keep their own types, so that a bad value fails only its row.
        let inputs = Inputs::of(client, &self.deployment, self.raw, None, None).await?;
        let texts = inputs.types.into_iter();
        let texts: Types = texts.filter(|(_, kind)| *kind == DataType::String).collect();
        let file = ParquetFile::of(path, Wanted::with_others(texts))?.in_small_groups()?;
        let digests = artifact::digests(file.path())?;
        Ok(Rows::File(file, digests))
    }

    /// Finds a previously submitted job for this request that can be resumed.
    async fn known(&self, client: &Client, rows: &Rows, note: &Note) -> Result<Option<String>, CliError> {
        let Some(id) = self.id.clone().or_else(|| note.read()) else {
            return Ok(None);
        };
        let request = v1::GetJobRequest { id: id.clone() };
        let job = match client.training().get_job(request).await {
            Ok(job) => job.into_inner(),
            Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
            Err(status) => return Err(status.into()),
        };
        let has_failed = [v1::JobState::Failed, v1::JobState::Cancelled].contains(&job.state());
        Ok(Some(id).filter(|_| self.fits(&job, rows) && (self.id.is_some() || !has_failed)))
    }

    async fn submit(&self, client: &Client, rows: &Rows, note: &Note) -> Result<String, CliError> {
        let id = match &self.id {
            Some(id) => id.clone(),
            None => {
                let id = format!("predict-{}", uuid::Uuid::new_v4().simple());
                note.write(&id)?;
                id
            }
        };
        let (named, file) = match rows {
            Rows::Dataset(named) => (named.clone(), Vec::new()),
            Rows::File(file, _) => {
                let nothing = Named {
                    name: String::new(),
                    version: 0,
                };
                (nothing, artifact::upload_parts(client, file.path()).await?)
            }
        };
        let spec = v1::JobSpec {
            dataset: named.name,
            dataset_version: named.version,
            batch: Some(v1::BatchPrediction {
                deployment: self.deployment.clone(),
                file,
                raw: self.raw,
                as_of: self.wire_as_of(),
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
                note.remove();
            }
            return Err(error);
        }
        remark(&format!(
            "submitted job {id}; see its progress with `covey job show {id}`"
        ));
        Ok(id)
    }

    fn wire_as_of(&self) -> Option<batch_prediction::AsOf> {
        self.as_of.as_ref().map(|as_of| match as_of {
            AsOf::Moment(at) => batch_prediction::AsOf::AsOfMicros(Timestamp::micros(*at)),
            AsOf::Column(name) => batch_prediction::AsOf::AsOfColumn(name.clone()),
        })
    }
}

/// Whether a file has the bytes of these parts.
fn is_there(parts: &[v1::Artifact], path: &Path) -> Result<bool, CliError> {
    let bytes: u64 = parts.iter().map(|part| part.bytes).sum();
    if !std::fs::metadata(path).is_ok_and(|there| there.len() == bytes) {
        return Ok(false);
    }
    let wanted = parts.iter().map(|part| &part.sha256);
    Ok(wanted.eq(&artifact::digests(path)?))
}

/// A sidecar file that holds the job ID until the result is complete.
struct Note(PathBuf);

impl Note {
    fn beside(to: &Path) -> Self {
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

    fn order() -> BatchPrediction {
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
    fn an_interrupted_job_is_taken_up_only_if_it_predicts_the_same() {
        let trips = |version| {
            Rows::Dataset(Named {
                name: "trips".to_owned(),
                version,
            })
        };
        assert!(order().fits(&job(2), &trips(2)));
        assert!(order().fits(&job(2), &trips(0)), "the newest was version 2");
        assert!(!order().fits(&job(3), &trips(2)));
        let other = BatchPrediction {
            as_of: Some(AsOf::Column("landed".to_owned())),
            ..order()
        };
        assert!(!other.fits(&job(2), &trips(2)));
        let raw = BatchPrediction { raw: true, ..order() };
        assert!(!raw.fits(&job(2), &trips(2)));
    }

    #[test]
    fn the_note_is_beside_the_result_and_goes_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let note = Note::beside(&folder.path().join("scores.parquet"));
        assert_eq!(note.read(), None);
        note.write("predict-7").unwrap();
        assert!(folder.path().join("scores.parquet.job").exists());
        assert_eq!(note.read().as_deref(), Some("predict-7"));
        note.remove();
        assert_eq!(note.read(), None);
    }
}
