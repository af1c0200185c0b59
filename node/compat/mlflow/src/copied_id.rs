//! Lets the copy of a run or logged model keep its ID, so that `runs:/` and `models:/` URIs keep their meaning.
//!
//! Invariant: only a caller who may read and write every experiment of the cluster chooses an ID. IDs are shared by all projects, so
//! any other could test for a hidden run, or claim the predictable ID of a future job's run.

use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::tracking::{RunKind, RunSpec};

use super::error::MlflowError;
use super::request::MlflowRequest;

/// The tag that requests an ID. It is not stored, so reusing a run's tags creates another run.
const TAG: &str = "covey.copy_id";
/// The number of hexadecimal digits in an MLflow ID.
const DIGITS: usize = 32;

/// Gives a new run the requested ID if possible. Otherwise it keeps the generated one, which the response shows.
pub(super) async fn with_requested_id(
    request: &MlflowRequest,
    mut spec: RunSpec,
) -> Result<RunSpec, MlflowError> {
    let Some(position) = spec.logged.tags.iter().position(|(key, _)| key == TAG) else {
        return Ok(spec);
    };
    let (_, id) = spec.logged.tags.remove(position);
    if !may_choose(request) || !is_mlflow_id(&id, spec.kind) {
        return Ok(spec);
    }
    let is_available = match covey_tracking::run(&request.context, &request.caller, &id).await {
        // A retry returns the existing run.
        Ok(existing) => existing.run.experiment == spec.experiment,
        Err(Failure::NotFound { .. }) => true,
        Err(failure) => return Err(failure.into()),
    };
    if is_available {
        spec.id = id;
    }
    Ok(spec)
}

fn may_choose(request: &MlflowRequest) -> bool {
    let all = Object::all(ObjectKind::Experiment);
    request.visibility.allows(Action::Read, &all) && request.visibility.allows(Action::Write, &all)
}

/// Whether an ID has MLflow's form. Other forms could select a group.
fn is_mlflow_id(id: &str, kind: RunKind) -> bool {
    let digits = match kind {
        RunKind::Run => id,
        RunKind::Model => id.strip_prefix("m-").unwrap_or_default(),
    };
    digits.len() == DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_in_the_form_of_their_kind_are_kept() {
        let run = "0123456789abcdef0123456789abcdef";
        let model = format!("m-{run}");
        assert!(is_mlflow_id(run, RunKind::Run));
        assert!(is_mlflow_id(&model, RunKind::Model));
        assert!(!is_mlflow_id(run, RunKind::Model));
        assert!(!is_mlflow_id(&model, RunKind::Run));
        assert!(!is_mlflow_id(&format!("{run}-g2"), RunKind::Run));
    }
}
