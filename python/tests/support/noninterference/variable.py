"""The only fields that may differ between the clusters, as `MESSAGE.FIELD`.

`observation` also replaces generated IDs, the node's addresses, and times that come from a clock.
"""

IDS = {
    "AuditRecord.number",
    "AuditRecord.request_id",
    # Digests of records that have times.
    "AuditRecord.before_sha256",
    "AuditRecord.after_sha256",
    "AuditRecord.seal_sha256",
    # Positions in a Raft log.
    "LogPosition.index",
    "LogPosition.cluster",
    "Snapshot.indexes",
    "ReplayDeadLettersReply.next_page_token",
    "DiscardDeadLettersReply.next_page_token",
    "Replica.last_log_index",
    "Replica.applied_index",
    "Replica.snapshot_index",
    "GroupVerdict.index",
    "TakeSnapshotReply.index",
}

TIMES = {
    "ReadPoint.staleness_micros",
    "Node.unheard_ms",
    "Node.counted_seconds",
    "NodeActivity.running_seconds",
    "NodeActivity.processor_seconds",
    "DeploymentActivity.durations",
    "VersionActivity.computed_seconds",
    "Spent.processor_seconds",
    "StatisticDuration.ns",
    "ModelStatistics.last_inference",
    # Rates, and counts that include polling.
    "Cost.monthly",
    "NodeActivity.calls",
    "NodeActivity.queues",
    "AuditRecord.times",
    "Replica.reads",
    "Placement.load",
    # It increases whenever the planner records another load.
    "Placement.revision",
    # The progress of background work.
    "FlushDriftReply.rows",
    "Evidence.fault",
    "Job.step",
    "Job.losses",
    "MetricPoint.step",
    # Text with times and sizes throughout.
    "Evidence.log",
    "Evidence.metrics",
}

SIZES = {
    "ArtifactHealth.files",
    "Cost.stored_bytes",
    "Spent.moved_bytes",
    "Node.disk_free_bytes",
    "Node.reclaimable_bytes",
    "Freed.bytes",
    "NodeActivity.memory_bytes",
    "Replica.bytes",
    "Placement.bytes",
    "GroupVerdict.keys",
    "GroupVerdict.bytes",
}

FIELDS = IDS | TIMES | SIZES

# The IDs and times in MLflow's JSON and tags.
KEYS = {"mlflow.parentRunId", "start_time", "end_time", "creation_timestamp", "last_updated_timestamp"}

# Lists that are sorted by one of the above.
UNORDERED = {"GetCostsReply.objects", "GetCostsReply.projects", "ListJobsReply.jobs", "SearchRunsReply.runs"}

# Streams that report progress at intervals. Their last message is compared.
PROGRESS = {
    "covey.v1.Cluster/VerifyGroup",
    "covey.v1.Features/BuildDataset",
    "covey.v1.Registry/ExportOutput",
}

# These return a job whose progress depends on timing, so only these of its fields are compared there.
JOB_CHANGES = {"covey.v1.Training/SubmitJob", "covey.v1.Training/SubmitReplay", "covey.v1.Training/CancelJob"}
JOB_FIELDS = {"Job.id", "Job.spec", "Job.warnings"}
