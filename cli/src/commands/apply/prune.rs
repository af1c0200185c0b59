//! Removes objects that the files no longer define.

use std::collections::BTreeSet;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::v1;
use covey_state::access::project::{DEFAULT_PROJECT, SEPARATOR};

use super::compare::list_objects;
use crate::commands::project;
use crate::definition::{Kind, Object};

/// A kind that can be pruned. Variants are in removal order: each may refer to later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
pub(super) enum Prunable {
    AlertRule,
    Monitor,
    Pipeline,
    Deployment,
    FeatureService,
    Source,
    Share,
    Project,
}

impl Prunable {
    const fn kind(self) -> Kind {
        match self {
            Self::AlertRule => Kind::AlertRule,
            Self::Source => Kind::Source,
            Self::Share => Kind::Share,
            Self::Project => Kind::Project,
            Self::Monitor => Kind::Monitor,
            Self::Deployment => Kind::Deployment,
            Self::Pipeline => Kind::Pipeline,
            Self::FeatureService => Kind::FeatureService,
        }
    }
}

/// The objects of these kinds that no file defines, in removal order.
pub(super) async fn find_undefined(
    client: &Client,
    kinds: &[Prunable],
    defined: &[Object],
) -> Result<Vec<Object>, CliError> {
    let kinds: BTreeSet<Prunable> = kinds.iter().copied().collect();
    let requested: BTreeSet<Kind> = kinds.iter().map(|prunable| prunable.kind()).collect();
    let existing = list_objects(client, requested, defined).await?;
    Ok(undefined(existing, &kinds, defined))
}

fn undefined(existing: Vec<Object>, kinds: &BTreeSet<Prunable>, defined: &[Object]) -> Vec<Object> {
    let rank = |object: &Object| kinds.iter().position(|prunable| prunable.kind() == object.kind());
    let names: BTreeSet<(Kind, &str)> = defined
        .iter()
        .map(|object| (object.kind(), object.name()))
        .collect();
    let mut prunable_objects: Vec<Object> = existing
        .into_iter()
        .filter(is_removable)
        .filter(|object| rank(object).is_some() && !names.contains(&(object.kind(), object.name())))
        .collect();
    prunable_objects.sort_by_key(|object| rank(object));
    prunable_objects
}

/// Excludes the default project, and what a list includes of other projects, which has a qualified name.
fn is_removable(object: &Object) -> bool {
    let is_default_project = object.kind() == Kind::Project && object.name() == DEFAULT_PROJECT;
    !is_default_project && !object.name().contains(SEPARATOR)
}

/// Removes an object.
pub(super) async fn remove(client: &Client, object: &Object) -> Result<(), CliError> {
    let name = object.name().to_owned();
    let removed = match object {
        Object::AlertRule(_) => {
            let request = v1::RemoveAlertRuleRequest { name };
            client.alerting().remove_alert_rule(request).await.map(drop)
        }
        Object::Monitor(monitor) => {
            let deployment = monitor.deployment.clone();
            let request = v1::RemoveMonitorRequest { deployment, name };
            client.monitoring().remove_monitor(request).await.map(drop)
        }
        Object::Deployment(_) => {
            let request = v1::RemoveDeploymentRequest { name };
            client.serving().remove_deployment(request).await.map(drop)
        }
        Object::Pipeline(_) => {
            let request = v1::RemovePipelineRequest { name };
            client.monitoring().remove_pipeline(request).await.map(drop)
        }
        Object::FeatureService(_) => {
            let request = v1::RemoveServiceRequest { name };
            client.features().remove_service(request).await.map(drop)
        }
        Object::Source(_) => {
            let request = v1::RemoveSourceRequest { name };
            client.sources().remove_source(request).await.map(drop)
        }
        Object::Share(_) => project::unshare(client, &name).await,
        Object::Project(_) => project::delete(client, &name).await,
        Object::Namespace(_)
        | Object::Entity(_)
        | Object::FeatureView(_)
        | Object::Model(_)
        | Object::Dataset(_)
        | Object::Training(..)
        | Object::Role(_)
        | Object::RoleBinding(_)
        | Object::BatchPrediction(_) => Ok(()),
    };
    let operation = format!("removing {} `{}`", object.kind().name(), object.name());
    removed.map_err(|status| CliError::from(status).during(&operation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_undefined_objects_are_pruned_dependents_first() {
        let deployment = |name: &str| {
            Object::Deployment(v1::DeploymentSpec {
                name: name.to_owned(),
                ..v1::DeploymentSpec::default()
            })
        };
        let monitor = |name: &str| {
            Object::Monitor(v1::Monitor {
                name: name.to_owned(),
                ..v1::Monitor::default()
            })
        };
        let existing = vec![deployment("old"), deployment("live"), monitor("old")];
        let kinds = [Prunable::Deployment, Prunable::Monitor].into();
        let pruned = undefined(existing.clone(), &kinds, &[deployment("live"), monitor("live")]);
        assert_eq!(pruned, [monitor("old"), deployment("old")]);
        assert_eq!(undefined(existing, &[Prunable::Pipeline].into(), &[]), []);
    }

    #[test]
    fn received_shares_and_the_default_project_are_not_pruned() {
        let share = |view: &str| {
            Object::Share(v1::Share {
                view: view.to_owned(),
                projects: vec!["web".to_owned()],
                dependents: None,
            })
        };
        let default = Object::Project(v1::Project {
            name: DEFAULT_PROJECT.to_owned(),
            ..v1::Project::default()
        });
        let existing = vec![
            default,
            share("ads.clicks"),
            share("default.cards"),
            share("cards"),
        ];
        let kinds = [Prunable::Share, Prunable::Project].into();
        assert_eq!(undefined(existing, &kinds, &[]), [share("cards")]);
    }
}
