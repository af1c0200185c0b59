//! The YAML parser. A file has one definition per document, and every document has a `kind`.
//!
//! An error names the file, the document, the line and the field.

mod access;
mod aggregate;
mod alert;
mod catalog;
mod document;
mod ensemble;
mod event_roles;
mod files;
mod grid;
mod labels;
mod local;
mod monitor;
mod namespace;
mod operation;
mod outputs;
mod program;
mod project;
mod retrieval;
mod rollout;
mod scaling;
mod schema;
mod search;
mod service;
mod source;
mod values;
mod vector_index;

use covey_proto::v1;

pub use self::files::{load, parse_documents};
pub use self::local::{parse_as_of, parse_versioned_name};
pub use self::namespace::regions;
pub use self::rollout::normalize as normalize_rollout;
pub use self::scaling::micros as scaling_micros;
pub use self::schema::json_schema;
pub use self::search::{FOLDS, SearchMethod, TRIALS};
pub use self::values::{ParameterValue, parse_timestamp, split_parameters};

use self::document::{Document, DocumentError};
use self::files::LocalFiles;
use crate::{Kind, Object};

/// Parses one document. Formatted manually.
#[rustfmt::skip]
fn object(document: &Document, local: &mut LocalFiles<'_>) -> Result<Object, DocumentError> {
    match document.kind()? {
        Kind::Namespace => document.read::<namespace::NamespaceDefinition>()?.try_into().map(Object::Namespace),
        Kind::Project => Ok(Object::Project(document.read::<project::ProjectDefinition>()?.into())),
        Kind::Share => Ok(Object::Share(document.read::<project::ShareDefinition>()?.into())),
        Kind::Entity => document.read::<catalog::EntityDefinition>()?.try_into().map(Object::Entity),
        Kind::FeatureView => document.read::<catalog::ViewDefinition>()?.try_into().map(Object::FeatureView),
        Kind::FeatureService => document.read::<service::ServiceDefinition>()?.try_into().map(Object::FeatureService),
        Kind::Model => document.read::<local::ModelDefinition>()?.resolve(local).map(Object::Model),
        Kind::Dataset => document.read::<operation::DatasetDefinition>()?.try_into().map(Object::Dataset),
        Kind::Training => {
            let training = document.read::<operation::TrainingDefinition>()?;
            Ok(Object::Training(v1::SubmitJobRequest { id: training.id.clone(), spec: Some(training.into()) }))
        }
        Kind::Pipeline => document.read::<operation::PipelineDefinition>()?.resolve(local).map(Object::Pipeline),
        Kind::Deployment => document.read::<operation::DeploymentDefinition>()?.try_into().map(Object::Deployment),
        Kind::Monitor => Ok(Object::Monitor(document.read::<monitor::MonitorDefinition>()?.into())),
        Kind::Source => document.read::<source::SourceDefinition>()?.try_into().map(Object::Source),
        Kind::AlertRule => document.read::<alert::AlertDefinition>()?.try_into().map(Object::AlertRule),
        Kind::Role => document.read::<access::RoleDefinition>()?.try_into().map(Object::Role),
        Kind::RoleBinding => document.read::<access::BindingDefinition>()?.try_into().map(Object::RoleBinding),
        Kind::BatchPrediction => document.read::<local::BatchDefinition>()?.resolve(local).map(Object::BatchPrediction),
        Kind::Job => document.read::<program::JobDefinition>()?.resolve(local).map(Object::Training),
    }
    .map_err(|reason: String| document.error(reason))
}

#[cfg(test)]
fn parse_text(text: &str) -> Result<Vec<Object>, String> {
    let document = v1::Document {
        path: "flights.yaml".to_owned(),
        text: text.to_owned(),
    };
    let request = v1::ParseDocumentsRequest {
        documents: vec![document],
        ..Default::default()
    };
    let reply = parse_documents(&request).map_err(|status| status.message().to_owned())?;
    Ok(reply.definitions.into_iter().filter_map(|it| it.object).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Defined as _;

    fn parse_error(text: &str) -> String {
        parse_text(text).unwrap_err()
    }

    #[test]
    fn an_unknown_field_is_named_with_file_document_and_line() {
        let text = "kind: Entity\nname: a\njoin_keys:\n  - {name: a, type: string}\n---\n\
                    kind: FeatureView\nname: v\nentity: a\ncolums: []\n";
        let error = parse_error(text);
        for part in ["flights.yaml:9:", "document 2", "colums"] {
            assert!(error.contains(part), "no `{part}` in {error}");
        }
    }

    #[test]
    fn empty_field_is_treated_as_omitted() {
        let text = "kind: Entity\nname: depot\ndescription:\njoin_keys: [{name: depot_id, type: string}]\n---\n\
                    kind: FeatureView\nname: v\nentity: depot\ndescription: ~\naggregates:\nttl:\n\
                    columns:\n  - {name: x, type: int64, nullable: , min: }\n";
        let objects = parse_text(text).unwrap();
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
    fn byte_order_mark_is_ignored_and_a_repeated_key_is_named() {
        assert_eq!(
            parse_text("\u{feff}# note\n---\nkind: Project\nname: a\n")
                .unwrap()
                .len(),
            1
        );
        let error = parse_error("kind: Project\nname: a\nname: b\n");
        assert!(
            error.contains("flights.yaml:3:") && error.ends_with("name"),
            "{error}"
        );
    }

    #[test]
    fn a_document_can_begin_on_its_separator_line() {
        let text = "--- # first\nkind: Project\nname: a\n--- {kind: Project, name: b}\n";
        let objects = parse_text(text).unwrap();
        assert_eq!(objects.iter().map(Object::name).collect::<Vec<_>>(), ["a", "b"]);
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
        let objects = parse_text(text).unwrap();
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
        let error = parse_error(&format!("{text}---\n{text}"));
        assert!(
            error.contains("Entity `a` is defined twice, in `flights.yaml` and `flights.yaml`"),
            "{error}"
        );
    }

    #[test]
    fn the_definitions_of_the_demo_are_complete() {
        let objects = load(&["../../examples/flights".into()]).unwrap();
        let named = |kind: Kind| objects.iter().filter(|object| object.kind() == kind).count();
        assert!(
            named(Kind::Entity) >= 4 && named(Kind::FeatureView) >= 6 && named(Kind::FeatureService) >= 2
        );
        assert!(objects.is_sorted_by_key(Object::kind));
    }
}
