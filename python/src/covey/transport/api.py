"""The RPCs that the client calls, and their response types."""

from __future__ import annotations

from ..wire import access_pb2 as access
from ..wire import cluster_pb2 as cluster
from ..wire import definitions_pb2 as definitions
from ..wire import features_pb2 as features
from ..wire import monitoring_pb2 as monitoring
from ..wire import projects_pb2 as projects
from ..wire import registry_pb2 as registry
from ..wire import serving_pb2 as serving
from ..wire import sources_pb2 as sources
from ..wire import training_pb2 as training
from .effects import method

WHO_AM_I = method("Access/WhoAmI", access.Identity, is_cluster_wide=True)
CAN_I = method("Access/CanI", access.CanIReply)
LIST_OWNERS = method("Access/ListOwners", access.ListOwnersReply)
TRANSFER_OWNER = method("Access/TransferOwner", access.TransferOwnerReply)
APPLY_ROLE = method("Access/ApplyRole", access.Role, is_cluster_wide=True)
APPLY_ROLE_BINDING = method("Access/ApplyRoleBinding", access.RoleBinding, is_cluster_wide=True)
LIST_ROLES = method("Access/ListRoles", access.ListRolesReply, is_cluster_wide=True)
LIST_ROLE_BINDINGS = method("Access/ListRoleBindings", access.ListRoleBindingsReply, is_cluster_wide=True)
REMOVE_ROLE = method("Access/RemoveRole", access.RemoveRoleReply, is_cluster_wide=True)
REMOVE_ROLE_BINDING = method("Access/RemoveRoleBinding", access.RemoveRoleBindingReply, is_cluster_wide=True)
LIST_AUDIT = method("Audit/ListAudit", access.ListAuditReply)

EXAMINE = method("Cluster/Examine", cluster.ExamineReply)
LIST_NAMESPACES = method("Cluster/ListNamespaces", cluster.ListNamespacesReply, is_cluster_wide=True)
PUT_NAMESPACE = method("Cluster/PutNamespace", cluster.PutNamespaceReply, is_cluster_wide=True)
SPLIT_NAMESPACE = method("Cluster/SplitNamespace", cluster.SplitNamespaceReply, is_cluster_wide=True)

APPLY_PROJECT = method("Projects/ApplyProject", projects.Project, is_cluster_wide=True)
LIST_PROJECTS = method("Projects/ListProjects", projects.ListProjectsReply, is_cluster_wide=True)
DELETE_PROJECT = method("Projects/DeleteProject", projects.DeleteProjectReply, is_cluster_wide=True)
SHARE_VIEW = method("Projects/ShareView", projects.Share)
LIST_SHARES = method("Projects/ListShares", projects.ListSharesReply)

PARSE_DOCUMENTS = method("Definitions/ParseDocuments", definitions.ParseDocumentsReply, is_cluster_wide=True)
PLAN_APPLY = method("Definitions/PlanApply", definitions.PlanApplyReply, is_cluster_wide=True)
APPLY = method("Definitions/Apply", definitions.ApplyReply, is_cluster_wide=True)
PLAN_DEFINITIONS = method("Definitions/PlanDefinitions", definitions.PlanDefinitionsReply)
CHECK_SETTINGS = method("Definitions/CheckSettings", definitions.SettingsReport)
GET_LINEAGE = method("Definitions/GetLineage", definitions.GetLineageReply)
DELETE_NAMESPACE = method("Definitions/DeleteNamespace", definitions.DeleteReply, is_cluster_wide=True)
DELETE_ENTITY = method("Definitions/DeleteEntity", definitions.DeleteReply)
DELETE_VIEW = method("Definitions/DeleteView", definitions.DeleteReply)
DELETE_DATASET = method("Definitions/DeleteDataset", definitions.DeleteReply)
DELETE_MODEL = method("Definitions/DeleteModel", definitions.DeleteReply)

APPLY_CATALOG = method("Features/ApplyCatalog", features.ApplyCatalogReply)
GET_CATALOG = method("Features/GetCatalog", features.Catalog)
PUSH = method("Features/Push", features.PushReply)
SURVEY_EXAMPLES = method("Features/SurveyExamples", features.ExampleSurvey)
CONVERT_ROWS = method("Features/ConvertRows", features.ConvertRowsReply)
READ_FILES = method("Features/ReadFiles", features.ReadFilesReply)
BEGIN_LOAD = method("Features/BeginLoad", features.BeginLoadReply)
END_LOAD = method("Features/EndLoad", features.EndLoadReply)
GET_ONLINE_FEATURES = method("Features/GetOnlineFeatures", features.GetOnlineFeaturesReply)
STREAM_ONLINE_FEATURES = method("Features/StreamOnlineFeatures", features.StreamOnlineFeaturesReply)
FIND_NEAREST = method("Features/FindNearest", features.FindNearestReply)
REPLAY_DEAD_LETTERS = method("Features/ReplayDeadLetters", features.ReplayDeadLettersReply)
DISCARD_DEAD_LETTERS = method("Features/DiscardDeadLetters", features.DiscardDeadLettersReply)
ERASE_ENTITIES = method("Features/EraseEntities", features.EraseEntitiesReply)
ERASE_AND_REWRITE = method("Features/EraseAndRewrite", features.EraseEntitiesReply)
PLAN_ERASURE = method("Features/PlanErasure", features.EraseEntitiesReply)
SUPPRESS_PUSHES = method("Features/SuppressPushes", features.SuppressPushesReply)
EXPORT_SUPPRESSION_LIST = method("Features/ExportSuppressionList", features.SuppressionListChunk)
LIST_DEAD_LETTERS = method("Features/ListDeadLetters", features.ListDeadLettersReply)
READ_ROWS = method("Features/ReadRows", features.ReadRowsReply)
PROFILE_VIEW = method("Features/ProfileView", features.ViewProfile)
VERIFY_DATASET = method("Features/VerifyDataset", features.VerifyDatasetReply)
BUILD_DATASET = method("Features/BuildDataset", features.BuildDatasetProgress)
CHECK_DATASET = method("Features/CheckDataset", features.CheckDatasetReply)
LIST_DATASETS = method("Features/ListDatasets", features.ListDatasetsReply)
REMOVE_SERVICE = method("Features/RemoveService", features.RemoveServiceReply)

