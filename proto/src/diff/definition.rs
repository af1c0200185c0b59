//! The fields of each kind of definition, as the API names them.

use covey_state::governance::audit::Definition;

use super::{Fields, fields};
use crate::v1;

/// Flattens a definition.
pub(super) fn flatten(definition: Definition) -> Fields {
    match definition {
        Definition::View(mut view) => {
            // Aggregates are compared by name, not by position.
            view.aggregates
                .iter_mut()
                .for_each(|it| it.title = Some(it.name()));
            let rounded = view.aggregates.iter().filter(|it| it.is_rounded());
            let derived: Vec<_> = rounded.map(|it| precision("aggregates", &it.name())).collect();
            fields("FeatureView", &v1::FeatureView::from(*view)).with(derived)
        }
        Definition::Service(service) => {
            let rounded = service.transformations.iter().filter(|it| it.is_rounded);
            let derived: Vec<_> = rounded.map(|it| precision("transformations", &it.name)).collect();
            fields("FeatureService", &v1::FeatureService::from(*service)).with(derived)
        }
        Definition::Namespace(it) => fields("Namespace", &v1::Namespace::from(*it)),
        Definition::Project(it) => fields(
            "Project",
            &v1::Project {
                created_at_micros: 0,
                ..v1::Project::from(*it)
            },
        ),
        Definition::Share(it) => fields("Share", &v1::Share::from(*it)),
        Definition::Entity(it) => fields("Entity", &v1::Entity::from(*it)),
        Definition::Source(it) => fields("Source", &v1::Source::from(*it)),
        Definition::Dataset(it) => fields("DatasetSpec", &v1::DatasetSpec::from(*it)),
        Definition::Job(it) => fields("JobSpec", &v1::JobSpec::from(*it)),
        Definition::Pipeline(it) => fields("Pipeline", &v1::Pipeline::from(*it)),
        Definition::Deployment(it) => fields("DeploymentSpec", &v1::DeploymentSpec::from(*it)),
        Definition::Monitor(it) => fields("Monitor", &v1::Monitor::from(*it)),
        Definition::AlertRule(it) => fields("AlertRule", &v1::AlertRule::from(*it)),
        Definition::Role(it) => fields("Role", &v1::Role::from(*it)),
        Definition::RoleBinding(it) => fields("RoleBinding", &v1::RoleBinding::from(*it)),
        Definition::AccessSettings(it) => fields("AccessSettings", &v1::AccessSettings::from(it)),
        Definition::BackupSchedule(it) => fields("BackupSchedule", &v1::BackupSchedule::from(*it)),
        Definition::Alias(alias, version) => {
            Fields::default().with([(format!("aliases[{alias}]"), version.to_string())])
        }
    }
}

/// The derived field of a feature that compares at float32 precision. It is the only change when a definition from before
/// cluster version 3 is applied again.
fn precision(list: &str, feature: &str) -> (String, String) {
    (format!("{list}[{feature}].precision"), "float32".to_owned())
}
