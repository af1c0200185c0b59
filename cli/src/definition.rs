//! Declarative definitions: YAML files with one object per document, read and checked before anything is changed.
//!
//! Every document has a `kind`. An error names the file, the document, the line and the field.

mod access;
mod alert;
mod catalog;
mod ensemble;
mod feed;
mod grid;
pub(crate) mod labels;
mod local;
mod monitor;
mod namespace;
mod operation;
mod outputs;
mod program;
mod project;
mod retrieval;
pub(crate) mod rollout;
pub(crate) mod scaling;
pub(crate) mod search;
mod service;
mod source;
mod vector_index;

use std::collections::BTreeSet;
use std::path::Path;

use covey_cli_core::error::CliError;
use covey_proto::v1;

use crate::commands::model::Import;
use crate::commands::predict::BatchPrediction;

/// The kinds of objects, in the order in which they are applied: each may refer to those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
pub(crate) enum Kind {
    /// Separate groups for some entities, and the failures that these must survive.
    Namespace,
    /// The owner of a team's objects.
    Project,
    /// What features describe, such as a customer, with its join keys.
    Entity,
    /// Columns and aggregates of one entity.
    FeatureView,
    /// The other projects that may read a view.
    Share,
    /// The features that a model is trained on and served with.
    FeatureService,
    /// An external location from which the cluster ingests rows.
    Source,
    /// A model that another library has trained.
    Model,
    /// A point-in-time training set.
    Dataset,
    /// A training job.
    Training,
    /// Automatic retraining; a new model replaces the champion only if it is better.
    Pipeline,
    /// A served model.
    Deployment,
    /// Drift detection on a deployment.
    Monitor,
    /// An alert condition and its receivers.
    AlertRule,
    /// A named set of permissions.
    Role,
    /// Assigns a role to subjects.
    RoleBinding,
    /// Predictions for every row of a file.
    BatchPrediction,
    /// A command or a container image that a node runs once.
    Job,
}

impl Kind {
    /// Whether objects of this kind belong to a project, instead of to the cluster.
    pub(crate) const fn is_in_project(self) -> bool {
        !matches!(
            self,
            Self::Namespace | Self::Project | Self::Role | Self::RoleBinding
        )
    }

    /// The kind as it is written in YAML.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Namespace => "Namespace",
            Self::Project => "Project",
            Self::Entity => "Entity",
            Self::FeatureView => "FeatureView",
            Self::Share => "Share",
            Self::FeatureService => "FeatureService",
            Self::Model => "Model",
            Self::Dataset => "Dataset",
            Self::Training => "Training",
            Self::Pipeline => "Pipeline",
            Self::Deployment => "Deployment",
            Self::Monitor => "Monitor",
            Self::Source => "Source",
            Self::AlertRule => "AlertRule",
            Self::Role => "Role",
            Self::RoleBinding => "RoleBinding",
            Self::BatchPrediction => "BatchPrediction",
            Self::Job => "Job",
        }
    }
}

/// One definition, as the request that declares it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Object {
    /// See [`Kind::Namespace`].
    Namespace(v1::PutNamespaceRequest),
    /// See [`Kind::Project`].
    Project(v1::Project),
    /// See [`Kind::Share`].
    Share(v1::Share),
    /// See [`Kind::Entity`].
    Entity(v1::Entity),
    /// See [`Kind::FeatureView`].
    FeatureView(v1::FeatureView),
    /// See [`Kind::FeatureService`].
    FeatureService(v1::FeatureService),
    /// See [`Kind::Model`].
    Model(Import),
    /// See [`Kind::Dataset`].
    Dataset(v1::DatasetSpec),
    /// See [`Kind::Training`] and [`Kind::Job`]: the job's id and what to do.
    Training(String, v1::JobSpec),
    /// See [`Kind::Pipeline`].
    Pipeline(v1::Pipeline),
    /// See [`Kind::Deployment`].
    Deployment(v1::DeploymentSpec),
    /// See [`Kind::Monitor`].
    Monitor(v1::Monitor),
    /// See [`Kind::Source`].
    Source(v1::Source),
    /// See [`Kind::AlertRule`].
    AlertRule(v1::AlertRule),
    /// See [`Kind::Role`].
    Role(v1::Role),
    /// See [`Kind::RoleBinding`].
    RoleBinding(v1::RoleBinding),
    /// See [`Kind::BatchPrediction`].
    BatchPrediction(BatchPrediction),
}

