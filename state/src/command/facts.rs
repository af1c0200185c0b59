//! What the rest of Covey must know about each command: its cluster version, its audit entry, and what it stores.
//!
//! Invariant: no match here has a wildcard arm, and no pattern omits a named field. So a new command, or a new field of a command
//! or a definition, does not compile until its facts are stated.

#![deny(clippy::wildcard_enum_match_arm)]

mod definitions;
mod nested;

use super::Command;
use crate::access::Action::Join;
use crate::access::ObjectKind::{
    Cluster, Dataset, Deployment, Job, Model, Namespace, Pipeline, Service, View,
};
use crate::catalog::Removable;
use crate::governance::audit::{Effect, alter, write};
use crate::governance::references::Definition;
use crate::governance::residency::Flow;
use crate::governance::stored_files::dataset_files;
use crate::jobs::job::{FinishPrediction, RegisterBuild};
use crate::machine::version::ClusterFeature::*;
use crate::machine::version::{ClusterVersion, needs};
use crate::registry::Artifact;
use crate::rows::columnar_push::ColumnarPush;
use crate::rows::dead_letter::TracedPush;
use crate::rows::marks::RowMarks;
use crate::topology::NodeSpec;
use crate::topology::regions::Regions;

use self::Stores::{Files, Nothing};

/// The facts about one command.
struct Facts<'a> {
    /// The oldest cluster version that can store it.
    version: ClusterVersion,
    /// Its audit entry.
    effect: Option<Effect>,
    stores: Stores<'a>,
}

