//! Names what a command does, and to which object, for its audit record.
//!
//! The proposing node puts the result into the log entry, so renaming an operation does not affect replay. An operation has the name
//! of its RPC where there is one, so that a change and a denied attempt at it match the same filter.

use super::Operation;
use crate::access::Action::{Alter, Join, Read, Write};
use crate::access::project::ProjectCommand;
use crate::access::{AccessCommand, Action, Object, ObjectKind, OwnerCommand, WorkKind};
use crate::catalog::Removable;
use crate::catalog::load::LoadCommand;
use crate::command::Command;
use crate::governance::lifecycle::{Deletion, LifecycleCommand};
use crate::monitoring::alerting::AlertCommand;
use crate::registry::output_files::OutputId;
use crate::registry::tracking::{ExperimentChange, RunChange, TrackingCommand};
use crate::registry::{ProtectionCommand, ProtectionStep};
use crate::rows::source::SourceCommand;
use crate::rows::suppression::SuppressionCommand;
use crate::serving::approval::ApprovalCommand;
use crate::serving::rollout::RolloutChange;
use crate::topology::backup::BackupCommand;
use crate::topology::recovery::RecoveryCommand;
use crate::topology::split::SplitCommand;

/// The audited effect of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// The operation.
    pub operation: Operation,
    /// The action that it amounts to.
    pub action: Action,
    /// Its object; `None` if the command has only an ID, so that the request must supply the name.
    pub object: Option<Object>,
}

impl Effect {
    fn new(action: Action, operation: &str) -> Self {
        Self {
            operation: Operation::new(operation, ""),
            action,
            object: None,
        }
    }

    fn on(self, kind: ObjectKind, name: &str) -> Self {
        let object = Some(Object::named(kind, name));
        Self { object, ..self }
    }

    fn on_all(self, kind: ObjectKind) -> Self {
        let object = Some(Object::all(kind));
        Self { object, ..self }
    }

    /// Names an object that has no kind of its own, such as `access/token:ci`.
    fn on_part(self, kind: ObjectKind, part: &str, name: impl std::fmt::Display) -> Self {
        self.on(kind, &format!("{part}:{name}"))
    }

    fn detail(self, detail: impl AsRef<str>) -> Self {
        let operation = Operation::new(&self.operation.name, detail.as_ref());
        Self { operation, ..self }
    }
}

impl Command {
    /// What the command does. `None` for the internal steps of an operation, which are recorded by the request's permission if a
    /// client causes them.
    pub fn effect(&self) -> Option<Effect> {
        match self {
            Self::Access(command) => access(command),
            Self::Alert(command) => alert(command),
            Self::Backup(command) => Some(backup(command)),
            Self::Lifecycle(command) => lifecycle(command),
            Self::Owner(command) => Some(owner(command)),
            Self::Project(command) => project(command),
            Self::Protect(command) => Some(protection(command)),
            Self::Track(command) => Some(tracking(command)),
            other => features(other)
                .or_else(|| models(other))
                .or_else(|| serving(other))
                .or_else(|| cluster(other)),
        }
    }
}

fn alter(operation: &str) -> Effect {
    Effect::new(Alter, operation)
}

fn write(operation: &str) -> Effect {
    Effect::new(Write, operation)
}

fn version_or_all(version: Option<u64>) -> String {
    version.map_or_else(String::new, |number| format!("version {number}"))
}

fn project(command: &ProjectCommand) -> Option<Effect> {
    Some(match command {
        ProjectCommand::RecordUsage(_) => return None,
        ProjectCommand::Put(project) => alter("apply project").on(ObjectKind::Project, &project.name),
        ProjectCommand::Delete(name) => alter("delete project").on(ObjectKind::Project, name),
        ProjectCommand::Share(view, projects) => {
            let names: Vec<&str> = projects.iter().map(String::as_str).collect();
            let detail = format!("with [{}]", names.join(", "));
            alter("share view").on(ObjectKind::View, view).detail(detail)
        }
        ProjectCommand::Revoke(view, projects) => {
            let names: Vec<&str> = projects.iter().map(String::as_str).collect();
            let detail = format!("forced; still shared with [{}]", names.join(", "));
            alter("revoke share").on(ObjectKind::View, view).detail(detail)
        }
    })
}