impl Object {
    /// Its kind, as the YAML document names it.
    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Namespace(_) => Kind::Namespace,
            Self::Project(_) => Kind::Project,
            Self::Share(_) => Kind::Share,
            Self::Entity(_) => Kind::Entity,
            Self::FeatureView(_) => Kind::FeatureView,
            Self::FeatureService(_) => Kind::FeatureService,
            Self::Model(_) => Kind::Model,
            Self::Dataset(_) => Kind::Dataset,
            Self::Training(_, spec) if spec.run.is_some() => Kind::Job,
            Self::Training(..) => Kind::Training,
            Self::Pipeline(_) => Kind::Pipeline,
            Self::Deployment(_) => Kind::Deployment,
            Self::Monitor(_) => Kind::Monitor,
            Self::Source(_) => Kind::Source,
            Self::AlertRule(_) => Kind::AlertRule,
            Self::Role(_) => Kind::Role,
            Self::RoleBinding(_) => Kind::RoleBinding,
            Self::BatchPrediction(_) => Kind::BatchPrediction,
        }
    }

    /// Its name, unique within its kind.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Namespace(namespace) => &namespace.name,
            Self::Project(project) => &project.name,
            Self::Share(share) => &share.view,
            Self::Entity(entity) => &entity.name,
            Self::FeatureView(view) => &view.name,
            Self::FeatureService(service) => &service.name,
            Self::Model(import) => &import.model,
            Self::Dataset(spec) => &spec.name,
            Self::Training(id, _) => id,
            Self::Pipeline(pipeline) => &pipeline.name,
            Self::Deployment(spec) => &spec.name,
            Self::Monitor(monitor) => &monitor.name,
            Self::Source(source) => &source.name,
            Self::AlertRule(rule) => &rule.name,
            Self::Role(role) => &role.name,
            Self::RoleBinding(binding) => &binding.name,
            Self::BatchPrediction(batch) => batch.id.as_deref().unwrap_or_default(),
        }
    }
}

/// The objects of a file, or of every `.yaml` and `.yml` file in a directory, in the order in which they are applied.
pub(crate) fn load(path: &Path) -> Result<Vec<Object>, CliError> {
    let mut objects = Vec::new();
    for file in source::files(path)? {
        let text = std::fs::read_to_string(&file).map_err(|error| CliError::file(&file, &error))?;
        objects.extend(parse(&file, &text)?);
    }
    if objects.is_empty() {
        let message = format!("`{}` contains no definitions", path.display());
        return Err(CliError::rejected(
            message,
            "pass a YAML file, or a directory of them, with -f",
        ));
    }
    objects.sort_by_key(Object::kind);
    reject_duplicates(&objects)?;
    Ok(objects)
}

/// The objects of one file's text.
fn parse(file: &Path, text: &str) -> Result<Vec<Object>, CliError> {
    let (name, directory) = (file.display().to_string(), file.parent().unwrap_or(Path::new("")));
    source::documents(text)
        .iter()
        .map(|document| object(document, directory).map_err(|fault| fault.in_file(&name)))
        .collect()
}

/// Parses a document, resolving relative paths against `directory`.
fn object(document: &source::Document, directory: &Path) -> Result<Object, source::DocumentError> {
    match document.kind()? {
        Kind::Namespace => document
            .read::<namespace::NamespaceDefinition>()?
            .try_into()
            .map(Object::Namespace),
        Kind::Project => Ok(Object::Project(
            document.read::<project::ProjectDefinition>()?.into(),
        )),
        Kind::Share => Ok(Object::Share(document.read::<project::ShareDefinition>()?.into())),
        Kind::Entity => document
            .read::<catalog::EntityDefinition>()?
            .try_into()
            .map(Object::Entity),
        Kind::FeatureView => document
            .read::<catalog::ViewDefinition>()?
            .try_into()
            .map(Object::FeatureView),
        Kind::FeatureService => document
            .read::<service::ServiceDefinition>()?
            .try_into()
            .map(Object::FeatureService),
        Kind::Model => document
            .read::<local::ModelDefinition>()?
            .resolve(directory)
            .map(Object::Model),
        Kind::Dataset => document
            .read::<operation::DatasetDefinition>()?
            .try_into()
            .map(Object::Dataset),
        Kind::Training => {
            let training = document.read::<operation::TrainingDefinition>()?;
            Ok(Object::Training(training.id.clone(), training.into()))
        }
        Kind::Pipeline => document
            .read::<operation::PipelineDefinition>()?
            .resolve(directory)
            .map(Object::Pipeline),
        Kind::Deployment => document
            .read::<operation::DeploymentDefinition>()?
            .try_into()
            .map(Object::Deployment),
        Kind::Monitor => Ok(Object::Monitor(
            document.read::<monitor::MonitorDefinition>()?.into(),
        )),
        Kind::Source => document
            .read::<feed::SourceDefinition>()?
            .try_into()
            .map(Object::Source),
        Kind::AlertRule => document
            .read::<alert::AlertDefinition>()?
            .try_into()
            .map(Object::AlertRule),
        Kind::Role => document
            .read::<access::RoleDefinition>()?
            .try_into()
            .map(Object::Role),
        Kind::RoleBinding => document
            .read::<access::BindingDefinition>()?
            .try_into()
            .map(Object::RoleBinding),
        Kind::BatchPrediction => document
            .read::<local::BatchDefinition>()?
            .resolve(directory)
            .map(Object::BatchPrediction),
        Kind::Job => document.read::<program::JobDefinition>()?.resolve(directory),
    }
    .map_err(|reason: String| document.error(reason))
}

