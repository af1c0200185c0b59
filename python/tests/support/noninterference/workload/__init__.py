"""The scenarios that every member runs, in order.

Each call names the roles for which it must succeed. The other roles make it too, and observe its rejection.
"""

from ..runner import Scenarios
from . import administration, disclosures, expressions, features, indirect_reads, models, protocols, serving

SCENARIOS: Scenarios = [
    features.define,
    features.apply_documents,
    features.ingest,
    features.read,
    features.build_datasets,
    models.train,
    models.import_models,
    models.use_a_granted_column,
    models.approve,
    models.retrain,
    models.schedule_predictions,
    models.track,
    serving.predict,
    serving.predict_in_batches,
    serving.recommend,
    serving.roll_out,
    serving.read_logs,
    serving.replay,
    protocols.use_flight,
    protocols.use_inference,
    protocols.use_feast_and_mlflow,
    indirect_reads.redefine_a_masked_column,
    indirect_reads.import_a_reader,
    indirect_reads.serve_a_reader_indirectly,
    indirect_reads.replace_a_served_version,
    indirect_reads.route_by_a_masked_column,
    indirect_reads.search_by_a_masked_column,
    indirect_reads.look_up_by_a_masked_key,
    indirect_reads.use_a_masked_spine_column,
    indirect_reads.segment_by_a_masked_column,
    indirect_reads.read_the_admins_objects,
    indirect_reads.learn_from_the_admins_objects,
    indirect_reads.rebuild_the_admins_datasets,
    indirect_reads.use_a_denied_spine,
    indirect_reads.read_a_denied_view,
    expressions.read_streams,
    expressions.read_services,
    expressions.build_from_streams,
    expressions.filter_by_a_masked_column,
    expressions.read_the_admins_results,
    expressions.read_a_denied_stream,
    expressions.compare_events,
    expressions.compare_a_denied_event,
    expressions.update_events,
    administration.wait_for_runs,
    administration.list_objects,
    administration.inspect_the_cluster,
    administration.plan_an_erasure,
    administration.manage_access,
    administration.copy_the_cluster,
    administration.read_the_audit_log,
    administration.transfer,
    administration.operate,
    administration.delete,
    administration.erase,
]

# They run last, because they leave the clusters in different states.
DISCLOSURES: Scenarios = [
    disclosures.scan_by_a_masked_id,
    disclosures.compute_by_a_masked_id,
    disclosures.guess_an_id,
    disclosures.guess_a_value,
    disclosures.describe_a_denied_dataset,
]
