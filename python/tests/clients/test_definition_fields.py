"""Every field of a definition either always takes effect, or is checked for a warning."""

from __future__ import annotations

from google.protobuf.descriptor import Descriptor

from covey.wire import definitions_pb2

KINDS = (
    "PutNamespaceRequest Entity FeatureView FeatureService Source DatasetSpec JobSpec Pipeline "
    "DeploymentSpec Monitor AlertRule Role RoleBinding Project Share"
)
# Messages that hold data instead of settings.
DATA = {"Value", "Artifact"}

# Fields that node/api/src/settings.rs reports when they have no effect.
CHECKED = {
    "Source": "skip_lost",
    "JobSpec": "parameters",
    "Pipeline": "dataset lookback_micros algorithm parameters seed exclude gate_metric text_parameters",
    "Pipeline.Predict": "deployment",
    "Pipeline.Replay": "deployment",
    "DeploymentSpec": "log_retention_micros log_sample rules_service",
    "Ensemble": "service",
    "Rollout": "by",
    "Rollout.Limits": "auc_loss labels_min days_min quality",
    "Scaling": "queue_micros in_flight latency_micros processor calm_micros",
    "LabelPolicy": "default_number default_class",
    "Monitor": "deployment watch pipeline ks_threshold new_category_share segments reference quality",
    "QualitySettings": "metrics query",
    "AlertRule": "watch of limit receivers metric",
    "Grant": "actions kinds names",
}

# Fields that take effect, or are rejected in each combination in which they would not.
EFFECTIVE = {
    "PutNamespaceRequest": "name home survive groups regions",
    "Regions": "names",
    "Project": "name description namespace locations created_at_micros quota",
    "Quota": "requests_per_second bytes_per_second in_flight stored_rows running_jobs",
    "Share": "view projects dependents",
    "Entity": "name description join_keys namespace owner tags events",
    "EventRoles": "id time arrived known long_names adopted",
    "KnownColumn": "column after_micros at",
    "JoinKey": "name data_type",
    "FeatureView": (
        "name description entity columns ttl_micros future_tolerance_micros aggregates retention_micros "
        "indexes "
        "event_key stream computed joined owner tags"
    ),
    "JoinedColumn": "name view column keys tolerance_micros",
    "Calendar": "months length_micros time_zone anchor_micros",
    "Column": "name data_type nullable rules pii element dimension renamed_from model_readers",
    "Rule": "min max one_of",
    "VectorIndex": "column similarity connectivity build_effort search_effort filter_columns",
    "ValueList": "values",
    "Aggregate": (
        "column function window_micros condition quantile step_micros name count offset_micros lifetime "
        "half_life_micros calendar periods lag"
    ),
    "FeatureService": "name description views request owner tags transformations",
    "ViewSelection": "view features role keys tolerance_micros element",
    "RequestFeature": "name data_type element dimension pii",
    "Transformation": "name expression",
    "Source": "name view from rename every_micros options",
    "SourceOptions": (
        "lag_max_micros file_options mode catalog format schema_registry envelope start start_at_micros "
        "consumer_group connection on_recreate sql delete_percent_max"
    ),
    "SourceOptions.IcebergCatalog": "url table warehouse connection",
    "SourceOptions.Sql": "table query cursor overlap_micros snapshot_every_micros",
    "DatasetSpec": "name service spine label negative_sampling keep",
    "NegativeSampling": "fraction seed",
    "Spine": "view file served grid",
    "Spine.ViewSpine": "view timestamp from_micros until_micros keep_ties at_arrival filter",
    "Spine.GridSpine": (
        "view from_micros until_micros every_micros period_micros horizons function delay_micros "
        "skip_empty skip_inactive calendar every_periods"
    ),
    "Spine.FileSpine": "artifact timestamp",
    "Spine.ServedSpine": "deployment from_micros until_micros recompute",
    "JobSpec": "dataset dataset_version algorithm seed exclude model alias batch text_parameters search run",
    "BatchPrediction": "deployment file raw as_of_column as_of_micros version rows piece_rows to_view",
    "Search": "method trials folds metric ranges group_column",
    "Program": "command image environment files memory_bytes processors time_micros network role",
    "Pipeline": (
        "name model alias holdout_micros gate_margin cooldown_micros schedule run label_maturity_micros "
        "gate_days_min predict paused skip_faults deployment champion_features replay"
    ),
    "Pipeline.Schedule": "cron time_zone",
    "Pipeline.Predict": "entities grid into",
    "Pipeline.Replay": "last_micros",
    "DeploymentSpec": (
        "max_input_lag_micros "
        "max_staleness_micros "
        "outputs "
        "retrieval "
        "rules_revision "
        "name model alias version replicas queue_limit log_predictions ensemble rollout scaling labels"
    ),
    "Ensemble": "steps switch average fallback",
    "DeploymentOutput": "name expression rules",
    "DeploymentOutput.Rule": "code when",
    "Ensemble.Step": "input member",
    "Ensemble.Member": "model alias version",
    "Ensemble.Switch": "feature cases",
    "Ensemble.Case": "value member",
    "Ensemble.Average": "weight others",
    "Ensemble.Weighted": "member weight",
    "Ensemble.Fallback": "member value",
    "Retrieval": "item sources filter exclude count",
    "Retrieval.Source": "list nearest",
    "Retrieval.Nearest": "view column query count filter",
    "Rollout": "steps limits",
    "Rollout.Step": "share hold_micros",
    "Rollout.Limits": "requests_min errors latency_micros difference",
    "Scaling": "min max",
    "LabelPolicy": "maturity_micros",
    "Monitor": "name window_micros rows_min psi_threshold js_threshold drift_share defaults",
    "DriftReference": "period previous_micros",
    "DriftPeriod": "from_micros until_micros",
    "MonitorDefaults": "thresholds drift_share",
    "AlertRule": "name lasts_micros severity repeat_micros labels above",
    "Role": "name description grants built_in limits",
    "Limits": "requests_per_second bytes_per_second in_flight stored_rows",
    "RoleBinding": "name role subjects project",
}


def collect(message: Descriptor, found: set[str]) -> None:
    """Adds the fields of a message and of the messages within it."""
    name = message.full_name.removeprefix("covey.v1.")
    if name in DATA or message.GetOptions().map_entry:
        return
    for field in message.fields:
        found.add(f"{name}.{field.name}")
        if field.message_type:
            collect(field.message_type, found)


def paths(table: dict[str, str]) -> set[str]:
    return {f"{message}.{field}" for message, fields in table.items() for field in fields.split()}


def test_every_field_is_listed_as_effective_or_checked() -> None:
    fields: set[str] = set()
    for kind in KINDS.split():
        collect(definitions_pb2.DESCRIPTOR.pool.FindMessageTypeByName(f"covey.v1.{kind}"), fields)
    checked, effective = paths(CHECKED), paths(EFFECTIVE)
    assert not checked & effective
    assert not fields - checked - effective, "add a warning for each field that can be ignored, and list it"
    assert not (checked | effective) - fields, "these fields no longer exist"
