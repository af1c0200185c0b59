//! The record that a command targets, which audit records and dry runs compare before and after it.

use crate::access::AccessCommand;
use crate::access::project::ProjectCommand;
use crate::catalog::Removable;
use crate::command::Command;
use crate::governance::erasure::Erasure;
use crate::governance::lifecycle::LifecycleCommand;
use crate::key::Key;
use crate::machine::output::CommandOutput;
use crate::registry::tracking::{RunPart, RunSpec, TrackingCommand};
use crate::serving::approval::ApprovalCommand;

/// The key of the record that a user command targets, if any.
pub fn target_key(command: &Command, output: &CommandOutput) -> Option<Key> {
    Some(match command {
        Command::InitCluster { .. } | Command::RegisterNode(_) | Command::RaiseVersion => Key::Cluster,
        Command::SetReplicationFactor(_) | Command::Backup(_) | Command::Recover(_) => Key::Cluster,
        Command::Protect(command) => Key::Model(command.model.clone()),
        Command::UpdateNode(node, _) | Command::SetNodeState(node, _) => Key::Node(*node),
        Command::ReplaceNode(former, _) => Key::Node(*former),
        Command::SetPlacement { group, .. } | Command::FoundGroup { group, .. } => Key::Placement(*group),
        Command::PutNamespace { name, .. } => Key::Namespace(name.clone()),
        Command::PutEntity(entity) => Key::Entity(entity.name.clone()),
        Command::PutView(view) => Key::View(view.name.clone()),
        Command::ActivateView { name, .. } => Key::View(name.clone()),
        Command::PutService(service) => Key::Service(service.name.clone()),
        Command::PutDeployment(deployment) => Key::Deployment(deployment.name.clone()),
        Command::PlaceDeployment { name, .. } => Key::Deployment(name.clone()),
        Command::Rollout(name, _) | Command::Scale(name, _) => Key::Deployment(name.clone()),
        Command::Approval(ApprovalCommand::Approve(name, _) | ApprovalCommand::ApproveReplayed(name, ..)) => {
            Key::Deployment(name.clone())
        }
        Command::PutMonitor(monitor) => Key::Monitor(monitor.name.clone()),
        Command::PutPipeline(pipeline) => Key::Pipeline(pipeline.name.clone()),
        Command::Remove(kind, name) => removed_key(*kind, name.clone()),
        Command::CreateModel { name, .. } => Key::Model(name.clone()),
        Command::CreateVersion { model, .. } => Key::ModelVersion(model.clone(), number_of(output)?),
        Command::SetAlias { model, alias, .. } => Key::Alias(model.clone(), alias.clone()),
        Command::PutDataset(manifest) => Key::Dataset(manifest.spec.name.clone(), number_of(output)?),
        Command::SubmitJob { id, .. }
        | Command::ClaimJob { id, .. }
        | Command::AdvanceJob { id, .. }
        | Command::FinishJob { id, .. }
        | Command::FailJob { id, .. }
        | Command::CancelJob { id } => Key::Job(id.clone()),
        Command::StartPipeline { pipeline: it, .. } => Key::PipelineRun(it.name.clone(), number_of(output)?),
        Command::AdvancePipeline { name, number, .. } => Key::PipelineRun(name.clone(), *number),
        Command::RegisterBuild(build) => Key::Job(build.id.clone()),
        Command::FinishPrediction(prediction) => Key::Job(prediction.id.clone()),
        Command::FinishGate(gate) => Key::PipelineRun(gate.name.clone(), gate.number),
        Command::Access(command) => return access_target_key(command),
        Command::Alert(command) => Key::AlertRule(command.rule()?.clone()),
        Command::Source(command) => Key::Source(command.name().clone()),
        Command::Load(command) => Key::View(command.view()?.clone()),
        Command::Track(command) => return tracking_target_key(command, output),
        Command::Note(change) => Key::Notes(change.model.clone(), change.version),
        Command::Erase(Erasure::Dataset { name, version }) => Key::Dataset(name.clone(), *version),
        Command::Erase(Erasure::Rewrite { name, versions }) => {
            Key::Dataset(name.clone(), versions.last()?.rewritten?.from)
        }
        Command::Erase(Erasure::Job { id }) => Key::Job(id.clone()),
        Command::Lifecycle(command) => return lifecycle_target_key(command),
        Command::Owner(command) => return command.key(),
        Command::Split(_) => Key::SlotTable,
        Command::Project(command) => project_target_key(command),
        Command::Suppress(_) => Key::SuppressionList,
        Command::InstallSchema(_)
        | Command::Approval(_)
        | Command::PushRows { .. }
        | Command::PushTraced(_)
        | Command::PushColumns(_)
        | Command::Combine(_)
        | Command::UpdateLetters(_)
        | Command::Stream(_)
        | Command::FlushDrift { .. }
        | Command::ReportDrift { .. }
        | Command::ScorePairs(_)
        | Command::RecordLabels { .. }
        | Command::SubmitLabels(_)
        | Command::Log(_)
        | Command::KeepReceipt(_)
        | Command::ClaimSequence(_)
        | Command::Observe(_)
        | Command::Skip(_)
        | Command::Fence(_)
        | Command::Erase(_) => return None,
    })
}

