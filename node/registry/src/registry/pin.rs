//! Pins a new model version to the definitions of its inputs.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::revisions;
use covey_state::ClusterFeature;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::VersionSpec;

/// Completes the pin of a version: its given revision, or one that matches its digest, or else the current definitions.
pub(crate) async fn pin(context: &Context, caller: &Caller, spec: &mut VersionSpec) -> Result<(), Failure> {
    let given = spec.service_revision.take();
    let expected = spec.inputs_digest.take();
    let Some(name) = spec.service.clone() else {
        return Ok(());
    };
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::Revisions)
    {
        return Ok(());
    }
    let number = match given {
        Some(number) => Some(number),
        None => revisions::pin(context, caller, &name).await?.1,
    };
    let catalog = context.control.current();
    let others = catalog.revisions_of(&name).map(|(number, _)| number);
    for number in number.into_iter().chain(others) {
        let revision = catalog.definitions(ServiceRef::pinned(&name, Some(number)));
        let digest = revision
            .map_err(|failure| context.control.adjust_not_found(failure))?
            .inputs_digest(spec);
        if expected.is_none_or(|expected| expected == digest) {
            spec.service_revision = Some(number);
            spec.inputs_digest = Some(digest);
            return Ok(());
        }
    }
    let reason = format!(
        "feature service `{name}` does not define the inputs as the model was trained on them; apply the same definitions first"
    );
    Err(Failure::invalid("service", reason))
}