/// The definitions and files that a command stores.
#[derive(Debug)]
pub enum Stores<'a> {
    /// None.
    Nothing,
    /// Definitions in the control group, which checks their project references and residency.
    Definitions(Vec<Definition<'a>>),
    /// An object in a data group. That group does not know the projects and regions, so the proposing node checks it.
    Object {
        /// The name that selects its group.
        name: &'a str,
        /// The objects that it refers to.
        definition: Definition<'a>,
        /// The data that it receives and passes on.
        flows: Vec<Flow>,
        /// The files that it references.
        files: Vec<&'a Artifact>,
    },
    /// References to files, in an object that exists.
    Files(Vec<&'a Artifact>),
}

/// The version of a command that release 0.1 has.
const ALWAYS: ClusterVersion = ClusterVersion::V1;
/// The audit entry of an internal step. If a client causes it, the request's permission is recorded instead.
const INTERNAL: Option<Effect> = None;

fn facts(version: ClusterVersion, effect: impl Into<Option<Effect>>, stores: Stores<'_>) -> Facts<'_> {
    let effect = effect.into();
    Facts {
        version,
        effect,
        stores,
    }
}

impl Command {
    /// The cluster version that the command needs, given the fields that it uses.
    pub(crate) fn required_version(&self) -> ClusterVersion {
        self.facts().version
    }

    /// What the command does. `None` for the internal steps of an operation.
    pub fn effect(&self) -> Option<Effect> {
        self.facts().effect
    }

    /// The definitions and files that it stores.
    pub fn stores(&self) -> Stores<'_> {
        self.facts().stores
    }

    /// Formatted manually as a table.
    #[rustfmt::skip]
    fn facts(&self) -> Facts<'_> {
        match self {
            Self::InitCluster { id: _, name: _, groups: _, replication_factor: _, first: _ } | Self::UpdateNode(_, _) | Self::FoundGroup { group: _, node: _ } => facts(ALWAYS, INTERNAL, Nothing),
            Self::RegisterNode(spec) => join(spec),
            Self::ReplaceNode(former, spec) => facts(NodeReplacement.since(), Effect::new(Join, "replace node").on_part(Cluster, "node", former).detail(&spec.peer_addr), Nothing),
            Self::SetNodeState(node, state) => facts(ALWAYS, alter("set node state").on_part(Cluster, "node", node).detail(state.to_string()), Nothing),
            Self::SetPlacement { group, expected: _, placement: _ } => facts(ALWAYS, alter("set placement").on_part(Cluster, "group", group), Nothing),
            Self::PutNamespace { name, policy: _, groups: _, regions } => namespace(name, regions.as_ref()),
            Self::RaiseVersion => facts(NumberedFields.since(), alter("finalize upgrade").on_all(Cluster), Nothing),
            Self::SetReplicationFactor(factor) => facts(ReplicaRoles.since(), alter("set replication factor").on_all(Cluster).detail(factor.to_string()), Nothing),
            Self::Fence(is_set) => facts(Mirrors.since(), alter(if *is_set { "set fence" } else { "lift fence" }).on_all(Cluster), Nothing),
            Self::Split(command) => nested::split(command),
            Self::Recover(command) => nested::recovery(command),
            Self::Skip(command) => nested::skip(command),
            Self::Backup(command) => nested::backup(command),
            Self::Access(command) => nested::access(command),
            Self::Owner(command) => nested::owner(command),
            Self::Project(command) => nested::project(command),
            Self::Observe(_) => facts(AccessControl.since(), INTERNAL, Nothing),
            Self::PutEntity(entity) => definitions::entity(entity),
            Self::PutView(view) => definitions::view(view),
            Self::InstallSchema(view) => definitions::installed_view(view),
            Self::ActivateView { name, schema_version: _ } => facts(ALWAYS, alter("activate view").on(View, name), Nothing),
            Self::PutService(service) => definitions::service(service),
            Self::Remove(kind, name) => facts(ALWAYS, removal(*kind, name), Nothing),
            Self::Lifecycle(command) => nested::lifecycle(command),
            Self::PushRows { view: _, schema_version: _, rows: _, faults, copies, deleted, omitted, partial, marks } =>
                push(needs([(Events, !(faults.is_empty() && copies.is_empty() && deleted.is_empty())), (Revisions, !omitted.is_empty())]), *partial, marks),
            Self::PushColumns(rows) => columnar_push(rows),
            Self::PushTraced(rows) => traced_push(rows),
            Self::UpdateLetters(_) => facts(DeadLetterDetails.since(), alter("update dead letters"), Nothing),
            Self::Stream(command) => nested::stream(command),
            Self::Load(command) => nested::load(command),
            Self::Source(command) => nested::source(command),
            Self::Erase(erasure) => nested::erasure(erasure),
            Self::Suppress(command) => nested::suppression(command),
            Self::CreateModel { name, description: _ } => definitions::model(name),
            Self::CreateVersion { model, spec } => definitions::version(model, spec),
            Self::SetAlias { model, alias, version, expected: _, reason: _ } => facts(ALWAYS, alter("set alias").on(Model, model).detail(alias_move(alias, *version)), Nothing),
            Self::Protect(command) => nested::protection(command),
            Self::Note(change) => facts(Annotations.since(), write("update notes").on(Model, &change.model).detail(version_or_all(Some(change.version).filter(|it| *it > 0))), Nothing),
            Self::Track(command) => nested::tracking(command),
            Self::PutDeployment(spec) => definitions::deployment(spec),
            Self::PlaceDeployment { name: _, expected: _, placement: _ } => facts(ALWAYS, INTERNAL, Nothing),
            Self::Rollout(name, change) => nested::rollout(name, change),
            Self::Scale(_, _) => facts(Autoscaling.since(), INTERNAL, Nothing),
            Self::Approval(command) => nested::approval(command),
            Self::ScorePairs(it) => facts(needs([(Comparisons, true), (ClusteredComparisons, it.change.is_clustered())]), INTERNAL, Nothing),
            Self::FinishGate(it) => facts(needs([(Comparisons, true), (ClusteredComparisons, it.result.comparison.coverage.is_some()), (RetrainingLoop, it.result.holdout.is_some())]), INTERNAL, Nothing),
            Self::ClaimSequence(_) => facts(SequenceClaims.since(), INTERNAL, Nothing),
            Self::KeepReceipt(_) => facts(DeploymentOutputs.since(), INTERNAL, Nothing),
            Self::PutMonitor(monitor) => definitions::monitor(monitor),
            Self::FlushDrift { deployment: _, source: _, sequence: _, windows: _, predictions: _, served, details } =>
                facts(needs([(PredictionLog, served.is_some()), (DriftDetails, !details.is_empty()), (DriftNoise, details.iter().any(|it| !it.entities.is_empty()))]), INTERNAL, Nothing),
            Self::ReportDrift { deployment: _, version: _, window: _, report, alert } =>
                facts(needs([(PreliminaryReports, report.preliminary.is_some()), (DriftDetails, report.has_v3_results() || alert.iter().any(|it| !it.segments.is_empty())), (DriftNoise, report.has_v4_results() || alert.iter().any(|it| !it.faults.is_empty())), (RetrainingLoop, alert.iter().any(|it| it.action.is_some()))]), INTERNAL, Nothing),
            Self::RecordLabels { deployment, window_micros: _, labels: _ } => facts(ALWAYS, write("record labels").on(Deployment, deployment), Nothing),
            Self::SubmitLabels(batch) => facts(LabelPolicies.since(), write("record labels").on(Deployment, &batch.deployment), Nothing),
            Self::Log(_) => facts(SpreadLogs.since(), INTERNAL, Nothing),
            Self::Combine(_) => facts(CombinedRequests.since(), INTERNAL, Nothing),
            Self::Alert(command) => nested::alert(command),
            Self::PutDataset(manifest) => definitions::dataset(manifest),
            Self::RegisterBuild(build) => finished_build(build),
            Self::SubmitJob { id, spec } => definitions::job(id, spec),
            Self::ClaimJob { id: _, node: _ } | Self::FailJob { id: _, epoch: _, reason: _ } | Self::AdvancePipeline { name: _, number: _, from: _, stage: _ } => facts(ALWAYS, INTERNAL, Nothing),
            Self::AdvanceJob { id: _, epoch: _, step: _, checkpoint: _, loss: _, kept } => facts(needs([(ExtendedTraining, *kept > 0)]), INTERNAL, Nothing),
            Self::FinishJob { id: _, epoch: _, version: _, metrics: _, output } => facts(needs([(BatchPrediction, !output.is_empty())]), INTERNAL, Files(output.iter().collect())),
            Self::FinishPrediction(prediction) => finished_prediction(prediction),
            Self::CancelJob { id } => facts(ALWAYS, alter("cancel job").on(Job, id), Nothing),
            Self::PutPipeline(pipeline) => definitions::pipeline(pipeline),
            Self::StartPipeline { pipeline, trigger: _, as_of: _, cause } => facts(definitions::pipeline(pipeline).version.max(needs([(RetrainingLoop, cause.is_some())])), write("start pipeline").on(Pipeline, &pipeline.name), Nothing),
        }
    }
}

