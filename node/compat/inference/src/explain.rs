//! Prediction explanations for `:explain` in the KServe V1 protocol.

use covey_auth::PiiPolicy;
use covey_http::masking;
use covey_proto::convert::explanation::Margin;
use covey_proto::convert::inference::request::InferRequest;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use serde_json::{Value as Json, json};
use tonic::Status;

use super::InferenceApi;

impl InferenceApi {
    /// Each row's prediction, with the base margin and each input's contribution.
    pub(super) async fn explain(
        &self,
        caller: &Caller,
        pii_policy: &PiiPolicy,
        mut request: InferRequest,
    ) -> Result<Json, Status> {
        let wire = v1::PredictRequest {
            explain: true,
            ..v1::PredictRequest::default()
        };
        let reply = masking::prediction(self.predict(caller, &mut request, wire).await?, pii_policy);
        let explanations = reply.explanations.unwrap_or_default();
        let rows = explanations.rows().zip(&reply.predictions);
        let rows = rows.map(|(margins, prediction)| {
            let margins: Vec<Json> = margins.iter().map(Margin::to_json).collect();
            json!({ "prediction": prediction, "margins": margins })
        });
        Ok(json!({ "explanations": rows.collect::<Vec<Json>>() }))
    }
}
