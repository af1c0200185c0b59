//! The cluster version: the feature level that every node is known to support.
//!
//! A newer binary can run in an older cluster, and writes nothing that the oldest node cannot read. Once every node is upgraded,
//! the version is raised permanently. Each entry carries its proposer's version, and a group is at the highest version of any
//! entry it has applied successfully. So the log alone determines entry semantics and record formats, and old logs replay with
//! their original results.
//!
//! Invariant: a group's version never decreases.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::ProjectCommand;
use crate::access::{AccessCommand, Action, ObjectKind};
use crate::catalog::window::Aggregate;
use crate::catalog::{FeatureView, RequestFeature, ViewSelection};
use crate::command::Command;
use crate::governance::erasure::Erasure;
use crate::jobs::dataset::Spine;
use crate::monitoring::alerting::{AlertCommand, AlertSignal};
use crate::rows::suppression::SuppressionCommand;
use crate::serving::rollout::RolloutChange;

/// A cluster version.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(transparent)]
pub struct ClusterVersion(#[n(0)] u32);

impl ClusterVersion {
    /// The version of the first release, 0.1.
    pub const V1: Self = Self(1);
    /// Since release 0.2: numbered fields in records and entries, responses that expire in 12-hour buckets, expiry of finished
    /// work and dead letters, view retention, the prediction log, and roles, tokens and audit.
    pub const V2: Self = Self(2);
    /// Since release 0.3: a row records its producer, and equal rows from different producers are separate events. Also
    /// service revisions, schema evolution, deletions and rollbacks.
    pub const V3: Self = Self(3);
    /// Since release 0.4: owners of background work, column grants, revoked shares, field changes in audit records,
    /// partial updates, the recovery of single groups, and the clearing of dropped features.
    pub const V4: Self = Self(4);
    /// The newest version that this binary supports.
    pub const CURRENT: Self = Self::V4;

    /// The release (major, minor) that introduced each version, newest first.
    const SINCE: [(Self, (u64, u64)); 4] = [
        (Self::V4, (0, 4)),
        (Self::V3, (0, 3)),
        (Self::V2, (0, 2)),
        (Self::V1, (0, 1)),
    ];

    /// The newest version that a binary supports, given its package version such as `0.2.0`. Newer binaries are assumed to
    /// support only what this one does.
    pub fn of_binary(binary: &str) -> Self {
        let mut numbers = binary.split('.').map(|part| part.parse().unwrap_or(0));
        let release = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        let supported = Self::SINCE.iter().find(|(_, since)| *since <= release);
        supported.map_or(Self::V1, |(version, _)| *version)
    }

    /// The version with this number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Its number.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// The version of an entry or a cluster that specifies none.
    pub(crate) const fn first() -> Self {
        Self::V1
    }
}

impl Command {
    /// The cluster version that the command needs, given the fields that it uses.
    pub(crate) fn required_version(&self) -> ClusterVersion {
        if needs_v4(self) {
            return ClusterVersion::V4;
        }
        if needs_v3(self) || uses_projects(self) {
            return ClusterVersion::V3;
        }
        let needs_v2 = match self {
            Self::RaiseVersion | Self::Access(_) | Self::Observe(_) | Self::Erase(_) | Self::Source(_) => {
                true
            }
            Self::Alert(_) | Self::Track(_) | Self::Note(_) | Self::Rollout(..) | Self::Scale(..) => true,
            Self::SetReplicationFactor(_) | Self::Load(_) | Self::Fence(_) | Self::Protect(_) => true,
            Self::RegisterNode(spec) => spec.serves_only,
            Self::PutEntity(entity) => !entity.annotations.is_empty(),
            Self::PutView(view) => view_needs_v2(view),
            Self::InstallSchema(installed) => view_needs_v2(&installed.definition),
            Self::PutService(service) => {
                let is_legacy = service.annotations.is_empty() && service.transformations.is_empty();
                !is_legacy || !service.views.iter().all(ViewSelection::is_legacy)
            }
            Self::PushRows {
                faults,
                copies,
                deleted,
                ..
            } => !(faults.is_empty() && copies.is_empty() && deleted.is_empty()),
            Self::PutDeployment(deployment) => {
                deployment.log_retention_micros.is_some()
                    || deployment.ensemble.is_some()
                    || deployment.rollout.is_some()
                    || deployment.scaling.is_some()
            }
            Self::PutDataset(manifest) => {
                matches!(manifest.spec.spine, Spine::Served { .. }) || !manifest.masked.is_empty()
            }
            Self::CreateVersion { spec, .. } => !spec.classes.is_empty(),
            Self::SubmitJob { spec, .. } => {
                !spec.is_training() || spec.search.is_some() || !spec.text_parameters.is_empty()
            }
            Self::PutPipeline(pipeline) | Self::StartPipeline { pipeline, .. } => {
                let is_legacy = ["auc", "log_loss"].contains(&pipeline.gate_metric.as_str());
                !pipeline.text_parameters.is_empty()
                    || pipeline.schedule.is_some()
                    || pipeline.run.is_some()
                    || !is_legacy
            }
            Self::AdvanceJob { kept, .. } => *kept > 0,
            Self::FinishJob { output, .. } => !output.is_empty(),
            Self::FlushDrift { served, .. } => served.is_some(),
            Self::ReportDrift { report, .. } => report.preliminary.is_some(),
            _ => false,
        };
        if needs_v2 { ClusterVersion::V2 } else { ClusterVersion::V1 }
    }
}

fn needs_v4(command: &Command) -> bool {
    match command {
        Command::PutView(view) if view.has_grants() => true,
        Command::InstallSchema(view) if view.stored().has_grants() => true,
        Command::Lifecycle(crate::governance::lifecycle::LifecycleCommand::Apply(declared))
            if declared.expected_version.is_some() || declared.views.iter().any(FeatureView::has_grants) =>
        {
            true
        }
        Command::Access(AccessCommand::PutProjectBinding(_) | AccessCommand::RemoveProjectBinding(..)) => {
            true
        }
        Command::Access(AccessCommand::PutRole(role)) => role
            .grants
            .iter()
            .any(|grant| grant.actions.contains(&Action::Erase)),
        Command::Owner(_) | Command::Recover(_) => true,
        Command::Lifecycle(crate::governance::lifecycle::LifecycleCommand::ClearDropped(_)) => true,
        Command::CreateVersion { spec, .. } => spec.typed.is_some(),
        Command::PushRows { partial, .. } => *partial,
        Command::PushColumns(push) => push.partial,
        Command::PushTraced(push) => push.partial,
        Command::Project(ProjectCommand::Revoke(..))
        | Command::Suppress(SuppressionCommand::SetAfter(..) | SuppressionCommand::Override(_)) => true,
        Command::Project(ProjectCommand::Put(project)) => !project.origins.is_empty(),
        Command::InstallSchema(view) if !view.origins.is_empty() => true,
        Command::InstallSchema(view) if view.succession.is_some() || view.first_id.is_some() => true,
        Command::PutPipeline(pipeline) | Command::StartPipeline { pipeline, .. }
            if pipeline.has_v4_owner() =>
        {
            true
        }
        Command::Alert(AlertCommand::Put(rule)) if rule.watch == AlertSignal::Owner => true,
        _ => false,
    }
}

fn needs_v3(command: &Command) -> bool {
    match command {
        Command::PutView(view) if !view.indexes.is_empty() => true,
        Command::InstallSchema(view) if !view.definition.indexes.is_empty() => true,
        Command::PutView(view) if view.stream.is_some() => true,
        Command::PutMonitor(monitor) if monitor.has_v3_drift_settings() => true,
        Command::FlushDrift { details, .. } if !details.is_empty() => true,
        Command::ReportDrift { report, alert, .. } => {
            report.has_v3_results() || alert.iter().any(|alert| !alert.segments.is_empty())
        }
        Command::ScorePairs(_) | Command::FinishGate(_) | Command::Approval(_) => true,
        Command::PutNamespace { regions, .. } => regions.is_some(),
        Command::PutView(view) if view.aggregates.iter().any(Aggregate::needs_v3) => true,
        Command::InstallSchema(view) if view.definition.aggregates.iter().any(Aggregate::needs_v3) => true,
        Command::PutService(service) if service.transformations.iter().any(|it| it.expression.needs_v3()) => {
            true
        }
        Command::Rollout(_, change) if change.has_comparisons() => true,
        Command::PutDeployment(spec)
            if spec
                .rollout
                .as_ref()
                .is_some_and(|it| !it.limits.quality.is_empty()) =>
        {
            true
        }
        Command::PutPipeline(pipeline) | Command::StartPipeline { pipeline, .. } if pipeline.needs_v3() => {
            true
        }
        Command::PutDataset(manifest) if !manifest.files.is_empty() => true,
        Command::RegisterBuild(_) | Command::FinishPrediction(_) => true,
        Command::SubmitJob { spec, .. } if spec.build.is_some() => true,
        Command::PutDataset(manifest) if matches!(manifest.spec.spine, Spine::Grid(_)) => true,
        Command::PutDataset(manifest) if manifest.part_rows.is_some() || manifest.rewritten.is_some() => true,
        Command::SubmitLabels(_) | Command::Log(_) | Command::KeepReceipt(_) => true,
        Command::Erase(Erasure::Receipts { .. } | Erasure::RowsUntil { .. } | Erasure::Rewrite { .. }) => {
            true
        }
        Command::PutDeployment(spec) if spec.log_sample.is_some() => true,
        Command::Backup(_) | Command::Split(_) | Command::Suppress(_) => true,
        Command::PutDeployment(spec) if !spec.outputs.is_empty() => true,
        Command::PutService(service) if service.request.iter().any(RequestFeature::needs_v3) => true,
        Command::PutDeployment(spec) if spec.labels.is_some() || spec.retrieval.is_some() => true,
        Command::PutDeployment(spec) if spec.max_staleness_micros.is_some() => true,
        Command::PutMonitor(monitor) if monitor.quality.is_some() => true,
        Command::PutDataset(manifest) if manifest.spec.sampling.is_some() => true,
        Command::PutDataset(manifest) if manifest.labels.is_some() || manifest.pinned_at.is_some() => true,
        Command::Lifecycle(_) | Command::Rollout(_, RolloutChange::Revert { .. }) => true,
        Command::PutView(view) => view.has_renames(),
        Command::Alert(command) => command.needs_v3(),
        Command::PutDeployment(spec) => spec.ensemble.as_ref().is_some_and(|it| it.is_service_only()),
        Command::SubmitJob { spec, .. }
            if spec.batch.as_ref().is_some_and(|it| {
                it.service.is_some() || it.pinned_deployment.is_some() || it.input.is_some()
            }) =>
        {
            true
        }
        Command::InstallSchema(view) => {
            let is_rounded = view.definition.aggregates.iter().any(Aggregate::is_rounded);
            view.storage.is_some() || view.definition.has_renames() || is_rounded
        }
        Command::PushRows { omitted, .. } => !omitted.is_empty(),
        Command::PushColumns(_) | Command::PushTraced(_) | Command::UpdateLetters(_) => true,
        Command::Source(command) => command.needs_v3(),
        Command::PutDataset(manifest) => manifest.service_revision.is_some() || manifest.spec.keep_ties,
        Command::CreateVersion { spec, .. } => spec.needs_v3(),
        _ => false,
    }
}

/// Whether a command has a record, field or object kind that only exists with projects.
fn uses_projects(command: &Command) -> bool {
    match command {
        Command::Project(_) => true,
        Command::Access(AccessCommand::PutBinding(binding)) => binding.project.is_some(),
        Command::Access(AccessCommand::CreateToken(spec)) => spec.project.is_some(),
        Command::Access(AccessCommand::PutRole(role)) => {
            let mut grants = role.grants.iter();
            grants.any(|grant| grant.kinds.contains(&ObjectKind::Project))
        }
        Command::SubmitJob { spec, .. } => spec.run.iter().any(|program| program.project.is_some()),
        Command::PutPipeline(pipeline) | Command::StartPipeline { pipeline, .. } => {
            pipeline.run.iter().any(|program| program.project.is_some())
        }
        _ => false,
    }
}

fn view_needs_v2(view: &FeatureView) -> bool {
    view.retention_micros.is_some()
        || !view.annotations.is_empty()
        || !view.event_key.is_empty()
        || view
            .columns
            .iter()
            .any(|column| column.pii || !column.data_type.is_legacy())
        || !view.aggregates.iter().all(Aggregate::is_legacy)
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Written by a newer binary, for a cluster version that this binary does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it requires cluster version {found}, and this binary understands versions up to {CURRENT}: start a newer one", CURRENT = ClusterVersion::CURRENT)]
pub struct TooNew {
    /// The cluster version that it names.
    pub found: ClusterVersion,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_supports_the_newest_version_up_to_its_release() {
        for (binary, version) in [
            ("0.1.0", ClusterVersion::V1),
            ("0.1.9", ClusterVersion::V1),
            ("0.2.0", ClusterVersion::V2),
            ("0.3.0", ClusterVersion::V3),
            ("0.4.0", ClusterVersion::V4),
            ("1.0.0-rc.1", ClusterVersion::CURRENT),
            ("unknown", ClusterVersion::V1),
        ] {
            assert_eq!(ClusterVersion::of_binary(binary), version, "{binary}");
        }
        let package = env!("CARGO_PKG_VERSION");
        assert_eq!(ClusterVersion::of_binary(package), ClusterVersion::CURRENT);
    }
}
