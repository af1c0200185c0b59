//! The facts about the commands that an area defines in an enum of its own. The tables are formatted manually.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::Stores::{Definitions, Files, Nothing};
use super::{Facts, INTERNAL, alias_move, definitions, facts, needs, version_or_all};
use crate::access::ObjectKind::{
    self, Cluster, Dataset, Deployment, Entity, Experiment, Job, Model, Namespace, Service, View,
};
use crate::access::project::{Project, ProjectCommand};
use crate::access::{
    AccessCommand, AccessSettings, Action, OwnerCommand, Role, RoleBinding, TokenSpec, WorkKind,
};
use crate::catalog::load::LoadCommand;
use crate::governance::audit::{Effect, alter, write};
use crate::governance::erasure;
use crate::governance::lifecycle::{Declarations, Deletion, LifecycleCommand};
use crate::governance::references::{self, Definition};
use crate::governance::stored_files::dataset_files;
use crate::machine::version::ClusterFeature::*;
use crate::monitoring::alerting::{AlertCommand, AlertRule, AlertSignal};
use crate::registry::output_files::OutputId;
use crate::registry::tracking::{ExperimentChange, RunChange, TrackingCommand};
use crate::registry::{ProtectionCommand, ProtectionStep};
use crate::rows::derivation::StreamCommand;
use crate::rows::source::{Decision, SourceCommand};
use crate::rows::suppression::SuppressionCommand;
use crate::serving::approval::{ApprovalCommand, DeploymentChange};
use crate::serving::rollout::RolloutChange;
use crate::time_span::format_time_span;
use crate::topology::backup::BackupCommand;
use crate::topology::recovery::RecoveryCommand;
use crate::topology::skip::{SkipCommand, entry_name};
use crate::topology::split::SplitCommand;

#[rustfmt::skip]
pub(super) fn access(command: &AccessCommand) -> Facts<'_> {
    let always = |effect: Option<Effect>| facts(AccessControl.since(), effect, Nothing);
    match command {
        AccessCommand::PutRole(Role { name, description: _, grants, limits: _ }) => {
            let version = needs([
                (AccessControl, true),
                (Projects, grants.iter().any(|it| it.kinds.contains(&ObjectKind::Project))),
                (ProjectRoles, grants.iter().any(|it| it.actions.contains(&Action::Erase))),
            ]);
            facts(version, on_access("apply role", "role", name), Nothing)
        }
        AccessCommand::RemoveRole(name) => always(Some(on_access("remove role", "role", name))),
        AccessCommand::PutBinding(it) => facts(needs([(AccessControl, true), (Projects, it.project.is_some())]), binding(it), Nothing),
        AccessCommand::PutProjectBinding(it) => facts(ProjectRoles.since(), binding(it), Nothing),
        AccessCommand::RemoveBinding(name) => always(Some(on_access("remove role binding", "binding", name))),
        AccessCommand::RemoveProjectBinding(_, name) => facts(ProjectRoles.since(), on_access("remove role binding", "binding", name), Nothing),
        AccessCommand::CreateToken(TokenSpec { name, role, secret: _, expires_at: _, once: _, parcel: _, job: _, project }) => {
            let effect = on_access("create token", "token", name).detail(format!("role {role}{}", in_project(project.as_deref())));
            facts(needs([(AccessControl, true), (Projects, project.is_some())]), effect, Nothing)
        }
        AccessCommand::RevokeToken(name) => always(Some(on_access("revoke token", "token", name))),
        AccessCommand::Configure(settings) => always(Some(access_settings(settings))),
        AccessCommand::SpendToken(_) | AccessCommand::NoteUses(_) => always(INTERNAL),
    }
}

fn on_access(operation: &str, part: &str, name: &str) -> Effect {
    alter(operation).on_part(ObjectKind::Access, part, name)
}

#[rustfmt::skip]
fn binding(binding: &RoleBinding) -> Effect {
    let RoleBinding { name, role, subjects, project, delegated: _ } = binding;
    let detail = format!("role {role}{} for {}", in_project(project.as_deref()), listed(subjects));
    on_access("apply role binding", "binding", name).detail(detail)
}

fn access_settings(settings: &AccessSettings) -> Effect {
    let state = if settings.authentication { "on" } else { "off" };
    let retention = format_time_span(settings.audit_kept_micros);
    let effect = alter("set access settings").on_all(ObjectKind::Access);
    effect.detail(format!("authentication {state}, audit retention {retention}"))
}

