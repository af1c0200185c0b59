//! Keeps a version's plan for recommendations between requests.
//!
//! Invariant: a plan is reused only if everything that it was made from is the same. It holds no permission.

use std::sync::Arc;

use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Value;
use covey_state::registry::SignatureField;
use covey_state::serving::retrieval::Retrieval;
use parking_lot::Mutex;

use super::check::required_inputs;
use super::plan::RetrievalPlan;

/// The plan of a version's last recommendation.
#[derive(Debug, Default)]
pub(crate) struct LastPlan(Mutex<Option<Arc<CompiledPlan>>>);

/// The part of a recommendation that does not depend on the request's values.
#[derive(Debug)]
pub(super) struct CompiledPlan {
    /// The service's plan, without the unread parts that the request has no columns for.
    pub(super) pruned: Arc<ServicePlan>,
    pub(super) split: RetrievalPlan,
    /// The model's inputs, and the features that select items.
    pub(super) inputs: Vec<SignatureField>,
    /// Every catalog change replaces it.
    service: Arc<ServicePlan>,
    retrieval: Retrieval,
    steps: Vec<String>,
    columns: Vec<String>,
}

impl LastPlan {
    /// The plan for a request with the columns of `row`. `signature` is the version's, and never changes.
    pub(super) fn get_or_compile(
        &self,
        service: Arc<ServicePlan>,
        signature: &[SignatureField],
        retrieval: &Retrieval,
        steps: &[&str],
        row: &TableRows,
    ) -> Result<Arc<CompiledPlan>, Failure> {
        let last = self.0.lock().clone();
        if let Some(last) = last
            && Arc::ptr_eq(&last.service, &service)
            && last.retrieval == *retrieval
            && last.steps == steps
            && last.columns == row.names()
        {
            return Ok(last);
        }
        let provided = row.clone().with_column(&retrieval.item, vec![Value::Null])?;
        let inputs = required_inputs(
            signature,
            retrieval.selectors().filter(|name| !steps.contains(name)),
        );
        service.check_available(&inputs)?;
        let pruned = service
            .without_missing(&inputs, &provided)
            .map_or_else(|| Arc::clone(&service), Arc::new);
        let compiled = Arc::new(CompiledPlan {
            split: RetrievalPlan::new(&pruned, retrieval, steps)?,
            pruned,
            inputs,
            service,
            retrieval: retrieval.clone(),
            steps: steps.iter().map(|step| (*step).to_owned()).collect(),
            columns: row.names().to_vec(),
        });
        *self.0.lock() = Some(Arc::clone(&compiled));
        Ok(compiled)
    }
}
