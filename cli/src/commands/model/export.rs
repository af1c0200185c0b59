//! Exports a model version in a third-party format.

use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{print_notice, warn};
use covey_client::Client;
use covey_formats::{write_lightgbm, write_onnx};
use covey_ml::Artifact;
use covey_proto::v1;

use super::VersionChoice;
use crate::commands::artifact;

/// The library that reads the file.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Library {
    Lightgbm,
    Onnx,
}

/// Arguments of `covey model export`.
#[derive(Debug, clap::Args)]
pub struct Export {
    #[command(flatten)]
    which: VersionChoice,
    /// Export format
    #[arg(long, value_enum, default_value = "lightgbm")]
    format: Library,
    /// Output file
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

impl Export {
    pub(crate) async fn run(self, client: &Client) -> Result<(), CliError> {
        let version = self.which.find(client).await?;
        artifact::check_pii_access("the version", &version.personal)?;
        let spec = version.spec.unwrap_or_default();
        let model = read(client, &spec).await?;
        let bytes = match self.format {
            Library::Lightgbm => write_lightgbm(&model).map(String::into_bytes),
            Library::Onnx => write_onnx(&model),
        };
        let bytes = bytes.map_err(|error| {
            CliError::rejected(error.to_string(), "choose a version with a supported algorithm")
        })?;
        std::fs::write(&self.to, &bytes).map_err(|error| CliError::file(&self.to, &error))?;
        print_notice(&format!("{} bytes in {}", bytes.len(), self.to.display()));
        if let (Library::Lightgbm, [_, ..]) = (self.format, model.algorithm.classes()) {
            print_notice(&class_mapping(model.algorithm.classes()));
        }
        let training = spec.lineage.and_then(|lineage| lineage.training);
        if let Some(training) = training.filter(|it| !it.masked.is_empty()) {
            warn(&format!(
                "the file does not record its masked inputs; pass null for them, or import it with `--masked-inputs {}`",
                training.masked.join(",")
            ));
        }
        Ok(())
    }
}

/// Describes the mapping from class index to name, which a LightGBM file does not store.
fn class_mapping(classes: &[String]) -> String {
    let named = classes
        .iter()
        .enumerate()
        .map(|(number, name)| format!("{number}={name}"));
    format!(
        "the file has no class names; they are {}",
        named.collect::<Vec<_>>().join(", ")
    )
}

/// The model of a version that Covey has trained.
async fn read(client: &Client, spec: &v1::VersionSpec) -> Result<Artifact, CliError> {
    let unreadable =
        |reason: String| CliError::rejected(reason, "only models trained by Covey can be exported");
    let file = spec.artifacts.first();
    let file = file.ok_or_else(|| unreadable("the version has no files".to_owned()))?;
    let directory = covey_private::temp_dir()
        .map_err(|error| CliError::file(Path::new("a temporary directory"), &error))?;
    let path = directory.path().join("model");
    artifact::download(client, file, &path).await?;
    let bytes = std::fs::read(&path).map_err(|error| CliError::file(&path, &error))?;
    Artifact::from_bytes(&bytes).map_err(|error| unreadable(error.to_string()))
}
