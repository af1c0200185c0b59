//! The gRPC service `covey.v1.Definitions`: turns definitions into the commands that would apply them.

use covey_proto::convert::InvalidField;
use covey_proto::convert::cluster::policy;
use covey_proto::v1;
use covey_proto::v1::definitions_server::Definitions;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Command;
use covey_state::access::{ADMIN, AccessCommand};
use covey_state::alerting::AlertCommand;
use covey_state::pipeline::Pipeline;
use tonic::{Request, Response, Status};

use crate::dry_run;

/// The implementation of the service.
pub struct DefinitionsApi {
    context: Context,
}

impl DefinitionsApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }
}

#[tonic::async_trait]
impl Definitions for DefinitionsApi {
    async fn check_definitions(
        &self,
        request: Request<v1::CheckDefinitionsRequest>,
    ) -> Result<Response<v1::CheckDefinitionsReply>, Status> {
        let caller = Caller::of(&request);
        let commands = commands(request.into_inner());
        let valid = commands.iter().flatten().cloned().collect();
        let mut results = dry_run::validate(&self.context, &caller, valid)
            .await?
            .into_iter();
        let refusals = commands.into_iter().map(|command| match command {
            Ok(_) => results
                .next()
                .flatten()
                .map(|rejection| rejection.to_string())
                .unwrap_or_default(),
            Err(error) => Failure::from(error).to_string(),
        });
        let refusals = refusals.collect();
        Ok(Response::new(v1::CheckDefinitionsReply { refusals }))
    }
}

type CommandResult = Result<Command, InvalidField>;

/// The command for each definition, in the order of the request's fields.
fn commands(request: v1::CheckDefinitionsRequest) -> Vec<CommandResult> {
    let monitors = request.monitors.into_iter();
    let mut commands: Vec<CommandResult> = request.namespaces.into_iter().map(namespace).collect();
    commands.extend(convert_each(request.entities, Command::PutEntity));
    commands.extend(convert_each(request.views, Command::PutView));
    commands.extend(convert_each(request.services, Command::PutService));
    commands.extend(convert_each(request.pipelines, pipeline));
    commands.extend(convert_each(request.deployments, Command::PutDeployment));
    commands.extend(monitors.map(|monitor| Ok(Command::PutMonitor(monitor.into()))));
    commands.extend(convert_each(request.alert_rules, |rule| {
        Command::Alert(AlertCommand::Put(rule))
    }));
    commands.extend(convert_each(request.roles, |role| {
        Command::Access(AccessCommand::PutRole(role))
    }));
    commands.extend(convert_each(request.bindings, |binding| {
        Command::Access(AccessCommand::PutBinding(binding))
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
    })
}

/// A custom job without a role gets one from the user who applies it.
fn pipeline(mut pipeline: Pipeline) -> Command {
    if let Some(program) = pipeline.run.as_mut().filter(|program| program.role.is_empty()) {
        ADMIN.clone_into(&mut program.role);
    }
    Command::PutPipeline(pipeline)
}
