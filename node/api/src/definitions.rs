//! The gRPC service `covey.v1.Definitions`: parsing, planning and applying, impact analysis, lineage and deletion.

use axum::Router;
use covey_auth::Visibility;
use covey_auth::work::ChangeAccess;
use covey_http::admission::Guard;
use covey_proto::convert::InvalidField;
use covey_proto::convert::cluster::policy;
use covey_proto::v1;
use covey_proto::v1::definitions_server::Definitions;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Command;
use covey_state::access::{ADMIN, AccessCommand, Action, RoleBinding};
use covey_state::governance::lifecycle::Deletion;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::monitoring::alerting::AlertCommand;
use tonic::{Request, Response, Status};

use crate::delegation;
use crate::dependencies::{self, Dependencies};
use crate::dry_run::{self, DryRun, Mode};
use crate::impact::{Impact, may_discard_data};
use crate::projects::fill_namespaces;
use crate::settings::Audit;

type DeleteResult = Result<Response<v1::DeleteReply>, Status>;

/// The implementation of the service.
pub struct DefinitionsApi {
    context: Context,
    /// The services that planning and applying call, behind admission control.
    api: Router,
}

impl DefinitionsApi {
    /// The service of a running node.
    pub fn new(context: Context, api: Router) -> Self {
        Self { context, api }
    }

    /// Plans the definitions. The dependency graph is read only if a command satisfies `needs_graph`.
    async fn plan(
        &self,
        request: Request<v1::CheckDefinitionsRequest>,
        needs_graph: &(dyn Fn(&Command) -> bool + Sync),
    ) -> Result<(Vec<v1::PlannedChange>, DryRun), Failure> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let mut request = request.into_inner();
        fill_namespaces(visibility.rules(), &request.projects, &mut request.entities);
        let mode = if request.atomic { Mode::Atomic } else { Mode::Sequential };
        let catalog = self.context.control.current();
        let bindings = std::mem::take(&mut request.bindings);
        let mut commands = commands(request, catalog.version());
        commands.extend(self.binding_commands(&caller, &visibility, bindings).await?);
        for command in &mut commands {
            if let Ok(Command::PutPipeline(pipeline)) = command {
                self.context.assign_pipeline_owner(&caller, &catalog, pipeline);
                if let Err(failure) = covey_training::pipelines::prepare(&self.context, pipeline) {
                    *command = Err(InvalidField::new("pipeline", failure.to_string()));
                }
            }
        }
        let valid: Vec<Command> = commands.iter().flatten().cloned().collect();
        let dependencies = if valid.iter().any(needs_graph) {
            Dependencies::read(&self.context, &caller).await?
        } else {
            Dependencies::default()
        };
        let run = dry_run::run(&self.context, &caller, valid, mode).await?;
        let impact = Impact {
            run: &run,
            dependencies,
        };
        let mut edits = run.edits.iter();
        let changes = commands.into_iter().map(|command| {
            command.map_err(|error| Failure::from(error).to_string())?;
            let edit = edits.next().expect("every valid command has an edit");
            impact
                .describe(edit.as_ref().map_err(ToString::to_string)?, &visibility)
                .map_err(|rejection| rejection.to_string())
        });
        let changes = changes
            .map(|change| {
                change.unwrap_or_else(|rejection: String| v1::PlannedChange {
                    rejection: visibility.conceal(&rejection),
                    ..Default::default()
                })
            })
            .collect();
        Ok((changes, run))
    }

    /// The command for each binding, which depends on whether the caller manages the cluster or a project.
    async fn binding_commands(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        bindings: Vec<v1::RoleBinding>,
    ) -> Result<Vec<CommandResult>, Failure> {
        if bindings.is_empty() {
            return Ok(Vec::new());
        }
        visibility.require_some_bindings(Action::Describe)?;
        let stored = covey_auth::bindings(&self.context, caller).await?;
        let command = |wire: v1::RoleBinding| -> CommandResult {
            let planned = visibility.plan_binding(&stored, RoleBinding::try_from(wire)?);
            planned
                .map(Command::Access)
                .map_err(|failure| InvalidField::new("binding", failure.to_string()))
        };
        Ok(bindings.into_iter().map(command).collect())
    }

    async fn delete<T>(&self, request: Request<T>, object: fn(T) -> Deletion) -> DeleteResult {
        let caller = Caller::of(&request);
        dependencies::delete(&self.context, &caller, object(request.into_inner())).await?;
        Ok(Response::new(v1::DeleteReply {}))
    }
}

impl Definitions for DefinitionsApi {
    async fn parse_documents(
        &self,
        request: Request<v1::ParseDocumentsRequest>,
    ) -> Result<Response<v1::ParseDocumentsReply>, Status> {
        let request = request.into_inner();
        self.context
            .compute
            .run(move || covey_definitions::parse_documents(&request))
            .await
            .map(Response::new)
    }

    async fn plan_apply(
        &self,
        request: Request<v1::ApplyRequest>,
    ) -> Result<Response<v1::PlanApplyReply>, Status> {
        let (client, _) = delegation::client(&self.api, &request);
        covey_definitions::plan(&client, request.get_ref())
            .await
            .map(Response::new)
            .map_err(delegation::passed_on)
    }

    async fn apply(&self, request: Request<v1::ApplyRequest>) -> Result<Response<v1::ApplyReply>, Status> {
        let (client, deadline) = delegation::client(&self.api, &request);
        covey_definitions::apply(&client, request.get_ref(), deadline)
            .await
            .map(Response::new)
            .map_err(delegation::passed_on)
    }