fn in_project(project: Option<&str>) -> String {
    project.map_or_else(String::new, |project| format!(" in project {project}"))
}

fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|it| it.to_string()).collect();
    items.join(", ")
}

pub(super) fn owner(command: &OwnerCommand) -> Facts<'_> {
    let effect = match command {
        OwnerCommand::TransferTokens(job, to) => alter("transfer job tokens")
            .on(Job, job)
            .detail(format!("to {to}")),
        OwnerCommand::Transfer { kind, name, from, to } => {
            let from = from
                .as_ref()
                .map_or_else(|| "no owner".to_owned(), ToString::to_string);
            let effect = alter("transfer owner").detail(format!("from {from} to {to}"));
            match kind {
                WorkKind::Pipeline => effect.on(ObjectKind::Pipeline, name),
                WorkKind::Job => effect.on(Job, name),
                WorkKind::Deployment => effect.on(Deployment, name),
                WorkKind::Source | WorkKind::BackupSchedule => effect.on_part(Cluster, kind.name(), name),
            }
        }
    };
    facts(Owners.since(), effect, Nothing)
}

#[rustfmt::skip]
pub(super) fn project(command: &ProjectCommand) -> Facts<'_> {
    let shared = |operation: &str, view: &str, how: &str, projects: &BTreeSet<String>| {
        alter(operation).on(View, view).detail(format!("{how} [{}]", listed(projects)))
    };
    match command {
        ProjectCommand::Put(project) => {
            let Project { name, description: _, namespace: _, locations: _, created_at: _, quota: _, suppression_floor: _, origins } = &**project;
            let version = needs([(Projects, true), (ProjectSuccession, !origins.is_empty())]);
            facts(version, alter("apply project").on(ObjectKind::Project, name), Nothing)
        }
        ProjectCommand::Delete(name) => facts(Projects.since(), alter("delete project").on(ObjectKind::Project, name), Nothing),
        ProjectCommand::Share(view, projects) => facts(Projects.since(), shared("share view", view, "with", projects), Nothing),
        ProjectCommand::Revoke(view, projects) => facts(ColumnGrants.since(), shared("revoke share", view, "forced; still shared with", projects), Nothing),
        ProjectCommand::RecordUsage(_) => facts(Projects.since(), INTERNAL, Nothing),
    }
}

pub(super) fn split(command: &SplitCommand) -> Facts<'_> {
    let operation = match command {
        SplitCommand::SetAuto(_, _) => "set auto split",
        SplitCommand::SetTarget(_, _) => "split namespace",
        SplitCommand::Reserve(_, _)
        | SplitCommand::Begin(_, _)
        | SplitCommand::Cut(_)
        | SplitCommand::Publish(_) => "split group",
    };
    facts(Splits.since(), alter(operation), Nothing)
}

pub(super) fn skip(command: &SkipCommand) -> Facts<'_> {
    let effect = match command {
        SkipCommand::Keep(_) => INTERNAL,
        SkipCommand::Confirm { group, index } => {
            let name = entry_name(*group, *index);
            Some(alter("skip entry").on_all(Cluster).detail(name))
        }
    };
    facts(SkippedEntries.since(), effect, Nothing)
}

pub(super) fn recovery(command: &RecoveryCommand) -> Facts<'_> {
    let effect = match command {
        RecoveryCommand::Begin(loss) => {
            let detail = format!(
                "[{}] without nodes [{}]",
                listed(loss.groups.keys()),
                listed(&loss.nodes)
            );
            Some(alter("recover groups").on_all(Cluster).detail(detail))
        }
        RecoveryCommand::Repaired(_, _) => INTERNAL,
        RecoveryCommand::Reconciled {
            stream: _,
            history: _,
            rebuilt: _,
            kept: _,
        } => return facts(StreamRecovery.since(), INTERNAL, Nothing),
    };
    facts(GroupRecovery.since(), effect, Nothing)
}

pub(super) fn backup(command: &BackupCommand) -> Facts<'_> {
    let (effect, schedule) = match command {
        BackupCommand::Put(spec) => (alter("put backup schedule"), &spec.name),
        BackupCommand::Remove(name) => (alter("remove backup schedule"), name),
        BackupCommand::Request(name) => (alter("run backup schedule"), name),
        BackupCommand::Begin(name, _) => (Effect::new(Action::Read, "backup"), name),
        BackupCommand::Finish(name, _, result) => {
            let backup = result.published.as_ref().map_or("failed", |it| it.name.as_str());
            (Effect::new(Action::Read, "end backup").detail(backup), name)
        }
    };
    let effect = effect.on_part(Cluster, "backup-schedule", schedule);
    facts(BackupSchedules.since(), effect, Nothing)
}

