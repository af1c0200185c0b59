//! Definitions that reference local files: imported models and batch predictions. Paths are relative to the YAML file.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::source::empty_is_default;
use crate::verbs::feature::AsOf;
use crate::verbs::model::{External, Import};
use crate::verbs::predict::{BatchPrediction, RowSource};

/// Resolves a path against the definition's directory and checks that the file exists.
fn found(folder: &Path, file: &Path) -> Result<PathBuf, String> {
    let path = folder.join(file);
    match path.is_file() {
        true => Ok(path),
        false => Err(format!(
            "file not found: `{}`; paths are relative to the YAML file",
            path.display()
        )),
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
    /// Converts the definition, resolving relative paths against `folder`.
    pub(super) fn of_folder(self, folder: &Path) -> Result<Import, String> {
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
        let files = self.files.iter().map(|path| found(folder, path));
        Ok(Import {
            model: self.name,
            file: self.file.map(|path| found(folder, &path)).transpose()?,
            external: External {
                command: self.command,
                image: self.image,
                files: files.collect::<Result<_, _>>()?,
            },
            service: self.service,
            inputs: self.inputs,
            reference: self.reference.map(|path| found(folder, &path)).transpose()?,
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
    /// Converts the definition, resolving relative paths against `folder`.
    pub(super) fn of_folder(self, folder: &Path) -> Result<BatchPrediction, String> {
        let rows = match (self.dataset, self.file) {
            (Some(dataset), None) => RowSource::Dataset(dataset.parse()?),
            (None, Some(file)) => RowSource::File(found(folder, &file)?),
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
            to: self.to.map(|to| folder.join(to)),
            to_view: self.to_view,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::{Kind, Object, load};

    fn written(folder: &Path, text: &str) -> PathBuf {
        let path = folder.join("definitions.yaml");
        std::fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn files_are_beside_the_definition_and_models_come_before_deployments() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("model.ubj"), "trees").unwrap();
        std::fs::write(folder.path().join("rows.parquet"), "rows").unwrap();
        let text = "kind: BatchPrediction\nid: night-1\ndeployment: live\nfile: rows.parquet\nas_of: paid_at\n\
                    to: scores.parquet\n---\nkind: Deployment\nname: live\nmodel: fraud\nalias: champion\n---\n\
                    kind: Model\nname: fraud\nfile: model.ubj\nservice: fraud\ninputs: [amount, hour]\nalias: champion\n";
        let objects = load(&written(folder.path(), text)).unwrap();
        let kinds: Vec<Kind> = objects.iter().map(Object::kind).collect();
        assert_eq!(kinds, [Kind::Model, Kind::Deployment, Kind::BatchPrediction]);
        let Object::Model(model) = &objects[0] else {
            panic!("{objects:?}")
        };
        assert_eq!(model.file, Some(folder.path().join("model.ubj")));
        assert_eq!(model.inputs, ["amount", "hour"]);
        let Object::BatchPrediction(batch) = &objects[2] else {
            panic!("{objects:?}")
        };
        assert_eq!(batch.as_of, Some(AsOf::Column("paid_at".to_owned())));
        assert_eq!(batch.to, Some(folder.path().join("scores.parquet")));
    }

    #[test]
    fn a_file_that_is_missing_is_named_before_anything_is_applied() {
        let folder = tempfile::tempdir().unwrap();
        let model = "kind: Model\nname: fraud\nfile: model.ubj\n";
        let refused = load(&written(folder.path(), model)).unwrap_err().to_string();
        assert!(
            refused.contains("file not found") && refused.contains("model.ubj"),
            "{refused}"
        );
        let both = "kind: Model\nname: fraud\nfile: model.ubj\ncommand: [serve]\n";
        for (model, field) in [("kind: Model\nname: fraud\n", "`file`"), (both, "`command`")] {
            let refused = load(&written(folder.path(), model)).unwrap_err().to_string();
            assert!(refused.contains(field), "{refused}");
        }
        let batch = "kind: BatchPrediction\nid: a\ndeployment: live\nto: scores.parquet\n";
        let refused = load(&written(folder.path(), batch)).unwrap_err().to_string();
        assert!(refused.contains("`dataset` and `file`"), "{refused}");
    }
}
