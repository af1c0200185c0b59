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

use crate::rehearsal;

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
        let sound = commands.iter().flatten().cloned().collect();
        let mut judged = rehearsal::refusals(&self.context, &caller, sound)
            .await?
            .into_iter();
        let refusals = commands.into_iter().map(|command| match command {
            Ok(_) => judged
                .next()
                .flatten()
                .map(|refusal| refusal.to_string())
                .unwrap_or_default(),
            Err(fault) => Failure::from(fault).to_string(),
        });
        let refusals = refusals.collect();
        Ok(Response::new(v1::CheckDefinitionsReply { refusals }))
    }
}

type Converted = Result<Command, InvalidField>;

/// The command for each definition, in the order of the request's fields.
fn commands(request: v1::CheckDefinitionsRequest) -> Vec<Converted> {
    let monitors = request.monitors.into_iter();
    let mut commands: Vec<Converted> = request.namespaces.into_iter().map(namespace).collect();
    commands.extend(each(request.entities, Command::PutEntity));
    commands.extend(each(request.views, Command::PutView));
    commands.extend(each(request.services, Command::PutService));
    commands.extend(each(request.pipelines, pipeline));
    commands.extend(each(request.deployments, Command::PutDeployment));
    commands.extend(monitors.map(|monitor| Ok(Command::PutMonitor(monitor.into()))));
    commands.extend(each(request.alert_rules, |rule| {
        Command::Alert(AlertCommand::Put(rule))
    }));
    commands.extend(each(request.roles, |role| {
        Command::Access(AccessCommand::PutRole(role))
    }));
    commands.extend(each(request.bindings, |binding| {
        Command::Access(AccessCommand::PutBinding(binding))
    }));
    commands
}

fn each<W, D>(given: Vec<W>, command: fn(D) -> Command) -> impl Iterator<Item = Converted>
where
    D: TryFrom<W, Error = InvalidField>,
{
    given.into_iter().map(move |wire| D::try_from(wire).map(command))
}

fn namespace(request: v1::PutNamespaceRequest) -> Converted {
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