fn lifecycle_target_key(command: &LifecycleCommand) -> Option<Key> {
    match command {
        LifecycleCommand::RecordExport(output, _) => Some(output.key()),
        LifecycleCommand::Delete(object) => object.key(),
        LifecycleCommand::ClearDropped(view) => Some(Key::View(view.clone())),
        LifecycleCommand::Pin(_)
        | LifecycleCommand::Apply(_)
        | LifecycleCommand::Backfill(..)
        | LifecycleCommand::ReportBackfill { .. }
        | LifecycleCommand::CountBackfill { .. }
        | LifecycleCommand::Purged(_) => None,
    }
}

const fn removed_key(kind: Removable, name: String) -> Key {
    match kind {
        Removable::Service => Key::Service(name),
        Removable::Deployment => Key::Deployment(name),
        Removable::Monitor => Key::Monitor(name),
        Removable::Pipeline => Key::Pipeline(name),
    }
}

const fn number_of(output: &CommandOutput) -> Option<u64> {
    match output {
        CommandOutput::Number(number) => Some(*number),
        _ => None,
    }
}

fn tracking_target_key(command: &TrackingCommand, output: &CommandOutput) -> Option<Key> {
    match command {
        TrackingCommand::CreateExperiment { .. } => number_of(output).map(Key::Experiment),
        TrackingCommand::ChangeExperiment(id, _) => Some(Key::Experiment(*id)),
        TrackingCommand::CreateRun(RunSpec { id, .. }) | TrackingCommand::ChangeRun(id, _) => {
            Some(Key::Run(id.clone(), RunPart::Head))
        }
    }
}

fn access_target_key(command: &AccessCommand) -> Option<Key> {
    Some(match command {
        AccessCommand::PutRole(role) => Key::Role(role.name.clone()),
        AccessCommand::RemoveRole(name) => Key::Role(name.clone()),
        AccessCommand::PutBinding(binding) | AccessCommand::PutProjectBinding(binding) => {
            Key::RoleBinding(binding.name.clone())
        }
        AccessCommand::RemoveBinding(name) | AccessCommand::RemoveProjectBinding(_, name) => {
            Key::RoleBinding(name.clone())
        }
        AccessCommand::CreateToken(spec) => Key::Token(spec.name.clone()),
        AccessCommand::RevokeToken(name) | AccessCommand::SpendToken(name) => Key::Token(name.clone()),
        AccessCommand::Configure(_) => Key::AccessSettings,
        AccessCommand::NoteUses(_) => return None,
    })
}

/// The key of the record that a command changes.
fn project_target_key(command: &ProjectCommand) -> Key {
    match command {
        ProjectCommand::Put(project) => Key::Project(project.name.clone()),
        ProjectCommand::Delete(name) => Key::Project(name.clone()),
        ProjectCommand::Share(view, _) | ProjectCommand::Revoke(view, _) => Key::Share(view.clone()),
        ProjectCommand::RecordUsage(_) => Key::Usage(String::new()),
    }
}
