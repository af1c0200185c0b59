//! Checks a version before it is registered.

use std::collections::BTreeMap;

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::registry::{FeatureKind, SignatureField, VersionSpec};
use covey_state::{ClusterVersion, Rejection};

use super::external;
use crate::scorer::{READ_TIMEOUT, Scorer};

/// Rejects a version if its files are missing, if its model cannot be loaded, or if its signature differs from that of the model.
pub(super) async fn files(context: &Context, spec: &VersionSpec) -> Result<(), Failure> {
    let Some(model) = spec.artifacts.first() else {
        return Err(Failure::invalid(
            "artifacts",
            "a version needs at least its model file",
        ));
    };
    for artifact in &spec.artifacts {
        if !context.artifacts.is_complete(artifact).await {
            let reason = format!("not every chunk of `{}` has been uploaded", artifact.name);
            return Err(Failure::invalid("artifacts", reason));
        }
    }
    let bytes = context.artifacts.load(model).await?;
    let algorithm = spec.algorithm.clone();
    let read = move || Scorer::read(&algorithm, &bytes);
    let name = format!("reading model file {}", model.digest);
    let scorer = context.background.run(&name, READ_TIMEOUT, read).await??;
    if !matches!(scorer, Scorer::Native(_)) {
        check_cluster(context)?;
    }
    external::check_node(context, &scorer)?;
    scorer.check_signature(&spec.signature)
}

/// Rejects a version whose signature does not match its feature service.
pub(super) fn service(context: &Context, spec: &VersionSpec) -> Result<(), Failure> {
    match spec.pinned_service() {
        None => Ok(()),
        Some(service) => {
            let plan = ServicePlan::from_catalog(&context.control.current(), service);
            let plan = plan.map_err(|failure| context.control.adjust_not_found(failure))?;
            check_inputs(&spec.signature, &plan.signature())
        }
    }
}

/// Release 0.1 nodes cannot read imported models.
pub fn check_cluster(context: &Context) -> Result<(), Failure> {
    let version = context.control.current().version();
    if version >= ClusterVersion::V2 {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: "too old for imported models".to_owned(),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    }))
}

/// Checks that every input of the model is a feature of the service, of the same kind.
fn check_inputs(signature: &[SignatureField], service: &BTreeMap<&str, FeatureKind>) -> Result<(), Failure> {
    for (position, field) in signature.iter().enumerate() {
        let reason = match service.get(field.name.as_str()) {
            Some(kind) if *kind == field.kind => continue,
            Some(kind) => format!(
                "`{}` is {:?}, but the feature service provides it as {kind:?}",
                field.name, field.kind
            ),
            None => format!("`{}` is not a feature of the feature service", field.name),
        };
        return Err(Failure::invalid(format!("signature[{position}]"), reason));
    }
    Ok(())
}
