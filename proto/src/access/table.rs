//! The permission table, with one row per public call.
//!
//! A row covers the objects that the call acts on. The objects that a definition uses are its edges in the dependency graph
//! ([`covey_state::governance::graph::Dependent`]), which the service authorizes.

mod feast;
mod mlflow;
mod tracking;

use covey_state::access::Action;
use covey_state::access::Action::{Alter, Describe, Join, Predict, Read, Run, Write};
use covey_state::access::ObjectKind::{
    self, Access, Artifact, Audit, Cluster, Dataset, Deployment, Entity, Job, Model, Namespace, Pipeline,
    Project, Service, View,
};

use super::{AccessRequirement, Extent, RequiredPermission};

/// A call and its access requirement.
pub(super) struct Row {
    pub(super) call: &'static str,
    pub(super) requirement: AccessRequirement,
}

/// Permission on the object named in this field, or on all objects in the cluster if it is empty.
const fn to(action: Action, kind: ObjectKind, name: &'static str) -> RequiredPermission {
    RequiredPermission {
        action,
        kind,
        name,
        when: "",
        extent: Extent::Cluster,
    }
}

/// Permission on all objects of a kind in the request's project, or on a kind that projects do not own.
const fn all(action: Action, kind: ObjectKind) -> RequiredPermission {
    to(action, kind, "").or(Extent::Project)
}

/// Permission on all objects of a kind in every project.
const fn everywhere(action: Action, kind: ObjectKind) -> RequiredPermission {
    to(action, kind, "")
}

/// Permission on the object named in this field. If it names none, the service filters its response or checks the object itself.
const fn some(action: Action, kind: ObjectKind, name: &'static str) -> RequiredPermission {
    to(action, kind, name).or(Extent::Some)
}

/// A permission that the service checks, because it also accepts an alternative.
const fn by_service(action: Action, kind: ObjectKind) -> RequiredPermission {
    to(action, kind, "").or(Extent::Service)
}

/// Permission on each object named in this field, if any.
const fn each(action: Action, kind: ObjectKind, name: &'static str) -> RequiredPermission {
    to(action, kind, name).when(name)
}

impl RequiredPermission {
    /// Requires the permission only if this field is set.
    const fn when(self, when: &'static str) -> Self {
        Self { when, ..self }
    }

    /// Sets the objects that it is required on if the request names none.
    const fn or(self, extent: Extent) -> Self {
        Self { extent, ..self }
    }
}

const fn row(call: &'static str, permissions: &'static [RequiredPermission]) -> Row {
    Row {
        call,
        requirement: AccessRequirement::Permissions(permissions),
    }
}

const fn public(call: &'static str) -> Row {
    Row {
        call,
        requirement: AccessRequirement::Public,
    }
}

const fn authenticated(call: &'static str) -> Row {
    Row {
        call,
        requirement: AccessRequirement::Authenticated,
    }
}

/// Every call.
pub(super) fn rows() -> impl Iterator<Item = &'static Row> {
    let tables = [ROWS, tracking::ROWS, mlflow::ROWS, feast::ROWS];
    tables.into_iter().flatten()
}

/// The calls for which `erase` on all entities of the request's project replaces the permissions in their rows.
pub(super) const ERASURES: [&str; 4] = [
    "covey.v1.Features/EraseEntities",
    "covey.v1.Features/EraseAndRewrite",
    "covey.v1.Features/PlanErasure",
    "covey.v1.Features/SuppressPushes",
];

/// Permissions for copying a group, which exposes all data, including token verifiers.
const COPY_GROUP: &[RequiredPermission] = &[
    all(Alter, Cluster),
    everywhere(Read, View),
    all(Read, Artifact),
    all(Read, Audit),
    all(Alter, Access),
];