fn features(command: &Command) -> Option<Effect> {
    use ObjectKind::{Cluster, Entity, Service, View};
    Some(match command {
        Command::PushRows { .. } | Command::PushColumns(_) | Command::PushTraced(_) => write("push"),
        Command::PutEntity(entity) => alter("apply entity").on(Entity, &entity.name),
        Command::PutView(view) => alter("apply view").on(View, &view.name),
        Command::InstallSchema(view) => alter("install view").on(View, &view.definition.name),
        Command::ActivateView { name, .. } => alter("activate view").on(View, name),
        Command::PutService(service) => alter("apply service").on(Service, &service.name),
        Command::Remove(Removable::Service, name) => alter("remove service").on(Service, name),
        Command::UpdateLetters(_) => alter("update dead letters"),
        Command::Load(LoadCommand::Begin(view)) => alter("begin load").on(View, view),
        Command::Load(LoadCommand::Switch(view, ..)) => alter("end load").on(View, view),
        Command::Load(LoadCommand::Abandon(view, _)) => alter("abandon load").on(View, view),
        Command::Source(SourceCommand::Put(source)) => alter("apply source")
            .on_part(Cluster, "source", &source.name)
            .detail(format!("into view {}", source.view)),
        Command::Source(SourceCommand::Remove(name)) => {
            alter("remove source").on_part(Cluster, "source", name)
        }
        Command::Erase(_) => alter("erase entities"),
        Command::Suppress(SuppressionCommand::Import(..)) => alter("import suppression list"),
        Command::Suppress(_) => alter("update suppression list"),
        _ => return None,
    })
}

fn models(command: &Command) -> Option<Effect> {
    use ObjectKind::{Dataset, Job, Model, Pipeline};
    Some(match command {
        Command::CreateModel { name, .. } => write("create model").on(Model, name),
        Command::CreateVersion { model, .. } => write("create version").on(Model, model),
        Command::SetAlias {
            model,
            alias,
            version,
            ..
        } => alter("set alias")
            .on(Model, model)
            .detail(alias_move(alias, *version)),
        Command::Note(change) => write("update notes")
            .on(Model, &change.model)
            .detail(version_or_all(Some(change.version).filter(|number| *number > 0))),
        Command::PutDataset(manifest) => write("register dataset").on(Dataset, &manifest.spec.name),
        Command::RegisterBuild(build) => write("register dataset").on(Dataset, &build.manifest.spec.name),
        Command::SubmitJob { id, spec } => match &spec.build {
            Some(build) => write("build dataset")
                .on(Dataset, &build.spec.name)
                .detail(format!("job {id}")),
            None => write("submit job").on(Job, id),
        },
        Command::CancelJob { id } => alter("cancel job").on(Job, id),
        Command::PutPipeline(pipeline) => alter("apply pipeline").on(Pipeline, &pipeline.name),
        Command::Remove(Removable::Pipeline, name) => alter("remove pipeline").on(Pipeline, name),
        Command::StartPipeline { pipeline, .. } => write("start pipeline").on(Pipeline, &pipeline.name),
        _ => return None,
    })
}

fn alias_move(alias: &str, version: Option<u64>) -> String {
    match version {
        Some(number) => format!("{alias} to version {number}"),
        None => format!("{alias} removed"),
    }
}

fn protection(command: &ProtectionCommand) -> Effect {
    let effect = match command.step {
        ProtectionStep::Protect => alter("protect alias").detail(&command.alias),
        ProtectionStep::Unprotect => alter("unprotect alias").detail(&command.alias),
        ProtectionStep::Approve(version) => {
            alter("approve alias").detail(alias_move(&command.alias, version))
        }
    };
    effect.on(ObjectKind::Model, &command.model)
}

fn serving(command: &Command) -> Option<Effect> {
    use ObjectKind::Deployment;
    Some(match command {
        Command::PutDeployment(spec) => {
            alter("apply deployment")
                .on(Deployment, &spec.name)
                .detail(match &spec.rollout {
                    Some(rollout) => {
                        format!("{} with a {}-step rollout", spec.primary(), rollout.steps.len())
                    }
                    None => spec.primary().to_string(),
                })
        }
        Command::Remove(Removable::Deployment, name) => alter("remove deployment").on(Deployment, name),
        Command::Rollout(name, RolloutChange::Revert { to, .. }) => alter("roll back")
            .on(Deployment, name)
            .detail(format!("to version {to}")),
        Command::Rollout(name, RolloutChange::Steer { order, .. }) => {
            alter("steer rollout").on(Deployment, name).detail(order.name())
        }
        Command::Approval(ApprovalCommand::Approve(name, change)) => alter("approve deployment")
            .on(Deployment, name)
            .detail(change.summary()),
        Command::PutMonitor(monitor) => alter("apply monitor")
            .on(Deployment, &monitor.deployment)
            .detail(&monitor.name),
        Command::Remove(Removable::Monitor, name) => alter("remove monitor").detail(name),
        Command::RecordLabels { deployment, .. } => write("record labels").on(Deployment, deployment),
        Command::SubmitLabels(batch) => write("record labels").on(Deployment, &batch.deployment),
        _ => return None,
    })
}