#[rustfmt::skip]
pub(super) fn lifecycle(command: &LifecycleCommand) -> Facts<'_> {
    let always = |effect: Effect| facts(Revisions.since(), effect, Nothing);
    match command {
        LifecycleCommand::Pin(service) => always(Effect::new(Action::Read, "pin service").on(Service, service)),
        LifecycleCommand::Apply(declared) => declarations(declared),
        LifecycleCommand::Delete(Deletion::Namespace(name)) => always(alter("delete namespace").on(Namespace, name)),
        LifecycleCommand::Delete(Deletion::Entity(name)) => always(alter("delete entity").on(Entity, name)),
        LifecycleCommand::Delete(Deletion::View(name)) => always(alter("delete view").on(View, name)),
        LifecycleCommand::Delete(Deletion::Dataset(name, version)) => always(alter("delete dataset").on(Dataset, name).detail(version_or_all(*version))),
        LifecycleCommand::Delete(Deletion::Model(name, version)) => always(alter("delete model").on(Model, name).detail(version_or_all(*version))),
        LifecycleCommand::ClearDropped(view) => facts(Reclaim.since(), alter("clear dropped features").on(View, view), Nothing),
        LifecycleCommand::RecordExport(output, location) => {
            let kind = match output { OutputId::Dataset(_, _) => Dataset, OutputId::Job(_) => Job };
            facts(OutputFiles.since(), Effect::new(Action::Read, "export").on(kind, output.name()).detail(location), Nothing)
        }
        LifecycleCommand::CountBackfill { view: _, schema_version: _, rows: _ } => facts(LeaderMaintenance.since(), INTERNAL, Nothing),
        LifecycleCommand::Backfill(_, _) | LifecycleCommand::ReportBackfill { view: _, schema_version: _, rows: _, groups: _ } | LifecycleCommand::Purged(_) =>
            facts(Revisions.since(), INTERNAL, Nothing),
    }
}

#[rustfmt::skip]
fn declarations(declared: &Declarations) -> Facts<'_> {
    let Declarations { entities, views, services, expected_version } = declared;
    let parts = entities.iter().map(definitions::entity).chain(views.iter().map(definitions::view)).chain(services.iter().map(definitions::service));
    let version = needs([(Revisions, true), (ViewPreconditions, expected_version.is_some())]);
    let named = entities.iter().map(|it| Definition::named("name", &it.name));
    let stored = named.chain(views.iter().map(references::view)).chain(services.iter().map(references::service));
    // The state machine writes one audit record for each object.
    facts(parts.map(|it| it.version).fold(version, Ord::max), alter("apply catalog"), Definitions(stored.collect()))
}

pub(super) fn load(command: &LoadCommand) -> Facts<'_> {
    let effect = match command {
        LoadCommand::Begin(view) => Some(alter("begin load").on(View, view)),
        LoadCommand::Switch(view, _, _) => Some(alter("end load").on(View, view)),
        LoadCommand::Abandon(view, _) => Some(alter("abandon load").on(View, view)),
        LoadCommand::Forget(_, _) | LoadCommand::Close(_) | LoadCommand::Clear(_, _) => INTERNAL,
        LoadCommand::Drop(_) => return facts(DroppedRows.since(), INTERNAL, Nothing),
    };
    facts(BulkLoads.since(), effect, Nothing)
}

#[rustfmt::skip]
pub(super) fn source(command: &SourceCommand) -> Facts<'_> {
    match command {
        SourceCommand::Put(source) => definitions::source(source),
        SourceCommand::Remove(name) => facts(Sources.since(), alter("remove source").on_part(Cluster, "source", name), Nothing),
        SourceCommand::Report(_, _, _) => facts(Sources.since(), INTERNAL, Nothing),
        SourceCommand::Advance(_, it) => facts(needs([(SourceOptions, true), (InputLag, it.lag.is_lower_bound), (SourceReviews, it.review.is_some())]), INTERNAL, Nothing),
        SourceCommand::Decide(name, decision) => {
            let operation = match decision {
                Decision::ApproveDeletion => "approve deletion",
                Decision::Reread(_) => "reread source",
                Decision::KeepHistory => "keep history",
            };
            facts(SourceReviews.since(), alter(operation).on_part(Cluster, "source", name), Nothing)
        }
    }
}

