//! Definitions that reference local files: imported models and batch predictions. Paths are relative to the YAML file.

use std::path::PathBuf;

use covey_proto::v1;
use covey_proto::v1::batch_prediction::AsOf;
use schemars::JsonSchema;
use serde::Deserialize;

use super::LocalFiles;
use super::document::empty_is_default;
use super::values::parse_timestamp;
use crate::Kind;

/// `kind: Model`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ModelDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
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
    pub(super) fn resolve(self, local: &LocalFiles<'_>) -> Result<v1::ModelDefinition, String> {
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
        let files = self.files.iter().map(|path| local.input(Some(path)));
        Ok(v1::ModelDefinition {
            name: self.name,
            file: local.input(self.file.as_deref())?,
            command: self.command,
            image: self.image,
            files: files.collect::<Result<_, _>>()?,
            service: self.service,
            inputs: self.inputs,
            reference: local.input(self.reference.as_deref())?,
            alias: self.alias,
        })
    }
}

/// `kind: BatchPrediction`. The job id makes applying the definition idempotent.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BatchDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    id: String,
    deployment: String,
    dataset: Option<String>,
    file: Option<PathBuf>,
    #[serde(default, deserialize_with = "empty_is_default")]
    raw: bool,
    as_of: Option<String>,
    to: Option<PathBuf>,
    to_view: Option<String>,
    export_to: Option<String>,
    table: Option<String>,
    connection: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    replace: bool,
}

impl BatchDefinition {
    pub(super) fn resolve(self, local: &LocalFiles<'_>) -> Result<v1::BatchDefinition, String> {
        match (&self.dataset, &self.file) {
            (None, None) => return Err("one of the fields `dataset` and `file` is needed".to_owned()),
            (Some(_), Some(_)) => {
                return Err("only one of the fields `dataset` and `file` may be given".to_owned());
            }
            (Some(_), None) | (None, Some(_)) => {}
        }
        if self.to.is_none() && self.to_view.is_none() && self.export_to.is_none() {
            return Err(
                "one of the fields `to` and `to_view` is needed, unless `export_to` is set".to_owned(),
            );
        }
        if self.table.is_some() && self.export_to.as_deref().is_none_or(str::is_empty) {
            return Err("the field `table` needs `export_to`".to_owned());
        }
        if self.table.is_none() && (self.connection.is_some() || self.replace) {
            return Err("the fields `connection` and `replace` need `table`".to_owned());
        }
        let connection = self.connection.unwrap_or_default();
        let replace = self.replace;
        let (dataset, dataset_version) = self
            .dataset
            .as_deref()
            .map(parse_versioned_name)
            .transpose()?
            .unwrap_or_default();
        Ok(v1::BatchDefinition {
            id: self.id,
            batch: Some(v1::BatchPrediction {
                deployment: self.deployment,
                raw: self.raw,
                as_of: self.as_of.as_deref().map(parse_as_of).transpose()?,
                to_view: self.to_view.unwrap_or_default(),
                ..v1::BatchPrediction::default()
            }),
            dataset,
            dataset_version,
            file: local.input(self.file.as_deref())?,
            to: self.to.map(|to| local.path(&to)).unwrap_or_default(),
            export_to: self.export_to.unwrap_or_default(),
            export_table: self.table.map(|name| v1::ExportTable {
                name,
                connection,
                replace,
            }),
        })
    }
}

/// Parses `NAME` or `NAME@VERSION`. Version 0 means the newest.
pub fn parse_versioned_name(text: &str) -> Result<(String, u64), String> {
    let (name, version) = match text.split_once('@') {
        None => (text, 0),
        Some((name, digits)) => {
            let number = digits.parse().ok().filter(|number| *number > 0);
            (
                name,
                number.ok_or_else(|| format!("`{digits}` in `{text}` is not a version"))?,
            )
        }
    };
    if name.is_empty() {
        Err(format!("`{text}` has no name"))
    } else {
        Ok((name.to_owned(), version))
    }
}

/// A string that starts with a digit or sign is a timestamp. Anything else is a column name.
pub fn parse_as_of(text: &str) -> Result<AsOf, String> {
    match text.chars().next() {
        None => Err("expected a timestamp or a column name".to_owned()),
        Some('0'..='9' | '+' | '-') => parse_timestamp(text).map(|at| AsOf::AsOfMicros(at.micros())),
        Some(_) => Ok(AsOf::AsOfColumn(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{Defined as _, Object, load};

    fn load_text(directory: &Path, text: &str) -> Result<Vec<Object>, String> {
        let path = directory.join("definitions.yaml");
        std::fs::write(&path, text).unwrap();
        load(&[path]).map_err(|status| status.message().to_owned())
    }

    #[test]
    fn paths_are_relative_to_the_definition_and_models_precede_deployments() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("model.ubj"), "trees").unwrap();
        std::fs::write(directory.path().join("rows.parquet"), "rows").unwrap();
        let text = "kind: BatchPrediction\nid: night-1\ndeployment: live\nfile: rows.parquet\nas_of: paid_at\n\
                    to: scores.parquet\n---\nkind: Deployment\nname: live\nmodel: fraud\nalias: champion\n---\n\
                    kind: Model\nname: fraud\nfile: model.ubj\nservice: fraud\ninputs: [amount, hour]\nalias: champion\n";
        let objects = load_text(directory.path(), text).unwrap();
        let [Object::Model(model), deployment, Object::BatchPrediction(batch)] = &objects[..] else {
            panic!("{objects:?}")
        };
        assert_eq!(deployment.kind(), Kind::Deployment);
        assert_eq!(Path::new(&model.file), directory.path().join("model.ubj"));
        assert_eq!(model.inputs, ["amount", "hour"]);
        assert_eq!(
            batch.batch.clone().unwrap().as_of,
            Some(AsOf::AsOfColumn("paid_at".to_owned()))
        );
        assert_eq!(Path::new(&batch.to), directory.path().join("scores.parquet"));
    }

    #[test]
    fn missing_file_is_reported_before_anything_is_applied() {
        let directory = tempfile::tempdir().unwrap();
        for (text, expected) in [
            (
                "kind: Model\nname: fraud\nfile: model.ubj\n",
                &["file not found", "model.ubj"][..],
            ),
            ("kind: Model\nname: fraud\n", &["`file`"]),
            (
                "kind: Model\nname: fraud\nfile: model.ubj\ncommand: [serve]\n",
                &["`command`"],
            ),
            (
                "kind: BatchPrediction\nid: a\ndeployment: live\nto: scores.parquet\n",
                &["`dataset` and `file`"],
            ),
        ] {
            let error = load_text(directory.path(), text).unwrap_err();
            assert!(expected.iter().all(|part| error.contains(part)), "{error}");
        }
    }
}
