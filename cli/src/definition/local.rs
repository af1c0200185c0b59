//! Definitions that reference local files: imported models and batch predictions. Paths are relative to the YAML file.

use std::path::{Path, PathBuf};

use covey_files::FormatOptions;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::source::empty_is_default;
use crate::commands::feature::AsOf;
use crate::commands::model::{External, Import};
use crate::commands::predict::{BatchPrediction, RowSource};

/// Resolves a path against the definition's directory and checks that the file exists.
fn resolve_file(directory: &Path, file: &Path) -> Result<PathBuf, String> {
    let path = directory.join(file);
    if path.is_file() {
        Ok(path)
    } else {
        Err(format!(
            "file not found: `{}`; paths are relative to the YAML file",
            path.display()
        ))
    }
}

/// `kind: Model`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ModelDefinition {
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    name: String,
    file: Option<PathBuf>,
    #[serde(default, deserialize_with = "empty_is_default")]
    command: Vec<String>,
    image: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    files: Vec<PathBuf>,
    service: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    inputs: Vec<String>,
    reference: Option<PathBuf>,
    alias: Option<String>,
}

impl ModelDefinition {
    /// Converts the definition, resolving relative paths against `directory`.
    pub(super) fn resolve(self, directory: &Path) -> Result<Import, String> {
        let is_external = !self.command.is_empty() || self.image.is_some();
        match (&self.file, is_external) {
            (None, false) => {
                return Err("one of the fields `file`, `command` and `image` is needed".to_owned());
            }
            (Some(_), true) => {
                return Err("a model with a `file` must set `command` and `image` in that file".to_owned());
            }
            (Some(_), false) | (None, true) => {}
        }
        let files = self.files.iter().map(|path| resolve_file(directory, path));
        Ok(Import {
            model: self.name,
            file: self.file.map(|path| resolve_file(directory, &path)).transpose()?,
            external: External {
                command: self.command,
                image: self.image,
                files: files.collect::<Result<_, _>>()?,
            },
            service: self.service,
            service_revision: None,
            inputs: self.inputs,
            masked_inputs: Vec::new(),
            reference: self
                .reference
                .map(|path| resolve_file(directory, &path))
                .transpose()?,
            alias: self.alias,
        })
    }
}

/// `kind: BatchPrediction`. The job id makes applying the definition idempotent.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BatchDefinition {
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    id: String,
    deployment: String,
    dataset: Option<String>,
    file: Option<PathBuf>,
    #[serde(default, deserialize_with = "empty_is_default")]
    raw: bool,
    as_of: Option<String>,
    to: Option<PathBuf>,
    to_view: Option<String>,
}

impl BatchDefinition {
    /// Converts the definition, resolving relative paths against `directory`.
    pub(super) fn resolve(self, directory: &Path) -> Result<BatchPrediction, String> {
        let rows = match (self.dataset, self.file) {
            (Some(dataset), None) => RowSource::Dataset(dataset.parse()?),
            (None, Some(file)) => RowSource::File(resolve_file(directory, &file)?, FormatOptions::default()),
            (None, None) => return Err("one of the fields `dataset` and `file` is needed".to_owned()),
            (Some(_), Some(_)) => {
                return Err("only one of the fields `dataset` and `file` may be given".to_owned());
            }
        };
        if self.to.is_none() && self.to_view.is_none() {
            return Err("one of the fields `to` and `to_view` is needed".to_owned());
        }
        Ok(BatchPrediction {
            id: Some(self.id),
            deployment: self.deployment,
            rows,
            raw: self.raw,
            as_of: self.as_of.as_deref().map(str::parse::<AsOf>).transpose()?,
            to: self.to.map(|to| directory.join(to)),
            to_view: self.to_view,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::{Kind, Object, load};

    fn write_definitions(directory: &Path, text: &str) -> PathBuf {
        let path = directory.join("definitions.yaml");
        std::fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn paths_are_relative_to_the_definition_and_models_precede_deployments() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("model.ubj"), "trees").unwrap();
        std::fs::write(directory.path().join("rows.parquet"), "rows").unwrap();
        let text = "kind: BatchPrediction\nid: night-1\ndeployment: live\nfile: rows.parquet\nas_of: paid_at\n\
                    to: scores.parquet\n---\nkind: Deployment\nname: live\nmodel: fraud\nalias: champion\n---\n\
                    kind: Model\nname: fraud\nfile: model.ubj\nservice: fraud\ninputs: [amount, hour]\nalias: champion\n";
        let objects = load(&write_definitions(directory.path(), text)).unwrap();
        let kinds: Vec<Kind> = objects.iter().map(Object::kind).collect();
        assert_eq!(kinds, [Kind::Model, Kind::Deployment, Kind::BatchPrediction]);
        let Object::Model(model) = &objects[0] else {
            panic!("{objects:?}")
        };
        assert_eq!(model.file, Some(directory.path().join("model.ubj")));
        assert_eq!(model.inputs, ["amount", "hour"]);
        let Object::BatchPrediction(batch) = &objects[2] else {
            panic!("{objects:?}")
        };
        assert_eq!(batch.as_of, Some(AsOf::Column("paid_at".to_owned())));
        assert_eq!(batch.to, Some(directory.path().join("scores.parquet")));
    }

    #[test]
    fn missing_file_is_reported_before_anything_is_applied() {
        let directory = tempfile::tempdir().unwrap();
        let model = "kind: Model\nname: fraud\nfile: model.ubj\n";
        let error = load(&write_definitions(directory.path(), model))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("file not found") && error.contains("model.ubj"),
            "{error}"
        );
        let both = "kind: Model\nname: fraud\nfile: model.ubj\ncommand: [serve]\n";
        for (model, field) in [("kind: Model\nname: fraud\n", "`file`"), (both, "`command`")] {
            let error = load(&write_definitions(directory.path(), model))
                .unwrap_err()
                .to_string();
            assert!(error.contains(field), "{error}");
        }
        let batch = "kind: BatchPrediction\nid: a\ndeployment: live\nto: scores.parquet\n";
        let error = load(&write_definitions(directory.path(), batch))
            .unwrap_err()
            .to_string();
        assert!(error.contains("`dataset` and `file`"), "{error}");
    }
}
