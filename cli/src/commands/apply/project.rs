//! The project that definitions are applied in, which the same files may create.

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::{access, v1};
use covey_state::access::project::{SEPARATOR, Scope};
use prost::Message as _;

use crate::commands::project;
use crate::definition::{Kind, Object};

const PLAN: &str = "covey.v1.Definitions/PlanDefinitions";

/// Rejects a definition that names its project. A project's lists have unqualified names, so it could not be compared, and
/// pruning would remove its object.
pub(super) fn reject_qualified_names(objects: &[Object], selected: Option<&str>) -> Result<(), CliError> {
    let is_qualified = |it: &&Object| {
        let is_label = matches!(it.kind(), Kind::Training | Kind::Job | Kind::BatchPrediction);
        it.kind().is_in_project() && !is_label && it.name().contains(SEPARATOR)
    };
    match objects.iter().find(is_qualified) {
        Some(object) if selected != Some(ALL_PROJECTS) => Err(CliError::rejected(
            format!(
                "{} `{}` is not a name: it must not contain a dot",
                object.kind().name(),
                object.name()
            ),
            "nothing has changed; select the project with --project instead of writing it in the name",
        )),
        Some(_) | None => Ok(()),
    }
}

/// The client's project, if the definitions create it. Until then, the cluster rejects every request in it.
pub(super) async fn pending<'a>(client: &'a Client, objects: &[Object]) -> Result<Option<&'a str>, CliError> {
    let is_defined = |name: &&str| {
        objects
            .iter()
            .any(|it| it.kind() == Kind::Project && it.name() == *name)
    };
    let Some(name) = client.project().filter(is_defined) else {
        return Ok(None);
    };
    let exists = project::list(client).await?.iter().any(|it| it.name == name);
    Ok((!exists).then_some(name))
}

/// A dry run with the stored names of a project, so that it can be sent before the project exists.
pub(super) fn with_stored_names(
    request: &v1::CheckDefinitionsRequest,
    project: &str,
) -> Result<v1::CheckDefinitionsRequest, CliError> {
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
        .map_err(|error| CliError::rejected(error.to_string(), "plan fewer definitions at a time"))?;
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
        assert!(reject_qualified_names(&objects, None).is_err());
        assert!(reject_qualified_names(&objects, Some("risk")).is_err());
        assert_eq!(reject_qualified_names(&objects, Some(ALL_PROJECTS)), Ok(()));
        let job = [Object::Training("fit.2".to_owned(), v1::JobSpec::default())];
        assert_eq!(reject_qualified_names(&job, Some("risk")), Ok(()));
    }
}
