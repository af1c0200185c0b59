//! The files of a run.

use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output};
use covey_client::Client;
use covey_proto::v1;

use crate::commands::artifact;

/// Options of `covey run files`.
#[derive(Debug, clap::Args)]
pub struct Files {
    /// Run ID
    run: String,
    /// Only list artifacts in this directory
    folder: Option<String>,
    /// Experiment containing the run. By default, any that you may use
    #[arg(long)]
    experiment: Option<String>,
}

impl Files {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let request = v1::ListRunFilesRequest {
            run: self.run,
            experiment: self.experiment.unwrap_or_default(),
            folder: self.folder.unwrap_or_default(),
        };
        let entries = client
            .tracking()
            .list_run_files(request)
            .await?
            .into_inner()
            .entries;
        let mut listing = Listing::new(&["path", "bytes"]);
        for entry in entries {
            let path = match entry.bytes {
                Some(_) => entry.path,
                None => format!("{}/", entry.path),
            };
            listing.row([path.into(), entry.bytes.into()]);
        }
        listing.print(output);
        Ok(())
    }
}

/// Options of `covey run upload`.
#[derive(Debug, clap::Args)]
pub struct Upload {
    /// Run ID
    run: String,
    /// Local file to upload
    file: PathBuf,
    /// Artifact path within the run [default: the file name]
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// Experiment containing the run. By default, any that you may use
    #[arg(long)]
    experiment: Option<String>,
}

impl Upload {
    pub(super) async fn run(self, client: &Client) -> Result<(), CliError> {
        let path = self.to.unwrap_or_else(|| artifact::name(&self.file));
        let content = artifact::upload(client, &self.file).await?;
        let request = v1::PutRunFileRequest {
            run: self.run,
            experiment: self.experiment.unwrap_or_default(),
            path,
            content: Some(content),
        };
        client.tracking().put_run_file(request).await?;
        Ok(())
    }
}

/// Options of `covey run download`.
#[derive(Debug, clap::Args)]
pub struct Download {
    /// Run ID
    run: String,
    /// Artifact path, as listed by `covey run files`
    path: String,
    /// Output file [default: the artifact's file name, in the current directory]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Experiment containing the run. By default, any that you may use
    #[arg(long)]
    experiment: Option<String>,
}

impl Download {
    pub(super) async fn run(self, client: &Client) -> Result<(), CliError> {
        let name = Path::new(&self.path).file_name().map(PathBuf::from);
        let to = self.to.or(name).unwrap_or_default();
        let request = v1::GetRunFileRequest {
            run: self.run,
            experiment: self.experiment.unwrap_or_default(),
            path: self.path,
        };
        let content = client.tracking().get_run_file(request).await?.into_inner();
        artifact::download(client, &content, &to).await
    }
}