#[rustfmt::skip]
pub(super) fn erasure(command: &erasure::Erasure) -> Facts<'_> {
    use erasure::Erasure as Of;
    let (feature, stores) = match command {
        Of::Rows { view: _, entity: _ } | Of::DeadLetters { view: _, letters: _ } | Of::Predictions { place: _, ids: _ }
        | Of::Outcomes { deployment: _, outcomes: _ } | Of::Dataset { name: _, version: _ } | Of::Job { id: _ } => (Erasure, Nothing),
        Of::Receipts { receipts: _ } => (DeploymentOutputs, Nothing),
        Of::RowsUntil { view: _, entity: _, until: _ } => (Suppression, Nothing),
        Of::Events { view: _, events: _ } | Of::Versions { view: _, versions: _ } | Of::Notice { projects: _ } => (StoredStreams, Nothing),
        Of::DerivedVersions { view: _, versions: _ } | Of::Withhold { view: _, history: _, versions: _ } => (StreamRecovery, Nothing),
        Of::FilteredNotice { projects: _ } | Of::Build { id: _, filters: _ } => (TargetedErasure, Nothing),
        Of::Begin(_) | Of::Progress { id: _, progress: _ } | Of::End { id: _ } => return facts(TargetedErasure.since(), INTERNAL, Nothing),
        Of::SkippedEntry { group, index } => return facts(SkippedEntries.since(), alter("delete skipped entry").on_all(Cluster).detail(entry_name(*group, *index)), Nothing),
        Of::Rewrite { name: _, versions } => (Suppression, Files(versions.iter().flat_map(dataset_files).collect())),
    };
    facts(feature.since(), alter("erase entities"), stores)
}

#[rustfmt::skip]
pub(super) fn suppression(command: &SuppressionCommand) -> Facts<'_> {
    use SuppressionCommand::{Complete, Confirm, CreateKey, Import, Override, Replicate, Set, SetAfter};
    let (feature, operation) = match command {
        Import(_, _) => (Suppression, "import suppression list"),
        CreateKey(_) | Set(_, _) | Complete(_) | Replicate(_, _, _) => (Suppression, "update suppression list"),
        SetAfter(_, _, _) | Override(_) => (ProjectSuccession, "update suppression list"),
        Confirm(_, _) => (StreamRecovery, "update suppression list"),
    };
    facts(feature.since(), alter(operation), Nothing)
}

pub(super) fn protection(command: &ProtectionCommand) -> Facts<'_> {
    let alias = &command.alias;
    let effect = match command.step {
        ProtectionStep::Protect => alter("protect alias").detail(alias),
        ProtectionStep::Unprotect => alter("unprotect alias").detail(alias),
        ProtectionStep::Approve(version) => alter("approve alias").detail(alias_move(alias, version)),
    };
    facts(
        ProtectedAliases.since(),
        effect.on(Model, &command.model),
        Nothing,
    )
}

#[rustfmt::skip]
pub(super) fn tracking(command: &TrackingCommand) -> Facts<'_> {
    let (effect, stores) = match command {
        TrackingCommand::CreateExperiment { name, tags: _, files_at: _ } => (write("create experiment").on(Experiment, name), Nothing),
        TrackingCommand::ChangeExperiment(_, change) => match change {
            ExperimentChange::Rename(name) => (alter("rename experiment").detail(format!("to {name}")), Nothing),
            ExperimentChange::SetTag(_, _) => (write("change experiment"), Nothing),
            ExperimentChange::Delete => (alter("delete experiment"), Nothing),
            ExperimentChange::Restore => (alter("restore experiment"), Nothing),
        },
        TrackingCommand::CreateRun(spec) => (write("create run").detail(&spec.id), Nothing),
        TrackingCommand::ChangeRun(run, change) => match change {
            // These two are aggregated over all runs.
            RunChange::Log(_) => (write("log batch"), Nothing),
            RunChange::PutFile(_, file) => (write("put run file"), Files(vec![file])),
            RunChange::Update(_) | RunChange::RemoveTag(_) | RunChange::Link(_) => (write("change run").detail(run), Nothing),
            RunChange::RemoveFile(_) => (alter("remove run file").detail(run), Nothing),
            RunChange::Delete => (alter("delete run").detail(run), Nothing),
            RunChange::Restore => (alter("restore run").detail(run), Nothing),
        },
    };
    facts(Tracking.since(), effect, stores)
}