/// Rejects two definitions with the same kind and name.
pub(crate) fn reject_duplicates(objects: &[Object]) -> Result<(), CliError> {
    let mut seen = BTreeSet::new();
    for object in objects {
        if !seen.insert((object.kind(), object.name())) {
            let message = format!("{} `{}` is defined twice", object.kind().name(), object.name());
            return Err(CliError::rejected(
                message,
                "keep one of the two definitions; nothing has changed",
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_error(text: &str) -> String {
        parse(Path::new("flights.yaml"), text).unwrap_err().to_string()
    }

    #[test]
    fn an_unknown_field_is_named_with_file_document_and_line() {
        let text = "kind: Entity\nname: a\njoin_keys:\n  - {name: a, type: string}\n---\n\
                    kind: FeatureView\nname: v\nentity: a\ncolums: []\n";
        let error = parse_error(text);
        for part in ["flights.yaml:9:", "document 2", "colums", "next:"] {
            assert!(error.contains(part), "no `{part}` in {error}");
        }
    }

    #[test]
    fn empty_field_is_treated_as_omitted() {
        let text = "kind: Entity\nname: depot\ndescription:\njoin_keys: [{name: depot_id, type: string}]\n---\n\
                    kind: FeatureView\nname: v\nentity: depot\ndescription: ~\naggregates:\nttl:\n\
                    columns:\n  - {name: x, type: int64, nullable: , min: }\n";
        let objects = parse(Path::new("f"), text).unwrap();
        let Object::Entity(entity) = &objects[0] else {
            panic!("{objects:?}")
        };
        assert_eq!(entity.description, "");
        let error = parse_error("kind: Entity\nname:\njoin_keys: [{name: a, type: string}]\n");
        assert!(
            error.contains("the field is empty") && !error.contains("Option"),
            "{error}"
        );
    }

    #[test]
    fn unknown_kind_error_lists_valid_kinds() {
        let error = parse_error("kind: Modell\nname: a\n");
        for part in ["flights.yaml:1:", "Modell", "Deployment"] {
            assert!(error.contains(part), "no `{part}` in {error}");
        }
    }

    #[test]
    fn invalid_duration_is_reported_with_its_line() {
        let error = parse_error("kind: FeatureView\nname: v\nentity: a\nttl: 3 hours\ncolumns: []\n");
        for part in ["flights.yaml:4:", "3 hours"] {
            assert!(error.contains(part), "no `{part}` in {error}");
        }
    }

    #[test]
    fn namespace_needs_both_home_and_survive_or_neither() {
        let error = parse_error("kind: Namespace\nname: payments\nhome: eu\n");
        assert!(
            error.contains("`home` and `survive` must be set together"),
            "{error}"
        );
        let text =
            "kind: Namespace\nname: payments\nhome: eu\nsurvive: region\ngroups: 4\nregions: [us, eu]\n";
        let objects = parse(Path::new("f"), text).unwrap();
        let expected = v1::PutNamespaceRequest {
            name: "payments".to_owned(),
            home: "eu".to_owned(),
            survive: v1::Survival::Region.into(),
            groups: 4,
            regions: Some(v1::Regions {
                names: vec!["eu".to_owned(), "us".to_owned()],
            }),
        };
        assert_eq!(objects, [Object::Namespace(expected)]);
    }

    #[test]
    fn invalid_yaml_is_reported_with_its_location() {
        let error = parse_error("kind: Entity\nname: [a\n");
        assert!(error.contains("flights.yaml:"), "{error}");
    }

    #[test]
    fn duplicate_definition_is_rejected() {
        let text = "kind: Entity\nname: a\njoin_keys: [{name: a, type: string}]\n";
        let objects = parse(Path::new("f"), &format!("{text}---\n{text}")).unwrap();
        assert!(
            reject_duplicates(&objects)
                .unwrap_err()
                .to_string()
                .contains("Entity `a` is defined twice")
        );
    }

    #[test]
    fn the_definitions_of_the_demo_are_complete() {
        let objects = load(Path::new("../examples/flights")).unwrap();
        let named = |kind: Kind| objects.iter().filter(|object| object.kind() == kind).count();
        assert!(
            named(Kind::Entity) >= 4 && named(Kind::FeatureView) >= 6 && named(Kind::FeatureService) >= 2
        );
        assert!(objects.is_sorted_by_key(Object::kind));
    }
}
