//! Starts a dataset build and follows it.

use covey_cli_core::error::CliError;
use covey_cli_core::output::warn;
use covey_cli_core::progress;
use covey_client::Client;
use covey_proto::v1;

use super::dataset::{VersionedName, find};
use super::job;

/// Options of the job that builds a dataset.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct JobFlags {
    /// Print the job's ID instead of waiting for the build. Follow it with `covey job watch`
    #[arg(long)]
    no_wait: bool,
    /// Approximate rows per part, the unit of work that is assigned to a node and survives failures [default: from the row size]
    #[arg(long, value_name = "ROWS", value_parser = clap::value_parser!(u64).range(1..))]
    part_rows: Option<u64>,
}

impl JobFlags {
    /// Uses the part size that an earlier version requested, unless one is given.
    pub(crate) fn inheriting(self, earlier: &v1::DatasetManifest) -> Self {
        Self {
            part_rows: self
                .part_rows
                .or(Some(earlier.part_rows).filter(|rows| *rows > 0)),
            ..self
        }
    }
}

/// The result of a build request.
pub(crate) enum Started {
    /// The new version.
    Built(Box<v1::DatasetManifest>),
    /// The ID of the job, with `--no-wait`.
    Job(String),
}

/// Builds a version and shows its progress. If the node becomes unavailable, the job is followed through another.
pub(crate) async fn start(
    client: &Client,
    spec: v1::DatasetSpec,
    flags: JobFlags,
) -> Result<Started, CliError> {
    let name = spec.name.clone();
    let request = v1::BuildDatasetRequest {
        spec: Some(spec),
        no_wait: flags.no_wait,
        part_rows: flags.part_rows.unwrap_or(0),
    };
    let mut id = String::new();
    match follow(client, request, &name, &mut id).await {
        Ok(Some(manifest)) => return Ok(Started::Built(Box::new(manifest))),
        Ok(None) if id.is_empty() => return Err(no_manifest()),
        Err(error) if id.is_empty() || !error.is_unavailable() => return Err(error),
        Ok(None) | Err(_) => {}
    }
    if flags.no_wait {
        return Ok(Started::Job(id));
    }
    let finished = job::wait_until_finished(client, &id).await?;
    job::check_succeeded(&finished)?;
    finished
        .build
        .iter()
        .flat_map(|build| &build.warnings)
        .for_each(|warning| warn(warning));
    let version = finished.version;
    let manifest = find(client, &VersionedName { name, version }).await?;
    Ok(Started::Built(Box::new(manifest)))
}

/// Builds a version and waits for it.
pub(crate) async fn build(client: &Client, spec: v1::DatasetSpec) -> Result<v1::DatasetManifest, CliError> {
    match start(client, spec, JobFlags::default()).await? {
        Started::Built(manifest) => Ok(*manifest),
        Started::Job(_) => Err(no_manifest()),
    }
}

/// Reads the response stream, and stores the job's ID as soon as it is known.
async fn follow(
    client: &Client,
    request: v1::BuildDatasetRequest,
    name: &str,
    id: &mut String,
) -> Result<Option<v1::DatasetManifest>, CliError> {
    let bar = progress::bar(0, &format!("building dataset {name}"));
    let mut messages = client.features().build_dataset(request).await?.into_inner();
    let mut manifest = None;
    while let Some(message) = messages.message().await? {
        bar.set_length(message.rows_total);
        bar.set_position(message.rows_done);
        for warning in &message.warnings {
            bar.suspend(|| warn(warning));
        }
        *id = message.job;
        manifest = message.manifest.or(manifest);
    }
    bar.finish_and_clear();
    Ok(manifest)
}

fn no_manifest() -> CliError {
    CliError::unavailable("the build ended without a manifest", "build it again")
}
