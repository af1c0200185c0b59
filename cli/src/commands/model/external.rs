//! Generates an external model's description file from `covey model import` options or `kind: Model` fields.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::v1;
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use crate::commands::artifact;

/// The name of the generated description file.
const DESCRIPTION: &str = "external.json";

/// Options of `covey model import` that must precede --command.
const OPTIONS: [&str; 6] = [
    "--alias",
    "--image",
    "--inputs",
    "--reference",
    "--service",
    "--with",
];

/// Options of a model that runs in a process of its own.
#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub(crate) struct External {
    /// Command that starts an Open Inference Protocol server. One argument must contain {port} or {socket} as a placeholder for
    /// the listen address. Must be the last option, because it consumes all remaining arguments
    #[arg(long, num_args = 1.., allow_hyphen_values = true, value_name = "PROGRAM", conflicts_with = "file")]
    pub(crate) command: Vec<String>,
    /// Container image of an Open Inference Protocol server. Pass its arguments with --command; one must contain {port} or
    /// {socket}
    #[arg(long, conflicts_with = "file")]
    pub(crate) image: Option<String>,
    /// File to place in the external model's working directory. May be repeated
    #[arg(long = "with", value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

/// A model file to upload.
pub(crate) struct ModelFile {
    pub(crate) path: PathBuf,
    /// The names of the inputs, unless the file has them.
    pub(crate) inputs: Vec<String>,
    /// The temporary directory, if the file was generated.
    _temp_dir: Option<TempDir>,
}

impl External {
    /// The file of a model: the given one, or the description of an external model with these inputs.
    pub(crate) fn model_file(&self, file: Option<&Path>, inputs: &[String]) -> Result<ModelFile, CliError> {
        if let Some(path) = file {
            return Ok(ModelFile {
                path: path.to_owned(),
                inputs: inputs.to_vec(),
                _temp_dir: None,
            });
        }
        let directory =
            covey_private::temp_dir().map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
        let path = directory.path().join(DESCRIPTION);
        std::fs::write(&path, self.description(inputs).to_string())
            .map_err(|error| CliError::file(&path, &error))?;
        Ok(ModelFile {
            path,
            inputs: Vec::new(),
            _temp_dir: Some(directory),
        })
    }

    /// Builds the description deterministically. An input is numeric unless its name ends in `:text`.
    fn description(&self, inputs: &[String]) -> Json {
        let input = |input: &String| match input.strip_suffix(":text") {
            Some(name) => json!({ "name": name, "kind": "text" }),
            None => json!({ "name": input }),
        };
        let inputs: Vec<Json> = inputs.iter().map(input).collect();
        match &self.image {
            Some(image) => json!({ "image": image, "command": self.command, "inputs": inputs }),
            None => json!({ "command": self.command, "inputs": inputs }),
        }
    }

    /// Finds a command argument that was probably meant for `covey model import`.
    pub(crate) fn misplaced(&self) -> Option<&str> {
        let mut arguments = self.command.iter().map(String::as_str);
        arguments.find(|argument| {
            let name = argument.split_once('=').map_or(*argument, |(name, _)| name);
            OPTIONS.contains(&name)
        })
    }

    /// Uploads the external model's files.
    pub(crate) async fn upload(&self, client: &Client) -> Result<Vec<v1::Artifact>, CliError> {
        let mut uploaded = Vec::new();
        for path in &self.files {
            uploaded.push(artifact::upload(client, path).await?);
        }
        Ok(uploaded)
    }

    /// The name and SHA-256 of each of the external model's files.
    pub(crate) fn digests(&self) -> Result<BTreeSet<(String, String)>, CliError> {
        let digest = |path: &PathBuf| {
            let digest = artifact::digests(path)?.pop();
            Ok((artifact::name(path), digest.unwrap_or_default()))
        };
        self.files.iter().map(digest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_after_the_command_is_detected() {
        for last in ["--alias", "--alias=champion"] {
            let external = External {
                command: ["serve", "{port}", last].map(str::to_owned).to_vec(),
                ..External::default()
            };
            assert_eq!(external.misplaced(), Some(last));
        }
    }

    #[test]
    fn options_generate_the_description_file() {
        let external = External {
            command: ["serve", "--port={port}"].map(str::to_owned).to_vec(),
            ..External::default()
        };
        let inputs = ["wind", "origin:text"].map(str::to_owned);
        let written = external.model_file(None, &inputs).unwrap();
        assert!(written.inputs.is_empty(), "they are in the file");
        assert_eq!(external.misplaced(), None);
        assert_eq!(
            std::fs::read_to_string(&written.path).unwrap(),
            r#"{"command":["serve","--port={port}"],"inputs":[{"name":"wind"},{"name":"origin","kind":"text"}]}"#
        );
        let given = external.model_file(Some(Path::new("a.ubj")), &inputs).unwrap();
        assert_eq!(
            (given.path.as_path(), given.inputs.len()),
            (Path::new("a.ubj"), 2)
        );
    }
}
