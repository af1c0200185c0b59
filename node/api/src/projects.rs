//! The `Projects` service: projects, and the views that they share.

mod contents;
mod deletion;
mod shares;

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_http::admission::Guard;
use covey_proto::convert::required;
use covey_proto::v1;
use covey_proto::v1::projects_server::Projects;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::commit;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::stored_rows::project_rows;
use covey_state::Command;
use covey_state::access::project::{DEFAULT_NAMESPACE, DEFAULT_PROJECT, Project, ProjectCommand, project_of};
use covey_state::access::{Action, Object, ObjectKind, Rules};
use tonic::{Request, Response, Status};

/// The implementation of the service.
pub struct ProjectsApi {
    context: Context,
}

impl ProjectsApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn apply(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        project: Project,
    ) -> Result<Project, Failure> {
        let catalog = self.context.groups.sync_catalog(caller).await?;
        let name = project.name.clone();
        let existing = catalog.access.rules.project(&project.name);
        // The nodes' own credentials are used for these locations.
        if !existing.map_or(project.locations.is_empty(), |it| {
            it.locations == project.locations
        }) {
            visibility.require(Action::Alter, Object::all(ObjectKind::Cluster))?;
        }
        if existing.map(|it| it.quota).unwrap_or_default() != project.quota {
            visibility.require(Action::Alter, Object::all(ObjectKind::Cluster))?;
        }
        if !project.origins.is_empty() {
            // Suppressed writes reveal which entities the origins have erased.
            visibility.require(Action::Alter, Object::all(ObjectKind::Cluster))?;
            visibility.require(Action::Alter, Object::all(ObjectKind::Access))?;
            if existing.is_some_and(|it| it.origins != project.origins) {
                return Err(Failure::invalid(
                    "origins",
                    format!("project `{name}` exists, and its origins cannot change"),
                ));
            }
        }
        match existing {
            Some(existing) => {
                contents::check_removed_locations(&self.context, caller, existing, &project).await?
            }
            None => contents::check_name_is_free(&self.context, caller, &name).await?,
        }
        let command = Command::Project(ProjectCommand::Put(Box::new(project)));
        commit(&self.context, caller, command).await?;
        let stored = self
            .context
            .control
            .current()
            .access
            .rules
            .project(&name)
            .cloned();
        stored.ok_or_else(|| Failure::not_found("project", &name))
    }

    /// The usage of a project; `None` if it has no record or the caller may not know of it.
    async fn usage(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        name: &str,
    ) -> Result<Option<v1::QuotaUsage>, Failure> {
        if visibility.rules().project(name).is_none() || !visibility.knows(ObjectKind::Project, name) {
            return Ok(None);
        }
        let groups = &self.context.groups;
        let catalog = groups.sync_catalog(caller).await?;
        let fresh = (self.context.clock.now(), Consistency::Linearizable);
        Ok(Some(v1::QuotaUsage {
            stored_rows: project_rows(groups, &catalog, name, caller, fresh).await?,
            running_jobs: groups.running_jobs(caller, name).await?,
        }))
    }
}

impl Projects for ProjectsApi {
    async fn apply_project(
        &self,
        request: Request<v1::ApplyProjectRequest>,
    ) -> Result<Response<v1::Project>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        let project = Project {
            origins: request.origins.into_iter().map(Into::into).collect(),
            ..required(request.project, "project")
                .map_err(Failure::from)?
                .into()
        };
        let stored = self.apply(&caller, &visibility, project).await?;
        Ok(Response::new(stored.into()))
    }

    async fn list_projects(
        &self,
        request: Request<v1::ListProjectsRequest>,
    ) -> Result<Response<v1::ListProjectsReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let catalog = self.context.control.current();
        let mut projects = vec![v1::Project {
            name: DEFAULT_PROJECT.to_owned(),
            namespace: DEFAULT_NAMESPACE.to_owned(),
            created_at_micros: catalog.cluster.as_ref().map_or(0, |it| it.created_at.micros()),
            ..v1::Project::default()
        }];
        projects.extend(visibility.rules().projects().cloned().map(v1::Project::from));
        projects.retain(|project| visibility.knows(ObjectKind::Project, &project.name));
        let caller = Caller::of(&request);
        let name = request.into_inner().usage_of;
        let usage = self.usage(&caller, &visibility, &name).await?;
        Ok(Response::new(v1::ListProjectsReply { projects, usage }))
    }

    async fn delete_project(
        &self,
        request: Request<v1::DeleteProjectRequest>,
    ) -> Result<Response<v1::DeleteProjectReply>, Status> {
        let caller = Caller::of(&request);
        let name = request.into_inner().name;
        deletion::delete(&self.context, &caller, name).await?;
        Ok(Response::new(v1::DeleteProjectReply {}))
    }

    async fn share_view(
        &self,
        request: Request<v1::ShareViewRequest>,
    ) -> Result<Response<v1::Share>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let share = required(request.share, "share").map_err(Failure::from)?;
        let share = shares::set(&self.context, &caller, &visibility, share, request.force).await?;
        Ok(Response::new(share))
    }

    async fn list_shares(
        &self,
        request: Request<v1::ListSharesRequest>,
    ) -> Result<Response<v1::ListSharesReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let shares = shares::list(&self.context, &caller, &visibility, request.count_dependents).await;
        Ok(Response::new(v1::ListSharesReply { shares }))
    }
}

/// Puts the entities that name no namespace into that of their project, which may be among the `declared` ones.
pub(crate) fn fill_namespaces(rules: &Rules, declared: &[v1::Project], entities: &mut [v1::Entity]) {
    for entity in entities.iter_mut().filter(|entity| entity.namespace.is_empty()) {
        let project = project_of(&entity.name);
        let planned = declared
            .iter()
            .find(|it| it.name == project)
            .map(|it| &it.namespace);
        let namespace = rules.project(project).map(|it| &it.namespace).or(planned);
        entity.namespace = namespace.cloned().unwrap_or_default();
    }
}