/// Permissions for a dry run, whose results reveal the stored definitions and those that they refer to.
const DRY_RUN: &[RequiredPermission] = &[
    each(Describe, Namespace, "namespaces.name"),
    each(Describe, Namespace, "entities.namespace"),
    each(Describe, Project, "projects.name"),
    each(Describe, Namespace, "projects.namespace"),
    // A receiving project must not learn of the others.
    each(Alter, View, "shares.view"),
    each(Describe, Entity, "entities.name"),
    each(Describe, View, "views.name"),
    each(Describe, Entity, "views.entity"),
    each(Describe, Service, "services.name"),
    each(Describe, View, "services.views.view"),
    each(Describe, Pipeline, "pipelines.name"),
    each(Describe, Deployment, "pipelines.predict.deployment"),
    each(Describe, View, "pipelines.predict.entities"),
    each(Describe, View, "pipelines.predict.into"),
    each(Describe, Deployment, "deployments.name"),
    each(Describe, Service, "deployments.ensemble.service"),
    each(Describe, View, "deployments.retrieval.sources.nearest.view"),
    each(Describe, Deployment, "monitors.deployment"),
    each(Describe, Pipeline, "monitors.pipeline"),
    all(Describe, Cluster).when("alert_rules"),
    all(Describe, Access).when("roles"),
    // The service checks the bindings, which a project's admin may plan too.
];