impl<'a> Stores<'a> {
    /// The definitions that have a dot in some name. The others stay within the default project.
    pub fn qualified_definitions(self) -> Vec<Definition<'a>> {
        let mut found = match self {
            Self::Definitions(definitions) => definitions,
            Self::Object { definition, .. } => vec![definition],
            Self::Nothing | Self::Files(_) => Vec::new(),
        };
        found.retain(Definition::is_qualified);
        found
    }

    /// The files that gain a reference.
    pub fn files(self) -> Vec<&'a Artifact> {
        match self {
            Self::Object { files, .. } | Self::Files(files) => files,
            Self::Nothing | Self::Definitions(_) => Vec::new(),
        }
    }
}

fn join(spec: &NodeSpec) -> Facts<'_> {
    #[rustfmt::skip]
    let NodeSpec { peer_addr, api_addr: _, region: _, zone: _, binary: _, certificate: _, serves_only } = spec;
    let effect = Effect::new(Join, "join").on_all(Cluster).detail(peer_addr);
    facts(needs([(ReplicaRoles, *serves_only)]), effect, Nothing)
}

fn namespace(name: &str, regions: Option<&Regions>) -> Facts<'static> {
    let effect = alter("put namespace").on(Namespace, name).detail(match regions {
        Some(regions) if regions.is_anywhere() => "not restricted to regions".to_owned(),
        Some(regions) => format!("restricted to {regions}"),
        None => String::new(),
    });
    facts(needs([(Residency, regions.is_some())]), effect, Nothing)
}

fn removal(kind: Removable, name: &str) -> Effect {
    match kind {
        Removable::Service => alter("remove service").on(Service, name),
        Removable::Deployment => alter("remove deployment").on(Deployment, name),
        Removable::Monitor => alter("remove monitor").detail(name),
        Removable::Pipeline => alter("remove pipeline").on(Pipeline, name),
    }
}

fn push(version: ClusterVersion, is_partial: bool, marks: &RowMarks) -> Facts<'static> {
    facts(
        version.max(needs([
            (PartialUpdates, is_partial),
            (EventIdentity, !marks.is_empty()),
            (EventRules, marks.rules.is_some()),
        ])),
        write("push"),
        Nothing,
    )
}

#[rustfmt::skip]
fn columnar_push(rows: &ColumnarPush) -> Facts<'_> {
    let ColumnarPush { view: _, schema_version: _, rows: _, faults: _, deleted: _, omitted: _, partial, marks, provenance } = rows;
    push(needs([(ColumnarHistory, true), (ColumnarSources, provenance.is_some())]), *partial, marks)
}

#[rustfmt::skip]
fn traced_push(rows: &TracedPush) -> Facts<'_> {
    let TracedPush { view: _, schema_version: _, rows: _, faults: _, copies: _, deleted: _, omitted: _, provenance: _, partial, marks } = rows;
    push(DeadLetterDetails.since(), *partial, marks)
}

#[rustfmt::skip]
fn finished_build(build: &RegisterBuild) -> Facts<'_> {
    let RegisterBuild { id: _, epoch: _, manifest, checkpoint: _, filtered } = build;
    let feature = if filtered.is_some() { TargetedErasure } else { DatasetBuilds };
    let version = feature.since().max(definitions::dataset(manifest).version);
    let result = filtered.as_ref().and_then(|it| it.successor.as_ref()).unwrap_or(manifest);
    facts(version, write("register dataset").on(Dataset, &manifest.spec.name), Files(dataset_files(result)))
}

#[rustfmt::skip]
fn finished_prediction(prediction: &FinishPrediction) -> Facts<'_> {
    let FinishPrediction { id: _, epoch: _, metrics: _, output, parts: _ } = prediction;
    facts(OutputFiles.since(), INTERNAL, Files(vec![output]))
}

fn version_or_all(version: Option<u64>) -> String {
    version.map_or_else(String::new, |number| format!("version {number}"))
}

fn alias_move(alias: &str, version: Option<u64>) -> String {
    match version {
        Some(number) => format!("{alias} to version {number}"),
        None => format!("{alias} removed"),
    }
}