fn cluster(command: &Command) -> Option<Effect> {
    use ObjectKind::{Cluster, Namespace};
    Some(match command {
        Command::RegisterNode(spec) => Effect::new(Join, "join").on_all(Cluster).detail(&spec.peer_addr),
        Command::SetNodeState(node, state) => alter("set node state")
            .on_part(Cluster, "node", node)
            .detail(state.to_string()),
        Command::SetPlacement { group, .. } => alter("set placement").on_part(Cluster, "group", group),
        Command::PutNamespace { name, regions, .. } => {
            alter("put namespace").on(Namespace, name).detail(match regions {
                Some(regions) if regions.is_anywhere() => "not restricted to regions".to_owned(),
                Some(regions) => format!("restricted to {regions}"),
                None => String::new(),
            })
        }
        Command::RaiseVersion => alter("finalize upgrade").on_all(Cluster),
        Command::SetReplicationFactor(factor) => alter("set replication factor")
            .on_all(Cluster)
            .detail(factor.to_string()),
        Command::Recover(command) => recovery(command)?.on_all(Cluster),
        Command::Fence(true) => alter("set fence").on_all(Cluster),
        Command::Fence(false) => alter("lift fence").on_all(Cluster),
        Command::Split(SplitCommand::SetAuto(..)) => alter("set auto split"),
        Command::Split(SplitCommand::SetTarget(..)) => alter("split namespace"),
        Command::Split(_) => alter("split group"),
        _ => return None,
    })
}

fn recovery(command: &RecoveryCommand) -> Option<Effect> {
    let RecoveryCommand::Begin(loss) = command else {
        return None;
    };
    let groups: Vec<String> = loss.groups.keys().map(ToString::to_string).collect();
    let nodes: Vec<String> = loss.nodes.iter().map(ToString::to_string).collect();
    let detail = format!("[{}] without nodes [{}]", groups.join(", "), nodes.join(", "));
    Some(alter("recover groups").detail(detail))
}

fn in_project(project: Option<&str>) -> String {
    project.map_or_else(String::new, |project| format!(" in project {project}"))
}

fn access(command: &AccessCommand) -> Option<Effect> {
    let on =
        |operation: &str, part: &str, name: &str| alter(operation).on_part(ObjectKind::Access, part, name);
    Some(match command {
        AccessCommand::PutRole(role) => on("apply role", "role", &role.name),
        AccessCommand::RemoveRole(name) => on("remove role", "role", name),
        AccessCommand::PutBinding(binding) | AccessCommand::PutProjectBinding(binding) => {
            let subjects: Vec<String> = binding.subjects.iter().map(ToString::to_string).collect();
            let detail = format!(
                "role {}{} for {}",
                binding.role,
                in_project(binding.project.as_deref()),
                subjects.join(", ")
            );
            on("apply role binding", "binding", &binding.name).detail(detail)
        }
        AccessCommand::RemoveBinding(name) | AccessCommand::RemoveProjectBinding(_, name) => {
            on("remove role binding", "binding", name)
        }
        AccessCommand::CreateToken(spec) => on("create token", "token", &spec.name).detail(format!(
            "role {}{}",
            spec.role,
            in_project(spec.project.as_deref())
        )),
        AccessCommand::RevokeToken(name) => on("revoke token", "token", name),
        AccessCommand::Configure(settings) => {
            let state = if settings.authentication { "on" } else { "off" };
            let retention = crate::time_span::format_time_span(settings.audit_kept_micros);
            alter("set access settings")
                .on_all(ObjectKind::Access)
                .detail(format!("authentication {state}, audit retention {retention}"))
        }
        _ => return None,
    })
}

