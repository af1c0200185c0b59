//! Serves `Serving.Recommend`: converts the tables and protects PII.

use covey_auth::PiiPolicy;
use covey_features::nearest;
use covey_http::masking;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_serving::ReplicaTable;
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::serving::retrieval::Retrieval;

/// Returns the best items for a request, without the features that the caller may not read.
pub(crate) async fn recommend(
    context: &Context,
    replica_table: &ReplicaTable,
    (caller, pii_policy): (&Caller, &PiiPolicy),
    mut request: v1::RecommendRequest,
) -> Result<v1::RecommendReply, Failure> {
    let catalog = context.control.current();
    let deployment = request.deployment.clone();
    let record = if pii_policy.is_unrestricted() {
        None
    } else {
        catalog.deployments.get(&deployment)
    };
    let retrieval = record.and_then(|record| record.spec.retrieval.as_deref());
    if let Some(retrieval) = retrieval {
        check_searches(&catalog, retrieval, pii_policy)?;
        // The version that will serve is not known yet, and its items must not be logged for a caller who is denied them.
        if retrieval
            .selectors()
            .any(|feature| pii_policy.could_hide(feature))
        {
            let log = pii_policy
                .log_provenance(context, caller, &deployment, None)
                .await?;
            check_selectors(retrieval, &log, pii_policy)?;
        }
    }
    let types = covey_files::ColumnTypes::new();
    let format = crate::conversion::to_columns((context, caller), "context", &mut request.context, &types)?;
    let (reply, origins) = covey_serving::recommend(context, replica_table, caller, request).await?;
    let provenance = masking::reply_provenance(&reply.model, origins);
    if let Some(retrieval) = retrieval {
        check_selectors(retrieval, &provenance, pii_policy)?;
    }
    let mut reply = masking::recommendation(reply, &provenance, pii_policy);
    reply.items = format.encode(reply.items)?;
    reply.features = format.encode(reply.features)?;
    Ok(reply)
}

fn check_selectors(
    retrieval: &Retrieval,
    provenance: &Provenance,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    let hidden = retrieval
        .selectors()
        .find(|feature| pii_policy.hides(Owner::Response(provenance), feature));
    hidden.map_or(Ok(()), |feature| Err(denied(feature)))
}

/// Rejects a search by a hidden column, or with a filter on one.
fn check_searches(
    catalog: &ControlState,
    retrieval: &Retrieval,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    for search in retrieval.searches() {
        let view = if search.filter.is_empty() { None } else { catalog.views.get(&search.view) };
        // The search itself rejects an invalid filter.
        let filtered = view.and_then(|view| nearest::filter_columns(view, &search.filter).ok());
        let keys = catalog
            .views
            .get(&search.view)
            .into_iter()
            .flat_map(|it| &it.join_keys);
        let columns = filtered.into_iter().flatten().chain([search.column.clone()]);
        let mut columns = columns.chain(keys.map(|key| key.name.clone()));
        if let Some(column) = columns.find(|column| pii_policy.hides_in_view(&search.view, column)) {
            return Err(denied(&column));
        }
    }
    Ok(())
}

fn denied(column: &str) -> Failure {
    let reason =
        format!("the deployment selects items by `{column}`, which has personal data that you may not see");
    Failure::Denied { reason }
}