    async fn check_definitions(
        &self,
        request: Request<v1::CheckDefinitionsRequest>,
    ) -> Result<Response<v1::CheckDefinitionsReply>, Status> {
        let catalog = self.context.control.current();
        let needs_graph =
            |command: &Command| matches!(command, Command::PutView(view) if may_discard_data(&catalog, view));
        let refusals = self
            .plan(request, &needs_graph)
            .await?
            .0
            .into_iter()
            .map(|change| change.rejection)
            .collect();
        Ok(Response::new(v1::CheckDefinitionsReply { refusals }))
    }

    async fn plan_definitions(
        &self,
        request: Request<v1::CheckDefinitionsRequest>,
    ) -> Result<Response<v1::PlanDefinitionsReply>, Status> {
        let needs_graph = |command: &Command| matches!(command, Command::PutView(_) | Command::PutService(_));
        let audit = Audit::new(&self.context, &request)?;
        let (changes, run) = self.plan(request, &needs_graph).await?;
        let settings = Some(audit.planned(&run).await);
        Ok(Response::new(v1::PlanDefinitionsReply { changes, settings }))
    }

    async fn check_settings(
        &self,
        request: Request<v1::CheckSettingsRequest>,
    ) -> Result<Response<v1::SettingsReport>, Status> {
        let audit = Audit::new(&self.context, &request)?;
        Ok(Response::new(audit.applied(request.into_inner().objects).await))
    }

    async fn get_lineage(
        &self,
        request: Request<v1::GetLineageRequest>,
    ) -> Result<Response<v1::GetLineageReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let lineage =
            dependencies::lineage(&self.context, &caller, &visibility, &request.get_ref().object).await?;
        Ok(Response::new(lineage))
    }

    async fn delete_namespace(&self, request: Request<v1::DeleteRequest>) -> DeleteResult {
        self.delete(request, |it| Deletion::Namespace(it.name)).await
    }

    async fn delete_entity(&self, request: Request<v1::DeleteRequest>) -> DeleteResult {
        self.delete(request, |it| Deletion::Entity(it.name)).await
    }

    async fn delete_view(&self, request: Request<v1::DeleteRequest>) -> DeleteResult {
        self.delete(request, |it| Deletion::View(it.name)).await
    }

    async fn delete_dataset(&self, request: Request<v1::DeleteVersionedRequest>) -> DeleteResult {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        if let Some(version) = request.get_ref().version {
            ChangeAccess::new(&self.context, &caller, &visibility)
                .dataset_deletion(&request.get_ref().name, version)
                .await?;
        }
        self.delete(request, |it| Deletion::Dataset(it.name, it.version))
            .await
    }

    async fn delete_model(&self, request: Request<v1::DeleteVersionedRequest>) -> DeleteResult {
        self.delete(request, |it| Deletion::Model(it.name, it.version))
            .await
    }
}

type CommandResult = Result<Command, InvalidField>;

/// The command for each definition except bindings, in the order of the request's fields.
fn commands(
    request: v1::CheckDefinitionsRequest,
    version: covey_state::ClusterVersion,
) -> Vec<CommandResult> {
    let monitors = request.monitors.into_iter();
    let mut commands: Vec<CommandResult> = request.namespaces.into_iter().map(namespace).collect();
    commands.extend(
        request
            .projects
            .into_iter()
            .map(|it| Ok(Command::Project(it.into()))),
    );
    commands.extend(convert_each(request.entities, Command::PutEntity));
    commands.extend(convert_each(request.views, Command::PutView));
    commands.extend(
        request
            .shares
            .into_iter()
            .map(|it| Ok(Command::Project(it.into()))),
    );
    commands.extend(convert_each(request.services, Command::PutService));
    commands.extend(convert_each(request.pipelines, pipeline));
    commands.extend(convert_each(request.deployments, Command::PutDeployment));
    commands.extend(monitors.map(|monitor| {
        covey_drift::check_quality_settings(&monitor).map(|()| {
            Command::PutMonitor(covey_state::monitoring::monitor::Monitor::from(monitor).for_cluster(version))
        })
    }));
    commands.extend(convert_each(request.alert_rules, |rule| {
        Command::Alert(AlertCommand::Put(rule))
    }));
    commands.extend(convert_each(request.roles, |role| {
        Command::Access(AccessCommand::PutRole(role))
    }));
    commands
}

fn convert_each<W, D>(definitions: Vec<W>, command: fn(D) -> Command) -> impl Iterator<Item = CommandResult>
where
    D: TryFrom<W, Error = InvalidField>,
{
    definitions
        .into_iter()
        .map(move |wire| D::try_from(wire).map(command))
}

fn namespace(request: v1::PutNamespaceRequest) -> CommandResult {
    Ok(Command::PutNamespace {
        name: request.name,
        policy: policy(request.home, request.survive)?,
        groups: (request.groups > 0).then_some(request.groups),
        regions: request.regions.map(Into::into),
    })
}

/// A custom job without a role gets one from the user who applies it.
fn pipeline(mut pipeline: Pipeline) -> Command {
    if let Some(program) = pipeline.run.as_mut().filter(|program| program.role.is_empty()) {
        ADMIN.clone_into(&mut program.role);
    }
    Command::PutPipeline(pipeline)
}