fn owner(command: &OwnerCommand) -> Effect {
    match command {
        OwnerCommand::TransferTokens(job, to) => alter("transfer job tokens")
            .on(ObjectKind::Job, job)
            .detail(format!("to {to}")),
        OwnerCommand::Transfer { kind, name, from, to } => {
            let from = from
                .as_ref()
                .map_or_else(|| "no owner".to_owned(), ToString::to_string);
            let effect = alter("transfer owner").detail(format!("from {from} to {to}"));
            match kind {
                WorkKind::Pipeline => effect.on(ObjectKind::Pipeline, name),
                WorkKind::Job => effect.on(ObjectKind::Job, name),
                WorkKind::Deployment => effect.on(ObjectKind::Deployment, name),
                WorkKind::Source | WorkKind::BackupSchedule => {
                    effect.on_part(ObjectKind::Cluster, kind.name(), name)
                }
            }
        }
    }
}

fn alert(command: &AlertCommand) -> Option<Effect> {
    let on = |operation: &str, name: &str| alter(operation).on_part(ObjectKind::Cluster, "alert-rule", name);
    Some(match command {
        AlertCommand::Put(rule) => on("apply alert rule", &rule.name),
        AlertCommand::Remove(name) => on("remove alert rule", name),
        AlertCommand::Silence(name, _) => on("silence alert rule", name),
        AlertCommand::RecoveryPoint(..) => alter("report recovery point"),
        _ => return None,
    })
}

fn backup(command: &BackupCommand) -> Effect {
    let (effect, schedule) = match command {
        BackupCommand::Put(spec) => (alter("put backup schedule"), &spec.name),
        BackupCommand::Remove(name) => (alter("remove backup schedule"), name),
        BackupCommand::Request(name) => (alter("run backup schedule"), name),
        BackupCommand::Begin(name, _) => (Effect::new(Read, "backup"), name),
        BackupCommand::Finish(name, _, result) => {
            let backup = result.published.as_ref().map_or("failed", |it| it.name.as_str());
            (Effect::new(Read, "end backup").detail(backup), name)
        }
    };
    effect.on_part(ObjectKind::Cluster, "backup-schedule", schedule)
}

fn lifecycle(command: &LifecycleCommand) -> Option<Effect> {
    use ObjectKind::{Dataset, Entity, Job, Model, Namespace, Service, View};
    Some(match command {
        LifecycleCommand::Pin(service) => Effect::new(Read, "pin service").on(Service, service),
        // The state machine writes one record for each object.
        LifecycleCommand::Apply(_) => alter("apply catalog"),
        LifecycleCommand::Delete(Deletion::Namespace(name)) => alter("delete namespace").on(Namespace, name),
        LifecycleCommand::Delete(Deletion::Entity(name)) => alter("delete entity").on(Entity, name),
        LifecycleCommand::Delete(Deletion::View(name)) => alter("delete view").on(View, name),
        LifecycleCommand::Delete(Deletion::Dataset(name, version)) => alter("delete dataset")
            .on(Dataset, name)
            .detail(version_or_all(*version)),
        LifecycleCommand::Delete(Deletion::Model(name, version)) => alter("delete model")
            .on(Model, name)
            .detail(version_or_all(*version)),
        LifecycleCommand::ClearDropped(view) => alter("clear dropped features").on(View, view),
        LifecycleCommand::RecordExport(output, location) => {
            let kind = match output {
                OutputId::Dataset(..) => Dataset,
                OutputId::Job(_) => Job,
            };
            Effect::new(Read, "export")
                .on(kind, output.name())
                .detail(location)
        }
        _ => return None,
    })
}

fn tracking(command: &TrackingCommand) -> Effect {
    match command {
        TrackingCommand::CreateExperiment { name, .. } => {
            write("create experiment").on(ObjectKind::Experiment, name)
        }
        TrackingCommand::ChangeExperiment(_, change) => match change {
            ExperimentChange::Rename(name) => alter("rename experiment").detail(format!("to {name}")),
            ExperimentChange::SetTag(..) => write("change experiment"),
            ExperimentChange::Delete => alter("delete experiment"),
            ExperimentChange::Restore => alter("restore experiment"),
        },
        TrackingCommand::CreateRun(spec) => write("create run").detail(&spec.id),
        TrackingCommand::ChangeRun(run, change) => match change {
            // These two are aggregated over all runs.
            RunChange::Log(_) => write("log batch"),
            RunChange::PutFile(..) => write("put run file"),
            RunChange::Update(_) | RunChange::RemoveTag(_) | RunChange::Link(_) => {
                write("change run").detail(run)
            }
            RunChange::RemoveFile(_) => alter("remove run file").detail(run),
            RunChange::Delete => alter("delete run").detail(run),
            RunChange::Restore => alter("restore run").detail(run),
        },
    }
}
