//! Serves `Serving.Recommend`: converts the tables and protects PII.

use covey_auth::PiiPolicy;
use covey_features::nearest;
use covey_http::{arrow_table, masking};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_serving::ReplicaTable;

/// Returns the best items for a request, without the features that the caller may not read.
pub(crate) async fn recommend(
    context: &Context,
    replica_table: &ReplicaTable,
    (caller, pii_policy): (&Caller, &PiiPolicy),
    mut request: v1::RecommendRequest,
) -> Result<v1::RecommendReply, Failure> {
    if let Some(column) = hidden_selector(&context.control.current(), &request.deployment, pii_policy) {
        let reason = format!(
            "the deployment selects items by `{column}`, which has personal data that you may not see"
        );
        return Err(Failure::Denied { reason });
    }
    let format = arrow_table::unpack(
        (&context.memory.requests, caller),
        "context",
        &mut request.context,
    )?;
    let reply = covey_serving::recommend(context, replica_table, caller, request).await?;
    let mut reply = masking::recommendation(reply, pii_policy);
    reply.items = format.encode(reply.items)?;
    reply.features = format.encode(reply.features)?;
    Ok(reply)
}

/// A hidden feature or column that decides which items are eligible. The returned items would reveal its values.
fn hidden_selector(catalog: &ControlState, deployment: &str, pii_policy: &PiiPolicy) -> Option<String> {
    let retrieval = catalog.deployments.get(deployment)?.spec.retrieval.as_ref()?;
    let lists = retrieval.lists().chain(&retrieval.exclude).map(String::as_str);
    let filtered = retrieval.filter.iter().flat_map(|it| it.expression.features());
    let queries = retrieval.searches().map(|search| search.query.as_str());
    let mut features = lists.chain(filtered).chain(queries);
    if let Some(feature) = features.find(|feature| pii_policy.hides(feature)) {
        return Some(feature.to_owned());
    }
    retrieval.searches().find_map(|search| {
        let view = catalog
            .views
            .get(&search.view)
            .filter(|_| !search.filter.is_empty());
        // The search itself rejects an invalid filter.
        let filtered = view.and_then(|view| nearest::filter_columns(view, &search.filter).ok());
        let mut columns = filtered.into_iter().flatten().chain([search.column.clone()]);
        columns.find(|column| pii_policy.hides_column(Some(search.view.as_str()), column))
    })
}