#[rustfmt::skip]
pub(super) fn rollout<'a>(name: &str, change: &'a RolloutChange) -> Facts<'a> {
    let has_coverage = change.comparisons().iter().any(|it| it.coverage.is_some());
    let version = needs([(Rollouts, true), (Comparisons, !change.comparisons().is_empty()), (ClusteredComparisons, has_coverage)]);
    match change {
        RolloutChange::Aim { model: _, version: _ } | RolloutChange::Judge { number: _, step: _, evidence: _ } => facts(version, INTERNAL, Nothing),
        RolloutChange::Steer { order, reason: _, evidence: _ } => facts(version, alter("steer rollout").on(Deployment, name).detail(order.name()), Nothing),
        RolloutChange::Revert { model: _, from: _, to, reason: _ } =>
            facts(Revisions.since(), alter("roll back").on(Deployment, name).detail(format!("to version {to}")), Nothing),
    }
}

#[rustfmt::skip]
pub(super) fn approval(command: &ApprovalCommand) -> Facts<'_> {
    let effect = match command {
        ApprovalCommand::Publish { model: _, alias: _, is_protected: _ } => INTERNAL,
        ApprovalCommand::Approve(name, change) => Some(alter("approve deployment").on(Deployment, name).detail(change.summary())),
        ApprovalCommand::ApproveReplayed(name, change, job) =>
            Some(alter("approve deployment").on(Deployment, name).detail(format!("{}, after replay {job}", change.summary()))),
    };
    let version = match command {
        ApprovalCommand::Approve(_, DeploymentChange::Apply(spec)) => spec.required_version().max(Approvals.since()),
        ApprovalCommand::Approve(..) | ApprovalCommand::Publish { .. } => Approvals.since(),
        ApprovalCommand::ApproveReplayed(_, DeploymentChange::Apply(spec), _) => spec.required_version().max(Replays.since()),
        ApprovalCommand::ApproveReplayed(..) => Replays.since(),
    };
    facts(version, effect, Nothing)
}

#[rustfmt::skip]
pub(super) fn alert(command: &AlertCommand) -> Facts<'_> {
    let on = |operation: &str, name: &str| alter(operation).on_part(Cluster, "alert-rule", name);
    match command {
        AlertCommand::Put(AlertRule { name, watch, of: _, limit: _, lasts_micros: _, urgency: _, repeat_micros: _, receivers: _, quality, labels }) => {
            let version = needs([
                (Alerts, true),
                (AlertDetails, *watch > AlertSignal::Settings || quality.is_some() || !labels.is_empty()),
                (Owners, *watch == AlertSignal::Owner),
                (EstimatedQuality, *watch == AlertSignal::EstimatedQuality),
                (Replays, *watch == AlertSignal::Replay),
            ]);
            facts(version, on("apply alert rule", name), Definitions(vec![Definition::named("name", name)]))
        }
        AlertCommand::Remove(name) => facts(Alerts.since(), on("remove alert rule", name), Nothing),
        AlertCommand::Silence(name, _) => facts(Alerts.since(), on("silence alert rule", name), Nothing),
        AlertCommand::Raise { rule: _, subject: _, what: _, details } => facts(needs([(Alerts, true), (AlertDetails, !details.is_empty())]), INTERNAL, Nothing),
        AlertCommand::End(_, _) | AlertCommand::Forget(_, _) => facts(Alerts.since(), INTERNAL, Nothing),
        AlertCommand::RecoveryPoint(_, _) => facts(AlertDetails.since(), alter("report recovery point"), Nothing),
    }
}

#[rustfmt::skip]
pub(super) fn stream(command: &StreamCommand) -> Facts<'_> {
    let version = match command {
        StreamCommand::Derive(rows) => needs([(StoredStreams, true), (StreamRecovery, rows.deletions.is_some())]),
        StreamCommand::Acknowledge { stream: _, entries: _, catalog: _, covers_dropped: _ } | StreamCommand::RaiseFloor(_, _)
        | StreamCommand::Advance(_, _, _) | StreamCommand::Expire(_, _) | StreamCommand::Barrier => StoredStreams.since(),
        StreamCommand::DeriveAll(_) => CombinedDerivations.since(),
        StreamCommand::Claim(_, _) => OutboxClaims.since(),
        StreamCommand::KeepJoined(_, _) => ComputedFeatures.since(),
        StreamCommand::Backdate(_) => SourceReviews.since(),
        StreamCommand::RepairOrder(_, _) => return facts(EventOrder.since(), alter("repair event order"), Nothing),
        StreamCommand::Return(_, _) | StreamCommand::Settle { stream: _, history: _, events: _ } => StreamRecovery.since(),
    };
    facts(version, INTERNAL, Nothing)
}