APPLY_SOURCE = method("Sources/ApplySource", sources.Source)
GET_SOURCE = method("Sources/GetSource", sources.GetSourceReply)
LIST_SOURCES = method("Sources/ListSources", sources.ListSourcesReply)
REMOVE_SOURCE = method("Sources/RemoveSource", sources.RemoveSourceReply)

IMPORT_MODEL = method("Registry/ImportModel", registry.ModelVersion)
GET_VERSION = method("Registry/GetVersion", registry.ModelVersion)
GET_REPORT = method("Registry/GetReport", registry.ModelReport)
LIST_MODELS = method("Registry/ListModels", registry.ListModelsReply)
LIST_VERSIONS = method("Registry/ListVersions", registry.ListVersionsReply)
SET_ALIAS = method("Registry/SetAlias", registry.SetAliasReply)
PROTECT_ALIAS = method("Registry/ProtectAlias", registry.ProtectAliasReply)
APPROVE_ALIAS = method("Registry/ApproveAlias", registry.ApproveAliasReply)
UPLOAD_ARTIFACT = method("Registry/UploadArtifact", registry.Artifact)
DOWNLOAD_ARTIFACT = method("Registry/DownloadArtifact", registry.DownloadArtifactReply)
EXPORT_OUTPUT = method("Registry/ExportOutput", registry.ExportOutputProgress)
ALIAS_HISTORY = method("Registry/AliasHistory", registry.AliasHistoryReply)

SUBMIT_JOB = method("Training/SubmitJob", training.Job)
WATCH_JOB = method("Training/WatchJob", training.Job)
EVALUATE = method("Training/Evaluate", training.Evaluation)
GET_JOB = method("Training/GetJob", training.Job)
LIST_JOBS = method("Training/ListJobs", training.ListJobsReply)
CANCEL_JOB = method("Training/CancelJob", training.Job)
GET_JOB_LOG = method("Training/GetJobLog", training.JobLog)

APPLY_DEPLOYMENT = method("Serving/ApplyDeployment", serving.Deployment)
LIST_DEPLOYMENTS = method("Serving/ListDeployments", serving.ListDeploymentsReply)
APPROVE_DEPLOYMENT = method("Serving/ApproveDeployment", serving.ApproveDeploymentReply)
ROLL_BACK = method("Serving/RollBack", serving.RolloutStatus)
PREDICT = method("Serving/Predict", serving.PredictReply)
RECOMMEND = method("Serving/Recommend", serving.RecommendReply)
REMOVE_DEPLOYMENT = method("Serving/RemoveDeployment", serving.RemoveDeploymentReply)
STEER_ROLLOUT = method("Serving/SteerRollout", serving.RolloutStatus)

APPLY_MONITOR = method("Monitoring/ApplyMonitor", monitoring.Monitor)
APPLY_PIPELINE = method("Monitoring/ApplyPipeline", monitoring.Pipeline)
LIST_DRIFT = method("Monitoring/ListDrift", monitoring.ListDriftReply)
LIST_ALERTS = method("Monitoring/ListAlerts", monitoring.ListAlertsReply)
REPLAY_DRIFT = method("Monitoring/ReplayDrift", monitoring.ReplayDriftReply)
GET_DRIFT_DISTRIBUTION = method("Monitoring/GetDriftDistribution", monitoring.DriftDistribution)
FLUSH_DRIFT = method("Monitoring/FlushDrift", monitoring.FlushDriftReply)
EXPORT_PREDICTIONS = method("Monitoring/ExportPredictions", monitoring.ExportPredictionsReply)
GET_PERFORMANCE = method("Monitoring/GetPerformance", monitoring.GetPerformanceReply)
RECORD_LABELS = method("Monitoring/RecordLabels", monitoring.RecordLabelsReply)
LIST_MONITORS = method("Monitoring/ListMonitors", monitoring.ListMonitorsReply)
LIST_PIPELINES = method("Monitoring/ListPipelines", monitoring.ListPipelinesReply)
START_PIPELINE = method("Monitoring/StartPipeline", monitoring.PipelineRun)
LIST_PIPELINE_RUNS = method("Monitoring/ListPipelineRuns", monitoring.ListPipelineRunsReply)
REMOVE_MONITOR = method("Monitoring/RemoveMonitor", monitoring.RemoveMonitorReply)
REMOVE_PIPELINE = method("Monitoring/RemovePipeline", monitoring.RemovePipelineReply)