/// Covey's own API, except for experiments, and the Open Inference Protocol. Formatted manually.
#[rustfmt::skip]
const ROWS: &[Row] = &[
    row("covey.v1.Cluster/GetStatus", &[all(Describe, Cluster)]),
    row("covey.v1.Cluster/Join", &[all(Join, Cluster)]),
    row("covey.v1.Cluster/Meet", &[all(Join, Cluster)]),
    row("covey.v1.Cluster/SetNodeState", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/ListGroups", &[all(Describe, Cluster)]),
    row("covey.v1.Cluster/GetGroup", &[all(Describe, Cluster)]),
    row("covey.v1.Cluster/MoveReplica", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/TransferLeader", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/Rebalance", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/SetReplicationFactor", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/VerifyGroup", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/ListNamespaces", &[some(Describe, Namespace, "")]),
    row("covey.v1.Cluster/PutNamespace", &[to(Alter, Namespace, "name")]),
    row("covey.v1.Cluster/SplitGroup", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/SplitNamespace", &[to(Alter, Namespace, "name")]),
    row("covey.v1.Cluster/SetAutoSplit", &[to(Alter, Namespace, "name")]),
    row("covey.v1.Cluster/GetUpgrade", &[all(Describe, Cluster)]),
    row("covey.v1.Cluster/FinalizeUpgrade", &[all(Alter, Cluster)]),
    // The chunks may come from any project, and a hash confirms a guess of the content.
    row("covey.v1.Cluster/ListHeldUploads", COPY_GROUP),
    row("covey.v1.Cluster/ReleaseHeldUploads", COPY_GROUP),
    row("covey.v1.Cluster/GetActivity", &[all(Describe, Cluster)]),
    // The service omits the objects that the caller may not describe.
    row("covey.v1.Cluster/GetCosts", &[all(Describe, Cluster)]),
    row("covey.v1.Cluster/Examine", &[all(Describe, Cluster)]),
    row("covey.v1.Cluster/GetEvidence", &[all(Alter, Cluster)]),
    row("covey.v1.Cluster/BackupGroup", COPY_GROUP),
    row("covey.v1.Cluster/ReadLog", COPY_GROUP),
    row("covey.v1.Cluster/PutBackupSchedule", COPY_GROUP),
    row("covey.v1.Cluster/ListBackupSchedules", &[all(Describe, Cluster)]),
    row("covey.v1.Cluster/RunBackupSchedule", COPY_GROUP),
    // Only someone who could declare a schedule again may remove it.
    row("covey.v1.Cluster/RemoveBackupSchedule", COPY_GROUP),
    row("covey.v1.Cluster/SetFence", &[all(Alter, Cluster)]),
    // Backups and mirrors read the plan, and a loaded state can hold any record.
    row("covey.v1.Cluster/PlanRecovery", COPY_GROUP),
    row("covey.v1.Cluster/RecoverGroups", COPY_GROUP),
    row("covey.v1.Cluster/LoadGroup", COPY_GROUP),
    row("covey.v1.Cluster/Reclaim", &[all(Alter, Cluster), everywhere(Alter, View)]),

    row("covey.v1.Definitions/CheckDefinitions", DRY_RUN),
    row("covey.v1.Definitions/PlanDefinitions", DRY_RUN),
    // The service omits the objects that the caller may not describe.
    authenticated("covey.v1.Features/ConvertRows"),
    authenticated("covey.v1.Definitions/CheckSettings"),
    row("covey.v1.Definitions/GetLineage", &[by_service(Describe, View)]),
    row("covey.v1.Definitions/DeleteNamespace", &[to(Alter, Namespace, "name")]),
    row("covey.v1.Definitions/DeleteEntity", &[to(Alter, Entity, "name")]),
    row("covey.v1.Definitions/DeleteView", &[to(Alter, View, "name")]),
    row("covey.v1.Definitions/DeleteDataset", &[to(Alter, Dataset, "name")]),
    row("covey.v1.Definitions/DeleteModel", &[to(Alter, Model, "name")]),
    // The service also requires `alter cluster` to change the locations.
    row("covey.v1.Projects/ApplyProject", &[to(Alter, Project, "project.name")]),
    row("covey.v1.Projects/DeleteProject", &[to(Alter, Project, "name")]),
    row("covey.v1.Projects/ShareView", &[to(Alter, View, "share.view")]),
    // The service omits what the caller may not know of.
    authenticated("covey.v1.Projects/ListProjects"),
    authenticated("covey.v1.Projects/ListShares"),
    row("covey.v1.Admin/GetNode", &[all(Describe, Cluster)]),
    row("covey.v1.Admin/TakeSnapshot", &[all(Alter, Cluster)]),

    public("covey.v1.Access/ListIssuers"),
    public("covey.v1.Access/StartLogin"),
    public("covey.v1.Access/FinishLogin"),
    public("covey.v1.Access/RefreshLogin"),
    public("covey.v1.Access/EndLogin"),
    authenticated("covey.v1.Access/WhoAmI"),
    // Any caller may check its own permissions.
    row("covey.v1.Access/CanI", &[all(Describe, Access).when("as")]),
    row("covey.v1.Access/ApplyRole", &[all(Alter, Access)]),
    row("covey.v1.Access/RemoveRole", &[all(Alter, Access)]),
    row("covey.v1.Access/ListRoles", &[all(Describe, Access)]),
    // A project's admin manages the bindings and tokens that are limited to it.
    row("covey.v1.Access/ApplyRoleBinding", &[by_service(Alter, Access)]),
    row("covey.v1.Access/RemoveRoleBinding", &[by_service(Alter, Access)]),
    row("covey.v1.Access/ListRoleBindings", &[by_service(Describe, Access)]),
    row("covey.v1.Access/CreateToken", &[by_service(Alter, Access)]),
    row("covey.v1.Access/ClaimCertificate", &[all(Join, Cluster)]),
    row("covey.v1.Access/RevokeToken", &[by_service(Alter, Access)]),
    row("covey.v1.Access/ListTokens", &[by_service(Describe, Access)]),
    // The service omits the objects that the caller may not describe, and authorizes each transfer.
    authenticated("covey.v1.Access/ListOwners"),
    authenticated("covey.v1.Access/TransferOwner"),
    row("covey.v1.Access/GetAccessSettings", &[all(Describe, Access)]),
    row("covey.v1.Access/SetAccessSettings", &[all(Alter, Access)]),
    // A role in a project reads the records of that project's objects.
    row("covey.v1.Audit/ListAudit", &[by_service(Read, Audit)]),
    row("covey.v1.Audit/VerifyAudit", &[all(Read, Audit)]),
    row("covey.v1.Audit/ListNewestAudit", &[by_service(Read, Audit)]),

    row("covey.v1.Features/ApplyCatalog", &[
        each(Write, Namespace, "entities.namespace"),
        each(Alter, Entity, "entities.name"),
        each(Alter, View, "views.name"),
        // A view receives the events of its stream, and can make pushes to it fail.
        each(Alter, View, "views.stream"),
        each(Alter, Service, "services.name"),
    ]),
    // Permission to use a service or deployment includes reading the definitions behind it.
    row("covey.v1.Features/GetCatalog", &[by_service(Describe, View)]),
    row("covey.v1.Features/RemoveService", &[to(Alter, Service, "name")]),
    row("covey.v1.Features/Push", &[to(Write, View, "view")]),
    row("covey.v1.Features/PushStream", &[to(Write, View, "view")]),
    // Unlike a push, a load removes rows.
    row("covey.v1.Features/BeginLoad", &[to(Alter, View, "view")]),
    row("covey.v1.Features/EndLoad", &[to(Alter, View, "view")]),
    row("covey.v1.Features/GetOnlineFeatures", &[to(Read, Service, "service")]),
    row("covey.v1.Features/StreamOnlineFeatures", &[to(Read, Service, "service")]),
    row("covey.v1.Features/ListDeadLetters", &[to(Read, View, "view")]),
    row("covey.v1.Features/ReplayDeadLetters", &[to(Write, View, "view")]),
    row("covey.v1.Features/DiscardDeadLetters", &[to(Alter, View, "view")]),
    row("covey.v1.Features/ProfileView", &[to(Read, View, "view")]),
    row("covey.v1.Features/FindNearest", &[to(Read, View, "view")]),
    row("covey.v1.Features/ReadRows", &[to(Read, View, "view")]),
    row("covey.v1.Features/BuildDataset", &[
        to(Write, Dataset, "spec.name"),
        all(Read, Artifact).when("spec.spine.file"),
    ]),
    row("covey.v1.Features/VerifyDataset", &[to(Read, Dataset, "name")]),
    row("covey.v1.Features/CheckDataset", &[to(Describe, Dataset, "spec.name")]),
    row("covey.v1.Features/ListDatasets", &[some(Describe, Dataset, "name")]),
    // The list covers all projects, and its key lets a reader test guessed join keys.
    row("covey.v1.Features/ExportSuppressionList", COPY_GROUP),
    row("covey.v1.Features/ImportSuppressionList", COPY_GROUP),
    row("covey.v1.Features/RemoveSuppressions", &[all(Alter, Entity), all(Alter, View)]),
    row("covey.v1.Features/SuppressPushes", &[all(Alter, Entity), all(Alter, View)]),
    // Affects every object that holds the entities, and is irreversible.
    row("covey.v1.Features/EraseEntities", &[
        all(Alter, Entity),
        all(Alter, View),
        all(Alter, Deployment),
        all(Alter, Dataset),
        all(Alter, Job),
    ]),
    row("covey.v1.Features/EraseAndRewrite", &[
        all(Alter, Entity),
        all(Alter, View),
        all(Alter, Deployment),
        all(Alter, Dataset),
        all(Alter, Job),
    ]),
    // Reveals which objects hold the entities.
    row("covey.v1.Features/PlanErasure", &[
        all(Alter, Entity),
        all(Alter, View),
        all(Alter, Deployment),
        all(Alter, Dataset),
        all(Alter, Job),
    ]),

    row("covey.v1.Registry/CreateModel", &[to(Write, Model, "name")]),
    row("covey.v1.Registry/CreateVersion", &[to(Write, Model, "model")]),
    row("covey.v1.Registry/ImportModel", &[
        to(Write, Model, "model"),
        to(Alter, Model, "model").when("alias"),
        each(Read, Service, "service"),
        all(Read, Artifact).when("reference"),
    ]),
    // A caller that may use a deployment of the model gets the version's signature.
    row("covey.v1.Registry/GetVersion", &[by_service(Describe, Model)]),
    row("covey.v1.Registry/GetReport", &[to(Describe, Model, "model")]),
    row("covey.v1.Registry/ListModels", &[some(Describe, Model, "")]),
    row("covey.v1.Registry/ListVersions", &[some(Describe, Model, "model")]),
    row("covey.v1.Registry/SetAlias", &[to(Alter, Model, "model")]),
    // A caller that can remove the protection can bypass the second approver. The project's admin may.
    row("covey.v1.Registry/ProtectAlias", &[to(Alter, Model, "model"), by_service(Alter, Access)]),
    row("covey.v1.Registry/ApproveAlias", &[to(Alter, Model, "model")]),
    row("covey.v1.Registry/AliasHistory", &[to(Describe, Model, "model")]),
    row("covey.v1.Registry/UploadArtifact", &[all(Write, Artifact)]),
    // The node also checks the object that owns the file, here and wherever a request names a file.
    row("covey.v1.Registry/DownloadArtifact", &[all(Read, Artifact)]),
    // Exports are written with the nodes' external credentials. A project may use its own locations.
    row("covey.v1.Registry/ExportOutput", &[all(Read, Artifact), by_service(Alter, Cluster)]),

    row("covey.v1.Training/SubmitJob", &[
        some(Write, Job, "id"),
        each(Write, View, "spec.batch.to_view"),
        all(Read, Artifact).when("spec.batch.file"),
        to(Run, Job, "id").or(Extent::Project).when("spec.run"),
    ]),
    row("covey.v1.Training/GetJob", &[to(Describe, Job, "id")]),
    row("covey.v1.Training/WatchJob", &[to(Describe, Job, "id")]),
    row("covey.v1.Training/GetJobLog", &[to(Read, Job, "id")]),
    // The node also checks the PII columns of the dataset.
    row("covey.v1.Training/Evaluate", &[to(Read, Model, "model"), to(Read, Dataset, "dataset")]),
    row("covey.v1.Training/ListJobs", &[some(Describe, Job, "")]),
    row("covey.v1.Training/CancelJob", &[to(Alter, Job, "id")]),

    row("covey.v1.Serving/ApplyDeployment", &[to(Alter, Deployment, "spec.name")]),
    row("covey.v1.Serving/RemoveDeployment", &[to(Alter, Deployment, "name")]),
    row("covey.v1.Serving/ListDeployments", &[some(Describe, Deployment, "name")]),
    row("covey.v1.Serving/Predict", &[each(Write, View, "record"), to(Predict, Deployment, "deployment")]),
    row("covey.v1.Serving/Recommend", &[to(Predict, Deployment, "deployment")]),
    row("covey.v1.Serving/ApproveDeployment", &[to(Alter, Deployment, "name")]),
    row("covey.v1.Serving/RollBack", &[to(Alter, Deployment, "name")]),
    row("covey.v1.Serving/SteerRollout", &[to(Alter, Deployment, "name")]),

    // A project manages the rules about its own objects.
    row("covey.v1.Alerting/ApplyAlertRule", &[by_service(Alter, Cluster)]),
    row("covey.v1.Alerting/ListAlertRules", &[all(Describe, Cluster)]),
    row("covey.v1.Alerting/SilenceAlertRule", &[by_service(Alter, Cluster)]),
    row("covey.v1.Alerting/RemoveAlertRule", &[by_service(Alter, Cluster)]),
    row("covey.v1.Alerting/ReportRecoveryPoint", &[all(Alter, Cluster)]),

    // Sources are read with the nodes' external credentials. A project may use its own locations.
    row("covey.v1.Sources/ApplySource", &[to(Write, View, "source.view"), by_service(Alter, Cluster)]),
    row("covey.v1.Sources/ListSources", &[some(Describe, View, "")]),
    row("covey.v1.Sources/GetSource", &[some(Describe, View, "")]),
    row("covey.v1.Sources/RemoveSource", &[by_service(Alter, Cluster)]),

    row("arrow.flight.protocol.FlightService/ListFlights", &[some(Describe, View, "")]),
    // The service checks the object that the path or command names. Tickets have stored names.
    row("arrow.flight.protocol.FlightService/GetFlightInfo", &[by_service(Describe, View)]),
    row("arrow.flight.protocol.FlightService/GetSchema", &[by_service(Describe, View)]),
    row("arrow.flight.protocol.FlightService/DoGet", &[
        each(Read, View, "ticket.view"),
        each(Read, Deployment, "ticket.predictions"),
        // The node also checks the object that owns the file.
        all(Read, Artifact).when("ticket.dataset"),
        all(Read, Artifact).when("ticket.job"),
    ]),
    // Only the first message has the ticket, so the service reauthorizes it for every batch.
    row("arrow.flight.protocol.FlightService/DoExchange", &[
        each(Read, Service, "flight_descriptor.cmd.join"),
        each(Predict, Deployment, "flight_descriptor.cmd.score"),
    ]),
    // Only the first message names the view, so the service resolves it, and authorizes it for every batch.
    row("arrow.flight.protocol.FlightService/DoPut", &[some(Write, View, "")]),

    row("covey.v1.Monitoring/ApplyMonitor", &[to(Alter, Deployment, "monitor.deployment")]),
    row("covey.v1.Monitoring/RemoveMonitor", &[to(Alter, Deployment, "deployment")]),
    row("covey.v1.Monitoring/RemovePipeline", &[to(Alter, Pipeline, "name")]),
    row("covey.v1.Monitoring/ListMonitors", &[some(Describe, Deployment, "")]),
    row("covey.v1.Monitoring/ListDrift", &[some(Describe, Deployment, "deployment")]),
    row("covey.v1.Monitoring/ListAlerts", &[some(Describe, Deployment, "deployment")]),
    row("covey.v1.Monitoring/GetDriftDistribution", &[to(Read, Deployment, "deployment")]),
    row("covey.v1.Monitoring/FlushDrift", &[some(Write, Deployment, "deployment")]),
    row("covey.v1.Monitoring/RecordLabels", &[to(Write, Deployment, "deployment")]),
    row("covey.v1.Monitoring/GetPerformance", &[
        to(Describe, Deployment, "deployment"),
        to(Read, Deployment, "deployment").when("quality.segment"),
    ]),
    row("covey.v1.Monitoring/ExportPredictions", &[to(Read, Deployment, "deployment")]),
    row("covey.v1.Monitoring/ApplyPipeline", &[
        to(Alter, Pipeline, "pipeline.name"),
        all(Run, Job).when("pipeline.run"),
    ]),
    row("covey.v1.Monitoring/ListPipelines", &[some(Describe, Pipeline, "")]),
    row("covey.v1.Monitoring/StartPipeline", &[to(Write, Pipeline, "name")]),
    row("covey.v1.Monitoring/ListPipelineRuns", &[some(Describe, Pipeline, "pipeline")]),

    public("inference.GRPCInferenceService/ServerLive"),
    public("inference.GRPCInferenceService/ServerReady"),
    public("inference.GRPCInferenceService/ServerMetadata"),
    row("inference.GRPCInferenceService/ModelReady", &[to(Describe, Deployment, "name")]),
    row("inference.GRPCInferenceService/ModelMetadata", &[to(Describe, Deployment, "name")]),
    row("inference.GRPCInferenceService/ModelInfer", &[to(Predict, Deployment, "model_name")]),
    row("inference.GRPCInferenceService/ModelStreamInfer", &[to(Predict, Deployment, "model_name")]),
    row("inference.GRPCInferenceService/ModelConfig", &[to(Describe, Deployment, "name")]),
    row("inference.GRPCInferenceService/ModelStatistics", &[some(Describe, Deployment, "name")]),
    row("inference.GRPCInferenceService/RepositoryIndex", &[some(Describe, Deployment, "")]),
    // The clients name the model in different fields. The service requires exactly one of them.
    row("inference.GRPCInferenceService/RepositoryModelLoad", &[
        each(Alter, Deployment, "model_name"),
        each(Alter, Deployment, "repository_name"),
        each(Read, Model, "model_name"),
        each(Read, Model, "repository_name"),
    ]),
    row("inference.GRPCInferenceService/RepositoryModelUnload", &[
        each(Alter, Deployment, "model_name"),
        each(Alter, Deployment, "repository_name"),
    ]),
    authenticated("inference.GRPCInferenceService/SystemSharedMemoryStatus"),
    authenticated("inference.GRPCInferenceService/SystemSharedMemoryRegister"),
    authenticated("inference.GRPCInferenceService/SystemSharedMemoryUnregister"),
    authenticated("inference.GRPCInferenceService/CudaSharedMemoryStatus"),
    authenticated("inference.GRPCInferenceService/CudaSharedMemoryRegister"),
    authenticated("inference.GRPCInferenceService/CudaSharedMemoryUnregister"),
    authenticated("inference.GRPCInferenceService/TraceSetting"),
    authenticated("inference.GRPCInferenceService/LogSettings"),

    public("grpc.health.v1.Health/Check"),
    public("grpc.health.v1.Health/List"),
    public("grpc.health.v1.Health/Watch"),
    public("grpc.reflection.v1.ServerReflection/ServerReflectionInfo"),
    public("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"),

    // Node pages. The web UI contains no cluster data; it makes the calls above with the viewer's permissions.
    public("page"),
    row("metrics", &[all(Describe, Cluster)]),

    // The same over HTTP: the names are parameters of the routes.
    public("v2"),
    public("v2/health/live"),
    public("v2/health/ready"),
    row("v2/models", &[some(Describe, Deployment, "")]),
    row("v2/models/stats", &[some(Describe, Deployment, "")]),
    row("v2/models/{model}", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/ready", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/config", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/stats", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/infer", &[to(Predict, Deployment, "model")]),
    row("v2/models/{model}/trace/setting", &[to(Describe, Deployment, "model")]),
    row("v2/repository/index", &[some(Describe, Deployment, "")]),
    row("v2/repository/models/{model}/load", &[to(Alter, Deployment, "model"), to(Read, Model, "model")]),
    row("v2/repository/models/{model}/unload", &[to(Alter, Deployment, "model")]),
    authenticated("v2/trace/setting"),
    authenticated("v2/logging"),
    authenticated("v2/systemsharedmemory/status"),
    authenticated("v2/systemsharedmemory/unregister"),
    authenticated("v2/systemsharedmemory/region/{region}/status"),
    authenticated("v2/systemsharedmemory/region/{region}/register"),
    authenticated("v2/systemsharedmemory/region/{region}/unregister"),
    authenticated("v2/cudasharedmemory/status"),
    authenticated("v2/cudasharedmemory/unregister"),
    authenticated("v2/cudasharedmemory/region/{region}/status"),
    authenticated("v2/cudasharedmemory/region/{region}/register"),
    authenticated("v2/cudasharedmemory/region/{region}/unregister"),
    row("v1/models", &[some(Describe, Deployment, "")]),
    // Checks readiness or predicts, depending on the method suffix after the name.
    row("v1/models/{call}", &[to(Predict, Deployment, "call")]),
    // MLflow's scoring protocol.
    row("deployments/{model}/invocations", &[to(Predict, Deployment, "model")]),
    row("deployments/{model}/ping", &[to(Describe, Deployment, "model")]),
    authenticated("v1/{*path}"),
    authenticated("v2/{*path}"),
];
