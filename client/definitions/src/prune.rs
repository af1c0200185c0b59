//! Removes objects that the files no longer define.

use std::collections::BTreeSet;

use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use covey_state::access::project::{DEFAULT_PROJECT, SEPARATOR};
use tonic::Status;

use crate::compare::list_objects;
use crate::status::{during, rejected};
use crate::{Defined as _, Kind, Object};

/// The kinds that can be pruned, in removal order: each may refer to later ones.
const PRUNABLE: [Kind; 8] = [
    Kind::AlertRule,
    Kind::Monitor,
    Kind::Pipeline,
    Kind::Deployment,
    Kind::FeatureService,
    Kind::Source,
    Kind::Share,
    Kind::Project,
];

/// The kinds that a request prunes.
pub(crate) fn kinds(request: &v1::ApplyRequest) -> Result<BTreeSet<Kind>, Status> {
    if !request.prune.is_empty() && request.project == ALL_PROJECTS {
        return Err(rejected(
            "`prune` cannot be used with the project `*`".to_owned(),
            "select one project",
        ));
    }
    if !request.prune.is_empty() && request.definitions.is_empty() {
        return Err(rejected(
            "`prune` without definitions would remove every object of its kinds".to_owned(),
            "nothing has changed; pass the definitions to keep, or delete the objects",
        ));
    }
    let names = PRUNABLE.map(|it| it.to_string());
    let find = |name: &String| {
        let position = names.iter().position(|it| it == name);
        position.map(|it| PRUNABLE[it]).ok_or_else(|| {
            rejected(
                format!("`prune` has `{name}`, which cannot be pruned"),
                &format!("use {}", names.join(", ")),
            )
        })
    };
    request.prune.iter().map(find).collect()
}

/// The objects that a request prunes, in removal order.
pub(crate) async fn find_undefined(
    client: &Client,
    request: &v1::ApplyRequest,
    defined: &[&Object],
) -> Result<Vec<Object>, Status> {
    let kinds = kinds(request)?;
    if kinds.is_empty() {
        return Ok(Vec::new());
    }
    Ok(undefined(
        list_objects(client, &kinds, defined).await?,
        &kinds,
        defined,
    ))
}

fn undefined(mut existing: Vec<Object>, kinds: &BTreeSet<Kind>, defined: &[&Object]) -> Vec<Object> {
    let names: BTreeSet<(Kind, &str)> = defined.iter().map(|it| it.id()).collect();
    existing.retain(|it| is_removable(it) && kinds.contains(&it.kind()) && !names.contains(&it.id()));
    existing.sort_by_key(|it| PRUNABLE.iter().position(|kind| *kind == it.kind()));
    existing
}

pub(crate) fn step(object: &Object) -> v1::ApplyStep {
    v1::ApplyStep {
        kind: object.kind().to_string(),
        name: object.name().to_owned(),
        change: "remove".to_owned(),
        ..Default::default()
    }
}

/// Excludes the default project, and what a list includes of other projects, which has a qualified name.
fn is_removable(object: &Object) -> bool {
    let is_default_project = object.kind() == Kind::Project && object.name() == DEFAULT_PROJECT;
    !is_default_project && !object.name().contains(SEPARATOR)
}

/// Removes an object.
pub(crate) async fn remove(client: &Client, object: &Object) -> Result<(), Status> {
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
        Object::Share(_) => {
            let share = Some(v1::Share {
                view: name,
                ..v1::Share::default()
            });
            client
                .projects()
                .share_view(v1::ShareViewRequest { share, force: false })
                .await
                .map(drop)
        }
        Object::Project(_) => {
            let mut projects = client.in_project(ALL_PROJECTS).projects();
            projects
                .delete_project(v1::DeleteProjectRequest { name })
                .await
                .map(drop)
        }
        Object::Namespace(_)
        | Object::Entity(_)
        | Object::FeatureView(_)
        | Object::Model(_)
        | Object::Dataset(_)
        | Object::Training(_)
        | Object::Role(_)
        | Object::RoleBinding(_)
        | Object::BatchPrediction(_) => Ok(()),
    };
    removed.map_err(|status| during(&status, &format!("removing {}", object.title())))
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
        let kinds = [Kind::Deployment, Kind::Monitor].into();
        let pruned = undefined(existing.clone(), &kinds, &[&deployment("live"), &monitor("live")]);
        assert_eq!(pruned, [monitor("old"), deployment("old")]);
        assert_eq!(undefined(existing, &[Kind::Pipeline].into(), &[]), []);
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
        let kinds = [Kind::Share, Kind::Project].into();
        assert_eq!(undefined(existing, &kinds, &[]), [share("cards")]);
    }
}
