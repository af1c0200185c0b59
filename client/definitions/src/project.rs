//! The project that definitions are applied in, which the same files may create.

use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::{access, v1};
use covey_state::access::project::{SEPARATOR, Scope};
use prost::Message as _;
use tonic::{Code, Status};

use crate::status::{rejected, with_next_step};
use crate::{Defined as _, Kind, Object};

const PLAN: &str = "covey.v1.Definitions/PlanDefinitions";

/// Rejects a definition that names its project. A project's lists have unqualified names, so it could not be compared, and
/// pruning would remove its object.
pub fn reject_qualified_names<'a>(
    objects: impl IntoIterator<Item = &'a Object>,
    selected: &str,
) -> Result<(), Status> {
    let is_qualified = |it: &&Object| {
        let is_label = matches!(it.kind(), Kind::Training | Kind::Job | Kind::BatchPrediction);
        it.kind().is_in_project() && !is_label && it.name().contains(SEPARATOR)
    };
    match objects.into_iter().find(is_qualified) {
        Some(object) if selected != ALL_PROJECTS => Err(rejected(
            format!("{} is not a name: it must not contain a dot", object.title()),
            "nothing has changed; select the project with --project instead of writing it in the name",
        )),
        Some(_) | None => Ok(()),
    }
}

pub(crate) async fn list(client: &Client) -> Result<Vec<v1::Project>, Status> {
    let mut projects = client.in_project(ALL_PROJECTS).projects();
    Ok(projects
        .list_projects(v1::ListProjectsRequest::default())
        .await?
        .into_inner()
        .projects)
}

/// Rejects a node from before projects, unless `project` is empty. It would grant a role that is limited to one cluster-wide.
pub async fn require_support(client: &Client, project: &str) -> Result<(), Status> {
    // The following request reports any other error.
    if project.is_empty()
        || !list(client)
            .await
            .is_err_and(|it| it.code() == Code::Unimplemented)
    {
        return Ok(());
    }
    let message = format!("project `{project}` cannot be used, because the node does not support projects");
    Err(with_next_step(
        Status::unimplemented(message),
        "upgrade the cluster, or name no project",
    ))
}

/// The client's project, if the definitions create it. Until then, the cluster rejects every request in it.
pub(crate) async fn pending<'a>(client: &'a Client, objects: &[&Object]) -> Result<Option<&'a str>, Status> {
    let Some(name) = client
        .project()
        .filter(|name| objects.iter().any(|it| it.id() == (Kind::Project, name)))
    else {
        return Ok(None);
    };
    let exists = list(client).await?.iter().any(|it| it.name == name);
    Ok((!exists).then_some(name))
}

/// A dry run with the stored names of a project, so that it can be sent before the project exists.
pub(crate) fn with_stored_names(
    request: &v1::CheckDefinitionsRequest,
    project: &str,
) -> Result<v1::CheckDefinitionsRequest, Status> {
    let fields = &access::call(PLAN)
        .expect("the access table has every RPC")
        .request_names;
    let mut stored = Vec::new();
    fields
        .resolve(
            &Scope::new(project),
            &request.encode_to_vec(),
            &mut stored,
            |_, _| (),
        )
        .map_err(|error| rejected(error.to_string(), "plan fewer definitions at a time"))?;
    Ok(v1::CheckDefinitionsRequest::decode(stored.as_slice()).expect("only names were replaced"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(name: &str) -> v1::FeatureView {
        v1::FeatureView {
            name: name.to_owned(),
            entity: "default.card".to_owned(),
            ..v1::FeatureView::default()
        }
    }

    #[test]
    fn dry_run_in_a_new_project_uses_stored_names() {
        let request = v1::CheckDefinitionsRequest {
            views: vec![view("cards")],
            ..Default::default()
        };
        let stored = with_stored_names(&request, "risk").unwrap();
        assert_eq!(stored.views[0].name, "risk.cards");
        assert_eq!(stored.views[0].entity, "card");
    }

    #[test]
    fn qualified_name_is_accepted_only_across_projects() {
        let objects = [Object::FeatureView(view("risk.cards"))];
        assert!(reject_qualified_names(&objects, "").is_err());
        assert!(reject_qualified_names(&objects, "risk").is_err());
        assert!(reject_qualified_names(&objects, ALL_PROJECTS).is_ok());
        let job = [Object::Training(v1::SubmitJobRequest {
            id: "fit.2".to_owned(),
            spec: None,
        })];
        assert!(reject_qualified_names(&job, "risk").is_ok());
    }
}
